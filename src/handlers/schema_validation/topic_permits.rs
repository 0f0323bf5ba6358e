//! Limits the checks of each topic, so that one with slow payloads cannot occupy every thread.

use parking_lot::Mutex;
use rookery_raft::ids::TopicId;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;

pub(super) struct TopicPermits {
    per_topic: usize,
    /// A semaphore lives while a check holds or awaits one of its permits.
    in_use: Mutex<BTreeMap<TopicId, Weak<Semaphore>>>,
}

impl TopicPermits {
    pub fn new(per_topic: usize) -> Self {
        Self { per_topic, in_use: Mutex::default() }
    }

    pub fn of(&self, topic: TopicId) -> Arc<Semaphore> {
        let mut in_use = self.in_use.lock();
        if let Some(permits) = in_use.get(&topic).and_then(Weak::upgrade) {
            return permits;
        }
        in_use.retain(|_, permits| permits.strong_count() > 0);
        let permits = Arc::new(Semaphore::new(self.per_topic));
        in_use.insert(topic, Arc::downgrade(&permits));
        permits
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_replica::testing::{OTHER_TOPIC, TOPIC};

    #[test]
    fn a_busy_topic_delays_only_itself_and_is_forgotten_afterwards() {
        let permits = TopicPermits::new(1);
        let held = permits.of(TOPIC).try_acquire_owned().unwrap();
        assert!(permits.of(OTHER_TOPIC).try_acquire_owned().is_ok());
        assert!(permits.of(TOPIC).try_acquire_owned().is_err());
        drop(held);
        let _other = permits.of(OTHER_TOPIC);
        assert_eq!(permits.in_use.lock().len(), 1);
    }
}
