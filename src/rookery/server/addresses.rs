//! [`Addresses`]: where this node contacts the others, for connections and for gossip.
//!
//! A registration's address overrides a voter's recorded one, and the settings are the fallback.
//! But the metadata of a copied cluster holds the addresses of the original, and a disk cannot show
//! whether it was copied or moved. So a node that has moved distrusts the metadata:
//!
//! | [`Trust`] | the node uses | becomes |
//! |---|---|---|
//! | `Undecided` | its settings | on the first image with voters: `Only` if they contradict the settings, else `Metadata` |
//! | `Metadata` | every address | `Only` at a start on another address, or with none of the earlier controller addresses |
//! | `Only` | its settings, and confirmed addresses | `Metadata` when a voter in that state responds: the cluster has stayed |
//!
//! An address is confirmed when the process that listens there contacts this node, or a voter that
//! this node reaches (`address_exchange`).
//!
//! Invariant: if every controller has moved, no node sends a request or a datagram to a process
//! that does not know the new addresses. An original never does, so its copy stays apart.

use parking_lot::Mutex;
use rookery_peer::{AddressBook, PeerIdentity};
use rookery_raft::delta::{MetadataDelta, MetadataPublisher};
use rookery_raft::ids::{IncarnationId, NodeId};
use rookery_raft::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::{Notify, watch};

/// Beyond this number of confirmed addresses, those that the metadata does not name are dropped.
const CONFIRMED_MAX: usize = 4096;
/// Enough for a DNS name and a port.
pub const ADDRESS_BYTES_MAX: usize = 300;

/// Which addresses of the metadata a node uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Trust {
    /// The directory has no record of its last address. Holds the addresses of the node's settings.
    Undecided(BTreeSet<String>),
    #[default]
    Metadata,
    Only(BTreeSet<String>),
}

impl Trust {
    fn confirmed(&self) -> Option<&BTreeSet<String>> {
        if let Self::Only(confirmed) = self { Some(confirmed) } else { None }
    }

    fn allows(&self, address: &str) -> bool {
        self.confirmed().is_none_or(|confirmed| confirmed.contains(address))
    }
}

/// Keeps the address book and the gossip seeds up to date.
pub struct Addresses {
    me: NodeId,
    book: AddressBook,
    seeds: watch::Sender<BTreeMap<NodeId, String>>,
    state: Mutex<State>,
    /// Notified when there may be an address to confirm or to store.
    pub changed: Notify,
}

#[derive(Default)]
struct State {
    trust: Trust,
    /// The voters of the settings.
    listed: BTreeMap<NodeId, String>,
    recorded: BTreeMap<NodeId, RecordedNode>,
    /// Unlisted voters that have sent a request, and whose recorded address is not confirmed.
    callers: BTreeMap<NodeId, IncarnationId>,
}

/// A node's addresses and identity in the metadata.
#[derive(Default, PartialEq)]
struct RecordedNode {
    peer: String,
    gossip: Option<String>,
    incarnation: Option<IncarnationId>,
    is_voter: bool,
}

impl Addresses {
    pub fn new(me: NodeId, book: AddressBook) -> Self {
        Self { me, book, seeds: watch::Sender::default(), state: Mutex::default(), changed: Notify::new() }
    }

    /// The gossip addresses of the other nodes.
    pub fn seeds(&self) -> watch::Receiver<BTreeMap<NodeId, String>> {
        self.seeds.subscribe()
    }

    /// Sets the voters of the settings, or those found at the bootstrap servers.
    pub fn set_listed(&self, listed: BTreeMap<NodeId, String>) {
        let mut state = self.state.lock();
        state.listed = listed;
        self.publish(&state);
    }

    /// A voter's address in the settings.
    pub fn listed(&self, node: NodeId) -> Option<String> {
        self.state.lock().listed.get(&node).cloned()
    }

