//! Released functions that the broker no longer calls. They keep working; add nothing that is new.

use crate::{Gossip, GossipConfig, GossipEvent, Signatures};
use rookery_raft::ids::NodeId;
use std::collections::BTreeMap;
use std::io;
use tokio::sync::{mpsc, watch};

impl Gossip {
    /// [`Self::start_signed`] without signatures.
    #[deprecated(note = "the broker does not use this")]
    pub fn start(
        config: GossipConfig,
        seeds: watch::Receiver<BTreeMap<NodeId, String>>,
        events: mpsc::Sender<GossipEvent>,
    ) -> io::Result<Self> {
        Self::start_signed(config, Signatures::OFF, seeds, events)
    }
}
