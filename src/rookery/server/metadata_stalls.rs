//! Copies the quorum's replication stalls into the node's [`Stalls`]: the list of work that keeps
//! failing, which health checks and `rookery why` show.

use rookery_base::stalls::{Kind, StallGuard, Stalls, Work};
use rookery_broker::{LocalMetadata, MetadataCell};
use std::collections::BTreeMap;

/// Why this node stays out of the quorum after a disk rollback, and the remedy.
pub(super) fn exclusion(metadata: &MetadataCell) -> Option<String> {
    match metadata.get()? {
        LocalMetadata::Voter { quorum, .. } => quorum.exclusion(),
        LocalMetadata::Observer { observer, .. } => observer.exclusion(),
    }
}

/// The stalls that are being reported. Dropping this ends them.
#[derive(Default)]
pub(super) struct MetadataStalls(BTreeMap<Work, StallGuard>);

impl MetadataStalls {
    /// Reports the current stalls, and ends the others.
    pub(super) fn update(&mut self, metadata: &MetadataCell, stalls: &Stalls) {
        let mut current: Vec<_> = match metadata.get() {
            None => Vec::new(),
            Some(LocalMetadata::Voter { quorum, .. }) => {
                let work = |peer| Work::new(Kind::Metadata, "replicate the metadata log").with_peer(peer);
                quorum.replication_stalls().into_iter().map(|stall| (work(stall.peer), stall.to_string())).collect()
            }
            // An observer tries one voter after the other, so its stall has no single peer.
            Some(LocalMetadata::Observer { observer, .. }) => {
                let work = || Work::new(Kind::Metadata, "fetch the metadata log");
                observer.replication_stall().into_iter().map(|stall| (work(), stall.to_string())).collect()
            }
        };
        current.extend(exclusion(metadata).map(|why| (Work::new(Kind::Metadata, "follow the metadata quorum"), why)));
        self.0.retain(|reported, _| current.iter().any(|(work, _)| work == reported));
        for (work, stall) in current {
            self.0.entry(work).or_insert_with_key(|work| stalls.guard(work.clone())).failed(stall);
        }
    }
}
