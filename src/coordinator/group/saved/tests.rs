//! Tests how group offsets are captured from one shard for a restore point and imported into
//! another. Only partition 0 of `a` has records in the tiered storage bucket. A *queue* is a share
//! group.

use super::*;
use crate::MemoryLog;
use crate::group::bench::{self, Bench};
use crate::group::modern::fixture::Fixture;
use crate::group::share::{LoadState, LoadedState, SharePartitionKey, StateEnd, StateRange, WriteState};
use crate::group::{GroupConfig, GroupRequest};
use rookery_base::mutation::{Mutation, plant};
use rookery_base::state_budget::{StateBudget, StateKind};
use rookery_protocol::error::ErrorCode;
use rookery_raft::delta::MetadataDelta;
use rookery_raft::ids::{LeaderEpoch, MetadataOffset, TopicIdPartition};
use rookery_raft::record::{ConfigResource, MetadataRecord};
use rookery_raft::tiering::{BucketClaim, REMOTE_STORAGE_ENABLE, RemotePointer, TieringRecord};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const POINT: &str = "point";

fn source() -> Bench {
    let mut fixture = Fixture::new(&[]);
    let resource = ConfigResource::topic("a");
    let value = Some("true".into());
    fixture.publish(&[MetadataRecord::Config { resource, name: REMOTE_STORAGE_ENABLE.into(), value }]);
    fixture.bench
}

fn partition(bench: &Bench) -> TopicIdPartition {
    TopicIdPartition { topic_id: bench.image.topics.id_of("a").unwrap(), partition: 0 }
}

/// An empty shard that awaits its import. The uploaded records end at the offset `end`.
fn target(source: &Bench, end: i64) -> Bench {
    let claim = BucketClaim { pending_groups: Some(POINT.into()), ..Default::default() };
    let pointer = RemotePointer { end, last_epoch: LeaderEpoch(3), ..Default::default() };
    let mut delta = MetadataDelta::new(source.image.clone());
    for record in [TieringRecord::Claim(claim), TieringRecord::Pointer { id: partition(source), pointer }] {
        delta.replay(MetadataOffset(source.image.offset.0 + 1), &MetadataRecord::Tiering(record)).unwrap();
    }
    let mut target = Fixture::new(&[]).bench;
    target.set_image(&Arc::new(delta.apply()));
    target
}

fn commit_request(bench: &Bench, group: &str, offset: i64) -> crate::group::OffsetCommitRequest {
    let mut request = bench::commit(group, -1, "", "a", offset);
    request.topics[0].topic_id = partition(bench).topic_id;
    request
}

fn commit(bench: &mut Bench, group: &str, offset: i64) {
    let request = commit_request(bench, group, offset);
    bench.commit_offsets(request).unwrap();
}

fn capture(bench: &Bench) -> Vec<SavedPage> {
    let shard = bench.event_loop.shard();
    let first = shard.capture(Cursor::default());
    let pages = std::iter::successors(Some(first), |last| last.next.clone().map(|from| shard.capture(from)));
    pages.map(|captured| captured.page).collect()
}

fn import(bench: &mut Bench, pages: &[SavedPage]) -> Result<(), CoordinatorError> {
    for mut page in pages.iter().cloned() {
        page.clamp(&bench.image);
        bench.call(move |shard, now, out| shard.import(now, POINT, page, out))?;
        bench.check_counts();
    }
    Ok(())
}

fn queue_key(bench: &Bench) -> SharePartitionKey {
    SharePartitionKey { group_id: "q".into(), partition: partition(bench) }
}

fn load(bench: &mut Bench) -> LoadedState {
    let initial = Some(StateEnd { offset: 0, epoch: None });
    let load = LoadState { key: queue_key(bench), leader_epoch: LeaderEpoch(3), initial, create_group: true };
    bench.call(move |shard, now, out| shard.load_share_state(now, &load, out)).unwrap()
}

#[test]
fn offsets_are_paged_and_their_retention_restarts() {
    let mut source = source();
    for group in 0..20 {
        commit(&mut source, &format!("{group:020000}"), group);
    }
    commit(&mut source, "g", 5);
    let pages = capture(&source);
    assert_eq!((pages.len(), pages.iter().map(SavedPage::offset_count).sum::<usize>()), (2, 21));
    let mut target = target(&source, 100);
    target.pass(Duration::from_secs(60));
    target.shorten_retention();
    import(&mut target, &pages).unwrap();
    assert_eq!(capture(&target), pages);
    target.assert_retention_starts("g", "a");
}

#[test]
fn a_large_queue_is_paged_clamped_and_imported_once() {
    let mut source = source();
    let token = load(&mut source).token;
    let changes = (0..300_000).step_by(2).map(|first| StateRange { first, last: first, state: None }).collect();
    let end = StateEnd { offset: 300_000, epoch: Some(LeaderEpoch(3)) };
    let write = WriteState { key: queue_key(&source), token, sequence: 1, end, changes };
    source.call(move |shard, now, out| shard.write_share_state(now, &write, out)).unwrap();
    let pages = capture(&source);
    assert!(pages.len() > 1);
    for (offset, epoch) in [(300_000, end.epoch), (299_000, None), (10, None), (0, None)] {
        let mut target = target(&source, offset);
        import(&mut target, &pages).unwrap();
        target.fail_over(false);
        let written = target.log_end();
        import(&mut target, &pages).unwrap();
        assert_eq!(target.log_end(), written);
        let loaded = load(&mut target);
        assert_eq!(loaded.end, StateEnd { offset, epoch });
        assert!(loaded.unfinished.ranges().flat_map(|range| range.first..=range.last).eq((1..offset).step_by(2)));
    }
}

