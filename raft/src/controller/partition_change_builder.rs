//! Builds one `PartitionChange` from the events that affect a partition's replicas.
//!
//! Every partition change goes through this builder, so these rules hold for all callers:
//!
//! - **ELR (KIP-966).** While |ISR| < min ISR, the high watermark does not advance. Earlier ISR and
//!   ELR members therefore still hold every committed record, and stay in the ELR. Once |ISR| ≥ min
//!   ISR, commits continue without them, and the ELR is empty. So |ISR| + |ELR| ≥ min ISR stays
//!   true, unless replicas lose data or an election is unclean. The rule uses only the min ISR
//!   *after* the change, so a config change clears exactly the ELRs that it invalidates.
//! - **Replicas that lost data** (wiped directory, `log_lost`, failed log) leave both sets.
//!   `last_known_elr` ranks the candidates of an unclean election. First come replicas that lost
//!   only the log's tail; then, once a disk was wiped, the other assigned replicas; last the wiped
//!   ones, in the order of wiping. An empty disk must not beat a replica that merely lags.
//! - **A replica whose log is marked failed** has the directory [`DirectoryId::LOST`], and cannot
//!   be elected, until it reports a new or resumed log. Otherwise it would be elected, fail to
//!   lead, report the loss and be elected again, in a loop.
//! - **The leader epoch** increases when the leader changes or is lost, when the same leader must
//!   reset its state, and when a replica is removed. An ISR change alone bumps only the partition
//!   epoch, which is enough for replicas to notice it.
//! - **Reassignments (KIP-455).** Any change that leaves the target in sync also completes the
//!   reassignment ([`super::assignment`]).

use super::assignment::Assignment;
use super::election::{Candidates, Election, Suitability, Winner};
use crate::ids::{DirectoryId, LeaderEpoch, NodeId, TopicId, TopicIdPartition};
use crate::image::config_def::UNCLEAN_LEADER_ELECTION_ENABLE;
use crate::image::{ClusterImage, MetadataImage};
use crate::mutation::mutation;
use crate::record::{LeaderRecoveryState, PartitionChange, PartitionRegistration, ReplicaList};

/// The configs of a topic that its partitions' changes depend on.
#[derive(PartialEq)]
pub(super) struct TopicRules {
    pub(super) min_insync_replicas: usize,
    /// The kind of automatic election: unclean only if the topic enables it.
    pub(super) election: Election,
}

impl TopicRules {
    pub(super) fn of(image: &MetadataImage, topic: &str) -> Self {
        let may_lose = image.topic_config(topic, UNCLEAN_LEADER_ELECTION_ENABLE) == Some("true");
        let election = if may_lose { Election::Unclean } else { Election::Online };
        Self { min_insync_replicas: image.min_isr(topic, usize::MAX), election }
    }

    pub(super) fn builder<'p>(
        &self,
        id: TopicIdPartition,
        old: &'p PartitionRegistration,
    ) -> PartitionChangeBuilder<'p> {
        PartitionChangeBuilder::new(id.topic_id, id.partition, old, self.min_insync_replicas).election(self.election)
    }
}

/// Builds one change of one partition.
pub struct PartitionChangeBuilder<'a> {
    topic_id: TopicId,
    partition: i32,
    old: &'a PartitionRegistration,
    min_insync_replicas: usize,
    election: Election,
    /// The winner that replaces the result of `election`, unless an ISR member wins.
    outside_isr: Option<Winner>,
    assignment: Assignment,
    isr: ReplicaList,
    wiped: ReplicaList,
    log_lost: ReplicaList,
    recovery_state: LeaderRecoveryState,
    bumps_leader_epoch: bool,
    /// A new leader epoch is above this one.
    used_epoch: LeaderEpoch,
}

/// A partition change, and whether its election was unclean.
pub struct BuiltChange {
    /// The record to write.
    pub change: PartitionChange,
    /// Whether the leader may lack committed records.
    pub unclean: bool,
}

