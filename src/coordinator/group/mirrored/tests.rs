//! Tests the group offsets that a mirror copies for the topic `orders`.
//!
//! A *queue* is a share group. An offset is *held* while it may be ahead of the copied records, and
//! then never moves a group past a record. A *ticket* from the shard lets it refuse delayed
//! requests. At the *switch*, the topic stops being mirrored.

use super::*;
use crate::group::modern::fixture::Fixture;
use crate::group::share::{LoadState, SharePartitionKey, StateEnd, WriteState};
use crate::group::{FetchTopic, GroupRequest, GroupResponse, OffsetFetchRequest, bench};
use rookery_base::mutation::{Mutation, plant};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::ConsumerGroupHeartbeatRequest;
use rookery_raft::controller::{CommandResponse, ControllerCommand};
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::mirror::{
    Adoption, CoordinatorChange, MirrorAction, MirrorCommand, MirrorSpec, ResyncPosition, TopicChange,
};
use std::time::Duration;

const MIRROR: &str = "old";
const TOPIC: &str = "orders";
const CLASSIC: &str = "g";
const QUEUE: &str = "q";
/// A queue that the mirror selects, unlike [`QUEUE`].
const SELECTED_QUEUE: &str = "selected";

struct Mirrored {
    fixture: Fixture,
    partition: TopicIdPartition,
}

impl Mirrored {
    fn before_adoption() -> Self {
        let mut fixture = Fixture::new(&[]);
        fixture.grow(TOPIC, 1);
        let topic_id = fixture.cluster.image.topics.id_of(TOPIC).unwrap();
        Self { fixture, partition: TopicIdPartition { topic_id, partition: 0 } }
    }

    fn new() -> Self {
        let mut mirrored = Self::before_adoption();
        mirrored.adopt(None);
        mirrored
    }

    fn command(&mut self, command: MirrorCommand) {
        let response = self.fixture.cluster.command(ControllerCommand::Mirror(command)).unwrap();
        assert!(matches!(response, CommandResponse::Mirror(refusals) if refusals.is_empty()));
        self.fixture.publish(&[]);
    }

    /// Lets the mirror take over the existing topic, after a truncation to `truncate_to`.
    fn adopt(&mut self, truncate_to: Option<i64>) {
        let spec = MirrorSpec {
            source: vec!["source:9092".into()],
            topics: vec![".*".into()],
            groups: vec![CLASSIC.into(), SELECTED_QUEUE.into()],
            ..Default::default()
        };
        let adopt = vec![Adoption { topic: TOPIC.into(), source_topic_id: None, switch_offsets: vec![100] }];
        self.command(MirrorCommand::Create { mirror: MIRROR.into(), spec, source_cluster_id: "other".into(), adopt });
        self.claim();
        let MirrorScope { mirror, coordinator_epoch, topics, .. } = self.scope();
        let id = self.partition.topic_id;
        let positions = vec![ResyncPosition { truncate_to, resume_offset: 0 }];
        let change = TopicChange::Resynced { source_topic_id: None, positions };
        let changes = vec![CoordinatorChange::Topic { id, revision: topics[&id], change }];
        self.command(MirrorCommand::Coordinator { mirror, coordinator_epoch, changes });
    }

    fn claim(&mut self) {
        let MirrorScope { mirror, coordinator_epoch, .. } = self.scope();
        let broker_epoch = self.fixture.cluster.epochs[&NodeId(1)];
        self.command(MirrorCommand::Claim { mirror, coordinator_epoch, broker: NodeId(1), broker_epoch });
    }

    fn act(&mut self, action: MirrorAction) {
        self.command(MirrorCommand::Act { mirror: MIRROR.into(), topics: Vec::new(), action });
    }

    fn scope(&self) -> MirrorScope {
        let mirrors = self.fixture.cluster.image.mirrors();
        let topics = mirrors.topics_of(MIRROR).map(|(id, topic)| (id, topic.revision)).collect();
        let coordinator_epoch = mirrors.get(MIRROR).unwrap().coordinator_epoch;
        MirrorScope { mirror: MIRROR.into(), coordinator_epoch, topics, log_starts: BTreeMap::new() }
    }

