//! Measures the disk's speed by syncing one block in the data directory, for this broker or at a
//! peer's request.
//!
//! The probe bypasses the commit queue, so it measures the device and not the broker's backlog.

use rookery_peer::rpc::{Raw, Rpc};
use rookery_peer::{Lane, PeerServices, kind};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::timeout;

/// The response tells whether the sync succeeded. Needs `metadata.version` 7.
pub(super) const DISK_PROBE: Rpc<Raw, bool> = Rpc::new(Lane::Replication, kind::DISK_PROBE);
pub(super) const PEER_TIMEOUT: Duration = Duration::from_millis(500);

/// Serves the probes of other brokers.
pub fn service(directory: &Path) -> PeerServices {
    DISK_PROBE.serve(DiskProbe::new(directory), |probe, _, _| async move {
        Ok(timeout(PEER_TIMEOUT, probe.sync()).await.unwrap_or(false))
    })
}

#[derive(Clone)]
pub(super) struct DiskProbe {
    path: PathBuf,
    /// Created and unlinked by the first probe. The lock limits a hung disk to one blocked thread.
    file: Arc<Mutex<Option<File>>>,
}

impl DiskProbe {
    pub fn new(directory: &Path) -> Self {
        Self { path: directory.join("disk-probe.tmp"), file: Arc::default() }
    }

    /// Returns whether the sync succeeded. The store reports full and failed disks.
    pub async fn sync(&self) -> bool {
        let mut file = self.file.clone().lock_owned().await;
        let path = self.path.clone();
        matches!(rookery_storage::blocking(move || sync_block(&mut file, &path)).await, Some(Ok(())))
    }
}

fn sync_block(slot: &mut Option<File>, path: &Path) -> io::Result<()> {
    let file = match slot.take() {
        Some(file) => file,
        None => {
            let file = File::create(path)?;
            // A concurrent probe may have unlinked it.
            let _ = std::fs::remove_file(path);
            file
        }
    };
    file.write_all_at(&[0xa5; 4096], 0)?;
    slot.insert(file).sync_data()
}
