//! Auditing of HTTP routes: the table covers every route, and only listed fields are recorded.

use super::*;
use crate::access::Identity;
use crate::caller::Callers;
use crate::tests::Fake;
use axum::Router;
use axum::routing::post;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use rookery_raft::ids::NodeId;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The field names of a request or response body in the OpenAPI `document`.
fn properties<'a>(document: &'a Value, body: &Value) -> BTreeSet<&'a str> {
    let Some(reference) = body["content"]["application/json"]["schema"]["$ref"].as_str() else {
        return BTreeSet::new();
    };
    let properties = document.pointer(&reference[1..]).unwrap()["properties"].as_object();
    properties.into_iter().flatten().map(|(name, _)| name.as_str()).collect()
}

#[test]
fn every_route_has_a_row_that_lists_exactly_its_fields() {
    let document = serde_json::to_value(crate::openapi::document()).unwrap();
    for (route, item) in document["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap().iter().filter(|(key, _)| *key != "parameters") {
            let recording = table::recording(&method.to_uppercase(), route);
            assert!(recording.is_some(), "add {method} {route} to admin/access/auditing/table.rs");
            let Some(Recording::Change(fields)) = recording else { continue };
            let mut request = properties(&document, &operation["requestBody"]);
            // The path parameters count as fields too.
            request.extend(route.split(['{', '}']).skip(1).step_by(2).filter(|name| *name != "cluster_id"));
            assert_eq!(BTreeSet::from_iter(fields.request.iter().copied()), request, "{method} {route}");
            for name in fields.done.iter().chain(&fields.refused) {
                assert!(properties(&document, &operation["responses"]["200"]).contains(name), "{route}: {name}");
            }
        }
    }
}

#[tokio::test]
async fn a_route_without_a_row_does_not_run() {
    let node = Arc::new(Fake::default());
    let callers = Arc::new(Callers::new(NodeId(1), node.clone(), node, None));
    let router: Router = Router::new().route("/", post(|| async {})).layer(axum::middleware::from_fn(record));
    for (route, status) in [("POST /admin/v1/new", 403), ("POST /admin/v1/scrub", 200)] {
        let request = Request::post("/").extension(callers.caller(Identity::of_user("alice"), route));
        let response = TowerToHyperService::new(router.clone()).call(request.body(Body::empty()).unwrap()).await;
        assert_eq!(response.unwrap().status(), status, "{route}");
    }
}

#[test]
fn the_form_of_a_body_hides_nothing_and_unlisted_fields_stay_out() {
    // What the audit log records of a request, as `resource|detail`.
    let shown = |names: &[&str], body: &str| {
        let subject = Subject::of(names, [("broker", "1")].into_iter(), body.as_bytes())?;
        Some(format!("{}|{}", subject.resource.unwrap_or_default(), subject.detail))
    };
    let padded = format!(r#"{{"moves":[{}1]}}"#, " ".repeat(20_000));
    for (body, expected) in [
        (r#"{"\u0074opic":"\u0074","moves":null,"password":"p"}"#, "Topic:t|"),
        (r#"{"ignored":1e999,"topic":"t","dry_run":true} trailing"#, "Topic:t|"),
        (padded.as_str(), "|moves=[ 1]"),
        (r#" ["t",[]]"#, r#"|body=["t",[]]"#),
        (r#"{"password":"p"#, "|"),
    ] {
        assert_eq!(shown(&["topic", "moves"], body).unwrap(), expected);
    }
    assert_eq!(shown(&["broker"], r#"{"broker":2}"#).unwrap(), "Node:1|");
    assert_eq!(shown(&["dry_run"], r#"{"dry_run":false}"#).unwrap(), "|");
    assert_eq!(shown(&["dry_run"], r#"{"dry_run": true }"#), None);
}
