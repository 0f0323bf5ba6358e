//! Validates produced records against the schema registry.
//!
//! | step | runs | for |
//! |---|---|---|
//! | collect the distinct schema ids | within the scan of `record_validation` | every batch |
//! | check the subject of each id | on the connection's task | every batch |
//! | check each record | on a blocking thread | payloads, or a batch with an invalid id |
//!
//! Null keys and values pass. Markers, mirrored batches and dead letters do not go through Produce.
//! A *trial* is the mode that only logs invalid records (`rules.rs`).
//!
//! # Invariants
//!
//! 1. An id is refused only after the registry has caught up. If it cannot, the client retries.
//! 2. A trial refuses no batch, even if the registry is unavailable.
//! 3. At most one check of records uses the [`Decompressors`], which other topics need too.
//! 4. One topic's checks leave a thread for the other topics.
//! 5. A retry of a stored batch is not refused for its schemas, which may have changed since.
//! 6. A response quotes a schema only to a producer that may read it.

mod disclosure;
mod inspectors;
mod outage;
mod rules;
mod subjects;

pub use rules::SchemaRules;

use super::record_validation::{RecordRules, RecordValidator, for_inspection};
use disclosure::QuotedSchema;
use inspectors::{Findings, PARTS, RecordCheck, Resolution, Resolutions, UsedIds};
use outage::Outage;
use parking_lot::Mutex;
use rookery_base::fairness::PerClient;
use rookery_base::memory::{MemoryReservation, Pool};
use rookery_protocol::batch::{BatchError, InvalidRecords, RecordBatch};
use rookery_protocol::compression::DecompressionLimits;
use rookery_raft::ids::TopicId;
use rookery_raft::image::{AclsImage, TopicImage};
use rookery_registry::{Catalog, Registry, RegistryError};
use rookery_replica::{Decompressors, Partition};
use rookery_security::acl::Access;
use rookery_storage::blocking;
use rookery_storage::process::CpuDeadline;
use rules::Mode;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::available_parallelism;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// The most that a batch may decompress to without the [`Decompressors`].
const SMALL_PLAIN_BYTES: usize = 2 << 20;
/// The decoder and buffers of one check.
const CHECK_BYTES: usize = 3 * SMALL_PLAIN_BYTES;
/// CPU time for one pass over the payloads of a batch.
const CHECK_TIME_MAX: Duration = Duration::from_secs(5);
/// How long a trial waits for the registry, and how long all trials pause if that fails.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(2);
const TRIAL_PAUSE: Duration = Duration::from_secs(30);
/// The least time between two warnings about one topic.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The result of a request's one attempt to catch up with the registry, if it has needed one.
pub type CaughtUp = Option<Box<Result<Arc<Catalog>, RegistryError>>>;

pub enum SchemaRefusal {
    /// The batch is invalid whatever its schemas, or too large to check.
    Batch(InvalidRecords),
    /// Each invalid record's index and message.
    Records(Vec<(usize, String)>),
    /// The client must retry.
    Unavailable(String),
}

fn stopping() -> SchemaRefusal {
    SchemaRefusal::Unavailable("the broker is stopping".to_owned())
}

/// What the checks of one broker share.
pub struct SchemaValidator {
    registry: Arc<Registry>,
    decompressors: Decompressors,
    memory: Pool,
    topic_checks: PerClient<TopicId, Semaphore>,
    checks_per_topic: usize,
    small_checks: Arc<Semaphore>,
    large_checks: Arc<Semaphore>,
    /// Holds only recent warnings.
    warned_at: Mutex<BTreeMap<TopicId, Instant>>,
    /// When a trial last failed to reach the registry.
    trial_failed_at: Mutex<Option<Instant>>,
    outage: Outage<RegistryError>,
}

impl SchemaValidator {
    pub fn new(registry: Arc<Registry>, decompressors: Decompressors) -> Self {
        let threads = (available_parallelism().map_or(1, usize::from) / 2).clamp(2, 16);
        let memory = Pool::new("schema_checks", registry.cache_bytes_max().max(2 * CHECK_BYTES + (1 << 20)));
        let threads = threads.min(memory.total() / CHECK_BYTES - 1);
        Self {
            registry,
            decompressors,
            memory,
            topic_checks: PerClient::default(),
            checks_per_topic: threads,
            small_checks: Arc::new(Semaphore::new(threads + 1)),
            large_checks: Arc::new(Semaphore::new(1)),
            warned_at: Mutex::default(),
            trial_failed_at: Mutex::default(),
            outage: Outage::new(),
        }
    }

