//! `/admin/v1/topics` on a cluster that loses a broker.

use crate::harness::Cluster;
use serde_json::{Value, json};

fn column(rows: &Value, field: &str) -> Value {
    rows.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}

#[test]
fn summaries_are_sorted_and_paged_and_a_dead_broker_hides_only_its_partitions() {
    let mut cluster = Cluster::start(3);
    for (topic, factor, records) in [("large", "3", 300), ("single", "1", 100), ("tiny", "3", 1)] {
        cluster.rookery(&["topic", "create", topic, "--partitions", "3", "--replication-factor", factor], "");
        cluster.produce(topic, 0..records);
    }
    let wait_for = |cluster: &Cluster, query: &str, field: &str, expected: Value| {
        cluster.until(&format!("?{query} lists {expected}"), || {
            let page = cluster.get(0, &format!("/admin/v1/topics?{query}"))?;
            (column(&page["topics"], field) == expected).then_some(page)
        })
    };
    wait_for(&cluster, "sort=size_bytes", "name", json!(["tiny", "single", "large"]));
    wait_for(&cluster, "unhealthy=true", "name", json!([]));
    assert_eq!(wait_for(&cluster, "search=IN&order=desc&offset=1", "name", json!(["single"]))["total"], 2);
    cluster.until("all records and bytes are counted", || {
        let details = cluster.get(0, "/admin/v1/topics/single?limit=1")?;
        (details["records"] == 100 && details["topic"]["size_bytes"].as_i64()? > 100).then_some(())
    });

    cluster.kill(2);
    let health = json!(["offline", "under_replicated", "under_replicated"]);
    wait_for(&cluster, "unhealthy=true&sort=health&order=desc", "health", health);
    wait_for(&cluster, "sort=size_bytes", "name", json!(["tiny", "large", "single"]));
    let details = cluster.until("the surviving leaders respond", || {
        let details = cluster.get(0, "/admin/v1/topics/single?sort=health")?;
        (0..2).all(|row| details["partitions"][row]["records"].is_i64()).then_some(details)
    });
    let offline = &details["partitions"][2];
    assert!(
        offline["leader"].is_null() && offline["end_offset"].is_null() && offline["error"].is_string(),
        "{details}"
    );
    assert!(details["records"].is_null() && details["topic"]["size_bytes"].is_null(), "{details}");
    assert_eq!(details["topic"]["affected_example"], offline["partition"]);

    // Without a quorum, the metadata no longer records failures.
    cluster.kill(1);
    wait_for(&cluster, "search=single", "unresponsive_broker", json!([2]));
}
