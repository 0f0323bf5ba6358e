//! Takes a change to the writer, which runs on the leader of `_schemas`, and repeats it across a
//! failover.
//!
//! This node first decides the change as a dry run. That finds a registration that exists, and
//! keeps a refused change from creating the topic. Records may be applied meanwhile, so once the
//! registry has claimed (owns) the topic, the writer repeats a decision that has failed here.
//!
//! An attempt without a response may have been committed. So `latest` becomes a number before the
//! first attempt, and a repeated deletion that finds nothing returns the dry run's outcome.

use crate::catalog::Catalog;
use crate::change::{Change, Conditions, Outcome, Version};
use crate::context::{MOVED, Route, unavailable};
use crate::error::{Code, RegistryError, Result};
use crate::rpc::Call;
use crate::service::{Registry, Workload};
use crate::writer::{WriteChange, Written};
use rookery_api::{ImportPreview, PreviewImport};
use rookery_base::fairness::Tenant;
use rookery_raft::record::FeatureLevel;
use rookery_raft::schemas::SchemasCommand;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// How long a response waits for the local catalog, which serves ids without catching up first.
const LOCAL_APPLY_MAX: Duration = Duration::from_millis(500);

struct DryRun {
    outcome: Outcome,
    writes: bool,
}

impl Registry {
    /// Makes a change, and returns after its commit. After [`Code::Unavailable`], it may still take
    /// effect.
    pub async fn change(&self, tenant: Tenant, change: Change) -> Result<Outcome> {
        let result = Box::pin(self.try_change(tenant, Arc::new(change))).await;
        let label =
            result.as_ref().map_or_else(|error| if error.status() < 500 { "refused" } else { "failed" }, |_| "ok");
        metrics::counter!("rookery_schema_registry_changes_total", "result" => label).increment(1);
        result
    }

    async fn try_change(&self, tenant: Tenant, mut change: Arc<Change>) -> Result<Outcome> {
        let (route, catalog) = self.barrier.pass(self).await?;
        let is_registration = matches!(*change, Change::Register { .. });
        if route.is_some() && !is_registration && !is_deletion(&change) {
            return self.forward(tenant, change, None).await;
        }
        let expected = match (route, self.dry_run(tenant.clone(), route, catalog, change.clone()).await) {
            (None, Ok(DryRun { outcome, writes: false })) => return Ok(outcome),
            (_, Ok(DryRun { outcome, writes: false })) if is_registration => return Ok(outcome),
            (Some(Route { id_epoch: None, .. }), _) => return Err(unclaimed()),
            (None, Err(error)) => return Err(error),
            // This includes the CPU deadline, which must not cost the writer the same time again.
            (_, Err(error)) if error.code == Code::SchemaTooLarge => return Err(error),
            (_, dry_run) => dry_run.map(|dry_run| dry_run.outcome),
        };
        if let Change::DeleteVersion { version: version @ Version::Latest, .. } = Arc::make_mut(&mut change)
            && let Outcome::DeletedVersion(number) = expected.clone()?
        {
            *version = Version::Number(number);
        }
        if route.is_none() {
            self.command(SchemasCommand::Create { replication_factor: self.parts.replication_factor }).await?;
        }
        let if_gone = expected.ok().filter(|_| is_deletion(&change));
        self.forward(tenant, change, if_gone).await
    }

    /// Decides an import on this node. It writes nothing, and does not create the topic.
    pub async fn preview_import(&self, tenant: Tenant, request: PreviewImport) -> Result<ImportPreview> {
        let (route, catalog) = Box::pin(self.barrier.pass(self)).await?;
        if !self.parts.image().features.is_finalized(FeatureLevel::METADATA_7) {
            return Err(Code::NotPermitted.error("The schema registry needs metadata.version 7: finalize the upgrade"));
        }
        if route.is_some_and(|route| route.id_epoch.is_none()) {
            return Err(unclaimed());
        }
        let conditions = self.dry_run_conditions(route);
        self.compute(Workload::Schemas, tenant, move || catalog.preview_import(&request, &conditions)).await?
    }

    /// Decides a deletion on this node, and writes nothing.
    pub async fn preview_deletion(&self, tenant: Tenant, change: Change) -> Result<Outcome> {
        let (route, catalog) = Box::pin(self.barrier.pass(self)).await?;
        if route.is_some_and(|route| route.id_epoch.is_none()) {
            return Err(unclaimed());
        }
        Ok(self.dry_run(tenant, route, catalog, Arc::new(change)).await?.outcome)
    }

    fn dry_run_conditions(&self, route: Option<Route>) -> Conditions {
        Conditions {
            metadata_offset: 0,
            registered_at: 0,
            has_run_since_formation: true,
            has_topic: true,
            id_epoch: route.and_then(|route| route.id_epoch).unwrap_or_default(),
            now_ms: self.parts.clock.wall_ms(),
            bytes_max: self.parts.bytes_max,
        }
    }

    async fn dry_run(
        &self,
        tenant: Tenant,
        route: Option<Route>,
        catalog: Arc<Catalog>,
        change: Arc<Change>,
    ) -> Result<DryRun> {
        let conditions = self.dry_run_conditions(route);
        let (records, outcome) =
            self.compute(Workload::Schemas, tenant, move || catalog.decide(&change, &conditions)).await??;
        Ok(DryRun { outcome, writes: !records.is_empty() })
    }

    async fn forward(&self, tenant: Tenant, change: Arc<Change>, if_gone: Option<Outcome>) -> Result<Outcome> {
        let deadline = Instant::now() + WriteChange::TIMEOUT;
        let mut retry = self.parts.retry();
        let mut failure: Option<String> = None;
        while Instant::now() < deadline && !self.parts.stop.is_cancelled() {
            let Ok(slot) = timeout_at(deadline, self.forwards.take(tenant.clone())).await else { break };
            let route = Route::of(&retry.image()).ok_or_else(|| unavailable(MOVED))?;
            if route.id_epoch.is_none() {
                return Err(failure.map_or_else(unclaimed, unavailable));
            }
            let request = WriteChange { route, change: change.clone(), tenant: tenant.clone() };
            let response = timeout_at(deadline, self.call_leader(route, request)).await;
            drop(slot);
            // From the outside in: the timeout, the call to the writer, and the writer's decision.
            match response {
                Ok(Ok(Ok(Written { outcome, end }))) => {
                    let _ = timeout(LOCAL_APPLY_MAX, self.parts.while_on(route, self.reader.reach(route, end))).await;
                    return Ok(outcome);
                }
                Ok(Ok(Err(error))) => {
                    // An earlier attempt without a response may have done the deletion.
                    return if_gone.filter(|_| failure.is_some() && error.status() == 404).ok_or(error);
                }
                Ok(Err(cause)) => failure = Some(cause),
                Err(_) => break,
            }
            retry.pause().await;
        }
        Err(unavailable(failure.as_deref().unwrap_or("the leader of _schemas has not finished the change")))
    }
}

fn is_deletion(change: &Change) -> bool {
    use Change::*;
    match change {
        DeleteVersion { .. } | DeleteSubject { .. } | DeleteContext { .. } => true,
        DeleteConfig { .. } | DeleteMode { .. } => true,
        Register { .. } | Import { .. } | SetConfig { .. } | SetMode { .. } | WriteMarker => false,
    }
}

fn unclaimed() -> RegistryError {
    Code::NotPermitted.error(
        "The registry is read-only, because _schemas belongs to another registry: stop that one or promote the \
         mirror, then run `rookery schema adopt`",
    )
}
