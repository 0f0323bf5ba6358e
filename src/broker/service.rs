//! The controller's end of a [`super::ControllerChannel`]: MessagePack in, MessagePack out.
//!
//! Each response carries the controller's applied offset, which includes the request's own entry.
//!
//! A request about a broker must come from that broker's connection. Otherwise a node with a wrong
//! id could fence another broker, or change ISRs that it does not lead.

use super::Metadata;
use bytes::Bytes;
use rookery_peer::{PeerIdentity, PeerService, ServiceFuture, UPGRADE_PATHS, kind, message};
use rookery_raft::control_runtime::blocking;
use rookery_raft::controller::{ControllerCommand, ControllerError, ControllerRequest};
use rookery_raft::record::FeatureLevel;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;

/// The kind of a request to the controller, on the `Controller` and `Heartbeat` lanes (separate
/// peer connections).
pub const KIND_CONTROLLER: u16 = kind::CONTROLLER;
/// The kind of a [`ControllerCommand`], on the same lanes.
pub const KIND_COMMAND: u16 = kind::COMMAND;
/// Decoding a larger request, or encoding its response, could delay heartbeats.
const LARGE_REQUEST_BYTES: usize = 64 << 10;

/// Passes the requests of other nodes to this node's controller.
pub struct ControllerService {
    metadata: Arc<dyn Metadata>,
}

impl ControllerService {
    pub fn new(metadata: Arc<dyn Metadata>) -> Self {
        Self { metadata }
    }

    fn respond(&self, response: &ControllerResult<impl Serialize>, request_bytes: usize) -> Vec<Bytes> {
        let encode = || message::encode(&(self.metadata.image().offset, response));
        if request_bytes > LARGE_REQUEST_BYTES { blocking(encode) } else { encode() }
    }
}

impl PeerService for ControllerService {
    fn call(&self, from: PeerIdentity, kind: u16, body: Bytes) -> ServiceFuture<'_> {
        Box::pin(async move {
            let is_another = |sender| sender != from.node_id;
            if kind == KIND_COMMAND {
                let response = match decode_request::<ControllerCommand>(&body) {
                    Ok(command) if command.required_sender().is_some_and(is_another) => Err(wrong_sender(&from)),
                    Ok(ControllerCommand::Stamped(stamped)) if registers_older_release(&stamped.request) => {
                        Err(older_release(&from))
                    }
                    Ok(command) => self.metadata.submit_command(command).await,
                    // The decoder's message could quote a credential.
                    Err(_) => Err(ControllerError::InvalidRequest("malformed command".to_owned())),
                };
                return Ok(self.respond(&response, body.len()));
            }
            let response = match decode_request::<ControllerRequest>(&body) {
                Ok(request) if request.required_sender().is_some_and(is_another) => Err(wrong_sender(&from)),
                Ok(request) if registers_older_release(&request) => Err(older_release(&from)),
                Ok(request) if is_allowed_from_peers(&request) => self.metadata.submit(request).await,
                Ok(_) => Err(ControllerError::InvalidRequest("this request is internal to the controller".to_owned())),
                Err(error) => {
                    tracing::warn!(node = from.node_id.0, %error, "cannot decode a controller request");
                    Err(ControllerError::InvalidRequest(format!("malformed request: {error}")))
                }
            };
            Ok(self.respond(&response, body.len()))
        })
    }
}

fn wrong_sender(from: &PeerIdentity) -> ControllerError {
    tracing::warn!(node = from.node_id.0, "rejected a request sent on behalf of another broker");
    ControllerError::InvalidRequest(format!("node {} may not send requests on behalf of another broker", from.node_id))
}

/// Whether a broker registers with the levels of a release before 0.4.0. The peer server cannot
/// check a new broker, because it does not know its address yet.
fn registers_older_release(request: &ControllerRequest) -> bool {
    let ControllerRequest::RegisterBroker(request) = request else { return false };
    let FeatureLevel { name, level, .. } = FeatureLevel::METADATA_8;
    request.features.get(name).is_some_and(|range| range.max < level)
}

fn older_release(from: &PeerIdentity) -> ControllerError {
    let message = format!("broker {} cannot register with a release before 0.4.0: {UPGRADE_PATHS}", from.node_id);
    tracing::warn!("{message}");
    ControllerError::UnsupportedVersion(message)
}

/// Whether other nodes may send this request.
fn is_allowed_from_peers(request: &ControllerRequest) -> bool {
    use ControllerRequest::*;
    !matches!(request, Form(_) | FenceBroker { .. } | ExpireSessions | RebalanceLeaders)
}

fn decode_request<T: DeserializeOwned>(body: &[u8]) -> Result<T, rmp_serde::decode::Error> {
    let decode = || rmp_serde::from_slice(body);
    if body.len() > LARGE_REQUEST_BYTES { blocking(decode) } else { decode() }
}

