//! [`Registry`]: the schema registry on one node.
//!
//! Threads and writes are shared fairly among *tenants*. A tenant is a principal, or an address
//! without a login. A broker without an authorizer counts the producers of each validated topic as
//! one tenant.

use crate::barrier::{self, Barrier};
use crate::catalog::Catalog;
use crate::change::Change;
use crate::context::{RegistryParts, Route, isolated, unavailable};
use crate::error::{Code, Result};
use crate::reader::Reader;
use crate::writer::{self, Job, JobQueue};
use futures_util::future::{BoxFuture, join3};
use rookery_api::{RegistryOwnership, RegistryStatus};
use rookery_base::fairness::{Slots, Tenant};
use rookery_broker::ChannelError;
use rookery_raft::controller::{ControllerCommand, ControllerError};
use rookery_raft::delta::{MetadataDelta, MetadataPublisher};
use rookery_raft::image::MetadataImage;
use rookery_raft::schemas::SchemasCommand;
use rookery_replica::is_mirrored;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
const THREAD_WAIT_MAX: Duration = Duration::from_secs(10);
const SCHEMA_THREADS: usize = 3;
const RECORD_THREADS: usize = 4;
/// One tenant's changes in flight from this node.
const FORWARDS_PER_TENANT: usize = 4;

/// A kind of blocking work. Each kind has its own threads. So do the writer, the reader and
/// decompression.
#[derive(Clone, Copy, Debug)]
pub enum Workload {
    /// Parses, compares or prints schemas.
    Schemas,
    /// Decodes or encodes records, or parses a stored schema for that.
    Records,
}

/// The handle to a node's schema registry. The caller authorizes and audits. Every future is
/// cancellation-safe.
pub struct Registry {
    pub(crate) parts: RegistryParts,
    pub(crate) reader: Reader,
    pub(crate) barrier: Barrier,
    pub(crate) jobs: JobQueue,
    pub(crate) forwards: Slots<Tenant>,
    schema_threads: Slots<Tenant>,
    record_threads: Slots<Tenant>,
}

impl Registry {
    /// Creates the registry and its task, which runs until `parts.stop`. The caller spawns it, and
    /// publishes the metadata to the registry.
    pub fn new(parts: RegistryParts) -> (Arc<Self>, BoxFuture<'static, ()>) {
        let (jobs, queue) = JobQueue::new();
        let registry = Arc::new(Self {
            parts,
            reader: Reader::default(),
            barrier: Barrier::default(),
            jobs,
            forwards: Slots::new(writer::QUEUE, FORWARDS_PER_TENANT),
            schema_threads: Slots::new(SCHEMA_THREADS, SCHEMA_THREADS - 1),
            record_threads: Slots::new(RECORD_THREADS, RECORD_THREADS - 1),
        });
        (registry.clone(), Box::pin(async move { registry.run(queue).await }))
    }

    async fn run(&self, queue: mpsc::Receiver<Job>) {
        let rounds = self.barrier.run(move || barrier::round(self));
        self.parts.stop.run_until_cancelled(join3(self.reader.run(self), rounds, writer::run(self, queue))).await;
    }

    /// The catalog, if one is loaded. It may lack the newest changes.
    pub fn local(&self) -> Option<Arc<Catalog>> {
        self.reader.catalog()
    }

    /// The memory for parsed schemas. Payload validation takes as much again.
    pub fn cache_bytes_max(&self) -> usize {
        self.parts.cache_bytes
    }

    /// A catalog with every change that was acknowledged before this call. Empty without a topic.
    pub async fn current(&self) -> Result<Arc<Catalog>> {
        Ok(Box::pin(self.barrier.pass(self)).await?.1)
    }