    fn send(&mut self, request: &(MirrorScope, ShardOffsets)) -> ShardResult {
        let (scope, offsets) = request.clone();
        let result = self.fixture.bench.call(move |shard, now, out| shard.store_mirrored(now, &scope, &offsets, out));
        self.fixture.bench.check_counts();
        result
    }

    /// A request with the current ticket.
    fn request(&mut self, id: &str, offset: Option<i64>) -> (MirrorScope, ShardOffsets) {
        let offset = offset.map(|offset| CopiedOffset { offset, leader_epoch: 9, metadata: "note".into() });
        let offsets = offset.map(|offset| (self.partition, offset)).into_iter().collect();
        let group =
            CopiedGroup { id: id.into(), is_share: [QUEUE, SELECTED_QUEUE].contains(&id), offsets, is_complete: true };
        let mut request = (self.scope(), ShardOffsets { ticket: None, groups: vec![group], held: Vec::new() });
        let ShardResult::StaleTicket(ticket) = self.send(&request) else { panic!("accepted without a ticket") };
        request.1.ticket = Some(ticket);
        request
    }

    /// Stores `offset` as the source cluster's offset for the group `id`, and returns any conflict.
    fn copy(&mut self, id: &str, offset: Option<i64>) -> Option<Conflict> {
        let request = self.request(id, offset);
        let ShardResult::Stored { mut conflicts, .. } = self.send(&request) else { panic!("not stored") };
        conflicts.pop().map(|(.., conflict)| conflict)
    }

    /// Like [`Self::copy`], for an offset whose output may be missing.
    fn hold(&mut self, id: &str, offset: i64, log_start: i64) -> Option<Conflict> {
        let (mut scope, mut offsets) = self.request(id, Some(offset));
        scope.log_starts.insert(self.partition, log_start);
        offsets.held = std::mem::take(&mut offsets.groups);
        let ShardResult::Stored { mut conflicts, omitted, .. } = self.send(&(scope, offsets)) else { panic!() };
        assert_eq!(omitted, []);
        conflicts.pop().map(|(.., conflict)| conflict)
    }

    /// Moves the group as a local consumer does.
    fn consume(&mut self, id: &str, offset: i64) {
        self.consume_from(id, TOPIC, offset);
    }

    fn consume_from(&mut self, id: &str, topic: &str, offset: i64) {
        if id != QUEUE {
            self.fixture.bench.commit_offsets(bench::commit(id, -1, "", topic, offset)).unwrap();
            return;
        }
        let topic_id = self.fixture.cluster.image.topics.id_of(topic).unwrap();
        let key = SharePartitionKey { group_id: id.into(), partition: TopicIdPartition { topic_id, partition: 0 } };
        let end = StateEnd { offset, epoch: None };
        let load =
            LoadState { key: key.clone(), leader_epoch: LeaderEpoch(99), initial: Some(end), create_group: true };
        self.fixture.bench.call(move |shard, now, out| {
            let token = shard.load_share_state(now, &load, out).unwrap().token;
            let write = WriteState { key, token, sequence: 1, end, changes: Vec::new() };
            shard.write_share_state(now, &write, out).unwrap();
        });
    }

    /// A consumer's OffsetFetch. `None` if it must retry.
    fn fetch(&mut self, id: &str) -> Option<i64> {
        let topics = vec![FetchTopic { name: TOPIC.into(), topic_id: self.partition.topic_id, partitions: vec![0] }];
        let request = OffsetFetchRequest { group_id: id.into(), topics: Some(topics), require_stable: true };
        self.fixture.bench.call(move |shard, now, out| {
            let offsets = shard.read_for_client(now, request, out).unwrap();
            offsets.unstable.is_empty().then(|| offsets.topics[0].partitions[0].offset)
        })
    }

