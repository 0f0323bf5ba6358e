//! The HTTP API and the command line on secured clusters.

mod acls;
mod audit;
pub(crate) mod bearer;
pub(crate) mod bypasses;
mod commands;
mod groups;
mod history;
mod listeners;
mod login;
pub(crate) mod matrix;
mod previews;
mod records;
mod team;
mod topics;

use crate::harness::{Cluster, Role};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use ureq::http::{HeaderMap, Request};

const PASSWORD: &str = "planted-password-7f3a";

/// A client of one node. In paths, `~` stands for `/v3/clusters/ID`.
#[derive(Clone)]
pub(crate) struct Client {
    agent: ureq::Agent,
    url: String,
    cluster_path: String,
    header: Option<(&'static str, String)>,
}

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) text: String,
}

impl Client {
    pub(crate) fn admin(cluster: &Cluster, i: usize) -> Self {
        Self::plain(cluster, i).basic("admin", &cluster.admin_password())
    }

    /// A client for a cluster without security.
    pub(crate) fn plain(cluster: &Cluster, i: usize) -> Self {
        let clusters = cluster.until("the HTTP API serves", || cluster.get(i, "/v3/clusters"));
        let cluster_path = format!("/v3/clusters/{}", clusters["data"][0]["cluster_id"].as_str().unwrap());
        Self { agent: cluster.anonymous_agent(), url: cluster.url(i, ""), cluster_path, header: None }
    }

    pub(crate) fn on_port(&self, port: u16) -> Self {
        Self { url: format!("{}:{port}", self.url.rsplit_once(':').unwrap().0), ..self.clone() }
    }

    pub(crate) fn with(&self, name: &'static str, value: &str) -> Self {
        Self { header: Some((name, value.to_owned())), ..self.clone() }
    }

    pub(crate) fn basic(&self, user: &str, password: &str) -> Self {
        self.with("authorization", &format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}"))))
    }

    pub(crate) fn anonymous(&self) -> Self {
        Self { header: None, ..self.clone() }
    }

    pub(crate) fn send(&self, method: &str, path: &str, body: impl ToString) -> Response {
        let url = self.url.clone() + &path.replacen('~', &self.cluster_path, 1);
        let mut request = Request::builder().method(method).uri(url).header("content-type", "application/json");
        if let Some((name, value)) = &self.header {
            request.headers_mut().unwrap().insert(*name, value.parse().unwrap());
        }
        let request =
            self.agent.configure_request(request.body(body.to_string()).unwrap()).http_status_as_error(false).build();
        let (head, mut body) =
            self.agent.run(request).unwrap_or_else(|error| panic!("{method} {path}: {error}")).into_parts();
        // An archive is decompressed, so that tests can search its files.
        let text = if head.headers.get("content-type").is_some_and(|kind| kind == "application/gzip") {
            std::io::read_to_string(flate2::read::GzDecoder::new(body.as_reader())).unwrap()
        } else {
            body.read_to_string().unwrap()
        };
        Response { status: head.status.as_u16(), headers: head.headers, text }
    }

    #[track_caller]
    pub(crate) fn ok(&self, method: &str, path: &str, body: impl ToString) -> Value {
        let response = self.send(method, path, body);
        assert!(response.status < 300, "{method} {path}: {response:?}");
        serde_json::from_str(&response.text).unwrap_or_default()
    }

    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> Value {
        self.ok("GET", path, "")
    }

    /// Creates the user `alice`, and returns her client.
    pub(crate) fn create_alice(&self) -> Self {
        self.ok("PUT", "/admin/v1/users/alice", json!({ "password": PASSWORD }));
        self.basic("alice", PASSWORD)
    }

    /// Replaces alice's ACLs. Each is `OPERATION:TYPE:NAME`, or `OPERATION:CLUSTER`; `!` denies.
    pub(crate) fn grant(&self, acls: &[&str]) {
        self.ok(
            "DELETE",
            "~/acls?principal=User:alice&resource_type=ANY&pattern_type=ANY&operation=ANY&permission=ANY",
            "",
        );
        let binding = |acl: &&str| {
            let parts: Vec<_> = acl.trim_start_matches('!').split(':').chain(["kafka-cluster"]).collect();
            json!({
                "principal": "User:alice", "host": "*", "permission": if acl.starts_with('!') { "DENY" } else { "ALLOW" },
                "operation": parts[0], "resource_type": parts[1], "resource_name": parts[2], "pattern_type": "LITERAL",
            })
        };
        self.ok("POST", "~/acls:batch", json!({ "data": acls.iter().map(binding).collect::<Vec<_>>() }));
    }
}

pub(crate) fn secured_node(settings: &[&str]) -> Cluster {
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.secure();
    cluster.launch_with(0, &settings.iter().flat_map(|setting| ["--set", setting]).collect::<Vec<_>>());
    cluster.wait_ready(0);
    Client::admin(&cluster, 0);
    cluster
}

fn record(text: &str) -> Value {
    json!({ "key": { "type": "STRING", "data": text }, "value": { "type": "STRING", "data": text } })
}
