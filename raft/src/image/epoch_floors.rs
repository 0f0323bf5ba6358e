//! *Epoch floors*: by topic name, the first leader epoch of a new partition (`metadata.version` 6).
//!
//! Clients remember leader epochs by topic name, and ignore metadata with a lower one. If a
//! recreated topic started at epoch 0, as it does in Kafka, they could stop reading it for ever.
//! With a higher epoch, they take the new log for a truncated one (KIP-320).
//!
//! # Invariants
//!
//! 1. A name's floor is above every leader epoch of every deleted topic of that name, unless the
//!    floor has passed [`FLOOR_MAX`] and restarted at 0.
//! 2. Names share [`SLOTS`] slots by their hash, so the size is bounded and nothing expires. A
//!    collision only makes a new topic start above 0.
//! 3. The floors follow from the `RemoveTopic` records after the finalization, so all nodes agree.
//!    The hash and both constants are therefore part of the format.

use crate::ids::LeaderEpoch;
use rpds::RedBlackTreeMapSync;

const SLOTS: u64 = 4096;
/// The highest floor. It leaves every new partition half of all epochs.
const FLOOR_MAX: i32 = 1 << 30;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EpochFloors {
    pub(super) by_slot: RedBlackTreeMapSync<u64, LeaderEpoch>,
}

impl EpochFloors {
    pub fn of(&self, topic: &str) -> LeaderEpoch {
        self.by_slot.get(&slot(topic)).copied().unwrap_or(LeaderEpoch(0))
    }

    pub fn highest(&self) -> LeaderEpoch {
        self.by_slot.values().copied().max().unwrap_or_default()
    }

    /// Sets the floor of every name. This is for a quorum recovery, which cannot know the names of
    /// the topics that it loses.
    pub fn set_all(&mut self, floor: LeaderEpoch) {
        self.by_slot = (0..SLOTS).map(|slot| (slot, floor)).collect();
    }

    /// Records the highest leader epoch of a topic that is deleted.
    pub fn raise_above(&mut self, topic: &str, used: LeaderEpoch) {
        let floor = if used.0 < FLOOR_MAX { self.of(topic).0.max(used.0 + 1) } else { 0 };
        self.by_slot.insert_mut(slot(topic), LeaderEpoch(floor));
    }
}

fn slot(topic: &str) -> u64 {
    u64::from(crc_fast::crc32_iscsi(topic.as_bytes())) % SLOTS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_floor_outlasts_any_number_of_other_deletions_in_bounded_space() {
        let mut floors = EpochFloors::default();
        floors.raise_above("t", LeaderEpoch(7));
        (0..10 * SLOTS).for_each(|n| floors.raise_above(&format!("job-{n}"), LeaderEpoch(0)));
        assert_eq!(floors.of("t"), LeaderEpoch(8));
        assert_eq!(floors.by_slot.size() as u64, SLOTS);
    }

    #[test]
    fn a_floor_restarts_before_the_epochs_run_out() {
        let mut floors = EpochFloors::default();
        for (used, floor) in [(FLOOR_MAX - 1, FLOOR_MAX), (FLOOR_MAX, 0), (i32::MAX, 0)] {
            floors.raise_above("t", LeaderEpoch(used));
            assert_eq!(floors.of("t"), LeaderEpoch(floor));
        }
    }
}
