//! FindCoordinator (key 10): the broker that coordinates a group or a transactional id. A request
//! has one key before version 4, and several since.

use super::Handlers;
use super::context::RequestContext;
use super::endpoints::alive_endpoint;
use crate::net::ConnectionInfo;
use rookery_broker::Advertising;
use rookery_coordinator::group::{OffsetFetchRequest, partition_of};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::find_coordinator::Coordinator;
use rookery_protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse};
use rookery_protocol::topics::{GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC};
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;

pub const GROUP: i8 = 0;
pub const TRANSACTION: i8 = 1;
/// Since version 6. Only Kafka's brokers use it; share consumers look up their group.
const SHARE: i8 = 2;
const NOT_FINALIZED: &str = "transactions are not enabled: run `rookery cluster finalize-upgrade`";

/// The topic whose leaders coordinate a type of key, or an error with its message.
type StateTopic = Result<&'static str, (ErrorCode, &'static str)>;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let version = context.version;
    let keys = if version >= 4 { request.coordinator_keys } else { vec![request.key] };
    let topic = state_topic(handlers, version, request.key_type);
    let advertising = handlers.broker.advertising();
    let named =
        |image: &MetadataImage| keys.iter().filter_map(|key| leader(image, advertising, topic.ok()?, key)).collect();
    let image = handlers.broker.settled_image(named).await;
    let mut coordinators: Vec<_> =
        keys.into_iter().map(|key| find(&image, advertising, &context.connection, topic, key)).collect();
    if version >= 4 {
        return FindCoordinatorResponse { coordinators, ..Default::default() };
    }
    let one = coordinators.pop().unwrap_or_default();
    FindCoordinatorResponse {
        error_code: one.error_code,
        error_message: one.error_message,
        node_id: one.node_id,
        host: one.host,
        port: one.port,
        ..Default::default()
    }
}

impl Handlers {
    /// Starts to create the topics of the group and transaction coordinators, if they are missing.
    /// Returns whether this broker has loaded both coordinators of one key.
    pub async fn prepare_coordinators(&self) -> bool {
        const KEY: &str = "any";
        for key_type in [GROUP, TRANSACTION] {
            let _ = state_topic(self, 0, key_type);
        }
        let request = OffsetFetchRequest { group_id: KEY.into(), topics: None, require_stable: false };
        let has_transactions = match self.transactions() {
            Ok(coordinator) => !coordinator.peek(KEY).await.is_err_and(ErrorCode::is_retriable),
            Err(_) => true,
        };
        has_transactions && self.groups.fetch_offsets(request).await.is_ok()
    }
}

/// The topic for `key_type`. On first use it is created in the background while the client retries.
fn state_topic(handlers: &Handlers, version: i16, key_type: i8) -> StateTopic {
    let is_missing = |topic| handlers.broker.image().topics.by_name(topic).is_none();
    match key_type {
        GROUP => {
            if is_missing(GROUP_METADATA_TOPIC) {
                handlers.broker.create_group_metadata_topic();
            }
            Ok(GROUP_METADATA_TOPIC)
        }
        TRANSACTION => {
            let coordinator = handlers.transactions().map_err(|_| (no_transactions(version), NOT_FINALIZED))?;
            if is_missing(TRANSACTION_STATE_TOPIC) {
                coordinator.create_topic();
            }
            Ok(TRANSACTION_STATE_TOPIC)
        }
        SHARE => Err((ErrorCode::InvalidRequest, "there is no share coordinator: use the group's coordinator")),
        _ => Err((ErrorCode::InvalidRequest, "the key type is neither group nor transaction")),
    }
}

/// The leader of the partition that holds the key.
fn leader(image: &MetadataImage, advertising: Advertising, topic: &str, key: &str) -> Option<NodeId> {
    let topic = image.topics.by_name(topic)?;
    let partitions = i32::try_from(topic.partitions.len()).expect("partition numbers are i32");
    topic.partition(partition_of(key, partitions)).map(|p| advertising.leader(p))
}

/// The error while transactions are disabled. The client must fail at once and print the message:
/// librdkafka (up to version 2) needs an authorization error for that, and the Java client (from
/// version 4) any other.
fn no_transactions(version: i16) -> ErrorCode {
    if version >= 4 { ErrorCode::UnsupportedVersion } else { ErrorCode::TransactionalIdAuthorizationFailed }
}

fn find(
    image: &MetadataImage,
    advertising: Advertising,
    connection: &ConnectionInfo,
    topic: StateTopic,
    key: SmolStr,
) -> Coordinator {
    let refused = |error: ErrorCode, message: &str| Coordinator {
        key: key.clone(),
        node_id: -1,
        port: -1,
        error_code: error.code(),
        error_message: Some(SmolStr::new(message)),
        ..Default::default()
    };
    let topic = match topic {
        Ok(topic) => topic,
        Err((error, message)) => return refused(error, message),
    };
    let unavailable = || refused(ErrorCode::CoordinatorNotAvailable, ErrorCode::CoordinatorNotAvailable.message());
    let coordinator = leader(image, advertising, topic, &key);
    match coordinator.and_then(|id| alive_endpoint(image, id, &connection.listener)) {
        None => unavailable(),
        Some(endpoint) => Coordinator {
            node_id: endpoint.node_id,
            host: endpoint.host,
            port: endpoint.port,
            error_message: None,
            key,
            ..Default::default()
        },
    }
}
