//! A sorted map from byte strings to rows of numbers, for millions of entries with similar keys.
//!
//! Entries are stored in blocks, as in an SSTable. A key omits the prefix that it shares with its
//! predecessor. A row holds its differences from the block's base row as zigzag varints, without
//! trailing zeros, so the columns that vary most should come first.
//!
//! ```text
//! block = base row, entry...
//! entry = shared length, suffix length, suffix, row
//! row   = length, varint...
//! ```
//!
//! # Invariants
//! - No block is empty, and keys ascend within and across blocks.
//! - A shared length is the longest possible, and 0 in the first entry of a block.
//! - No row's first column is below its block's `floor`.

use rookery_base::varint;
use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

/// A block is split above either limit, because each operation scans and moves one block.
const BLOCK_ENTRIES_MAX: usize = 64;
const BLOCK_BYTES_MAX: usize = 8 << 10;
/// Blocks grow and shrink by this many bytes.
const CAPACITY_STEP: usize = 64;

type Entry<const N: usize> = (Vec<u8>, [i64; N]);

#[derive(Debug, Clone, Default)]
pub(crate) struct PackedMap<const N: usize> {
    /// Shared with clones, so that a write during a listing copies only its own block.
    blocks: Vec<Arc<Block<N>>>,
    len: usize,
    /// The sum of the blocks' `counted_bytes`.
    block_bytes: usize,
}

impl<const N: usize> PackedMap<N> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Heap memory. Each block counts its average unused capacity, so that every removal shows.
    pub fn memory_bytes(&self) -> usize {
        self.block_bytes + self.blocks.len() * (size_of::<Block<N>>() + 3 * size_of::<usize>())
    }

    pub fn get(&self, key: &[u8]) -> Option<[i64; N]> {
        let block = self.blocks.get(self.block_of(key))?;
        let slot = block.seek(key);
        slot.is_match.then(|| decode_row(block.entry_at(slot.at).row, block.base()))
    }

    /// Returns the row that the key had.
    pub fn insert(&mut self, key: &[u8], row: [i64; N]) -> Option<[i64; N]> {
        let index = self.block_of(key);
        let Some(block) = self.blocks.get_mut(index).map(Arc::make_mut) else {
            self.blocks = vec![Arc::new(Block::new(&[(key.to_vec(), row)]))];
            self.len = 1;
            self.recount(0);
            return None;
        };
        let replaced = block.insert(key, row);
        self.len += usize::from(replaced.is_none());
        if block.len() > BLOCK_ENTRIES_MAX || (block.len() > 2 && block.data.len() > BLOCK_BYTES_MAX) {
            self.rebuild(index..index + 1, 2);
        }
        self.recount(index);
        replaced
    }

    pub fn remove(&mut self, key: &[u8]) -> Option<[i64; N]> {
        let index = self.block_of(key);
        let removed = Arc::make_mut(self.blocks.get_mut(index)?).remove(key)?;
        self.len -= 1;
        self.recount(index);
        let is_sparse = |blocks: &[Arc<Block<N>>]| {
            blocks.iter().map(|block| block.len()).sum::<usize>() <= BLOCK_ENTRIES_MAX * 3 / 4
                && blocks.iter().map(|block| block.data.len()).sum::<usize>() <= BLOCK_BYTES_MAX / 2
        };
        let mut pairs = [index.saturating_sub(1), index].into_iter().map(|first| first..first + 2);
        if self.blocks[index].count == 0 {
            self.rebuild(index..index + 1, 1);
        } else if let Some(pair) = pairs.find(|pair| self.blocks.get(pair.clone()).is_some_and(is_sparse)) {
            self.rebuild(pair, 1);
        }
        Some(removed)
    }

    /// Visits the keys from `first` on, in order, until `visit` breaks.
    pub fn scan(&self, first: &[u8], mut visit: impl FnMut(&[u8], [i64; N]) -> ControlFlow<()>) {
        let _ = self.blocks[self.block_of(first)..].iter().try_for_each(|block| {
            block.scan(|key, row| if key < first { ControlFlow::Continue(()) } else { visit(key, row) })
        });
    }

    /// The entries in ascending order of their first column. Reads the floor of every block, but
    /// decodes a block only when its floor is reached.
    pub fn by_first_column(&mut self) -> impl Iterator<Item = Entry<N>> {
        let floors = self.blocks.iter().enumerate().map(|(index, block)| Reverse((block.floor, index)));
        let mut floors: BinaryHeap<_> = floors.collect();
        let mut decoded = BinaryHeap::<Reverse<([i64; N], Vec<u8>)>>::new();
        std::iter::from_fn(move || {
            while let Some(&Reverse((floor, index))) = floors.peek()
                && decoded.peek().is_none_or(|Reverse((row, _))| floor < row[0])
            {
                floors.pop();
                let entries = self.blocks[index].entries();
                Arc::make_mut(&mut self.blocks[index]).floor = floor_of(&entries);
                decoded.extend(entries.into_iter().map(|(key, row)| Reverse((row, key))));
            }
            decoded.pop().map(|Reverse((row, key))| (key, row))
        })
    }

    fn block_of(&self, key: &[u8]) -> usize {
        self.blocks.partition_point(|block| block.entry_at(block.start()).suffix <= key).saturating_sub(1)
    }

    /// Divides the entries of `range` among `parts` new blocks.
    fn rebuild(&mut self, range: Range<usize>, parts: usize) {
        let old = &self.blocks[range.clone()];
        self.block_bytes -= old.iter().map(|block| block.counted_bytes as usize).sum::<usize>();
        let entries: Vec<_> = old.iter().flat_map(|block| block.entries()).collect();
        let chunks = entries.chunks(entries.len().div_ceil(parts).max(1));
        let new = range.start..range.start + chunks.len();
        self.blocks.splice(range, chunks.map(Block::new).map(Arc::new));
        new.for_each(|index| self.recount(index));
        if self.blocks.capacity() > 3 * self.blocks.len() {
            self.blocks.shrink_to_fit();
        }
    }

    fn recount(&mut self, index: usize) {
        let block = Arc::make_mut(&mut self.blocks[index]);
        let bytes = block.data.len() + CAPACITY_STEP;
        self.block_bytes = self.block_bytes - block.counted_bytes as usize + bytes;
        block.counted_bytes = bytes as u32;
    }
}

