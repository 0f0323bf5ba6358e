//! Reads the intact blocks of a damaged RocksDB table, without its block index, which RocksDB
//! cannot do.
//!
//! A table is: data blocks, index blocks, a block of range tombstones if there are any, properties,
//! a list of those two, and a footer. All but the index blocks consist of entries, the positions of
//! their restart points and the number of those (u32 each, little-endian). An entry is three
//! varints (key bytes shared with the previous entry, other key bytes, value bytes), the other key
//! bytes, and the value. So such a block shows where it ends.
//!
//! Every block is followed by a zero byte, as nothing is compressed, and by its checksum. RocksDB
//! adds the block's position, XORed with the table's random *salt*, to that checksum.
//!
//! Invariant: **only blocks that match their checksum are used**, after at most one bit is flipped.

use super::merge::{Key, Piece, Tombstone, Version};
use crate::rocksdb::ffi::tables::block_checksum;
use bytes::Bytes;
use rookery_base::varint;
use rookery_protocol::checksum::crc32c;
use std::ops::Range;

const TRAILER: usize = 5;
/// The position of the salt, from the end of the file.
const SALT_FROM_END: usize = 44;
/// Bounds the searches for a flipped bit and for the end of an index block.
const SEARCHED_BYTES_MAX: usize = 32 << 10;
/// The merge holds one piece of each overlapping table in memory.
const PIECE_BYTES: usize = if cfg!(test) { 6 << 10 } else { 128 << 10 };
/// Begins the keys of the properties and of the list of blocks.
const OWN_KEYS: &[u8] = b"rocksdb.";

const DELETION: u8 = 0;
pub const PUT: u8 = 1;
pub const RANGE_DELETION: u8 = 0xf;

/// What is readable of a table.
#[derive(Default)]
pub struct Scan {
    pub pieces: Vec<Piece>,
    pub tombstones: Vec<Tombstone>,
    /// Entries may be lost between these keys. `None` is the table's own bound.
    pub lost: Vec<(Option<Key>, Option<Key>)>,
    pub may_lack_tombstones: bool,
    /// The number and name of its column family.
    pub family: Option<(usize, String)>,
    pub is_damaged: bool,
    /// Whether the file has either of the two blocks that RocksDB writes last.
    pub is_finished: bool,
}

/// A block of entries. Each has its whole key, and the place of its value in the file.
struct Block {
    entries: Vec<(Key, Range<usize>)>,
    /// After the checksum.
    end: usize,
}

impl Block {
    /// Parses the block at `start`, and checks only its structure.
    fn parse(file: &[u8], start: usize) -> Option<Self> {
        let mut rest = file.get(start..)?;
        let mut entries: Vec<(Key, Range<usize>)> = Vec::new();
        let mut whole_keys = Vec::new();
        // No entry has an empty key, and the first restart point is 0.
        while !rest.starts_with(&[0; 4]) {
            let position = file.len() - rest.len() - start;
            let mut length = || varint::get(&mut rest, 5).map(|length| length as usize);
            let (shared, unshared, value) = (length()?, length()?, length()?);
            let mut key = Key::from(entries.last().map_or(&[][..], |(key, _)| key).get(..shared)?);
            key.extend(rest.split_off(..unshared).filter(|_| unshared < 128)?);
            let value_start = file.len() - rest.len();
            rest.split_off(..value)?;
            whole_keys.extend((shared == 0).then_some(position));
            entries.push((key, value_start..value_start + value));
        }
        let mut restart_points = 0;
        loop {
            let number = u32::from_le_bytes(*rest.split_off(..4)?.first_chunk()?) as usize;
            // A restart point is larger than the number of those before it.
            if restart_points > 0 && number == restart_points {
                break;
            }
            whole_keys.binary_search(&number).ok()?;
            restart_points += 1;
        }
        rest.split_off(..TRAILER)?;
        Some(Self { entries, end: file.len() - rest.len() })
    }

    fn checked(file: &[u8], start: usize, salt: u32) -> Option<Self> {
        Self::parse(file, start).filter(|block| salt_of(file, start..block.end) == salt)
    }

