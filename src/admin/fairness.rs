//! Keeps one client from taking all of a limit that the clients of a node share.

use crate::Caller;
use parking_lot::Mutex;
use rookery_base::principal::Principal;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// One principal at one address. Without logins, only the address distinguishes applications.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientKey(pub Principal, pub IpAddr);

impl From<&Caller> for ClientKey {
    fn from(caller: &Caller) -> Self {
        Self(caller.identity().principal.clone(), caller.identity().remote.address)
    }
}

/// A limit `T` for each key. It exists while it is in use, so connections bound the number of keys.
#[derive(Debug)]
pub struct PerClient<K, T>(Mutex<BTreeMap<K, Weak<T>>>);

impl<K, T> Default for PerClient<K, T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord, T> PerClient<K, T> {
    pub fn get_or(&self, key: K, create: impl FnOnce() -> T) -> Arc<T> {
        let mut limits = self.0.lock();
        if let Some(limit) = limits.get(&key).and_then(Weak::upgrade) {
            return limit;
        }
        limits.retain(|_, limit| limit.strong_count() > 0);
        let limit = Arc::new(create());
        limits.insert(key, Arc::downgrade(&limit));
        limit
    }
}

/// `total` slots, of which one key gets at most `per_client`.
pub struct Slots<K> {
    total: Arc<Semaphore>,
    per_client: usize,
    clients: PerClient<K, Semaphore>,
}

/// Released when it is dropped.
pub struct Slot {
    _permits: [OwnedSemaphorePermit; 2],
}

impl<K: Ord> Slots<K> {
    pub fn new(total: usize, per_client: usize) -> Self {
        Self { total: Arc::new(Semaphore::new(total)), per_client, clients: PerClient::default() }
    }

    /// Has a quarter more slots than one client may take.
    pub fn with_reserve(per_client: usize) -> Self {
        Self::new(per_client + per_client / 4, per_client)
    }

    pub fn try_take(&self, key: K) -> Option<Slot> {
        let own = self.clients.get_or(key, || Semaphore::new(self.per_client)).try_acquire_owned().ok()?;
        Some(Slot { _permits: [own, self.total.clone().try_acquire_owned().ok()?] })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_client_leaves_the_reserve_and_idle_clients_are_forgotten() {
        let slots = Slots::with_reserve(8);
        let taken = ["a", "b", "c"].map(|key| std::iter::from_fn(|| slots.try_take(key)).collect::<Vec<_>>());
        assert_eq!(taken.map(|slots| slots.len()), [8, 2, 0]);
        assert!(slots.try_take("c").is_some());
        assert_eq!(slots.clients.0.lock().len(), 1);
    }
}