    /// Runs `work` on one of a limited number of blocking threads. No tenant gets all of them.
    pub async fn compute<T: Send + 'static>(
        &self,
        workload: Workload,
        tenant: Tenant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let threads = match workload {
            Workload::Schemas => &self.schema_threads,
            Workload::Records => &self.record_threads,
        };
        let Ok(permit) = timeout(THREAD_WAIT_MAX, threads.take(tenant)).await else {
            return Err(unavailable("the node is busy with other requests"));
        };
        isolated(move || {
            let _permit = permit;
            work()
        })
        .await
    }

    /// Claims (takes ownership of) an existing `_schemas`, provided that this node can load it.
    pub async fn adopt(&self) -> Result<()> {
        self.current().await?;
        self.change_claim(SchemasCommand::Adopt).await
    }

    pub async fn release(&self) -> Result<()> {
        self.change_claim(SchemasCommand::Release).await
    }

    /// Skips schema ids by starting a new id epoch. Consecutive id epochs skip only once unless a
    /// marker record lies between them, so this writes one before and after.
    pub async fn skip_ids(&self) -> Result<()> {
        self.change(Tenant::default(), Change::WriteMarker).await?;
        self.change_claim(SchemasCommand::SkipIds).await?;
        self.change(Tenant::default(), Change::WriteMarker).await.map(drop)
    }

    /// Has the controller change the claim, and waits until a reachable leader has applied that.
    async fn change_claim(&self, command: SchemasCommand) -> Result<()> {
        self.command(command).await?;
        let _ = self.current().await;
        Ok(())
    }

    pub(crate) async fn command(&self, command: SchemasCommand) -> Result<()> {
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        let mut retry = self.parts.retry();
        loop {
            match self.parts.controller.command(ControllerCommand::Schemas(command), COMMAND_TIMEOUT / 2).await {
                Ok(_) => return Ok(()),
                Err(error @ (ChannelError::TimedOut(_) | ChannelError::Refused(ControllerError::NotReady(_)))) => {
                    if Instant::now() >= deadline {
                        return Err(unavailable(error));
                    }
                }
                Err(ChannelError::Refused(error @ ControllerError::Internal(_))) => return Err(unavailable(error)),
                Err(error) => return Err(Code::NotPermitted.error(error.to_string())),
            }
            retry.pause().await;
        }
    }

    /// This node's view. It loads nothing, and contacts no other node.
    pub fn status(&self) -> RegistryStatus {
        let image = self.parts.image();
        let route = Route::of(&image);
        let content = self.local().map(|catalog| catalog.read().status());
        RegistryStatus {
            ownership: match route {
                None => RegistryOwnership::Unused,
                Some(route) if route.id_epoch.is_some() => RegistryOwnership::Owned,
                Some(route) if is_mirrored(image.write_mode(route.partition)) => RegistryOwnership::Mirrored,
                Some(_) => RegistryOwnership::External,
            },
            leader: route.and_then(|route| route.leader).map(|leader| leader.0),
            loaded: content.is_some(),
            error: self.reader.error(),
            bytes_max: self.parts.bytes_max,
            ..content.unwrap_or_default()
        }
    }

    /// Metric names and values. Empty while no catalog is loaded.
    pub fn gauges(&self) -> Vec<(&'static str, u64)> {
        let Some(catalog) = self.local() else { return Vec::new() };
        let status = catalog.read().status();
        vec![
            ("rookery_schema_registry_bytes", status.bytes as u64),
            ("rookery_schema_registry_cache_bytes", catalog.cache_bytes() as u64),
            ("rookery_schema_registry_limit_bytes", self.parts.bytes_max as u64),
            ("rookery_schema_registry_schemas", status.schemas as u64),
            ("rookery_schema_registry_skipped_records", status.skipped_records),
            ("rookery_schema_registry_subjects", status.subjects as u64),
        ]
    }
}

impl MetadataPublisher for Registry {
    fn name(&self) -> &str {
        "schema registry"
    }

    fn on_metadata_update(&self, _: &MetadataDelta, image: &Arc<MetadataImage>) {
        self.parts.images.send_replace(image.clone());
        if image.schema_registry().is_some() {
            self.reader.start();
        }
    }
}
