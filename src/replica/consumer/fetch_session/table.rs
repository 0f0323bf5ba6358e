//! The open fetch sessions, and which of them a new session evicts when the cache is full.
//!
//! A *holder* is a principal with a family of client ids, and a *slot* is the place for one
//! session. The victim is the first of these:
//!
//! 1. the least recently used session, if it was unused for `idle_min`;
//! 2. the least recently used session of the heaviest holder, if that has over twice what the new
//!    session's holder would have, so that two holders do not evict each other in turn;
//! 3. if only a slot is missing, the smallest session of the same holder, if it is smaller.
//!
//! Invariant: the rankings and `partitions` are the sums over `sessions`.

use super::Session;
use rookery_base::principal::Principal;
use rookery_base::state_budget::{Holder, Ranking};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug)]
pub(super) struct Slot {
    pub owner: Principal,
    pub holder: Holder,
    pub uses_topic_ids: bool,
    pub epoch: i32,
    pub last_used: Duration,
    /// The number of partitions. Only [`SessionTable::resize`] changes it.
    pub size: usize,
    pub session: Arc<Session>,
}

#[derive(Debug, Default)]
pub(super) struct SessionTable {
    sessions: BTreeMap<i32, Slot>,
    sessions_by_holder: Ranking,
    partitions_by_holder: Ranking,
    partitions: usize,
    slots: usize,
    partitions_max: usize,
    idle_min: Duration,
}

impl SessionTable {
    pub fn new(slots: usize, partitions_max: usize, idle_min: Duration) -> Self {
        Self { slots, partitions_max, idle_min, ..Self::default() }
    }

    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    pub fn get_mut(&mut self, id: i32) -> Option<&mut Slot> {
        self.sessions.get_mut(&id)
    }

    /// Adds a session, whose `id` must be unused.
    pub fn insert(&mut self, id: i32, slot: Slot) {
        self.sessions_by_holder.replace(&slot.holder, 0, 1);
        self.partitions_by_holder.replace(&slot.holder, 0, slot.size);
        self.partitions += slot.size;
        self.sessions.insert(id, slot);
    }

    pub fn remove(&mut self, id: i32) -> Option<Slot> {
        let slot = self.sessions.remove(&id)?;
        self.partitions -= slot.size;
        self.sessions_by_holder.replace(&slot.holder, 1, 0);
        self.partitions_by_holder.replace(&slot.holder, slot.size, 0);
        Some(slot)
    }

    /// Records a session's new size, and returns whether all sessions still fit.
    pub fn resize(&mut self, id: i32, size: usize) -> bool {
        if let Some(slot) = self.sessions.get_mut(&id).filter(|slot| slot.size != size) {
            self.partitions_by_holder.replace(&slot.holder, slot.size, size);
            self.partitions = self.partitions - slot.size + size;
            slot.size = size;
        }
        self.partitions <= self.partitions_max
    }

    /// Frees capacity for a session of `size` partitions and returns its id, if it may be opened.
    pub fn allocate(
        &mut self,
        holder: &Holder,
        size: usize,
        now: Duration,
        mut fresh_id: impl FnMut() -> i32,
    ) -> Option<i32> {
        if size == 0 {
            return None;
        }
        while self.partitions + size > self.partitions_max || self.len() >= self.slots {
            self.remove(self.victim(holder, size, now)?);
        }
        // With a thousand sessions, a random id collides once in two million draws.
        (0..64).map(|_| fresh_id() & i32::MAX).find(|id| *id > 0 && !self.sessions.contains_key(id))
    }

    fn victim(&self, holder: &Holder, size: usize, now: Duration) -> Option<i32> {
        let (id, oldest) = self.sessions.iter().min_by_key(|(_, slot)| slot.last_used)?;
        if now.saturating_sub(oldest.last_used) > self.idle_min {
            return Some(*id);
        }
        let lacks_memory = self.partitions + size > self.partitions_max;
        let (ranking, added) =
            if lacks_memory { (&self.partitions_by_holder, size) } else { (&self.sessions_by_holder, 1) };
        let (heaviest, most) = ranking.heaviest(1).pop()?;
        let victim = if most > 2 * (ranking.of(holder) + added) {
            self.sessions.iter().filter(|(_, slot)| slot.holder == heaviest).min_by_key(|(_, slot)| slot.last_used)
        } else if lacks_memory {
            None
        } else {
            let smaller = self.sessions.iter().filter(|(_, slot)| slot.size < size && slot.holder == *holder);
            smaller.min_by_key(|(_, slot)| slot.size)
        };
        victim.map(|(id, _)| *id)
    }
}