    /// Where a leader starts the selected queue, given 100 as the log end. `None` if it must retry.
    fn start_queue(&mut self) -> Option<i64> {
        let key = SharePartitionKey { group_id: SELECTED_QUEUE.into(), partition: self.partition };
        let initial = Some(StateEnd { offset: 100, epoch: None });
        let load = LoadState { key, leader_epoch: LeaderEpoch(99), initial, create_group: true };
        match self.fixture.bench.call(move |shard, now, out| shard.load_share_state(now, &load, out)) {
            Err(ErrorCode::UnstableOffsetCommit) => None,
            loaded => Some(loaded.unwrap().end.offset),
        }
    }

    /// The offset after a failover.
    fn stored(&mut self, id: &str) -> Option<i64> {
        let bench = &mut self.fixture.bench;
        bench.fail_over(true);
        if id == QUEUE {
            return bench.call(|shard, _, _| Some(shard.share_progress(QUEUE).first()?.1.first()?.next));
        }
        Some(bench.fetch(id, TOPIC, 0)).filter(|offset| *offset >= 0)
    }
}

#[test]
fn origins_keep_their_stored_numbers() {
    let origins = [Origin::Local, Origin::Copied, Origin::Adopted, Origin::Placeholder];
    assert_eq!([-1, -2, -3, -4].map(Origin::decode), origins);
}

#[test]
fn a_copied_offset_keeps_its_metadata_but_not_its_leader_epoch() {
    let copied_epoch = || {
        let mut mirrored = Mirrored::new();
        mirrored.copy(CLASSIC, Some(50));
        let response = mirrored.fixture.bench.request(bench::fetch(CLASSIC, TOPIC, 0));
        let Ok(GroupResponse::FetchOffsets(topics)) = response else { panic!() };
        assert_eq!(&*topics[0].partitions[0].metadata, "note");
        topics[0].partitions[0].leader_epoch
    };
    assert_eq!(copied_epoch(), -1);
    let _planted = plant(Mutation::KeepCommittedEpochs);
    assert_eq!(copied_epoch(), 9);
}

#[test]
fn rewinds_and_deletions_are_copied_and_a_repetition_writes_nothing() {
    for id in [CLASSIC, QUEUE] {
        let mut mirrored = Mirrored::new();
        for offset in [Some(50), Some(10), None] {
            assert_eq!(mirrored.copy(id, offset), None);
            assert_eq!(mirrored.stored(id), offset);
            let log_end = mirrored.fixture.bench.log_end();
            mirrored.copy(id, offset);
            assert_eq!(mirrored.fixture.bench.log_end(), log_end);
        }
        assert!(!mirrored.fixture.bench.call(move |shard, _, _| shard.groups.contains(id)));
    }
}

#[test]
fn a_held_offset_never_passes_a_record_and_never_rewinds() {
    for id in [CLASSIC, QUEUE] {
        let mut mirrored = Mirrored::new();
        for (held, log_start, stored) in [(50, 0, 0), (60, 7, 7), (60, 0, 7), (9, 12, 9)] {
            assert_eq!(mirrored.hold(id, held, log_start), None);
            assert_eq!(mirrored.stored(id), Some(stored), "{id}");
        }
        mirrored.copy(id, Some(30));
        for (log_start, stored) in [(12, 30), (40, 40)] {
            mirrored.hold(id, 90, log_start);
            assert_eq!(mirrored.stored(id), Some(stored), "{id}");
        }
        let log_end = mirrored.fixture.bench.log_end();
        mirrored.hold(id, 95, 40);
        assert_eq!(mirrored.fixture.bench.log_end(), log_end);
    }
}

#[test]
fn a_held_offset_replaces_the_progress_of_a_drill() {
    for (id, source) in [(CLASSIC, 50), (CLASSIC, 80), (CLASSIC, 90), (QUEUE, 50), (QUEUE, 90)] {
        let mut mirrored = Mirrored::before_adoption();
        mirrored.consume(id, 80);
        mirrored.adopt(Some(100));
        assert_eq!(mirrored.hold(id, source, 7), None);
        assert_eq!(mirrored.stored(id), Some(7), "{id} {source}");
    }
}

