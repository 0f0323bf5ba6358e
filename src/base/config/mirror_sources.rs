//! `mirror.sources`: the addresses that this node may contact for a mirror, which copies topics
//! from another Kafka cluster.

use super::{ConfigError, Settings};
use std::net::{Ipv4Addr, Ipv6Addr};

const NAME: &str = "mirror.sources";

/// Patterns of `HOST:PORT`. Names are compared as written, and never resolved.
#[derive(Clone, Debug, Default)]
pub struct AllowedSources(Vec<SourcePattern>);

#[derive(Clone, Debug)]
struct SourcePattern {
    address: regex_lite::Regex,
    /// So that `10.1.*` does not match the name `10.1.example.com`.
    is_numeric: bool,
}

impl AllowedSources {
    pub fn new(settings: &Settings) -> Result<Self, ConfigError> {
        let items = settings.text(NAME).split(',').map(str::trim).filter(|item| !item.is_empty());
        let patterns = items.map(SourcePattern::parse).collect::<Option<_>>();
        patterns.map(Self).ok_or_else(|| settings.invalid(NAME, "a list of HOST:PORT, such as *.example.com:9092"))
    }

    pub fn allows(&self, address: &str) -> bool {
        let Some(host) = host_of(address) else { return false };
        let is_ipv4 = host.parse::<Ipv4Addr>().is_ok();
        self.0.iter().any(|pattern| pattern.address.is_match(address) && (is_ipv4 || !pattern.is_numeric))
    }
}

impl SourcePattern {
    fn parse(text: &str) -> Option<Self> {
        host_of(&text.replace('*', "1"))?;
        let (host, port) = text.rsplit_once(':')?;
        let is_numeric = host != "*" && host.bytes().all(|byte| byte.is_ascii_digit() || b".*".contains(&byte));
        let expand = |text: &str, wildcard| Vec::from_iter(text.split('*').map(regex_lite::escape)).join(wildcard);
        // In a name, only a leading `*` spans labels: `kafka-*` must not match another domain.
        let host = match host.strip_prefix('*') {
            _ if is_numeric => expand(host, ".*"),
            Some(rest) => format!(".*{}", expand(rest, "[^.]*")),
            None => expand(host, "[^.]*"),
        };
        Some(Self {
            address: regex_lite::Regex::new(&format!("(?i)^{host}:{}$", expand(port, "[0-9]*"))).ok()?,
            is_numeric,
        })
    }
}

/// The host of a well-formed `HOST:PORT`.
pub fn host_of(address: &str) -> Option<&str> {
    let (host, port) = address.rsplit_once(':')?;
    let is_valid = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?.parse::<Ipv6Addr>().is_ok(),
        None => host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte)),
    };
    (is_valid && (1..=255).contains(&host.len()) && port.parse::<u16>().is_ok_and(|port| port > 0)).then_some(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<AllowedSources, ConfigError> {
        AllowedSources::new(&Settings::of(&[(NAME, text)]))
    }

    #[test]
    fn only_whole_addresses_match() {
        let sources = parse("*.old.test:9092, 192.0.2.*:*,[::1]:909*").unwrap();
        for address in ["a.b.OLD.test:9092", "192.0.2.7:1", "[::1]:9093"] {
            assert!(sources.allows(address), "{address}");
        }
        for address in ["a.old.test:9093", "a.old.test.test:9092", "192.0.2.test:1", "a@b.old.test:9092", ""] {
            assert!(!sources.allows(address), "{address}");
        }
        let sources = parse("kafka-*:1,*:909*").unwrap();
        assert!(
            sources.allows("kafka-1:1") && !sources.allows("kafka-1.other.test:1") && !sources.allows("[::9091]:22")
        );
        assert!(!parse("").unwrap().allows("old.test:9092"));
        assert!(["old.test", "*", "SSL://old.test:1", "old.test:70000"].iter().all(|text| parse(text).is_err()));
    }
}
