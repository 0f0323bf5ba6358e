//! Searches and verifies the audit log of any node, so that one HTTP request covers the cluster.

pub(crate) use super::search::SearchResult;

use super::{Audit, AuditLog, AuditQuery, AuditReport, verify_directory};
use crate::peer::{Lane, PeerIdentity, PeerPool, PeerService, ServiceFuture};
use bytes::Bytes;
use rookery_raft::controller::security_control::AuditAnchor;
use rookery_raft::ids::NodeId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The request kind on [`LANE`], from `metadata.version` 5.
pub(crate) const KIND_AUDIT: u16 = 0x600;
/// The only lane that does not use the control runtime.
pub(crate) const LANE: Lane = Lane::Replication;
const SEARCH_MAX: Duration = Duration::from_secs(8);
const VERIFY_MAX: Duration = Duration::from_secs(50);
/// After this wait for queued entries, the files are read without them.
const FLUSH_MAX: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
enum Request {
    Search(AuditQuery),
    /// The calling node supplies the anchor from its own metadata.
    Verify(Option<AuditAnchor>),
}

/// The audit log of this node or of another. Errors are messages for the operator.
pub(crate) enum NodeAudit<'a> {
    Local(&'a Audit),
    Remote(&'a PeerPool, NodeId),
}

impl NodeAudit<'_> {
    pub async fn search(self, query: AuditQuery) -> Result<SearchResult, String> {
        self.call(Request::Search(query), SEARCH_MAX).await
    }

    pub async fn verify(self, anchor: Option<AuditAnchor>) -> Result<AuditReport, String> {
        self.call(Request::Verify(anchor), VERIFY_MAX).await
    }

    async fn call<T: DeserializeOwned>(self, request: Request, limit: Duration) -> Result<T, String> {
        let response = match self {
            Self::Local(audit) => timeout(limit, audit.serve(request)).await.map_err(|error| error.to_string())?,
            Self::Remote(pool, node) => {
                let call = pool.call(node, LANE, KIND_AUDIT, vec![encode(&request)], limit);
                call.await.map_err(|error| error.to_string())?
            }
        };
        rmp_serde::from_slice::<Result<T, String>>(&response).map_err(|error| format!("malformed response: {error}"))?
    }
}

impl Audit {
    async fn serve(&self, request: Request) -> Bytes {
        let Some(log) = &self.0 else {
            return refusal("the audit log is off: see audit.log.enable and cluster.secret.file");
        };
        let _ = timeout(FLUSH_MAX, log.flush()).await;
        log.respond(request).await.unwrap_or_else(|error| refusal(&error.to_string()))
    }
}

impl AuditLog {
    async fn respond(self: &Arc<Self>, request: Request) -> std::io::Result<Bytes> {
        self.read(|log| {
            let config = &log.config;
            match request {
                Request::Search(query) => query.run(&config.directory).map(success),
                Request::Verify(anchor) => {
                    let anchored_sequence = anchor.as_ref().map(|anchor| anchor.sequence);
                    let anchors: Vec<_> = anchor.into_iter().chain(log.head.borrow().clone()).collect();
                    let report = verify_directory(&config.directory, std::slice::from_ref(&config.secret), &anchors)?;
                    Ok(success(AuditReport { node: Some(config.node), anchored_sequence, ..report }))
                }
            }
        })
        .await
    }
}

impl PeerService for Audit {
    fn call(&self, _: PeerIdentity, _: u16, body: Bytes) -> ServiceFuture<'_> {
        Box::pin(async move {
            Ok(vec![match rmp_serde::from_slice(&body) {
                Ok(request) => self.serve(request).await,
                Err(_) => refusal("malformed request"),
            }])
        })
    }

    fn may_repeat(&self) -> bool {
        true
    }
}

fn success(value: impl Serialize) -> Bytes {
    encode(&Ok::<_, ()>(value))
}

fn refusal(message: &str) -> Bytes {
    encode(&Err::<(), _>(message))
}

fn encode(value: &impl Serialize) -> Bytes {
    rmp_serde::to_vec_named(value).expect("a message is plain data").into()
}