    async fn catch_up(&self) -> Result<Arc<Catalog>, RegistryError> {
        let registry = self.registry.clone();
        self.outage.attempt(async move { registry.current().await }).await
    }

    /// Checks each record on a blocking thread. `None` means that the process is ending.
    async fn check_records(
        &self,
        topic: TopicId,
        batch: RecordBatch,
        rules: SchemaRules,
        resolutions: Resolutions,
        payload_bytes_max: usize,
    ) -> Option<Result<Findings, BatchError>> {
        let topic_checks = self.topic_checks.get_or(topic, || Semaphore::new(self.checks_per_topic));
        let topic_permit = Arc::new(topic_checks.acquire_owned().await.ok()?);
        let needs = resolutions.iter().flatten().map(|(_, resolution)| match resolution {
            Resolution::Parsed(Ok(schema)) => schema.format().validation_bytes(payload_bytes_max),
            _ => 0,
        });
        let validation_bytes = needs.max().unwrap_or(0);
        // The work owns its permits, because it continues if the connection closes.
        let work = |permit: OwnedSemaphorePermit, memory: MemoryReservation| {
            let permits = (topic_permit.clone(), Arc::new((permit, memory)));
            let batch = batch.clone();
            let resolutions = resolutions.clone();
            move |limits: DecompressionLimits| {
                let _permits = permits;
                let deadline = CpuDeadline::after(CHECK_TIME_MAX);
                let mut check = RecordCheck { rules, resolutions, deadline, findings: Findings::default() };
                batch.inspect_records(limits, &mut check).map(|()| check.findings)
            }
        };
        let thread = self.small_checks.clone().acquire_owned().await.ok()?;
        let small = work(thread, self.memory.take(CHECK_BYTES + validation_bytes).await);
        match blocking(move || small(DecompressionLimits::of(SMALL_PLAIN_BYTES))).await? {
            Err(error) if error.is_beyond_limit() => {}
            done => return Some(done),
        }
        let thread = self.large_checks.clone().acquire_owned().await.ok()?;
        let large = work(thread, self.memory.take(validation_bytes).await);
        self.decompressors.stream(None, move |limits| large(for_inspection(limits)), BatchError::is_beyond_limit).await
    }
}

/// The validation of one batch.
pub struct BatchCheck<'a> {
    pub validator: &'a SchemaValidator,
    pub topic: &'a TopicImage,
    pub partition: &'a Partition,
    pub context: &'a str,
    pub rules: SchemaRules,
    pub caught_up: &'a mut CaughtUp,
    /// The producer's permissions. `None` without an authorizer.
    pub access: Option<&'a Access>,
    pub acls: &'a AclsImage,
    /// The schemas that error messages may quote. The caller passes an empty list.
    pub quoted: Vec<QuotedSchema>,
}

