//! `GET /admin/v1/support-bundle`: one tar.gz archive that describes the cluster to a person who
//! has no access to it.
//!
//! | file | job |
//! |---|---|
//! | this one | collects the parts, and packs the archive |
//! | `reports` | requests each node's version, settings, status and metrics |
//! | `disclosure` | withholds the texts of configs, events and health that could quote a secret |
//!
//! # Invariants
//!
//! 1. The archive has no secret and no record. Every part is on an allow-list, and so is every text
//!    that a user or another system can have written. Logs are not included, because they have no
//!    such list.
//! 2. It shows nothing that the caller could not read through other routes.
//! 3. The parts are collected at the same time, each with a timeout, and none depends on another.
//!    A part that fails is listed in the manifest with the reason.

mod disclosure;
pub mod reports;

use crate::access::Freshness;
use crate::blocking::off_runtime;
use crate::extract::NoQuery;
use crate::routing::routes;
use crate::{Api, Caller, Problem};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::State;
use axum::http::{Request, header};
use axum::response::{IntoResponse, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::future::join_all;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use rookery_api::{BundleManifest, MissingPart, rfc3339};
use rookery_client::now_ms;
use rookery_raft::record::AclOperation::DescribeConfigs;
use rookery_security::acl::Action;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::time::timeout;
use utoipa_axum::router::OpenApiRouter;

/// Longer than the timeouts within the routes, whose errors are more specific.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(20);
const ROUTE_BYTES_MAX: usize = 16 << 20;
const HEALTH_FILE: &str = "health.json";

/// The files that are responses of other routes. The routes run without their access rules, so each
/// must need at most Describe on the cluster. Only health may quote an error of another system.
const ROUTE_FILES: [(&str, &str); 8] = [
    (HEALTH_FILE, "/admin/v1/health"),
    ("brokers.json", "/admin/v1/brokers"),
    ("quorum.json", "/admin/v1/quorum"),
    ("upgrade.json", "/admin/v1/upgrade"),
    ("storage.json", "/admin/v1/storage"),
    ("history/cluster.json", "/admin/v1/history"),
    ("history/topics.json", "/admin/v1/history/topics"),
    ("history/groups.json", "/admin/v1/history/groups"),
];

/// The content of each file by its path, or why it is missing.
type Parts = BTreeMap<String, Result<String, String>>;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(support_bundle))
}

/// Download an archive with the settings, versions, health, events and metrics of all nodes
///
/// It has no secrets and no records. Its `manifest.json` lists what is missing, and why. Settings
/// and configs also need DescribeConfigs. A node collects one bundle at a time.
#[utoipa::path(
    get,
    path = "/admin/v1/support-bundle",
    responses((status = 200, content_type = "application/gzip", body = String))
)]
async fn support_bundle(State(api): State<Api>, caller: Caller, _: NoQuery) -> Result<Response, Problem> {
    let busy = |_| Problem::unavailable("this node is already collecting a support bundle: retry, or use another node");
    let permit = api.support_bundles.clone().try_acquire_owned().map_err(busy)?;
    let started_ms = now_ms();
    let router = Router::from(crate::openapi::routes()).with_state(api);
    let responses = join_all(ROUTE_FILES.map(|(_, route)| get(&router, &caller, route)));
    let (reports, responses) = tokio::join!(reports::gather(&caller), responses);

    let mut parts = Parts::new();
    for ((path, _), mut response) in ROUTE_FILES.into_iter().zip(responses) {
        if path == HEALTH_FILE {
            response = response.and_then(|health| disclosure::health(&caller, health));
        }
        parts.insert(path.to_owned(), response.map(|json| pretty(&json)));
    }
    let versions = add_reports(&mut parts, reports?, caller.may(Action::cluster(DescribeConfigs)));
    let (name, archive) = off_runtime(move || {
        let _permit = permit;
        add_metadata(&mut parts, &caller);
        let manifest = manifest(&parts, versions, caller.node_id().0, started_ms);
        (manifest.name(), archive(&manifest, &parts, started_ms).expect("writing to memory does not fail"))
    })
    .await?;
    let disposition = [(header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}.tar.gz\""))];
    Ok(([(header::CONTENT_TYPE, "application/gzip")], disposition, archive).into_response())
}