#[derive(Debug, Clone)]
struct Block<const N: usize> {
    data: Vec<u8>,
    floor: i64,
    count: u32,
    counted_bytes: u32,
}

struct EncodedEntry<'a> {
    shared: usize,
    suffix: &'a [u8],
    row: &'a [u8],
    end: usize,
}

/// Where a key is or belongs in a block, and the bytes it shares with the keys around that place.
struct Slot {
    at: usize,
    is_match: bool,
    shared_before: usize,
    shared_after: usize,
}

impl<const N: usize> Block<N> {
    fn new(entries: &[Entry<N>]) -> Self {
        let base = entries[entries.len() / 2].1;
        let mut data = Vec::new();
        put_row(&mut data, base, [0; N]);
        let mut previous: &[u8] = &[];
        for (key, row) in entries {
            let shared = shared_length(previous, key);
            put_key(&mut data, shared, &key[shared..]);
            put_row(&mut data, *row, base);
            previous = key;
        }
        let mut block =
            Self { data: Vec::new(), floor: floor_of(entries), count: entries.len() as u32, counted_bytes: 0 };
        block.replace(0..0, &data);
        block
    }

    fn len(&self) -> usize {
        self.count as usize
    }

    /// The position of the first entry.
    fn start(&self) -> usize {
        1 + self.data[0] as usize
    }

    fn base(&self) -> [i64; N] {
        decode_row(&self.data[..self.start()], [0; N])
    }

