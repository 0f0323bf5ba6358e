//! The metrics history (`/admin/v1/history`) shows only what the caller may describe.

use super::{Client, record, secured_node};

#[test]
fn history_is_filtered_by_acls() {
    let cluster = secured_node(&[]);
    cluster.rookery(&["queue", "create", "g", "--topic", "t", "--partitions", "1"], "");
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    admin.ok("POST", "~/topics/t/records", record("v"));
    let counts = |client: &Client| {
        [("topics", ""), ("topics", "?name=t"), ("groups", ""), ("groups", "?name=g"), ("partitions", "?group=g")].map(
            |(list, query)| {
                let response = client.send("GET", &format!("/admin/v1/history/{list}{query}"), "");
                serde_json::from_str::<serde_json::Value>(&response.text).unwrap()[list].as_array().map_or(0, Vec::len)
            },
        )
    };
    admin.grant(&["DESCRIBE:GROUP:g", "DESCRIBE:TOPIC:t"]);
    cluster.until("the queue is sampled", || (counts(&alice) == [1; 5]).then_some(()));
    admin.grant(&["DESCRIBE:GROUP:g"]);
    assert_eq!(counts(&alice), [0; 5]);
    admin.grant(&["DESCRIBE:TOPIC:t"]);
    assert_eq!(counts(&alice), [1, 1, 0, 0, 0]);
}
