//! The `ssl.*` settings that servers and clients share.

use super::store::{Input, Store};
use rookery_base::config::Secret;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};
use std::sync::Arc;

pub(super) const CRL: &str = "ssl.crl.location";

pub(super) struct TlsOptions {
    pub keystore: Option<Store>,
    pub truststore: Option<Store>,
    pub crl: Option<Store>,
    pub versions: Vec<&'static SupportedProtocolVersion>,
    pub provider: Arc<CryptoProvider>,
}

impl TlsOptions {
    /// Parses the settings. `get` returns the value of a setting, unless it is empty.
    pub fn new(get: &dyn Fn(&str) -> Option<Secret>) -> Result<Self, String> {
        let input = |setting: &'static str| Some(Input { setting, value: get(setting)? });
        let store = |location, inline: &[&'static str], password, key_password| {
            let mut inputs: Vec<Input> = inline.iter().copied().filter_map(input).collect();
            if let (Some(other), Some(_)) = (inputs.first(), input(location)) {
                return Err(format!(
                    "{location} and {} are both set; remove one, or override it with an empty value",
                    other.setting
                ));
            }
            inputs.extend(input(location));
            Ok((!inputs.is_empty()).then(|| Store { inputs, password: get(password), key_password }))
        };
        let key_parts =
            ["ssl.keystore.key", "ssl.keystore.certificate.chain", "ssl.key.location", "ssl.certificate.location"];
        let trust_parts = ["ssl.truststore.certificates", "ssl.ca.location"];
        let versions = versions(get("ssl.enabled.protocols"))?;
        let mut provider = provider();
        if let Some(names) = get("ssl.cipher.suites") {
            let named =
                |name: &str| provider.cipher_suites.iter().copied().find(|suite| iana_name(suite) == name.trim());
            provider.cipher_suites = names.expose().split(',').filter_map(named).collect();
        }
        if !provider.cipher_suites.iter().any(|suite| versions.contains(&suite.version())) {
            let supported: Vec<String> = aws_lc_rs::DEFAULT_CIPHER_SUITES.iter().map(iana_name).collect();
            return Err(format!(
                "ssl.cipher.suites needs one of these for an enabled protocol: {}",
                supported.join(", ")
            ));
        }
        Ok(Self {
            keystore: store("ssl.keystore.location", &key_parts, "ssl.keystore.password", get("ssl.key.password"))?,
            truststore: store("ssl.truststore.location", &trust_parts, "ssl.truststore.password", None)?,
            crl: input(CRL).map(|input| Store { inputs: vec![input], password: None, key_password: None }),
            versions,
            provider: Arc::new(provider),
        })
    }
}

/// The AWS-LC provider. It prefers AES-128-GCM, which needs the least CPU.
pub(super) fn provider() -> CryptoProvider {
    let mut provider = aws_lc_rs::default_provider();
    provider.cipher_suites.sort_by_key(|suite| !iana_name(suite).contains("AES_128"));
    provider
}

fn iana_name(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}

/// The enabled TLS versions. Those before 1.2 may be listed but are never used, as in current JVMs.
fn versions(names: Option<Secret>) -> Result<Vec<&'static SupportedProtocolVersion>, String> {
    let is_enabled =
        |name| names.as_ref().is_none_or(|names| names.expose().split(',').any(|item| item.trim() == name));
    let supported = [("TLSv1.3", &TLS13), ("TLSv1.2", &TLS12)].into_iter();
    let versions: Vec<_> = supported.filter_map(|(name, version)| is_enabled(name).then_some(version)).collect();
    if versions.is_empty() {
        Err("ssl.enabled.protocols must include TLSv1.2 or TLSv1.3".to_owned())
    } else {
        Ok(versions)
    }
}
