//! Merges images from several sources into one sequence for the publishers.
//!
//! A *publisher* is a receiver of metadata updates, such as the replica manager. A *stamp*
//! identifies an image's last controller decision, and with it the whole log before it.
//!
//! A voter's source is its Raft log. A node that is becoming a voter has two: its observer, and its
//! own log, which catches up from the start. Both deliver the same committed log, so images at one
//! offset are equal, and any that is not newer than the last published one can be skipped. One lock
//! orders the sources; publishers never block.
//!
//! After a disk rollback has forked the log, the two sources can have different histories. The one
//! that publishes first wins, and `rollback_guard` then refuses the leader of the other history.

use super::lineage::continues;
use crate::delta::{MetadataDelta, MetadataPublisher};
use crate::image::MetadataImage;
use crate::mutation::mutation;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::watch;

/// Publishes each image that is newer than the last, as a gapless sequence of deltas.
pub(crate) struct Publication {
    publishers: Mutex<Vec<Arc<dyn MetadataPublisher>>>,
    image: watch::Sender<Arc<MetadataImage>>,
}

impl Publication {
    pub(crate) fn new(publishers: Vec<Arc<dyn MetadataPublisher>>) -> Arc<Self> {
        let image = watch::Sender::new(MetadataImage::empty());
        Arc::new(Self { publishers: Mutex::new(publishers), image })
    }

    /// The last published image.
    pub(crate) fn image(&self) -> watch::Receiver<Arc<MetadataImage>> {
        self.image.subscribe()
    }
}

impl MetadataPublisher for Publication {
    fn name(&self) -> &str {
        "publication"
    }

    fn on_metadata_update(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>) {
        let publishers = self.publishers.lock();
        let last = self.image.borrow().clone();
        let forks_from = |stamp| !continues(image.cluster.history(), stamp) && !mutation!(SkipLineageCheck);
        if image.offset <= last.offset || last.cluster.history().stamp().is_some_and(forks_from) {
            return;
        }
        // The source's delta is usable only if it starts at the last published image.
        let rebased;
        let delta = if delta.base().offset == last.offset {
            delta
        } else {
            rebased = MetadataDelta::between(last, image);
            &rebased
        };
        publishers.iter().for_each(|publisher| publisher.on_metadata_update(delta, image));
        self.image.send_replace(image.clone());
    }
}
