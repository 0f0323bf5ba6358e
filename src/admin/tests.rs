//! Tests the admin routes over real sockets, against a fake node that the other test modules share.

use super::*;
use axum::http::StatusCode;
use rookery_broker::VoterState;
use rookery_gossip::Liveness;
use rookery_raft::ids::{DirectoryId, QuorumNodeId};
use rookery_testing::scenario::Scenario;
use std::collections::BTreeSet;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// A node with fixed responses.
#[derive(Default)]
pub(super) struct Fake {
    /// Why the node is not ready.
    pub(super) reasons: Vec<String>,
    pub(super) image: Arc<MetadataImage>,
}

impl NodeView for Fake {
    fn not_ready(&self) -> Vec<String> {
        self.reasons.clone()
    }
    fn warnings(&self) -> Vec<String> {
        vec!["one batch is damaged".into()]
    }
    fn performance_warnings(&self) -> Vec<String> {
        vec!["sorting is behind".into()]
    }
    fn scrub(&self) -> Option<serde_json::Value> {
        None
    }
    fn cluster(&self) -> BoxFuture<'_, ClusterView> {
        Box::pin(async { ClusterView { node_id: 7, state: "running".into(), ..Default::default() } })
    }
    fn metrics(&self, _: bool) -> BoxFuture<'_, String> {
        Box::pin(async { "rookery_up 1\n".into() })
    }
    fn image(&self) -> Arc<MetadataImage> {
        self.image.clone()
    }
    fn controller(&self) -> Option<NodeId> {
        Some(NodeId(2))
    }
    fn scene(&self) -> BoxFuture<'_, Scene> {
        let (node, image) = (NodeId(7), self.image());
        let scene = Scene { node, image, controller: None, voters: [].into(), liveness: [].into() };
        Box::pin(async { scene })
    }
}

impl NodeActions for Fake {
    fn scrub_now(&self) -> Result<bool, Problem> {
        Ok(true)
    }

    fn change_voters(&self, change: VoterChange) -> BoxFuture<'static, Result<bool, Problem>> {
        let is_known =
            change == VoterChange::Remove(QuorumNodeId { node_id: NodeId(2), directory_id: DirectoryId::NONE });
        let unknown = Problem::new(StatusCode::NOT_FOUND, format!("node {} is no voter", change.node()));
        Box::pin(async move { if is_known { Ok(true) } else { Err(unknown) } })
    }

    fn transfer_controller(&self) -> BoxFuture<'static, Result<i32, Problem>> {
        Box::pin(async { Ok(3) })
    }
}

pub(super) trait AsScene {
    /// The cluster as node 1 sees it.
    fn scene(&self, liveness: &[(i32, Liveness)]) -> Scene;
}

impl AsScene for Scenario {
    fn scene(&self, liveness: &[(i32, Liveness)]) -> Scene {
        Scene {
            node: NodeId(1),
            image: self.image.clone(),
            controller: Some(NodeId(1)),
            voters: self.epochs.keys().map(|id| (*id, VoterState::Votes)).collect(),
            liveness: liveness.iter().map(|(id, liveness)| (NodeId(*id), *liveness)).collect(),
        }
    }
}

pub(super) fn config(node: i32) -> AdminConfig {
    let names = HostNames::from_iter(["n"]);
    AdminConfig { node_id: NodeId(node), names, memory_bytes: 64 << 20, decompressors: Decompressors::default() }
}

/// The response of a node that is not ready for these `reasons`, or ready if there is none.
async fn fetch(reasons: &[&str], request: &str) -> String {
    let reasons = reasons.iter().map(|r| (*r).to_owned()).collect();
    response_from(Fake { reasons, ..Fake::default() }, request).await
}

