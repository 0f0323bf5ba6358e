//! A leader's view of its followers, and the rules for the high watermark and the ISR. No I/O, no
//! lock, no clock.
//!
//! A replica's *synced offset* is the end of what it has on disk. [`super::isr`] defines the
//! *maximal* and the *minimal* ISR.
//!
//! # Rules
//!
//! * **A follower's position is fenced by leader epoch and broker epoch.** The leader accepts a
//!   synced offset only from a request with the current leader epoch and a broker epoch no older
//!   than the newest it has seen, and only up to the offset that passed the divergence check
//!   ([`FollowerPosition::matched`]). When either epoch changes, the leader discards the position,
//!   and the follower must fetch again.
//! * **The high watermark** is the lowest synced offset among the leader, the members of the
//!   maximal ISR (even fenced ones, until their removal is committed), and the caught-up replicas
//!   that are eligible to join. Without the last group, the high watermark could keep moving ahead
//!   of a follower that is about to join.
//! * **A replica outside the ISR catches up in rounds.** A round ends when it has synced what the
//!   leader had when the round began. It has caught up once it has the whole log, or a round is no
//!   shorter than the one before, because producers then wait until it has the rest. If the
//!   partition needs it urgently, one round suffices. Either way, that round may take at most
//!   `replica.lag.time.max.ms`.
//! * **The high watermark stops below min ISR**, that is, while the minimal ISR is smaller than
//!   min(`min.insync.replicas`, replication factor). A replica that leaves such an ISR therefore
//!   keeps all committed records, and the controller can list it as an eligible leader replica
//!   (ELR, KIP-966).
//! * **A follower joins the ISR** when it has fetched in this leader epoch and has synced up to
//!   both the high watermark and the epoch's start offset (below which the high watermark may be
//!   stale). It must not be lagging, or it would leave again at once. The metadata must show its
//!   broker epoch as unfenced and not shutting down (KIP-841, KIP-903). A follower with a slow
//!   disk is eligible only while the ISR needs it.
//! * **A rejected follower blocks no other.** Only the controller knows that a disk is stalled or
//!   full, so it can reject one follower again and again. After a rejection, the followers that may
//!   join take turns, lagging members can still be removed, and the high watermark does not wait
//!   for the rejected follower until it catches up again.
//! * **Deleted records do not return to the ISR.** A follower joins only once its log start has
//!   reached every deletion that may have been confirmed. Further confirmations wait for a follower
//!   that lacks nothing else, so a series of deletions cannot keep it out.
//! * **A follower leaves the ISR** when it has not synced what the leader had
//!   `replica.lag.time.max.ms` ago. An unreachable follower leaves at once, if min ISR allows it.
//! * **An uncleanly elected leader** reports that it has recovered as soon as it leads: its log is
//!   now authoritative, so there is nothing to repair. No follower joins until the controller has
//!   committed that report.

use super::high_watermark::{HighWatermark, synced_by_all};
use super::isr::IsrState;
use rookery_base::mutation::mutation;
use rookery_raft::ids::{BrokerEpoch, LeaderEpoch, NodeId, PartitionEpoch};
use rookery_storage::LogOffsets;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The latest fetch of a follower broker, whichever partitions it listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerFetch {
    /// The follower's broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// When the fetch session was opened. Positions reported before then are not part of it.
    pub opened: Duration,
    /// A lower bound on when the follower sent the fetch. The time of receipt proves nothing: this
    /// process may have been paused and deposed while the request waited in the socket.
    pub sent: Duration,
}

/// The backoff after the controller has rejected a proposal.
const REFUSED_PAUSE: Duration = Duration::from_millis(200);

/// The part of a partition's metadata that a replica acts on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionState {
    /// The leader, or `NodeId::NONE`.
    pub leader: NodeId,
    /// The current leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The version of the partition's metadata.
    pub partition_epoch: PartitionEpoch,
    /// All assigned replicas, in preference order.
    pub replicas: Vec<NodeId>,
    /// The number of replicas, excluding those that a reassignment is adding.
    pub replication_factor: usize,
    /// The committed in-sync replicas.
    pub isr: BTreeSet<NodeId>,
    /// The topic's `min.insync.replicas`, before it is capped at the replication factor.
    pub min_insync_replicas: usize,
    /// The leader was elected uncleanly and has not yet reported its recovery (KIP-704).
    pub recovering: bool,
}

/// The state of a follower's broker in the metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BrokerView {
    /// The epoch of its newest registration.
    pub epoch: BrokerEpoch,
    /// Unfenced, not in controlled shutdown, and not excluded for a slow disk: it may join the ISR.
    pub eligible: bool,
}

/// The position that a follower has reported in this leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerPosition {
    /// The offset of the last fetch that passed the divergence check. Below it, the follower's log
    /// matches the leader's.
    pub matched: i64,
    /// The follower has all records below this offset on disk.
    pub synced: i64,
    /// When the follower last sent a fetch position for this partition.
    pub at: Duration,
}

/// One follower as its leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FollowerReplica {
    /// The highest broker epoch seen, in the metadata or in a request.
    pub broker_epoch: BrokerEpoch,
    /// The broker's state in the metadata.
    pub view: Option<BrokerView>,
    /// `None` until it fetches in this leader epoch.
    pub fetched: Option<FollowerPosition>,
    /// The log start offset that this incarnation has reported in this leader epoch, or -1.
    log_start: i64,
    /// The clean offset that this incarnation has reported in this leader epoch, or 0.
    clean_offset: i64,
    /// When the follower last had the leader's whole log. ISR members start as caught up.
    pub last_caught_up: Option<Duration>,
    /// The leader's log end at an earlier time. Once the follower has synced that offset, it counts
    /// as caught up at that time.
    goal: Option<(i64, Duration)>,
    /// How long it took to reach the last goal, while it is gaining on the leader.
    last_round: Option<Duration>,
}

impl FollowerReplica {
    fn new(view: Option<BrokerView>, last_caught_up: Option<Duration>) -> Self {
        let broker_epoch = view.map_or(BrokerEpoch::UNKNOWN, |view| view.epoch);
        Self {
            broker_epoch,
            view,
            fetched: None,
            log_start: -1,
            clean_offset: 0,
            last_caught_up,
            goal: None,
            last_round: None,
        }
    }

    fn set_view(&mut self, view: Option<BrokerView>) {
        if let Some(view) = view {
            self.update_broker_epoch(view.epoch);
        }
        self.view = view;
    }

