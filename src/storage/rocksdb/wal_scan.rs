//! Scans RocksDB's write-ahead log (WAL) for damage and lost commits before RocksDB opens it.
//!
//! A *commit* is one atomic write of Rookery's, stored as one RocksDB write batch. It begins with
//! its own number, and the number of the last commit that was synced before it. Recovery has lost
//! synced data unless it reaches the largest of those synced numbers. RocksDB stops at the first
//! damaged record, so this scan continues in the next block to find them all.
//!
//! # Damage
//!
//! RocksDB 11.8 acts on a record's type before it verifies the checksum. One flipped bit can
//! produce a type for recycled files, on which it loops forever. It also silently skips from zeros
//! to the next block. So each file is truncated at its first bad record before RocksDB reads it.
//!
//! # Holes
//!
//! A *hole* is a run of missing commits that later ones follow. If a file is missing, empty or ends
//! early at a record boundary, RocksDB silently continues with the next one. It then reaches the
//! latest commit number despite the hole. A power loss can do that to unsynced data, and a faulty
//! disk to any data. So each file must begin where the previous file ends, and the first where the
//! *tables* end: the SST files into which RocksDB has flushed older commits ([`FlushedPosition`]).
//!
//! This module lists the files after a hole. [`witness`](super::witness), which detects lost synced
//! data when a store opens, removes them before its check. Files that RocksDB has already flushed
//! are ignored, because they may be partly deleted.
//!
//! # Format
//!
//! RocksDB's `db/log_format.h`: blocks of 32 KiB; physical records `crc u32 LE masked | length u16
//! LE | type u8 | payload`, the CRC-32C over type and payload; a logical record is FULL or FIRST,
//! MIDDLE…, LAST; a block's remainder of under seven bytes is zeros. A logical record is a write
//! batch: sequence u64, count u32, then operations; in a commit, the first one puts the commit
//! numbers under [`COMMIT`](super::keys::COMMIT) in the default column family.

use super::errors::read_error;
use super::keys::COMMIT;
use crate::checksum;
use crate::error::StorageError;
use crate::fs::{if_present, io_error};
use crate::journal::{COMMIT_VALUE, CommitNumbers};
use rookery_protocol::checksum::{crc32c, crc32c_append};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

const BLOCK: usize = 32 * 1024;
const HEADER: usize = 7;
const CRC_MASK: u32 = 0xa282_ead8;
const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;
/// The record types of recycled WAL files, which `options` disables.
const RECYCLABLE: [u8; 6] = [5, 6, 7, 8, 11, 131];
/// Operation "put into the default column family" of a write batch.
const PUT: u8 = 1;
const BATCH_HEADER: usize = 12;
/// The beginning of a commit up to its numbers: header, operation, key length, key, value length,
/// value.
const COMMIT_PREFIX: usize = BATCH_HEADER + 1 + 1 + 1 + 1 + COMMIT_VALUE;

/// A boundary between two commits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Position {
    /// The commit number. A database skips numbers when it opens after losing commits.
    pub commit: u64,
    /// RocksDB's sequence number. The tables may report a lower one than was reached.
    pub sequence: u64,
}

impl Position {
    /// Whether commits are missing since `earlier`. A gap in only one number does not prove that.
    fn has_gap_since(self, earlier: Self) -> bool {
        self.commit > earlier.commit && self.sequence > earlier.sequence
    }
}

/// How far a database's tables reach without its WAL.
#[derive(Clone, Copy, Debug)]
pub struct FlushedPosition {
    /// Files of lower numbers are not replayed.
    pub first_file: u64,
    /// Where the tables end, or `None` if their commit number is unreadable.
    pub end: Option<Position>,
}

/// The WAL files of a database that have commits or damage, by their numbers.
#[derive(Default)]
pub struct Wal(BTreeMap<u64, (PathBuf, Scan)>);

impl Wal {
    /// Scans every WAL file in the directory.
    pub fn read(database: &Path) -> Result<Self, StorageError> {
        let entries = if_present(std::fs::read_dir(database)).map_err(io_error)?;
        let mut files = BTreeMap::new();
        for entry in entries.into_iter().flatten() {
            let path = entry.map_err(io_error)?.path();
            let number = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".log")?.parse().ok());
            let Some(number) = number else { continue };
            let scan = scan_file(&path).map_err(|error| read_error(&path, error))?;
            if scan.start.is_some() || scan.damage.is_some() {
                files.insert(number, (path, scan));
            }
        }
        Ok(Self(files))
    }

    /// The largest commit number that any commit in the files names as synced, or 0.
    pub fn synced(&self) -> u64 {
        self.0.values().map(|(_, scan)| scan.synced).max().unwrap_or(0)
    }

    /// The files to truncate, with their new lengths.
    pub fn damaged(&self) -> impl Iterator<Item = (&Path, u64)> {
        self.0.values().filter_map(|(path, scan)| Some((path.as_path(), scan.damage?)))
    }

    /// The files that follow a hole, and so must not be replayed. Damage counts as a file's end.
    pub fn files_after_hole(&self, flushed: FlushedPosition) -> impl Iterator<Item = &Path> {
        let mut end = flushed.end;
        let is_contiguous = move |(_, scan): &&(PathBuf, Scan)| {
            let before = end;
            // If no position is known before the damage, any commit may be missing.
            end = scan.end.or(before).or(Some(Position { commit: 0, sequence: 0 }));
            !scan.start.zip(before).is_some_and(|(start, before)| start.has_gap_since(before))
        };
        self.0
            .range(flushed.first_file..)
            .map(|(_, file)| file)
            .skip_while(is_contiguous)
            .map(|(path, _)| path.as_path())
    }

    /// The last commit that an open can recover; `None` if the tables do not say where they end.
    pub fn reach(&self, flushed: FlushedPosition) -> Option<u64> {
        let hole = self.files_after_hole(flushed).next();
        let files = self.0.range(flushed.first_file..).map(|(_, file)| file);
        let replayed = files.take_while(|(path, _)| Some(path.as_path()) != hole);
        Some(replayed.map(|(_, scan)| scan.last_complete_commit).fold(flushed.end?.commit, u64::max))
    }
}

