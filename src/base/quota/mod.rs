//! Client quotas (KIP-13, KIP-55, KIP-124, KIP-599, KIP-612). Each broker counts on its own.
//!
//! In: the quotas in the metadata image, and what clients use. Out: how long a client must wait.
//! `kafka/handlers/throttling/` charges requests and pauses connections.
//!
//! | file | job |
//! |---|---|
//! | `rule.rs` | finds the quota that applies to a client, and who shares it |
//! | `bucket.rs` | a token bucket that can go into debt |
//! | `table.rs` | the node's buckets, and the limit on their number |
//! | `cache.rs` | a connection's buckets, so that a request needs no lookup |
//!
//! # Invariants
//!
//! - While no quota is set, a request costs a few atomic loads, and nothing is allocated.
//! - Debt belongs to the bucket, which outlives connections. Only a change of the quota clears it.
//! - Clients choose their ids, so the numbers of buckets and of metric labels are limited.
//! - There is no task and no timer.

mod bucket;
mod cache;
mod rule;
mod table;

pub use bucket::Bucket;
pub use cache::{ClientBuckets, QuotaCache};
pub use rookery_raft::controller::security_control::QuotaKind;

use crate::config::{ConfigError, ServerConfig, Settings};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rookery_raft::delta::{MetadataDelta, MetadataPublisher};
use rookery_raft::image::{ClientQuotasImage, MetadataImage};
use rule::Rule;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use table::BucketTable;

/// A new connection that would have to wait longer is closed, as in Kafka.
const CONNECTION_DELAY_MAX: Duration = Duration::from_secs(1);

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub struct Client<'a> {
    /// The principal's name, without `User:`.
    pub user: &'a str,
    pub client_id: &'a str,
}

/// The quotas of one node.
pub struct Quotas {
    is_active: AtomicBool,
    /// Increases after each change of `image`.
    generation: AtomicU64,
    image: ArcSwap<ClientQuotasImage>,
    buckets: Mutex<BucketTable>,
    /// The seconds of unused quota that a client may save up.
    burst_seconds: f64,
    mutation_burst_seconds: f64,
}

impl Default for Quotas {
    /// Uses the default settings.
    fn default() -> Self {
        Self {
            is_active: AtomicBool::new(false),
            generation: AtomicU64::new(0),
            image: ArcSwap::default(),
            buckets: Mutex::default(),
            burst_seconds: 1.0,
            mutation_burst_seconds: 11.0,
        }
    }
}

impl Quotas {
    pub fn new(config: &ServerConfig) -> Result<Arc<Self>, ConfigError> {
        Self::from_settings(&config.settings).map(Arc::new)
    }

    fn from_settings(settings: &Settings) -> Result<Self, ConfigError> {
        let number = |name| settings.node().number::<f64>(name);
        Ok(Self {
            burst_seconds: number("quota.window.size.seconds")?,
            mutation_burst_seconds: number("controller.quota.window.num")?
                * number("controller.quota.window.size.seconds")?,
            ..Self::default()
        })
    }

    /// Whether the cluster has any quota.
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Charges a client that has no connection, and returns how long it must wait.
    pub fn charge(&self, kind: QuotaKind, client: Client<'_>, amount: f64) -> Duration {
        self.client_bucket(kind, client).map_or(Duration::ZERO, |bucket| bucket.throttle(amount))
    }

    /// Delays a new connection by its address's quota. Returns false if it must be closed.
    pub async fn admit_connection(&self, address: IpAddr) -> bool {
        if !self.is_active() {
            return true;
        }
        let address = address.to_canonical().to_string();
        let Some(rule) = Rule::for_address(&self.image.load(), &address) else { return true };
        let bucket = self.bucket(rule);
        let delay = bucket.throttle(1.0);
        if delay > CONNECTION_DELAY_MAX {
            // Otherwise a client that keeps retrying would never get in.
            bucket.refund(1.0);
            return false;
        }
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        true
    }

    fn client_bucket(&self, kind: QuotaKind, client: Client<'_>) -> Option<Arc<Bucket>> {
        if !self.is_active() {
            return None;
        }
        Rule::for_client(&self.image.load(), kind, client).map(|rule| self.bucket(rule))
    }

    fn bucket(&self, rule: Rule<'_>) -> Arc<Bucket> {
        let burst = if rule.kind == QuotaKind::Mutation { self.mutation_burst_seconds } else { self.burst_seconds };
        self.buckets.lock().get(rule, burst)
    }
}

impl MetadataPublisher for Quotas {
    fn name(&self) -> &str {
        "quotas"
    }

    fn on_metadata_update(&self, _: &MetadataDelta, image: &Arc<MetadataImage>) {
        if !image.quotas.is_same(&self.image.load()) {
            self.image.store(Arc::new(image.quotas.clone()));
            self.generation.fetch_add(1, Ordering::Release);
            self.is_active.store(!image.quotas.is_empty(), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests;
