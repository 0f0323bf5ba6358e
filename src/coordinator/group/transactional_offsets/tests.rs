//! Tests TxnOffsetCommit and its markers in the group coordinator, on an in-memory log.

use super::*;
use crate::group::{FetchTopic, FetchingMember, GroupConfig, OffsetFetchRequest, bench};
use crate::{AppendError, CoordinatorLog, MemoryLog};
use futures_util::FutureExt;
use futures_util::future::join;
use rookery_base::clock;
use rookery_base::state_budget::{StateBudget, StateKind};
use rookery_raft::ids::TopicId;
use rookery_testing::scenario::Scenario;
use std::pin::pin;
use std::time::Duration;

const UNSTABLE: Result<i64, ErrorCode> = Err(ErrorCode::UnstableOffsetCommit);

struct Fixture {
    log: Arc<MemoryLog>,
    groups: GroupCoordinator<MemoryLog>,
    budget: StateBudget,
    uses_transactions: bool,
}

fn offset(offset: i64) -> OffsetCommitRequest {
    bench::commit("g", -1, "", "t", offset)
}

/// On the paused clock, returns once all other tasks are idle.
async fn settle() {
    tokio::time::sleep(Duration::from_millis(100)).await;
}

impl Fixture {
    async fn new() -> Self {
        let budget = StateBudget::new(StateKind::Groups, 64 << 10);
        let groups = GroupCoordinator::new(GroupConfig::default(), Default::default(), || 0, budget.clone());
        groups.runtime.set_partition_count(Some(1));
        let fixture = Self { log: Arc::default(), groups, budget, uses_transactions: false };
        fixture.elect(1).await;
        fixture
    }

    async fn elect(&self, epoch: i32) {
        self.log.lead(0, LeaderEpoch(epoch));
        self.groups.elected(&self.log, 0, LeaderEpoch(epoch));
        settle().await;
    }

    fn append(&self) -> DirectAppend {
        let log = self.log.clone();
        Box::new(move |batch, epoch| Ok(log.append(0, epoch, batch).now_or_never().unwrap().unwrap()))
    }

    /// A TxnOffsetCommit of `producer_id`.
    async fn send(&self, producer_id: i64, offsets: OffsetCommitRequest) -> Result<(), ErrorCode> {
        self.send_through(producer_id, offsets, self.append()).await
    }

