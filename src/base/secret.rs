//! [`Secret`]: text that must never reach a log, an error or a response.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};
use std::fmt;
use zeroize::Zeroizing;

/// A password, key or token. It cannot be displayed or serialized, and is zeroed when dropped.
#[derive(Clone, Default, serde::Deserialize)]
#[serde(from = "String")]
pub struct Secret(Zeroizing<String>);

impl Secret {
    pub fn expose(&self) -> &str {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(Zeroizing::new(text))
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// Compares digests, so that the time reveals neither a common prefix nor an equal length.
impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        let [left, right] = [self, other].map(|secret| digest(&SHA256, secret.0.as_bytes()));
        verify_slices_are_equal(left.as_ref(), right.as_ref()).is_ok()
    }
}

impl Eq for Secret {}

/// A setting's value for display. If it is a URL or an address, its user, password and query are
/// hidden. It need not be valid, because errors quote it too.
pub fn without_url_credentials(name: &str, value: &str) -> String {
    let scheme_end = value.find("://").filter(|at| !value[..*at].contains([':', '@', '?']));
    let (scheme, rest) = value.split_at(scheme_end.map_or(0, |at| at + "://".len()));
    let is_address = [".url", ".endpoint", "mirror.sources"].iter().any(|end| name.ends_with(end));
    if !is_address && !["http://", "https://"].contains(&scheme) {
        return value.to_owned();
    }
    let start = rest.rfind('@').unwrap_or(0);
    let end = rest.find('?').map_or(rest.len(), |at| at + 1);
    let hidden = |is_hidden: bool| if is_hidden { "[hidden]" } else { "" };
    match rest.get(start..end) {
        Some(shown) => [scheme, hidden(start > 0), shown, hidden(end < rest.len())].concat(),
        None => [scheme, hidden(true)].concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::without_url_credentials;

    #[test]
    fn a_url_is_shown_without_its_credentials() {
        for (url, shown) in [
            ("https://host/keys", "https://host/keys"),
            ("https://u:p@/w@host/keys?key=k", "https://[hidden]@host/keys?[hidden]"),
            ("https://u:p?w@host/keys", "https://[hidden]"),
            ("u:pw@host", "[hidden]@host"),
            ("u:pw@a:1,SSL://b:1", "[hidden]@a:1,SSL://b:1"),
        ] {
            for name in ["endpoint.url", "remote.storage.endpoint", "mirror.sources"] {
                assert_eq!(without_url_credentials(name, url), shown);
            }
        }
        assert_eq!(without_url_credentials("controller.quorum.voters", "1@host:9093"), "1@host:9093");
    }
}
