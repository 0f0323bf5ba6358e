//! Caches the quota token buckets of one connection, so that a request needs no lookup. They are
//! valid until the quotas or its client id change.

use super::{Bucket, Client, QuotaKind, Quotas};
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The cached buckets, kept in a connection's session.
#[derive(Default)]
pub struct QuotaCache(Mutex<Option<Arc<ClientBuckets>>>);

/// The buckets that a connection's requests are charged to.
pub struct ClientBuckets {
    /// The version of the quotas for which the buckets were looked up.
    generation: u64,
    user: Box<str>,
    client_id: Box<str>,
    buckets: [Option<Arc<Bucket>>; QuotaKind::ALL.len()],
    is_used: [AtomicBool; QuotaKind::ALL.len()],
}

impl QuotaCache {
    /// The client's buckets; `None` if no quota applies to the client.
    pub fn get(&self, quotas: &Quotas, client: Client<'_>) -> Option<Arc<ClientBuckets>> {
        let generation = quotas.generation.load(Ordering::Acquire);
        let mut cached = self.0.lock();
        cached.take_if(|old| {
            old.generation != generation || *old.user != *client.user || *old.client_id != *client.client_id
        });
        let current = cached.get_or_insert_with(|| {
            Arc::new(ClientBuckets {
                generation,
                user: client.user.into(),
                client_id: client.client_id.into(),
                buckets: QuotaKind::ALL.map(|kind| quotas.client_bucket(kind, client)),
                is_used: Default::default(),
            })
        });
        current.buckets.iter().any(Option::is_some).then(|| current.clone())
    }
}

impl fmt::Debug for QuotaCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QuotaCache").finish_non_exhaustive()
    }
}

impl ClientBuckets {
    pub fn get(&self, kind: QuotaKind) -> Option<&Bucket> {
        self.buckets[kind as usize].as_deref()
    }

    /// The bucket's debt when this connection first uses it, and zero from then on. A connection
    /// waits for it, so that reconnecting does not end a pause.
    pub fn inherited_debt(&self, kind: QuotaKind) -> Duration {
        let is_first = |_: &&Bucket| !self.is_used[kind as usize].swap(true, Ordering::Relaxed);
        self.get(kind).filter(is_first).map_or(Duration::ZERO, Bucket::debt)
    }
}
