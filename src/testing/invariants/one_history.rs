//! The `one_history` invariant: all nodes have the same metadata at the same offset.

use super::Violation;
use rookery_raft::ids::{MetadataOffset, NodeId};
use rookery_raft::image::MetadataImage;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The metadata log as seen by the first node to apply each offset.
#[derive(Default)]
pub struct OneHistory(BTreeMap<MetadataOffset, (NodeId, Arc<MetadataImage>)>);

impl OneHistory {
    /// Records an image that `node` has applied. Fails if an earlier one at that offset differs.
    pub fn applied(&mut self, node: NodeId, image: &Arc<MetadataImage>) -> Result<(), Violation> {
        let (first, known) = self.0.entry(image.offset).or_insert_with(|| (node, image.clone()));
        if Arc::ptr_eq(known, image) || known == image {
            return Ok(());
        }
        let what = format!("{first} and {node} have applied different metadata at offset {}", image.offset);
        Err(Violation::new("one_history", what))
    }

    /// The newest image that any node has applied.
    pub fn newest(&self) -> Option<&Arc<MetadataImage>> {
        self.0.last_key_value().map(|(_, (_, image))| image)
    }
}
