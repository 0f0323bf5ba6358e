//! A test harness for one group shard (a partition of `__consumer_offsets`): its event loop, a log,
//! and a clock that only the test advances.

use super::records::GroupChange;
use super::*;
use crate::batch::LogBatch;
use crate::{
    Access, Appended, CoordinatorError, CoordinatorRecord, CoordinatorShard, EventLoop, LoopLimits, Now, RequestId,
    RewriteOutcome, ShardOutput, encode_batch,
};
use bytes::{Bytes, BytesMut};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rookery_base::state_budget::{StateBudget, StateKind};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicId;
use rookery_raft::image::MetadataImage;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

pub(super) type GroupResult = Result<GroupResponse, CoordinatorError>;

/// An OffsetCommit that may still wait for the high watermark.
pub(super) struct PendingCommit(oneshot::Receiver<Result<Result<PartitionErrors, ErrorCode>, CoordinatorError>>);

impl PendingCommit {
    /// The result, if it has arrived.
    pub fn take(&mut self) -> Option<Result<PartitionErrors, ErrorCode>> {
        Some(self.0.try_recv().ok()?.unwrap_or_else(|error| Err(error.into())))
    }
}

pub(super) struct Bench {
    pub event_loop: EventLoop<GroupShard>,
    pub config: GroupConfig,
    pub limits: LoopLimits,
    /// The budget of the current shard. The next failover keeps it, unless the test replaces it.
    pub budget: StateBudget,
    /// Takes effect with the next failover.
    pub protocol_configs: Arc<ProtocolConfigs>,
    pub image: Arc<MetadataImage>,
    /// While set, [`settle`](Self::settle) runs no effects (a shard's background work).
    pub effects_held: bool,
    pub now: Now,
    /// The base offset, last offset and bytes of each batch.
    pub log: Vec<(i64, i64, Bytes)>,
    pub log_start: i64,
    pub high_watermark: i64,
    /// While set, the high watermark does not advance.
    pub held: bool,
    pub responses: BTreeMap<RequestId, GroupResult>,
    /// The number of failovers so far, and that number at the time of each response.
    pub failovers: u64,
    pub responded_after: BTreeMap<RequestId, u64>,
    next_request: RequestId,
    seed: u64,
}

/// An OffsetFetch for one partition, without `require_stable`.
pub(super) fn fetch(group: &str, topic: &str, partition: i32) -> GroupRequest {
    let topics = vec![FetchTopic { name: topic.into(), topic_id: TopicId::NONE, partitions: vec![partition] }];
    GroupRequest::FetchOffsets(OffsetFetchRequest {
        group_id: group.into(),
        topics: Some(topics),
        require_stable: false,
    })
}

impl Bench {
    pub fn new() -> Self {
        Self::with(GroupConfig::default(), LoopLimits::default(), 1)
    }

    pub fn with(config: GroupConfig, limits: LoopLimits, seed: u64) -> Self {
        let now = Now { monotonic: Duration::ZERO, unix_ms: 1_700_000_000_000 };
        let budget = StateBudget::unlimited(StateKind::Groups);
        let shard = GroupShard::new(Arc::new(config.clone()), StdRng::seed_from_u64(seed), &budget);
        let mut event_loop = EventLoop::new(shard, limits.clone());
        event_loop.loaded(now);
        Self {
            event_loop,
            config,
            limits,
            budget,
            protocol_configs: Arc::default(),
            image: MetadataImage::empty(),
            effects_held: false,
            now,
            log: Vec::new(),
            log_start: 0,
            high_watermark: 0,
            held: false,
            responses: BTreeMap::new(),
            failovers: 0,
            responded_after: BTreeMap::new(),
            next_request: 0,
            seed,
        }
    }

    pub fn log_end(&self) -> i64 {
        self.log.last().map_or(self.log_start, |(_, last, _)| last + 1)
    }

    pub fn append_raw(&mut self, bytes: &Bytes) -> Appended {
        let decoded = LogBatch::decode_all(bytes).unwrap();
        let base_offset = self.log_end();
        let last_offset = base_offset + decoded[0].last_offset;
        let mut placed = BytesMut::from(&bytes[..]);
        placed[..8].copy_from_slice(&base_offset.to_be_bytes());
        self.log.push((base_offset, last_offset, placed.freeze()));
        Appended { base_offset, last_offset }
    }

    /// Appends and commits until the shard has nothing more to write.
    pub fn settle(&mut self) {
        loop {
            if !self.effects_held {
                self.event_loop.run_effects(self.now);
            }
            let batch = self.event_loop.next_append(self.now);
            let is_idle = batch.is_none();
            if let Some(batch) = batch {
                let appended = self.append_raw(&batch);
                self.event_loop.appended(self.now, appended);
            }
            if !self.held {
                self.high_watermark = self.log_end();
                self.event_loop.high_watermark(self.now, self.high_watermark);
            }
            self.collect();
            if is_idle {
                return;
            }
        }
    }