    /// Discards the position if `epoch` is new. Returns `false` if it is stale.
    fn update_broker_epoch(&mut self, epoch: BrokerEpoch) -> bool {
        if epoch > self.broker_epoch {
            // However recently it caught up, a restarted broker can be far behind.
            if self.broker_epoch != BrokerEpoch::UNKNOWN {
                self.last_caught_up = None;
            }
            self.broker_epoch = epoch;
            if !mutation!(CountEarlierLifeOfFollower) {
                self.fetched = None;
                self.log_start = -1;
            }
            self.goal = None;
            self.last_round = None;
            self.clean_offset = 0;
        }
        epoch == self.broker_epoch || mutation!(CountEarlierLifeOfFollower)
    }

    /// Updates `last_caught_up` from the follower's synced offset and the leader's log end. If the
    /// follower `is_needed`, finishing any round counts as catching up.
    fn update_caught_up(&mut self, synced: i64, log_end: i64, now: Duration, is_needed: bool) {
        if synced >= log_end {
            (self.last_caught_up, self.goal, self.last_round) = (Some(now), None, None);
            return;
        }
        // Keep a goal until it is reached. Under steady load the log always grows before the
        // follower reports, so a goal that moved with the log end would never be reached.
        if let Some((_, at)) = self.goal.take_if(|(end, _)| synced >= *end) {
            let round = now.saturating_sub(at);
            let is_gaining = !is_needed && self.last_round.is_none_or(|last| round < last);
            self.last_round = is_gaining.then_some(round);
            if !is_gaining {
                self.last_caught_up = self.last_caught_up.max(Some(at));
            }
        }
        self.goal.get_or_insert((log_end, now));
    }

    fn is_caught_up(&self, leader_end: i64, now: Duration, lag_max: Duration) -> bool {
        self.fetched.is_some_and(|fetched| fetched.synced >= leader_end)
            || self.last_caught_up.is_some_and(|at| now.saturating_sub(at) <= lag_max)
    }

    /// Whether the metadata allows this incarnation to join an ISR.
    fn is_eligible(&self) -> bool {
        self.view.is_some_and(|view| view.eligible && view.epoch == self.broker_epoch)
    }
}

/// A proposed ISR change, as sent in `AlterPartition` (KIP-497, KIP-903).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IsrProposal {
    /// The leader epoch of the proposing leader.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the proposal is based on.
    pub partition_epoch: PartitionEpoch,
    /// The proposed ISR, with each member's broker epoch as the leader knows it.
    pub isr: Vec<(NodeId, BrokerEpoch)>,
}

/// The leader's side of one partition, for one leader epoch.
#[derive(Debug, Clone)]
pub struct LeaderState {
    node: NodeId,
    broker_epoch: BrokerEpoch,
    leader_epoch: LeaderEpoch,
    partition_epoch: PartitionEpoch,
    epoch_start_offset: i64,
    /// The offset below which a client may have been told that the records are deleted.
    confirmed_log_start: Option<i64>,
    began: Duration,
    followers: BTreeMap<NodeId, FollowerReplica>,
    replication_factor: usize,
    isr: IsrState,
    min_insync_replicas: usize,
    recovering: bool,
    lag_max: Duration,
    /// The end of the backoff after any rejected proposal.
    expand_not_before: Duration,
    /// The end of the backoff after a rejected shrink.
    shrink_not_before: Duration,
    /// The follower that the controller last refused to add to the ISR.
    last_refused: Option<NodeId>,
}

impl LeaderState {
    /// Starts a leader epoch, with `log_end` as its start offset.
    pub fn new(
        (node, broker_epoch): (NodeId, BrokerEpoch),
        state: &PartitionState,
        brokers: &BTreeMap<NodeId, BrokerView>,
        log_end: i64,
        now: Duration,
        lag_max: Duration,
    ) -> Self {
        let followers = state
            .replicas
            .iter()
            .filter(|id| **id != node)
            .map(|id| (*id, FollowerReplica::new(brokers.get(id).copied(), state.isr.contains(id).then_some(now))))
            .collect();
        Self {
            node,
            broker_epoch,
            leader_epoch: state.leader_epoch,
            partition_epoch: state.partition_epoch,
            epoch_start_offset: log_end,
            confirmed_log_start: None,
            began: now,
            followers,
            replication_factor: state.replication_factor,
            isr: IsrState::Committed { isr: state.isr.clone() },
            min_insync_replicas: state.min_insync_replicas,
            recovering: state.recovering,
            lag_max,
            expand_not_before: Duration::ZERO,
            shrink_not_before: Duration::ZERO,
            last_refused: None,
        }
    }

    /// When this broker began to lead in this epoch.
    pub fn began(&self) -> Duration {
        self.began
    }

    #[cfg(test)]
    /// Plants the mutation in which positions survive from an earlier leader epoch.
    pub(crate) fn remember(&mut self, earlier: &Self) {
        for (id, follower) in &mut self.followers {
            follower.fetched = earlier.followers.get(id).and_then(|before| before.fetched);
        }
    }

    /// Applies a newer partition epoch within this leader epoch, which ends any pending proposal.
    pub fn update(&mut self, state: &PartitionState, brokers: &BTreeMap<NodeId, BrokerView>, now: Duration) {
        debug_assert_eq!(state.leader_epoch, self.leader_epoch, "a new leader epoch is a new LeaderState");
        self.partition_epoch = state.partition_epoch;
        self.min_insync_replicas = state.min_insync_replicas;
        self.recovering = state.recovering;
        self.replication_factor = state.replication_factor;
        self.followers.retain(|id, _| state.replicas.contains(id));
        for id in state.replicas.iter().filter(|id| **id != self.node) {
            let view = brokers.get(id).copied();
            let in_isr = state.isr.contains(id);
            let joined = in_isr && !self.isr.committed().contains(id);
            let follower = self.followers.entry(*id).or_insert_with(|| FollowerReplica::new(view, None));
            follower.set_view(view);
            if joined && follower.last_caught_up.is_none() {
                follower.last_caught_up = Some(now);
            }
            // The high watermark must not wait for a removed member until it catches up again.
            if !in_isr && self.isr.committed().contains(id) {
                follower.last_caught_up = None;
            }
        }
        self.isr = IsrState::Committed { isr: state.isr.clone() };
    }

    /// Applies changes in broker state: fencing, unfencing, shutdown or a new registration.
    pub fn update_brokers(&mut self, brokers: &BTreeMap<NodeId, BrokerView>) {
        for (id, follower) in &mut self.followers {
            if let Some(view) = brokers.get(id) {
                follower.set_view(Some(*view));
            }
        }
    }

