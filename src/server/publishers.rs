//! Who acts on metadata, and when they begin to.

use parking_lot::Mutex;
use rookery_raft::delta::{MetadataDelta, MetadataPublisher};
use rookery_raft::image::MetadataImage;
use std::sync::Arc;
use tokio::runtime::Handle;

/// Publishers that come later than the metadata log: replicas need a store, and a store needs to know its cluster.
///
/// One lock orders publications and [`LatePublishers::begin`], so that a publisher that begins is told everything there is
/// and then every delta, without a gap and in order. It is held over publications, which never block.
#[derive(Default)]
pub struct LatePublishers {
    state: Mutex<Late>,
}

struct Late {
    image: Arc<MetadataImage>,
    publishers: Vec<Arc<dyn MetadataPublisher>>,
    runtime: Option<Handle>,
}

impl Default for Late {
    fn default() -> Self {
        Self { image: MetadataImage::empty(), publishers: Vec::new(), runtime: None }
    }
}

impl LatePublishers {
    /// These act from now on, in this order. The tasks that they start run in the runtime that calls this, whoever publishes.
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
        let _there = state.runtime.as_ref().map(Handle::enter);
        for publisher in &state.publishers {
            publisher.on_metadata_update(delta, image);
        }
    }
}
