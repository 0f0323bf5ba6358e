//! Finds the commits in a node's journal. `src/storage/journal/record.rs` specifies the format.
//!
//! The journal is the sequence of segment files to which all partitions of a node append. A commit
//! is one record in it, with a 40-byte header: salt, number, and the lengths of its two parts.

use anyhow::Result;
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

const HEADER: usize = 40;
const SECTOR: usize = 4096;

/// One record of a segment.
pub struct Commit {
    /// Equal in consecutive commits, which tells them from a recycled file's old content.
    salt: u64,
    /// Counts the commits of the store.
    pub number: u64,
    /// The position of its header.
    pub begin: u64,
    /// The positions of its index changes, with which it ends.
    pub changes: Range<u64>,
}

fn big_endian(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn commit_at(segment: &File, begin: u64) -> Option<Commit> {
    let mut header = [0; HEADER];
    segment.read_exact_at(&mut header, begin).ok()?;
    let start = begin + HEADER as u64 + big_endian(&header[24..28]);
    let changes = start..start + big_endian(&header[28..32]);
    let number = big_endian(&header[8..16]);
    let is_whole = number > 0 && changes.end <= segment.metadata().ok()?.len();
    is_whole.then(|| Commit { salt: big_endian(&header[..8]), number, begin, changes })
}

/// The consecutive commits from position `begin` on, without the zeros or the recycled content
/// behind them.
pub fn commits(segment: &File, begin: u64) -> Vec<Commit> {
    let next = |last: &Commit| {
        // A sync skips the rest of its sector.
        let places = [last.changes.end, last.changes.end.next_multiple_of(SECTOR as u64)];
        let mut found = places.into_iter().filter_map(|place| commit_at(segment, place));
        found.find(|next| next.salt == last.salt && next.number - 1 == last.number)
    };
    std::iter::successors(commit_at(segment, begin), next).collect()
}

/// The commit that `sync.mark` names. A node cannot detect the loss of all later ones.
pub fn marked_commit(data: &Path) -> Result<u64> {
    let mark = fs::read(data.join("sync.mark"))?;
    // Each slot has a magic number, a counter and a commit, of 8 bytes each. The highest counter
    // wins.
    let newest = mark.chunks(SECTOR).filter_map(|slot| slot.get(8..24)).max();
    Ok(newest.map_or(0, |slot| big_endian(&slot[8..])))
}
