//! Lists, deletes, the probe, the sweep and a restore within the limits of real stores.
//!
//! The probe tests a node's access to the bucket, and the sweep deletes objects that are no longer
//! needed.

use super::mock::{MockBucket, PAGE_KEYS, Request, Response};
use super::*;
use rookery_remote::{ListPosition, RemoteError, probe};
use std::time::{Duration, Instant};

const EMPTY_PAGES: usize = 10;

/// The folder `a` begins with empty pages, and then has the returned objects.
fn with_empty_pages() -> (MockBucket, Vec<String>) {
    let mock = MockBucket::start(&[]);
    (0..EMPTY_PAGES * PAGE_KEYS).for_each(|n| mock.insert(&format!("a/deleted/{n:02}"), None));
    let keys: Vec<String> = (0..2 * PAGE_KEYS + 1).map(|n| format!("a/kept-{}/{n}", n / 3)).collect();
    keys.iter().for_each(|key| mock.insert(key, Some("12345")));
    mock.insert("ab/other", Some("another folder"));
    (mock, keys)
}

fn token(request: &Request) -> Option<&str> {
    request.query.get("continuation-token").map(String::as_str)
}

#[tokio::test]
async fn a_list_passes_empty_pages_and_repeats_only_the_page_that_failed() {
    let (mock, keys) = with_empty_pages();
    let bucket = mock.bucket.open();
    // More failures than the quick retries bridge.
    let mut failures = 0..4;
    mock.state().fault = Some(Box::new(move |request| {
        let fails = token(request) == Some("p/a/kept-1/3") && failures.next().is_some();
        fails.then(|| Response::error(500, "InternalError"))
    }));
    let listed: Vec<String> = bucket.list("a").await.unwrap().into_iter().map(|object| object.key).collect();
    assert_eq!(listed, keys);
    assert_eq!((bucket.stats().requests, bucket.stats().errors), (EMPTY_PAGES as u64 + 3 + 4, 4));
    assert_eq!(bucket.folders("a").await.unwrap(), ["kept-0", "kept-1", "kept-2"]);
    assert_eq!(bucket.measure("a", 2, |_| true).await.unwrap(), (45, keys[..2].to_vec()));
}

#[tokio::test]
async fn a_list_whose_last_page_is_refused_returns_no_objects() {
    let (mock, _) = with_empty_pages();
    let bucket = mock.bucket.open();
    mock.state().fault = Some(Box::new(|request| {
        (token(request) == Some("p/a/kept-2/7")).then(|| Response::error(403, "AccessDenied"))
    }));
    assert!(matches!(bucket.list("a").await, Err(RemoteError::Denied(_))));
    assert!(matches!(bucket.folders("a").await, Err(RemoteError::Denied(_))));
    assert!(matches!(bucket.measure("a", 1, |_| true).await, Err(RemoteError::Denied(_))));
}

#[tokio::test]
async fn deleting_in_batches_lists_the_delete_markers_once() {
    let (mock, keys) = with_empty_pages();
    let bucket = mock.bucket.open();
    let mut position = ListPosition::default();
    for expected in keys.chunks(3) {
        let batch = bucket.list_matching("a", &mut position, 3, |_| true).await.unwrap();
        let batch: Vec<String> = batch.into_iter().map(|object| object.key).collect();
        assert_eq!(batch, expected);
        bucket.delete(batch).await.unwrap();
    }
    assert!(bucket.stats().requests < 2 * EMPTY_PAGES as u64, "{:?}", bucket.stats());
}

#[tokio::test]
async fn a_throttled_request_waits_as_long_as_the_store_says() {
    let (mock, keys) = with_empty_pages();
    let bucket = mock.bucket.open();
    let mut first = None;
    mock.state().fault = Some(Box::new(move |_| {
        (first.get_or_insert_with(Instant::now).elapsed() < Duration::from_secs(2)).then(|| Response::throttled(2))
    }));
    assert_eq!(bucket.get(&keys[0], 5).await.unwrap(), "12345");
    assert_eq!(bucket.stats().requests, 2);
}

#[tokio::test]
async fn a_bulk_delete_repeats_only_the_throttled_keys() {
    let (mock, mut keys) = with_empty_pages();
    let bucket = mock.bucket.open();
    bucket.put("a/fresh", vec!["new".into()]).await.unwrap();
    keys.push("a/fresh".to_owned());
    bucket.delete(keys.clone()).await.unwrap();
    for key in keys {
        assert_eq!(mock.state().keys[&format!("p/{key}")].markers, 1, "{key}");
    }
}

#[tokio::test]
async fn the_probe_passes_with_one_change_per_key_and_second() {
    let mock = MockBucket::start(&[]);
    probe::read_write(&mock.bucket.open()).await.unwrap();
    assert_eq!(mock.objects("probe"), [""; 0]);
}

#[test]
fn a_cluster_claims_sweeps_and_restores_a_strict_bucket() {
    let mock =
        MockBucket::start(&["remote.storage.upload.interval.ms=1000", "remote.storage.restore.retention.ms=3000"]);
    let mut requests = 0;
    mock.state().fault = Some(Box::new(move |_| {
        requests += 1;
        match requests % 40 {
            0 => Some(Response::throttled(0)),
            20 => Some(Response::error(503, "SlowDown")),
            _ => None,
        }
    }));
    let mut cluster = mock.bucket.start(1);
    create_tiered(&cluster, "deleted");
    cluster.produce("deleted", 0..10);
    flush(&cluster);
    let folder = format!("topics/{}", mock.objects("topics")[0].rsplit_once('/').unwrap().0);
    (0..EMPTY_PAGES * PAGE_KEYS).for_each(|n| mock.insert(&format!("{folder}/-{n}"), None));
    run(&cluster, "topic delete deleted --yes");
    create_tiered(&cluster, "kept");
    cluster.produce("kept", 0..10);
    flush(&cluster);
    cluster.until("the sweep", || mock.objects(&folder).is_empty().then_some(()));
    cluster.kill(0);

    assert_eq!(restore::restored(&mock.bucket, 1, "").consume("kept"), expected(10));
}
