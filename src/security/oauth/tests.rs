//! Tests of bearer tokens.
