//! The client side of TLS, from the `ssl.*` properties of Kafka's Java client or of librdkafka.

use super::TlsStream;
use super::options::TlsOptions;
use super::store::{self, Identity};
use crate::config::Secret;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::sync::Arc;
use std::{fmt, io};
use tokio::net::TcpStream;
use ureq::tls::{Certificate, ClientCert, PrivateKey, TlsConfig};

/// The certificates that a client trusts, and its own if it has one.
#[derive(Clone)]
pub(crate) struct ClientTls {
    config: Arc<ClientConfig>,
    http: TlsConfig,
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls").finish_non_exhaustive()
    }
}

impl ClientTls {
    /// `get` returns a property. Without a truststore, the system's certificates are trusted.
    pub fn new(get: &dyn Fn(&str) -> Option<String>) -> Result<Self, String> {
        let options = TlsOptions::new(&|name| get(name).filter(|value| !value.is_empty()).map(Secret::from))?;
        let trusted = match &options.truststore {
            Some(store) => store.trusted(&store.read()?)?,
            None => rustls_native_certs::load_native_certs().certs,
        };
        let identity = options.keystore.as_ref().map(|store| store.identity(&store.read()?)).transpose()?;
        let http = TlsConfig::builder()
            .unversioned_rustls_crypto_provider(options.provider.clone())
            .root_certs(http_certificates(&trusted).into())
            .client_cert(identity.as_ref().map(http_identity).transpose()?)
            .build();
        let builder = ClientConfig::builder_with_provider(options.provider.clone());
        let builder = builder.with_protocol_versions(&options.versions).map_err(|error| error.to_string())?;
        let roots = store::roots(&trusted);
        let builder = match get("ssl.endpoint.identification.algorithm").as_deref().map(str::trim) {
            Some("" | "none") => {
                let verifier =
                    AnyHost { roots: Some(roots), algorithms: options.provider.signature_verification_algorithms };
                builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
            }
            _ => builder.with_root_certificates(roots),
        };
        let config = match identity {
            Some(identity) => builder
                .with_client_auth_cert(identity.certified.cert, identity.key)
                .map_err(|error| format!("the client certificate cannot be used: {error}"))?,
            None => builder.with_no_client_auth(),
        };
        Ok(Self { config: Arc::new(config), http })
    }

    /// A refused handshake is [`io::ErrorKind::InvalidData`]. In TLS 1.3, the server's refusal of
    /// the client's certificate arrives with the first read.
    pub async fn connect(&self, host: &str, tcp: TcpStream) -> io::Result<TlsStream> {
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
        let name = name.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        TlsStream::connect(self.config.clone(), name, tcp).await
    }

    /// The same certificates for HTTPS, where the host name is always checked.
    pub fn for_http(&self) -> TlsConfig {
        self.http.clone()
    }
}

fn http_certificates(certificates: &[CertificateDer<'_>]) -> Vec<Certificate<'static>> {
    certificates.iter().map(|der| Certificate::from_der(der).to_owned()).collect()
}

/// `ureq` takes a private key only as PEM.
fn http_identity(identity: &Identity) -> Result<ClientCert, String> {
    let label = match identity.key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    let pem = format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        BASE64_STANDARD.encode(identity.key.secret_der())
    );
    let key = PrivateKey::from_pem(pem.as_bytes()).map_err(|_| "the private key cannot be used for HTTPS")?;
    Ok(ClientCert::new_with_certs(&http_certificates(&identity.certified.cert), key))
}

/// Accepts a server's certificate for any host name.
#[derive(Debug)]
pub(super) struct AnyHost {
    /// `None` also accepts any issuer.
    pub roots: Option<RootCertStore>,
    pub algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for AnyHost {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some(roots) = &self.roots {
            let certificate = ParsedCertificate::try_from(certificate)?;
            verify_server_cert_signed_by_trust_anchor(&certificate, roots, issuers, now, self.algorithms.all)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
