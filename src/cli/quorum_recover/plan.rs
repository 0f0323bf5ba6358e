//! What `rookery quorum recover` keeps and loses, as far as the surviving metadata shows.

use crate::output::counted;
use rookery_api::rfc3339;
use rookery_raft::ids::NodeId;
use rookery_raft::quorum::recovery::StoredMetadata;
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt::Display;

const NAMED_MAX: usize = 20;

#[derive(Serialize)]
pub struct Plan {
    node_id: NodeId,
    peer_address: String,
    /// The node whose metadata is kept.
    source: NodeId,
    metadata_offset: i64,
    last_event_time: Option<String>,
    uncommitted_entries: u64,
    /// Set if the log is damaged.
    skipped_entries: Option<u64>,
    topics: usize,
    removed_voters: BTreeSet<NodeId>,
    missing_brokers: Vec<NodeId>,
    /// Every replica is on a missing broker.
    partitions_without_replica: Vec<String>,
    /// Every ISR and ELR member is on a missing broker.
    partitions_out_of_sync: Vec<String>,
}

impl Plan {
    /// Describes a recovery from `stored`. `survivors` are the nodes that are known to have their
    /// data.
    pub fn new(
        node_id: NodeId,
        peer_address: String,
        source: NodeId,
        stored: &StoredMetadata,
        survivors: &BTreeSet<NodeId>,
    ) -> Self {
        let image = &stored.image;
        let voters = image.cluster.voters().iter().map(|voter| voter.id.node_id);
        let brokers = image.cluster.brokers().map(|broker| broker.id());
        let mut plan = Self {
            node_id,
            peer_address,
            source,
            metadata_offset: image.offset.0,
            last_event_time: image.events.iter().next_back().map(|(_, event)| rfc3339(event.provenance.unix_ms)),
            uncommitted_entries: stored.uncommitted,
            skipped_entries: stored.skipped,
            topics: image.topics.len(),
            removed_voters: voters.filter(|id| *id != node_id).collect(),
            missing_brokers: brokers.filter(|id| !survivors.contains(id)).collect(),
            partitions_without_replica: Vec::new(),
            partitions_out_of_sync: Vec::new(),
        };
        let survives = |replicas: &[NodeId]| replicas.iter().any(|id| survivors.contains(id));
        for topic in image.topics.iter_by_name() {
            for (number, partition) in topic.iter() {
                if !survives(&partition.replicas) {
                    plan.partitions_without_replica.push(format!("{}-{number}", topic.name));
                } else if !survives(&partition.isr) && !survives(&partition.elr) {
                    plan.partitions_out_of_sync.push(format!("{}-{number}", topic.name));
                }
            }
        }
        plan
    }

    pub fn lines(&self) -> Vec<String> {
        let mut lines = vec![
            format!("node {} becomes the only voter, at {}", self.node_id, self.peer_address),
            format!(
                "it keeps the metadata of node {} up to offset {} (last event: {}), with {}",
                self.source,
                self.metadata_offset,
                self.last_event_time.as_deref().unwrap_or("none"),
                counted(self.topics, "topic")
            ),
            "later metadata changes are lost: deleted topics, users and ACLs can return, and new ones vanish"
                .to_owned(),
            "every partition elects a leader uncleanly, and loses the records that no returning replica has".to_owned(),
        ];
        let lists = [
            ("voters that lose their vote", list(&self.removed_voters)),
            ("brokers that are stopped or have a new disk", list(&self.missing_brokers)),
            ("without them, these partitions lose all records", list(&self.partitions_without_replica)),
            ("without them, these partitions have no in-sync replica", list(&self.partitions_out_of_sync)),
        ];
        let lists = lists.into_iter().filter(|(_, names)| !names.is_empty());
        lines.extend(lists.map(|(what, names)| format!("{what}: {names}")));
        lines.extend(self.skipped_entries.map(|skipped| {
            format!(
                "the metadata log is damaged: {skipped} of its entries are left out, and its end may be lost; check \
                 topics, configs, users and ACLs afterwards"
            )
        }));
        if self.uncommitted_entries > 0 {
            lines.push(format!("entries that are kept but may not have been committed: {}", self.uncommitted_entries));
        }
        lines
    }
}

/// The first items, and the number of the others.
pub fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    let mut items = items.into_iter();
    let named = items.by_ref().take(NAMED_MAX).map(|item| item.to_string()).collect::<Vec<_>>().join(", ");
    match items.count() {
        0 => named,
        more => format!("{named} and {more} more (see --output json)"),
    }
}
