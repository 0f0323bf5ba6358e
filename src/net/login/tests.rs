//! Logins over an in-memory stream.
