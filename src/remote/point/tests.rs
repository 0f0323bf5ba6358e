//! Tests the format, order and choice of restore points.
//!
//! A *restore point* is one encrypted object with the cluster's metadata and its groups' progress.
//! Each history of the cluster has a new *era*. The *owner* is the only cluster that may write
//! points, and the *floor* is the oldest point that is kept.

use super::*;
use crate::testing::FaultyBucket;

const NAME: &str = "000001-0000000000000000007-0000000001000-00000000000000000000000000000002-0000000000000003";
const VERSION_1: &str = "\
    524b525001000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1fa38914a05dc61d4a2cd1a9\
    380452433f8a1ea9e7634aa8c7e793bd5f6a71fb6f99dea3b2684453876e56adc6e949e34110ac7c6df95340c8a722cf\
    7c64bb509ac803b5db57755ec6ae4b008b475dd497ef45457e07def35a5974494845ed";
/// The same point with later schemas.
const LATER_SCHEMAS: &str = "\
    524b5250010102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f20563e90b2a64ee3332da74a\
    e489a2f0da107f67b74b8240ed20ec3bc56fc2e7a57223ff5510a1cd354c4c56b34de18cedc07d425be86a2e2648d407\
    d05d4a3d7703ad316c1908e9d169973ee924993acc33b1fd7e0a474bf78621d015db6a920b156a";

fn name(era: u32, offset: i64, time_ms: i64, cluster: u128) -> PointName {
    let cluster_id = ClusterId(Uuid::from_u128(cluster));
    PointName { era, offset: MetadataOffset(offset), time_ms, cluster_id, term_id: TermId(3) }
}

fn keys_of(secrets: &[&str]) -> PointKeys {
    PointKeys::new(&secrets.iter().map(|secret| (*secret).into()).collect::<Vec<_>>())
}

/// The bytes of `VERSION_1`, a restore point in the first format, sealed with the key `old`.
fn pinned() -> Vec<u8> {
    from_hex(VERSION_1)
}

fn from_hex(text: &str) -> Vec<u8> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
}

#[test]
fn later_schemas_are_read_and_written_again() {
    let (name, keys) = (name(1, 7, 1000, 2), keys_of(&["old"]));
    assert_eq!(format::open(&keys, &name, pinned()).unwrap().later_schemas, None);
    let point = format::open(&keys, &name, from_hex(LATER_SCHEMAS)).unwrap();
    let pointer = point.later_schemas.unwrap();
    assert_eq!((pointer.manifest.generation, pointer.end, pointer.bytes, pointer.max_timestamp), (8, 12, 400, 20));
    let sealed = format::seal(&keys, &name, &point).unwrap();
    assert_eq!(format::open(&keys, &name, sealed).unwrap().later_schemas, Some(pointer));
}

#[test]
fn version_1_is_read_and_written_again_under_the_first_key() {
    let name = name(1, 7, 1000, 2);
    assert_eq!(NAME.parse(), Ok(name));
    let both = keys_of(&["new", "old"]);
    let old = format::open(&both, &name, pinned()).unwrap();
    let sealed = format::seal(&both, &name, &old).unwrap();
    assert_eq!(format::open(&keys_of(&["old"]), &name, sealed.clone()).unwrap_err(), RemoteError::WrongKey);
    for point in [old, format::open(&keys_of(&["new"]), &name, sealed).unwrap()] {
        let saved = SavedGroups { is_stale: true, offsets: 5, queue_partitions: 6, pages: vec!["ab".into()] };
        assert_eq!(point.groups, BTreeMap::from([(4, saved)]));
        assert_eq!(point.incomplete.first().map(|id| id.partition), Some(9));
        assert_eq!(point.image.offset, name.offset);
        assert_eq!(crate::plan::plan(&point).stale_coordinators, [4]);
    }
}

#[test]
fn the_fingerprint_is_pinned_and_identifies_the_first_key() {
    let of = |secrets: &[&str]| keys_of(secrets).fingerprint(ClusterId(Uuid::from_u128(2))).unwrap();
    assert_eq!(of(&["old", "new"]), "bde9cdad");
    assert_ne!(of(&["new", "old"]), of(&["old"]));
}

#[test]
fn a_changed_truncated_or_renamed_point_is_damaged() {
    let is_damaged = |time_ms, object| {
        let opened = format::open(&keys_of(&["old"]), &name(1, 7, time_ms, 2), object);
        matches!(opened, Err(RemoteError::Damaged { .. }))
    };
    assert!(is_damaged(1001, pinned()));
    for at in 0..pinned().len() {
        let mut changed = pinned();
        changed[at] ^= 1;
        assert!(is_damaged(1000, changed) && is_damaged(1000, pinned()[..at].to_vec()), "byte {at}");
    }
}

#[test]
fn a_new_point_sorts_last_although_the_clock_is_behind() {
    let newest = name(1, 70, 1000, 2);
    for (offset, is_same_history, expected) in
        [(100, true, name(1, 100, 5, 2)), (70, true, name(1, 70, 1001, 2)), (9, false, name(2, 9, 5, 2))]
    {
        let next = name(0, offset, 5, 2).after(&newest, is_same_history);
        assert_eq!(next, expected);
        assert!(next > newest && next.key() > newest.key());
    }
}

#[tokio::test(start_paused = true)]
async fn the_choice_skips_retired_points_and_late_ones_of_a_former_owner() {
    let bucket = FaultyBucket::new(1).bucket();
    let floor = name(0, 20, 200, 1);
    let inherited = name(0, 30, 300, 1);
    let own = name(1, 25, 500, 2);
    let of_deposed_controller = name(0, 15, 250, 1);
    let of_former_owner = name(0, 40, 400, 1);
    for name in [name(0, 10, 100, 1), of_deposed_controller, floor, inherited, of_former_owner, own] {
        bucket.put(&name.key(), vec!["x".into()]).await.unwrap();
    }
    let first = Owner::first(&bucket, &own.cluster_id.to_string());
    owner::write(&bucket, &Owner { floor: Some(floor), inherited: Some(inherited), ..first }).await.unwrap();
    for (at_ms, expected) in [(199, None), (200, Some(floor)), (299, Some(floor)), (499, Some(inherited))] {
        assert_eq!(choose(&bucket, Some(at_ms)).await, Ok(expected));
    }
    assert_eq!(choose(&bucket, None).await, Ok(Some(own)));
}

#[tokio::test(start_paused = true)]
async fn a_damaged_takeover_hides_no_point_of_the_new_owner() {
    let faulty = FaultyBucket::new(1);
    let bucket = faulty.bucket();
    let names = [name(0, 10, 100, 1), name(0, 20, 200, 1), name(1, 5, 300, 2)];
    let first = Owner { floor: Some(names[1]), ..Owner::first(&bucket, &names[1].cluster_id.to_string()) };
    owner::write(&bucket, &first).await.unwrap();
    let second = owner::take_over(&bucket, &first, &names[2].cluster_id.to_string()).await.unwrap();
    for name in names {
        bucket.put(&name.key(), vec!["x".into()]).await.unwrap();
    }
    faulty.damage(&owner::key(2), 0).await;
    assert!(owner::read(&bucket).await.is_err());

    let recovered = owner::recover(&bucket, &keys_of(&[])).await.unwrap().unwrap().owner;
    assert_eq!(recovered, Owner { inherited: Some(names[2]), ..second });
    owner::take_over(&bucket, &recovered, "third").await.unwrap();
    assert_eq!(kept(&bucket).await.unwrap(), names[1..]);
}
