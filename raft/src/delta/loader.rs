//! Applies committed entries, and notifies the publishers.

use super::{MetadataDelta, ReplayError};
use crate::ids::MetadataOffset;
use crate::image::MetadataImage;
use crate::record::MetadataRecord;
use std::sync::Arc;

/// A receiver of metadata updates: the metadata cache, the replica manager, a coordinator.
///
/// Called in one task, in the order of the log, never concurrently with itself. It must not block:
/// slow work belongs to a task of its own.
pub trait MetadataPublisher: Send + Sync {
    /// For logs and metrics.
    fn name(&self) -> &str;
    /// What changed, and the image after it.
    fn on_metadata_update(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>);
}

/// Builds one delta per committed batch, and calls the publishers in the order they were added.
///
/// The image always reflects exactly the entries up to its offset. A publisher first receives a
/// delta from the empty image to the current one, and then every later delta.
pub struct MetadataLoader {
    image: Arc<MetadataImage>,
    publishers: Vec<Arc<dyn MetadataPublisher>>,
}

impl MetadataLoader {
    /// Begins at an image (empty, or from a snapshot).
    pub fn new(image: Arc<MetadataImage>) -> Self {
        Self { image, publishers: Vec::new() }
    }

    /// The image after the last batch.
    pub fn image(&self) -> &Arc<MetadataImage> {
        &self.image
    }

    /// Appends a publisher, and passes it the current image.
    pub(crate) fn add_publisher(&mut self, publisher: Arc<dyn MetadataPublisher>) {
        let delta = MetadataDelta::between(MetadataImage::empty(), &self.image);
        publisher.on_metadata_update(&delta, &self.image);
        self.publishers.push(publisher);
    }

    /// Applies the entries of one committed batch, in order. An entry without records (blank,
    /// membership) only advances the offset. An error is fatal: nothing was published, and the node
    /// must stop.
    pub fn apply<'a>(
        &mut self,
        entries: impl IntoIterator<Item = (MetadataOffset, &'a [MetadataRecord])>,
    ) -> Result<&Arc<MetadataImage>, ReplayError> {
        let mut delta = MetadataDelta::new(self.image.clone());
        for (index, records) in entries {
            delta.advance(index)?;
            for record in records {
                delta.replay(index, record)?;
            }
        }
        self.publish(&delta, Arc::new(delta.apply()));
        Ok(&self.image)
    }

    /// Replaces the image with a snapshot, and publishes the difference.
    pub fn install_snapshot(&mut self, image: Arc<MetadataImage>) {
        let delta = MetadataDelta::between(self.image.clone(), &image);
        self.publish(&delta, image);
    }

    fn publish(&mut self, delta: &MetadataDelta, image: Arc<MetadataImage>) {
        self.image = image;
        for publisher in &self.publishers {
            publisher.on_metadata_update(delta, &self.image);
        }
    }
}
