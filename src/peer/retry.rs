//! Retries of calls to a node that the metadata selects: a partition leader or a coordinator.

use rookery_base::backoff::Backoff;
use rookery_raft::image::MetadataImage;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(200));

/// Paces attempts to reach a leader. New metadata ends a pause at once.
pub struct Retry {
    images: watch::Receiver<Arc<MetadataImage>>,
    backoff: Backoff,
}

impl Retry {
    pub fn new(images: watch::Receiver<Arc<MetadataImage>>) -> Self {
        Self { images, backoff: BACKOFF }
    }

    /// The image for the next attempt.
    pub fn image(&mut self) -> Arc<MetadataImage> {
        self.images.borrow_and_update().clone()
    }

    /// Runs `attempt`, but drops it if the metadata shows that its target `has_moved`.
    pub async fn unless<T>(
        &self,
        has_moved: impl Fn(&MetadataImage) -> bool,
        attempt: impl Future<Output = T>,
    ) -> Option<T> {
        let mut images = self.images.clone();
        let moved = async move { images.wait_for(|image| has_moved(image)).await.is_ok() };
        tokio::select! {
            biased;
            result = attempt => Some(result),
            true = moved => None,
        }
    }

    pub async fn pause(&mut self) {
        tokio::select! {
            biased;
            // A new leader may apply this image a moment later, so the backoff restarts.
            Ok(()) = self.images.changed() => self.backoff.reset(),
            () = tokio::time::sleep(self.backoff.next_delay()) => {}
        }
    }
}