    /// Applies a change of `min.insync.replicas`.
    pub fn set_min_insync_replicas(&mut self, min_insync_replicas: usize) {
        self.min_insync_replicas = min_insync_replicas;
    }

    /// The leader epoch that this state belongs to.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// The first offset of this leader epoch. A high watermark below it may be stale (KIP-207).
    pub fn epoch_start_offset(&self) -> i64 {
        self.epoch_start_offset
    }

    /// The ISR and any pending proposal.
    pub fn isr(&self) -> &IsrState {
        &self.isr
    }

    /// The follower with this id, if it is assigned.
    pub fn follower(&self, id: NodeId) -> Option<&FollowerReplica> {
        self.followers.get(&id)
    }

    /// The number of replicas, including the leader but not those being added.
    pub fn replication_factor(&self) -> usize {
        self.replication_factor
    }

    /// min(min.insync.replicas, replicas), at least 1.
    pub fn effective_min_insync(&self) -> usize {
        self.min_insync_replicas.min(self.replication_factor()).max(1)
    }

    /// Whether the minimal ISR is below min ISR, which rejects acks=all and stops the high
    /// watermark.
    pub fn is_under_min_isr(&self) -> bool {
        self.isr.minimal_len() < self.effective_min_insync()
    }

    /// Whether the committed ISR is below min ISR, ignoring any proposal.
    pub fn is_committed_under_min_isr(&self) -> bool {
        self.isr.committed().len() < self.effective_min_insync()
    }

    /// Whether a replica is missing from the committed ISR.
    pub fn is_under_replicated(&self) -> bool {
        self.isr.committed().len() < self.replication_factor()
    }

    /// Whether the partition refuses acks=all, or has lost all its in-sync followers.
    pub(crate) fn needs_follower_urgently(&self) -> bool {
        self.is_under_replicated() && self.isr.committed().len() < self.effective_min_insync().max(2)
    }

    /// Whether the follower is outside the maximal ISR and has not caught up, so that the high
    /// watermark does not wait for it. Calls `now` only outside the ISR.
    pub(crate) fn is_catching_up(&self, id: NodeId, log_end: i64, now: impl FnOnce() -> Duration) -> bool {
        !self.isr.in_maximal(id)
            && self.follower(id).is_some_and(|follower| !follower.is_caught_up(log_end, now(), self.lag_max))
    }

    /// Whether finishing any round counts as catching up for this follower.
    fn needs(&self, follower: NodeId) -> bool {
        self.isr.in_maximal(follower) || self.needs_follower_urgently()
    }

    /// Checks a request's sender; call this before using its positions. Returns `false` for a stale
    /// broker epoch, or a broker that is not a follower of this partition.
    pub fn accept_broker_epoch(&mut self, from: NodeId, epoch: BrokerEpoch) -> bool {
        self.followers.get_mut(&from).is_some_and(|follower| follower.update_broker_epoch(epoch))
    }

    /// Records a fetch that has passed the epoch checks and the divergence check at `fetch_offset`.
    pub fn follower_fetched(&mut self, from: NodeId, fetch_offset: i64, synced: i64, log_end: i64, now: Duration) {
        let is_needed = self.needs(from);
        let Some(follower) = self.followers.get_mut(&from) else { return };
        let synced = if mutation!(CountUnsynced) { fetch_offset } else { synced.min(fetch_offset) };
        follower.update_caught_up(synced, log_end, now, is_needed);
        follower.fetched = Some(FollowerPosition { matched: fetch_offset, synced, at: now });
    }

    /// Records the follower's log start offset, which even a fetch for no records reports.
    pub fn follower_starts_at(&mut self, from: NodeId, log_start: i64) {
        if let Some(follower) = self.followers.get_mut(&from) {
            follower.log_start = log_start;
        }
    }

    /// Records a follower's clean offset, unless an earlier incarnation reports it.
    pub(crate) fn follower_cleaned(&mut self, from: NodeId, broker_epoch: BrokerEpoch, clean_offset: i64) {
        if let Some(follower) = self.followers.get_mut(&from).filter(|known| known.broker_epoch == broker_epoch) {
            follower.clean_offset = clean_offset;
        }
    }

    /// The assigned follower with the lowest clean offset, in sync or not, and that offset.
    pub(crate) fn least_cleaned_follower(&self) -> Option<(NodeId, i64)> {
        self.followers.iter().map(|(id, follower)| (*id, follower.clean_offset)).min_by_key(|(_, offset)| *offset)
    }

    /// The lowest log start offset among the live replicas that could be elected, or -1 until all
    /// of them have reported one.
    ///
    /// Kafka waits for all live replicas (`lowWatermarkIfLeader`), forever if one cannot replicate.
    /// Here a replica outside the maximal ISR is skipped unless the partition is below min ISR,
    /// because it cannot rejoin with the deleted records.
    pub fn low_watermark(&self, own_log_start: i64) -> i64 {
        // Below min ISR, a replica outside the ISR can have all committed records and be elected.
        let may_lead = |id: &NodeId| self.isr.in_maximal(*id) || self.is_committed_under_min_isr();
        let is_live = |follower: &FollowerReplica| follower.view.is_some_and(|view| view.eligible);
        let live = self.followers.iter().filter(|(id, follower)| may_lead(id) && is_live(follower));
        live.map(|(_, follower)| follower.log_start).fold(own_log_start, i64::min)
    }

    /// Treats the first log start of this leader epoch as confirmed by an earlier leader.
    pub(crate) fn inherit_deletions(&mut self, log_start: i64) {
        self.confirmed_log_start.get_or_insert(log_start);
    }

    /// The offset up to which DeleteRecords may be confirmed. Followers then need it to join.
    pub(crate) fn confirm_deletions(&mut self, high_watermark: HighWatermark, own: LogOffsets, now: Duration) -> i64 {
        let joining = self.joining(high_watermark, own.log_end, now).map(|(_, follower)| follower.log_start);
        let confirmed = joining.fold(self.low_watermark(own.log_start), i64::min);
        self.confirmed_log_start = self.confirmed_log_start.max(Some(confirmed));
        confirmed
    }

    /// Records the offset in a progress message, capped at the offset that the last fetch matched.
    /// The caller has checked the broker epoch.
    pub fn follower_synced(&mut self, from: NodeId, synced: i64, log_end: i64, now: Duration) {
        let is_needed = self.needs(from);
        let Some(follower) = self.followers.get_mut(&from) else { return };
        let Some(fetched) = &mut follower.fetched else { return };
        fetched.synced = fetched.synced.max(synced.min(fetched.matched));
        let synced = fetched.synced;
        follower.update_caught_up(synced, log_end, now, is_needed);
    }

