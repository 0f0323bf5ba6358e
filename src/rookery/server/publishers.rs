//! Registers the metadata publishers that start after the metadata log.

use parking_lot::Mutex;
use rookery_raft::delta::{MetadataDelta, MetadataPublisher};
use rookery_raft::image::MetadataImage;
use std::sync::Arc;
use tokio::runtime::Handle;

/// Publishers that start after the metadata log: replicas need a store, and a store needs the
/// cluster id.
///
/// One lock orders updates and [`LatePublishers::begin`], so a new publisher receives the whole
/// image and then every delta, in order and without a gap. The lock is held while the publishers
/// run, and they never block.
#[derive(Default)]
pub struct LatePublishers {
    state: Mutex<PublisherState>,
}

struct PublisherState {
    image: Arc<MetadataImage>,
    publishers: Vec<Arc<dyn MetadataPublisher>>,
    runtime: Option<Handle>,
}

impl Default for PublisherState {
    fn default() -> Self {
        Self { image: MetadataImage::empty(), publishers: Vec::new(), runtime: None }
    }
}

impl LatePublishers {
    /// Publishes the current image and all later updates to `publishers`, in this order. Tasks that
    /// they spawn run on the caller's runtime, whichever thread publishes.
    pub fn begin(&self, publishers: Vec<Arc<dyn MetadataPublisher>>) {
        let mut state = self.state.lock();
        let delta = MetadataDelta::between(MetadataImage::empty(), &state.image);
        for publisher in &publishers {
            publisher.on_metadata_update(&delta, &state.image);
        }
        (state.publishers, state.runtime) = (publishers, Some(Handle::current()));
    }
}

impl MetadataPublisher for LatePublishers {
    fn name(&self) -> &str {
        "broker"
    }

    fn on_metadata_update(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>) {
        let mut state = self.state.lock();
        state.image = image.clone();
        let _runtime = state.runtime.as_ref().map(Handle::enter);
        for publisher in &state.publishers {
            publisher.on_metadata_update(delta, image);
        }
    }
}
