//! The shard (state machine) of one partition of `__consumer_offsets`: its groups, offsets and
//! timers.

use super::classic::{ClassicGroup, Context, GroupState};
use super::config::GroupConfig;
use super::control::Controls;
use super::group_table::GroupTable;
use super::mirrored::MirrorState;
use super::modern::{LoadedRecords, ProtocolConfigs};
use super::offset_store::OffsetStore;
use super::rebalances::RebalanceLog;
use super::record_limit::RecordLimit;
use super::records::{self, GroupChange};
use super::retention::RetentionPass;
use super::timer_key::TimerKey;
use super::types::{GroupId, GroupRequest, GroupResponse};
use crate::{
    CoordinatorError, CoordinatorRecord, CoordinatorShard, DecodeError, Effects, Now, Output, RequestId, Timers,
};
use rand::rngs::StdRng;
use rookery_base::clock_guard::ClockGuard;
use rookery_base::state_budget::{StateAccount, StateBudget};
use rookery_raft::image::MetadataImage;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

type Out = Output<GroupChange, GroupResponse>;

/// The groups whose ids hash to one partition.
///
/// Invariant: a group that has an offset exists, if only as an empty one ("simple" group).
#[derive(Debug)]
pub struct GroupShard {
    config: Arc<GroupConfig>,
    record_limit: RecordLimit,
    pub(super) protocol_configs: Arc<ProtocolConfigs>,
    /// Empty while the shard loads.
    pub(super) image: Arc<MetadataImage>,
    has_image: bool,
    /// Empty after the load.
    loaded_records: LoadedRecords,
    pub(super) random: StdRng,
    pub(super) timers: Timers<TimerKey>,
    pub(super) effects: Effects<Self>,
    pub(super) groups: GroupTable,
    pub(super) offsets: OffsetStore,
    pub(super) mirrors: MirrorState,
    pub(super) controls: Controls,
    pub(super) retention_pass: RetentionPass,
    pub(super) clock_guard: ClockGuard,
    pub(super) rebalances: RebalanceLog,
    /// The groups without members and offsets, as of the last report of the usage.
    pub(super) disposable: BTreeSet<GroupId>,
    pub(super) account: StateAccount,
}

impl GroupShard {
    /// Creates an empty shard. `random` generates member ids. Its groups and offsets count against
    /// `budget` until it is dropped.
    pub fn new(config: Arc<GroupConfig>, random: StdRng, budget: &StateBudget) -> Self {
        let (groups, offsets) = (GroupTable::default(), OffsetStore::default());
        Self {
            config,
            record_limit: RecordLimit::default(),
            protocol_configs: Arc::default(),
            image: MetadataImage::empty(),
            has_image: false,
            loaded_records: LoadedRecords::default(),
            random,
            timers: Timers::default(),
            effects: Effects::default(),
            groups,
            offsets,
            mirrors: MirrorState::default(),
            controls: Controls::default(),
            retention_pass: RetentionPass::default(),
            clock_guard: ClockGuard::default(),
            rebalances: RebalanceLog::default(),
            disposable: BTreeSet::new(),
            account: budget.account(),
        }
    }

    pub(super) fn with_record_limit(self, record_limit: RecordLimit) -> Self {
        Self { record_limit, ..self }
    }

    pub(super) fn with_protocol_configs(self, protocol_configs: Arc<ProtocolConfigs>) -> Self {
        Self { protocol_configs, ..self }
    }

    /// The largest value that a record of this group may have.
    pub(super) fn record_bytes_max(&self, group_id: &str) -> usize {
        self.record_limit.value_bytes(&self.config, group_id)
    }

    pub(super) fn config(&self) -> &GroupConfig {
        &self.config
    }

