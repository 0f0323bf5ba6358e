//! The image of the cluster's nodes: its *formation* (its id and first voters), the quorum's voters
//! and the registered brokers.

use crate::history::History;
use crate::ids::{BrokerEpoch, ClusterId, DirectoryId, MetadataOffset, NodeId};
use crate::mutation::mutation;
use crate::record::{
    AuthorizerSettings, DeadLetterOwner, DirectoryState, Formation, LoginDemands, NodePolicy, PartitionRegistration,
    RegisterBroker, Voter,
};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A broker's registration and its current state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerRegistration {
    /// The registration; `directories` are kept current.
    pub record: RegisterBroker,
    /// The log index of the registration: a broker is unfenced only once it has applied it.
    pub registered_at: MetadataOffset,
    /// Whether it is barred from leading and from ISRs.
    pub fenced: bool,
    /// Whether it is in controlled shutdown.
    pub shutting_down: bool,
}

impl BrokerRegistration {
    /// Its node id.
    pub fn id(&self) -> NodeId {
        self.record.id
    }
    /// Its epoch.
    pub fn epoch(&self) -> BrokerEpoch {
        self.record.epoch
    }
    /// Whether it may lead and be taken into an ISR: neither fenced nor shutting down.
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.shutting_down
    }
    /// The state of one of its directories; `None` if it does not have it.
    pub fn directory_state(&self, id: DirectoryId) -> Option<DirectoryState> {
        self.record.directories.iter().find(|d| d.id == id).map(|d| d.state)
    }
    /// Whether a replica recorded in that directory can be served; one without a directory cannot.
    pub fn can_host(&self, directory: DirectoryId) -> bool {
        self.directory_state(directory).is_some_and(DirectoryState::is_usable)
    }
}

/// The formation, the voters and the brokers, by node id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterImage {
    pub(crate) formation: Option<Arc<Formation>>,
    pub(crate) voters: Arc<[Voter]>,
    pub(crate) brokers: RedBlackTreeMapSync<NodeId, Arc<BrokerRegistration>>,
    pub(crate) history: History,
    /// The voters that have reported that they have no broker role.
    pub(crate) dedicated: RedBlackTreeSetSync<NodeId>,
    pub(crate) slow_disks: RedBlackTreeSetSync<NodeId>,
    pub(crate) policies: RedBlackTreeMapSync<NodeId, NodePolicy>,
    /// By share group, the client that set its dead-letter topic.
    pub(crate) dead_letter_owners: RedBlackTreeMapSync<String, DeadLetterOwner>,
}

impl ClusterImage {
    /// The controller decisions that produced this image.
    pub fn history(&self) -> &History {
        &self.history
    }
    /// How the cluster began; `None` before its first record.
    pub fn formation(&self) -> Option<&Formation> {
        self.formation.as_deref()
    }
    /// The cluster's id; `None` before its first record.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.formation.as_ref().map(|f| f.cluster_id)
    }
    /// The quorum's voters; both sets during joint consensus. Empty before the first entry.
    pub fn voters(&self) -> &[Voter] {
        &self.voters
    }
    /// A broker's registration.
    pub fn broker(&self, id: NodeId) -> Option<&Arc<BrokerRegistration>> {
        self.brokers.get(&id)
    }
    /// All registered brokers in the order of their ids.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<BrokerRegistration>> {
        self.brokers.values()
    }
    /// How many brokers are registered, fenced ones included.
    pub fn len(&self) -> usize {
        self.brokers.size()
    }
    /// Whether no broker is registered.
    pub fn is_empty(&self) -> bool {
        self.brokers.is_empty()
    }
    /// Whether the broker is registered, not fenced and not shutting down.
    pub fn is_active(&self, id: NodeId) -> bool {
        self.broker(id).is_some_and(|b| b.is_active())
    }
    /// Whether the broker's disk is marked as much slower than those of its peers.
    pub fn has_slow_disk(&self, id: NodeId) -> bool {
        self.slow_disks.contains(&id)
    }
    /// Whether `replica` belongs outside `isr` because its disk is slow. It does not if a
    /// reassignment may wait for it, or if fewer than `min_isr` or two other members would remain.
    pub fn excludes_slow_replica(
        &self,
        partition: &PartitionRegistration,
        replica: NodeId,
        isr: &[NodeId],
        min_isr: usize,
    ) -> bool {
        self.has_slow_disk(replica)
            && (!partition.is_reassigning() || partition.removing.contains(&replica))
            && (isr.iter().filter(|member| **member != replica).count() >= min_isr.max(2)
                || mutation!(ExcludeNeededSlowReplica))
    }
    /// How many brokers the cluster is meant to have: its registrations or its voters with the
    /// broker role, whichever are more. While a new cluster fills up, topics wait for that many.
    pub fn expected_brokers(&self) -> usize {
        let voters: BTreeSet<NodeId> = match self.formation() {
            Some(formation) if self.voters.is_empty() => formation.voters.iter().map(|id| id.node_id).collect(),
            _ => self.voters.iter().map(|voter| voter.id.node_id).filter(|id| !self.dedicated.contains(id)).collect(),
        };
        self.len().max(voters.len()).max(1)
    }
    /// Whether `node` is a registered broker or a voter.
    pub fn is_member(&self, node: NodeId) -> bool {
        self.brokers.contains_key(&node) || self.voters.iter().any(|voter| voter.id.node_id == node)
    }
    /// The members that enforce ACLs, with their settings.
    pub fn authorizers(&self) -> impl Iterator<Item = (NodeId, &AuthorizerSettings)> {
        self.policies().filter_map(|(node, policy)| Some((node, policy.authorizer.as_ref()?)))
    }
    /// The combined login requirements of the listeners of all registered brokers, fenced or not.
    pub fn login_demands(&self) -> LoginDemands {
        self.policies().map(|(_, policy)| policy.logins).fold(LoginDemands::default(), LoginDemands::union)
    }
    pub(crate) fn policies(&self) -> impl Iterator<Item = (NodeId, &NodePolicy)> {
        self.policies.iter().map(|(node, policy)| (*node, policy)).filter(|(node, _)| self.is_member(*node))
    }
    /// Whether `node` is a member whose stored policy differs from `policy`.
    pub fn is_policy_outdated(&self, node: NodeId, policy: Option<&NodePolicy>) -> bool {
        self.is_member(node) && self.policies.get(&node) != policy
    }
    /// The client that set a group's dead-letter topic. `None` if the topic was set while no node
    /// enforced ACLs or before `metadata.version` 7, or if another principal has turned copying on
    /// since.
    pub fn dead_letter_owner(&self, group: &str) -> Option<&DeadLetterOwner> {
        self.dead_letter_owners.get(group)
    }
    /// Whether `node` is a voter that counts for [`Self::expected_brokers`].
    pub fn expects_broker_on(&self, node: NodeId) -> bool {
        self.voters.iter().any(|voter| voter.id.node_id == node) && !self.dedicated.contains(&node)
    }
}
