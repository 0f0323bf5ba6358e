//! Two clients change the same resource at once through two nodes. One wins, the other gets an
//! error, and every node shows the same state afterwards.

use crate::harness::{Cluster, metadata};
use crate::http::Api;
use serde_json::{Value, json};
use std::sync::Barrier;
use std::thread;

/// The winner of a race varies, so each race is repeated.
const ROUNDS: usize = 3;

/// The method, path and body of an HTTP request.
type Request<'a> = (&'a str, &'a str, String);
/// The status, and the JSON objects.
type Response = (u16, Vec<Value>);

/// Creates, changes and deletes a topic `contested` that is not there before or after.
pub fn one_of_two_wins(cluster: &Cluster) {
    let apis: Vec<Api> = (0..cluster.nodes.len()).map(|i| Api::of(cluster, i)).collect();
    let at_once = |requests| at_once([&apis[0], &apis[1]], requests);
    let create = |partitions: usize| {
        ("POST", "/topics", json!({ "topic_name": "contested", "partitions_count": partitions }).to_string())
    };
    for _ in 0..ROUNDS {
        let created = at_once([create(2), create(3)]);
        let partitions = [2, 3][winner(&created, "TOPIC_ALREADY_EXISTS")];
        assert_eq!(partitions_everywhere(cluster), Some(partitions));

        let grow = || ("PATCH", "/topics/contested", json!({ "partitions_count": 5 }).to_string());
        winner(&at_once([grow(), grow()]), "INVALID_PARTITIONS");
        assert_eq!(partitions_everywhere(cluster), Some(5));

        let move_to = |replicas: [i32; 2]| {
            let partitions = [json!({ "topic": "contested", "partition": 0, "replicas": replicas })];
            ("POST", "/admin/v1/reassignments", json!({ "partitions": partitions }).to_string())
        };
        assert_succeeded_or_conflict(&at_once([move_to([1, 2]), move_to([3, 2])]));
        cluster.until("its replicas are where one of the two wanted them", || {
            let replicas = same_everywhere(cluster, |i| replicas(cluster, i));
            [[1, 2], [3, 2]].iter().any(|expected| replicas == expected).then_some(())
        });

        // As in Kafka, both config changes succeed, and the later one wins.
        let path = "/topics/contested/configs/retention.ms";
        let set = |value: &str| ("PUT", path, json!({ "value": value }).to_string());
        let [a, b] = at_once([set("1000001"), set("1000002")]);
        assert_eq!((a.0, b.0), (204, 204), "{a:?} {b:?}");
        let value = same_everywhere(cluster, |i| apis[i].get(path)["value"].clone());
        assert!(value == "1000001" || value == "1000002", "{value}");

        let [deleted, created] = at_once([("DELETE", "/topics/contested", String::new()), create(7)]);
        assert_eq!(deleted.0, 204, "{deleted:?}");
        if created.0 == 201 {
            assert_eq!(partitions_everywhere(cluster), Some(7));
            assert_eq!(apis[0].request("DELETE", "/topics/contested", "").0, 204);
        } else {
            assert_eq!(created.1[0]["kafka_error"], "TOPIC_ALREADY_EXISTS", "{created:?}");
        }
        assert_eq!(partitions_everywhere(cluster), None);
    }
    let controller = cluster.until("a controller", || cluster.controller(0));
    let node = json!({ "node_id": (controller + 1) % 3 + 1 });
    for _ in 0..ROUNDS {
        let change = |what: &'static str| ("POST", what, node.to_string());
        let (add, remove) = ("/admin/v1/quorum/add", "/admin/v1/quorum/remove");
        assert_succeeded_or_conflict(&at_once([change(add), change(remove)]));
        let voters = same_everywhere(cluster, |i| cluster.view(i).unwrap()["quorum"]["voters"].clone());
        assert!([2, 3].contains(&voters.as_array().unwrap().len()), "{voters}");
        let (status, error_body) = apis[0].request("POST", add, &node.to_string());
        assert_eq!(status, 200, "{error_body:?}");
    }
}

/// Sends the two requests concurrently, one to each node.
fn at_once(apis: [&Api; 2], [first, second]: [Request<'_>; 2]) -> [Response; 2] {
    let together = Barrier::new(2);
    let send = |api: &Api, (method, path, body): Request<'_>| {
        together.wait();
        api.request(method, path, &body)
    };
    thread::scope(|scope| {
        let other = scope.spawn(|| send(apis[1], second));
        [send(apis[0], first), other.join().unwrap()]
    })
}

/// Returns the index of the request that succeeded. The other must fail with the error `refusal`.
fn winner(responses: &[Response; 2], refusal: &str) -> usize {
    let won = responses.iter().position(|(status, _)| *status < 300);
    let won = won.unwrap_or_else(|| panic!("no request succeeded: {responses:?}"));
    let (status, error_body) = &responses[1 - won];
    assert!(*status == 400 && error_body[0]["kafka_error"] == refusal, "{responses:?}");
    won
}

/// Asserts that both requests succeeded, or that one did and the other got 409 Conflict.
fn assert_succeeded_or_conflict(responses: &[Response; 2]) {
    let statuses = responses.each_ref().map(|(status, _)| *status);
    assert!(matches!(statuses, [200, 200 | 409] | [409, 200]), "{responses:?}");
}

/// The replicas of partition 0 of `contested`, as a node reports them to clients.
fn replicas(cluster: &Cluster, i: usize) -> Vec<i32> {
    let topics = metadata(cluster.nodes[i].kafka).topics;
    let contested = topics.iter().find(|topic| topic.name.as_deref() == Some("contested")).unwrap();
    contested.partitions.iter().find(|p| p.partition_index == 0).unwrap().replica_nodes.to_vec()
}

/// The partition count of `contested` that every node reports to clients, or `None` if the topic
/// does not exist.
fn partitions_everywhere(cluster: &Cluster) -> Option<usize> {
    same_everywhere(cluster, |i| {
        let topics = metadata(cluster.nodes[i].kafka).topics;
        topics.iter().find(|topic| topic.name.as_deref() == Some("contested")).map(|topic| topic.partitions.len())
    })
}

/// Waits until all nodes show the same value and returns it. The value is final, because a node
/// applies a change, or a later one, before it responds to the request for it.
fn same_everywhere<T: PartialEq>(cluster: &Cluster, shown: impl Fn(usize) -> T) -> T {
    cluster.until("every node shows the same", || {
        let mut all = (0..cluster.nodes.len()).map(&shown);
        let first = all.next()?;
        all.all(|other| other == first).then_some(first)
    })
}