    async fn send_through(
        &self,
        producer_id: i64,
        offsets: OffsetCommitRequest,
        append: DirectAppend,
    ) -> Result<(), ErrorCode> {
        let commit =
            TransactionalCommit { producer_id, producer_epoch: 0, api_version: 5, client_host: "".into(), offsets };
        let errors = self.groups.runtime.write_directly(0, offsets_write(commit, append)).await?;
        errors[0].1[0].1.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Writes the producer's commit or abort marker.
    async fn end(&self, producer_id: i64, commit: bool) {
        let write = marker_write(move || TransactionMarker::new(producer_id, 0, 0, commit), self.append());
        self.groups.runtime.write_directly(0, write).await.unwrap();
    }

    async fn fetch(&self, require_stable: bool) -> Result<i64, ErrorCode> {
        let topics = Some(vec![FetchTopic { name: "t".into(), topic_id: TopicId::NONE, partitions: vec![0] }]);
        let request = OffsetFetchRequest { group_id: "g".into(), topics, require_stable };
        let found = self
            .groups
            .offset_fetch(request, FetchingMember { id: None, epoch: -1, consumer: None }, self.uses_transactions)
            .await?;
        if found.unstable.is_empty() { Ok(found.topics[0].partitions[0].offset) } else { UNSTABLE }
    }
}

#[tokio::test(start_paused = true)]
async fn an_offset_is_unstable_until_its_marker_also_after_a_failover() {
    for (commit, expected) in [(true, 2), (false, 1)] {
        let f = Fixture::new().await;
        f.groups.offset_commit(offset(1), 9).await.unwrap();
        let usage = f.budget.usage();
        f.send(7, offset(2)).await.unwrap();
        for epoch in [2, 3] {
            assert_eq!((f.fetch(false).await, f.fetch(true).await), (Ok(1), UNSTABLE));
            assert!(f.budget.usage().bytes > usage.bytes);
            f.elect(epoch).await;
        }
        f.end(7, commit).await;
        assert_eq!((f.fetch(false).await, f.fetch(true).await), (Ok(expected), Ok(expected)));
        assert_eq!(f.budget.usage(), usage);
    }
}

#[tokio::test(start_paused = true)]
async fn a_marker_is_neither_acknowledged_nor_visible_before_it_is_replicated() {
    for (commit, expected) in [(true, 2), (false, -1)] {
        let f = Fixture::new().await;
        f.send(7, offset(2)).await.unwrap();
        f.log.hold_high_watermark(0, true);
        let mut marker = pin!(f.end(7, commit));
        let mut stable = pin!(f.fetch(true));
        assert!(tokio::time::timeout(Duration::from_secs(1), &mut marker).await.is_err());
        assert!(tokio::time::timeout(Duration::from_secs(1), &mut stable).await.is_err());
        assert_eq!(f.fetch(false).await, Ok(-1));
        f.log.hold_high_watermark(0, false);
        assert_eq!(join(marker, stable).await.1, Ok(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_commit_changes_nothing() {
    let f = Fixture::new().await;
    let fenced: DirectAppend = Box::new(|_, _| Err(DirectAppendError::Refused(ErrorCode::InvalidProducerEpoch)));
    assert_eq!(f.send_through(7, offset(2), fenced).await, Err(ErrorCode::InvalidProducerEpoch));
    assert_eq!(f.send(7, bench::commit("g", 3, "m", "t", 2)).await, Err(ErrorCode::GroupIdNotFound));
    assert_eq!(f.send(7, bench::commit(&"g".repeat(40_000), -1, "", "t", 2)).await, Err(ErrorCode::InvalidRequest));
    let mut large = offset(2);
    large.topics[0].partitions[0].metadata = "m".repeat(5_000).into();
    assert_eq!(f.send(7, large).await, Err(ErrorCode::OffsetMetadataTooLarge));
    assert_eq!((f.fetch(true).await, f.budget.usage().bytes), (Ok(-1), 0));
    assert_eq!(f.log.bounds(0, LeaderEpoch(1)).await.unwrap().end, 0);
}

#[tokio::test(start_paused = true)]
async fn an_append_with_an_unknown_outcome_reloads_the_shard() {
    let f = Fixture::new().await;
    let append = f.append();
    let lost: DirectAppend =
        Box::new(|batch, epoch| append(batch, epoch).and(Err(DirectAppendError::Failed("disk".into()))));
    assert_eq!(f.send_through(7, offset(2), lost).await, Err(ErrorCode::NotCoordinator));
    settle().await;
    assert_eq!(f.fetch(true).await, UNSTABLE);
}

#[tokio::test(start_paused = true)]
async fn a_transactional_commit_never_overtakes_an_earlier_plain_one() {
    let f = Fixture::new().await;
    f.log.fail_next_append(0, AppendError::Refused("too few replicas".into()));
    let (plain, blocked) = join(f.groups.offset_commit(offset(1), 9), f.send(7, offset(2))).await;
    assert_eq!((plain.is_ok(), blocked), (true, Err(ErrorCode::CoordinatorNotAvailable)));
    let (plain, queued) = join(f.groups.offset_commit(offset(3), 9), f.send(7, offset(4))).await;
    assert_eq!((plain.is_ok(), queued), (true, Ok(())));
    f.end(7, true).await;
    f.elect(2).await;
    assert_eq!(f.fetch(true).await, Ok(4));
}

#[tokio::test(start_paused = true)]
async fn the_member_and_generation_are_checked_if_the_request_names_them() {
    let f = Fixture::new().await;
    let member = f.groups.join_group(bench::join_static("g", "instance")).await;
    let commit = |generation, member: &str| bench::commit("g", generation, member, "t", 2);
    assert_eq!(f.send(7, commit(0, &member.member_id)).await, Err(ErrorCode::IllegalGeneration));
    assert_eq!(f.send(7, commit(1, "other")).await, Err(ErrorCode::UnknownMemberId));
    let replaced = OffsetCommitRequest { group_instance_id: Some("instance".into()), ..commit(1, "other") };
    assert_eq!(f.send(7, replaced).await, Err(ErrorCode::FencedInstanceId));
    assert_eq!(f.fetch(true).await, Ok(-1));
    assert_eq!(f.send(7, commit(1, &member.member_id)).await, Ok(()), "also before SyncGroup");
    assert_eq!(f.send(7, offset(3)).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_commit_marker_does_not_revive_the_offset_of_a_deleted_group_or_topic() {
    for deletes_group in [true, false] {
        let f = Fixture::new().await;
        f.send(7, offset(2)).await.unwrap();
        if deletes_group {
            assert_eq!(f.groups.delete_groups(vec!["g".into()]).await[0].1, None);
        } else {
            let without_topics = Scenario::with_brokers(1).image;
            f.groups.runtime.set_image(&without_topics);
            settle().await;
        }
        f.end(7, true).await;
        assert_eq!(f.fetch(true).await, Ok(-1));
        f.elect(2).await;
        assert_eq!(f.fetch(true).await, Ok(-1));
    }
}

#[tokio::test(start_paused = true)]
async fn neither_a_group_nor_an_offset_expires_while_an_offset_is_pending() {
    let f = Fixture::new().await;
    f.groups.offset_commit(offset(1), 9).await.unwrap();
    f.send(7, offset(2)).await.unwrap();
    f.send(7, bench::commit("only pending", -1, "", "t", 2)).await.unwrap();
    clock::SIMULATED_UNIX_MS.set(Some(i64::MAX / 2));
    let retention_pass = || tokio::time::sleep(GroupConfig::default().offsets_retention_check_interval);
    retention_pass().await;
    assert_eq!((f.fetch(false).await, f.budget.usage().entries), (Ok(1), 2));
    f.end(7, false).await;
    retention_pass().await;
    assert_eq!((f.fetch(false).await, f.budget.usage().entries), (Ok(-1), 0));
    clock::SIMULATED_UNIX_MS.set(None);
}

#[tokio::test(start_paused = true)]
async fn at_the_memory_limit_only_existing_offsets_can_be_committed() {
    let f = Fixture::new().await;
    f.groups.offset_commit(offset(1), 9).await.unwrap();
    let mut last = Ok(());
    for topic in 0..300 {
        last = f.send(8, bench::commit("g", -1, "", &format!("new{topic}"), 1)).await;
    }
    assert_eq!(last, Err(ErrorCode::InvalidCommitOffsetSize));
    assert_eq!(f.send(7, offset(2)).await, Ok(()));
    let before = f.budget.usage().bytes;
    f.end(8, true).await;
    assert!(f.budget.usage().bytes < before, "a marker cannot be refused, so it must not add memory");
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_followers_serves_no_stable_offset_despite_its_lease() {
    let mut f = Fixture::new().await;
    f.groups.offset_commit(offset(1), 9).await.unwrap();
    let usage = f.budget.usage();
    f.log.hold_high_watermark(0, true);
    assert_eq!(f.fetch(true).await, Ok(1), "the lease is enough in a cluster without transactions");
    f.uses_transactions = true;
    assert_eq!((f.fetch(false).await, f.fetch(true).await), (Ok(1), Err(ErrorCode::NotCoordinator)));
    f.log.hold_high_watermark(0, false);
    f.elect(2).await;
    assert_eq!((f.fetch(true).await, f.budget.usage()), (Ok(1), usage));
}

#[tokio::test(start_paused = true)]
async fn after_a_failover_only_offsets_above_the_high_watermark_are_withheld() {
    const WITHHELD: Result<i64, ErrorCode> = Err(ErrorCode::CoordinatorLoadInProgress);
    let f = Fixture::new().await;
    for (group, topic, offset) in [("idle", "t", 3), ("g", "old", 4), ("g", "t", 1), ("g", "t", 2)] {
        f.groups.offset_commit(bench::commit(group, -1, "", topic, offset), 9).await.unwrap();
    }
    f.log.lead_behind(0, LeaderEpoch(2), 3);
    f.groups.elected(&f.log, 0, LeaderEpoch(2));
    settle().await;
    let fetch = async |group: &str, topic: Option<&str>, require_stable| {
        let topics =
            topic.map(|name| vec![FetchTopic { name: name.into(), topic_id: TopicId::NONE, partitions: vec![0] }]);
        let request = OffsetFetchRequest { group_id: group.into(), topics, require_stable };
        let found = f.groups.offset_fetch(request, FetchingMember { id: None, epoch: -1, consumer: None }, false).await;
        found.map(|found| found.topics[0].partitions[0].offset)
    };
    assert_eq!((fetch("idle", None, false).await, f.fetch(false).await), (Ok(3), WITHHELD));

    f.log.set_below_min_isr(0, true);
    let began = tokio::time::Instant::now();
    for require_stable in [false, true] {
        assert_eq!(fetch("idle", None, require_stable).await, Ok(3));
        assert_eq!(fetch("g", Some("old"), require_stable).await, Ok(4));
        assert_eq!(fetch("g", Some("t"), require_stable).await, WITHHELD);
        assert_eq!(fetch("g", None, require_stable).await, WITHHELD);
    }
    assert_eq!(f.groups.summaries(0, None).await.map(|groups| groups.len()), Ok(2));
    let described = f.groups.describe_consumer_group("idle").await;
    assert_eq!(described.unwrap_err().code, ErrorCode::GroupIdNotFound);
    assert_eq!(began.elapsed(), Duration::ZERO, "nothing waits for a commit that cannot happen");

    f.log.set_below_min_isr(0, false);
    f.log.hold_high_watermark(0, false);
    assert_eq!(f.fetch(false).await, Ok(2));
}
