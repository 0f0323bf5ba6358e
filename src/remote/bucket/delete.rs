//! Bulk deletes. A store reports on each key, and may throttle some of them. A retry sends only
//! those, because in a versioned bucket every further delete of a key adds a delete marker.

use super::{Attempt, BULK_BYTES, Bucket, Operation, Store, with_timeout};
use crate::RemoteError;
use crate::failure::Failure;
use futures_util::stream::{self, StreamExt};
use object_store::path::Path;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;

/// S3's limit for a bulk delete.
const KEYS_PER_REQUEST: usize = 1000;

/// The keys whose deletion the store has not confirmed.
type Remaining = Arc<Mutex<BTreeSet<Path>>>;

impl Bucket {
    /// Deletes in no particular order. A missing key is not an error.
    pub async fn delete(&self, keys: Vec<String>) -> Result<(), RemoteError> {
        for chunk in keys.chunks(KEYS_PER_REQUEST) {
            let remaining: Remaining = Arc::new(Mutex::new(chunk.iter().map(|key| Path::from(key.as_str())).collect()));
            loop {
                let before = remaining.lock().len();
                let paths = remaining.clone();
                let result =
                    self.request(Operation::Delete, &chunk[0], move |store, first| attempt(store, first, paths)).await;
                let has_advanced = (1..before).contains(&remaining.lock().len());
                match result {
                    Ok(()) => break,
                    Err(RemoteError::Unavailable(_)) if has_advanced => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }
}

fn attempt(store: Store, first: Path, remaining: Remaining) -> Attempt<()> {
    let paths = remaining.lock().clone();
    let mut results = store.objects.delete_stream(stream::iter(paths).map(Ok).boxed());
    Box::pin(async move {
        let mut outcome = Ok(());
        // Only a timeout ends the attempt before the last result.
        while let Some(result) = with_timeout(&first, BULK_BYTES, async { Ok(results.next().await) }).await? {
            match result.map_err(|error| Failure::from_store(first.as_ref(), &error)) {
                Ok(path) => {
                    remaining.lock().remove(&path);
                }
                Err(Failure { error: RemoteError::Missing { .. }, .. }) => {}
                Err(failure) => outcome = outcome.and(Err(failure)),
            }
        }
        outcome
    })
}