    /// Moves the shard's finished responses to `responses`.
    pub fn collect(&mut self) {
        for response in self.event_loop.take_responses() {
            self.responded_after.insert(response.request, self.failovers);
            assert!(self.responses.insert(response.request, response.result).is_none(), "two responses to one request");
        }
    }

    /// Panics unless the budget shows what a full recount of the shard gives.
    pub fn check_counts(&self) {
        let shard = self.event_loop.shard();
        shard.groups.check_counts();
        shard.offsets.check_counts();
        assert_eq!(self.budget.usage(), shard.usage());
        let attributed: usize = self.budget.heaviest(usize::MAX).iter().map(|(_, bytes)| bytes).sum();
        assert_eq!(attributed, shard.groups.memory.bytes() + shard.offsets.memory.bytes());
    }

    /// Lets the high watermark advance again, and settles.
    pub fn release(&mut self) {
        self.held = false;
        self.settle();
    }

    pub fn send(&mut self, request: GroupRequest) -> RequestId {
        let id = self.next_request;
        self.next_request += 1;
        self.event_loop.handle(self.now, id, request);
        self.collect();
        id
    }

    /// Sends a request and settles. Panics unless that yields the response.
    pub fn request(&mut self, request: GroupRequest) -> GroupResult {
        let id = self.send(request);
        self.settle();
        self.take(id).expect("answered at once")
    }

    pub fn set_image(&mut self, image: &Arc<MetadataImage>) {
        self.image = image.clone();
        self.event_loop.metadata_changed(self.now, image);
    }

