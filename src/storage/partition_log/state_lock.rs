//! The lock of a log's state, which keeps the directory's total of producer memory up to date.
//!
//! A guard that was used for writing measures the log when it is dropped. So no operation needs its
//! own bookkeeping, and reading the total visits no log.

use super::LogState;
use parking_lot::{Mutex, MutexGuard};
use rookery_base::state_budget::StateUsage;
use rookery_raft::ids::TopicId;
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// The producer memory of several logs. Its lock is taken last.
pub(crate) type ProducerTotal = Arc<Mutex<ProducerSums>>;

#[derive(Default)]
pub(crate) struct ProducerSums {
    pub usage: StateUsage,
    /// The bytes of each topic that has any.
    pub bytes_by_topic: BTreeMap<TopicId, usize>,
}

pub(super) struct StateLock(Mutex<CountedState>);

struct CountedState {
    state: LogState,
    total: Option<(ProducerTotal, TopicId)>,
    /// This log's share of `total`.
    usage: StateUsage,
}

impl CountedState {
    fn set_usage(&mut self, usage: StateUsage) {
        if usage != self.usage
            && let Some((total, topic_id)) = &self.total
        {
            let mut total = total.lock();
            total.usage.bytes = total.usage.bytes - self.usage.bytes + usage.bytes;
            total.usage.entries = total.usage.entries - self.usage.entries + usage.entries;
            let of_topic = total.bytes_by_topic.entry(*topic_id).or_default();
            *of_topic = *of_topic - self.usage.bytes + usage.bytes;
            if *of_topic == 0 {
                total.bytes_by_topic.remove(topic_id);
            }
            self.usage = usage;
        }
    }

    fn measure(&mut self) {
        self.set_usage(self.state.producer_usage());
    }
}

impl StateLock {
    pub fn new(state: LogState) -> Self {
        Self(Mutex::new(CountedState { state, total: None, usage: StateUsage::default() }))
    }

    pub fn lock(&self) -> StateGuard<'_> {
        StateGuard { counted: self.0.lock(), is_changed: false }
    }

    pub fn count_in(&self, total: Option<ProducerTotal>, topic_id: TopicId) {
        let mut counted = self.0.lock();
        counted.set_usage(StateUsage::default());
        counted.total = total.map(|total| (total, topic_id));
        counted.measure();
    }

    #[cfg(test)]
    pub fn is_locked(&self) -> bool {
        self.0.is_locked()
    }
}

pub(super) struct StateGuard<'a> {
    counted: MutexGuard<'a, CountedState>,
    is_changed: bool,
}

impl StateGuard<'_> {
    /// Releases the lock while `work` runs.
    pub fn unlocked<T>(&mut self, work: impl FnOnce() -> T) -> T {
        MutexGuard::unlocked(&mut self.counted, work)
    }
}

impl Deref for StateGuard<'_> {
    type Target = LogState;

    fn deref(&self) -> &LogState {
        &self.counted.state
    }
}

impl DerefMut for StateGuard<'_> {
    fn deref_mut(&mut self) -> &mut LogState {
        self.is_changed = true;
        &mut self.counted.state
    }
}

impl Drop for StateGuard<'_> {
    fn drop(&mut self) {
        if self.is_changed {
            self.counted.measure();
        }
    }
}