    /// The other voters, of the settings and of the metadata.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        let state = self.state.lock();
        let recorded = state.recorded.iter().filter(|(_, node)| node.is_voter).map(|(id, _)| id);
        recorded.chain(state.listed.keys()).copied().filter(|id| *id != self.me).collect()
    }

    pub fn trust(&self) -> Trust {
        self.state.lock().trust.clone()
    }

    pub fn set_trust(&self, trust: Trust) {
        let mut state = self.state.lock();
        state.trust = trust;
        self.publish(&state);
    }

    /// The confirmed addresses of the metadata; `None` if this node trusts all of them.
    pub fn confirmed(&self) -> Option<Vec<String>> {
        let state = self.state.lock();
        match &state.trust {
            Trust::Metadata => None,
            Trust::Undecided(_) => Some(Vec::new()),
            Trust::Only(confirmed) => {
                Some(state.recorded.values().filter_map(|node| confirmed.get(&node.peer).cloned()).collect())
            }
        }
    }

    /// Confirms addresses: they belong to this cluster, and not to one that it was copied from.
    pub fn confirm(&self, addresses: Vec<String>) {
        let mut state = self.state.lock();
        let State { trust: Trust::Only(confirmed), recorded, .. } = &mut *state else { return };
        let before = confirmed.len();
        confirmed.extend(addresses.into_iter().filter(|address| address.len() <= ADDRESS_BYTES_MAX));
        if confirmed.len() == before {
            return;
        }
        if confirmed.len() > CONFIRMED_MAX {
            *confirmed = recorded.values().filter_map(|node| confirmed.take(&node.peer)).collect();
        }
        self.publish(&state);
        self.changed.notify_one();
    }

    /// Notes the sender of a request. The process that registered an address thereby confirms it.
    pub fn note_request(&self, from: &PeerIdentity) {
        if !self.book.is_restricted() {
            return;
        }
        let mut state = self.state.lock();
        let Some(node) = state.recorded.get(&from.node_id).filter(|node| !state.trust.allows(&node.peer)) else {
            return;
        };
        if node.incarnation == Some(from.incarnation) {
            let address = node.peer.clone();
            drop(state);
            self.confirm(vec![address]);
        } else if node.is_voter
            && !state.listed.contains_key(&from.node_id)
            && state.callers.insert(from.node_id, from.incarnation) != Some(from.incarnation)
        {
            self.changed.notify_one();
        }
    }

    /// Unconfirmed addresses, each with the process whose response there would confirm it.
    pub fn candidates(&self) -> Vec<(String, IncarnationId)> {
        let state = self.state.lock();
        let callers =
            state.callers.iter().filter_map(|(id, caller)| Some((state.recorded.get(id)?.peer.clone(), *caller)));
        callers.filter(|(address, _)| !state.trust.allows(address)).collect()
    }

    /// Gives the address book and the gossip seeds the addresses that the trust allows.
    fn publish(&self, state: &State) {
        self.book.restrict(state.trust.confirmed().cloned());
        let mut peers = state.listed.clone();
        peers.remove(&self.me);
        let mut seeds = peers.clone();
        for (id, node) in state.recorded.iter().filter(|(id, _)| **id != self.me) {
            if state.trust.allows(&node.peer) {
                peers.insert(*id, node.peer.clone());
            }
            seeds.extend(
                node.gossip.iter().filter(|gossip| state.trust.allows(gossip)).map(|gossip| (*id, gossip.clone())),
            );
        }
        for gone in self.book.nodes().into_iter().filter(|id| !peers.contains_key(id)) {
            self.book.remove(gone);
        }
        for (id, address) in peers {
            // Only the settings have the new address of a controller that has moved.
            let listed = state.listed.get(&id).filter(|listed| **listed != address);
            self.book.set_either(id, address, listed.map(|listed| listed.as_str().into()));
        }
        self.seeds.send_if_modified(|now| std::mem::replace(now, seeds) != *now);
    }
}

impl MetadataPublisher for Addresses {
    fn name(&self) -> &str {
        "addresses"
    }

    fn on_metadata_update(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>) {
        if delta.cluster.is_empty() && !delta.cluster.voters_changed() {
            return;
        }
        let mut state = self.state.lock();
        let voters = image.cluster.voters();
        if let Trust::Undecided(configured) = &state.trust
            && !voters.is_empty()
        {
            let has_moved = !voters.iter().any(|voter| configured.contains(&voter.address))
                || voters
                    .iter()
                    .any(|voter| state.listed.get(&voter.id.node_id).is_some_and(|at| *at != voter.address));
            state.trust = if has_moved { Trust::Only(configured.clone()) } else { Trust::Metadata };
        }
        let recorded = recorded(image);
        if recorded != state.recorded {
            state.recorded = recorded;
            self.changed.notify_one();
        }
        self.publish(&state);
    }
}

