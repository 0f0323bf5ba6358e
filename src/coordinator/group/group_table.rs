//! The groups of one shard (a partition of `__consumer_offsets`), and the memory that they use.
//!
//! Most groups have no members and only keep their offsets until these expire. Such a group is
//! stored as an [`IdleGroup`] of 32 bytes, and expanded to a [`ClassicGroup`] for each access,
//! which allocates nothing. Methods that take or return a [`ClassicGroup`] ignore modern groups:
//! consumer, share and streams groups.
//!
//! # Invariants
//! - A group is stored as idle exactly when [`ClassicGroup::to_idle`] accepts it.
//! - No id names both a classic and a modern group.
//! - `memory` is the memory of all groups.

use super::classic::{ClassicGroup, IdleGroup};
use super::memory_ledger::MemoryLedger;
use super::modern::ModernGroup;
use super::records::group_key_bytes;
use super::types::GroupId;
use crate::LiveKeys;
use rookery_base::state_budget::{map_entry_bytes, shared_text_bytes};
use std::collections::BTreeMap;
use std::ops::{Bound, Deref};
use std::sync::{Arc, Weak};

#[derive(Debug)]
enum Slot {
    Idle(IdleGroup),
    Active(Box<ClassicGroup>),
}

#[derive(Debug)]
struct ModernSlot {
    group: Box<dyn ModernGroup>,
    /// Dropped with the group, which cancels its background work.
    alive: Arc<()>,
}

/// Read access to a group in either form.
#[expect(clippy::large_enum_variant, reason = "it lives on the stack; a box would allocate on every read")]
pub(super) enum GroupRef<'a> {
    Expanded(ClassicGroup),
    Stored(&'a ClassicGroup),
}

#[derive(Debug, Default)]
pub(super) struct GroupTable {
    slots: BTreeMap<GroupId, Slot>,
    modern: BTreeMap<GroupId, ModernSlot>,
    pub memory: MemoryLedger,
}

impl GroupTable {
    pub fn len(&self) -> usize {
        self.slots.len() + self.modern.len()
    }

    /// Estimated memory of all groups and members, without offsets.
    pub fn memory_bytes(&self) -> usize {
        self.memory.bytes()
    }

    /// The memory of a group that has neither members nor a record.
    pub fn empty_group_bytes(id: &str) -> usize {
        map_entry_bytes::<GroupId, Slot>() + shared_text_bytes(id)
    }

    pub fn contains(&self, id: &str) -> bool {
        self.slots.contains_key(id) || self.modern.contains_key(id)
    }

    /// The table's own copy of `id` if it has one, so that long-lived copies share one allocation.
    pub fn shared_id(&self, id: &GroupId) -> GroupId {
        let classic = self.slots.get_key_value(id).map(|(shared, _)| shared);
        classic.or_else(|| self.modern(id).map(ModernGroup::id)).unwrap_or(id).clone()
    }

