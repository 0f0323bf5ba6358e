//! TLS between a listener and a client, over loopback.
