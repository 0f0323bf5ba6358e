//! Facts about this machine's network that addresses in the settings depend on.

use dns_lookup::{AddrInfoHints, get_hostname, getaddrinfo};
use std::net::{IpAddr, ToSocketAddrs, UdpSocket};
use std::sync::LazyLock;

/// The `getaddrinfo` flag that requests the canonical name.
const AI_CANONNAME: i32 = 2;

/// The canonical host name, which Kafka advertises for a listener without a host. Blocks once.
pub(super) fn name() -> &'static str {
    static NAME: LazyLock<String> = LazyLock::new(|| {
        let short = get_hostname().unwrap_or_else(|_| "localhost".to_owned());
        let hints = AddrInfoHints { flags: AI_CANONNAME, ..AddrInfoHints::default() };
        let found = getaddrinfo(Some(&short), None, Some(hints)).ok();
        found.and_then(|found| found.flatten().find_map(|address| address.canonname)).unwrap_or(short)
    });
    &NAME
}

/// The address of all interfaces: IPv6 and IPv4, or IPv4 alone on a kernel without IPv6.
pub(super) fn all_interfaces() -> &'static str {
    static HAS_IPV6: LazyLock<bool> = LazyLock::new(|| UdpSocket::bind("[::]:0").is_ok());
    if *HAS_IPV6 { "::" } else { "0.0.0.0" }
}

/// Whether a name or address belongs to an interface of this machine. Blocks to resolve a name.
pub(super) fn is_local(host: &str) -> bool {
    UdpSocket::bind((host, 0)).is_ok()
}

/// The addresses of a name; none if it does not resolve. Blocks.
pub(super) fn addresses(host: &str) -> Vec<IpAddr> {
    (host, 0).to_socket_addrs().into_iter().flatten().map(|address| address.ip()).collect()
}

pub(super) fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}