    fn entry_at(&self, mut at: usize) -> EncodedEntry<'_> {
        #[cfg(test)]
        ENTRIES_READ.set(ENTRIES_READ.get() + 1);
        let data = self.data.as_slice();
        let shared = take_varint(data, &mut at) as usize;
        let suffix_length = take_varint(data, &mut at) as usize;
        let row_at = at + suffix_length;
        let end = row_at + 1 + data[row_at] as usize;
        EncodedEntry { shared, suffix: &data[at..row_at], row: &data[row_at..end], end }
    }

    fn seek(&self, key: &[u8]) -> Slot {
        let mut slot = Slot { at: self.start(), is_match: false, shared_before: 0, shared_after: 0 };
        while slot.at < self.data.len() {
            let entry = self.entry_at(slot.at);
            // An entry that shares more with its predecessor than `key` does is also below `key`.
            if entry.shared <= slot.shared_before {
                let rest = &key[entry.shared..];
                let common = shared_length(entry.suffix, rest);
                let order = entry.suffix.get(common).cmp(&rest.get(common));
                if order != Ordering::Less {
                    return Slot { is_match: order.is_eq(), shared_after: entry.shared + common, ..slot };
                }
                slot.shared_before = entry.shared + common;
            }
            slot.at = entry.end;
        }
        slot
    }

    fn insert(&mut self, key: &[u8], row: [i64; N]) -> Option<[i64; N]> {
        let slot = self.seek(key);
        let base = self.base();
        let mut bytes = Vec::with_capacity(CAPACITY_STEP);
        put_key(&mut bytes, slot.shared_before, &key[slot.shared_before..]);
        put_row(&mut bytes, row, base);
        let mut end = slot.at;
        let mut replaced = None;
        if slot.at < self.data.len() {
            let found = self.entry_at(slot.at);
            end = found.end;
            if slot.is_match {
                replaced = Some(decode_row(found.row, base));
            } else {
                put_key(&mut bytes, slot.shared_after, &found.suffix[slot.shared_after - found.shared..]);
                bytes.extend_from_slice(found.row);
            }
        }
        self.replace(slot.at..end, &bytes);
        self.floor = self.floor.min(row[0]);
        self.count += u32::from(!slot.is_match);
        replaced
    }

    fn remove(&mut self, key: &[u8]) -> Option<[i64; N]> {
        let slot = self.seek(key);
        let found = slot.is_match.then(|| self.entry_at(slot.at))?;
        let removed = decode_row(found.row, self.base());
        let mut bytes = Vec::new();
        let mut end = found.end;
        if end < self.data.len() {
            let next = self.entry_at(end);
            let shared = next.shared.min(found.shared);
            put_key(&mut bytes, shared, &[&key[shared..next.shared], next.suffix].concat());
            bytes.extend_from_slice(next.row);
            end = next.end;
        }
        self.replace(slot.at..end, &bytes);
        self.count -= 1;
        Some(removed)
    }

    fn replace(&mut self, range: Range<usize>, bytes: &[u8]) {
        let old_length = self.data.len();
        let length = old_length - range.len() + bytes.len();
        let capacity = length.next_multiple_of(CAPACITY_STEP);
        if length > old_length {
            self.data.reserve_exact(capacity - old_length);
            self.data.resize(length, 0);
        }
        self.data.copy_within(range.end..old_length, range.start + bytes.len());
        self.data[range.start..][..bytes.len()].copy_from_slice(bytes);
        self.data.truncate(length);
        self.data.shrink_to(capacity + CAPACITY_STEP);
    }

    fn scan(&self, mut visit: impl FnMut(&[u8], [i64; N]) -> ControlFlow<()>) -> ControlFlow<()> {
        let base = self.base();
        let mut key = Vec::new();
        let mut at = self.start();
        while at < self.data.len() {
            let entry = self.entry_at(at);
            key.truncate(entry.shared);
            key.extend_from_slice(entry.suffix);
            visit(&key, decode_row(entry.row, base))?;
            at = entry.end;
        }
        ControlFlow::Continue(())
    }

    fn entries(&self) -> Vec<Entry<N>> {
        let mut entries = Vec::with_capacity(self.len());
        let _ = self.scan(|key, row| {
            entries.push((key.to_vec(), row));
            ControlFlow::Continue(())
        });
        entries
    }
}

fn floor_of<const N: usize>(entries: &[Entry<N>]) -> i64 {
    entries.iter().map(|(_, row)| row[0]).fold(i64::MAX, i64::min)
}

