//! Tails the committed records of `_schemas` into this node's catalog (its copy of the schemas).
//!
//! The topic is *claimed* while this registry owns it. A *route* is its leader and claim in the
//! metadata.
//!
//! | state | becomes | when |
//! |---|---|---|
//! | idle | loading | the topic is claimed, or an unclaimed one is used |
//! | loading | loaded | the reader reaches the committed end |
//! | loading, loaded | loading | the topic id changes, a leader responds under a new claim, or [`Progress::Reload`] |
//! | loading, loaded | failed | a memory limit is exceeded |
//! | failed | loading | the route changes, or after [`RELOAD_AFTER`] |
//! | any | idle | the topic is deleted |
//!
//! # Invariants
//!
//! 1. Only this task changes a catalog. Every load starts with a new one, and drops the old one.
//! 2. The leader of the published route has compared the reader's position with its log.
//! 3. A loaded catalog stays readable without a leader.
//! 4. A claimed topic is always loaded completely, so that schemas can be deleted at the limit.

use crate::catalog::Catalog;
use crate::context::Route;
use crate::log::{FetchedBatches, Progress, ReadLog};
use crate::replay::replay;
use crate::service::Registry;
use parking_lot::Mutex;
use rookery_base::stalls::{Kind, StallGuard, Work};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// The pause after a failed load. Compaction may have shrunk the topic by then.
const RELOAD_AFTER: Duration = Duration::from_secs(300);
/// An unclaimed topic may take this multiple of the limit. A log that is not compacted yet needs
/// more than its final content.
const UNCLAIMED_FACTOR: usize = 2;

#[derive(Default)]
pub(crate) struct Reader {
    started: Notify,
    view: watch::Sender<View>,
    error: Mutex<Option<String>>,
}

#[derive(Default)]
enum View {
    /// Idle or loading.
    #[default]
    Empty,
    Loaded {
        route: Route,
        offset: i64,
        catalog: Arc<Catalog>,
    },
    Failed {
        route: Route,
        cause: String,
    },
}

impl Reader {
    pub fn start(&self) {
        self.started.notify_one();
    }

    pub fn catalog(&self) -> Option<Arc<Catalog>> {
        if let View::Loaded { catalog, .. } = &*self.view.borrow() { Some(catalog.clone()) } else { None }
    }

    /// Why the last read failed.
    pub fn error(&self) -> Option<String> {
        self.error.lock().clone()
    }

    /// Waits until the catalog has the log of `target` up to `end`. The caller limits the time.
    pub async fn reach(&self, target: Route, end: i64) -> Result<Arc<Catalog>, String> {
        let mut views = self.view.subscribe();
        loop {
            match &*views.borrow_and_update() {
                View::Loaded { route, offset, catalog } if *route == target && *offset >= end => {
                    return Ok(catalog.clone());
                }
                View::Failed { route, cause } if *route == target => return Err(cause.clone()),
                _ => self.start(),
            }
            views.changed().await.expect("the reader holds the sender");
        }
    }

    pub async fn run(&self, registry: &Registry) {
        self.started.notified().await;
        let parts = &registry.parts;
        let mut images = parts.images.subscribe();
        let mut stall = parts.pool.stalls().guard(Work::new(Kind::Coordinator, "read the schema registry's topic"));
        loop {
            let route = Route::of(&images.borrow_and_update());
            let Some(route) = route else {
                self.report(&mut stall, None);
                images.changed().await.expect("the registry holds the sender");
                continue;
            };
            let catalog = Arc::new(Catalog::new(parts.cache_bytes));
            let followed = self.follow(registry, route, &catalog, &mut stall).await;
            self.view.send_replace(View::Empty);
            rookery_storage::blocking(move || drop(catalog)).await;
            if let Err(cause) = followed {
                tracing::warn!(%cause, "cannot load the schema registry");
                self.report(&mut stall, Some(cause.clone()));
                self.view.send_replace(View::Failed { route, cause });
                parts.while_on(route, tokio::time::sleep(RELOAD_AFTER)).await;
            }
        }
    }

    /// Fills `catalog` until it has to be replaced.
    async fn follow(
        &self,
        registry: &Registry,
        first: Route,
        catalog: &Arc<Catalog>,
        stall: &mut StallGuard,
    ) -> Result<(), String> {
        let parts = &registry.parts;
        let bytes_max = first.id_epoch.map_or(parts.bytes_max.saturating_mul(UNCLAIMED_FACTOR), |_| usize::MAX);
        let mut retry = parts.retry();
        let mut from = None;
        let mut published = None;
        while let Some(route) = Route::of(&retry.image()).filter(|route| route.partition == first.partition) {
            match registry.call_leader(route, ReadLog { route, from, may_wait: published == Some(route) }).await {
                // Only after a response, so that known ids are served until a reload is possible.
                Ok(_) if route.id_epoch != first.id_epoch => break,
                Ok(FetchedBatches { progress: Progress::Continue { next, end }, batches }) => {
                    replay(&parts.decompressors, catalog, batches, bytes_max).await?;
                    from = Some(next);
                    if published.is_some() || next.offset >= end {
                        published = Some(route);
                        self.view.send_replace(View::Loaded { route, offset: next.offset, catalog: catalog.clone() });
                    }
                    self.report(stall, None);
                }
                Ok(FetchedBatches { progress: Progress::Reload { cause }, .. }) => {
                    tracing::info!(%cause, "reloading the schema registry");
                    self.view.send_replace(View::Empty);
                    self.report(stall, Some(cause));
                    retry.pause().await;
                    break;
                }
                Err(cause) => {
                    self.report(stall, Some(cause));
                    retry.pause().await;
                }
            }
        }
        Ok(())
    }

    fn report(&self, stall: &mut StallGuard, error: Option<String>) {
        match &error {
            Some(cause) => stall.failed(cause),
            None => stall.succeeded(),
        }
        *self.error.lock() = error;
    }
}
