//! Kafka request handling: a dispatcher, and one file per API.
//!
//! [`net`](crate::net) passes in the frames of a connection and gets responses back. A handler
//! translates a request into calls to the broker, the replicas or a coordinator, and their results
//! into a response. It never touches a socket, and cluster state lives in those services.
//!
//! | file | job |
//! |---|---|
//! | `dispatch.rs` | the entry and the exit of every request; decoding, encoding, the request log |
//! | `apis.rs` | the table of APIs: each one's handler, and whether it is in-order or deferred |
//! | `context.rs`, `outcome.rs` | what every handler receives and returns |
//! | `throttling/`, `auditing/` | charges quotas; records administrative requests |
//! | `memory.rs` | the memory that requests and responses may hold |
//! | `produce.rs`, `fetch.rs`, … | one handler each; they never import each other |
//! | `effective_configs.rs` | the described values that differ from the configured ones |
//! | `produce_config.rs`, `record_validation.rs` | typed topic configs, and the checks they set |
//! | `transactions.rs` | the feature gate of transactions, and the verification of writes |
//! | `produce_verification.rs` | verifies transactional batches with their coordinator |
//! | `share_delivery.rs` | what ShareFetch and ShareAcknowledge have in common |
//! | `request.rs`, `errors.rs`, `endpoints.rs`, `groups.rs`, `config_changes.rs` | shared helpers |
//!
//! # Order
//!
//! An **in-order** handler runs in the connection's reader, so no later request overtakes it:
//! Produce, because appends must keep their order, and ApiVersions, because it changes the
//! [`Session`](crate::net::Session). Every other request is **deferred**: it is decoded and run
//! after all earlier responses are written, one at a time, as in Kafka.
//!
//! An unsupported API or version closes the connection, as in Kafka. The exception is ApiVersions,
//! which responds with the supported versions.
//!
//! # Add an API
//!
//! 1. Write its file and declare it below; `heartbeat.rs` is a short example. Every handler is
//!
//!    ```text
//!    pub async fn handle(&Handlers, &mut RequestContext, XRequest) -> impl Into<Outcome>
//!    ```
//!
//!    Return `XResponse`, or an `Outcome` to respond later, send nothing or close the connection.
//! 2. In `apis.rs`, move it from `unsupported` to `deferred`, or to `in_order` if it changes the
//!    session or a pipelined Produce must not overtake it. Give it a rule in
//!    `authorization/table.rs`, and a case in `tests/it/authorization`.
//! 3. Advertise its versions in [`rookery_protocol::versions::APIS`], and list its error codes in
//!    `net/error_codes.rs`.
//! 4. If it changes nothing, add it to `only_reads` in `memory.rs`.
//! 5. Send it in `tests.rs`, which fails until every advertised version is covered, and regenerate
//!    `docs/reference/compatibility.md` (see `src/rookery/compatibility.rs`).
//!
//! # Authorize a request
//!
//! The caller is `context.session.principal` (`context.rs`). With an authorizer, the dispatcher
//! applies the API's rule first, so a handler sees only what the caller is authorized for.
//!
//! | to | go to |
//! |---|---|
//! | check access to a topic, a group or the cluster | `authorization/table.rs` |
//! | refuse a request before it is decoded | `dispatch` in `dispatch.rs` |
//! | check a resource that only the handler knows | `authorization/in_handler.rs` |
//! | report what the caller may do (KIP-430) | `authorized_operations.rs` |
//! | audit an administrative request | `auditing/requests.rs` |
//! | charge a quota | `throttling/` |

mod acls;
mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod add_raft_voter;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod alter_share_group_offsets;
mod alter_user_scram_credentials;
mod api_versions;
mod apis;
mod auditing;
mod authorization;
mod authorized_operations;
mod auto_creation;
mod broker_loggers;
mod commit_outcomes;
mod config_changes;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod context;
mod create_acls;
mod create_delegation_token;
mod create_partitions;
mod create_topics;
mod delegation_tokens;
mod delete_acls;
mod delete_groups;
mod delete_records;
mod delete_share_group_offsets;
mod delete_topics;
mod describe_acls;
mod describe_client_quotas;
mod describe_cluster;
mod describe_configs;
mod describe_delegation_token;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_share_group_offsets;
mod describe_topic_partitions;
mod describe_transactions;
mod describe_user_scram_credentials;
mod dispatch;
mod effective_configs;
mod elect_leaders;
mod end_txn;
mod endpoints;
mod errors;
mod expire_delegation_token;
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
mod list_transactions;
mod member_export;
mod memory;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod outcome;
mod produce;
mod produce_config;
mod produce_verification;
mod record_validation;
mod remove_raft_voter;
mod renew_delegation_token;
mod request;
mod sasl_authenticate;
mod sasl_handshake;
mod schema_validation;
mod share_acknowledge;
mod share_delivery;
mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod streams_group_describe;
mod streams_group_heartbeat;
mod sync_group;
mod throttling;
mod tiering_switch;
mod transactions;
mod tunnel;
mod txn_offset_commit;
mod unregister_broker;
mod update_features;
mod user_export;
mod write_txn_markers;

