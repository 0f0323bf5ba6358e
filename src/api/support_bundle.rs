//! `manifest.json`, the first file of a support bundle (`/admin/v1/support-bundle`).

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a support bundle has, and what it lacks.
#[derive(Debug, Serialize, Deserialize)]
pub struct BundleManifest {
    /// When the collection began, by the collecting node's clock (RFC 3339, UTC).
    pub created_at: String,
    /// The id of the collecting node.
    pub collected_by: i32,
    /// The release of each node that has reported, by node id.
    pub versions: BTreeMap<i32, String>,
    /// The other files of the archive.
    pub files: Vec<String>,
    pub missing: Vec<MissingPart>,
}

/// Something that could not be collected.
#[derive(Debug, Serialize, Deserialize)]
pub struct MissingPart {
    /// A file or a directory of the archive.
    pub path: String,
    pub reason: String,
}

impl BundleManifest {
    /// The archive's top directory, such as `rookery-support-20260301T140211Z`. It is always a
    /// plain file name, whatever `created_at` holds.
    pub fn name(&self) -> String {
        let time = self.created_at.chars().filter(char::is_ascii_alphanumeric).take("20260301T140211".len());
        format!("rookery-support-{}Z", String::from_iter(time))
    }
}