impl<'a> PartitionChangeBuilder<'a> {
    /// Starts with no change. `min_insync_replicas` is the topic's value after this decision.
    pub fn new(topic_id: TopicId, partition: i32, old: &'a PartitionRegistration, min_insync_replicas: usize) -> Self {
        Self {
            topic_id,
            partition,
            old,
            min_insync_replicas,
            election: Election::Online,
            outside_isr: None,
            assignment: Assignment::of(old),
            isr: old.isr.clone(),
            wiped: ReplicaList::new(),
            log_lost: ReplicaList::new(),
            recovery_state: old.recovery_state,
            bumps_leader_epoch: false,
            used_epoch: LeaderEpoch::NONE,
        }
    }

    /// Sets the kind of election.
    #[must_use]
    pub fn election(mut self, election: Election) -> Self {
        self.election = election;
        self
    }
    /// Sets the winner for the case that no ISR member can lead. The first call counts.
    #[must_use]
    pub(super) fn outside_isr(mut self, winner: Winner) -> Self {
        self.outside_isr.get_or_insert(winner);
        self
    }
    /// Replaces the ISR with the leader's proposal.
    #[must_use]
    pub fn isr(mut self, isr: ReplicaList) -> Self {
        self.isr = isr;
        self
    }
    /// Removes a replica from the ISR. It still holds every committed record.
    #[must_use]
    pub(crate) fn leave_isr(mut self, replica: NodeId) -> Self {
        self.isr.retain(|r| *r != replica);
        self
    }
    /// Whether the ISR would keep `min.insync.replicas` without this replica.
    pub fn can_spare(&self, replica: NodeId) -> bool {
        self.isr.iter().filter(|r| **r != replica).count() >= self.min_isr()
    }
    /// Removes the replicas on slow disks that the ISR can spare.
    #[must_use]
    pub(super) fn without_slow_replicas(mut self, cluster: &ClusterImage) -> Self {
        let old = self.old;
        for replica in &old.isr {
            if cluster.excludes_slow_replica(old, *replica, &self.isr, self.min_isr()) {
                self = self.leave_isr(*replica);
            }
        }
        self
    }
    /// Reassigns the partition to `target`. Passing the original replicas cancels a running
    /// reassignment. `home` returns the directory of a new replica.
    #[must_use]
    pub fn move_to(mut self, target: &[NodeId], home: impl Fn(NodeId) -> DirectoryId) -> Self {
        self.assignment = self.assignment.towards(target, home);
        self.isr.retain(|replica| self.assignment.replicas.contains(replica));
        self
    }
    /// Records that a replica's directory is gone.
    #[must_use]
    pub fn wiped(mut self, replica: NodeId) -> Self {
        self.wiped.push(replica);
        self.leave_isr(replica)
    }
    /// Records that a replica lost synced data.
    #[must_use]
    pub fn log_lost(mut self, replica: NodeId) -> Self {
        self.log_lost.push(replica);
        self.leave_isr(replica)
    }
    /// Records that a replica may have lost records that were acknowledged before they were synced.
    /// It counts as lost if another ISR or ELR member remains. The last member has the best
    /// remaining log, so it may lead, but its election is reported as unclean.
    #[must_use]
    pub fn in_doubt(mut self, replica: NodeId) -> Self {
        let holders = self.holders();
        if holders.iter().any(|holder| *holder != replica) {
            return self.log_lost(replica);
        }
        if holders.contains(&replica) {
            self.recovery_state = LeaderRecoveryState::Recovering;
        }
        self.leave_isr(replica)
    }
    /// Records that a replica has marked its damaged log as failed. The leader could still use its
    /// old fetch position for the ISR or the high watermark, so this bumps the leader epoch.
    #[must_use]
    pub(crate) fn log_failed(self, replica: NodeId) -> Self {
        if mutation!(GivenUpCanLead) {
            return self.log_lost(replica).bump_leader_epoch();
        }
        self.wiped(replica).directory(replica, DirectoryId::LOST).bump_leader_epoch()
    }
    /// Sets a replica's directory.
    #[must_use]
    pub fn directory(mut self, replica: NodeId, directory: DirectoryId) -> Self {
        self.assignment.set_directory(replica, directory);
        self
    }
    /// Sets the leader recovery state.
    #[must_use]
    pub fn recovery_state(mut self, state: LeaderRecoveryState) -> Self {
        self.recovery_state = state;
        self
    }
    /// Bumps the leader epoch even if the leader stays, such as after its store was reopened.
    #[must_use]
    pub fn bump_leader_epoch(mut self) -> Self {
        self.bumps_leader_epoch = true;
        self
    }