fn recorded(image: &MetadataImage) -> BTreeMap<NodeId, RecordedNode> {
    let mut nodes = BTreeMap::new();
    for voter in image.cluster.voters() {
        let peer = voter.address.clone();
        nodes.insert(
            voter.id.node_id,
            RecordedNode { gossip: Some(peer.clone()), peer, incarnation: None, is_voter: true },
        );
    }
    for broker in image.cluster.brokers() {
        let node = nodes.entry(broker.id()).or_default();
        node.peer = broker.record.peer_address.to_string();
        node.incarnation = Some(broker.record.incarnation);
        if let Some(gossip) = &broker.record.gossip_address {
            node.gossip = Some(gossip.to_string());
        }
    }
    nodes
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::ids::{BrokerEpoch, DirectoryId, MetadataOffset, QuorumNodeId};
    use rookery_raft::record::{Address, MetadataRecord, RegisterBroker, Voter};

    fn registered(id: i32, epoch: i64, port: u16) -> MetadataRecord {
        let address = Address { host: "h".into(), port };
        MetadataRecord::RegisterBroker(RegisterBroker {
            id: NodeId(id),
            epoch: BrokerEpoch(epoch),
            incarnation: IncarnationId::NONE,
            previous_epoch: BrokerEpoch::UNKNOWN,
            listeners: vec![],
            peer_address: address.clone(),
            gossip_address: Some(address),
            rack: None,
            features: BTreeMap::new(),
            directories: vec![],
            is_controller: false,
        })
    }

    fn voters(addresses: &[&str]) -> MetadataRecord {
        let voters = (2..).zip(addresses).map(|(id, address)| Voter {
            id: QuorumNodeId { node_id: NodeId(id), directory_id: DirectoryId::random() },
            address: (*address).to_owned(),
        });
        MetadataRecord::Voters(voters.collect())
    }

    /// The addresses and the metadata image of node 1, whose settings list node 2.
    struct Node(Addresses, Arc<MetadataImage>);

    impl Node {
        fn new(trust: Trust) -> Self {
            let addresses = Addresses::new(NodeId(1), AddressBook::new());
            addresses.set_trust(trust);
            addresses.set_listed([(NodeId(2), "first:1".to_owned())].into());
            Self(addresses, MetadataImage::empty())
        }

        fn see(&mut self, record: &MetadataRecord) -> Vec<String> {
            let mut delta = MetadataDelta::new(self.1.clone());
            delta.replay(MetadataOffset(self.1.offset.0 + 1), record).unwrap();
            self.1 = Arc::new(delta.apply());
            self.0.on_metadata_update(&delta, &self.1);
            self.used()
        }

        fn used(&self) -> Vec<String> {
            let book = &self.0.book;
            let seeds: Vec<_> = self.0.seeds.borrow().iter().map(|(id, at)| format!("{id}@{at}")).collect();
            let peers: Vec<_> =
                book.nodes().iter().map(|id| format!("{id}@{}", book.get(*id).unwrap().address)).collect();
            assert_eq!(seeds, peers);
            seeds
        }

        fn request(&self, id: i32, incarnation: IncarnationId) -> Vec<String> {
            self.0.note_request(&PeerIdentity {
                cluster_id: None,
                node_id: NodeId(id),
                directory_id: DirectoryId::NONE,
                incarnation,
                broker_epoch: BrokerEpoch::UNKNOWN,
            });
            self.used()
        }
    }

    #[test]
    fn seeds_follow_brokers_that_register_move_and_are_forgotten() {
        let mut node = Node::new(Trust::Metadata);
        assert_eq!(node.see(&registered(1, 1, 1)), ["2@first:1"], "not itself");
        assert_eq!(node.see(&registered(3, 2, 3)), ["2@first:1", "3@h:3"], "a broker that came later");
        assert_eq!(node.see(&registered(2, 3, 22)), ["2@h:22", "3@h:3"], "a voter that moved");
        assert_eq!(node.see(&registered(3, 4, 33)), ["2@h:22", "3@h:33"], "a broker that moved");
        let forget = |id, epoch| MetadataRecord::UnregisterBroker { id: NodeId(id), epoch: BrokerEpoch(epoch) };
        assert_eq!(node.see(&forget(3, 4)), ["2@h:22"]);
        assert_eq!(node.see(&forget(2, 3)), ["2@first:1"], "a voter stays one");
    }

    #[test]
    fn after_a_move_an_address_is_used_only_once_its_process_makes_contact() {
        let undecided = Trust::Undecided(["first:1".to_owned()].into());
        assert_eq!(Node::new(undecided.clone()).see(&voters(&["first:1", "h:3"])), ["2@first:1", "3@h:3"]);

        let mut node = Node::new(undecided);
        assert_eq!(node.see(&voters(&["h:2", "h:3"])), ["2@first:1"]);
        assert_eq!(node.see(&registered(4, 1, 4)), ["2@first:1"]);
        node.0.book.set_if_unknown(NodeId(3), "h:3");
        let copy = IncarnationId::random();
        for id in 2..=4 {
            assert_eq!(node.request(id, copy), ["2@first:1"]);
        }
        assert_eq!(node.0.candidates(), [("h:3".to_owned(), copy)]);
        assert_eq!(node.request(4, IncarnationId::NONE), ["2@first:1", "4@h:4"]);

        node.0.confirm((0..CONFIRMED_MAX).map(|port| format!("unused:{port}")).collect());
        assert_eq!(node.0.trust(), Trust::Only(["h:4".to_owned()].into()));
    }
}
