//! TLS 1.3 that encrypts but authenticates neither end. The caller must authenticate the
//! [channel binding](TlsStream::channel_binding) before it trusts the connection.

use super::verifier::ServerVerifier;
use super::{TlsStream, options};
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::client::Resumption;
use rustls::pki_types::PrivateKeyDer;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use std::error::Error;
use std::io;
use std::sync::Arc;
use tokio::net::TcpStream;

/// Both ends, with a certificate that exists only in this process and is never checked.
#[derive(Clone)]
pub struct UnverifiedTls {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

impl UnverifiedTls {
    pub fn new() -> Result<Self, Box<dyn Error>> {
        let provider = Arc::new(options::provider());
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = CertificateParams::new(["peer.invalid".to_owned()])?.self_signed(&key)?;
        let mut server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])?
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], PrivateKeyDer::Pkcs8(key.serialize_der().into()))?;
        server.send_tls13_tickets = 0;
        let verifier =
            ServerVerifier { trust: None, checks_host: false, algorithms: provider.signature_verification_algorithms };
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        client.resumption = Resumption::disabled();
        Ok(Self { server: Arc::new(server), client: Arc::new(client) })
    }

    pub async fn accept(&self, tcp: TcpStream) -> io::Result<TlsStream> {
        TlsStream::accept(self.server.clone(), tcp).await
    }

    pub async fn connect(&self, tcp: TcpStream) -> io::Result<TlsStream> {
        TlsStream::connect(self.client.clone(), tcp.peer_addr()?.ip().into(), tcp).await
    }
}
