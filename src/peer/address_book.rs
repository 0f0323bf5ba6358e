//! The addresses at which nodes listen for their peers.

use arc_swap::{ArcSwap, ArcSwapOption};
use rookery_raft::ids::{DirectoryId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// One node's entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAddress {
    /// `host:port`. A host name is resolved on every connect, so a container that moved is found
    /// again.
    pub address: Arc<str>,
    /// A fallback address, tried when `address` is unreachable or leads to a different node.
    pub other: Option<Arc<str>>,
    /// The directory id that the node must have, if known. A node with a wiped disk is then
    /// refused.
    pub directory_id: Option<DirectoryId>,
}

/// A shared, updatable map from node id to peer address. Changing an entry makes the connections to
/// that node stale.
#[derive(Clone, Default)]
pub struct AddressBook {
    entries: Arc<ArcSwap<BTreeMap<NodeId, Arc<PeerAddress>>>>,
    allowed: Arc<ArcSwapOption<BTreeSet<String>>>,
}

impl AddressBook {
    /// An empty book.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds or changes one entry.
    pub fn set(&self, node: NodeId, address: impl Into<Arc<str>>, directory_id: Option<DirectoryId>) {
        self.put(node, PeerAddress { address: address.into(), other: None, directory_id });
    }

    /// Adds or changes the entry of a node that listens at one of two addresses.
    pub fn set_either(&self, node: NodeId, address: impl Into<Arc<str>>, other: Option<Arc<str>>) {
        self.put(node, PeerAddress { address: address.into(), other, directory_id: None });
    }

    /// Adds an address from stored state, unless the node has one or [`Self::restrict`] forbids it.
    pub fn set_if_unknown(&self, node: NodeId, address: &str) {
        if self.get(node).is_none() && self.allowed.load().as_deref().is_none_or(|allowed| allowed.contains(address)) {
            self.set(node, address, None);
        }
    }

    /// Limits [`Self::set_if_unknown`] to these addresses. `None` allows all.
    pub fn restrict(&self, allowed: Option<BTreeSet<String>>) {
        self.allowed.store(allowed.map(Arc::new));
    }

    pub fn is_restricted(&self) -> bool {
        self.allowed.load().is_some()
    }

    /// A node's addresses, in the order in which they are dialled.
    pub fn addresses(&self, node: NodeId) -> Vec<String> {
        let Some(entry) = self.get(node) else { return Vec::new() };
        std::iter::once(&entry.address).chain(&entry.other).map(ToString::to_string).collect()
    }

    fn put(&self, node: NodeId, entry: PeerAddress) {
        let entry = Arc::new(entry);
        self.entries.rcu(|book| {
            // An equal entry keeps its `Arc`: connections compare the pointer.
            if book.get(&node).is_some_and(|known| **known == *entry) {
                return book.clone();
            }
            let mut next = BTreeMap::clone(book);
            next.insert(node, entry.clone());
            Arc::new(next)
        });
    }

    /// Removes a node's entry. Calls to it then fail with [`super::PeerError::NoAddress`].
    pub fn remove(&self, node: NodeId) {
        self.entries.rcu(|book| {
            let mut next = BTreeMap::clone(book);
            next.remove(&node);
            next
        });
    }

    /// The entry for `node`, if there is one.
    pub fn get(&self, node: NodeId) -> Option<Arc<PeerAddress>> {
        self.entries.load().get(&node).cloned()
    }

    /// Every node with an entry, in order.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.entries.load().keys().copied().collect()
    }
}
