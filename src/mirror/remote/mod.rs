//! [`Remote`]: a Kafka client of a mirror's source or of this cluster.
//!
//! | file | job |
//! |---|---|
//! | this one | single requests, metadata and leaders |
//! | `requests` | batched requests, with a result for each item |
//! | `source`, `connector` | the source's brokers; checked connections to them |
//! | `users` | the pages of a Rookery source's users |
//! | `members` | a Rookery source's members of groups |
//! | `local` | this cluster, through envelopes |
//!
//! Every request has a timeout, and the caller retries. No request creates a topic.

mod connector;
mod local;
mod members;
mod requests;
mod source;
#[cfg(test)]
mod tests;
mod users;

pub use connector::SourceConnector;
pub use requests::OffsetKind;
pub use users::UserReader;

use crate::error::MirrorError;
use local::LocalCluster;
use rookery_broker::Metadata;
use rookery_client::envelope::EnvelopeSender;
use rookery_client::{ClientConfig, Connection, Stream};
use rookery_protocol::messages::{ApiVersionsRequest, MetadataResponse, Request};
use rookery_raft::ids::{NodeId, TopicPartition};
use source::SourceCluster;
use std::sync::Arc;
use std::time::Duration;

/// For the source's quotas and logs.
pub const CLIENT_ID: &str = "rookery-mirror";
/// Includes the time to connect. A timeout inside a request must be shorter.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const CONFIG: ClientConfig =
    ClientConfig { client_id: CLIENT_ID, request_timeout: REQUEST_TIMEOUT, connections_max: 8, silence: None };

/// A client of one cluster. Clones share their connections.
#[derive(Clone)]
pub struct Remote(Target);

#[derive(Clone)]
enum Target {
    Source(Arc<SourceCluster>),
    Local(Arc<LocalCluster>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionLeader {
    pub id: i32,
    /// -1 if the cluster has no leader epochs.
    pub epoch: i32,
}

impl Remote {
    pub fn source(connector: SourceConnector) -> Self {
        Self(Target::Source(Arc::new(SourceCluster::new(connector))))
    }

    pub fn local(node: NodeId, metadata: Arc<dyn Metadata>, envelopes: Arc<EnvelopeSender>) -> Self {
        Self(Target::Local(Arc::new(LocalCluster { node, metadata, envelopes })))
    }

    /// Sends a request to any broker, in the highest common version.
    pub async fn any<R: Request>(&self, request: &R) -> Result<R::Response, MirrorError> {
        match &self.0 {
            Target::Source(source) => Ok(source.any(request).await?),
            Target::Local(local) => Ok(local.send(local.any_broker(), request, i16::MAX).await?),
        }
    }

    /// Makes [`Self::any`] and [`Self::metadata`] prefer the source's next broker.
    pub fn rotate(&self) {
        if let Target::Source(source) = &self.0 {
            source.rotate();
        }
    }

    /// Sends a request to one broker, in the highest common version up to `version_max`.
    pub async fn node<R: Request>(&self, id: i32, request: &R, version_max: i16) -> Result<R::Response, MirrorError> {
        match &self.0 {
            Target::Source(source) => Ok(source.send(&source.address_of(id).await?, request, version_max).await?),
            Target::Local(local) => Ok(local.send(NodeId(id), request, version_max).await?),
        }
    }

    /// Requests the highest common version of `R` from one broker, or from any. `None` if the
    /// broker lacks the API.
    pub async fn version<R: Request>(&self, id: Option<i32>) -> Result<Option<i16>, MirrorError> {
        let request = ApiVersionsRequest {
            client_software_name: CLIENT_ID.into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        };
        let response = match id {
            Some(id) => self.node(id, &request, i16::MAX).await?,
            None => self.any(&request).await?,
        };
        rookery_client::check(response.error_code, None)?;
        let offered = response.api_keys.iter().find(|api| api.api_key == R::KEY as i16);
        Ok(offered.map(|api| api.max_version.min(*R::VERSIONS.end())))
    }

    /// Like [`Self::version`], without a round trip if a connection to the broker is open.
    pub async fn known_version<R: Request>(&self, id: i32) -> Result<Option<i16>, MirrorError> {
        match &self.0 {
            Target::Source(source) => Ok(source.version::<R>(id).await?),
            Target::Local(_) => self.version::<R>(Some(id)).await,
        }
    }

    /// A connection of the caller's own to a source broker. Its requests have no timeout.
    ///
    /// Each response waits for memory in `Sources::fetches`, and holds it until its last `Bytes` is
    /// dropped. So the release of one response must never depend on the arrival of another.
    pub async fn connect(&self, id: i32) -> Result<Connection<Stream>, MirrorError> {
        match &self.0 {
            Target::Source(source) => Ok(source.connector.connect_fetcher(&source.address_of(id).await?).await?),
            Target::Local(_) => Err(MirrorError::Invalid("only a source has connections".to_owned())),
        }
    }

    /// The current brokers and the named topics; all topics for `None`.
    pub async fn metadata(&self, topics: Option<&[String]>) -> Result<MetadataResponse, MirrorError> {
        match &self.0 {
            Target::Source(source) => Ok(source.metadata(topics).await?),
            Target::Local(local) => Ok(local.metadata(topics)),
        }
    }

    /// The leader as last known. After an error, [`Self::metadata`] updates it.
    pub async fn leader(&self, partition: &TopicPartition) -> Result<PartitionLeader, MirrorError> {
        if self.known_leader(partition).is_err() {
            self.metadata(Some(&[partition.topic.to_string()])).await?;
        }
        self.known_leader(partition)
    }

    fn known_leader(&self, partition: &TopicPartition) -> Result<PartitionLeader, MirrorError> {
        match &self.0 {
            Target::Source(source) => source.leader(partition),
            Target::Local(local) => local.leader(partition),
        }
    }
}
