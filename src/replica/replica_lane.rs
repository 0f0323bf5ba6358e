//! The peer-port endpoint for the requests of other replicas.

use super::error::ReplicaError;
use super::message::{
    BatchRequest, BatchResponse, CompactionStates, ConsumedPartitions, ReplicaFetchRequest, ReplicaFetchResponse,
    ReplicaProgress, RunRequest, RunResponse,
};
use super::replica_manager::ReplicaManager;
use super::replica_manager::{leader_epochs, new_copies, tight_disks};
use bytes::Bytes;
use rookery_peer::{PeerError, PeerIdentity, PeerService, ServiceFuture, kind};
use std::sync::{Arc, OnceLock};

/// Serves the lane `Replication`. It rejects requests until [`open`](Self::open) is called.
#[derive(Clone, Default)]
pub struct ReplicaLane {
    manager: Arc<OnceLock<Arc<ReplicaManager>>>,
}

impl ReplicaLane {
    /// The replicas, once the broker has started.
    pub fn manager(&self) -> Option<&Arc<ReplicaManager>> {
        self.manager.get()
    }

    /// Starts serving with `manager`. Panics if called twice.
    pub fn open(&self, manager: Arc<ReplicaManager>) {
        assert!(self.manager.set(manager).is_ok(), "replicas are opened once in a node's life");
    }
}

impl PeerService for ReplicaLane {
    fn call(&self, from: PeerIdentity, kind: u16, body: Bytes) -> ServiceFuture<'_> {
        Box::pin(async move {
            let service = self.manager.get().and_then(|manager| manager.service());
            match kind {
                kind::FETCH | kind::COPY => {
                    let decoded = ConsumedPartitions::decode(body).and_then(|(consumed, body)| {
                        Ok((CompactionStates::decode(body, ReplicaFetchRequest::decode)?, consumed))
                    });
                    let response = match (decoded, service) {
                        // A broker may fetch only under its own id.
                        (Ok(((request, states), consumed)), Some(service)) if request.broker == from.node_id => {
                            let (response, states) = match kind {
                                kind::COPY => service.copy(request, states).await,
                                _ => service.fetch(request, states, consumed).await,
                            };
                            let encoded = service.producers_of(&response).encode(states.encode(response.encode()));
                            return Ok(service.append_times_of(&response).encode(encoded));
                        }
                        (Ok(_), _) => ReplicaFetchResponse::refused(&ReplicaError::InconsistentClusterId),
                        (Err(error), _) => {
                            tracing::warn!(node = from.node_id.0, %error, "cannot decode a replica fetch request");
                            ReplicaFetchResponse::refused(&ReplicaError::InconsistentClusterId)
                        }
                    };
                    Ok(response.encode())
                }
                kind::PROGRESS => {
                    let taken = match (ReplicaProgress::decode(body), service) {
                        (Ok(progress), Some(service)) if progress.broker == from.node_id => {
                            service.progress(&progress).is_ok()
                        }
                        _ => false,
                    };
                    // 0 accepts the message, and 1 makes the follower repeat it.
                    Ok(vec![Bytes::from_static(if taken { &[0] } else { &[1] })])
                }
                kind::BATCH => match (CompactionStates::decode(body, BatchRequest::decode), self.manager.get()) {
                    (Ok((request, states)), Some(manager)) if request.broker == from.node_id => {
                        let (response, states) = manager.batch_for(request, states).await;
                        Ok(states.encode(response.encode()))
                    }
                    _ => Ok(BatchResponse::refused(&ReplicaError::InconsistentClusterId).encode()),
                },
                kind::BATCH_RUN => match (CompactionStates::decode(body, RunRequest::decode), self.manager.get()) {
                    (Ok((request, states)), Some(manager)) if request.broker == from.node_id => {
                        let (response, states) = manager.run_for(request, states).await;
                        Ok(states.encode(response.encode()))
                    }
                    _ => Ok(RunResponse::refused(&ReplicaError::InconsistentClusterId).encode()),
                },
                kind::DIVERGENCE => {
                    Ok(leader_epochs::serve(self.manager.get().map(|manager| &**manager), from.node_id, &body).await)
                }
                kind::NEW_COPY => new_copies::serve(self.manager.get().map(|manager| &**manager), &body),
                kind::TIGHT_DISKS => tight_disks::serve(self.manager.get().map(|manager| &**manager), &body),
                _ => Err(PeerError::UnknownKind(kind)),
            }
        })
    }

    /// False, because a fetch's content moves into its session. If a parked fetch kept its request
    /// memory, it could block the progress message that it waits for.
    fn keeps_requests(&self) -> bool {
        false
    }

    fn runs_inline(&self, kind: u16) -> bool {
        matches!(kind, kind::FETCH | kind::PROGRESS)
    }
}
