//! The active controller, which turns requests into metadata records.
//!
//! It is synchronous and deterministic. It takes an image, a [`ControllerRequest`], the monotonic
//! time and an initial seed, and returns records and a response. It never uses a clock, a socket, a
//! lock or a hash map's order. The same image, soft state, seed and requests give the same
//! decisions, so a simulation can replay them.
//!
//! # States
//!
//! | state | nodes | ends with |
//! |---|---|---|
//! | standby | controllers that do not lead the quorum | [`Controller::activate`], once the node has **applied the first entry of its own term**: only then does its image hold all that earlier leaders committed |
//! | active | the quorum leader | [`Controller::resign`], when it loses leadership, or loses its lease permanently |
//!
//! A standby controller refuses every request with `NotController`. Soft state (sessions, applied
//! offsets, disk conditions) exists only while active. The previous controller's heartbeat times
//! are unknown, so activation gives every broker a fresh session, and a failover expires none. A
//! leader whose lease lapses briefly handles no requests meanwhile. It keeps its soft state, and
//! that time does not count towards session timeouts ([`Controller::discount_standby_time`]).
//!
//! # Batches
//!
//! While one [`Batch`] is being written, requests queue for the next. Each request sees the applied
//! image plus the records of the batch so far (`Batch::image`). A batch becomes one Raft entry, or
//! several if it is large (`batch`). Responses are sent only when all are committed and applied.
//! Entries are proposed under the term of the batch (`with_leader(term)`), so that a deposed
//! controller's decision can never follow another's.
//!
//! Every decision is replayed on the batch's image **before** it is written (`Batch::push`). A
//! committed record that cannot be applied would stop every node permanently, so a bug that
//! produces one must fail the request instead.
//!
//! # Invariants
//!
//! - A broker epoch is the applied offset plus one at the time of the decision. It exceeds every
//!   earlier epoch of that broker, because each batch starts from a higher offset, and never
//!   exceeds the index of its entry. That index is known only after the decision. The image keeps
//!   it as `registered_at`, and a broker is unfenced only once it has applied that entry.
//! - The entry that registers a broker also ends every leadership of its previous incarnation, and
//!   removes replicas whose directory is gone or lost data from the ISR and ELR
//!   (`cluster_control`).
//! - Only [`PartitionChangeBuilder`] changes partitions. It keeps the ISR, ELR and epochs valid.
//! - A feature level is finalized only if every broker and voter supports it (`feature_control`).

mod assignment;
pub mod balancer_control;
mod batch;
pub mod capped_topics;
mod cluster_control;
mod cluster_defaults;
mod command;
mod config;
mod config_control;
pub mod directory_control;
mod election;
mod error;
pub mod failure_watcher;
mod feature_control;
pub mod internal_growth;
pub mod leader_watch;
pub mod log_election;
mod log_reports;
mod log_summary;
pub(crate) mod matched_names;
pub(crate) mod mirror_control;
mod observations;
mod partition_change_builder;
mod partition_control;
mod placement;
mod producer_id_control;
mod reassignment;
mod reassignment_control;
pub mod reassignment_plan;
pub mod recovery_control;
mod request;
pub(crate) mod schemas_control;
pub mod security_control;
mod stamp_control;
pub(crate) mod tiering_control;
mod topic_control;
pub mod topic_rules;

pub use batch::{Author, Batch};
pub use command::{CommandResponse, ControllerCommand};
pub use config::ControllerConfig;
pub use election::{Candidates, Election, Suitability, Winner};
pub use error::ControllerError;
pub use feature_control::{UpgradeBlockers, VoterFeatures};
pub use partition_change_builder::{BuiltChange, PartitionChangeBuilder};
pub use placement::{Fitness, Placement, PlacementBroker};
pub use producer_id_control::{PRODUCER_ID_BLOCK, PRODUCER_ID_MIN};
pub use reassignment::check_cancellation;
pub use request::*;
pub use stamp_control::StampedRequest;
pub use topic_control::check_deletable;
pub(crate) use topic_control::check_name;

