//! The client side of TLS, from the `ssl.*` properties of Kafka's Java client or of librdkafka.

use super::options::TlsOptions;
use super::revocation::Revocations;
use super::trust::Trust;
use super::verifier::{self, ServerVerifier};
use super::{TlsStream, https};
use rookery_base::config::Secret;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use std::sync::Arc;
use std::{fmt, io};
use tokio::net::TcpStream;

/// The certificates that a client trusts, and its own if it has one.
#[derive(Clone)]
pub struct ClientTls {
    config: Arc<ClientConfig>,
    http: Arc<ClientConfig>,
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls").finish_non_exhaustive()
    }
}

impl ClientTls {
    /// Loads the stores. `get` returns a property. Without a truststore, the system's certificates
    /// are trusted.
    pub fn new(get: &dyn Fn(&str) -> Option<String>) -> Result<Self, String> {
        let options = TlsOptions::new(&|name| get(name).filter(|value| !value.is_empty()).map(Secret::from))?;
        let mut trust = match &options.truststore {
            Some(store) => Trust::new(store.trusted(&store.read()?)?),
            None => Trust::system(),
        };
        if let Some(file) = options.crl {
            trust.revocations.insert(Revocations::new(file, "a client")).load(&trust.entries)?;
        }
        let trust = Arc::new(trust);
        let identity = options.keystore.as_ref().map(|store| store.identity(&store.read()?)).transpose()?;
        let identity = identity.map(|identity| Arc::new(SingleCertAndKey::from(identity.certified)));
        let builder = ClientConfig::builder_with_provider(options.provider.clone());
        let builder = builder.with_protocol_versions(&options.versions).map_err(|error| error.to_string())?;
        let config = |checks_host| {
            let algorithms = options.provider.signature_verification_algorithms;
            let verifier = ServerVerifier { trust: Some(trust.clone()), checks_host, algorithms };
            let builder = builder.clone().dangerous().with_custom_certificate_verifier(Arc::new(verifier));
            Arc::new(match &identity {
                Some(identity) => builder.with_client_cert_resolver(identity.clone()),
                None => builder.with_no_client_auth(),
            })
        };
        let skips_host =
            get("ssl.endpoint.identification.algorithm").is_some_and(|name| matches!(name.trim(), "" | "none"));
        Ok(Self { config: config(!skips_host), http: config(true) })
    }

    /// Runs the handshake. A refusal is [`io::ErrorKind::InvalidData`]. In TLS 1.3, the server's
    /// refusal of the client's certificate arrives with the first read.
    pub async fn connect(&self, host: &str, tcp: TcpStream) -> io::Result<TlsStream> {
        Ok(verifier::observe(TlsStream::connect(self.config.clone(), server_name(host)?, tcp)).await?.0)
    }

    /// An HTTP client with the same certificates. It always checks the host name.
    pub fn http_agent(&self, config: ureq::config::Config) -> ureq::Agent {
        let tls = self.http.clone();
        https::agent(config, Box::new(move || Ok(tls.clone())))
    }

    /// Like [`Self::http_agent`], but reads the stores and revocation lists for each connection,
    /// which fails if one of them is unusable.
    pub fn reloading_http_agent(
        get: impl Fn(&str) -> Option<String> + Send + Sync + 'static,
        config: ureq::config::Config,
    ) -> Result<ureq::Agent, String> {
        Self::new(&get)?;
        Ok(https::agent(config, Box::new(move || Self::new(&get).map(|tls| tls.http))))
    }
}

pub(super) fn server_name(host: &str) -> io::Result<ServerName<'static>> {
    ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}