    /// Moves the high watermark as far as the rules allow; `true` when it moved.
    pub fn advance(&self, high_watermark: &mut HighWatermark, own_synced: i64, log_end: i64, now: Duration) -> bool {
        let under_min = self.is_under_min_isr() && !mutation!(HighWatermarkBelowMinIsr);
        if under_min || !self.isr.committed().contains(&self.node) {
            return false;
        }
        let counted = self.followers.iter().filter(|(id, follower)| {
            self.isr.in_maximal(**id)
                || (follower.is_eligible()
                    && follower.fetched.is_some()
                    && follower.is_caught_up(log_end, now, self.lag_max))
        });
        let synced =
            synced_by_all(own_synced, counted.map(|(_, follower)| follower.fetched.map(|fetched| fetched.synced)));
        synced.is_some_and(|synced| high_watermark.advance(synced))
    }

    /// Proposes the end of leader recovery, or else adds the next caught-up follower in the order
    /// of ids, starting after the last refused one. The returned proposal is now pending.
    pub fn propose_expand(
        &mut self,
        high_watermark: HighWatermark,
        log_end: i64,
        now: Duration,
    ) -> Option<IsrProposal> {
        if self.isr.is_pending() || now < self.expand_not_before {
            return None;
        }
        if self.recovering {
            self.isr = IsrState::PendingRecovery { isr: self.isr.committed().clone() };
            return self.proposal();
        }
        let candidates = self.joining(high_watermark, log_end, now).filter_map(|(id, follower)| {
            let has_deleted = self.confirmed_log_start.is_none_or(|start| follower.log_start >= start);
            (has_deleted || mutation!(RejoinBeforeLogStart)).then_some((*id, follower.broker_epoch))
        });
        let (adding, broker_epoch) = candidates.min_by_key(|(id, _)| (Some(*id) <= self.last_refused, *id))?;
        self.isr = IsrState::PendingExpand { isr: self.isr.committed().clone(), adding, broker_epoch };
        self.proposal()
    }

    /// The followers that may join the ISR if their log start allows it.
    fn joining(
        &self,
        high_watermark: HighWatermark,
        log_end: i64,
        now: Duration,
    ) -> impl Iterator<Item = (&NodeId, &FollowerReplica)> {
        let floor = high_watermark.offset().max(self.epoch_start_offset);
        self.followers.iter().filter(move |(id, follower)| {
            let in_sync =
                follower.fetched.is_some_and(|fetched| fetched.synced >= floor || mutation!(ExpandBeforeCaughtUp));
            // Below min ISR the high watermark stops, so even a hung follower stays level with it.
            let stays = follower.is_caught_up(log_end, now, self.lag_max) || mutation!(ExpandBeforeCaughtUp);
            in_sync && stays && follower.is_eligible() && !self.isr.committed().contains(id)
        })
    }

    /// Proposes to remove every lagging member. The returned proposal is now pending. Call this
    /// several times per `replica.lag.time.max.ms`.
    pub fn propose_shrink(&mut self, log_end: i64, now: Duration) -> Option<IsrProposal> {
        self.refresh_caught_up(log_end, now);
        let members = self.isr.committed();
        if self.isr.is_pending() || now < self.shrink_not_before {
            return None;
        }
        let removing: BTreeSet<NodeId> = self
            .followers
            .iter()
            .filter(|(id, follower)| members.contains(id) && !follower.is_caught_up(log_end, now, self.lag_max))
            .map(|(id, _)| *id)
            .collect();
        if removing.is_empty() {
            return None;
        }
        self.isr = IsrState::PendingShrink { isr: members.clone(), removing };
        self.proposal()
    }

    /// Marks the ISR members that have the whole log as caught up at `now`. Followers report
    /// nothing for an idle partition, and would otherwise seem to lag at the next append.
    pub(crate) fn refresh_caught_up(&mut self, log_end: i64, now: Duration) {
        let members = self.isr.committed();
        for (_, follower) in self.followers.iter_mut().filter(|(id, _)| members.contains(id)) {
            if follower.fetched.is_some_and(|fetched| fetched.synced >= log_end) {
                follower.last_caught_up = Some(now);
            }
        }
    }

    /// Whether time alone can cause no proposal: every ISR member has the whole log, and no other
    /// replica could join.
    pub(crate) fn is_settled_at(&self, log_end: i64) -> bool {
        let mut followers = self.followers.iter();
        !self.isr.is_pending()
            && !self.recovering
            && followers.all(|(id, follower)| match self.isr.committed().contains(id) {
                true => follower.fetched.is_some_and(|fetched| fetched.synced >= log_end),
                false => follower.fetched.is_none() || !follower.is_eligible(),
            })
    }

    /// The pending proposal. It is sent repeatedly while its outcome is unknown.
    pub fn proposal(&self) -> Option<IsrProposal> {
        let isr = self.isr.proposed()?;
        let epoch_of = |id: &NodeId| match (&self.isr, self.followers.get(id)) {
            // Every retry names the incarnation that caught up, even if the broker has
            // re-registered.
            (IsrState::PendingExpand { adding, broker_epoch, .. }, _)
                if adding == id && !mutation!(ProposeLaterLife) =>
            {
                *broker_epoch
            }
            (_, Some(follower)) => follower.broker_epoch,
            (_, None) => self.broker_epoch,
        };
        let isr = isr.iter().map(|id| (*id, epoch_of(id))).collect();
        Some(IsrProposal { leader_epoch: self.leader_epoch, partition_epoch: self.partition_epoch, isr })
    }

    /// Rolls back a proposal that the controller has rejected and can no longer commit. The next
    /// one waits for a backoff, because the cause has not yet reached this broker's metadata.
    pub fn proposal_refused(&mut self, leader_epoch: LeaderEpoch, partition_epoch: PartitionEpoch, now: Duration) {
        if self.leader_epoch == leader_epoch && self.partition_epoch == partition_epoch {
            if let IsrState::PendingExpand { adding, .. } = self.isr {
                self.last_refused = Some(adding);
                if let Some(follower) = self.followers.get_mut(&adding) {
                    follower.last_caught_up = None;
                }
            } else {
                self.shrink_not_before = now + REFUSED_PAUSE;
            }
            self.isr.roll_back();
            self.expand_not_before = now + REFUSED_PAUSE;
        }
    }

