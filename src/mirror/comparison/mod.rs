//! Compares a mirrored partition with its source, while both logs may change.
//!
//! A batch that both logs have must be equal except for its leader epoch, and for what a cleaner
//! has removed (`pairs`). A record that only one log has is accepted if compaction explains it
//! (`keys`), whatever the cleanup policy is now. Offsets below either log start are ignored.
//! A [`Difference`] never contains a record's key, value or headers.

mod keys;
mod pairs;
#[cfg(test)]
mod tests;

pub(crate) use pairs::{Pair, Pairs};

use crate::reader::{Log, ReadBatch, decompress, invalid};
use keys::Suspects;
use rookery_client::IsolationLevel;
use rookery_replica::Decompressors;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

/// Bounds the open transactions that a scan remembers.
pub(crate) const PRODUCERS_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Source,
    Local,
}

impl Side {
    fn name(self) -> &'static str {
        match self {
            Self::Source => "the source",
            Self::Local => "this cluster",
        }
    }

    fn only(self, what: &str) -> String {
        format!("only {} has {what}", self.name())
    }

    pub fn failed(self, error: &str) -> String {
        format!("cannot read from {}: {error}", self.name())
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Logs<'a> {
    pub source: &'a dyn Log,
    pub local: &'a dyn Log,
    pub decompressors: &'a Decompressors,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Difference {
    pub offset: i64,
    pub message: String,
}

/// The comparison of the offsets `start..end` of one partition.
pub(crate) struct Comparison<'a> {
    pub logs: Logs<'a>,
    pub start: i64,
    /// At least `start`, and otherwise at most both last stable offsets.
    pub stable_end: i64,
    /// At most both high watermarks.
    pub end: i64,
    /// Whether a cleaner may have dropped records without a key.
    pub is_compacted: bool,
    /// Whether the local log must be correct once the source's records from `end` on replace its
    /// own. A tombstone or marker that the source no longer has is then a difference.
    pub will_continue: bool,
    /// The memory for keys.
    pub key_bytes: usize,
    pub compared_records: &'a AtomicU64,
}

/// The state of one pass over both logs.
struct Pass {
    is_first: bool,
    /// The keys of records that only one log has, until compaction explains them.
    suspects: Suspects,
    /// By producer: the first batch of a transaction that only one side has aborted. It counts at
    /// its marker, because a failover aborts transactions that the source may still commit.
    disputed: BTreeMap<i64, i64>,
    /// By producer: the first batch of an open local transaction that the source has removed.
    orphaned: BTreeMap<i64, i64>,
}

impl Comparison<'_> {
    pub async fn first_difference(&self) -> Result<Option<Difference>, String> {
        let mut first: Option<Difference> = None;
        let mut next_hash = Some(0);
        while let Some(first_hash) = next_hash {
            let mut pass = Pass {
                is_first: first_hash == 0,
                suspects: Suspects::new(first_hash, self.key_bytes),
                disputed: BTreeMap::new(),
                orphaned: BTreeMap::new(),
            };
            for isolation in [IsolationLevel::ReadCommitted, IsolationLevel::ReadUncommitted] {
                if let Some(difference) = self.compare_batches(&mut pass, isolation).await? {
                    return Ok(Some(difference));
                }
            }
            if let Some(offset) = pass.orphaned.values().min().copied().filter(|_| self.will_continue) {
                return Ok(Some(Difference { offset, message: Side::Local.only("this open transaction") }));
            }
            let difference = pass.suspects.first_difference(self).await?;
            first = first.into_iter().chain(difference).min();
            next_hash = pass.suspects.next_hash;
        }
        Ok(first)
    }

    /// Compares the stable range under `read_committed`, and otherwise the rest.
    async fn compare_batches(&self, pass: &mut Pass, isolation: IsolationLevel) -> Result<Option<Difference>, String> {
        let is_stable = isolation == IsolationLevel::ReadCommitted;
        let range = if is_stable { self.start..self.stable_end } else { self.stable_end..self.end };
        let mut pairs = Pairs::new(self.logs, range, isolation);
        while let Some(pair) = pairs.next().await? {
            let mut difference = pass.track_transactions(&pair);
            match &pair {
                Pair::Conflict { offset } => {
                    difference = Some(Difference { offset: *offset, message: "the batches differ".to_owned() });
                }
                Pair::Same { source, local, is_identical } => {
                    let header = local.batch.header();
                    if pass.is_first && !header.is_control() {
                        self.compared_records.fetch_add(header.records_count.unsigned_abs().into(), Ordering::Relaxed);
                    }
                    let is_visible = is_stable && (source.is_visible || local.is_visible);
                    if is_visible && !is_identical {
                        let in_source = self.suspect_keys(pass, Side::Source, source).await?;
                        let in_local = self.suspect_keys(pass, Side::Local, local).await?;
                        difference = difference.or(in_source).or(in_local);
                    } else if is_visible && !pass.suspects.is_empty() {
                        let plain = decompress(self.logs.decompressors, &local.batch).await?;
                        for key in local.batch.walk(&plain).filter_map(|record| record.ok()?.key) {
                            pass.suspects.remove(key);
                        }
                    }
                }
                Pair::Only(side, read) => {
                    let offset = read.batch.base_offset();
                    let other_last_stable =
                        if *side == Side::Source { pairs.local.last_stable } else { pairs.source.last_stable };
                    if is_stable && read.is_visible {
                        difference = self.suspect_keys(pass, *side, read).await?;
                    } else if !is_stable && (0..=offset).contains(&other_last_stable) {
                        // No cleaner passes the last stable offset.
                        difference = Some(Difference { offset, message: side.only("this batch") });
                    }
                }
            }
            if difference.is_some() {
                return Ok(difference);
            }
        }
        Ok(None)
    }

    /// Makes each key of a batch suspect. A record without a key may be a difference at once.
    async fn suspect_keys(&self, pass: &mut Pass, side: Side, read: &ReadBatch) -> Result<Option<Difference>, String> {
        let plain = decompress(self.logs.decompressors, &read.batch).await?;
        for record in read.batch.walk(&plain) {
            let record = record.map_err(|error| invalid(read.batch.base_offset(), &error))?;
            if let Some(key) = record.key {
                pass.suspects.add(key);
            } else if !self.is_compacted {
                let offset = record.offset(read.batch.header());
                return Ok(Some(Difference { offset, message: side.only("this record") }));
            }
        }
        Ok(None)
    }
}

impl Pass {
    /// Updates `disputed` and `orphaned`. Returns a difference once a dispute is final.
    fn track_transactions(&mut self, pair: &Pair) -> Option<Difference> {
        let (Pair::Same { local, .. } | Pair::Only(Side::Local, local)) = pair else { return None };
        let header = local.batch.header();
        let dispute =
            |offset| Difference { offset, message: "only one cluster has aborted this transaction".to_owned() };
        if header.is_control() {
            self.orphaned.remove(&header.producer_id);
            return self.disputed.remove(&header.producer_id).map(dispute);
        }
        let transactions = match pair {
            // The local cleaner has made the commit final.
            Pair::Same { source, .. } if !source.is_visible && !header.is_transactional() => {
                return Some(dispute(header.base_offset));
            }
            Pair::Same { source, .. } if source.is_visible != local.is_visible => &mut self.disputed,
            Pair::Only(..) if header.is_transactional() => &mut self.orphaned,
            _ => return None,
        };
        if transactions.len() < PRODUCERS_MAX {
            transactions.entry(header.producer_id).or_insert(header.base_offset);
        }
        None
    }
}
