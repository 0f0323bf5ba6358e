//! The newest offset of each dirty key, in a table that is allocated once.
//!
//! A key is stored as its 128-bit SipHash. Each map has its own random hash key, so a client can
//! neither make one key delete another nor cause long probe sequences.

use siphasher::sip128::{Hasher128, SipHasher13};

/// Both halves of the hash, and the offset plus one. All zero if the slot is free.
type Slot = [u64; 3];

/// Linear probing gets slow above this.
const LOAD_FACTOR_MAX: f64 = 0.9;

pub(super) struct OffsetMap {
    hasher: SipHasher13,
    /// At least one is always free, which ends every probe.
    slots: Vec<Slot>,
    /// How many more keys fit.
    free: usize,
}

impl OffsetMap {
    /// A map of at most `bytes_max`, or less if that is ample for `keys_max`. It takes at least one
    /// key, so that every pass makes progress.
    pub fn new(bytes_max: usize, load_factor: f64, keys_max: usize) -> Self {
        let affordable = (bytes_max / size_of::<Slot>()).max(2);
        let free = ((affordable as f64 * load_factor.min(LOAD_FACTOR_MAX)) as usize).min(keys_max).max(1);
        let hasher = SipHasher13::new_with_keys(rand::random(), rand::random());
        Self { hasher, slots: vec![[0; 3]; affordable.min(free * 2)], free }
    }

    /// The other methods take a copy of this that was fed a key.
    pub fn hasher(&self) -> SipHasher13 {
        self.hasher
    }

    pub fn clear(&mut self) {
        self.free += self.slots.iter().filter(|slot| slot[2] != 0).count();
        self.slots.fill([0; 3]);
    }

    /// Returns `false` if the key is new and the map is full.
    pub fn put(&mut self, key: &SipHasher13, offset: i64) -> bool {
        let (high, low) = key.finish128().as_u64();
        let index = self.probe(high, low);
        let previous = self.slots[index][2];
        if previous == 0 {
            let Some(free) = self.free.checked_sub(1) else { return false };
            self.free = free;
        }
        self.slots[index] = [high, low, previous.max(offset.cast_unsigned() + 1)];
        true
    }

    /// Whether the key has a record above `offset`.
    pub fn supersedes(&self, key: &SipHasher13, offset: i64) -> bool {
        let (high, low) = key.finish128().as_u64();
        self.slots[self.probe(high, low)][2] > offset.cast_unsigned() + 1
    }

    /// The slot that has this hash, or the free one where it belongs.
    fn probe(&self, high: u64, low: u64) -> usize {
        let mut index = ((u128::from(high) * self.slots.len() as u128) >> 64) as usize;
        loop {
            let slot = &self.slots[index];
            if slot[2] == 0 || (slot[0] == high && slot[1] == low) {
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
}