#[test]
fn positions_are_clamped_to_the_remote_end() {
    let mut source = source();
    commit(&mut source, "g", 50);
    let restored = |partition, leader_epoch, end| {
        let mut page = capture(&source).remove(0);
        page.offsets[0].partitions[0].partition = partition;
        page.offsets[0].partitions[0].leader_epoch = leader_epoch;
        page.clamp(&target(&source, end).image);
        let saved = &page.offsets[0].partitions[0];
        (saved.offset, saved.leader_epoch)
    };
    assert_eq!(restored(0, 3, 50), (50, 3));
    assert_eq!(restored(0, 4, 50), (50, -1));
    assert_eq!(restored(0, 3, 40), (40, -1));
    assert_eq!(restored(1, 3, 50), (0, -1));
    let _planted = plant(Mutation::RestoreOffsetsAboveTheEnd);
    assert_eq!(restored(0, 3, 40), (50, 3));
}

#[test]
fn a_delayed_import_is_refused() {
    let mut bench = source();
    commit(&mut bench, "g", 5);
    let pages = capture(&bench);
    bench.request(GroupRequest::DeleteGroups(vec!["g".into()])).unwrap();
    assert_eq!(import(&mut bench, &pages), Err(CoordinatorError::InvalidRequest));
    assert_eq!(bench.fetch("g", "a", 0), -1);
    let _planted = plant(Mutation::ImportGroupsLate);
    assert_eq!(import(&mut bench, &pages), Ok(()));
}

async fn coordinator(image: &Arc<MetadataImage>) -> (GroupCoordinator<MemoryLog>, Arc<MemoryLog>) {
    let log = Arc::new(MemoryLog::new());
    log.lead(0, LeaderEpoch(1));
    let coordinator = GroupCoordinator::new(
        GroupConfig::default(),
        Default::default(),
        || 1,
        StateBudget::unlimited(StateKind::Groups),
    );
    coordinator.runtime.set_partition_count(Some(1));
    coordinator.runtime.set_image(image);
    coordinator.elected(&log, 0, LeaderEpoch(1));
    while coordinator.runtime.import(0, |_, _, _| ()).await.is_err() {
        sleep(Duration::from_millis(1)).await;
    }
    (coordinator, log)
}

#[tokio::test(start_paused = true)]
async fn clients_wait_for_the_import() {
    let source = source();
    let (coordinator, _log) = coordinator(&target(&source, 100).image).await;
    let commit = || coordinator.offset_commit(commit_request(&source, "g", 5), 9);
    assert_eq!(commit().await, Err(ErrorCode::CoordinatorLoadInProgress));
    assert_eq!(coordinator.import_groups(0, POINT.into(), SavedPage::default()).await, Ok(()));
    let planted = plant(Mutation::ServeGroupsBeforeImport);
    assert!(commit().await.is_ok());
    drop(planted);
    coordinator.runtime.set_image(&source.image);
    assert!(commit().await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_capture_waits_for_the_commit() {
    let source = source();
    let (coordinator, log) = coordinator(&source.image).await;
    let wait = Duration::from_millis(100);
    log.hold_high_watermark(0, true);
    assert!(timeout(wait, coordinator.offset_commit(commit_request(&source, "g", 5), 9)).await.is_err());
    assert!(timeout(wait, coordinator.capture_groups(0, Cursor::default())).await.is_err());
    let _planted = plant(Mutation::CaptureUncommittedOffsets);
    assert_eq!(coordinator.capture_groups(0, Cursor::default()).await.unwrap().page.offset_count(), 1);
}

#[test]
fn a_page_keeps_its_bytes() {
    let bytes = b"\x92\x91\x93\xa1g\xc4\x10ABCDEFGHIJKLMNOP\x91\x96\x01\x02\x03\xa1m\x04\xff\
                  \x91\x94\xa1q\xc4\x10ABCDEFGHIJKLMNOP\x05\x91\x95\x06\x07\x92\x08\x09\xc4\x02\x01\x0e\xfe";
    let page: SavedPage = rmp_serde::from_slice(bytes).unwrap();
    let metadata = "m".into();
    let offset = SavedOffset { partition: 1, offset: 2, leader_epoch: 3, metadata, retention_ms: Some(4), origin: -1 };
    assert_eq!(page.offsets[0].partitions, [offset]);
    let unfinished = [StateRange { first: 7, last: 7, state: Some(Default::default()) }].into_iter().collect();
    let end = StateEnd { offset: 8, epoch: Some(LeaderEpoch(9)) };
    assert_eq!(page.queues[0].spans, [SavedSpan { partition: 6, start: 7, end, unfinished, origin: -2 }]);
    assert_eq!(rmp_serde::to_vec(&page).unwrap(), bytes);
}
