//! Where a request comes from, and whether it was encrypted on its way.

use axum::http::HeaderMap;
use parking_lot::Mutex;
use rookery_base::principal::Principal;
use rookery_security::tunnel::KafkaLogin;
use std::net::{IpAddr, SocketAddr};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// One HTTP connection. The listener attaches it to each of its requests.
pub struct ClientConnection {
    pub address: IpAddr,
    pub opened: Instant,
    pub is_tls: bool,
    /// The principal of the client's certificate.
    pub certificate: Option<Principal>,
    /// The client of the Kafka connection, for a request that is tunneled over one.
    pub kafka_login: Option<KafkaLogin>,
    /// Cancelled when the connection is no longer a pending login.
    pub admitted: CancellationToken,
    /// The last principal whose login was audited.
    pub(super) audited: Mutex<Option<Principal>>,
}

impl ClientConnection {
    pub fn plaintext(address: IpAddr) -> Self {
        Self {
            address,
            opened: Instant::now(),
            is_tls: false,
            certificate: None,
            kafka_login: None,
            admitted: CancellationToken::new(),
            audited: Mutex::default(),
        }
    }
}

/// The client of one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Remote {
    pub address: IpAddr,
    pub is_https: bool,
    pub is_proxied: bool,
}

impl Remote {
    /// Determines the client of a request. Only a trusted proxy's `X-Forwarded-*` headers count.
    /// Each proxy appends to them, so everything before the last untrusted address is the client's
    /// own claim. `None` if the proxy's entry is not an address.
    pub fn of(connection: &ClientConnection, headers: &HeaderMap, is_trusted: impl Fn(IpAddr) -> bool) -> Option<Self> {
        let mut remote = Self {
            address: connection.address,
            is_https: connection.is_tls,
            is_proxied: is_trusted(connection.address),
        };
        if !remote.is_proxied {
            return Some(remote);
        }
        let last_first = |name: &'static str| {
            headers
                .get_all(name)
                .iter()
                .rev()
                .flat_map(|value| value.to_str().unwrap_or_default().rsplit(',').map(str::trim))
        };
        if let Some(scheme) = last_first("x-forwarded-proto").next() {
            remote.is_https = scheme.eq_ignore_ascii_case("https");
        }
        for hop in last_first("x-forwarded-for") {
            let address = hop.parse::<IpAddr>().or_else(|_| hop.parse::<SocketAddr>().map(|address| address.ip()));
            remote.address = address.ok()?.to_canonical();
            if !is_trusted(remote.address) {
                break;
            }
        }
        Some(remote)
    }

    /// Whether no network carried the request in the clear.
    pub fn is_confidential(self) -> bool {
        self.is_https || self.address.is_loopback()
    }
}
