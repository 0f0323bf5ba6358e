//! Kafka's requests: one file per API.
//!
//! In: frames of a connection. Out: responses. A handler turns a wire message into calls of the rooms below and their
//! answer into a wire message; it holds no state and decides nothing that another handler could see.
//!
//! [`Handlers::handle`](crate::net::RequestHandler::handle) reads the header, refuses what this broker does not speak (a
//! closed connection, as in Kafka; ApiVersions answers with the list instead), and runs the handler. Only Produce works
//! before it returns, because appends of one connection must keep their order; everything else is decoded and runs when its turn to be
//! answered has come, so that requests of one connection are as sequential as in Kafka. What a request may take meanwhile is in `memory.rs`.

mod add_raft_voter;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod api_versions;
mod authorized_operations;
mod broker_loggers;
mod config_changes;
mod create_partitions;
mod create_topics;
mod delete_groups;
mod delete_records;
mod delete_topics;
mod describe_cluster;
mod describe_configs;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_topic_partitions;
mod elect_leaders;
mod endpoints;
mod errors;
mod fetch;
mod fetch_sessions;
mod find_coordinator;
mod groups;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod join_group;
mod leave_group;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod memory;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod produce;
mod record_validation;
mod remove_raft_voter;
mod request;
mod sync_group;
mod unregister_broker;
mod update_features;

use crate::broker::Broker;
use crate::coordinator::ReplicaLog;
use crate::coordinator::group::GroupCoordinator;
use crate::memory::Held;
use crate::net::{ConnectionInfo, Handled, Reply, RequestHandler};
use crate::replica::{ProducerAdmission, ReplicaManager};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_protocol::codec::{DecodeError, DecodeLimits, Decoder, SmolStr};
use rookery_protocol::messages::{ApiKey, RequestHeader, RequestKind, ResponseKind, response_frame};
use rookery_protocol::versions;
use std::sync::Arc;

/// Everything handlers work with.
#[derive(Clone)]
pub struct Handlers {
    pub(crate) broker: Arc<Broker>,
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) groups: Arc<GroupCoordinator<ReplicaLog>>,
    pub(crate) fetch_sessions: Arc<fetch_sessions::FetchSessions>,
    memory: Arc<memory::Memory>,
    producers: Option<Arc<ProducerAdmission>>,
}

/// One request's surroundings.
pub(crate) struct RequestContext {
    pub connection: Arc<ConnectionInfo>,
    pub version: i16,
    pub correlation_id: i32,
    pub client_id: Option<SmolStr>,
}

impl RequestContext {
    /// As the client calls itself; empty if it does not.
    fn client_id(&self) -> Arc<str> {
        self.client_id.as_deref().unwrap_or_default().into()
    }

    fn reply(&self, response: ResponseKind) -> Handled {
        match response_frame(&response, self.version, self.correlation_id) {
            Ok(frame) => Handled::Reply(Reply { frame, held: None }),
            // A handler filled in what this version cannot say: its test should have told.
            Err(error) => Handled::Close(format!("the answer to {} cannot be written: {error}", response.key().name())),
        }
    }
}

impl Handlers {
    /// Handlers over the rooms below.
    pub fn new(broker: Arc<Broker>, replicas: Arc<ReplicaManager>, groups: Arc<GroupCoordinator<ReplicaLog>>) -> Self {
        let limits = &broker.config.limits;
        let fetch_sessions =
            Arc::new(fetch_sessions::FetchSessions::new(limits.fetch_sessions, limits.memory.fetch_sessions));
        let memory = Arc::new(memory::Memory::new(&limits.memory));
        Self { broker, replicas, groups, fetch_sessions, memory, producers: None }
    }

    /// Makes Produce refuse the producer ids that `producers` does not admit.
    pub fn with_producer_admission(self, producers: Arc<ProducerAdmission>) -> Self {
        Self { producers: Some(producers), ..self }
    }