fn shared_length(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

fn put_key(out: &mut Vec<u8>, shared: usize, suffix: &[u8]) {
    varint::put(out, shared as u64);
    varint::put(out, suffix.len() as u64);
    out.extend_from_slice(suffix);
}

fn put_row<const N: usize>(out: &mut Vec<u8>, row: [i64; N], base: [i64; N]) {
    const { assert!(N * 10 <= u8::MAX as usize, "the length of a row must fit one byte") };
    let start = out.len();
    out.push(0);
    let mut end = out.len();
    for (value, base) in row.iter().zip(&base) {
        let difference = value.wrapping_sub(*base);
        varint::put(out, ((difference << 1) ^ (difference >> 63)) as u64);
        if difference != 0 {
            end = out.len();
        }
    }
    out.truncate(end);
    out[start] = (end - start - 1) as u8;
}

fn decode_row<const N: usize>(bytes: &[u8], base: [i64; N]) -> [i64; N] {
    let mut at = 1;
    base.map(|base| {
        let zigzag = if at < bytes.len() { take_varint(bytes, &mut at) } else { 0 };
        base.wrapping_add((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
    })
}

fn take_varint(bytes: &[u8], at: &mut usize) -> u64 {
    let mut value = 0;
    let mut shift = 0;
    loop {
        let byte = bytes[*at];
        *at += 1;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return value;
        }
        shift += 7;
    }
}

#[cfg(test)]
thread_local! {
    /// Lets tests compare the cost of operations.
    pub(crate) static ENTRIES_READ: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use std::collections::BTreeMap;

    #[test]
    fn it_behaves_like_a_btree_map_while_it_grows_and_shrinks() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut map = PackedMap::<3>::default();
        let mut model = BTreeMap::<Vec<u8>, [i64; 3]>::new();
        for step in 0..30_000 {
            let length: usize = if rng.random_bool(0.002) { 9_000 } else { rng.random_range(0..8) };
            let key: Vec<u8> = (0..length).map(|_| 127 * rng.random_range(0..3_u8)).collect();
            assert_eq!(map.get(&key), model.get(&key).copied());
            if rng.random_bool(if step % 10_000 < 4_000 { 0.9 } else { 0.05 }) {
                let row = [(); 3].map(|()| rng.random::<i64>() >> rng.random_range(0..90_u32).min(63));
                assert_eq!(map.insert(&key, row), model.insert(key.clone(), row));
            } else {
                assert_eq!(map.remove(&key), model.remove(&key));
            }
            if step % 500 == 0 {
                let mut expected = model.range(key.clone()..);
                map.scan(&key, |key, row| {
                    assert_eq!(expected.next(), Some((&key.to_vec(), &row)));
                    ControlFlow::Continue(())
                });
                assert_eq!((expected.next(), map.len()), (None, model.len()));
                let ordered: Vec<_> = map.by_first_column().collect();
                assert!(ordered.is_sorted_by_key(|(_, row)| row[0]));
                assert_eq!(BTreeMap::from_iter(ordered), model);
                map = map.clone();
            }
        }
        assert!(model.iter().all(|(key, row)| map.remove(key) == Some(*row)));
        assert_eq!(map.memory_bytes(), 0);
    }

    #[test]
    fn a_write_copies_only_its_block_and_leaves_clones_unchanged() {
        let mut map = PackedMap::<1>::default();
        assert!((0..1_000_i64).all(|n| map.insert(&n.to_be_bytes(), [n]).is_none()));
        let clone = map.clone();
        let copied = |map: &PackedMap<1>| map.blocks.iter().filter(|block| Arc::strong_count(block) == 1).count();
        assert_eq!(copied(&map), 0);
        assert_eq!(map.insert(&100_i64.to_be_bytes(), [-1]), Some([100]));
        assert_eq!(copied(&map), 1);
        assert_eq!(map.remove(&500_i64.to_be_bytes()), Some([500]));
        assert_eq!(copied(&map), 2);
        assert_eq!(map.get(&100_i64.to_be_bytes()), Some([-1]));
        assert!((0..1_000_i64).all(|n| clone.get(&n.to_be_bytes()) == Some([n])));
    }

    #[test]
    fn scattered_removals_release_memory() {
        let mut map = PackedMap::<1>::default();
        assert!((0..5_000_i64).all(|n| map.insert(&n.to_be_bytes(), [n]).is_none()));
        let full = map.memory_bytes();
        assert!((0..5_000_i64).all(|n| n % 20 == 0 || map.remove(&n.to_be_bytes()).is_some()));
        assert!(map.memory_bytes() < full / 8, "{} of {full}", map.memory_bytes());
    }
}