/// Runs a route of this node for `caller`. An error is the reason for the manifest.
async fn get(router: &Router, caller: &Caller, route: &str) -> Result<Value, String> {
    Freshness::of(route).check(caller.view()).map_err(|problem| problem.detail)?;
    let request = Request::get(route).extension(caller.clone()).body(Body::empty()).expect("a constant path");
    let call = TowerToHyperService::new(router.clone()).call(request);
    let Ok(response) =
        timeout(ROUTE_TIMEOUT, call).await.map_err(|_| format!("no response within {ROUTE_TIMEOUT:?}"))?;
    let status = response.status();
    let body = to_bytes(response.into_body(), ROUTE_BYTES_MAX).await.map_err(|error| error.to_string())?;
    let json: Value = serde_json::from_slice(&body).map_err(|error| error.to_string())?;
    if status.is_success() { Ok(json) } else { Err(json["detail"].as_str().unwrap_or(status.as_str()).to_owned()) }
}

/// Adds a directory for each node, and returns the versions of those that have reported.
fn add_reports(parts: &mut Parts, reports: reports::ByNode, may_see_settings: bool) -> BTreeMap<i32, String> {
    let mut versions = BTreeMap::new();
    for (node, report) in reports {
        let report = match report {
            Ok(report) => report,
            Err(reason) => {
                parts.insert(format!("nodes/{node}"), Err(reason));
                continue;
            }
        };
        versions.insert(node.0, report.version);
        let denial = || "the user lacks DescribeConfigs on the cluster".to_owned();
        let settings = may_see_settings.then_some(report.settings).ok_or_else(denial);
        parts.insert(format!("nodes/{node}/settings.json"), settings);
        parts.insert(format!("nodes/{node}/status.json"), Ok(report.status));
        parts.insert(format!("nodes/{node}/metrics.txt"), report.metrics);
    }
    versions
}

/// Adds the events and the configs, which are the same on every node that has caught up.
fn add_metadata(parts: &mut Parts, caller: &Caller) {
    let image = caller.image();
    if !caller.view().has_caught_up() {
        let reason = "this node has not caught up since its start, so brokers, configs and events may be outdated";
        parts.insert("(current metadata)".to_owned(), Err(reason.to_owned()));
    }
    parts.insert("events.json".to_owned(), Ok(pretty(&disclosure::events(caller, &image))));
    parts.insert("configs.json".to_owned(), Ok(pretty(&disclosure::configs(caller, &image))));
}

fn manifest(parts: &Parts, versions: BTreeMap<i32, String>, collected_by: i32, started_ms: i64) -> BundleManifest {
    let (mut files, mut missing) = (Vec::new(), Vec::new());
    for (path, content) in parts {
        match content {
            Ok(_) => files.push(path.clone()),
            Err(reason) => missing.push(MissingPart { path: path.clone(), reason: reason.clone() }),
        }
    }
    BundleManifest { created_at: rfc3339(started_ms), collected_by, versions, files, missing }
}

/// The tar.gz. Its files stay private when it is extracted.
fn archive(manifest: &BundleManifest, parts: &Parts, modified_ms: i64) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    let manifest_json = pretty(manifest);
    let files = parts.iter().filter_map(|(path, content)| Some((path.as_str(), content.as_ref().ok()?)));
    for (path, content) in [("manifest.json", &manifest_json)].into_iter().chain(files) {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(u64::try_from(modified_ms / 1000).unwrap_or(0));
        archive.append_data(&mut header, format!("{}/{path}", manifest.name()), content.as_bytes())?;
    }
    archive.into_inner()?.finish()
}

fn pretty(value: &impl Serialize) -> String {
    serde_json::to_string_pretty(value).expect("the value is plain data") + "\n"
}

#[cfg(test)]
mod tests {
    use super::ROUTE_FILES;

    #[test]
    fn no_included_route_needs_more_than_describe_on_the_cluster() {
        for (_, route) in ROUTE_FILES {
            let needs = crate::access::describe("GET", route);
            assert!(needs.is_none_or(|needs| needs == "Needs Describe on the cluster."), "{route}");
        }
    }
}
