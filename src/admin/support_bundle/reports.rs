//! Requests and serves *reports*: what only a node itself knows, for its directory in a support
//! bundle.
//!
//! Nodes are queried directly on their peer ports, so this needs neither a controller nor their
//! HTTP listeners. A node withholds its secrets before its report leaves the process.

use super::disclosure::WITHHELD;
use super::pretty;
use crate::{Caller, NodeView, Problem};
use futures_util::future::join_all;
use rookery_api::rfc3339;
use rookery_base::config::ServerConfig;
use rookery_client::now_ms;
use rookery_peer::rpc::{NO_BODY, Raw, Rpc};
use rookery_peer::{Lane, PeerError, PeerServices, kind, message};
use rookery_raft::ids::NodeId;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::time::timeout;

const REPORT: Rpc<Raw, Report> = Rpc::repeatable(Lane::Replication, kind::SUPPORT_REPORT);
/// A report probes the voters and brokers, some of which may hang.
const TIMEOUT: Duration = Duration::from_secs(10);
const METRICS_BYTES_MAX: usize = 8 << 20;

/// Each node's report, or why it is missing.
pub(super) type ByNode = BTreeMap<NodeId, Result<Report, String>>;

/// One node's files. They travel as text, so a newer node can add to them.
#[derive(Serialize, Deserialize)]
pub(super) struct Report {
    pub version: String,
    pub status: String,
    pub settings: String,
    /// In the Prometheus text format, or why they are missing.
    pub metrics: Result<String, String>,
}

/// Writes this node's report. Clones share their state.
#[derive(Clone)]
pub struct Reporter {
    config: Arc<ServerConfig>,
    /// Set later, because the peer listener starts before the view exists.
    view: Arc<OnceLock<Weak<dyn NodeView>>>,
}

impl Reporter {
    pub fn new(config: Arc<ServerConfig>) -> Self {
        Self { config, view: Arc::default() }
    }

    /// Until this is called, the node refuses to report.
    pub fn set_view(&self, view: Weak<dyn NodeView>) {
        self.view.get_or_init(|| view);
    }

    /// Serves the report to the other nodes.
    pub fn service(&self) -> PeerServices {
        REPORT.serve(self.clone(), |reporter, _, _| async move { reporter.report().await })
    }

    async fn report(&self) -> Result<Report, PeerError> {
        let view = self.view.get().and_then(Weak::upgrade);
        let view = view.ok_or_else(|| message::refusal("the node is starting or stopping"))?;
        let version = env!("CARGO_PKG_VERSION");
        let time = rfc3339(now_ms());
        let cluster = view.cluster_status().await;
        let of_partitions = false;
        let metrics = view.metrics(of_partitions).await;
        let too_large = || format!("they exceed {} MiB; scrape /metrics on that node", METRICS_BYTES_MAX >> 20);
        let metrics = Some(metrics).filter(|metrics| metrics.len() <= METRICS_BYTES_MAX).ok_or_else(too_large);
        let status = json!({
            "version": version,
            "platform": format!("{} {}", std::env::consts::OS, std::env::consts::ARCH),
            "cores": std::thread::available_parallelism().ok(),
            "time": time,
            "not_ready": view.not_ready(),
            "cluster": cluster,
        });
        let settings = self.config.settings.shareable().map(|setting| {
            (setting.name, json!({ "value": setting.value.unwrap_or(WITHHELD), "source": setting.source.to_string() }))
        });
        let settings = pretty(&BTreeMap::from_iter(settings));
        Ok(Report { version: version.to_owned(), status: pretty(&status), settings, metrics })
    }
}

/// Requests the report of every node that this one knows, including fenced brokers.
pub(super) async fn gather(caller: &Caller) -> Result<ByNode, Problem> {
    let (peers, reporter) = (caller.peers()?, caller.reporter()?);
    let scene = caller.view().scene().await;
    let mut nodes: BTreeSet<NodeId> = scene.image.cluster.brokers().map(|broker| broker.id()).collect();
    nodes.extend(scene.voters.keys());
    nodes.insert(scene.node);
    // Only gossip knows a controller that does not vote.
    for (id, address) in caller.view().live_peers() {
        if nodes.insert(id) {
            peers.book().set_if_unknown(id, &address.to_string());
        }
    }
    let reports = nodes.into_iter().map(|node| async move {
        let report = if node == caller.node_id() {
            timeout(TIMEOUT, reporter.report()).await.unwrap_or(Err(PeerError::TimedOut { node, timeout: TIMEOUT }))
        } else {
            REPORT.call(peers, node, &NO_BODY, TIMEOUT).await
        };
        (node, report.map_err(reason))
    });
    Ok(join_all(reports).await.into_iter().collect())
}

fn reason(error: PeerError) -> String {
    match error {
        // Nodes refuse the peers of earlier releases.
        PeerError::UnknownKind(_) => "the node runs release 0.4.0, which sends no report".to_owned(),
        PeerError::BackingOff(cause) => cause.to_string(),
        error => error.to_string(),
    }
}