    /// Runs `operation` as [`GroupCoordinator::call`] does.
    pub fn start_call<T: Send + 'static>(
        &mut self,
        access: Access,
        operation: impl FnOnce(&mut GroupShard, Now, &mut ShardOutput<GroupShard>) -> T + Send + 'static,
    ) -> oneshot::Receiver<Result<T, CoordinatorError>> {
        let (reply, result) = oneshot::channel();
        let counted = move |shard: &mut GroupShard, now, out: &mut ShardOutput<GroupShard>| {
            let result = operation(shard, now, out);
            shard.report_usage();
            result
        };
        self.event_loop.call(self.now, access, counted, reply);
        self.collect();
        result
    }

    /// Runs a write, commits it, and returns its result.
    pub fn call<T: Send + 'static>(
        &mut self,
        operation: impl FnOnce(&mut GroupShard, Now, &mut ShardOutput<GroupShard>) -> T + Send + 'static,
    ) -> T {
        let mut result = self.start_call(Access::Write { bytes: 0 }, operation);
        self.settle();
        result.try_recv().expect("the records are committed").expect("the call is admitted")
    }

    /// Starts an OffsetCommit as [`GroupCoordinator::offset_commit`] does.
    pub fn start_commit(&mut self, commit: OffsetCommitRequest) -> PendingCommit {
        let api_version = if commit.knows_group_id_not_found { 9 } else { 8 };
        let access = Access::Write { bytes: commit.record_bytes() };
        PendingCommit(self.start_call(access, move |shard, now, out| shard.apply_commit(now, commit, api_version, out)))
    }

    /// Starts an OffsetCommit and settles. Panics unless that yields the result.
    pub fn commit_offsets(&mut self, commit: OffsetCommitRequest) -> Result<PartitionErrors, ErrorCode> {
        let mut pending = self.start_commit(commit);
        self.settle();
        pending.take().expect("the records are committed")
    }

    pub fn take(&mut self, id: RequestId) -> Option<GroupResult> {
        self.responses.remove(&id)
    }

    /// Advances the clock, and fires each deadline on the way.
    pub fn pass(&mut self, time: Duration) {
        let end = self.now.monotonic + time;
        loop {
            let at = self.event_loop.next_deadline().map_or(end, |at| at.min(end)).max(self.now.monotonic);
            self.now.unix_ms += (at - self.now.monotonic).as_millis() as i64;
            self.now.monotonic = at;
            self.event_loop.tick(self.now);
            self.settle();
            if at == end {
                return;
            }
        }
    }

    /// Fails over to another broker. With `lose_uncommitted`, its log ends at the high watermark.
    pub fn fail_over(&mut self, lose_uncommitted: bool) {
        self.fail_over_knowing(lose_uncommitted, self.high_watermark);
    }

    /// Fails over to a broker that knows only a lower high watermark until that advances again.
    pub fn fail_over_knowing(&mut self, lose_uncommitted: bool, known_high_watermark: i64) {
        if lose_uncommitted {
            let high_watermark = self.high_watermark;
            self.log.retain(|(_, last, _)| *last < high_watermark);
        }
        self.seed += 1;
        self.failovers += 1;
        let shard = GroupShard::new(Arc::new(self.config.clone()), StdRng::seed_from_u64(self.seed), &self.budget)
            .with_protocol_configs(self.protocol_configs.clone());
        let old = std::mem::replace(&mut self.event_loop, EventLoop::new(shard, self.limits.clone()));
        for response in old.end(CoordinatorError::NotCoordinator) {
            assert!(self.responses.insert(response.request, response.result).is_none(), "two responses to one request");
        }
        for (_, _, bytes) in &self.log {
            for batch in LogBatch::decode_all(bytes).unwrap() {
                self.event_loop.replay(batch).unwrap();
            }
        }
        self.event_loop.high_watermark(self.now, known_high_watermark);
        self.event_loop.loaded(self.now);
        self.event_loop.metadata_changed(self.now, &self.image);
        self.settle();
    }

    /// Fails over to a committed log whose keys are in another order. `false` if the log is empty.
    pub fn fail_over_shuffled(&mut self, random: &mut StdRng) -> bool {
        let mut by_key: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for record in self.records() {
            by_key.entry(record.key.clone()).or_default().push(record);
        }
        let mut keys: Vec<_> = by_key.values().map(|records| &records[records.len().saturating_sub(2)..]).collect();
        if keys.is_empty() {
            return false;
        }
        keys.shuffle(random);
        self.log.clear();
        self.append_raw(&encode_batch(keys.into_iter().flatten(), 0));
        self.high_watermark = self.log_end();
        self.fail_over(false);
        true
    }

    /// Runs one step of the runtime's compaction, which appends the live records of the log's
    /// oldest batches again. `false` if none is due.
    pub fn rewrite(&mut self) -> bool {
        if !self.event_loop.needs_rewriting(self.log_start) {
            return false;
        }
        let mut prefix = Vec::new();
        let mut size = 0;
        for (_, _, bytes) in &self.log {
            if size > 0 && size + bytes.len() > self.limits.rewrite.bytes_per_step {
                break;
            }
            size += bytes.len();
            prefix.extend(LogBatch::decode_all(bytes).unwrap());
        }
        assert_eq!(self.event_loop.rewrite(prefix), RewriteOutcome::Emitted);
        true
    }

    pub fn advance_log_start(&mut self) {
        if let Some(start) = self.event_loop.log_start_due() {
            assert!(start <= self.high_watermark, "log start above the high watermark");
            self.log_start = start;
            self.log.retain(|(_, last, _)| *last >= start);
        }
    }

    pub fn records(&self) -> Vec<CoordinatorRecord> {
        let batches = self.log.iter().flat_map(|(_, _, bytes)| LogBatch::decode_all(bytes).unwrap());
        batches.flat_map(|batch| batch.records).map(|(_, record)| record).collect()
    }

    pub fn changes(&self) -> Vec<GroupChange> {
        self.records().iter().filter_map(|record| GroupShard::decode(record).unwrap()).collect()
    }

    /// Appends and commits a record that this shard did not write. The next failover replays it.
    pub fn append_foreign(&mut self, record: CoordinatorRecord) {
        let bytes = encode_batch([&record], 0);
        self.append_raw(&bytes);
        self.high_watermark = self.log_end();
    }

    pub fn state(&mut self, group: &str) -> &'static str {
        self.describe(group).state
    }

    pub fn describe(&mut self, group: &str) -> DescribedGroup {
        match self.request(GroupRequest::Describe(vec![group.into()])) {
            Ok(GroupResponse::Describe(mut groups)) => groups.remove(0),
            other => panic!("{other:?}"),
        }
    }

    pub fn fetch(&mut self, group: &str, topic: &str, partition: i32) -> i64 {
        match self.request(fetch(group, topic, partition)) {
            Ok(GroupResponse::FetchOffsets(topics)) => topics[0].partitions[0].offset,
            other => panic!("{other:?}"),
        }
    }

    /// Fails over to a broker that keeps offsets for 10 s, and checks them every second.
    pub fn shorten_retention(&mut self) {
        self.config.offsets_retention = Duration::from_secs(10);
        self.config.offsets_retention_check_interval = Duration::from_secs(1);
        self.fail_over(false);
    }

    /// Asserts that an offset expires 10 s from now, despite a failover in between.
    #[track_caller]
    pub fn assert_retention_starts(&mut self, group: &str, topic: &str) {
        self.pass(Duration::from_secs(5));
        self.fail_over(false);
        self.pass(Duration::from_secs(4));
        assert_ne!(self.fetch(group, topic, 0), -1, "expired early");
        self.pass(Duration::from_secs(1));
        assert_eq!(self.fetch(group, topic, 0), -1, "did not expire");
    }

    pub fn joined(&mut self, id: RequestId) -> JoinGroupResponse {
        match self.take(id) {
            Some(Ok(GroupResponse::Join(response))) => response,
            other => panic!("expected a JoinGroup response, got {other:?}"),
        }
    }

    pub fn request_join(&mut self, request: JoinGroupRequest) -> JoinGroupResponse {
        let id = self.send(GroupRequest::Join(request));
        self.settle();
        self.joined(id)
    }

    /// A stable group of `count` dynamic members. The first in the list is the leader.
    pub fn stable(&mut self, group: &str, count: usize) -> Vec<JoinGroupResponse> {
        let waiting: Vec<_> = (0..count).map(|_| self.send(GroupRequest::Join(join(group)))).collect();
        self.pass(Duration::from_secs(10));
        let mut joined: Vec<_> = waiting.into_iter().map(|id| self.joined(id)).collect();
        joined.sort_by_key(|member| member.member_id != member.leader);
        let assignments = joined.iter().map(|m| (m.member_id.clone(), assignment_of(&m.member_id))).collect();
        self.request(GroupRequest::Sync(sync(group, &joined[0], assignments))).unwrap();
        for member in &joined[1..] {
            self.request(GroupRequest::Sync(sync(group, member, Vec::new()))).unwrap();
        }
        for member in &joined {
            self.request(beat(group, member.generation, &member.member_id)).unwrap();
        }
        assert_eq!(self.state(group), "Stable");
        joined
    }
}

