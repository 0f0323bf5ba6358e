//! [`VoterAdmission`]: accepts a voter's requests only from the process that responds at that
//! voter's address.
//!
//! A clone with unchanged settings has the voter's identity and can connect to every node. It could
//! win an election in the same term as the original. But nodes that dial the voter never reach it.
//! So from `metadata.version` 7, the first request of each incarnation waits for a probe of the
//! voter's addresses in this node's own metadata and settings:
//!
//! | at the first address where the node id responds | the sender |
//! |---|---|
//! | the sender | is admitted, instead of the earlier incarnation |
//! | another process | is refused |
//! | none, but the sender responds at an address that it announced | may register, which puts that address into the metadata |
//! | none | is refused |
//!
//! Invariant: a node admits one incarnation of each voter at a time.

use super::addresses::Addresses;
use super::context::NodeContext;
use bytes::Bytes;
use parking_lot::RwLock;
use rookery_base::mutation::mutation;
use rookery_base::stalls::{Kind, Work};
use rookery_broker::{Metadata, MetadataCell};
use rookery_peer::{Lane, PeerError, PeerIdentity, PeerPool, PeerService, ProbeOutcome, ServiceFuture};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{IncarnationId, NodeId, QuorumNodeId};
use rookery_raft::record::FeatureLevel;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The timeout of a probe: as long as an ordinary connect and handshake may take.
const RESPONSE_MAX: Duration = Duration::from_secs(3);
/// How long the result of a failed probe applies, so that a clone causes few probes.
const REFUSAL_LASTS: Duration = Duration::from_millis(200);

pub struct VoterAdmission {
    me: NodeId,
    metadata: MetadataCell,
    addresses: Arc<Addresses>,
    pool: PeerPool,
    voters: RwLock<BTreeMap<NodeId, VoterProcesses>>,
}

struct VoterProcesses {
    admitted: Option<IncarnationId>,
    refused: Option<RefusedProcess>,
    announced: Option<(IncarnationId, String)>,
    /// One probe at a time, so that an older result never replaces a newer one.
    probing: Arc<Semaphore>,
}

#[derive(Clone)]
struct RefusedProcess {
    incarnation: IncarnationId,
    at: Instant,
    may_register: bool,
    reason: Arc<str>,
}

impl VoterAdmission {
    pub fn new(node: &NodeContext) -> Arc<Self> {
        Arc::new(Self {
            me: node.config.node_id,
            metadata: node.metadata.clone(),
            addresses: node.addresses.clone(),
            pool: node.pool.clone(),
            voters: RwLock::default(),
        })
    }

    /// Puts the check in front of a service.
    pub fn guard(self: &Arc<Self>, lane: Lane, service: Arc<dyn PeerService>) -> Arc<dyn PeerService> {
        Arc::new(GuardedService { admission: self.clone(), lane, service })
    }

    /// Records where the sender claims to listen.
    pub fn note_move(&self, from: &PeerIdentity, address: &str) {
        if self.needs_probe(from) {
            self.with_voter(from, |voter| voter.announced = Some((from.incarnation, address.to_owned())));
        }
    }

    fn needs_probe(&self, from: &PeerIdentity) -> bool {
        let admitted = self.voters.read().get(&from.node_id).and_then(|voter| voter.admitted);
        // The handshake refuses another process with this node's own id.
        if admitted == Some(from.incarnation) || from.node_id == self.me || mutation!(CloneIsAdmitted) {
            return false;
        }
        let image = self.metadata.image();
        let id = QuorumNodeId { node_id: from.node_id, directory_id: from.directory_id };
        let is_voter = image.cluster.voters().iter().any(|voter| voter.id == id);
        if is_voter && !image.features.is_finalized(FeatureLevel::METADATA_7) {
            // Otherwise finalizing the upgrade would hold every heartbeat behind a probe.
            self.with_voter(from, |voter| voter.admitted = Some(from.incarnation));
            return false;
        }
        is_voter
    }

    fn with_voter<T>(&self, from: &PeerIdentity, access: impl FnOnce(&mut VoterProcesses) -> T) -> T {
        let new =
            || VoterProcesses { admitted: None, refused: None, announced: None, probing: Arc::new(Semaphore::new(1)) };
        access(self.voters.write().entry(from.node_id).or_insert_with(new))
    }

