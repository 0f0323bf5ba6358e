//! Tests how a restored log adopts its uploaded segments from a bucket that also has the records of
//! an abandoned history. All records have one leader epoch.

use super::*;
use rookery_protocol::batch::{RecordBatchHeader, TransactionMarker};
use rookery_replica::testing::transactional_batch;

impl Fixture {
    /// A restored log, with a pointer to all of `timestamps` whose objects are gone.
    async fn restored(timestamps: &[i64], local_start: i64) -> Self {
        let mut f = Self::new();
        f.upload(timestamps).await.unwrap();
        f.log.advance_local_start(local_start, Default::default()).unwrap();
        f.empty_bucket().await;
        f
    }

    async fn empty_bucket(&self) {
        for key in self.faults.keys().await {
            self.faults.remove(&key).await;
        }
    }

    /// An empty log that uploads to the same folder, with later generations.
    fn other_history(&self) -> Self {
        let mut other = Self::new();
        other.transfer.bucket = self.faults.bucket();
        let manifest = ObjectId { generation: 10, unique: 0 };
        other.pointer = Some(RemotePointer { manifest, ..RemotePointer::default() });
        other
    }

    async fn remote_timestamps(&self) -> Vec<i64> {
        let mut found = Vec::new();
        for entry in self.segments().await {
            let batches = segment::read(&self.transfer.bucket, P, &entry).await.unwrap().batches;
            found.extend(batches.iter().map(|batch| RecordBatchHeader::parse(batch).unwrap().max_timestamp));
        }
        found
    }

    fn append_batches(&self, batches: &[bytes::Bytes]) {
        let options = LeaderAppend {
            leader_epoch: LeaderEpoch(0),
            timestamp_type: TimestampType::CreateTime,
            origin: AppendOrigin::Coordinator,
            now_ms: NOW_MS,
        };
        for batch in batches {
            self.log.append_as_leader(batch.clone(), options).unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_shared_records_are_adopted_and_the_abandoned_ones_are_not() {
    for (local_start, has_pointer) in [(1, true), (3, true), (2, false), (3, false)] {
        for new in [&[][..], &[70, 80, 90]] {
            let mut f = Fixture::restored(&[1, 2, 3], local_start).await;
            f.pointer = f.pointer.filter(|_| has_pointer);
            f.other_history().upload(&[1, 2, 3, 4, 5]).await.unwrap();
            assert!(f.upload(new).await.unwrap().manifest.generation > 11);
            assert_eq!(f.remote_timestamps().await, [&[1, 2, 3], new].concat(), "{local_start} {has_pointer}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_history_that_parted_earlier_is_refused_even_if_it_is_the_only_or_newest_one() {
    for local_start in [2, 3] {
        for foreign in [[1, 5, 6, 7], [1, 50, 60, 70]] {
            let mut f = Fixture::restored(&[1, 20, 30], local_start).await;
            let mut other = f.other_history();
            other.upload(&foreign).await.unwrap();
            other.upload(&[80]).await.unwrap();
            assert!(f.upload(&[90]).await.is_err(), "{local_start} {foreign:?}");
            f.other_history().upload(&[1, 20, 30, 40]).await.unwrap();
            f.upload(&[]).await.unwrap();
            assert_eq!(f.remote_timestamps().await, [1, 20, 30, 90]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_pointer_two_histories_need_a_local_batch_or_a_producer() {
    let own = [batch(&[1]), batch(&[2]), batch(&[3])];
    let mut with_producer = own.clone();
    with_producer[2] = rookery_replica::testing::batches::batch(7, 0, 0);
    for (batches, local_start, is_known) in [(&own, 2, true), (&own, 3, false), (&with_producer, 3, true)] {
        let mut f = Fixture::new();
        f.append_batches(batches);
        f.upload(&[]).await.unwrap();
        f.log.advance_local_start(local_start, Default::default()).unwrap();
        f.other_history().upload(&[1, 20, 30]).await.unwrap();
        f.pointer = None;
        match f.upload(&[]).await {
            Ok(_) => assert!(is_known && f.remote_timestamps().await[..2] == [1, 2]),
            Err(error) => assert!(!is_known && error.to_string().contains("several histories"), "{error}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_log_start_passes_only_records_that_have_left_the_bucket() {
    for (deleted_before, is_swept, expected) in [(2, false, 0), (2, true, 2), (6, false, 0), (6, true, 3)] {
        let mut f = Fixture::restored(&[1, 2, 3, 4], 3).await;
        let mut other = f.other_history();
        let first = other.upload(&[1, 2, 3, 4, 5, 6, 7]).await.unwrap();
        let segments = other.segments().await;
        other.log.advance_log_start(deleted_before, Default::default()).unwrap();
        other.upload(&[]).await.unwrap();
        if is_swept {
            f.remove(first.manifest, ObjectKind::Manifest).await;
            for entry in segments.iter().filter(|entry| entry.end <= deleted_before) {
                f.remove(entry.id, ObjectKind::Segment).await;
            }
        }
        assert_eq!(f.upload(&[]).await.unwrap().log_start, expected);
        assert_eq!(f.readable().await, Vec::from_iter(expected..4));
    }
}

#[tokio::test(start_paused = true)]
async fn one_lost_segment_does_not_cost_the_others() {
    let mut f = Fixture::restored(&[1, 2, 3, 4, 5], 5).await;
    let mut other = f.other_history();
    other.upload(&[1, 2, 3, 4, 5, 6]).await.unwrap();
    f.remove(other.segments().await[1].id, ObjectKind::Segment).await;
    f.upload(&[]).await.unwrap();
    assert_eq!(f.readable().await, [0, 1, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_cut_keeps_the_outcomes_of_the_transactions_that_cross_it() {
    let marker = |id, committed| TransactionMarker::new(id, 0, 0, committed).to_batch(NOW_MS).into_bytes();
    let data = |id| transactional_batch(id, 0, 0);
    let mut f = Fixture::new();
    f.append_batches(&[data(1), data(2), data(3), data(4)]);
    f.append_batches(&[marker(1, false), marker(2, true), marker(3, false), marker(4, false)]);
    f.upload(&[]).await.unwrap();
    f.log.advance_local_start(3, Default::default()).unwrap();
    f.pointer = None;
    f.upload(&[]).await.unwrap();
    let cut = segment::read(&f.transfer.bucket, P, &f.segments().await[1]).await.unwrap();
    assert_eq!(cut.offsets, 2..3);

    let rebuilt = Fixture::new();
    rebuilt.log.restart_at(0, &cut.checkpoint, rebuilt.log.end()).unwrap();
    rebuilt.log.append_recorded_markers(&cut.checkpoint, &[], LeaderEpoch(1), NOW_MS).unwrap();
    rebuilt.store.commit();
    assert_eq!(rebuilt.log.offsets().log_end, 6);
    for aborted in [cut.aborted, rebuilt.log.aborted_transactions(3..6).unwrap()] {
        assert_eq!(Vec::from_iter(aborted.iter().map(|entry| entry.producer_id)), [1, 3]);
    }
}
