//! A share group's HTTP routes. Each request goes to a random node, so deposed leaders get some.

use super::TOPIC;
use crate::history::{Clock, Journal, Op};
use crate::{http, nodes, reader};
use anyhow::{Context, Result, ensure};
use serde::de::DeserializeOwned;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(6);

pub(super) struct GroupApi {
    pub journal: Journal,
    pub nodes: Vec<i32>,
    pub group: &'static str,
    path: String,
}

impl GroupApi {
    pub fn new(journal: Journal, nodes: Vec<i32>, group: &'static str) -> Result<Self> {
        let cluster = reader::describe(&nodes, TOPIC)?.0.cluster_id.context("the cluster has no id")?;
        Ok(Self { journal, nodes, group, path: format!("/v3/clusters/{cluster}/share-groups/{group}") })
    }

    /// `None` if the request failed, which the history notes. Refused credentials are an anomaly.
    pub fn post<T: DeserializeOwned>(&self, verb: &str, request: &serde_json::Value) -> Result<Option<T>> {
        let node = self.nodes[rand::random_range(0..self.nodes.len())];
        let response = http::post(nodes::admin(node), &format!("{}/{verb}", self.path), &request.to_string(), TIMEOUT);
        if let Ok((401 | 403, detail)) = &response {
            let what = format!("node {node} accepts the admin's credentials");
            self.journal.write(Op::Awaited { what, since: Clock::now(), reached: false, detail: detail.clone() })?;
        }
        let parsed = response.context("without a response").and_then(|(status, body)| {
            ensure!(matches!(status, 200 | 207), "with status {status}: {body}");
            serde_json::from_str::<T>(&body).context("with a malformed response")
        });
        if let Err(error) = &parsed {
            self.journal.write(Op::Trouble { error: format!("{verb} {error:#} (node {node})") })?;
        }
        Ok(parsed.ok())
    }
}
