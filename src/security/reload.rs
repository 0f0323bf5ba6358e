//! Key material that is read from files again while the node runs.
//!
//! Files are compared by content: Kubernetes swaps symbolic links, and a copy may keep its
//! timestamp. A failed reload changes nothing. It is logged once, shown in health, and retried.

use parking_lot::Mutex;
use rookery_base::findings::{Code, Finding};
use std::fs::File;
use std::io::Read;
use std::path::Path;
use zeroize::Zeroizing;

const FILE_BYTES_MAX: u64 = 8 << 20;

pub(super) type Content = Zeroizing<Vec<u8>>;

pub(super) fn read(path: &Path) -> Result<Content, String> {
    let mut content = Content::default();
    match File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut content)) {
        Ok(length) if length as u64 > FILE_BYTES_MAX => Err("the file is larger than 8 MiB".to_owned()),
        Ok(_) => Ok(content),
        Err(error) => Err(format!("the file cannot be read: {error}")),
    }
}

/// The outcome of the last reload of one item.
pub(super) struct ReloadStatus {
    item: String,
    failure: Mutex<Option<String>>,
}

impl ReloadStatus {
    pub fn new(item: String) -> Self {
        Self { item, failure: Mutex::new(None) }
    }

    /// Stores and logs a reload. `outcome` is whether the item changed, or why it could not be
    /// loaded.
    pub fn record(&self, outcome: Result<bool, String>) {
        let item = &self.item;
        let previous = std::mem::replace(&mut *self.failure.lock(), outcome.clone().err());
        metrics::gauge!("rookery_security_reload_failed", "item" => item.clone()).set(u8::from(outcome.is_err()));
        match outcome {
            Ok(true) => tracing::info!("reloaded the {item}"),
            Err(error) if previous.as_ref() != Some(&error) => {
                tracing::warn!(error, "cannot reload the {item}; the previous version stays in use");
            }
            Ok(false) | Err(_) => {}
        }
    }

    pub fn finding(&self) -> Option<Finding> {
        let failure = self.failure.lock().clone()?;
        let cause = format!("cannot reload the {}, so the previous version stays in use: {failure}", self.item);
        Some(Finding::new(Code::ReloadFailed, cause).about(&self.item))
    }
}