    /// Flips the one bit before `limit` that makes the block intact.
    fn corrected(file: &mut [u8], start: usize, limit: usize, salt: u32) -> Option<Self> {
        for bit in start * 8..limit.min(start + SEARCHED_BYTES_MAX) * 8 {
            file[bit / 8] ^= 1 << (bit % 8);
            if let Some(block) = Self::checked(&file[..limit], start, salt) {
                return Some(block);
            }
            file[bit / 8] ^= 1 << (bit % 8);
        }
        None
    }

    /// The type of the entries of a data block or of the range tombstones.
    fn kind(&self) -> Option<u8> {
        let key = &self.entries[0].0;
        key.get(key.len().checked_sub(8)?).copied().filter(|_| !key.starts_with(OWN_KEYS))
    }

    fn versions(self, file: &Bytes) -> impl Iterator<Item = Version> {
        self.entries.into_iter().filter_map(|(key, value)| {
            let (key, suffix) = key.split_last_chunk::<8>()?;
            let value = (suffix[0] != DELETION).then(|| file.slice(value));
            Some(Version { key: key.into(), sequence: u64::from_le_bytes(*suffix) >> 8, value })
        })
    }
}

/// The salt with which a block matches its checksum.
fn salt_of(file: &[u8], block: Range<usize>) -> u32 {
    let position = (block.start as u32).wrapping_add((block.start as u64 >> 32) as u32);
    let (bytes, stored) = file[block].split_last_chunk().expect("a block has a trailer");
    u32::from_le_bytes(*stored).wrapping_sub(block_checksum(bytes)) ^ position
}

/// The end of an intact block of any kind.
fn end_of_block(file: &[u8], start: usize, salt: u32) -> Option<usize> {
    // The number of restart points is below 65,536, and the zero byte follows it.
    let is_end = |end: &usize| file[end - 7..end - 4] == [0; 3] && salt_of(file, start..*end) == salt;
    (start + 8 + TRAILER..=file.len().min(start + SEARCHED_BYTES_MAX)).find(is_end)
}

/// The table's salt. Evidence: a block agrees with the footer, or with the block after it.
fn find_salt(file: &[u8]) -> Option<u32> {
    let salts = || {
        let blocks = (0..file.len()).filter_map(|start| Some((start, Block::parse(file, start)?.end)));
        blocks.map(|(start, end)| (salt_of(file, start..end), end))
    };
    let in_footer = file.last_chunk::<SALT_FROM_END>().and_then(|footer| footer.first_chunk().copied());
    let in_footer = in_footer.map(u32::from_le_bytes).filter(|salt| *salt != 0);
    let confirmed = in_footer.filter(|in_footer| salts().any(|(salt, _)| salt == *in_footer));
    confirmed.or_else(|| salts().find(|(salt, end)| end_of_block(file, *end, *salt).is_some()).map(|(salt, _)| salt))
}

/// The entries of consecutive data blocks, which [`scan`] has checked.
pub fn versions(blocks: &Bytes) -> Vec<Version> {
    let mut found = Vec::new();
    let mut start = 0;
    while let Some(block) = Block::parse(blocks, start) {
        start = block.end;
        found.extend(block.versions(blocks));
    }
    found
}

pub fn scan(mut file: Vec<u8>) -> Scan {
    let mut scanner = Scanner::default();
    let salt = find_salt(&file);
    let mut start = 0;
    while let Some(salt) = salt.filter(|_| start < file.len() && !scanner.has_block_list) {
        if let Some(block) = Block::checked(&file, start, salt) {
            start = scanner.add(&file, start, block, false);
        } else if let Some(end) = end_of_block(&file, start, salt) {
            scanner.has_all_data |= scanner.damage_at.is_none();
            start = end;
        } else {
            scanner.scan.is_damaged = true;
            let next = (start + 1..file.len()).find(|next| Block::checked(&file, *next, salt).is_some());
            let next = next.unwrap_or(file.len());
            start = match Block::corrected(&mut file, start, next, salt) {
                Some(block) => scanner.add(&file, start, block, true),
                None => {
                    // The range tombstones would precede the properties.
                    let is_in_properties = file[start..].get(3..).is_some_and(|key| key.starts_with(OWN_KEYS));
                    scanner.has_all_tombstones |= is_in_properties && scanner.damage_at.is_none();
                    scanner.damage_at.get_or_insert(start);
                    next
                }
            };
        }
    }
    scanner.finish(&file)
}