    async fn admit(&self, from: &PeerIdentity) -> Result<(), RefusedProcess> {
        let _turn = self.with_voter(from, |voter| voter.probing.clone()).acquire_owned().await;
        if !self.needs_probe(from) {
            return Ok(());
        }
        let earlier = self.with_voter(from, |voter| voter.refused.clone());
        let is_repeated = match earlier.filter(|earlier| earlier.incarnation == from.incarnation) {
            Some(earlier) if earlier.at.elapsed() < REFUSAL_LASTS => return Err(earlier),
            earlier => earlier.is_some(),
        };
        let work = Work::new(Kind::Peer, format!("verify a process that claims to be voter {}", from.node_id));
        let work = work.with_peer(from.node_id);
        let result = self.probe(from).await;
        match &result {
            Ok(()) => {
                self.with_voter(from, |voter| voter.admitted = Some(from.incarnation));
                self.pool.stalls().clear(work);
            }
            Err(refused) => {
                if !is_repeated && !refused.may_register {
                    tracing::warn!("{}", refused.reason);
                }
                self.pool.stalls().failed(work, &refused.reason);
                self.with_voter(from, |voter| voter.refused = Some(refused.clone()));
            }
        }
        result
    }

    async fn probe(&self, from: &PeerIdentity) -> Result<(), RefusedProcess> {
        let node = from.node_id;
        let known = self.pool.book().addresses(node);
        let mut found = None;
        for address in &known {
            found = responder(&self.pool, node, address).await;
            if found.is_some() {
                break;
            }
        }
        if found == Some(from.incarnation) {
            return Ok(());
        }
        let may_register = match self.with_voter(from, |voter| voter.announced.clone()) {
            Some((sender, address)) if found.is_none() && sender == from.incarnation => {
                responder(&self.pool, node, &address).await == Some(sender)
            }
            _ => false,
        };
        let remedy = match found {
            Some(_) => "Another process responds there: stop the copy, or run `rookery restore --new-cluster` on it",
            None => {
                "Check DNS and firewalls. If it has moved, update controller.quorum.voters on every node; if it \
                     is a copy, stop it"
            }
        };
        let reason = format!(
            "node {} refuses a process as voter {node}, because it does not respond at [{}]. {remedy}",
            self.me,
            known.join(", ")
        );
        Err(RefusedProcess { incarnation: from.incarnation, at: Instant::now(), may_register, reason: reason.into() })
    }
}

/// The process that is `node` of this cluster at `address`.
pub async fn responder(pool: &PeerPool, node: NodeId, address: &str) -> Option<IncarnationId> {
    match pool.probe_at(node, address, RESPONSE_MAX).await {
        ProbeOutcome::Responded { identity, .. } => Some(identity.incarnation),
        ProbeOutcome::Rejected { identity, refusal } if refusal.is_transient() => Some(identity.incarnation),
        _ => None,
    }
}

struct GuardedService {
    admission: Arc<VoterAdmission>,
    lane: Lane,
    service: Arc<dyn PeerService>,
}

impl PeerService for GuardedService {
    fn call(&self, from: PeerIdentity, kind: u16, body: Bytes) -> ServiceFuture<'_> {
        self.admission.addresses.note_request(&from);
        if !self.admission.needs_probe(&from) {
            return self.service.call(from, kind, body);
        }
        Box::pin(async move {
            if let Err(refused) = self.admission.admit(&from).await
                && !(refused.may_register && matches!(self.lane, Lane::Controller | Lane::Heartbeat))
            {
                let code = ErrorCode::NetworkException.code().unsigned_abs();
                return Err(PeerError::Service { code, message: refused.reason });
            }
            self.service.call(from, kind, body).await
        })
    }

    fn may_repeat(&self) -> bool {
        self.service.may_repeat()
    }

    fn keeps_requests(&self) -> bool {
        self.service.keeps_requests()
    }

    fn runs_inline(&self, kind: u16) -> bool {
        self.service.runs_inline(kind)
    }
}