    /// Discards the position of a follower that has stopped fetching records from this leader.
    pub fn follower_left(&mut self, from: NodeId) {
        if let Some(follower) = self.followers.get_mut(&from) {
            follower.fetched = None;
        }
    }

    /// Forgets the positions of unreachable followers, so that they lag until they fetch again.
    /// Returns whether the high watermark may have waited for one. Keeps ISR members that min ISR
    /// needs, because removing them would let no write through. `slow` lists the active brokers
    /// with slow disks.
    pub(crate) fn drop_followers(&mut self, unreachable: &[NodeId], slow: &[NodeId]) -> bool {
        let reachable = self.isr.committed().iter().filter(|id| !unreachable.contains(id)).count();
        // A follower that is excluded for its slow disk joins as soon as the ISR is too small.
        let substitutes = self.followers.iter().filter(|(id, follower)| {
            let is_following = follower.fetched.is_some() && follower.last_caught_up.is_some();
            is_following && slow.contains(id) && !self.isr.in_maximal(**id) && !unreachable.contains(id)
        });
        let may_shrink = reachable + substitutes.count() >= self.effective_min_insync();
        let mut dropped = false;
        for (id, follower) in self.followers.iter_mut().filter(|(id, _)| unreachable.contains(id)) {
            let is_dropped = if self.isr.in_maximal(*id) { may_shrink } else { follower.fetched.is_some() };
            if is_dropped {
                follower.fetched = None;
                follower.last_caught_up = None;
                follower.goal = None;
                dropped = true;
            }
        }
        dropped
    }

    /// The in-sync followers that can serve a consumer at `offset`, with their synced offsets.
    pub(crate) fn read_replicas(&self, offset: i64) -> impl Iterator<Item = (NodeId, i64)> {
        self.followers.iter().filter_map(move |(id, follower)| {
            let synced = follower.fetched?.synced;
            let is_in_sync = self.isr.committed().contains(id) && follower.is_eligible();
            (is_in_sync && (follower.log_start..=synced).contains(&offset)).then_some((*id, synced))
        })
    }

    /// Whether the leader lease is valid. Within `lease`, the leadership must have been confirmed
    /// by a heartbeat response, or by fetches in this leader epoch from every other member of the
    /// maximal ISR. A leader that has followers but is alone in the ISR needs heartbeats. A sole
    /// replica needs no confirmation.
    ///
    /// `heartbeat` is when the last acknowledged heartbeat was *sent*. `fetches` bounds when each
    /// follower broker *sent* its last fetch, which need not list an idle partition. The lease only
    /// limits staleness; safety does not depend on it.
    pub fn is_lease_valid(
        &self,
        heartbeat: Option<Duration>,
        fetches: &BTreeMap<NodeId, FollowerFetch>,
        now: Duration,
        lease: Duration,
    ) -> bool {
        let fresh = |at: Duration| now.saturating_sub(at) <= lease;
        if self.followers.is_empty() || heartbeat.is_some_and(fresh) {
            return true;
        }
        let confirms = |id: &NodeId, follower: &FollowerReplica| {
            let last = fetches.get(id).filter(|last| last.broker_epoch == follower.broker_epoch && fresh(last.sent));
            follower.fetched.zip(last).is_some_and(|(fetched, last)| fetched.at >= last.opened)
        };
        let mut others = self.followers.iter().filter(|(id, _)| self.isr.in_maximal(**id)).peekable();
        others.peek().is_some() && others.all(|(id, follower)| confirms(id, follower))
    }

