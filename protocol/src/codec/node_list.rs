//! [`NodeList`]: an array of node ids that needs no allocation at usual replication factors.

use std::fmt;
use std::ops::Deref;

const INLINE_MAX: usize = 5;

/// An array of `int32`, for a field that a response has for each of many partitions.
#[derive(Clone)]
pub struct NodeList(Ids);

#[derive(Clone)]
enum Ids {
    Inline { len: u8, ids: [i32; INLINE_MAX] },
    Heap(Box<[i32]>),
}

impl Default for NodeList {
    fn default() -> Self {
        Self(Ids::Inline { len: 0, ids: [0; INLINE_MAX] })
    }
}

impl FromIterator<i32> for NodeList {
    #[inline]
    fn from_iter<I: IntoIterator<Item = i32>>(all: I) -> Self {
        let mut all = all.into_iter();
        let mut ids = [0; INLINE_MAX];
        let mut len = 0;
        while let Some(id) = all.next() {
            let Some(slot) = ids.get_mut(usize::from(len)) else {
                return Self(Ids::Heap(ids.into_iter().chain([id]).chain(all).collect()));
            };
            *slot = id;
            len += 1;
        }
        Self(Ids::Inline { len, ids })
    }
}

impl Deref for NodeList {
    type Target = [i32];

    #[inline]
    fn deref(&self) -> &[i32] {
        match &self.0 {
            Ids::Inline { len, ids } => &ids[..usize::from(*len)],
            Ids::Heap(ids) => ids,
        }
    }
}

impl<'a> IntoIterator for &'a NodeList {
    type Item = &'a i32;
    type IntoIter = std::slice::Iter<'a, i32>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl AsRef<[i32]> for NodeList {
    fn as_ref(&self) -> &[i32] {
        self
    }
}

impl<T: AsRef<[i32]>> PartialEq<T> for NodeList {
    fn eq(&self, other: &T) -> bool {
        self[..] == *other.as_ref()
    }
}

impl fmt::Debug for NodeList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self[..], f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_keeps_any_number_of_ids_and_allocates_only_for_more_than_five() {
        for count in 0..9 {
            let list: NodeList = (0..count).collect();
            assert_eq!(list, Vec::from_iter(0..count));
            assert_eq!(matches!(list.0, Ids::Heap(_)), count > 5);
        }
        assert_eq!(size_of::<NodeList>(), size_of::<Vec<i32>>());
    }
}