/// The state of RocksDB's manifest, its list of tables. That file has the WAL's format, but cannot
/// be repaired by truncation.
pub struct ManifestScan {
    /// A record is damaged or torn.
    pub is_damaged: bool,
    /// RocksDB would loop forever on it.
    pub is_endless: bool,
}

pub fn scan_manifest(manifest: &Path) -> io::Result<ManifestScan> {
    scan_file(manifest).map(|scan| ManifestScan { is_damaged: scan.damage.is_some(), is_endless: scan.is_endless })
}

fn scan_file(path: &Path) -> io::Result<Scan> {
    let mut file = File::open(path)?;
    let mut scan = Scan::default();
    let mut block = vec![0; BLOCK];
    loop {
        let mut filled = 0;
        while filled < BLOCK {
            match file.read(&mut block[filled..])? {
                0 => break,
                read => filled += read,
            }
        }
        scan.block(&block[..filled]);
        if filled < BLOCK {
            return Ok(scan);
        }
    }
}

/// The state of a scan through the blocks of one file, and finally its result.
#[derive(Default)]
struct Scan {
    /// The largest commit number that any commit names as synced, also after damage.
    synced: u64,
    /// Bytes that were read.
    length: u64,
    /// Where the first bad record begins.
    damage: Option<u64>,
    /// Some bad record has a type of [`RECYCLABLE`], on which RocksDB would loop forever.
    is_endless: bool,
    /// The position before the first commit, unless damage precedes it.
    start: Option<Position>,
    /// The position after the last commit that begins before any damage.
    end: Option<Position>,
    /// The last of those commits whose every fragment is there; 0 if there is none.
    last_complete_commit: u64,
    /// The first bytes of the current write batch, until there are [`COMMIT_PREFIX`] of them.
    batch_prefix: Option<Vec<u8>>,
}

impl Scan {
    fn block(&mut self, mut block: &[u8]) {
        self.length += block.len() as u64;
        while let Some((kind, payload, rest)) = physical_record(block) {
            self.record(kind, payload);
            if matches!(kind, FULL | LAST) && self.damage.is_none() {
                self.last_complete_commit = self.end.map_or(0, |end| end.commit);
            }
            block = rest;
        }
        if block.len() >= HEADER {
            // Damage, or the end of the data. A partial logical record cannot continue after it.
            self.batch_prefix = None;
            self.damage.get_or_insert(self.length - block.len() as u64);
            self.is_endless |= RECYCLABLE.contains(&block[HEADER - 1]);
        }
    }

    fn record(&mut self, kind: u8, payload: &[u8]) {
        match kind {
            FULL | FIRST => self.batch_prefix = Some(Vec::with_capacity(COMMIT_PREFIX)),
            MIDDLE | LAST => {}
            // RocksDB's internal records.
            _ => return,
        }
        let Some(prefix) = &mut self.batch_prefix else { return };
        let missing = COMMIT_PREFIX - prefix.len();
        prefix.extend_from_slice(&payload[..missing.min(payload.len())]);
        if prefix.len() == COMMIT_PREFIX {
            if let Some((numbers, (before, after))) = commit_numbers(prefix).zip(sequences(prefix)) {
                self.synced = self.synced.max(numbers.synced);
                if self.damage.is_none() {
                    self.start.get_or_insert(Position { commit: numbers.commit.saturating_sub(1), sequence: before });
                    self.end = Some(Position { commit: numbers.commit, sequence: after });
                }
            }
            self.batch_prefix = None;
        }
    }
}