use crate::control_runtime::blocking;
use crate::ids::{BrokerEpoch, NodeId, TermId};
use crate::image::MetadataImage;
use crate::image::schemas::SCHEMAS_TOPIC;
use crate::record::{Cause, MetadataRecord, Observation};
use cluster_control::ClusterControl;
use config_control::ConfigControl;
use feature_control::FeatureControl;
use partition_control::PartitionControl;
use producer_id_control::ProducerIdControl;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use topic_control::TopicControl;

/// The result of a request. The caller receives it once the request's records are committed.
pub type ControllerResult = Result<ControllerResponse, ControllerError>;

/// How often the controller tries to move leadership off stalled or filling disks, and to grow
/// capped topics.
const RELIEF_INTERVAL: Duration = Duration::from_secs(5);

/// The outcome of a single request.
#[derive(Debug)]
pub struct Decision {
    /// The records to write.
    pub records: Vec<MetadataRecord>,
    /// The response to send once the records are committed and applied.
    pub response: ControllerResult,
}

/// The controller of one node; it decides only while active.
pub struct Controller {
    config: ControllerConfig,
    cluster: ClusterControl,
    active_term: Option<u64>,
    random: StdRng,
    /// A random value. Added to a term's number, it gives the *term id*, which differs even if a
    /// disk rollback makes Raft use that number again.
    term_id_base: u64,
    producer_ids: ProducerIdControl,
    last_rebalance: Duration,
    last_relief: Duration,
    /// Whether the partitions without a leader were examined since the activation.
    has_checked_leaders: bool,
}

impl Controller {
    /// A standby controller. `seed` determines topic ids and placements, so it should come from the
    /// operating system.
    pub fn new(config: ControllerConfig, seed: [u8; 32]) -> Self {
        Self {
            cluster: ClusterControl::new(config.clone()),
            config,
            active_term: None,
            random: StdRng::from_seed(seed),
            term_id_base: StdRng::from_seed(seed.map(|byte| !byte)).random(),
            producer_ids: ProducerIdControl::default(),
            last_rebalance: Duration::ZERO,
            last_relief: Duration::ZERO,
            has_checked_leaders: false,
        }
    }

    /// Becomes active. The node must lead the quorum, and `image` must include the first entry of
    /// `term`.
    pub fn activate(&mut self, term: u64, image: &MetadataImage, now: Duration) {
        tracing::info!(term, offset = %image.offset, "this node is the active controller");
        self.active_term = Some(term);
        self.producer_ids = ProducerIdControl::new(self.term_id_base.wrapping_add(term));
        self.last_rebalance = now;
        self.has_checked_leaders = false;
        self.cluster.restart(image, now);
    }

    /// Resumes in the same term after the lease lapsed from `since` to `now`. The soft state stays,
    /// and that time does not count towards session timeouts.
    pub fn discount_standby_time(&mut self, since: Duration, now: Duration) {
        self.cluster.discount_standby_time(since, now);
    }

    /// Returns to standby and drops the soft state.
    pub fn resign(&mut self) {
        if let Some(term) = self.active_term.take() {
            tracing::info!(term, "this node is no longer the active controller");
        }
        self.cluster.forget();
    }

    /// The term this controller decides in; `None` on standby.
    pub(crate) fn active_term(&self) -> Option<u64> {
        self.active_term
    }

    /// Records that a broker's heartbeat connection has closed. Its session then no longer blocks
    /// the registration of another process with the same id.
    pub fn heartbeat_connection_closed(&mut self, id: NodeId, epoch: BrokerEpoch) {
        self.cluster.connection_closed(id, epoch);
    }

    /// Queues observations for the event log. They affect no decision.
    pub fn observed(&mut self, observations: &[Observation], now: Duration) {
        if self.active_term.is_some() {
            observations.iter().for_each(|observation| self.cluster.observations.note(*observation, now));
        }
    }

