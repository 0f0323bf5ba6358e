//! Keeps one client from taking all of a limit that the clients of a node share.

use crate::principal::Principal;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The holder of one share of threads. The default stands for all work without a known caller.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Tenant(String);

impl Tenant {
    /// A principal at all of its addresses. Only the address distinguishes clients without a login.
    pub fn client(principal: &Principal, address: IpAddr) -> Self {
        Self(if principal.is_anonymous() { format!("Host:{address}") } else { principal.to_string() })
    }

    /// All producers of a topic.
    pub fn topic(name: &str) -> Self {
        Self(format!("Topic:{name}"))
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

    /// Waits behind at most `per_client` requests of each other key. Cancellation-safe.
    pub async fn take(&self, key: K) -> Slot {
        let own = self.clients.get_or(key, || Semaphore::new(self.per_client)).acquire_owned().await;
        let shared = self.total.clone().acquire_owned().await;
        Slot { _permits: [own, shared].map(|permit| permit.expect("the semaphores are never closed")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn a_client_does_not_wait_behind_the_backlog_of_another() {
        let slots = Slots::new(1, 1);
        let running = slots.try_take("busy");
        let mut waiting = ["busy", "busy", "other"].map(|key| Box::pin(slots.take(key)));
        assert!(waiting.iter_mut().all(|request| request.now_or_never().is_none()));
        drop(running);
        assert_eq!(waiting.iter_mut().position(|request| request.now_or_never().is_some()), Some(2));
    }

    #[test]
    fn only_clients_without_a_login_have_a_share_for_each_address() {
        for (principal, is_shared) in [(Principal::user("alice"), true), (Principal::anonymous(), false)] {
            let [first, second] = [1_u8, 2].map(|host| Tenant::client(&principal, [127, 0, 0, host].into()));
            assert_eq!(first == second, is_shared);
        }
    }

    #[test]
    fn one_client_leaves_the_reserve_and_idle_clients_are_forgotten() {
        let slots = Slots::with_reserve(8);
        let taken = ["a", "b", "c"].map(|key| std::iter::from_fn(|| slots.try_take(key)).collect::<Vec<_>>());
        assert_eq!(taken.map(|slots| slots.len()), [8, 2, 0]);
        assert!(slots.try_take("c").is_some());
        assert_eq!(slots.clients.0.lock().len(), 1);
    }
}
