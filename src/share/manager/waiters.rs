//! The requests that are parked on one share-partition. A wakeup ends a registration.

use super::context::Arrival;
use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use tokio::sync::Notify;

/// One request, on all its partitions.
pub(super) struct Waiter {
    pub arrived: Arrival,
    pub wake: Arc<Notify>,
}

#[derive(Default)]
pub(super) struct Waiters {
    for_records: BTreeMap<Arrival, Arc<Notify>>,
    /// Wait for the state to be loaded, or to be confirmed as current.
    for_coordinator: BTreeMap<Arrival, Arc<Notify>>,
}

impl Waiters {
    pub fn wait_for_records(&mut self, waiter: &Waiter) {
        self.for_records.insert(waiter.arrived, waiter.wake.clone());
    }

    pub fn wait_for_coordinator(&mut self, waiter: &Waiter) {
        self.for_coordinator.insert(waiter.arrived, waiter.wake.clone());
    }

    pub fn remove(&mut self, waiter: &Waiter) {
        self.for_records.remove(&waiter.arrived);
        self.for_coordinator.remove(&waiter.arrived);
    }

    pub fn is_empty(&self) -> bool {
        self.for_records.is_empty() && self.for_coordinator.is_empty()
    }

    /// Wakes the request that has waited longest for records.
    pub fn wake_one(&mut self) {
        if let Some((_, wake)) = self.for_records.pop_first() {
            wake.notify_one();
        }
    }

    /// Wakes the requests that wait for the coordinator and arrived before `confirmed`.
    pub fn wake_confirmed(&mut self, confirmed: Arrival) {
        while let Some(first) = self.for_coordinator.first_entry().filter(|first| *first.key() < confirmed) {
            first.remove().notify_one();
        }
    }

    pub fn wake_all(&mut self) {
        let Self { for_records, for_coordinator } = mem::take(self);
        for_records.values().chain(for_coordinator.values()).for_each(|wake| wake.notify_one());
    }
}