pub(super) fn assignment_of(member: &str) -> Bytes {
    Bytes::copy_from_slice(format!("for {member}").as_bytes())
}

/// A consumer's subscription to `topics`, version 0.
pub(super) fn subscription(topics: &[&str]) -> Bytes {
    let mut bytes = vec![0, 0];
    bytes.extend((topics.len() as i32).to_be_bytes());
    for topic in topics {
        bytes.extend((topic.len() as i16).to_be_bytes());
        bytes.extend(topic.as_bytes());
    }
    bytes.extend((-1i32).to_be_bytes());
    bytes.into()
}

pub(super) fn protocol(name: &str) -> JoinProtocol {
    JoinProtocol { name: name.into(), metadata: subscription(&["orders"]) }
}

/// The first JoinGroup of an old client, which joins without requesting a member id first.
pub(super) fn join(group: &str) -> JoinGroupRequest {
    JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        member_id: "".into(),
        group_instance_id: None,
        protocol_type: "consumer".into(),
        protocols: vec![protocol("range")],
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        requires_known_member_id: false,
        supports_skipping_assignment: false,
    }
}

pub(super) fn join_static(group: &str, instance: &str) -> JoinGroupRequest {
    JoinGroupRequest { group_instance_id: Some(instance.into()), ..join(group) }
}

pub(super) fn rejoin(group: &str, member: &str) -> JoinGroupRequest {
    JoinGroupRequest { member_id: member.into(), ..join(group) }
}

pub(super) fn sync(group: &str, joined: &JoinGroupResponse, assignments: Vec<(MemberId, Bytes)>) -> SyncGroupRequest {
    SyncGroupRequest {
        group_id: group.into(),
        generation: joined.generation,
        member_id: joined.member_id.clone(),
        group_instance_id: None,
        protocol_type: joined.protocol_type.clone(),
        protocol_name: joined.protocol_name.clone(),
        assignments,
    }
}

/// A classic Heartbeat request.
pub(super) fn beat(group: &str, generation: i32, member: &str) -> GroupRequest {
    GroupRequest::Heartbeat(HeartbeatRequest {
        group_id: group.into(),
        generation,
        member_id: member.into(),
        group_instance_id: None,
    })
}

pub(super) fn leave(group: &str, member: &str, instance: Option<&str>) -> GroupRequest {
    let identity = MemberIdentity { member_id: member.into(), group_instance_id: instance.map(Into::into) };
    GroupRequest::Leave(LeaveGroupRequest { group_id: group.into(), members: vec![identity] })
}

/// A commit of `offset` for partition 0 of `topic`.
pub(super) fn commit(group: &str, generation: i32, member: &str, topic: &str, offset: i64) -> OffsetCommitRequest {
    let partition = CommittedPartition { partition: 0, offset, leader_epoch: 3, metadata: "m".into() };
    OffsetCommitRequest {
        group_id: group.into(),
        generation,
        member_id: member.into(),
        group_instance_id: None,
        retention_ms: None,
        knows_group_id_not_found: true,
        topics: vec![CommittedTopic { name: topic.into(), topic_id: TopicId::NONE, partitions: vec![partition] }],
    }
}