    /// [`Self::bump_leader_epoch`] with an epoch above `used`.
    pub(super) fn leader_epoch_above(mut self, used: LeaderEpoch) -> Self {
        self.used_epoch = used;
        self.bump_leader_epoch()
    }

    /// `min.insync.replicas`, capped at the replication factor.
    fn min_isr(&self) -> usize {
        self.min_insync_replicas.min(self.assignment.replication_factor())
    }

    /// The change, or `None` if nothing changes. `suits` rates a replica in the directory that it
    /// has after the change.
    pub fn build(mut self, suits: impl Fn(NodeId, DirectoryId) -> Suitability) -> Option<BuiltChange> {
        let old = self.old;
        let assignment_before = Assignment::of(old);
        self.complete_reassignment(|assignment, isr| {
            // Complete only if a remaining ISR member could lead as well as the current leader.
            let now = suits(old.leader, assignment_before.directory_of(old.leader));
            let then = isr.iter().map(|r| suits(*r, assignment.directory_of(*r))).max();
            old.leader == NodeId::NONE || then.is_some_and(|then| then > Suitability::Unable && then >= now)
        });
        let mut holders = self.holders();
        let elr = self.elr_for(&holders);
        let candidates = Candidates {
            replicas: &self.assignment.replicas,
            adding: &self.assignment.adding,
            isr: &self.isr,
            elr: &elr,
            last_known_elr: &old.last_known_elr,
            leader: old.leader,
        };
        let winner = match self.election.elect(&candidates, |r| suits(r, self.assignment.directory_of(r))) {
            winner @ Winner::Isr(_) => winner,
            winner => self.outside_isr.unwrap_or(winner),
        };
        let leader = match winner {
            Winner::Isr(leader) => leader,
            Winner::Elr(leader) => {
                if mutation!(ElrWinnerJoinsOldIsr) {
                    self.isr.push(leader);
                } else {
                    self.isr = ReplicaList::from([leader]);
                }
                leader
            }
            Winner::Unclean(leader) => {
                // The new leader's log now defines the history, so no other replica is eligible.
                holders.clear();
                self.isr = ReplicaList::from([leader]);
                self.recovery_state = LeaderRecoveryState::Recovering;
                leader
            }
            Winner::NoLeader => NodeId::NONE,
        };
        let unclean = matches!(winner, Winner::Unclean(_));
        let reports_unclean = unclean || (leader != NodeId::NONE && old.is_in_doubt());
        // A leader from outside the ISR needs a new epoch even if it is the same broker: its log
        // may differ from the one that it led with.
        let from_outside = matches!(winner, Winner::Elr(_) | Winner::Unclean(_));
        self.bumps_leader_epoch |= from_outside;
        if matches!(winner, Winner::Elr(_)) {
            self.complete_reassignment(|_, _| true);
            holders.retain(|r| self.assignment.replicas.contains(r));
        }
        let elr = self.elr_for(&holders);
        let last_known_elr = if unclean { ReplicaList::new() } else { self.last_known_elr(&elr) };
        self.finish(leader, elr, last_known_elr).map(|change| BuiltChange { change, unclean: reports_unclean })
    }

