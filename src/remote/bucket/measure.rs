//! Sums the sizes of objects without holding their keys.

use super::{Bucket, KEYS_PER_REQUEST, next};
use crate::RemoteError;
use std::sync::Arc;

impl Bucket {
    /// Returns the total size of the objects below `folder`, and up to `limit` keys that `matches`
    /// accepts.
    pub async fn measure(
        &self,
        folder: &str,
        limit: usize,
        matches: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Result<(u64, Vec<String>), RemoteError> {
        let matches: Arc<dyn Fn(&str) -> bool + Send + Sync> = Arc::new(matches);
        let request = self.request("list", folder, move |store, path| {
            Box::pin(async move {
                let mut listing = store.list(Some(&path));
                let mut bytes = 0_u64;
                let mut keys = Vec::new();
                let mut listed = 0_usize;
                while let Some(object) = next(&path, 0, &mut listing).await? {
                    listed += 1;
                    bytes += object.size;
                    if keys.len() < limit && matches(object.location.as_ref()) {
                        keys.push(object.location.to_string());
                    }
                }
                Ok((bytes, keys, listed))
            })
        });
        let (bytes, keys, listed): (u64, Vec<String>, usize) = request.await?;
        self.count_requests("list", (listed.saturating_sub(1) / KEYS_PER_REQUEST) as u64);
        Ok((bytes, keys))
    }
}