    /// The assigned replicas other than the leader.
    pub fn follower_ids(&self) -> impl Iterator<Item = NodeId> {
        self.followers.keys().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAG: Duration = Duration::from_secs(10);
    const ME: (NodeId, BrokerEpoch) = (NodeId(1), BrokerEpoch(10));

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn state(isr: &[i32], min: usize) -> PartitionState {
        PartitionState {
            leader: NodeId(1),
            leader_epoch: LeaderEpoch(4),
            partition_epoch: PartitionEpoch(7),
            replicas: vec![NodeId(1), NodeId(2), NodeId(3)],
            replication_factor: 3,
            isr: isr.iter().copied().map(NodeId).collect(),
            min_insync_replicas: min,
            recovering: false,
        }
    }

    fn brokers() -> BTreeMap<NodeId, BrokerView> {
        [2, 3].map(|id| (NodeId(id), BrokerView { epoch: BrokerEpoch(10 + i64::from(id)), eligible: true })).into()
    }

    fn leader(isr: &[i32], min: usize) -> LeaderState {
        LeaderState::new(ME, &state(isr, min), &brokers(), 0, at(0), LAG)
    }

    #[test]
    fn synced_offsets_of_the_maximal_isr_move_the_high_watermark() {
        let mut leader = leader(&[1, 2], 2);
        let mut hw = HighWatermark::default();
        assert!(!leader.advance(&mut hw, 10, 10, at(1)), "2 has said nothing in this epoch");
        leader.follower_fetched(NodeId(2), 10, 4, 10, at(1));
        assert!(leader.advance(&mut hw, 10, 10, at(1)));
        assert_eq!(hw.offset(), 4, "what 2 wants next is not what it has on disk");
        leader.follower_synced(NodeId(2), 99, 10, at(1));
        assert!(leader.advance(&mut hw, 8, 10, at(1)));
        assert_eq!(hw.offset(), 8, "the leader's own disk is behind, and a claim counts up to the checked offset");
    }

    #[test]
    fn below_min_insync_the_high_watermark_stands_still() {
        let mut alone = leader(&[1], 2);
        let mut hw = HighWatermark::default();
        assert!(alone.is_under_min_isr());
        assert!(!alone.advance(&mut hw, 10, 10, at(1)));
        alone.set_min_insync_replicas(1);
        assert!(alone.advance(&mut hw, 10, 10, at(1)));
    }

    #[test]
    fn a_pending_member_is_waited_for_and_not_counted_as_in_sync() {
        let mut leader = leader(&[1], 2);
        let mut hw = HighWatermark::default();
        leader.follower_fetched(NodeId(3), 0, 0, 0, at(1));
        let proposal = leader.propose_expand(hw, 0, at(1)).expect("3 is caught up");
        assert_eq!(proposal.isr, [ME, (NodeId(3), BrokerEpoch(13))]);
        assert!(leader.is_under_min_isr(), "not before it is committed");
        assert!(!leader.advance(&mut hw, 5, 5, at(2)));
        assert_eq!(leader.propose_expand(hw, 0, at(1)), None, "one proposal at a time");
        leader.update(&PartitionState { partition_epoch: PartitionEpoch(8), ..state(&[1, 3], 2) }, &brokers(), at(2));
        assert!(!leader.advance(&mut hw, 5, 5, at(2)), "a member now, but with nothing synced");
        leader.follower_fetched(NodeId(3), 5, 5, 5, at(3));
        assert!(leader.advance(&mut hw, 5, 5, at(3)));
        assert_eq!(hw.offset(), 5);
    }

    #[test]
    fn followers_take_turns_while_the_controller_refuses_them() {
        let mut leader = leader(&[1], 2);
        [2, 3].into_iter().for_each(|id| leader.follower_fetched(NodeId(id), 0, 0, 0, at(1)));
        let proposed = [1, 2, 3, 4].map(|second| {
            let proposal = leader.propose_expand(HighWatermark::default(), 0, at(second)).expect("both are caught up");
            leader.proposal_refused(proposal.leader_epoch, proposal.partition_epoch, at(second));
            proposal.isr[1].0.0
        });
        assert_eq!(proposed, [2, 3, 2, 3]);
    }

    /// Broker 2 is in the ISR, and the controller has just refused to add broker 3.
    fn leader_after_a_refusal(now: Duration) -> LeaderState {
        let mut leader = leader(&[1, 2], 2);
        leader.follower_fetched(NodeId(3), 0, 0, 0, now);
        let proposal = leader.propose_expand(HighWatermark::default(), 0, now).expect("3 is caught up");
        leader.proposal_refused(proposal.leader_epoch, proposal.partition_epoch, now);
        leader
    }

    #[test]
    fn a_refused_follower_does_not_delay_the_removal_of_a_lagging_one() {
        assert_eq!(leader_after_a_refusal(at(20)).propose_shrink(5, at(20)).expect("2 lags").isr, [ME]);
    }

    #[test]
    fn the_high_watermark_waits_for_a_refused_follower_only_after_it_catches_up_again() {
        let mut leader = leader_after_a_refusal(at(1));
        let mut hw = HighWatermark::default();
        leader.follower_fetched(NodeId(2), 5, 5, 5, at(2));
        assert!(leader.advance(&mut hw, 5, 5, at(2)));
        leader.follower_fetched(NodeId(3), 5, 5, 5, at(3));
        leader.follower_fetched(NodeId(2), 9, 9, 9, at(3));
        assert!(!leader.advance(&mut hw, 9, 9, at(3)));
    }

    /// Otherwise a check just after an append to an idle partition finds every follower lagging,
    /// and with thousands of partitions ISRs shrink and expand constantly.
    #[test]
    fn followers_of_an_idle_partition_do_not_lag_at_the_next_append() {
        let mut leader = leader(&[1, 2, 3], 2);
        [2, 3].into_iter().for_each(|id| leader.follower_fetched(NodeId(id), 5, 5, 5, at(1)));
        for seconds in (2..60).step_by(2) {
            assert_eq!(leader.propose_shrink(5, at(seconds)), None);
        }
        assert_eq!(leader.propose_shrink(6, at(60)), None, "it was written a moment ago");
        assert!(leader.propose_shrink(6, at(69)).is_some(), "it was not fetched for longer than that may take");
    }

    /// When producers do not wait for acknowledgements, the log has always grown by the time a
    /// follower reports its synced offset.
    #[test]
    fn a_follower_under_steady_load_stays_in_the_isr() {
        let mut leader = leader(&[1, 2, 3], 2);
        for step in 1..100 {
            let (synced, fetch_offset, end) = (10 * (step - 2), 10 * (step - 1), 10 * step);
            leader.follower_fetched(NodeId(2), fetch_offset, synced.max(0), end, at(step as u64));
            leader.follower_fetched(NodeId(3), 10, 10, end, at(step as u64));
        }
        let proposal = leader.propose_shrink(990, at(100)).expect("3 lags");
        assert_eq!(proposal.isr.len(), 2, "and 2 is a moment behind");
    }

    /// With two of three replicas stopped, the high watermark stops too. Having reached it must not
    /// be enough to rejoin, or the ISR would shrink and expand repeatedly.
    #[test]
    fn hung_followers_do_not_rejoin_the_isr() {
        let mut leader = leader(&[1, 2, 3], 2);
        [2, 3].into_iter().for_each(|id| leader.follower_fetched(NodeId(id), 5, 5, 5, at(1)));
        let hw = HighWatermark::within(5, 0, 6);
        leader.propose_shrink(6, at(20)).expect("they lag");
        leader.update(&PartitionState { partition_epoch: PartitionEpoch(8), ..state(&[1], 2) }, &brokers(), at(21));
        assert_eq!(leader.propose_expand(hw, 6, at(21)), None);
        leader.follower_fetched(NodeId(3), 6, 6, 6, at(30));
        assert_eq!(leader.propose_expand(hw, 6, at(30)).expect("3 goes on").isr.len(), 2);
    }

    /// The controller may reject the proposal, so the waiting records may still be committed.
    #[test]
    fn a_proposed_shrink_does_not_fail_waiting_produces() {
        let mut leader = leader(&[1, 2], 2);
        leader.propose_shrink(200, at(20)).expect("2 lags");
        assert!(leader.is_under_min_isr(), "nothing more is taken");
        assert!(!leader.is_committed_under_min_isr());
        leader.update(&PartitionState { partition_epoch: PartitionEpoch(8), ..state(&[1], 2) }, &brokers(), at(21));
        assert!(leader.is_committed_under_min_isr());
    }

    /// The report cannot wait for a follower to join, because a sole replica has none.
    #[test]
    fn an_uncleanly_elected_leader_reports_its_recovery_at_once() {
        let unclean = PartitionState { recovering: true, ..state(&[1], 1) };
        let mut leader = LeaderState::new(ME, &unclean, &brokers(), 0, at(0), LAG);
        let mut hw = HighWatermark::default();
        leader.follower_fetched(NodeId(3), 5, 5, 5, at(1));
        let proposal = leader.propose_expand(hw, 5, at(1)).expect("it leads");
        assert_eq!(proposal.isr, [ME], "nobody joins before that is committed");
        assert!(leader.advance(&mut hw, 5, 5, at(1)), "the set is the same meanwhile");
        assert_eq!((leader.isr().minimal_len(), leader.isr().in_maximal(NodeId(1))), (1, true));
        leader.update(&PartitionState { partition_epoch: PartitionEpoch(8), ..state(&[1], 1) }, &brokers(), at(2));
        assert_eq!(leader.propose_expand(hw, 5, at(2)).expect("3 is caught up").isr.len(), 2);
    }

    /// The member's disk hangs or is full. Waiting `replica.lag.time.max.ms` for it would defeat
    /// its removal.
    #[test]
    fn a_member_that_the_controller_removed_does_not_hold_the_high_watermark() {
        let mut leader = leader(&[1, 2, 3], 2);
        let mut hw = HighWatermark::default();
        leader.follower_fetched(NodeId(3), 0, 0, 0, at(1));
        leader.follower_fetched(NodeId(2), 5, 5, 5, at(2));
        assert!(!leader.advance(&mut hw, 5, 5, at(2)), "3 is a member");
        let without = PartitionState { partition_epoch: PartitionEpoch(8), ..state(&[1, 2], 2) };
        leader.update(&without, &brokers(), at(2));
        assert!(leader.advance(&mut hw, 5, 5, at(2)));
    }

    #[test]
    fn a_retried_proposal_keeps_the_broker_epoch_that_caught_up() {
        let mut leader = leader(&[1, 2], 2);
        leader.follower_fetched(NodeId(3), 0, 0, 0, at(1));
        let first = leader.propose_expand(HighWatermark::default(), 0, at(1)).expect("3 is caught up");
        // Broker 3 loses its disk and re-registers while the first attempt is in flight.
        let anew = BrokerView { epoch: BrokerEpoch(99), eligible: true };
        leader.update_brokers(&BTreeMap::from([(NodeId(3), anew)]));
        assert_eq!(leader.proposal(), Some(first), "what has caught up is the earlier life");
    }

    #[test]
    fn a_replica_that_could_join_is_waited_for_unless_it_is_fenced() {
        let mut leader = leader(&[1, 2], 2);
        let mut hw = HighWatermark::default();
        leader.follower_fetched(NodeId(2), 5, 5, 5, at(1));
        leader.follower_fetched(NodeId(3), 0, 0, 0, at(1));
        assert!(!leader.advance(&mut hw, 5, 5, at(1)), "3 was caught up a moment ago");
        let fenced = BrokerView { epoch: BrokerEpoch(13), eligible: false };
        leader.update_brokers(&BTreeMap::from([(NodeId(3), fenced)]));
        assert!(leader.advance(&mut hw, 5, 5, at(1)));
    }

    #[test]
    fn producers_do_not_wait_for_a_replica_that_is_still_gaining_unless_it_is_urgent() {
        for (isr, expected) in
            [(&[1, 2][..], [true, true, true, true, false]), (&[1][..], [true, false, false, false, false])]
        {
            let mut leader = leader(isr, 1);
            let mut hw = HighWatermark::default();
            // Rounds of 8, 4, 1 and 1 s, on a log that grows by one record per second.
            let is_catching_up = [(10, 0), (18, 10), (22, 18), (23, 22), (24, 23)].map(|(end, synced)| {
                let now = at(end as u64);
                leader.follower_fetched(NodeId(2), end, end, end, now);
                leader.follower_fetched(NodeId(3), synced, synced, end, now);
                leader.advance(&mut hw, end, end, now);
                assert_eq!(leader.is_catching_up(NodeId(3), end, || now), hw.offset() == end);
                hw.offset() == end
            });
            assert_eq!(is_catching_up, expected);
        }
    }

    #[test]
    fn a_restarted_broker_must_catch_up_again() {
        let mut leader = leader(&[1, 2], 2);
        leader.follower_fetched(NodeId(3), 5, 5, 5, at(1));
        assert!(!leader.is_catching_up(NodeId(3), 900, || at(2)));
        assert!(leader.accept_broker_epoch(NodeId(3), BrokerEpoch(40)));
        leader.follower_fetched(NodeId(3), 5, 5, 900, at(3));
        assert!(leader.is_catching_up(NodeId(3), 900, || at(3)));
    }

    #[test]
    fn the_low_watermark_is_that_of_the_live_replicas() {
        let mut leader = leader(&[1, 2, 3], 2);
        leader.follower_fetched(NodeId(2), 9, 9, 9, at(1));
        leader.follower_starts_at(NodeId(2), 4);
        assert_eq!(leader.low_watermark(7), -1, "3 has said nothing in this epoch");
        let fenced = BrokerView { epoch: BrokerEpoch(13), eligible: false };
        leader.update_brokers(&BTreeMap::from([(NodeId(3), fenced)]));
        assert_eq!(leader.low_watermark(7), 4);
        leader.follower_fetched(NodeId(2), 9, 9, 9, at(2));
        leader.follower_starts_at(NodeId(2), 8);
        assert_eq!(leader.low_watermark(7), 7, "the leader's own log counts as well");
        assert!(leader.accept_broker_epoch(NodeId(2), BrokerEpoch(40)));
        assert_eq!(leader.low_watermark(7), -1, "another life of 2 may have another log");
    }

    #[test]
    fn a_fenced_member_counts_until_its_removal_is_committed() {
        let mut leader = leader(&[1, 2, 3], 2);
        let mut hw = HighWatermark::default();
        leader.follower_fetched(NodeId(2), 5, 5, 5, at(1));
        leader.update_brokers(&BTreeMap::from([(NodeId(3), BrokerView { epoch: BrokerEpoch(13), eligible: false })]));
        assert!(!leader.advance(&mut hw, 5, 5, at(1)));
        leader.update(&PartitionState { partition_epoch: PartitionEpoch(8), ..state(&[1, 2], 2) }, &brokers(), at(2));
        assert!(leader.advance(&mut hw, 5, 5, at(20)));
    }

    #[test]
    fn an_older_incarnation_is_not_believed_and_a_newer_one_starts_from_nothing() {
        let mut leader = leader(&[1, 2], 2);
        assert!(!leader.accept_broker_epoch(NodeId(2), BrokerEpoch(11)));
        assert!(leader.accept_broker_epoch(NodeId(2), BrokerEpoch(12)));
        leader.follower_fetched(NodeId(2), 5, 5, 5, at(1));
        assert!(leader.accept_broker_epoch(NodeId(2), BrokerEpoch(40)));
        assert_eq!(leader.follower(NodeId(2)).expect("assigned").fetched, None);
        assert!(!leader.accept_broker_epoch(NodeId(9), BrokerEpoch(1)), "not a replica of this partition");
    }

    #[test]
    fn joining_needs_this_epochs_start_and_the_broker_epoch_of_the_metadata() {
        let mut leader = LeaderState::new(ME, &state(&[1, 2], 2), &brokers(), 8, at(0), LAG);
        leader.follower_fetched(NodeId(3), 6, 6, 8, at(1));
        assert_eq!(
            leader.propose_expand(HighWatermark::within(5, 0, 8), 8, at(1)),
            None,
            "the high watermark may be stale"
        );
        assert!(leader.accept_broker_epoch(NodeId(3), BrokerEpoch(50)));
        leader.follower_fetched(NodeId(3), 8, 8, 8, at(1));
        assert_eq!(
            leader.propose_expand(HighWatermark::within(5, 0, 8), 8, at(1)),
            None,
            "the metadata does not know it yet"
        );
        leader.update_brokers(&BTreeMap::from([(NodeId(3), BrokerView { epoch: BrokerEpoch(50), eligible: true })]));
        assert!(leader.propose_expand(HighWatermark::within(5, 0, 8), 8, at(1)).is_some());
    }

    #[test]
    fn lag_is_time_since_everything_was_synced() {
        let mut leader = leader(&[1, 2, 3], 2);
        for second in 0..=20 {
            // Broker 2 is always one round trip behind. Broker 3 keeps fetching but syncs nothing.
            let end = 10 * i64::from(second as i32);
            leader.follower_fetched(NodeId(2), end, end - 10, end, at(second));
            leader.follower_fetched(NodeId(3), end, 0, end, at(second));
        }
        let proposal = leader.propose_shrink(200, at(20)).expect("3 lags");
        assert_eq!(proposal.isr, [ME, (NodeId(2), BrokerEpoch(12))]);
        assert!(leader.isr().in_maximal(NodeId(3)));
        leader.proposal_refused(LeaderEpoch(4), PartitionEpoch(6), at(20));
        assert!(leader.isr().is_pending(), "an answer to an older proposal");
        leader.proposal_refused(LeaderEpoch(4), PartitionEpoch(7), at(20));
        assert!(!leader.isr().is_pending());
    }

    #[test]
    fn an_unreachable_follower_leaves_at_once_unless_min_isr_needs_it() {
        let mut leader = leader(&[1, 2, 3], 2);
        [2, 3].into_iter().for_each(|id| leader.follower_fetched(NodeId(id), 5, 5, 5, at(1)));
        assert!(!leader.drop_followers(&[NodeId(2), NodeId(3)], &[]));
        assert_eq!(leader.propose_shrink(5, at(1)), None);
        assert!(leader.drop_followers(&[NodeId(3)], &[]));
        assert_eq!(leader.propose_shrink(5, at(1)).expect("3 leaves").isr, [ME, (NodeId(2), BrokerEpoch(12))]);
        leader.update(&PartitionState { partition_epoch: PartitionEpoch(8), ..state(&[1, 2], 2) }, &brokers(), at(1));
        assert_eq!(leader.propose_expand(HighWatermark::within(5, 0, 5), 5, at(1)), None, "it must fetch first");
    }

    #[test]
    fn an_unreachable_follower_leaves_if_an_excluded_one_can_replace_it() {
        let mut leader = leader(&[1, 2], 2);
        leader.update_brokers(&BTreeMap::from([(NodeId(3), BrokerView { epoch: BrokerEpoch(13), eligible: false })]));
        assert!(!leader.drop_followers(&[NodeId(2)], &[NodeId(3)]));
        leader.follower_fetched(NodeId(3), 5, 5, 5, at(1));
        assert!(!leader.drop_followers(&[NodeId(2)], &[]), "a fenced broker replaces no member");
        assert!(leader.drop_followers(&[NodeId(2)], &[NodeId(3)]));
    }

    #[test]
    fn a_copy_is_urgent_below_min_isr_or_for_the_last_in_sync_replica() {
        assert!(leader(&[1, 2], 3).needs_follower_urgently());
        assert!(leader(&[1], 1).needs_follower_urgently());
        assert!(!leader(&[1, 2], 2).needs_follower_urgently());
        let moving = PartitionState { replication_factor: 1, ..state(&[1], 2) };
        assert!(!LeaderState::new(ME, &moving, &brokers(), 0, at(0), LAG).needs_follower_urgently());
    }

    #[test]
    fn a_read_replica_is_in_sync_and_holds_the_offset() {
        let mut leader = leader(&[1, 2], 2);
        [2, 3].into_iter().for_each(|id| leader.follower_fetched(NodeId(id), 9, 7, 9, at(1)));
        leader.follower_starts_at(NodeId(2), 4);
        assert_eq!([3, 4, 7, 8].map(|offset| leader.read_replicas(offset).count()), [0, 1, 1, 0]);
    }

    #[test]
    fn standing_needs_the_controller_or_the_whole_isr() {
        let (lease, none) = (Duration::from_secs(3), BTreeMap::new());
        let mut leader = leader(&[1, 2, 3], 2);
        assert!(leader.is_lease_valid(Some(at(7)), &none, at(10), lease));
        assert!(!leader.is_lease_valid(Some(at(6)), &none, at(10), lease));
        let fetch = |epoch, opened| FollowerFetch { broker_epoch: BrokerEpoch(epoch), opened: at(opened), sent: at(9) };
        let sent = [(NodeId(2), fetch(12, 5)), (NodeId(3), fetch(13, 5))].into();
        leader.follower_fetched(NodeId(2), 0, 0, 0, at(9));
        assert!(!leader.is_lease_valid(None, &sent, at(10), lease));
        leader.follower_fetched(NodeId(3), 0, 0, 0, at(9));
        assert!(leader.is_lease_valid(None, &sent, at(10), lease));
        assert!(!leader.is_lease_valid(None, &none, at(10), lease), "nobody knows when it was sent");
        assert!(!leader.is_lease_valid(None, &sent, at(20), lease));
        let anew = [(NodeId(2), fetch(12, 5)), (NodeId(3), fetch(13, 10))].into();
        assert!(
            !leader.is_lease_valid(None, &anew, at(10), lease),
            "3 has opened another session, which does not mention it"
        );
        leader.follower_left(NodeId(3));
        assert!(!leader.is_lease_valid(None, &sent, at(10), lease), "it follows another leader");

        let mut alone = super::tests::leader(&[1], 1);
        alone.follower_fetched(NodeId(2), 0, 0, 0, at(9));
        assert!(!alone.is_lease_valid(None, &sent, at(10), lease), "alone in its ISR: heartbeats only");
        let only = PartitionState { replicas: vec![NodeId(1)], replication_factor: 1, ..state(&[1], 1) };
        assert!(LeaderState::new(ME, &only, &BTreeMap::new(), 0, at(0), LAG).is_lease_valid(
            None,
            &none,
            at(99),
            lease
        ));
    }
}
