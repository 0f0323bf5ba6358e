//! TLS 1.2 and 1.3 with rustls, configured by Kafka's `ssl.*` settings.
//!
//! | file | job |
//! |---|---|
//! | `acceptor` | the server side of one listener: handshakes, reload, expiry |
//! | `client`, `https` | the client side, for the command line and for JWKS endpoints |
//! | `unverified` | TLS for the peer port, where the cluster secret replaces certificates |
//! | `options` | the settings of both sides |
//! | `store`, `jks`, `encrypted_key` | PEM, PKCS12, JKS and JCEKS stores |
//! | `revocation`, `connections` | revocation lists; closes connections that have lost access |
//! | `trust`, `verifier`, `x509` | what a truststore admits; adapters for rustls and AWS-LC |
//! | `subject`, `mapping`, `java_pattern` | from a client certificate to a principal |
//! | `stream` | the encrypted stream and its buffers |
//! | `authority` | issues certificates for `rookery security` |
//!
//! Sessions are never resumed, so every connection is checked against the current truststore and
//! the current time.

mod acceptor;
pub mod authority;
mod client;
mod connections;
mod encrypted_key;
mod https;
mod java_pattern;
mod jks;
mod mapping;
mod options;
mod revocation;
mod store;
mod stream;
mod subject;
#[cfg(test)]
mod tests;
mod trust;
mod unverified;
mod verifier;
mod x509;

pub(crate) use acceptor::Acceptors;
pub use acceptor::{Accepted, Acceptor, HandshakeError};
pub use client::ClientTls;
pub use stream::TlsStream;
pub use unverified::UnverifiedTls;