    /// Runs `event` on a classic group; `None` if there is no such group.
    pub(super) fn with_group<R>(
        &mut self,
        now: Now,
        group_id: &str,
        out: &mut Out,
        event: impl FnOnce(&mut ClassicGroup, &mut Context<'_>) -> R,
    ) -> Option<R> {
        let (config, timers, random) = (&self.config, &mut self.timers, &mut self.random);
        let record_bytes_max = self.record_limit.value_bytes(config, group_id);
        let mut cx = Context { now, config, record_bytes_max, timers, random, out, rebalances: &mut self.rebalances };
        self.groups.update(group_id, |group| event(group, &mut cx))
    }

    /// Drops an empty group that has no record and no offsets, so that refused joins cannot fill
    /// the memory.
    pub(super) fn forget_if_never_used(&mut self, group_id: &GroupId) {
        let Some(group) = self.groups.get(group_id) else { return };
        let unused = group.state == GroupState::Empty && !group.persisted && group.pending_join().is_empty();
        if unused && !self.offsets.has_entries(group_id) && !self.controls.contains(group_id) {
            self.groups.remove(group_id);
        }
    }

    /// Removes a group of any type, but not its offsets. A classic group gets a tombstone even if
    /// it has no record, because an older one may exist.
    pub(super) fn remove_group(&mut self, now: Now, group_id: &GroupId, out: &mut Out) {
        if self.with_group(now, group_id, out, |group, cx| group.dissolve(cx)).is_some() {
            self.groups.remove(group_id);
            out.write(GroupChange::Group { group_id: group_id.clone(), value: None });
        } else {
            self.with_any_modern(now, group_id, out, |group, cx| group.delete(cx));
            self.groups.remove_modern(group_id);
        }
    }

    fn restart_modern_timers(&mut self, now: Now, out: &mut Out) {
        let active = self.groups.iter_modern().filter(|group| !group.is_empty());
        for id in active.map(|group| group.id().clone()).collect::<Vec<_>>() {
            self.with_any_modern(now, &id, out, |group, cx| group.restart_timers(cx));
            out.allow_split();
        }
        self.report_usage();
    }

    fn fire(&mut self, now: Now, key: TimerKey, out: &mut Out) {
        match key {
            TimerKey::Retention => self.expire(now, out),
            TimerKey::Join(id) => {
                self.with_group(now, &id, out, |group, cx| group.join_timer(cx));
            }
            TimerKey::Sync(id) => {
                self.with_group(now, &id, out, |group, cx| group.sync_timer(cx));
            }
            TimerKey::Store(id) => {
                self.with_group(now, &id, out, |group, cx| group.store_timer(cx));
            }
            TimerKey::Control(id) => self.advance_control(now, &id, out),
            TimerKey::Modern(id, timer) => {
                self.with_any_modern(now, &id, out, |group, cx| group.timer(cx, timer));
            }
            TimerKey::Session(id, member) => {
                self.with_group(now, &id, out, |group, cx| group.session_timer(cx, &member));
                self.forget_if_never_used(&id);
            }
        }
    }
}

impl CoordinatorShard for GroupShard {
    type Request = GroupRequest;
    type Response = GroupResponse;
    type Change = GroupChange;

    fn set_clock_guard(&mut self, guard: &ClockGuard) {
        self.clock_guard = guard.clone();
    }

    fn only_reads(request: &GroupRequest) -> bool {
        use GroupRequest::*;
        match request {
            Heartbeat(_) | FetchOffsets(_) | Describe(_) | List(_) => true,
            Join(_) | Sync(_) | Leave(_) | DeleteOffsets(_) | DeleteGroups(_) => false,
        }
    }

    fn record_bytes(request: &GroupRequest) -> Option<usize> {
        (!Self::only_reads(request)).then_some(0)
    }

    fn encode(change: &GroupChange) -> CoordinatorRecord {
        records::encode(change)
    }

    fn decode(record: &CoordinatorRecord) -> Result<Option<GroupChange>, DecodeError> {
        records::decode(record)
    }

    fn replay(&mut self, change: &GroupChange) {
        match change {
            GroupChange::Offset { group_id, topic, partition, value } => {
                let group_id = self.groups.shared_id(group_id);
                if value.is_some() && !self.groups.contains(&group_id) {
                    self.create_simple_group(&group_id, None);
                }
                self.offsets.write(&group_id, topic, *partition, value.clone());
            }
            GroupChange::Group { group_id, value: Some(record) } => {
                self.groups.insert(ClassicGroup::from_record(self.groups.shared_id(group_id), record));
            }
            GroupChange::Group { group_id, value: None } => {
                self.groups.remove(group_id);
            }
        }
        self.report_loaded_usage();
    }

    fn replay_transactional(&mut self, producer_id: i64, change: GroupChange) {
        self.hold_offset(producer_id, change);
    }

    fn replay_marker(&mut self, producer_id: i64, commit: bool) -> Vec<GroupChange> {
        self.end_transaction(producer_id, commit)
    }

