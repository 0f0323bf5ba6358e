//! Epochs, ends and bounds of share sessions.

use super::*;
use ErrorCode::{InvalidShareSessionEpoch, ShareSessionLimitReached, ShareSessionNotFound};

type Released = Arc<Mutex<Vec<(SessionKey, bool)>>>;

/// A cache for three sessions, and the releases that it has made.
fn cache() -> (ShareSessions, Released) {
    let released = Released::default();
    let log = released.clone();
    (ShareSessions::new(3, 32 << 10, Box::new(move |key, orderly| log.lock().push((key.clone(), orderly)))), released)
}

fn key(member: &str) -> SessionKey {
    SessionKey { group: "g".into(), member: member.into() }
}

fn ids(indexes: impl IntoIterator<Item = i32>) -> Vec<TopicIdPartition> {
    indexes.into_iter().map(|partition| TopicIdPartition { topic_id: Default::default(), partition }).collect()
}

fn update(connection: u64, epoch: i32) -> SessionUpdate<'static> {
    SessionUpdate { connection, principal: Principal::anonymous(), epoch, added: &[], forgotten: &[] }
}

#[test]
fn both_apis_advance_one_epoch_and_a_wrong_epoch_changes_nothing() {
    let (sessions, _) = cache();
    let a = key("a");
    for epoch in [1, FINAL_EPOCH] {
        assert_eq!(sessions.begin_fetch(&a, &update(1, epoch)).unwrap_err(), ShareSessionNotFound);
        assert_eq!(sessions.begin_acknowledge(&a, &Principal::anonymous(), epoch), Err(ShareSessionNotFound));
    }
    sessions.begin_fetch(&a, &update(1, 0)).unwrap();
    sessions.begin_acknowledge(&a, &Principal::anonymous(), 1).unwrap();
    for epoch in [-2, 0, 1, 3] {
        assert_eq!(sessions.begin_acknowledge(&a, &Principal::anonymous(), epoch), Err(InvalidShareSessionEpoch));
    }
    sessions.begin_fetch(&a, &update(1, 2)).unwrap();

    sessions.table.lock().sessions.get_mut(&a).unwrap().next_epoch = i32::MAX;
    sessions.begin_acknowledge(&a, &Principal::anonymous(), i32::MAX).unwrap();
    assert_eq!(sessions.begin_acknowledge(&a, &Principal::anonymous(), 1), Ok(()), "the epoch wraps to 1");
}

#[test]
fn a_session_keeps_its_partitions_until_they_are_forgotten() {
    let (sessions, _) = cache();
    let fetch = |epoch, added: &[_], forgotten: &[_]| {
        let update = SessionUpdate { added, forgotten, ..update(1, epoch) };
        sessions.begin_fetch(&key("a"), &update).unwrap().partitions.to_vec()
    };
    assert_eq!(fetch(0, &ids([2, 0, 2]), &[]), ids([0, 2]));
    assert_eq!(fetch(1, &[], &[]), ids([0, 2]));
    assert_eq!(fetch(2, &ids([0, 1]), &ids([0, 9])), ids([1, 2]));
    assert_eq!(fetch(0, &ids([5]), &[]), ids([5]));
    assert_eq!(fetch(FINAL_EPOCH, &ids([5]), &[]), ids([]));
}

#[test]
fn a_closed_connection_ends_only_the_sessions_that_it_still_has() {
    let (sessions, released) = cache();
    sessions.begin_fetch(&key("a"), &update(1, 0)).unwrap();
    let ended = sessions.begin_fetch(&key("a"), &update(1, 0)).unwrap();
    let replaced = sessions.begin_fetch(&key("b"), &update(1, 0)).unwrap();
    let moved = sessions.begin_fetch(&key("b"), &update(2, 0)).unwrap();
    assert!(replaced.interrupted.is_cancelled() && !ended.interrupted.is_cancelled());
    sessions.connection_closed(1);
    assert!(ended.interrupted.is_cancelled() && !moved.interrupted.is_cancelled());
    sessions.begin_fetch(&key("b"), &update(3, 1)).unwrap();
    assert!(moved.interrupted.is_cancelled(), "only one fetch waits");

    sessions.close(&key("b"));
    sessions.connection_closed(2);
    assert_eq!(*released.lock(), [(key("b"), false), (key("a"), false), (key("b"), true)]);
    let table = sessions.table.lock();
    assert_eq!(
        (table.bytes, table.sessions_by_holder.heaviest(1), table.bytes_by_holder.heaviest(1)),
        (0, vec![], vec![])
    );
}

#[test]
fn sessions_are_bounded_in_number_and_in_bytes() {
    let (sessions, _) = cache();
    let open = |member, partitions| {
        sessions.begin_fetch(&key(member), &SessionUpdate { added: &ids(0..partitions), ..update(1, 0) }).err()
    };
    assert_eq!(open("a", 200), Some(ShareSessionLimitReached), "more than half of the memory");
    assert_eq!([open("a", 100), open("b", 100), open("c", 100)], [None, None, Some(ShareSessionLimitReached)]);
    assert_eq!([open("c", 1), open("d", 1)], [None, Some(ShareSessionLimitReached)]);
    assert_eq!(open("c", 2), None, "a full cache still replaces a session");
    sessions.close(&key("a"));
    assert_eq!(open("d", 100), None);
}

#[test]
fn another_principal_cannot_use_replace_or_close_a_session() {
    let (sessions, released) = cache();
    let other = Principal::user("other");
    sessions.begin_fetch(&key("a"), &update(1, 0)).unwrap();
    for epoch in [INITIAL_EPOCH, 1, FINAL_EPOCH] {
        let update = SessionUpdate { principal: other.clone(), ..update(2, epoch) };
        assert_eq!(sessions.begin_fetch(&key("a"), &update).err(), Some(ShareSessionNotFound));
    }
    assert_eq!(sessions.begin_acknowledge(&key("a"), &other, 1), Err(ShareSessionNotFound));
    assert!(released.lock().is_empty());
    sessions.begin_fetch(&key("a"), &update(1, 1)).unwrap();
}

#[test]
fn a_group_that_fills_either_limit_leaves_a_session_to_another_group() {
    for (sessions_max, bytes_max) in [(16, 1 << 20), (1000, 16 * (SESSION_BYTES + 1))] {
        let sessions = ShareSessions::new(sessions_max, bytes_max, Box::new(|_, _| {}));
        let opens = |key: SessionKey| sessions.begin_fetch(&key, &update(1, 0)).is_ok();
        assert_eq!((0..99).filter(|member| opens(key(&member.to_string()))).count(), 16);
        assert!(opens(SessionKey { group: "other".into(), member: "a".into() }));
        assert!(sessions.begin_fetch(&key("0"), &update(1, 1)).is_ok());
    }
}