    /// Completes a reassignment whose target is in sync, if `accepts` holds for the result.
    fn complete_reassignment(&mut self, accepts: impl Fn(&Assignment, &ReplicaList) -> bool) {
        let Some(settled) = self.assignment.reached(&self.isr, self.min_insync_replicas) else { return };
        let isr: ReplicaList = self.isr.iter().copied().filter(|r| settled.replicas.contains(r)).collect();
        if accepts(&settled, &isr) {
            (self.assignment, self.isr) = (settled, isr);
        }
    }

    /// The previous ISR and ELR members that still hold every committed record.
    fn holders(&self) -> ReplicaList {
        let mut holders = ReplicaList::new();
        let holds =
            |r: &&NodeId| !self.wiped.contains(r) && !self.log_lost.contains(r) && self.assignment.replicas.contains(r);
        for replica in self.old.isr.iter().chain(&self.old.elr).filter(holds) {
            if !holders.contains(replica) {
                holders.push(*replica);
            }
        }
        holders
    }

    fn elr_for(&self, holders: &ReplicaList) -> ReplicaList {
        if self.isr.len() >= self.min_isr() && !mutation!(ElrAboveMinIsr) {
            return ReplicaList::new();
        }
        holders.iter().copied().filter(|r| !self.isr.contains(r)).collect()
    }

    fn last_known_elr(&self, elr: &ReplicaList) -> ReplicaList {
        let mut list = ReplicaList::new();
        if self.isr.len() >= self.min_isr() {
            return list;
        }
        let counted = |r: &&NodeId| self.old.isr.contains(r) || self.old.elr.contains(r);
        let lost = self.log_lost.iter().filter(counted);
        // An adding replica may have copied much of the log, so it ranks above a wiped one.
        let (added, settled): (Vec<&NodeId>, Vec<&NodeId>) =
            self.assignment.replicas.iter().partition(|r| self.assignment.adding.contains(r));
        let others = settled.into_iter().chain(added).filter(|_| !self.wiped.is_empty());
        let best_first = self.old.last_known_elr.iter().chain(lost).chain(others);
        for replica in best_first.filter(|r| !self.wiped.contains(r)).chain(&self.wiped) {
            let elsewhere = self.isr.contains(replica) || elr.contains(replica);
            if !elsewhere && self.assignment.replicas.contains(replica) && !list.contains(replica) {
                list.push(*replica);
            }
        }
        list
    }

    fn finish(self, leader: NodeId, elr: ReplicaList, last_known_elr: ReplicaList) -> Option<PartitionChange> {
        let old = self.old;
        let Assignment { replicas, directories, adding, removing } = self.assignment;
        let is_removed = |replica: &NodeId| !replicas.contains(replica) && !mutation!(RemovedReplicaIsBelieved);
        let bumps_leader_epoch = (self.bumps_leader_epoch || old.replicas.iter().any(is_removed)) && old.has_leader();
        let mut change = PartitionChange::new(self.topic_id, self.partition, old.partition_epoch.next());
        if (leader != old.leader || bumps_leader_epoch) && !mutation!(LeaderWithoutNewEpoch) {
            change.leader_epoch = Some(old.leader_epoch.max(self.used_epoch).next());
        }
        change.leader = (leader != old.leader).then_some(leader);
        change.isr = (self.isr != old.isr).then_some(self.isr);
        change.elr = (elr != old.elr).then_some(elr);
        change.last_known_elr = (last_known_elr != old.last_known_elr).then_some(last_known_elr);
        change.recovery_state = (self.recovery_state != old.recovery_state).then_some(self.recovery_state);
        change.replicas = (replicas != old.replicas).then_some(replicas);
        change.directories = (directories != old.directories).then_some(directories);
        change.adding = (adding != old.adding).then_some(adding);
        change.removing = (removing != old.removing).then_some(removing);
        let untouched = PartitionChange::new(self.topic_id, self.partition, change.partition_epoch);
        (change != untouched).then_some(change)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::PartitionEpoch;

    fn list(ids: &[i32]) -> ReplicaList {
        ids.iter().copied().map(NodeId).collect()
    }

    fn old(isr: &[i32], elr: &[i32], leader: i32) -> PartitionRegistration {
        PartitionRegistration {
            replicas: list(&[1, 2, 3]),
            directories: [DirectoryId::NONE; 3].into_iter().collect(),
            isr: list(isr),
            elr: list(elr),
            last_known_elr: list(&[]),
            recovery_state: LeaderRecoveryState::Recovered,
            leader: NodeId(leader),
            leader_epoch: LeaderEpoch(5),
            partition_epoch: PartitionEpoch(9),
            adding: list(&[]),
            removing: list(&[]),
        }
    }

    fn suits(is_up: bool) -> Suitability {
        if is_up { Suitability::Good } else { Suitability::Unable }
    }

    fn builder(old: &PartitionRegistration) -> PartitionChangeBuilder<'_> {
        PartitionChangeBuilder::new(TopicId::NONE, 0, old, 2)
    }

