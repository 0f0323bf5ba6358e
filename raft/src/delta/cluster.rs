//! Applies broker and voter records to the metadata image, and tracks what they have changed.

use super::InvalidRecordReason;
use crate::history::History;
use crate::ids::{BrokerEpoch, MetadataOffset, NodeId};
use crate::image::{BrokerRegistration, ClusterImage};
use crate::record::{DeadLetterOwner, Formation, NodePolicy, RegisterBroker, Voter};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Brokers that were registered, changed or unregistered.
#[derive(Clone, Debug)]
pub struct ClusterDelta {
    base: ClusterImage,
    image: ClusterImage,
    changed: BTreeSet<NodeId>,
}

impl ClusterDelta {
    pub(super) fn new(base: ClusterImage) -> Self {
        Self { image: base.clone(), base, changed: BTreeSet::new() }
    }

    pub(super) fn diff_against(&mut self, new: &ClusterImage) {
        let ids = self.base.brokers().chain(new.brokers()).map(|b| b.id());
        let differs = |id: &NodeId| {
            self.base.broker(*id) != new.broker(*id) || self.base.has_slow_disk(*id) != new.has_slow_disk(*id)
        };
        self.changed = ids.filter(differs).collect();
        self.image = new.clone();
    }

    /// The brokers as they are after this delta.
    pub fn image(&self) -> &ClusterImage {
        &self.image
    }
    /// Every broker that changed, with its registration before and after.
    pub fn changed(
        &self,
    ) -> impl Iterator<Item = (NodeId, Option<&Arc<BrokerRegistration>>, Option<&Arc<BrokerRegistration>>)> {
        self.changed.iter().map(|id| (*id, self.base.broker(*id), self.image.broker(*id)))
    }
    /// Whether no broker changed.
    pub fn is_empty(&self) -> bool {
        self.changed.is_empty()
    }
    /// Whether the voters or their addresses changed.
    pub fn voters_changed(&self) -> bool {
        self.base.voters != self.image.voters
    }

    pub(super) fn history(&mut self) -> &mut History {
        &mut self.image.history
    }

    pub(super) fn set_voters(&mut self, voters: &[Voter]) {
        self.image.voters = voters.into();
        let remaining = voters.iter().map(|voter| voter.id.node_id);
        self.image.dedicated = remaining.filter(|node| self.image.dedicated.contains(node)).collect();
    }

    pub(super) fn set_dedicated_controller(&mut self, node: NodeId) {
        self.image.dedicated.insert_mut(node);
    }

    pub(super) fn set_slow_disk(&mut self, broker: NodeId, is_slow: bool) {
        if is_slow {
            self.image.slow_disks.insert_mut(broker);
        } else {
            self.image.slow_disks.remove_mut(&broker);
        }
        self.changed.insert(broker);
    }

    /// Sets or removes a node's ACL and login settings. Also drops the settings of the nodes that
    /// have left the cluster.
    pub(super) fn set_policy(&mut self, node: NodeId, settings: Option<NodePolicy>) {
        let others = self.image.policies().filter(|(other, _)| *other != node);
        let others = others.map(|(other, settings)| (other, settings.clone()));
        self.image.policies = others.chain(settings.map(|settings| (node, settings))).collect();
    }

    pub(super) fn set_dead_letter_owner(&mut self, group: &str, owner: Option<DeadLetterOwner>) {
        self.image.dead_letter_owners.remove_mut(group);
        if let Some(owner) = owner {
            self.image.dead_letter_owners.insert_mut(group.to_owned(), owner);
        }
    }

    /// Applies the cluster's first record, which has its id and its first voters.
    pub(super) fn form(&mut self, formation: &Formation) -> Result<(), InvalidRecordReason> {
        if self.image.formation.is_some() {
            return Err(InvalidRecordReason::SecondFormation);
        }
        self.image.formation = Some(Arc::new(formation.clone()));
        Ok(())
    }

    pub(super) fn register(
        &mut self,
        index: MetadataOffset,
        record: &RegisterBroker,
    ) -> Result<(), InvalidRecordReason> {
        if let Some(old) = self.image.broker(record.id)
            && record.epoch <= old.epoch()
        {
            return Err(InvalidRecordReason::EpochNotAbove {
                id: record.id,
                current: old.epoch(),
                given: record.epoch,
            });
        }
        let registration =
            BrokerRegistration { record: record.clone(), registered_at: index, fenced: true, shutting_down: false };
        self.image.brokers.insert_mut(record.id, Arc::new(registration));
        self.image.slow_disks.remove_mut(&record.id);
        self.changed.insert(record.id);
        Ok(())
    }

    pub(super) fn change(
        &mut self,
        id: NodeId,
        epoch: BrokerEpoch,
        change: impl FnOnce(&mut BrokerRegistration),
    ) -> Result<(), InvalidRecordReason> {
        let mut broker = self.checked(id, epoch)?.as_ref().clone();
        change(&mut broker);
        self.image.brokers.insert_mut(id, Arc::new(broker));
        self.changed.insert(id);
        Ok(())
    }

    pub(super) fn unregister(&mut self, id: NodeId, epoch: BrokerEpoch) -> Result<(), InvalidRecordReason> {
        self.checked(id, epoch)?;
        self.image.brokers.remove_mut(&id);
        self.image.slow_disks.remove_mut(&id);
        self.changed.insert(id);
        Ok(())
    }

    fn checked(&self, id: NodeId, epoch: BrokerEpoch) -> Result<&Arc<BrokerRegistration>, InvalidRecordReason> {
        let broker = self.image.broker(id).ok_or(InvalidRecordReason::UnknownBroker(id))?;
        if broker.epoch() != epoch {
            return Err(InvalidRecordReason::WrongBrokerEpoch { id, current: broker.epoch(), given: epoch });
        }
        Ok(broker)
    }
}
