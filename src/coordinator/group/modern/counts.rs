//! A multiset, for indexes over the members of a group.

use std::collections::{BTreeMap, btree_map};

/// The number of occurrences of each key. A key whose count reaches 0 is removed.
#[derive(Debug, PartialEq)]
pub(in crate::group) struct Counts<K>(pub BTreeMap<K, u32>);

impl<K> Default for Counts<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> Counts<K> {
    /// Adds one occurrence for each key in `new`, and removes one for each in `old`.
    pub fn replace(&mut self, old: impl IntoIterator<Item = K>, new: impl IntoIterator<Item = K>) {
        for key in new {
            *self.0.entry(key).or_default() += 1;
        }
        for key in old {
            if let btree_map::Entry::Occupied(mut count) = self.0.entry(key) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
        }
    }
}