    /// Adds the due observations to a complete batch. An empty batch gets them only once they have
    /// waited long enough.
    pub(crate) fn add_observations(&mut self, batch: &mut Batch, now: Duration) {
        if batch.is_full() {
            return;
        }
        let observations = &mut self.cluster.observations;
        let voters = observations.voters(batch.image.cluster.voters());
        let mut due = observations.take(!batch.records().is_empty() || !voters.is_empty(), now);
        due.extend(voters);
        if !due.is_empty() {
            batch.preface(due);
        }
    }

    /// Adds this term's id to a complete batch, if it holds the term's first decision.
    pub(crate) fn identify_term(&self, batch: &mut Batch) {
        batch.identify_term(TermId(self.term_id_base.wrapping_add(batch.author.term)));
    }

    /// Decides one request in its own batch, for tests and simulations. The batch names no
    /// controller, and uses `now` as its wall clock.
    pub fn decide(&mut self, applied: &Arc<MetadataImage>, request: &ControllerRequest, now: Duration) -> Decision {
        let unix_ms = i64::try_from(now.as_millis()).unwrap_or(i64::MAX);
        let author = Author { controller: NodeId::NONE, term: self.active_term.unwrap_or_default(), unix_ms };
        let mut batch = Batch::new(author, applied.clone());
        let response = self.handle(&mut batch, request, now);
        Decision { records: batch.into_records(), response }
    }

    /// Decides one request on top of the batch's earlier ones. A refusal adds no records.
    ///
    /// No voter is polled here: the first voters of a cluster count as nodes of this build, and any
    /// voter in the image blocks finalization. [`crate::quorum::MetadataQuorum`] polls them.
    pub fn handle(&mut self, batch: &mut Batch, request: &ControllerRequest, now: Duration) -> ControllerResult {
        let first_voters = if let ControllerRequest::Form(form) = request { form.voters.as_slice() } else { &[] };
        let reports = first_voters.iter().map(|voter| (*voter, Some(crate::image::supported_features())));
        self.handle_polled(batch, request, &VoterFeatures(reports.collect()), now)
    }

    /// [`Self::handle`], with the features that the voters reported for this request.
    pub(crate) fn handle_polled(
        &mut self,
        batch: &mut Batch,
        request: &ControllerRequest,
        voters: &VoterFeatures,
        now: Duration,
    ) -> ControllerResult {
        if self.active_term.is_none() {
            return Err(ControllerError::NotController);
        }
        match request {
            ControllerRequest::Form(request) => form(batch, request, voters, &self.config.first_configs),
            ControllerRequest::RegisterBroker(request) => self.register_stamped(batch, request, &[], now),
            ControllerRequest::BrokerHeartbeat(request) => self.cluster.heartbeat(batch, request, now),
            ControllerRequest::UpdateDirectories(request) => self.cluster.update_directories(batch, request),
            ControllerRequest::UnregisterBroker { id } => self.cluster.unregister(batch, *id),
            ControllerRequest::FenceBroker { id, epoch, why } => {
                self.cluster.fence_on_evidence(batch, *id, *epoch, *why, now)
            }
            ControllerRequest::ExpireSessions => self.cluster.expire_sessions(batch, now),
            ControllerRequest::CreateTopics(request) => Ok(self.topics().create_topics(batch, request)),
            ControllerRequest::DeleteTopics { topics } => Ok(self.topics().delete_topics(batch, topics)),
            ControllerRequest::CreatePartitions(request) => Ok(self.topics().create_partitions(batch, request)),
            ControllerRequest::EnsureInternalTopic(request)
                if request.name == SCHEMAS_TOPIC && batch.image().schema_registry().is_none() =>
            {
                Err(ControllerError::NotReady(format!("the schema registry has released {SCHEMAS_TOPIC}")))
            }
            ControllerRequest::EnsureInternalTopic(request) => self.topics().ensure_internal_topic(batch, request),
            ControllerRequest::AlterPartition(request) => self.partitions().alter_partition(batch, request),
            ControllerRequest::ElectLeaders(request) => self.partitions().elect_leaders(batch, request, now),
            ControllerRequest::AlterPartitionReassignments(request) => self.partitions().reassign(batch, request),
            ControllerRequest::RebalanceLeaders => self.rebalance(batch, now),
            ControllerRequest::IncrementalAlterConfigs(request) => {
                Ok(ConfigControl { cluster: &self.cluster, client: None }.incremental_alter(batch, request))
            }
            ControllerRequest::AlterConfigs(request) => {
                Ok(ConfigControl { cluster: &self.cluster, client: None }.replace(batch, request))
            }
            ControllerRequest::UpdateFeatures(request) => FeatureControl::new(voters).update(batch, request),
            ControllerRequest::DescribeQuorum => Ok(self.cluster.describe_brokers(batch.image(), now)),
            ControllerRequest::AllocateProducerIds { broker, epoch } => {
                self.producer_ids.allocate(batch, *broker, *epoch)
            }
        }
    }

