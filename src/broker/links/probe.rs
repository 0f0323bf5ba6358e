//! The probe with which a broker tests a link, and learns whether it has been fenced.
//!
//! The request is empty, because the connection identifies the broker. It uses the probe lane, a
//! separate peer connection where no other traffic can delay it.

use crate::{Metadata, MetadataCell};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use rookery_peer::rpc::{NO_BODY, Raw, Rpc};
use rookery_peer::{Lane, PeerError, PeerPool, PeerServices, kind};
use rookery_raft::ids::{MetadataOffset, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::future::pending;
use std::io::ErrorKind;
use std::time::Duration;

const FENCING_STATUS: Rpc<Raw, FencingStatus> = Rpc::new(Lane::Probe, kind::FENCING_STATUS);
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
struct FencingStatus {
    /// The offset of the responder's metadata, unless the caller's epoch is unfenced in it.
    fenced_at: Option<MetadataOffset>,
}

/// Serves probes from this node's metadata.
pub fn service(metadata: MetadataCell) -> PeerServices {
    FENCING_STATUS.serve(metadata, |metadata, from, _| async move {
        let image = metadata.image();
        let caller = image.cluster.broker(from.node_id);
        let is_fenced = caller.is_none_or(|broker| broker.fenced || broker.epoch() != from.broker_epoch);
        Ok(FencingStatus { fenced_at: is_fenced.then_some(image.offset) })
    })
}

/// The result of one probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProbeOutcome {
    Responded {
        fenced_at: Option<MetadataOffset>,
    },
    /// The host is reachable, but refuses the connection.
    Refused,
    Silent,
}

impl From<PeerError> for ProbeOutcome {
    fn from(error: PeerError) -> Self {
        match error {
            PeerError::BackingOff(cause) => Self::from(*cause),
            PeerError::Connect { kind: ErrorKind::ConnectionRefused, .. } | PeerError::Refused { .. } => Self::Refused,
            _ => Self::Silent,
        }
    }
}

/// Keeps at most one probe per node in flight.
pub(super) struct Prober {
    pool: PeerPool,
    nodes: BTreeSet<NodeId>,
    in_flight: FuturesUnordered<BoxFuture<'static, (NodeId, ProbeOutcome)>>,
}

impl Prober {
    pub fn new(pool: PeerPool) -> Self {
        Self { pool, nodes: BTreeSet::new(), in_flight: FuturesUnordered::new() }
    }

    pub fn start(&mut self, node: NodeId) {
        if self.nodes.insert(node) {
            let probed = probe(self.pool.clone(), node);
            self.in_flight.push(probed.map(move |result| (node, result.unwrap_or_else(ProbeOutcome::from))).boxed());
        }
    }

    /// Drives the probes until one ends. Cancel-safe.
    pub async fn next(&mut self) -> (NodeId, ProbeOutcome) {
        let Some((node, probed)) = self.in_flight.next().await else { return pending().await };
        self.nodes.remove(&node);
        (node, probed)
    }
}

async fn probe(pool: PeerPool, node: NodeId) -> Result<ProbeOutcome, PeerError> {
    let FencingStatus { fenced_at } = FENCING_STATUS.call(&pool, node, &NO_BODY, TIMEOUT).await?;
    Ok(ProbeOutcome::Responded { fenced_at })
}