#[test]
fn a_held_offset_reveals_conflicts_and_keeps_local_progress() {
    for id in [CLASSIC, QUEUE] {
        let mut mirrored = Mirrored::new();
        mirrored.hold(id, 50, 0);
        mirrored.consume(id, 20);
        assert_eq!(mirrored.hold(id, 50, 30), Some(Conflict::LocalOffset));
        assert_eq!(mirrored.stored(id), Some(20));
    }
    let mut mirrored = Mirrored::new();
    mirrored.copy(CLASSIC, Some(10));
    mirrored.fixture.bench.stable(CLASSIC, 1);
    assert_eq!(mirrored.hold(CLASSIC, 50, 0), Some(Conflict::Members));
}

#[test]
fn an_incomplete_read_deletes_nothing() {
    let mut mirrored = Mirrored::new();
    mirrored.copy(CLASSIC, Some(5));
    mirrored.copy(QUEUE, Some(5));
    let mut request = mirrored.request(CLASSIC, None);
    request.1.groups[0].is_complete = false;
    let ShardResult::Stored { omitted, .. } = mirrored.send(&request) else { panic!() };
    assert_eq!(omitted, [(crate::group::GroupId::from(QUEUE), true)]);
    assert_eq!([CLASSIC, QUEUE].map(|id| mirrored.stored(id)), [Some(5); 2]);
}

#[test]
fn a_delayed_request_is_refused() {
    let mut mirrored = Mirrored::new();
    let delayed = mirrored.request(CLASSIC, Some(10));
    mirrored.copy(CLASSIC, Some(50));
    for _ in 0..2 {
        assert!(matches!(mirrored.send(&delayed), ShardResult::StaleTicket(_)));
        assert_eq!(mirrored.stored(CLASSIC), Some(50));
    }
    let of_old_coordinator = mirrored.request(CLASSIC, Some(10));
    mirrored.claim();
    assert_eq!(mirrored.send(&of_old_coordinator), ShardResult::Fenced);
    let (_, offsets) = mirrored.request(CLASSIC, Some(10));
    mirrored.act(MirrorAction::Failover);
    let after_switch = (mirrored.scope(), offsets);
    assert_eq!(mirrored.send(&after_switch), ShardResult::Fenced);
}

#[test]
fn local_progress_is_a_conflict_until_the_group_is_deleted() {
    for id in [CLASSIC, QUEUE] {
        let mut mirrored = Mirrored::new();
        mirrored.copy(id, Some(10));
        mirrored.consume(id, 20);
        assert_eq!(mirrored.stored(id), Some(20));
        assert_eq!(mirrored.copy(id, Some(30)), Some(Conflict::LocalOffset));
        mirrored.copy(id, None);
        assert_eq!(mirrored.stored(id), Some(20));
        mirrored.fixture.bench.request(GroupRequest::DeleteGroups(vec![id.into()])).unwrap();
        assert_eq!(mirrored.copy(id, Some(30)), None);
    }
}

#[test]
fn loading_a_queue_without_consuming_is_no_conflict() {
    let mut mirrored = Mirrored::new();
    mirrored.copy(QUEUE, Some(10));
    mirrored.consume(QUEUE, 10);
    assert_eq!(mirrored.copy(QUEUE, Some(30)), None);
}

