//! [`Secret`]: text that must never reach a log, an error or a response.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};
use std::fmt;
use zeroize::Zeroizing;

/// A password, key or token. It cannot be displayed or serialized, and is zeroed when dropped.
#[derive(Clone, Default, serde::Deserialize)]
#[serde(from = "String")]
pub(crate) struct Secret(Zeroizing<String>);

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