pub(super) type ControllerResult<T> = Result<T, ControllerError>;

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use futures_util::future::{BoxFuture, pending, ready};
    use rookery_raft::controller::{
        AlterPartitionRequest, BrokerHeartbeatRequest, CommandResponse, ControllerResponse, DiskSpace,
        RegisterBrokerRequest, StampedRequest, UpdateDirectoriesRequest,
    };
    use rookery_raft::ids::{BrokerEpoch, ClusterId, DirectoryId, IncarnationId, MetadataOffset, NodeId};
    use rookery_raft::image::MetadataImage;
    use rookery_raft::record::{Address, FeatureRange};
    use std::time::Duration;
    use tokio::sync::watch;

    /// A controller that does whatever it is asked.
    struct Willing;

    impl Metadata for Willing {
        fn image(&self) -> Arc<MetadataImage> {
            MetadataImage::empty()
        }
        fn images(&self) -> watch::Receiver<Arc<MetadataImage>> {
            watch::Sender::new(self.image()).subscribe()
        }
        fn applied(&self, _: MetadataOffset) -> BoxFuture<'static, ()> {
            ready(()).boxed()
        }
        fn controller(&self) -> Option<NodeId> {
            None
        }
        fn another_controller(&self, _: NodeId) -> BoxFuture<'static, ()> {
            pending().boxed()
        }
        fn controller_was_wrong(&self, _: NodeId) {}
        fn report_stalled_image(&self) {}
        fn cluster_id(&self) -> Option<ClusterId> {
            None
        }
        fn submit(&self, _: ControllerRequest) -> BoxFuture<'static, Result<ControllerResponse, ControllerError>> {
            ready(Ok(ControllerResponse::Done)).boxed()
        }
    }

    async fn send_request(from: i32, request: &ControllerRequest) -> Result<ControllerResponse, ControllerError> {
        send(from, KIND_CONTROLLER, request).await
    }

    async fn send<Q: Serialize, R: DeserializeOwned>(from: i32, kind: u16, request: &Q) -> ControllerResult<R> {
        let from = PeerIdentity {
            cluster_id: None,
            node_id: NodeId(from),
            directory_id: DirectoryId::NONE,
            incarnation: IncarnationId::NONE,
            broker_epoch: BrokerEpoch(1),
        };
        let service = ControllerService::new(Arc::new(Willing));
        let response = service.call(from, kind, message::to_bytes(request)).await.expect("a response");
        message::decode::<(MetadataOffset, _)>(&response[0]).expect("readable").1
    }

    #[tokio::test]
    async fn a_broker_of_a_release_before_0_4_0_cannot_register() {
        for (max, is_accepted) in [(1, false), (7, false), (8, true)] {
            let request = ControllerRequest::RegisterBroker(RegisterBrokerRequest {
                cluster_id: ClusterId::NONE,
                id: NodeId(2),
                incarnation: IncarnationId::NONE,
                previous_epoch: BrokerEpoch::UNKNOWN,
                listeners: Vec::new(),
                peer_address: Address { host: "node2".into(), port: 9192 },
                gossip_address: None,
                rack: None,
                features: [(FeatureLevel::METADATA_8.name.to_owned(), FeatureRange { min: 1, max })].into(),
                directories: Vec::new(),
                in_doubt: Vec::new(),
                is_controller: false,
            });
            let stamped = StampedRequest { request: request.clone(), applied: None, stored: Vec::new() };
            let stamped =
                send::<_, CommandResponse>(2, KIND_COMMAND, &ControllerCommand::Stamped(stamped.into())).await;
            for error in [send_request(2, &request).await.err(), stamped.err()] {
                assert_eq!(error.is_some_and(|error| error.to_string().contains(UPGRADE_PATHS)), !is_accepted, "{max}");
            }
        }
    }

    #[tokio::test]
    async fn a_node_cannot_act_for_another_broker() {
        let (id, epoch) = (NodeId(2), BrokerEpoch(1));
        let requests = [
            ControllerRequest::BrokerHeartbeat(BrokerHeartbeatRequest {
                id,
                epoch,
                applied_offset: MetadataOffset(0),
                want_fence: true,
                want_shutdown: false,
                oldest_unfinished_commit: Duration::ZERO,
                disk_space: DiskSpace::Ample,
            }),
            ControllerRequest::UpdateDirectories(UpdateDirectoriesRequest {
                id,
                epoch,
                directories: vec![],
                reopened: vec![],
                lost: vec![],
                renewed: vec![],
            }),
            ControllerRequest::AlterPartition(AlterPartitionRequest { broker: id, epoch, partitions: vec![] }),
            ControllerRequest::AllocateProducerIds { broker: id, epoch },
        ];
        for request in &requests {
            assert!(matches!(send_request(3, request).await, Err(ControllerError::InvalidRequest(_))), "{request:?}");
            assert_eq!(send_request(2, request).await, Ok(ControllerResponse::Done), "{request:?}");
        }
        let anybody = ControllerRequest::DeleteTopics { topics: vec![] };
        assert_eq!(send_request(3, &anybody).await, Ok(ControllerResponse::Done));
    }
}
