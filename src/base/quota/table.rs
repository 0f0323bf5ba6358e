//! Holds a node's token buckets for client quotas, and limits their number.

use super::bucket::{Bucket, OTHER};
use super::rule::Rule;
use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Beyond this number, new client ids and addresses under a default quota share one bucket for each
/// user. A bucket takes about 200 bytes.
pub(super) const BUCKETS_MAX: usize = 20_000;
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct BucketTable {
    /// By a keyed hash of the rule, because a client id may have 32 KiB.
    buckets: HashMap<u64, Arc<Bucket>>,
    swept: Option<Instant>,
}

impl BucketTable {
    pub fn get(&mut self, mut rule: Rule<'_>, burst_seconds: f64) -> Arc<Bucket> {
        if let Some(bucket) = self.buckets.get(&self.key(rule)) {
            return bucket.clone();
        }
        self.sweep();
        if self.buckets.len() >= BUCKETS_MAX && rule.is_default_client {
            rule.client = Some(OTHER);
        }
        let key = self.key(rule);
        self.buckets.entry(key).or_insert_with(|| Arc::new(Bucket::new(rule, burst_seconds))).clone()
    }

    /// The key of a rule's bucket. It includes the rate, so that a changed quota starts without
    /// debt.
    fn key(&self, rule: Rule<'_>) -> u64 {
        self.buckets.hasher().hash_one((rule.kind, rule.rate.to_bits(), rule.user, rule.client))
    }

    /// Drops the full buckets that no connection uses.
    fn sweep(&mut self) {
        if self.swept.is_none_or(|swept| swept.elapsed() >= SWEEP_INTERVAL) {
            self.swept = Some(Instant::now());
            self.buckets.retain(|_, bucket| Arc::strong_count(bucket) > 1 || !bucket.is_full());
        }
    }
}
