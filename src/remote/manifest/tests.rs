//! Tests the manifest of a tiered partition: its format, its tree of pages, and its copies.

use super::*;
use crate::segment;
use crate::segment::tests::{PARTITION, range};
use crate::testing::FaultyBucket;

/// Segment `n` has ten offsets, 100 bytes and the timestamp `n`.
fn entry(n: i64) -> SegmentEntry {
    let id = ObjectId { generation: 1, unique: n as u64 };
    SegmentEntry { id, start: n * 10, end: n * 10 + 10, max_timestamp: n, bytes: 100, ..SegmentEntry::default() }
}

#[test]
fn roots_and_pages_have_their_documented_bytes_and_damage_is_detected() {
    let entries: &[u8] = b"\x91\x99\x92\x01\x02\x14\x1e\0\x02\x64\0\x92\0\0\x92\0\0";
    let (summary, page) = format::encode_page(ObjectId::default(), &[entry(2)]);
    assert_eq!(page, [b"RPG\x01".as_slice(), entries].concat());
    assert!(format::decode_page(&summary, &format::encode_page(summary.id, &[entry(3)]).1).is_err());
    let root = Root { log_start: 21, end: 30, last_epoch: LeaderEpoch(0), entries: vec![entry(2)] };
    let stored = root.encode("key");
    assert_eq!(stored.slice(..stored.len() - 4), [b"RMF\x01\x94\x15\x1e\0".as_slice(), entries].concat());
    assert_eq!(Root::decode("key", &stored).unwrap(), root);
    assert!(Root::decode("other", &stored).is_err());
    assert!((0..stored.len()).all(|length| Root::decode("key", &stored[..length]).is_err()));
    for numbers in [vec![], vec![0, 2], vec![1, 2], vec![0, 1]] {
        let with_hole = Root { log_start: 0, entries: numbers.into_iter().map(entry).collect(), ..root };
        assert!(Root::decode("key", &with_hole.encode("key")).is_err(), "{with_hole:?}");
    }
}

#[test]
fn a_change_that_leaves_a_hole_or_loses_offsets_is_refused() {
    let mut manifest = Manifest::new(PARTITION, 5);
    for (n, is_ok) in [(1, false), (0, true), (2, false), (1, true), (1, false), (2, true)] {
        assert_eq!(manifest.append(entry(n)).is_ok(), is_ok, "{n}");
    }
    for (start, end, is_ok) in [(10, 20, false), (15, 30, false), (10, 35, true)] {
        assert_eq!(manifest.replace_tail(SegmentEntry { start, end, ..entry(9) }).is_ok(), is_ok, "{start}");
    }
    assert_eq!((manifest.recent().len(), manifest.end(), manifest.bytes()), (2, 35, 200));
}

#[tokio::test]
async fn the_root_stays_small_through_appends_and_trims() {
    const COUNT: i64 = 30_000;
    let bucket = FaultyBucket::new(1).bucket();
    let mut manifest = Manifest::new(PARTITION, 0);
    for n in 0..COUNT {
        manifest.append(entry(n)).unwrap();
        if n % 500 == 499 {
            manifest.write(&bucket, 2).await.unwrap();
        }
    }
    assert_eq!(manifest.root.entries[1].level, 2);
    let listed = bucket.list(&keys::folder(PARTITION)).await.unwrap();
    let pages = listed.iter().filter(|object| object.key.ends_with(".page")).count();
    assert_eq!(manifest.objects(&bucket).await.unwrap().len(), COUNT as usize + pages);
    for (time, excess, start) in [(None, 99, 0), (None, 50_099, 5000), (Some(777), 0, 7770), (Some(COUNT), 0, 300_000)]
    {
        assert_eq!(manifest.retention_start(&bucket, time, excess).await.unwrap(), start);
    }
    for count in [1, 129, 5000, COUNT] {
        let mut prefix = manifest.clone();
        assert_eq!(prefix.truncate(&bucket, count * 10 - 5).await.unwrap(), entry(count - 1));
        let pointer = prefix.write(&bucket, 3).await.unwrap();
        let stored = Manifest::read(&bucket, PARTITION, pointer.manifest).await.unwrap();
        assert!(stored.segments(&bucket).await.unwrap().into_iter().eq((0..count).map(entry)));
    }
    for first in [0, 1, 200, 17_000, COUNT - 1, COUNT] {
        manifest.trim(&bucket, first * 10 + 5).await.unwrap();
        let pointer = manifest.write(&bucket, 3).await.unwrap();
        assert_eq!((pointer.end, pointer.bytes), (COUNT * 10, (COUNT - first) as u64 * 100));
        assert_eq!(Manifest::read(&bucket, PARTITION, pointer.manifest).await.unwrap(), manifest);
        assert!(manifest.root.entries.len() < 600);
        assert!(manifest.segments(&bucket).await.unwrap().into_iter().eq((first..COUNT).map(entry)));
    }
}

#[tokio::test]
async fn the_copy_of_a_manifest_is_readable() {
    let faults = FaultyBucket::new(1);
    let bucket = faults.bucket();
    let mut manifest = Manifest::new(PARTITION, 0);
    for n in 0..10 {
        let entry = segment::write(&bucket, PARTITION, n as u64, range(n..n + 1, 1), Vec::new()).await.unwrap();
        manifest.append(entry).unwrap();
    }
    let pointer = manifest.write(&bucket, 10).await.unwrap();
    let target = TopicIdPartition { partition: 1, ..PARTITION };
    let copied = manifest.copy_to(&bucket, target, 50).await.unwrap();
    assert_eq!(RemotePointer { manifest: pointer.manifest, ..copied }, pointer);
    let copy = Manifest::read(&bucket, target, copied.manifest).await.unwrap();
    assert!(copy.objects(&bucket).await.unwrap().iter().all(|id| id.generation == 50));
    assert_eq!(segment::read(&bucket, target, &copy.recent()[9]).await.unwrap(), range(9..10, 1));
}