use rookery_broker::Broker;
use rookery_coordinator::ReplicaLog;
use rookery_coordinator::group::GroupCoordinator;
use rookery_coordinator::transaction::TransactionCoordinator;
use rookery_registry::Registry;
use rookery_replica::{ProducerAdmission, ReplicaManager};
use rookery_security::Security;
use rookery_security::acl::Authorizer;
use rookery_tiering::Tiering;
use std::sync::Arc;

/// The broker's [`RequestHandler`](crate::net::RequestHandler), with the services that it calls.
#[derive(Clone)]
pub struct Handlers {
    pub broker: Arc<Broker>,
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) groups: Arc<GroupCoordinator<ReplicaLog>>,
    pub(crate) fetch_sessions: Arc<fetch_sessions::FetchSessions>,
    memory: Arc<memory::Memory>,
    produce_configs: Arc<produce_config::ProduceConfigCache>,
    producers: Option<Arc<ProducerAdmission>>,
    transactions: Option<Arc<TransactionCoordinator>>,
    share: Option<Arc<share_delivery::ShareDelivery>>,
    security: Option<Arc<Security>>,
    tiering: Option<Arc<Tiering>>,
    schemas: Option<Arc<schema_validation::SchemaValidator>>,
}

impl Handlers {
    /// Creates the handlers of one broker. Clones share their caches and memory pools.
    pub fn new(broker: Arc<Broker>, replicas: Arc<ReplicaManager>, groups: Arc<GroupCoordinator<ReplicaLog>>) -> Self {
        let limits = &broker.config.limits;
        let fetch_sessions =
            Arc::new(fetch_sessions::FetchSessions::new(limits.fetch_sessions, limits.memory.fetch_sessions));
        let memory = Arc::new(memory::Memory::new(&limits.memory));
        let produce_configs = Arc::new(produce_config::ProduceConfigCache::new(broker.config.topic_configs.clone()));
        Self {
            broker,
            replicas,
            groups,
            fetch_sessions,
            memory,
            produce_configs,
            producers: None,
            transactions: None,
            share: None,
            security: None,
            tiering: None,
            schemas: None,
        }
    }

    /// Adds ACLs, quotas and auditing. Without `security`, the handlers apply none of them.
    pub fn with_security(self, security: Arc<Security>) -> Self {
        Self { security: Some(security), ..self }
    }

    /// Adds tiering. Without it, no replica can confirm that a topic's tiering may be switched off.
    pub fn with_tiering(self, tiering: Option<Arc<Tiering>>) -> Self {
        Self { tiering, ..self }
    }

    /// Adds the registry. Without it, Produce refuses the records of topics that validate schemas.
    pub fn with_schemas(self, registry: Arc<Registry>) -> Self {
        let validator = schema_validation::SchemaValidator::new(registry, self.replicas.decompressors().clone());
        Self { schemas: Some(Arc::new(validator)), ..self }
    }

    fn authorizer(&self) -> Option<Arc<Authorizer>> {
        self.security.as_ref()?.cluster_authorizer.current(&self.broker.image())
    }

    /// Makes Produce refuse the producer ids that `producers` does not admit.
    pub fn with_producer_admission(self, producers: Arc<ProducerAdmission>) -> Self {
        Self { producers: Some(producers), ..self }
    }

    /// Adds the transaction coordinator. Without it, the handlers refuse transactions.
    pub fn with_transactions(self, coordinator: Arc<TransactionCoordinator>) -> Self {
        Self { transactions: Some(coordinator), ..self }
    }
}

#[cfg(test)]
mod tests;
