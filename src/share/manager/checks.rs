//! Detects a reset, purge or deletion of a group, by having its coordinator check fencing tokens.
//!
//! A broker has at most one check in flight for a group, whatever the number of its partitions. The
//! slots (loaded share-partitions) that are added meanwhile share the next.

use super::context::Context;
use super::slot::Slot;
use super::task::RETRY_BACKOFF;
use parking_lot::Mutex;
use rookery_coordinator::group::share::FencingToken;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicIdPartition;
use std::collections::BTreeMap;
use std::mem;
use std::sync::{Arc, Weak};

/// Slots of one group, by their partition and token.
pub(super) type Unchecked = BTreeMap<(TopicIdPartition, FencingToken), Weak<Slot>>;

/// The slots for the next check. `None` while no task runs.
#[derive(Default)]
pub(super) struct Checks(Mutex<Option<Unchecked>>);

impl Checks {
    /// Includes `slots` in a check that begins after this call.
    pub fn add(self: Arc<Self>, context: Arc<Context>, group: Arc<str>, slots: Unchecked) {
        match &mut *self.0.lock() {
            Some(waiting) => return waiting.extend(slots),
            idle => *idle = Some(slots),
        }
        tokio::spawn(async move { context.parts.stop.run_until_cancelled(self.run(&context, group)).await });
    }

    fn take(&self) -> Option<Unchecked> {
        let mut waiting = self.0.lock();
        waiting.take_if(|slots| slots.is_empty());
        waiting.as_mut().map(mem::take)
    }

    async fn run(&self, context: &Context, group: Arc<str>) {
        while let Some(mut slots) = self.take() {
            let began = context.arrival();
            let tokens = slots.keys().copied().collect();
            let results = match context.parts.backend.check(group.clone(), tokens).await {
                // Locks survive a failover of the coordinator.
                Err(error) if error.code == ErrorCode::CoordinatorNotAvailable => {
                    tokio::time::sleep(RETRY_BACKOFF).await;
                    slots.retain(|_, slot| slot.strong_count() > 0);
                    self.0.lock().get_or_insert_default().extend(slots);
                    continue;
                }
                results => results,
            };
            for (index, slot) in slots.values().enumerate() {
                let Some(slot) = slot.upgrade() else { continue };
                match results.as_ref().map(|results| results.get(index).copied().flatten()) {
                    Ok(Some(memory)) => {
                        let _ = slot.with(|active| {
                            active.coordinator_memory = memory;
                            active.barrier.check_passed(began);
                        });
                    }
                    Ok(None) => slot.close(ErrorCode::FencedStateEpoch.into()),
                    Err(error) => slot.close(error.clone()),
                }
            }
            // Wake the requests only after all slots are updated, so that one that spans many
            // partitions scans them only once more.
            for slot in slots.values().filter_map(Weak::upgrade) {
                slot.state.lock().waiters.wake_confirmed(began);
            }
        }
    }
}