impl BatchCheck<'_> {
    /// Validates the batch, including the checks of `record_validation`. Returns it as the log
    /// stores it.
    pub async fn run(
        mut self,
        records: &mut RecordValidator<'_>,
        record_rules: RecordRules,
        batch: RecordBatch,
    ) -> Result<RecordBatch, SchemaRefusal> {
        let is_trial = self.rules.mode == Mode::Trial;
        let scanned = records.validate(batch.clone(), record_rules.clone(), UsedIds::new(self.rules)).await;
        let (stored, used) = match scanned.ok_or_else(stopping)? {
            Err(invalid) if is_trial && invalid.error.is_beyond_limit() => {
                self.report_unchecked("skipped", &batch, &invalid.to_string());
                let validated = Box::pin(records.validate(batch, record_rules, ())).await.ok_or_else(stopping)?;
                return validated.map(|(stored, ())| stored).map_err(SchemaRefusal::Batch);
            }
            scanned => scanned.map_err(SchemaRefusal::Batch)?,
        };
        let resolved =
            if is_trial { Box::pin(self.resolve_for_trial(&used)).await } else { self.resolve_all(&used).await };
        let resolutions = match resolved {
            Ok(resolutions) => resolutions,
            Err(why) => return self.unchecked(stored, is_trial, why),
        };
        if used.is_complete
            && resolutions.iter().flatten().all(|(_, resolution)| matches!(resolution, Resolution::Valid))
        {
            return Ok(stored);
        }
        // The first pass has read `batch` within the same limits, but not a recompressed `stored`.
        let check = self.validator.check_records(self.topic.id, batch, self.rules, resolutions, used.payload_bytes_max);
        let checked = Box::pin(check).await.ok_or_else(stopping)?;
        let findings = checked.map_err(|error| SchemaRefusal::Batch(error.into()))?;
        if let Some((_, first)) = findings.refused.first().filter(|_| !self.is_retry(&stored)) {
            self.report("refused", findings.refused.len() as u64, first);
            return Err(SchemaRefusal::Records(self.for_producer(findings.refused)));
        }
        if let Some(index) = findings.timed_out_at.filter(|_| !self.is_retry(&stored)) {
            let why = format!("checking the payloads took over {CHECK_TIME_MAX:?} of CPU time; send smaller batches");
            if self.rules.mode == Mode::Enforce {
                self.report_unchecked("refused", &stored, &why);
                return Err(SchemaRefusal::Records(vec![(index, why)]));
            }
            self.report_unchecked("skipped", &stored, &why);
            return Ok(stored);
        }
        if let Some(first) = &findings.first_logged {
            self.report("logged", findings.logged, first);
        }
        Ok(stored)
    }

    /// Handles a batch whose ids could not be resolved: it passes if it is a retry or `may_skip`.
    fn unchecked(&self, batch: RecordBatch, may_skip: bool, why: String) -> Result<RecordBatch, SchemaRefusal> {
        if self.is_retry(&batch) {
            return Ok(batch);
        }
        self.report_unchecked(if may_skip { "skipped" } else { "retried" }, &batch, &why);
        if may_skip { Ok(batch) } else { Err(SchemaRefusal::Unavailable(why)) }
    }

    /// Whether the append, which must follow at once, will find a duplicate or a stale sequence.
    fn is_retry(&self, batch: &RecordBatch) -> bool {
        let header = batch.header();
        header.base_sequence >= 0
            && self.partition.log().producer_has_reached(
                header.producer_id,
                header.producer_epoch,
                header.base_sequence,
            )
    }

    async fn resolve_all(&mut self, used: &UsedIds) -> Result<Resolutions, String> {
        let mut resolutions = Resolutions::default();
        for (at, strategy) in self.rules.strategies.into_iter().enumerate() {
            let Some(strategy) = strategy else { continue };
            for &id in &used.ids[at] {
                let resolution = self.resolve(PARTS[at], strategy, id).await.map_err(|error| error.message)?;
                resolutions[at].insert(id, resolution);
            }
        }
        Ok(resolutions)
    }

    /// Resolves the ids with a timeout, and not at all soon after a failure: a trial must not make
    /// every batch wait for an unavailable registry.
    async fn resolve_for_trial(&mut self, used: &UsedIds) -> Result<Resolutions, String> {
        let unavailable = || "the schema registry is unavailable".to_owned();
        if self.validator.trial_failed_at.lock().is_some_and(|at| at.elapsed() < TRIAL_PAUSE) {
            return Err(unavailable());
        }
        let resolved = timeout(TRIAL_TIMEOUT, self.resolve_all(used)).await.unwrap_or_else(|_| Err(unavailable()));
        resolved.inspect_err(|_| *self.validator.trial_failed_at.lock() = Some(Instant::now()))
    }

    fn report_unchecked(&self, result: &'static str, batch: &RecordBatch, problem: &str) {
        self.report(result, batch.header().records_count.unsigned_abs().into(), problem);
    }

    fn report(&self, result: &'static str, records: u64, problem: &str) {
        let topic = &*self.topic.name;
        metrics::counter!("rookery_schema_validation_failures_total", "topic" => topic.to_owned(), "result" => result)
            .increment(records);
        {
            let mut warned_at = self.validator.warned_at.lock();
            if warned_at.get(&self.topic.id).is_some_and(|at| at.elapsed() < WARNING_INTERVAL) {
                return;
            }
            warned_at.retain(|_, at| at.elapsed() < WARNING_INTERVAL);
            warned_at.insert(self.topic.id, Instant::now());
        }
        tracing::warn!(topic, result, records, problem, "schema validation failed");
    }
}
