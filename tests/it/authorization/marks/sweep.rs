//! Sends every HTTP route and every Kafka API as one user, and collects the responses.
//!
//! The parent module searches them for marks: recognizable values that it has stored in resources.
//! The plan (`plan.txt`) adds probes, which are extra requests, and targets, which are the topics
//! and groups to put in a route's path.

use super::super::broker;
use super::super::matrix::{Cases, assert_every_api, run_cases};
use super::planting::Plan;
use crate::harness::response_bytes;
use crate::http_security::Client;
use crate::http_security::matrix::{Row, all_rows, operations};
use rookery_protocol::messages::header::read_response;
use rookery_protocol::messages::{ApiKey, Request};
use rookery_protocol::versions;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::ops::RangeBounds;

/// Each distinct response, with a request that got it.
pub type Responses = BTreeMap<String, String>;

#[derive(Clone, Copy, PartialEq)]
pub enum Pass {
    /// Every GET, and the plan's probes.
    Reads,
    Changes,
}

pub struct HttpSweep<'a> {
    plan: &'a Plan,
    operations: Vec<String>,
    /// The routes that have refused every request as malformed or unauthorized.
    pub unparsed: BTreeSet<String>,
    pub responses: Responses,
}

impl<'a> HttpSweep<'a> {
    pub fn new(plan: &'a Plan, root: &Client) -> Self {
        let operations = operations(root);
        Self { plan, unparsed: operations.iter().cloned().collect(), operations, responses: Responses::new() }
    }

    pub fn send(&mut self, client: &Client, pass: Pass) {
        let mut rows: Vec<Row<'_>> = all_rows();
        let listed: BTreeSet<_> = rows.iter().map(Row::operation).collect();
        for operation in self.operations.iter().filter(|operation| !listed.contains(*operation)) {
            let (method, route) = operation.split_once(' ').unwrap();
            rows.push(Row { status: 200, method, route, body: if method == "GET" { "" } else { "{}" } });
        }
        rows.retain(|row| (row.method == "GET") == (pass == Pass::Reads));
        if pass == Pass::Reads {
            for line in self.plan.lines("probes") {
                let fields: Vec<_> = line.splitn(3, ' ').chain([""]).collect();
                rows.push(Row { status: 200, method: fields[0], route: fields[1], body: fields[2] });
            }
        }
        let targets: Vec<_> =
            self.plan.lines("targets").into_iter().map(|line| line.split_once(' ').unwrap()).collect();
        for row in rows {
            let paths: BTreeSet<_> = targets.iter().map(|(topic, group)| row.path_of(topic, group)).collect();
            for path in paths {
                let response = client.send(row.method, &path, row.body);
                let request = format!("{} {path}", row.method);
                assert_ne!(response.status, 401, "{request}");
                if matches!(response.status, 400 | 422 | 500..) {
                    eprintln!("{request}: {:.200}", response.text);
                }
                // The registry also returns 422 for a well-formed request that its state rules out.
                if !matches!(response.status, 400 | 403 | 405 | 415) && (response.status != 422 || row.status == 422) {
                    self.unparsed.remove(&row.operation());
                }
                self.responses.insert(format!("{:?} {}", response.headers, response.text), request);
            }
        }
    }
}

struct KafkaSweep {
    client: broker::Client,
    sent: BTreeSet<(ApiKey, i16)>,
    responses: Responses,
}

impl Cases for KafkaSweep {
    fn variant<R: Request<Response: Debug>>(
        &mut self,
        label: &str,
        range: impl RangeBounds<i16>,
        _: &[&str],
        request: impl Fn(&mut broker::Client) -> R,
    ) {
        for version in versions::api(R::KEY).unwrap().accepted.clone().filter(|version| range.contains(version)) {
            self.client.version = version;
            let request = request(&mut self.client);
            // A request that does not parse would close the connection.
            let bytes = response_bytes(&mut self.client.stream, version, &request);
            // Only the bytes show records, and only the decoded response shows numbers.
            let raw = String::from_utf8_lossy(&bytes).into_owned();
            let decoded = read_response::<R>(bytes.into(), version).unwrap().1;
            for text in [raw, format!("{decoded:?}")] {
                self.responses.insert(text, format!("{} {version} {label}", R::KEY.name()));
            }
            self.sent.insert((R::KEY, version));
        }
    }
}

pub fn kafka(client: broker::Client) -> Responses {
    let mut sweep = KafkaSweep { client, sent: BTreeSet::new(), responses: Responses::new() };
    run_cases(&mut sweep);
    assert_every_api(&sweep.sent);
    sweep.responses
}