    /// The request in a frame, which counts for so many bytes, once `held` has room for what is made of it.
    async fn read(
        &self,
        connection: &Arc<ConnectionInfo>,
        (key, frame, frame_bytes): (ApiKey, &Bytes, usize),
        held: &mut Held,
    ) -> Result<(RequestContext, RequestKind), Handled> {
        let limits = DecodeLimits { elements: self.memory.entries_max(key), ..DecodeLimits::default() };
        loop {
            let mut input = Decoder::with_limits(frame.clone(), limits);
            let (context, request) = decode(connection, &mut input).map_err(|error| {
                let is_too_large = matches!(error, DecodeError::TooManyElements { .. });
                let advice = if is_too_large { ": ask for less at a time, or raise memory.budget" } else { "" };
                let version = RequestHeader::peek(frame).map_or(-1, |peeked| peeked.api_version);
                Handled::Close(format!("{} version {version}: {error}{advice}", key.name()))
            })?;
            let cost = memory::cost(key, input.elements(), frame_bytes, input.text_growth());
            if held.try_grow_to(cost) {
                return Ok((context, request));
            }
            drop((context, request));
            held.wait_for(cost).await;
        }
    }

    /// Everything but Produce, with the memory that its answer holds until it has been sent.
    async fn work(&self, connection: &Arc<ConnectionInfo>, key: ApiKey, frame: &Bytes) -> Result<Reply, Handled> {
        let mut held = self.memory.pool(key).nothing();
        loop {
            let (context, request) = self.read(connection, (key, frame, frame.len()), &mut held).await?;
            let may_repeat =
                memory::only_reads(key) || matches!(&request, RequestKind::CreateTopics(tried) if tried.validate_only);
            let (response, record_bytes, records) = match request {
                RequestKind::Fetch(mut fetch) => {
                    fetch.max_wait_ms = self.memory.wait_ms(&held, fetch.max_wait_ms);
                    let (response, records) = fetch::handle(self, &context, fetch).await;
                    let record_bytes = fetch::record_bytes(&response);
                    (Some(response.into()), record_bytes, records)
                }
                other => (self.answer(&context, other).await, 0, None),
            };
            let response = response.ok_or_else(|| Handled::Close(format!("{} has no handler", key.name())))?;
            let answer = match context.reply(response) {
                Handled::Reply(reply) => reply.frame,
                unwritten => return Err(unwritten),
            };
            // Records never count here: one oversized batch would take the pool from all fetches.
            let bytes = answer.len().saturating_sub(record_bytes);
            if held.try_grow_to(bytes) || !may_repeat {
                held.keep(bytes);
                return Ok(Reply { frame: answer, held: Some(Box::new((held, records))) });
            }
            drop(answer);
            held.wait_for(bytes).await;
        }
    }

    /// Everything but Produce and Fetch.
    async fn answer(&self, context: &RequestContext, request: RequestKind) -> Option<ResponseKind> {
        let (connection, version) = (&context.connection, context.version);
        Some(match request {
            RequestKind::AddRaftVoter(r) => add_raft_voter::handle(self, r).await.into(),
            RequestKind::AlterConfigs(r) => alter_configs::handle(self, r).await.into(),
            RequestKind::AlterPartitionReassignments(r) => alter_partition_reassignments::handle(self, r).await.into(),
            RequestKind::AlterReplicaLogDirs(r) => alter_replica_log_dirs::handle(self, &r).into(),
            RequestKind::ApiVersions(r) => api_versions::handle(self, version, &r).into(),
            RequestKind::CreatePartitions(r) => create_partitions::handle(self, r).await.into(),
            RequestKind::CreateTopics(r) => create_topics::handle(self, r).await.into(),
            RequestKind::DeleteGroups(r) => delete_groups::handle(self, r).await.into(),
            RequestKind::DeleteRecords(r) => delete_records::handle(self, r).await.into(),
            RequestKind::DeleteTopics(r) => delete_topics::handle(self, version, r).await.into(),
            RequestKind::DescribeCluster(r) => describe_cluster::handle(self, connection, &r).into(),
            RequestKind::DescribeConfigs(r) => describe_configs::handle(self, &r).into(),
            RequestKind::DescribeGroups(r) => describe_groups::handle(self, version, r).await.into(),
            RequestKind::DescribeLogDirs(r) => describe_log_dirs::handle(self, r).await.into(),
            RequestKind::DescribeProducers(r) => describe_producers::handle(self, r).into(),
            RequestKind::DescribeQuorum(r) => describe_quorum::handle(self, version, r).await.into(),
            RequestKind::DescribeTopicPartitions(r) => describe_topic_partitions::handle(self, &r).into(),
            RequestKind::ElectLeaders(r) => elect_leaders::handle(self, version, r).await.into(),
            RequestKind::FindCoordinator(r) => find_coordinator::handle(self, connection, version, r).await.into(),
            RequestKind::Heartbeat(r) => heartbeat::handle(self, r).await.into(),
            RequestKind::IncrementalAlterConfigs(r) => incremental_alter_configs::handle(self, r).await.into(),
            RequestKind::InitProducerId(r) => init_producer_id::handle(self, r).await.into(),
            RequestKind::JoinGroup(r) => join_group::handle(self, context, r).await.into(),
            RequestKind::LeaveGroup(r) => leave_group::handle(self, version, r).await.into(),
            RequestKind::ListConfigResources(r) => list_config_resources::handle(self, version, &r).into(),
            RequestKind::ListGroups(r) => list_groups::handle(self, r).await.into(),
            RequestKind::ListOffsets(r) => list_offsets::handle(self, version, r).await.into(),
            RequestKind::ListPartitionReassignments(r) => list_partition_reassignments::handle(self, &r).into(),
            RequestKind::Metadata(r) => metadata::handle(self, connection, version, r).await.into(),
            RequestKind::OffsetCommit(r) => offset_commit::handle(self, version, r).await.into(),
            RequestKind::OffsetDelete(r) => offset_delete::handle(self, r).await.into(),
            RequestKind::OffsetFetch(r) => offset_fetch::handle(self, version, r).await.into(),
            RequestKind::OffsetForLeaderEpoch(r) => offset_for_leader_epoch::handle(self, r).into(),
            RequestKind::RemoveRaftVoter(r) => remove_raft_voter::handle(self, r).await.into(),
            RequestKind::SyncGroup(r) => sync_group::handle(self, r).await.into(),
            RequestKind::UnregisterBroker(r) => unregister_broker::handle(self, r).await.into(),
            RequestKind::UpdateFeatures(r) => update_features::handle(self, version, r).await.into(),
            _ => return None,
        })
    }
}