/// Serves `fake` as node 7, sends it the raw HTTP `request`, and returns the raw response.
pub(super) async fn response_from(fake: Fake, request: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (fake, config) = (Arc::new(fake), config(7));
    let stop = CancellationToken::new();
    let served =
        tokio::spawn(serve(listener, FurtherListeners::default(), config, fake.clone(), fake, None, stop.clone()));
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).await.unwrap();
    stop.cancel();
    served.await.unwrap().unwrap();
    reply
}

/// The text of a GET request.
pub(super) fn get_of(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nhost: n\r\nconnection: close\r\n\r\n")
}

/// The text of a POST request. Each line of `headers` ends in CRLF.
pub(super) fn post_of(path: &str, headers: &str, body: &str) -> String {
    format!(
        "POST {path} HTTP/1.1\r\nhost: n\r\nconnection: close\r\n{headers}content-length: {}\r\n\r\n{body}",
        body.len()
    )
}

#[tokio::test]
async fn a_node_that_is_not_ready_reports_the_reason() {
    let reply = fetch(&["no controller is known"], &get_of("/health/ready")).await;
    assert!(reply.starts_with("HTTP/1.1 503") && reply.contains("no controller is known"), "{reply}");
    assert!(fetch(&[], &get_of("/health/ready")).await.starts_with("HTTP/1.1 200"));
    assert!(fetch(&["x"], &get_of("/health/live")).await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn a_performance_warning_shows_in_no_check_of_the_cluster() {
    for (path, is_shown) in [("/health/ready", true), ("/admin/v1/health", false)] {
        let response = fetch(&[], &get_of(path)).await;
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        assert_eq!(response.contains("sorting is behind"), is_shown, "{response}");
    }
}

#[tokio::test]
async fn a_client_that_accepts_only_json_can_read_errors() {
    let reply = fetch(&[], &get_of("/nothing").replace("host:", "accept: application/json\r\nhost:")).await;
    assert!(reply.contains("content-type: application/json\r\n") && reply.contains("no such resource"), "{reply}");
}

#[tokio::test]
async fn an_invalid_request_gets_a_problem_document() {
    const JSON: &str = "content-type: application/json\r\n";
    let path = "/admin/v1/quorum/remove";
    for (request, status, expected_text) in [
        (get_of("/nothing"), 404, "no such resource"),
        (get_of(path), 405, "does not support the method"),
        (post_of(path, "", "{\"node_id\":2}"), 415, "application/json"),
        (post_of(path, "content-type: text/plain\r\n", "{\"node_id\":2}"), 415, "application/json"),
        (post_of(path, &format!("{JSON}origin: http://evil\r\n"), "{\"node_id\":2}"), 403, "Origin"),
        (post_of(path, JSON, "{\"node_id\":\"two\"}"), 422, "node_id"),
        (post_of(path, JSON, "{\"node\":2}"), 422, "node"),
        (post_of(path, JSON, "{"), 400, "EOF"),
        (post_of(path, JSON, "{\"node_id\":9}"), 404, "node 9 is no voter"),
        (get_of("/admin/v1/events?after=1&before=2"), 400, "cannot be used together"),
        (get_of("/admin/v1/events?kind=leader_lost,nonsense"), 400, "broker_fenced"),
        (get_of("/admin/v1/events?limit=many"), 400, "a parameter is invalid: limit: expected a whole number"),
        (get_of("/admin/v1/events?limit=99999999999999999999"), 400, "limit: the number is too large"),
        (post_of(path, JSON, "{\"node_id\":1e30}"), 422, "expected a whole number from "),
        (get_of("/admin/v1/events?colour=red"), 400, "colour"),
        (get_of("/admin/v1/why/partitions/t/0"), 404, "there is no topic `t`"),
        (get_of("/admin/v1/why/partitions/t/x"), 400, "not `x`"),
        (get_of("/admin/v1/why/brokers/4"), 404, "broker 4 is not registered"),
        (get_of("/admin/v1/why/groups/a%2Fb"), 404, "there is no group `a/b`"),
        (get_of("/admin/v1/cluster").replace("host: n", "host: evil.example:8090"), 403, "http.allowed.hosts"),
        (get_of("/admin/v1/log/level"), 404, "logging is not initialized"),
        (post_of("/admin/v1/log/level", JSON, "{}"), 405, "does not support the method"),
        (
            post_of("/admin/v1/log/level", JSON, "{\"level\":\"rookery=loud\"}").replace("POST", "PUT"),
            400,
            "level: `rookery=loud`",
        ),
    ] {
        let reply = fetch(&[], &request).await;
        assert!(reply.starts_with(&format!("HTTP/1.1 {status}")), "{request}\n{reply}");
        assert!(reply.contains("application/problem+json") && reply.contains(expected_text), "{request}\n{reply}");
    }
    let reply = fetch(&[], &post_of(path, &format!("{JSON}origin: http://n\r\n"), "{\"node_id\":2}")).await;
    assert!(reply.starts_with("HTTP/1.1 200"), "{reply}");
    // A browser's form cannot request a change without a body either.
    let path = "/admin/v1/quorum/transfer";
    assert!(fetch(&[], &post_of(path, "", "")).await.starts_with("HTTP/1.1 415"));
    let reply = fetch(&[], &post_of(path, JSON, "{}")).await;
    assert!(reply.starts_with("HTTP/1.1 200") && reply.contains("\"node_id\":3"), "{reply}");
}

/// A failure shows each route that is undocumented, and each documented path without a route.
#[test]
fn every_route_is_documented_and_every_documented_path_is_routed() {
    let fake = Arc::new(Fake::default());
    // A router lists its routes only in its `Debug` output.
    let debug_text = format!("{:?}", router(config(7), Bounds::default(), fake.clone(), fake, None));
    let (debug_text, _fallbacks) = debug_text.split_once("fallback_router").unwrap();
    let routed: BTreeSet<&str> = debug_text.split('"').filter(|text| text.starts_with('/')).collect();
    let mut document = openapi::document();
    let documented: BTreeSet<&str> = document.paths.paths.keys().map(String::as_str).collect();
    let console_files = BTreeSet::from(["/", "/console", "/console/", "/console/{*file}"]);
    assert_eq!(routed, &documented | &console_files);
    assert!(documented.len() > 40 && documented.contains("/health/live"), "{documented:?}");
    let operations: Vec<_> =
        document.paths.paths.values_mut().flat_map(openapi::operations).map(|(_, operation)| operation).collect();
    let ids: BTreeSet<_> = operations.iter().filter_map(|operation| operation.operation_id.clone()).collect();
    assert_eq!(ids.len(), operations.len(), "generated clients name their functions after them: {ids:?}");
    assert!(operations.iter().all(|operation| operation.summary.is_some()));
}

#[tokio::test]
async fn the_document_refers_to_nothing_that_it_does_not_have() {
    let reply = fetch(&[], &get_of("/openapi.json")).await;
    let (_, body) = reply.split_once("\r\n\r\n").unwrap();
    let document: serde_json::Value = serde_json::from_str(body).unwrap();
    let schemas = document["components"]["schemas"].as_object().unwrap();
    let references = body.split("\"#/components/schemas/").skip(1).map(|rest| rest.split('"').next().unwrap());
    let missing: BTreeSet<&str> = references.filter(|name| !schemas.contains_key(*name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

#[tokio::test]
async fn the_cluster_and_the_metrics_are_served() {
    assert!(fetch(&[], &get_of("/admin/v1/cluster")).await.contains("\"node_id\":7"));
    assert!(fetch(&[], &get_of("/metrics")).await.contains("rookery_up 1"));
}

#[tokio::test]
async fn a_scrub_can_be_requested_and_warnings_do_not_make_a_node_unready() {
    let ready = fetch(&[], &get_of("/health/ready")).await;
    assert!(ready.starts_with("HTTP/1.1 200") && ready.contains("one batch is damaged"), "{ready}");
    let json = "content-type: application/json\r\n";
    assert!(fetch(&[], &post_of("/admin/v1/scrub", json, "")).await.contains("begun"));
    assert!(fetch(&[], &post_of("/admin/v1/scrub", "", "")).await.starts_with("HTTP/1.1 415"));
    assert!(fetch(&[], &get_of("/admin/v1/scrub")).await.starts_with("HTTP/1.1 404"));
}

#[tokio::test]
async fn quorum_storage_and_elections_name_the_field_that_is_wrong() {
    const JSON: &str = "content-type: application/json\r\n";
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[1, 2]);
    let elect = |body: &str| post_of("/admin/v1/leaders/elect", JSON, body);
    for (request, status, expected_text) in [
        (get_of("/admin/v1/storage?broker=9"), 404, "broker 9 is not registered"),
        (get_of("/admin/v1/storage?broker=first"), 400, "broker"),
        (get_of("/admin/v1/storage?topic=nothing"), 404, "there is no topic `nothing`"),
        (get_of("/admin/v1/storage?limit=0"), 400, "limit must be from 1 to 10000, not 0"),
        (get_of("/admin/v1/storage?colour=red"), 400, "colour"),
        (get_of("/admin/v1/storage?after=t:0"), 400, "after: expected the `next` value"),
        (get_of("/admin/v1/brokers?after=first"), 400, "after: expected the `next` value"),
        (get_of("/admin/v1/brokers?limit=0"), 400, "limit must be from 1 to 10000, not 0"),
        (elect("{\"topic\":\"nothing\"}"), 404, "there is no topic `nothing`"),
        (
            elect("{\"topic\":\"t\",\"partition\":1}"),
            404,
            "partition: topic `t` has no partition 1 (partition count: 1)",
        ),
        (elect("{\"partition\":0}"), 400, "partition: "),
        (elect("{\"unclean\":true}"), 400, "unclean: "),
        (elect("{\"topic\":\"t\",\"unclean\":\"yes\"}"), 422, "unclean"),
        (elect("{\"topics\":[\"t\"]}"), 422, "topics"),
    ] {
        let reply = response_from(Fake { image: scenario.image.clone(), ..Fake::default() }, &request).await;
        assert!(reply.starts_with(&format!("HTTP/1.1 {status}")), "{request}\n{reply}");
        assert!(reply.contains("application/problem+json") && reply.contains(expected_text), "{request}\n{reply}");
    }
}

#[tokio::test]
async fn brokers_come_in_pages() {
    let scenario = Scenario::with_brokers(3);
    let (mut found, mut next) = (Vec::new(), Some("/admin/v1/brokers?limit=2".to_owned()));
    while let Some(path) = next {
        let reply = response_from(Fake { image: scenario.image.clone(), ..Fake::default() }, &get_of(&path)).await;
        let page: serde_json::Value = serde_json::from_str(reply.split_once("\r\n\r\n").unwrap().1).unwrap();
        found.push(
            page["brokers"].as_array().unwrap().iter().map(|broker| broker["node_id"].clone()).collect::<Vec<_>>(),
        );
        next = page["next"].as_str().map(|key| format!("/admin/v1/brokers?limit=2&after={key}"));
    }
    assert_eq!(found, [vec![1, 2], vec![3]]);
}

#[tokio::test]
async fn a_node_that_knows_no_broker_reports_no_quorum_and_no_disks() {
    let reply = fetch(&[], &get_of("/admin/v1/quorum")).await;
    assert!(reply.starts_with("HTTP/1.1 503") && reply.contains("no broker is known"), "{reply}");
    let reply = fetch(&[], &get_of("/admin/v1/storage")).await;
    assert!(reply.ends_with("{\"directories\":[],\"replicas\":[],\"more\":0,\"next\":null}"), "{reply}");
}
