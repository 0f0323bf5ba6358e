//! The log cleaner's offset map: the newest offset of each dirty key, in a table that starts small
//! and doubles.
//!
//! A key is stored as its 128-bit SipHash. Each map has its own random hash key, so a client can
//! neither make one key delete another nor cause long probe sequences.
//!
//! # Invariants
//!
//! 1. The table's address space is reserved once, and it grows in place. So its memory stays within
//!    the limit while it grows, and a log with few keys touches little of it.
//! 2. Growth keeps every key with its offset, and does not change how many keys fit.

use siphasher::sip128::{Hasher128, SipHasher13};

/// Both halves of the hash, and the offset plus one. All zero if the slot is free.
type Slot = [u64; 3];

/// Linear probing gets slow above this.
const LOAD_FACTOR_MAX: f64 = 0.9;
const FIRST_SLOTS: usize = 1024;
/// Marks the offset of a key that growth has not moved yet. No offset has this bit.
const UNMOVED: u64 = 1 << 63;

pub(super) struct OffsetMap {
    hasher: SipHasher13,
    /// At least one is always free, which ends every probe.
    slots: Vec<Slot>,
    slots_max: usize,
    keys: usize,
    keys_max: usize,
}

impl OffsetMap {
    /// A map of at most `bytes_max`, or less if that is ample for `keys_max`. It takes at least one
    /// key, so that every pass makes progress.
    pub fn new(bytes_max: usize, load_factor: f64, keys_max: usize) -> Self {
        let affordable = (bytes_max / size_of::<Slot>()).max(2);
        let keys_max = ((affordable as f64 * load_factor.min(LOAD_FACTOR_MAX)) as usize).min(keys_max).max(1);
        let hasher = SipHasher13::new_with_keys(rand::random(), rand::random());
        let slots_max = affordable.min(keys_max * 2);
        let mut slots = Vec::with_capacity(slots_max);
        slots.resize(slots_max.min(FIRST_SLOTS), [0; 3]);
        Self { hasher, slots, slots_max, keys: 0, keys_max }
    }

    /// The map's hasher. The other methods take a copy of it that was fed a key.
    pub fn hasher(&self) -> SipHasher13 {
        self.hasher
    }

    pub fn clear(&mut self) {
        self.keys = 0;
        self.slots.fill([0; 3]);
    }

    /// Records the offset of a key. Returns `false` if the key is new and the map is full.
    pub fn put(&mut self, key: &SipHasher13, offset: i64) -> bool {
        let (high, low) = key.finish128().as_u64();
        let index = self.probe(high, low);
        let previous = self.slots[index][2];
        if previous == 0 {
            if self.keys == self.keys_max {
                return false;
            }
            self.keys += 1;
        }
        self.slots[index] = [high, low, previous.max(offset.cast_unsigned() + 1)];
        if self.keys * 2 > self.slots.len() && self.slots.len() < self.slots_max {
            self.grow();
        }
        true
    }

    /// Moves each key to its place in a larger table. A moved key's probe passes only moved keys,
    /// which stay where they are, so freeing the slot of an unmoved one cuts no probe short.
    #[cold]
    fn grow(&mut self) {
        let before = self.slots.len();
        self.slots.iter_mut().filter(|slot| slot[2] != 0).for_each(|slot| slot[2] |= UNMOVED);
        self.slots.resize(self.slots_max.min(before * 2), [0; 3]);
        // Keys move up, so from the top they seldom displace another one.
        for start in (0..before).rev() {
            if self.slots[start][2] < UNMOVED {
                continue;
            }
            let mut moving = std::mem::take(&mut self.slots[start]);
            while moving[2] != 0 {
                moving[2] &= !UNMOVED;
                let index = self.first_slot(moving[0], |slot| slot[2] >= UNMOVED);
                std::mem::swap(&mut moving, &mut self.slots[index]);
            }
        }
    }

    /// Whether the key has a record above `offset`.
    pub fn supersedes(&self, key: &SipHasher13, offset: i64) -> bool {
        let (high, low) = key.finish128().as_u64();
        self.slots[self.probe(high, low)][2] > offset.cast_unsigned() + 1
    }

    /// The slot that has this hash, or the free one where it belongs.
    fn probe(&self, high: u64, low: u64) -> usize {
        self.first_slot(high, |slot| slot[0] == high && slot[1] == low)
    }

    /// The first slot in the probe sequence of `high` that is free or wanted.
    fn first_slot(&self, high: u64, is_wanted: impl Fn(&Slot) -> bool) -> usize {
        // Scales the hash to the table's size without a division.
        let mut index = ((u128::from(high) * self.slots.len() as u128) >> 64) as usize;
        loop {
            let slot = &self.slots[index];
            if slot[2] == 0 || is_wanted(slot) {
                return index;
            }
            index = if index + 1 == self.slots.len() { 0 } else { index + 1 };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::hash::Hasher;

    #[test]
    fn a_full_map_refuses_new_keys_and_still_updates_known_ones() {
        for (bytes, load_factor, capacity) in [(2400, 0.5, 50), (2400, 1.0, 90), (0, 0.0, 1)] {
            let mut map = OffsetMap::new(bytes, load_factor, usize::MAX);
            let hasher = map.hasher();
            let key = |number: i64| {
                let mut key = hasher;
                key.write_i64(number);
                key
            };
            assert!(size_of_val(&map.slots[..]) <= bytes.max(48));
            assert!((0..capacity).all(|number| map.put(&key(number), number)));
            assert!(!map.put(&key(capacity), 500) && !map.supersedes(&key(capacity), 0));
            assert!((0..capacity).all(|number| !map.supersedes(&key(number), number)));
            assert!(map.put(&key(0), 501) && map.supersedes(&key(0), 500) && !map.supersedes(&key(0), 501));
        }
    }

    #[test]
    fn the_table_grows_with_its_keys_in_place_and_keeps_them_all() {
        // The last growth is by less than the double.
        let mut map = OffsetMap::new(20_000 * size_of::<Slot>(), 0.9, usize::MAX);
        let hasher = map.hasher();
        let key = |number: i64| {
            let mut key = hasher;
            key.write_i64(number);
            key
        };
        let table = map.slots.as_ptr();
        assert!((0..100_000).all(|offset| map.put(&key(offset % 100), offset % 100 + 1)));
        assert_eq!(map.slots.len(), FIRST_SLOTS);
        assert!((0..18_000).all(|number| map.put(&key(number), number + 1)));
        assert!(!map.put(&key(18_000), 1));
        assert_eq!((map.slots.as_ptr(), map.slots.capacity(), map.slots.len()), (table, 20_000, 20_000));
        assert!((0..18_000).all(|n| map.supersedes(&key(n), n) && !map.supersedes(&key(n), n + 1)));
        assert_eq!(map.slots.iter().filter(|slot| slot[2] != 0).count(), 18_000);
    }
}
