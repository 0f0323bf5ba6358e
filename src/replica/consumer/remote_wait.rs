//! How a fetch waits for the bucket of tiered storage. Records of any partition end the wait.
//!
//! | without records, and with | the fetch waits | and then reports |
//! |---|---|---|
//! | a failed download | [`FAILURE_DELAY`] | the failure |
//! | a running download | [`DOWNLOAD_WAIT`], or its maximum wait if longer | KAFKA_STORAGE_ERROR |
//!
//! So a response has records or an error, even with a maximum wait of zero. Some clients take an
//! empty response for the end of the log, or for a gap that they skip.
//!
//! [`DOWNLOAD_WAIT`] counts from the first read of those offsets, so a hung bucket extends only one
//! fetch. A client cannot add its other partitions to a fetch that is waiting.

use super::fetch::PartitionResult;
use super::fetch_session::FetchContext;
use crate::partition::remote_read::{DOWNLOAD_WAIT, slow_download};
use futures_util::future::select_all;
use rookery_remote::Download;
use std::time::Duration;
use tokio::time::Instant;

/// The delay before a failure is reported: Java consumers fetch again at once after
/// KAFKA_STORAGE_ERROR.
pub(super) const FAILURE_DELAY: Duration = Duration::from_millis(250);

/// Why a read from the bucket has no records.
#[derive(Debug)]
pub(super) enum RemoteMiss {
    Downloading(Download),
    Failed,
}

/// What replaces the `max_wait` of a fetch without records, if it needs the bucket.
pub(super) fn max_wait(reads: &[PartitionResult], began: Instant, max_wait: Duration) -> Option<Duration> {
    let waits = reads.iter().filter_map(|read| match read.miss.as_ref()? {
        RemoteMiss::Downloading(download) => {
            let waited = began.saturating_duration_since(download.needed_since.unwrap_or(began));
            Some(DOWNLOAD_WAIT.saturating_sub(waited).max(max_wait).max(FAILURE_DELAY))
        }
        RemoteMiss::Failed => Some(FAILURE_DELAY),
    });
    waits.min()
}

pub(super) fn downloads(reads: &[PartitionResult]) -> Vec<Download> {
    let running = reads.iter().filter_map(|read| match read.miss.as_ref()? {
        RemoteMiss::Downloading(download) => Some(download.clone()),
        RemoteMiss::Failed => None,
    });
    running.collect()
}

/// Reports the running downloads as errors, unless the response has an error already.
pub(super) fn fail_downloads(reads: &mut [PartitionResult]) {
    if reads.iter().all(|read| read.result.is_ok()) {
        for read in reads.iter_mut().filter(|read| read.miss.is_some()) {
            read.result = Err(slow_download());
        }
    }
}

/// Like [`FetchContext::woken_before`], but also woken by `downloads`, which must not be empty.
pub(super) async fn woken_before(fetch: &FetchContext, downloads: Vec<Download>, deadline: Instant) -> bool {
    let first = select_all(downloads.into_iter().map(|download| Box::pin(download.wait())));
    tokio::select! {
        biased;
        is_woken = fetch.woken_before(deadline) => is_woken,
        _ = first => true,
    }
}
