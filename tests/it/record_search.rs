//! Browsing, tailing, downloading and deleting records over HTTP.

use crate::harness::{Cluster, agent};
use crate::http::Api;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const SEARCH: &str = "/topics/t/records:search";
/// 2100-01-01T00:00:00Z, so that retention deletes nothing.
const EPOCH_MS: i64 = 4_102_444_800_000;

fn post(api: &Api, path: &str, body: &Value) -> Value {
    let (status, mut response) = api.request("POST", path, &body.to_string());
    assert!(status < 300, "{path} {body}: {response:?}");
    response.remove(0)
}

/// Retries while a partition fails, as it may on a busy machine.
fn search(cluster: &Cluster, api: &Api, request: &Value) -> Value {
    cluster.until("a page without errors", || {
        let (status, mut pages) = api.request("POST", SEARCH, &request.to_string());
        assert!(status == 200 || status == 503, "{request}: {pages:?}");
        pages.pop().filter(|page| page["errors"] == json!([]))
    })
}

fn create_topic(cluster: &Cluster, api: &Api, replicas: &Value) {
    let configs = [json!({ "name": "message.timestamp.after.max.ms", "value": i64::MAX.to_string() })];
    post(api, "/topics", &json!({ "topic_name": "t", "replicas_assignments": replicas, "configs": configs }));
    search(cluster, api, &json!({}));
}

/// Produces the value `n`, with a timestamp `n` milliseconds after `EPOCH_MS`.
fn produce(api: &Api, partition: i64, n: i64) {
    let timestamp = format!("2100-01-01T00:00:00.{n:03}Z");
    let record = json!({ "partition_id": partition, "timestamp": timestamp, "value": { "type": "JSON", "data": n } });
    assert_eq!(post(api, "/topics/t/records", &record)["error_code"], 200);
}

fn values(page: &Value) -> Vec<i64> {
    let records = page["records"].as_array().unwrap();
    records.iter().map(|record| record["value"]["data"].as_str().unwrap().parse().unwrap()).collect()
}

fn read_all(cluster: &Cluster, api: &Api, mut request: Value) -> Vec<i64> {
    let mut found = Vec::new();
    cluster.until("the last page", || {
        let page = search(cluster, api, &request);
        found.extend(values(&page));
        request["cursor"] = page["cursor"].clone();
        page["cursor"].is_null().then_some(())
    });
    found
}