impl RequestHandler for Handlers {
    fn handle<'a>(
        &'a self,
        connection: &'a Arc<ConnectionInfo>,
        frame: Bytes,
        mut of_frame: Held,
    ) -> BoxFuture<'a, Handled> {
        async move {
            let key = match spoken(connection, &frame) {
                Ok(key) => key,
                Err(handled) => return handled,
            };
            if key == ApiKey::Produce {
                let mut of_entries = self.memory.pool(key).nothing();
                of_frame.try_grow_to(memory::NARROW_BYTES);
                let counted = frame.len().max(of_frame.bytes());
                let read = self.read(connection, (key, &frame, counted), &mut of_entries).await;
                drop(frame);
                return match read {
                    Ok((context, RequestKind::Produce(request))) => {
                        produce::handle(self, context, request, (of_frame, of_entries)).await
                    }
                    Ok(_) => unreachable!("a frame is decoded as what its key says"),
                    Err(handled) => handled,
                };
            }
            let (this, connection) = (self.clone(), connection.clone());
            Handled::Later(
                async move {
                    let _until_answered = of_frame;
                    // A box of its own: this one stands in a queue.
                    this.work(&connection, key, &frame).boxed().await.map_or_else(|handled| handled, Handled::Reply)
                }
                .boxed(),
            )
        }
        .boxed()
    }
}

/// What a frame asks for, if this broker speaks that.
fn spoken(connection: &Arc<ConnectionInfo>, frame: &Bytes) -> Result<ApiKey, Handled> {
    let peeked = RequestHeader::peek(frame).map_err(|e| Handled::Close(format!("no request: {e}")))?;
    match ApiKey::try_from(peeked.api_key).map_err(|e| Handled::Close(e.to_string()))? {
        key if versions::accepts(key, peeked.api_version) => Ok(key),
        ApiKey::ApiVersions => {
            let (connection, correlation_id) = (connection.clone(), peeked.correlation_id);
            let context = RequestContext { connection, version: 0, correlation_id, client_id: None };
            Err(context.reply(api_versions::unsupported().into()))
        }
        key => Err(Handled::Close(format!("{} version {} is not spoken here", key.name(), peeked.api_version))),
    }
}

fn decode(connection: &Arc<ConnectionInfo>, input: &mut Decoder) -> Result<(RequestContext, RequestKind), DecodeError> {
    let (key, RequestHeader { api_version: version, correlation_id, client_id, .. }) = RequestHeader::decode(input)?;
    let context = RequestContext { connection: connection.clone(), version, correlation_id, client_id };
    Ok((context, RequestKind::decode(key, version, input)?))
}

#[cfg(test)]
mod tests;