    pub fn get(&self, id: &str) -> Option<GroupRef<'_>> {
        self.slots.get_key_value(id).map(|(id, slot)| slot.read(id))
    }

    /// Whether this is a classic group that neither has nor expects members.
    pub fn is_idle(&self, id: &str) -> bool {
        matches!(self.slots.get(id), Some(Slot::Idle(_)))
    }

    /// The next id of a group of any type; with `None`, the first.
    pub fn id_after(&self, id: Option<&str>) -> Option<GroupId> {
        let bounds = (id.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let classic = self.slots.range::<str, _>(bounds).next().map(|(id, _)| id);
        let modern = self.modern.range::<str, _>(bounds).next().map(|(id, _)| id);
        classic.into_iter().chain(modern).min().cloned()
    }

    /// All classic groups, in order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = GroupRef<'_>> {
        self.slots.iter().map(|(id, slot)| slot.read(id))
    }

    /// [`Self::iter`], from the id `first` on.
    pub fn iter_from(&self, first: &str) -> impl Iterator<Item = GroupRef<'_>> {
        self.slots.range::<str, _>((Bound::Included(first), Bound::Unbounded)).map(|(id, slot)| slot.read(id))
    }

    /// [`Self::iter_modern`], from the id `first` on.
    pub fn iter_modern_from(&self, first: &str) -> impl Iterator<Item = &(dyn ModernGroup + 'static)> {
        self.modern.range::<str, _>((Bound::Included(first), Bound::Unbounded)).map(|(_, slot)| &*slot.group)
    }

    /// The classic groups that have members, or expect some.
    pub fn active_ids(&self) -> Vec<GroupId> {
        self.slots.iter().filter(|(_, slot)| matches!(slot, Slot::Active(_))).map(|(id, _)| id.clone()).collect()
    }

    /// Adds a group, or replaces the one with its id.
    pub fn insert(&mut self, group: ClassicGroup) {
        let id = group.group_id.clone();
        let slot = Slot::new(group);
        self.memory.replace(&id, 0, slot.memory_bytes(&id));
        if let Some(replaced) = self.slots.insert(id.clone(), slot) {
            self.memory.replace(&id, replaced.memory_bytes(&id), 0);
        }
    }

    pub fn remove(&mut self, id: &str) -> Option<ClassicGroup> {
        let (id, slot) = self.slots.remove_entry(id)?;
        self.memory.replace(&id, slot.memory_bytes(&id), 0);
        Some(match slot {
            Slot::Idle(idle) => ClassicGroup::from_idle(id, &idle),
            Slot::Active(group) => *group,
        })
    }

    /// Runs `change` on a group; `None` if there is no such group.
    pub fn update<R>(&mut self, id: &str, change: impl FnOnce(&mut ClassicGroup) -> R) -> Option<R> {
        let bounds = (Bound::Included(id), Bound::Included(id));
        // Unlike `get_mut`, a range also yields the stored key.
        let (id, slot) = self.slots.range_mut::<str, _>(bounds).next()?;
        let before = slot.memory_bytes(id);
        let result = match slot {
            Slot::Idle(idle) => {
                let mut group = ClassicGroup::from_idle(id.clone(), idle);
                let result = change(&mut group);
                *slot = Slot::new(group);
                result
            }
            Slot::Active(group) => {
                let result = change(group);
                if let Some(idle) = group.to_idle() {
                    *slot = Slot::Idle(idle);
                }
                result
            }
        };
        self.memory.replace(id, before, slot.memory_bytes(id));
        Some(result)
    }

    pub fn modern(&self, id: &str) -> Option<&(dyn ModernGroup + 'static)> {
        self.modern.get(id).map(|slot| &*slot.group)
    }

    /// All modern groups, in order of their ids.
    pub fn iter_modern(&self) -> impl Iterator<Item = &(dyn ModernGroup + 'static)> {
        self.modern.values().map(|slot| &*slot.group)
    }

    /// The shared id of a modern group, and a reference that dangles once the group is removed.
    pub fn modern_handle(&self, id: &str) -> Option<(GroupId, Weak<()>)> {
        self.modern.get_key_value(id).map(|(id, slot)| (id.clone(), Arc::downgrade(&slot.alive)))
    }

    /// Adds a modern group, or replaces the group of any type with its id.
    pub fn insert_modern(&mut self, group: Box<dyn ModernGroup>, alive: Arc<()>) {
        let id = group.id().clone();
        self.remove(&id);
        self.remove_modern(&id);
        self.memory.replace(&id, 0, modern_bytes(&*group));
        self.modern.insert(id, ModernSlot { group, alive });
    }

    pub fn remove_modern(&mut self, id: &str) {
        if let Some(slot) = self.modern.remove(id) {
            self.memory.replace(slot.group.id(), modern_bytes(&*slot.group), 0);
        }
    }

    /// Runs `change` on a modern group; `None` if there is no such group.
    pub fn update_modern<R>(
        &mut self,
        id: &str,
        change: impl FnOnce(&mut (dyn ModernGroup + 'static)) -> R,
    ) -> Option<R> {
        let group = &mut *self.modern.get_mut(id)?.group;
        let before = group.memory_bytes();
        let result = change(group);
        self.memory.replace(group.id(), before, group.memory_bytes());
        Some(result)
    }

    /// Panics unless the running totals equal a full recount.
    #[cfg(test)]
    pub fn check_counts(&self) {
        self.iter().for_each(|group| group.check_counts());
        self.iter_modern().for_each(ModernGroup::check_counts);
        assert!(self.modern.keys().all(|id| !self.slots.contains_key(id)), "a group has two types");
        let classic: usize = self.slots.iter().map(|(id, slot)| slot.memory_bytes(id)).sum();
        assert_eq!(self.memory.bytes(), classic + self.iter_modern().map(modern_bytes).sum::<usize>());
    }
}

fn modern_bytes(group: &dyn ModernGroup) -> usize {
    GroupTable::empty_group_bytes(group.id()) + group.memory_bytes()
}

impl Slot {
    fn new(group: ClassicGroup) -> Self {
        group.to_idle().map_or_else(|| Self::Active(Box::new(group)), Self::Idle)
    }

    fn read(&self, id: &GroupId) -> GroupRef<'_> {
        match self {
            Self::Idle(idle) => GroupRef::Expanded(ClassicGroup::from_idle(id.clone(), idle)),
            Self::Active(group) => GroupRef::Stored(group),
        }
    }

    /// The group's memory, with the entry that [`LiveKeys`] keeps for the group's record.
    fn memory_bytes(&self, id: &str) -> usize {
        let (own, persisted) = match self {
            Self::Idle(idle) => (idle.memory_bytes(), idle.persisted),
            Self::Active(group) => (group.memory_bytes(), group.persisted),
        };
        let key = if persisted { LiveKeys::entry_bytes(group_key_bytes(id)) } else { 0 };
        GroupTable::empty_group_bytes(id) + own + key
    }
}

impl Deref for GroupRef<'_> {
    type Target = ClassicGroup;

    fn deref(&self) -> &ClassicGroup {
        match self {
            Self::Expanded(group) => group,
            Self::Stored(group) => group,
        }
    }
}