#[test]
fn a_cursor_survives_new_records_deletions_and_a_lost_leader() {
    let mut cluster = Cluster::start(3);
    let api = Api::of(&cluster, 0);
    create_topic(&cluster, &api, &json!({ "0": [2], "1": [3] }));
    (0..8).for_each(|n| produce(&api, n % 2, n));
    for (request, expected) in [
        (json!({ "limit": 3 }), vec![7, 6, 5, 4, 3, 2, 1, 0]),
        (json!({ "offset": 1 }), vec![3, 2, 1, 0]),
        (json!({ "offset": i64::MAX, "partitions": [1] }), vec![7, 5, 3, 1]),
        (json!({ "timestamp_ms": EPOCH_MS + 2 }), vec![2, 1, 0]),
        (json!({ "timestamp_ms": i64::MAX, "filter": { "mode": "REGEX", "text": "[27]" } }), vec![7, 2]),
        (json!({ "order": "OLDEST", "offset": 3 }), vec![6, 7]),
        (json!({ "order": "OLDEST", "offset": i64::MAX }), vec![]),
        (json!({ "order": "OLDEST", "timestamp_ms": EPOCH_MS + 7 }), vec![7]),
    ] {
        assert_eq!(read_all(&cluster, &api, request.clone()), expected, "{request}");
    }

    let download = "/topics/t/partitions/1/records:download";
    let response = agent().get(cluster.url(0, &format!("/v3/clusters/{}{download}?offset=2", api.cluster_id()))).call();
    let mut response = response.unwrap();
    assert_eq!(response.headers()["content-disposition"], "attachment; filename=\"t-1-2.value\"");
    assert_eq!(response.body_mut().read_to_string().unwrap(), "5");
    for query in ["offset=2&key=true", "offset=4", "offset=9223372036854775807"] {
        assert_eq!(api.request("GET", &format!("{download}?{query}"), "").0, 404, "{query}");
    }

    let first = search(&cluster, &api, &json!({ "order": "OLDEST", "limit": 2, "max_time_ms": 20_000 }));
    assert_eq!(values(&first), [0, 1]);
    produce(&api, 0, 8);
    let boundaries = json!([{ "partition_id": 0, "before_offset": 3 }, { "partition_id": 1, "before_offset": 99 }]);
    assert_eq!(
        api.request("POST", "/topics/t/records:delete?dry_run=true", &json!({ "partitions": boundaries }).to_string())
            .0,
        400
    );
    let deleted = post(&api, "/topics/t/records:delete", &json!({ "partitions": boundaries }));
    assert_eq!(deleted["partitions"], json!([boundaries[0]]));
    assert_eq!(deleted["errors"][0]["error"]["kafka_error"], "OFFSET_OUT_OF_RANGE");

    cluster.terminate(2);
    let other_node = Api::of(&cluster, 1);
    let second = cluster.until("a partition without a leader", || {
        let page = post(&other_node, SEARCH, &json!({ "order": "OLDEST", "cursor": first["cursor"] }));
        let failed = &page["errors"][0];
        (failed["partition_id"] == 1 && failed["error"]["kafka_error"] == "LEADER_NOT_AVAILABLE").then_some(page)
    });
    assert_eq!(values(&second), [6]);
    assert_eq!(other_node.request("POST", SEARCH, r#"{"partitions":[1]}"#).0, 503);
    assert_eq!(second["deleted_offsets"], 2);
    cluster.launch(2);
    assert_eq!(read_all(&cluster, &api, json!({ "order": "OLDEST", "cursor": second["cursor"] })), [3, 5, 7]);
}

/// A tail is a search in the order `TAIL`, which waits for new records.
#[test]
fn tails_are_capped_and_follow_new_partitions_but_not_a_new_topic() {
    const TAILS_MAX: usize = 32;
    let cluster = Cluster::start(1);
    let api = Api::of(&cluster, 0);
    create_topic(&cluster, &api, &json!({ "0": [1] }));
    produce(&api, 0, 0);
    let first = search(&cluster, &api, &json!({ "order": "TAIL" }));
    assert!(values(&first).is_empty());
    let request = json!({ "order": "TAIL", "cursor": first["cursor"], "max_time_ms": 20_000 });

    let was_refused = AtomicBool::new(false);
    let tail = || {
        let (status, page) = api.request("POST", SEARCH, &request.to_string());
        was_refused.fetch_or(status == 429, Relaxed);
        (status == 200).then(|| values(&page[0])).filter(|values| !values.is_empty())
    };
    std::thread::scope(|threads| {
        for _ in 0..=TAILS_MAX {
            threads.spawn(|| assert_eq!(cluster.until("a new record", tail), [1]));
        }
        cluster.until("a refused tail", || was_refused.load(Relaxed).then_some(()));
        produce(&api, 0, 1);
    });

    assert_eq!(api.request("PATCH", "/topics/t", r#"{"partitions_count":2}"#).0, 200);
    produce(&api, 1, 2);
    assert_eq!(values(&search(&cluster, &api, &request)), [1, 2]);

    assert_eq!(api.request("POST", SEARCH, &json!({ "cursor": first["cursor"] }).to_string()).0, 400);
    assert_eq!(api.request("DELETE", "/topics/t", "").0, 204);
    create_topic(&cluster, &api, &json!({ "0": [1] }));
    assert_eq!(api.request("POST", SEARCH, &request.to_string()).0, 409);
}