/// The complete write batches of a WAL file, also those after damage.
pub fn intact_batches(file: &mut [u8]) -> Vec<Vec<u8>> {
    let mut batches = Vec::new();
    let mut batch: Option<Vec<u8>> = None;
    for mut block in file.chunks_mut(BLOCK) {
        let mut follows_record = true;
        while block.len() >= HEADER {
            if follows_record {
                correct_record(block);
            }
            let record = physical_record(block).map(|(kind, payload, _)| (kind, payload));
            match record {
                Some((FULL | FIRST, payload)) => batch = Some(payload.to_vec()),
                Some((MIDDLE | LAST, payload)) => batch.iter_mut().for_each(|batch| batch.extend_from_slice(payload)),
                _ => batch = None,
            }
            batches.extend(batch.take_if(|_| matches!(record, Some((FULL | LAST, _)))));
            follows_record = record.is_some();
            let length = record.map_or(1, |(_, payload)| HEADER + payload.len());
            block = &mut block[length..];
        }
    }
    batches
}

/// Corrects one flipped bit in the type or the payload of the first record.
fn correct_record(block: &mut [u8]) {
    let Some(&[a, b, c, d, low, high, _]) = block.first_chunk::<HEADER>() else { return };
    let stored = u32::from_le_bytes([a, b, c, d]).wrapping_sub(CRC_MASK).rotate_left(15);
    if let Some(checked) = block.get_mut(HEADER - 1..HEADER + usize::from(u16::from_le_bytes([low, high]))) {
        checksum::correct(checked, stored);
    }
}

/// The type and payload of the first physical record in `block`, and the bytes after it. `None` if
/// the record is incomplete or its checksum is wrong.
fn physical_record(block: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (header, rest) = block.split_first_chunk::<HEADER>()?;
    let length = usize::from(u16::from_le_bytes([header[4], header[5]]));
    let kind = header[6];
    if kind == 0 || length > rest.len() {
        return None;
    }
    let (payload, rest) = rest.split_at(length);
    let checksum = crc32c_append(crc32c(&[kind]), payload);
    let masked = checksum.rotate_right(15).wrapping_add(CRC_MASK);
    (masked.to_le_bytes() == header[..4]).then_some((kind, payload, rest))
}

/// RocksDB's sequence number before a write batch, and after it.
fn sequences(prefix: &[u8]) -> Option<(u64, u64)> {
    let (first, rest) = prefix.split_first_chunk()?;
    let before = u64::from_le_bytes(*first).saturating_sub(1);
    Some((before, before.saturating_add(u32::from_le_bytes(*rest.first_chunk()?).into())))
}

fn commit_numbers(prefix: &[u8]) -> Option<CommitNumbers> {
    let operation = prefix.get(BATCH_HEADER..)?;
    let value = operation.strip_prefix(&[PUT, COMMIT.len() as u8])?.strip_prefix(COMMIT)?;
    CommitNumbers::decode(value.strip_prefix(&[COMMIT_VALUE as u8])?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn physical(kind: u8, payload: &[u8]) -> Vec<u8> {
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&[kind]), payload).rotate_right(15);
        let mut out = checksum.wrapping_add(0xa282_ead8).to_le_bytes().to_vec();
        out.extend((payload.len() as u16).to_le_bytes());
        out.push(kind);
        out.extend(payload);
        out
    }
    fn commit(commit: u64, synced: u64) -> Vec<u8> {
        let mut batch = vec![0; BATCH_HEADER];
        batch.extend([PUT, 1, b'c', COMMIT_VALUE as u8]);
        batch.extend(CommitNumbers { commit, synced }.encode());
        batch.extend([7; 100]);
        batch
    }
    fn scanned(blocks: &[Vec<u8>]) -> u64 {
        let mut scan = Scan::default();
        blocks.iter().for_each(|b| scan.block(b));
        scan.synced
    }

    #[test]
    fn commits_after_damage_are_found() {
        let mut first = physical(FULL, &commit(1, 0));
        first.extend(physical(FULL, &commit(2, 1)));
        let second = physical(FULL, &commit(9, 8));
        assert_eq!(scanned(&[first.clone(), second.clone()]), 8);
        first[20] ^= 1;
        assert_eq!(scanned(&[first.clone()]), 0, "what follows damage in its block is not trusted");
        assert_eq!(scanned(&[first, second]), 8);
        assert_eq!(scanned(&[vec![0; BLOCK]]), 0);
    }

    #[test]
    fn a_file_of_nothing_but_damage_is_a_hole_also_where_the_tables_cannot_say_where_they_end() {
        let damaged = Scan { damage: Some(0), ..Scan::default() };
        let whole = Scan { start: Some(Position { commit: 3, sequence: 6 }), ..Scan::default() };
        let wal = Wal([(4, ("4".into(), damaged)), (9, ("9".into(), whole))].into());
        let after_hole = |first_file| wal.files_after_hole(FlushedPosition { first_file, end: None }).count();
        assert_eq!((after_hole(4), after_hole(9)), (1, 0));
    }

    #[test]
    fn a_commit_whose_beginning_spans_two_blocks_is_found_unless_damage_lies_between() {
        let whole = commit(5, 4);
        let blocks = [physical(FIRST, &whole[..20]), physical(LAST, &whole[20..])];
        assert_eq!(scanned(&blocks), 4);
        assert_eq!(scanned(&[blocks[0].clone(), vec![9; BLOCK], blocks[1].clone()]), 0);
    }
}