#[test]
fn a_copied_group_accepts_members_and_only_subscribers_conflict() {
    let mut classic = Mirrored::new();
    classic.copy(CLASSIC, Some(10));
    classic.fixture.bench.stable(CLASSIC, 1);
    assert_eq!(classic.copy(CLASSIC, Some(20)), Some(Conflict::Members));

    for (topic, conflict) in [("a", None), (TOPIC, Some(Conflict::Members))] {
        let mut mirrored = Mirrored::new();
        mirrored.copy("modern", Some(10));
        let join = ConsumerGroupHeartbeatRequest {
            group_id: "modern".into(),
            member_id: "m".into(),
            rebalance_timeout_ms: 10_000,
            subscribed_topic_names: Some(vec![topic.into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        mirrored.fixture.send(&join).unwrap();
        assert_eq!(mirrored.copy("modern", Some(20)), conflict);
    }
}

#[test]
fn members_without_an_offset_do_not_count_as_a_group_that_has_moved() {
    let mut mirrored = Mirrored::new();
    mirrored.fixture.bench.stable(CLASSIC, 1);
    assert!(matches!(mirrored.copy(CLASSIC, Some(20)), Some(Conflict::Refused(_))));
}

#[test]
fn a_group_that_has_moved_keeps_the_copied_offset_of_an_idle_partition_when_the_source_expires_it() {
    for id in [CLASSIC, QUEUE] {
        let mut mirrored = Mirrored::new();
        mirrored.copy(id, Some(10));
        mirrored.fixture.grow("busy", 1);
        mirrored.consume_from(id, "busy", 20);
        let request = mirrored.request(id, None);
        let ShardResult::Stored { omitted, .. } = mirrored.send(&request) else { panic!() };
        assert_eq!(omitted, [(crate::group::GroupId::from(id), id == QUEUE)], "each read must include it");
        let idle = mirrored.partition;
        let scope = mirrored.scope();
        let copies = mirrored.fixture.bench.call(move |shard, _, _| Vec::from_iter(shard.copies(&scope, &id.into())));
        assert_eq!(copies, [idle], "{id}");
    }
}

#[test]
fn adopted_offsets_are_truncated_once_and_then_replaced() {
    for (id, before) in [(CLASSIC, 80), (CLASSIC, 120), (QUEUE, 80), (QUEUE, 120)] {
        let mut mirrored = Mirrored::before_adoption();
        mirrored.consume(id, before);
        mirrored.adopt(Some(100));
        mirrored.copy(id, None);
        assert_eq!(mirrored.stored(id), Some(before.min(100)));
        assert_eq!(mirrored.copy(id, Some(150)), None);
        assert_eq!(mirrored.stored(id), Some(150));
    }
}

#[test]
fn retention_starts_after_the_switch() {
    let mut mirrored = Mirrored::new();
    mirrored.fixture.bench.shorten_retention();
    mirrored.copy(CLASSIC, Some(10));
    mirrored.fixture.bench.pass(Duration::from_secs(60));
    mirrored.act(MirrorAction::Failover);
    mirrored.fixture.bench.pass(Duration::from_secs(1));
    mirrored.fixture.bench.assert_retention_starts(CLASSIC, TOPIC);
}

#[test]
fn a_member_without_an_offset_waits_through_held_offsets_for_the_copied_one() {
    let mut mirrored = Mirrored::new();
    mirrored.fixture.bench.stable(CLASSIC, 1);
    assert_eq!(mirrored.fetch(CLASSIC), None);
    let (scope, mut offsets) = mirrored.request(CLASSIC, Some(40));
    offsets.held = std::mem::take(&mut offsets.groups);
    assert!(matches!(mirrored.send(&(scope, offsets)), ShardResult::Stored { conflicts, .. } if conflicts.is_empty()));
    assert_eq!((mirrored.fixture.bench.fetch(CLASSIC, TOPIC, 0), mirrored.fetch(CLASSIC)), (0, None));
    assert_eq!(mirrored.copy(CLASSIC, Some(40)), None);
    assert_eq!(mirrored.fetch(CLASSIC), Some(40));
    assert_eq!(mirrored.copy(CLASSIC, Some(50)), Some(Conflict::Members));
}

#[test]
fn a_group_that_finds_a_placeholder_or_an_adopted_offset_waits_for_the_copied_one() {
    for (id, is_held) in [(CLASSIC, true), (CLASSIC, false), (SELECTED_QUEUE, true), (SELECTED_QUEUE, false)] {
        let start = |mirrored: &mut Mirrored| if id == CLASSIC { mirrored.fetch(id) } else { mirrored.start_queue() };
        let mut mirrored = Mirrored::before_adoption();
        if id == CLASSIC {
            mirrored.consume(id, 100);
        }
        assert_eq!(start(&mut mirrored), Some(100));
        mirrored.adopt(None);
        if is_held {
            assert_eq!(mirrored.hold(id, 40, 0), None);
        }
        mirrored.fixture.bench.fail_over(true);
        assert_eq!(start(&mut mirrored), None, "{id} {is_held}");
        assert_eq!(mirrored.copy(id, Some(40)), None);
        assert_eq!(start(&mut mirrored), Some(40), "{id} {is_held}");
    }
}

#[test]
fn a_placeholder_is_replaced_under_a_member_that_has_not_fetched_it() {
    let mut mirrored = Mirrored::new();
    mirrored.hold(CLASSIC, 40, 0);
    mirrored.fixture.bench.stable(CLASSIC, 1);
    assert_eq!(mirrored.copy(CLASSIC, Some(40)), None);
    assert_eq!(mirrored.fetch(CLASSIC), Some(40));
}

#[test]
fn a_placeholder_begins_another_wait_and_is_used_after_a_failover() {
    let mut mirrored = Mirrored::new();
    for fetched in [None, None, Some(-1)] {
        assert_eq!(mirrored.fetch(CLASSIC), fetched);
        mirrored.copy(CLASSIC, None);
    }
    mirrored.hold(CLASSIC, 40, 7);
    assert_eq!(mirrored.fetch(CLASSIC), None);
    mirrored.act(MirrorAction::Failover);
    assert_eq!(mirrored.fetch(CLASSIC), Some(7));
}

#[test]
fn only_a_later_complete_read_shows_that_a_group_has_no_offset() {
    let mut mirrored = Mirrored::new();
    for _ in 0..2 {
        assert_eq!(mirrored.fetch(CLASSIC), None);
        for (is_complete, fetched) in [(true, None), (false, None), (true, Some(-1))] {
            let mut request = mirrored.request(CLASSIC, None);
            request.1.groups[0].is_complete = is_complete;
            let ShardResult::Stored { omitted, .. } = mirrored.send(&request) else { panic!() };
            assert_eq!((mirrored.fetch(CLASSIC), omitted.is_empty()), (fetched, fetched.is_some()));
        }
        // The result expires, because the group may commit on the source later.
        mirrored.fixture.bench.pass(Duration::from_secs(60));
        mirrored.copy(CLASSIC, None);
    }
}

#[test]
fn a_member_that_was_given_no_offset_gets_no_copy() {
    let mut mirrored = Mirrored::new();
    mirrored.fixture.bench.stable(CLASSIC, 1);
    for fetched in [None, None, Some(-1)] {
        assert_eq!(mirrored.fetch(CLASSIC), fetched);
        mirrored.copy(CLASSIC, None);
    }
    assert!(matches!(mirrored.copy(CLASSIC, Some(20)), Some(Conflict::Refused(_))));
}

#[test]
fn a_failover_or_a_local_commit_ends_the_wait_and_other_groups_have_none() {
    for fails_over in [true, false] {
        let mut mirrored = Mirrored::new();
        assert_eq!([CLASSIC, "unselected"].map(|id| mirrored.fetch(id)), [None, Some(-1)]);
        if fails_over {
            mirrored.act(MirrorAction::Failover)
        } else {
            mirrored.consume(CLASSIC, 7)
        }
        assert_eq!(mirrored.fetch(CLASSIC), Some(if fails_over { -1 } else { 7 }));
    }
}

#[test]
fn a_queue_waits_through_held_offsets_for_the_copied_one_or_for_a_later_read_without_one() {
    let mut mirrored = Mirrored::new();
    assert_eq!(mirrored.start_queue(), None);
    let (scope, mut offsets) = mirrored.request(SELECTED_QUEUE, Some(40));
    offsets.held = std::mem::take(&mut offsets.groups);
    mirrored.send(&(scope, offsets));
    assert_eq!(mirrored.start_queue(), None);
    assert_eq!(mirrored.copy(SELECTED_QUEUE, Some(40)), None);
    assert_eq!(mirrored.start_queue(), Some(40));

    let mut mirrored = Mirrored::new();
    for start in [None, None, Some(100)] {
        assert_eq!(mirrored.start_queue(), start);
        mirrored.copy(SELECTED_QUEUE, None);
    }
}
