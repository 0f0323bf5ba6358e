//! Searches and verifies the audit log of any node, so that one HTTP request covers the cluster.

use super::DISABLED;
use rookery_peer::rpc::{Raw, Rpc};
use rookery_peer::{Lane, PeerPool, PeerServices, kind, message};
use rookery_raft::controller::security_control::AuditAnchor;
use rookery_raft::ids::NodeId;
use rookery_security::audit::{Audit, AuditQuery, AuditReport, SearchResult};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::timeout;

/// The request to another node. From `metadata.version` 5. The response is a `Result<T, String>`;
/// `T` depends on the request.
const AUDIT: Rpc<Request, Raw> = Rpc::repeatable(Lane::Replication, kind::AUDIT);
const SEARCH_MAX: Duration = Duration::from_secs(8);
const VERIFY_MAX: Duration = Duration::from_secs(50);
/// After this wait for queued entries, the files are read without them.
const FLUSH_MAX: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
enum Request {
    Search(AuditQuery),
    /// Checks the log against its anchor: the last known entry, which the calling node takes from
    /// its own metadata.
    Verify(Option<AuditAnchor>),
}

/// The audit log of this node or of another. Errors are messages for the operator.
pub(super) enum NodeAudit<'a> {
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
        let Raw(response) = match self {
            Self::Local(audit) => timeout(limit, serve(audit, request)).await.map_err(|error| error.to_string())?,
            Self::Remote(pool, node) => {
                AUDIT.call(pool, node, &request, limit).await.map_err(|error| error.to_string())?
            }
        };
        rmp_serde::from_slice::<Result<T, String>>(&response).map_err(|error| format!("malformed response: {error}"))?
    }
}

async fn serve(audit: &Audit, request: Request) -> Raw {
    let Some(log) = audit.log() else { return refusal(DISABLED) };
    let _ = timeout(FLUSH_MAX, log.flush()).await;
    let response = match request {
        Request::Search(query) => log.search(query).await.map(success),
        Request::Verify(anchor) => log.verify(anchor).await.map(success),
    };
    response.unwrap_or_else(|error| refusal(&error.to_string()))
}

/// Serves this node's audit log to the other nodes.
pub fn service(audit: Audit) -> PeerServices {
    AUDIT.serve(audit, |audit, _, request| async move {
        let Ok(request) = request else { return Ok(refusal("malformed request")) };
        Ok(serve(&audit, request).await)
    })
}

fn success(value: impl Serialize) -> Raw {
    Raw(message::to_bytes(&Ok::<_, ()>(value)))
}

fn refusal(message: &str) -> Raw {
    Raw(message::to_bytes(&Err::<(), _>(message)))
}