    fn replay_record(&mut self, record: &CoordinatorRecord) -> Result<bool, DecodeError> {
        Ok(self.mirrors.replay(record)? || self.controls.replay(record)? || self.loaded_records.replay(record)?)
    }

    fn metadata_changed(&mut self, now: Now, image: &Arc<MetadataImage>, out: &mut Out) {
        let previous = std::mem::replace(&mut self.image, image.clone());
        // Session timeouts are group configs, so the sessions start with the first image.
        if !std::mem::replace(&mut self.has_image, true) {
            self.restart_controls(now, out);
            self.restart_modern_timers(now, out);
        }
        self.drop_offsets_of_deleted_topics(&previous, out);
        self.drop_share_state_of_deleted_topics(now, out);
        self.follow_mirror_histories(now, &previous, out);
    }

    fn awaits_import(image: &MetadataImage) -> bool {
        super::saved::pending_point(image).is_some()
    }

    fn effects(&mut self) -> Option<&mut Effects<Self>> {
        Some(&mut self.effects)
    }

    fn loaded(&mut self, now: Now, out: &mut Out) {
        self.rebalances.begin(now);
        // Each replaces the simple group that its offsets created.
        for group in std::mem::take(&mut self.loaded_records).into_groups() {
            self.groups.insert_modern(group, Arc::default());
        }
        // A rewrite of the log may have reordered a group's tombstone and one of its offsets.
        for (group_id, ..) in self.offsets.iter().chain(self.offsets.iter_pending()) {
            if !self.groups.contains(group_id) {
                self.groups.insert(ClassicGroup::new(group_id.clone(), now.unix_ms));
            }
        }
        for id in self.groups.active_ids() {
            self.with_group(now, &id, out, |group, cx| group.loaded(cx));
        }
        self.schedule_retention(now);
        self.report_loaded_usage();
    }

    fn handle(&mut self, now: Now, request_id: RequestId, request: GroupRequest, out: &mut Out) {
        if !request.is_well_formed() {
            return out.refuse(request_id, CoordinatorError::InvalidRequest);
        }
        match request {
            GroupRequest::Join(join) => self.join(now, request_id, join, out),
            GroupRequest::Sync(sync) => self.sync(now, request_id, sync, out),
            GroupRequest::Heartbeat(heartbeat) => self.heartbeat(now, request_id, &heartbeat, out),
            GroupRequest::Leave(leave) => self.leave(now, request_id, leave, out),
            GroupRequest::FetchOffsets(fetch) => self.fetch_offsets(request_id, fetch, out),
            GroupRequest::DeleteOffsets(delete) => self.delete_offsets(request_id, delete, out),
            GroupRequest::Describe(ids) => {
                let groups = ids.into_iter().map(|id| self.describe(id)).collect();
                out.respond(request_id, GroupResponse::Describe(groups));
            }
            GroupRequest::List(filter) => out.respond(request_id, GroupResponse::List(self.list(&filter))),
            GroupRequest::DeleteGroups(ids) => {
                let result = ids.into_iter().map(|id| {
                    let error = self.delete_group(now, &id, out).err();
                    out.allow_split();
                    (id, error)
                });
                let result = result.collect();
                out.respond_stable(request_id, GroupResponse::DeleteGroups(result));
            }
        }
        self.report_usage();
    }

    fn committed(&mut self, now: Now, change: &GroupChange, out: &mut Out) {
        match change {
            GroupChange::Offset { group_id, topic, partition, value } => {
                self.offsets.commit(group_id, topic, *partition, value);
            }
            GroupChange::Group { group_id, value: Some(record) } => {
                self.with_group(now, group_id, out, |group, cx| group.assignment_committed(cx, record));
            }
            GroupChange::Group { value: None, .. } => {}
        }
        self.report_usage();
    }

    fn tick(&mut self, now: Now, out: &mut Out) {
        while let Some(key) = self.timers.pop_due(now.monotonic) {
            self.fire(now, key, out);
            out.allow_split();
        }
        self.report_usage();
    }

    fn resumed(&mut self, now: Now, stopped: Duration, out: &mut Out) {
        self.timers.postpone(stopped);
        self.controls.postpone(stopped);
        for id in self.groups.active_ids() {
            self.with_group(now, &id, out, |group, cx| group.resumed(cx, stopped));
        }
        self.restart_modern_timers(now, out);
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.timers.next_deadline()
    }
}
