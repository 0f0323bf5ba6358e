//! Starts a node and the source of its mirror, and plants the marks.
//!
//! A mark is a recognizable value in a resource. Finding it in a response shows that the user could
//! see that resource.

use super::super::broker::Broker;
use super::super::{matrix, requests};
use crate::harness::rookery;
use crate::http_security::Client;
use crate::raw_clients::{Producer, send};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use uuid::Uuid;

/// Relative to the package, where tests run. Its header explains the format.
const PLAN: &str = "tests/it/authorization/marks/plan.txt";

pub struct Plan(String);

impl Plan {
    pub fn read() -> Self {
        Self(fs::read_to_string(PLAN).unwrap())
    }

    pub fn lines(&self, heading: &str) -> Vec<&str> {
        let section = self.0.split("\n\n").find(|section| section.lines().next() == Some(heading)).unwrap();
        section.lines().skip(1).filter(|line| !line.starts_with('#')).collect()
    }

    fn define(&mut self, variable: &str, value: &str) {
        self.0 = self.0.replace(variable, value);
    }

    /// Sends the requests of a section as the super user.
    fn send(&mut self, heading: &str, broker: &Broker) {
        let root = Client::plain(&broker.cluster, 0);
        for index in 0..self.lines(heading).len() {
            let line = self.lines(heading)[index];
            let fields: Vec<_> = line.splitn(4, ' ').chain([""]).collect();
            let response = broker.cluster.until(line, || {
                let response = root.send(fields[1], fields[2], fields[3]);
                let is_expected = match fields[0].parse::<u16>() {
                    Ok(status) if status < 600 => response.status == status,
                    _ => response.text.contains(fields[0]),
                };
                assert!(is_expected || fields[1] == "GET" || response.status == 503, "{line}: {response:?}");
                is_expected.then_some(response)
            });
            let body: Value = serde_json::from_str(&response.text).unwrap_or_default();
            for (variable, pointer) in [("$GUID", "/guid"), ("$RECEIPT", "/records/0/receipt")] {
                if let Some(value) = body.pointer(pointer).and_then(Value::as_str) {
                    self.define(variable, value);
                }
            }
        }
    }
}

pub fn plant(plan: &mut Plan, dir: &Path, source: &mut Broker, broker: &mut Broker) {
    plan.define("$DIR", dir.to_str().unwrap());
    plan.define("$SOURCE", &format!("127.0.0.1:{}", source.sasl_port));
    fs::create_dir(dir.join("bucket")).unwrap();
    fs::write(dir.join("source.properties"), plan.lines("login to the source").join("\n")).unwrap();
    assert!(rookery(&["security", "secret", "create", dir.join("secret").to_str().unwrap()], "").status.success());
    source.launch(&plan.lines("settings of the source").join("\n"));
    broker.launch(&plan.lines("settings").join("\n"));
    broker.create_topics();
    plan.send("requests to the source", source);
    plan.send("requests", broker);
    matrix::populate(broker);
    plant_by_kafka(plan, broker);
    plan.send("conditions", broker);
}

/// What no HTTP route creates: offset metadata, a member, transactions and a token.
fn plant_by_kafka(plan: &mut Plan, broker: &Broker) {
    let cluster = &broker.cluster;
    for group in ["g", "mark-group-name"] {
        let mut commit =
            requests::offset_commit(group, &["t", "mark-topic-name"].map(|name| (name.into(), Uuid::nil())));
        commit.topics[0].partitions[0].committed_metadata = Some("mark-offset-metadata".into());
        send(cluster, 8, &commit, |r| r.topics[0].partitions[0].error_code);
    }
    let join = message!(ConsumerGroupHeartbeatRequest {
        group_id: "consumers".into(),
        member_id: "x".into(),
        instance_id: Some("mark-member-instance".into()),
        rebalance_timeout_ms: 300_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new())
    });
    send(cluster, 1, &join, |r| r.error_code);
    Producer::resume(cluster, "x").produce("mark-topic-name", "open");
    Producer::init(cluster, "mark-transactional-id").produce("hidden", "open");
    let renewer = message!(create_delegation_token::CreatableRenewers {
        principal_type: "User".into(),
        principal_name: "mark-token-renewer".into()
    });
    let request = message!(CreateDelegationTokenRequest {
        owner_principal_type: None,
        owner_principal_name: None,
        renewers: vec![renewer],
        max_lifetime_ms: -1
    });
    let token = broker.login(0).request(3, &request);
    assert_eq!(token.error_code, 0);
    plan.define("$TOKEN", &BASE64_STANDARD.encode(&token.hmac));
}

/// A client with the principal of [`Broker::login`].
pub fn http_user(root: &Client, user: usize) -> Client {
    let name = format!("u{user}");
    root.ok("PUT", &format!("/admin/v1/users/{name}"), json!({ "password": "secret" }));
    root.basic(&name, "secret")
}