    fn after(old: &PartitionRegistration, builder: PartitionChangeBuilder<'_>, up: &[i32]) -> PartitionRegistration {
        builder.build(|r, _| suits(up.contains(&r.0))).expect("something changes").change.applied_to(old)
    }

    #[test]
    fn who_leaves_below_min_isr_stays_eligible() {
        let three = old(&[1, 2, 3], &[], 1);
        let two = after(&three, builder(&three).leave_isr(NodeId(1)), &[2, 3]);
        assert_eq!(
            (two.leader, two.leader_epoch, &two.isr, &two.elr),
            (NodeId(2), LeaderEpoch(6), &list(&[2, 3]), &list(&[]))
        );
        let one = after(&two, builder(&two).leave_isr(NodeId(2)), &[3]);
        assert_eq!((one.leader, &one.isr, &one.elr), (NodeId(3), &list(&[3]), &list(&[2])));
        let none = after(&one, builder(&one).leave_isr(NodeId(3)), &[]);
        assert_eq!((none.leader, &none.isr, &none.elr), (NodeId::NONE, &list(&[]), &list(&[3, 2])));
        // Broker 1 left the ISR before the last commit, so it must not lead even if it returns
        // first.
        assert!(builder(&none).build(|r, _| suits(r.0 == 1)).is_none());
        let back = after(&none, builder(&none), &[2]);
        assert_eq!((back.leader, &back.isr, &back.elr), (NodeId(2), &list(&[2]), &list(&[3])));
    }

    /// Broker 3 may have uncommitted records that the winner lacks, so it must fetch to rejoin.
    #[test]
    fn a_leader_from_the_elr_replaces_the_isr() {
        let before = old(&[3], &[2], 3);
        let elected = after(&before, builder(&before), &[2]);
        assert_eq!(elected.isr, list(&[2]), "the old member stayed in the ISR");
        assert_eq!((elected.leader, elected.elr), (NodeId(2), list(&[3])));
    }

    #[test]
    #[should_panic(expected = "the old member stayed in the ISR")]
    fn an_elr_winner_that_joins_the_old_isr_is_caught() {
        let _planted = crate::mutation::plant(crate::mutation::Mutation::ElrWinnerJoinsOldIsr);
        a_leader_from_the_elr_replaces_the_isr();
    }

    #[test]
    fn lost_data_is_no_longer_eligible_but_remembered() {
        let one = old(&[3], &[2], 3);
        let gone = after(&one, builder(&one).log_lost(NodeId(3)).wiped(NodeId(2)), &[]);
        assert_eq!((&gone.isr, &gone.elr, &gone.last_known_elr), (&list(&[]), &list(&[]), &list(&[3, 1, 2])));
        assert!(builder(&gone).build(|_, _| suits(true)).is_none(), "nobody leads without being asked");
        let built = builder(&gone).election(Election::Unclean).build(|_, _| suits(true)).expect("a leader");
        let new = built.change.applied_to(&gone);
        assert!(built.unclean);
        assert_eq!((new.leader, new.recovery_state), (NodeId(3), LeaderRecoveryState::Recovering));
        assert!(new.last_known_elr.is_empty());
    }