    fn topics(&mut self) -> TopicControl<'_> {
        TopicControl { config: &self.config, cluster: &self.cluster, random: &mut self.random }
    }

    fn partitions(&self) -> PartitionControl<'_> {
        PartitionControl { cluster: &self.cluster }
    }

    /// The periodic work: missing leaders, maintenance deadlines, impaired disks, cluster defaults,
    /// capped topics, and then the return to preferred leaders.
    fn rebalance(&mut self, batch: &mut Batch, now: Duration) -> ControllerResult {
        if !std::mem::replace(&mut self.has_checked_leaders, true) {
            blocking(|| self.cluster.elect_missing_leaders(batch))?;
        }
        self.cluster.expire_maintenance(batch)?;
        // Leadership leaves impaired disks even if automatic leader rebalancing is off.
        if now.saturating_sub(self.last_relief) >= RELIEF_INTERVAL {
            self.last_relief = now;
            blocking(|| self.cluster.log_reports.prune(batch.image(), now));
            blocking(|| self.cluster.relieve_impaired(batch))?;
            // Finalizing or unregistering can change which settings apply.
            let image = batch.image().clone();
            blocking(|| self.cluster.follow_settings(batch, &image))?;
            blocking(|| self.partitions().grow_capped_topics(batch))?;
        }
        let is_due = now.saturating_sub(self.last_rebalance) >= self.config.leader_rebalance_interval;
        if !self.config.leader_rebalance || !is_due {
            return Ok(ControllerResponse::Rebalanced(0));
        }
        self.last_rebalance = now;
        let limit = self.config.leader_rebalance_partitions_max as usize;
        blocking(|| self.partitions().rebalance_leaders(batch, limit, self.config.leader_imbalance_percent))
    }
}

fn form(
    batch: &mut Batch,
    request: &FormRequest,
    voters: &VoterFeatures,
    first_configs: &BTreeMap<String, String>,
) -> ControllerResult {
    if let Some(ours) = batch.image().cluster.cluster_id() {
        return if ours == request.cluster_id {
            Ok(ControllerResponse::Done)
        } else {
            let (ours, theirs) = (ours.to_string(), request.cluster_id.to_string());
            Err(ControllerError::InconsistentClusterId { ours, theirs })
        };
    }
    let formation = crate::record::Formation { cluster_id: request.cluster_id, voters: request.voters.clone() };
    let mut records = vec![MetadataRecord::Formation(formation)];
    records.extend(FeatureControl::new(voters).initial_levels(batch.image()));
    let formed = batch.preview(&records)?;
    records.extend(cluster_defaults::first_records(&formed, first_configs));
    batch.push(Cause::Formation, records)?;
    Ok(ControllerResponse::Done)
}

#[cfg(test)]
mod tests;