#[derive(Default)]
struct Scanner {
    scan: Scan,
    /// The start of any damage after the last data block.
    damage_at: Option<usize>,
    data_end: usize,
    /// Whether the last data block is known to be among the pieces.
    has_all_data: bool,
    has_all_tombstones: bool,
    has_block_list: bool,
}

impl Scanner {
    /// Records a block, and returns its end.
    fn add(&mut self, file: &[u8], start: usize, block: Block, is_corrected: bool) -> usize {
        let end = block.end;
        let in_memory = || versions(&Bytes::copy_from_slice(&file[start..end]));
        match block.kind() {
            Some(PUT | DELETION) => {
                let user_key = |(key, _): &(Key, _)| Key::from(&key[..key.len().saturating_sub(8)]);
                let (first, last) = (user_key(&block.entries[0]), user_key(&block.entries[block.entries.len() - 1]));
                if self.damage_at.take().is_some() {
                    self.scan.lost.push((self.last_key(), Some(first.clone())));
                }
                self.data_end = end;
                self.has_all_data = false;
                match self.scan.pieces.last_mut() {
                    _ if is_corrected => self.scan.pieces.extend(Piece::in_memory(in_memory())),
                    Some(piece)
                        if piece.bytes.end == start && piece.bytes.len() < PIECE_BYTES && piece.is_in_file() =>
                    {
                        piece.bytes.end = end;
                        piece.last = last;
                    }
                    _ => self.scan.pieces.push(Piece::in_file(first, last, start..end)),
                }
            }
            Some(RANGE_DELETION) => {
                self.has_all_tombstones = true;
                self.scan.tombstones.extend(in_memory().into_iter().map(|version| Tombstone {
                    keys: version.key..Key::from(&version.value.unwrap_or_default()[..]),
                    sequence: version.sequence,
                }));
            }
            _ => self.add_own_block(file, &block),
        }
        end
    }

    fn add_own_block(&mut self, file: &[u8], block: &Block) {
        let value = |name: &str| {
            let entry = block.entries.iter().find(|(key, _)| key.strip_prefix(OWN_KEYS) == Some(name.as_bytes()));
            entry.map(|(_, value)| &file[value.clone()])
        };
        let number = |name| varint::get(&mut value(name)?, 10).map(|number| number as usize);
        if let Some(data_bytes) = number("data.size") {
            self.has_all_data = data_bytes == self.data_end;
            self.has_all_tombstones |= number("num.range-deletions") == Some(0);
            let name = value("column.family.name").map(|name| String::from_utf8_lossy(name).into_owned());
            self.scan.family = number("column.family.id").zip(name);
            self.scan.is_finished = true;
        } else if value("properties").is_some() {
            self.has_all_tombstones |= value("range_del").is_none();
            self.has_block_list = true;
            self.scan.is_finished = true;
        }
    }

    fn last_key(&self) -> Option<Key> {
        self.scan.pieces.last().map(|piece| piece.last.clone())
    }

    fn finish(mut self, file: &[u8]) -> Scan {
        if !self.has_all_data {
            self.scan.lost.push((self.last_key(), None));
        }
        self.scan.may_lack_tombstones = !self.has_all_tombstones;
        self.scan.is_damaged |= !self.has_block_list || !self.scan.lost.is_empty();
        for piece in self.scan.pieces.iter_mut().filter(|piece| piece.is_in_file()) {
            piece.crc = crc32c(&file[piece.bytes.clone()]);
        }
        self.scan
    }
}