    #[test]
    fn an_unclean_election_prefers_a_stale_replica_to_a_wiped_disk() {
        // Broker 3 left the ISR long ago; the disks of 1 and 2 are wiped.
        let none = old(&[], &[1, 2], -1);
        let first = after(&none, builder(&none).wiped(NodeId(1)), &[]);
        assert_eq!((&first.elr, &first.last_known_elr), (&list(&[2]), &list(&[3, 1])));
        let second = after(&first, builder(&first).wiped(NodeId(2)), &[]);
        assert_eq!((&second.elr, &second.last_known_elr), (&list(&[]), &list(&[3, 1, 2])));
        let led = after(&second, builder(&second).election(Election::Unclean), &[1, 2, 3]);
        assert_eq!((led.leader, &led.last_known_elr), (NodeId(3), &list(&[])));
        let without = after(&second, builder(&second).election(Election::Unclean), &[1, 2]);
        assert_eq!(without.leader, NodeId(1), "better an empty one than none, if somebody asks for it");
    }

    #[test]
    fn a_stale_replica_is_remembered_after_a_lost_log_and_a_wiped_disk() {
        // Broker 2 is stale, 3 loses its log's tail, then 1 is wiped. 3 is down during the
        // election.
        let two = old(&[1, 3], &[], 1);
        let lost = after(&two, builder(&two).log_lost(NodeId(3)), &[1]);
        assert_eq!((&lost.isr, &lost.last_known_elr), (&list(&[1]), &list(&[3])));
        let wiped = after(&lost, builder(&lost).wiped(NodeId(1)), &[]);
        assert_eq!(wiped.last_known_elr, list(&[3, 2, 1]));
        let led = after(&wiped, builder(&wiped).election(Election::Unclean), &[1, 2]);
        assert_eq!(led.leader, NodeId(2));
    }

    #[test]
    fn a_reopened_store_leads_under_a_new_epoch() {
        let three = old(&[1, 2, 3], &[], 1);
        let new = after(&three, builder(&three).bump_leader_epoch(), &[1, 2, 3]);
        assert_eq!((new.leader, new.leader_epoch), (NodeId(1), LeaderEpoch(6)));
    }

    #[test]
    fn a_leader_that_lost_its_log_and_is_elected_again_uncleanly_has_a_new_epoch() {
        let sole = old(&[1], &[], 1);
        let built = builder(&sole).election(Election::Unclean).log_lost(NodeId(1)).build(|r, _| suits(r.0 == 1));
        let built = built.expect("a change");
        let new = built.change.applied_to(&sole);
        assert!(built.unclean);
        assert_eq!((new.leader, new.leader_epoch, &new.isr), (NodeId(1), LeaderEpoch(6), &list(&[1])));
        assert_eq!(new.recovery_state, LeaderRecoveryState::Recovering);
    }

    #[test]
    fn lower_min_isr_clears_an_elr_that_is_no_longer_true() {
        let one = old(&[3], &[2], 3);
        let cleared = after(&one, PartitionChangeBuilder::new(TopicId::NONE, 0, &one, 1), &[3]);
        assert!(cleared.elr.is_empty());
        assert!(PartitionChangeBuilder::new(TopicId::NONE, 0, &one, 3).build(|_, _| suits(true)).is_none());
    }

    #[test]
    fn an_unclean_election_prefers_a_partial_copy_to_an_empty_disk() {
        let mut moving = old(&[1], &[], 1);
        moving.replicas = list(&[2, 1]);
        moving.directories = [DirectoryId::NONE; 2].into_iter().collect();
        (moving.adding, moving.removing) = (list(&[2]), list(&[1]));
        let wiped = after(&moving, builder(&moving).wiped(NodeId(1)), &[]);
        assert_eq!(wiped.last_known_elr, list(&[2, 1]));
        let led = after(&wiped, builder(&wiped).election(Election::Unclean), &[1, 2]);
        assert_eq!(led.leader, NodeId(2));
    }
}
