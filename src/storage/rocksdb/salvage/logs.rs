//! Writes all logs of a *survey*, which is what is readable of a damaged index, to the new index. A
//! log that no damaged key range ([`Doubt`](super::merge::Doubt)) touches is copied key by key,
//! unless the caller wants all batches checked.

use super::candidates::Candidates;
use super::log::{LogBuilder, OldLog};
use super::merge::{Entry, Family, Merge};
use super::output::Output;
use super::recent::RecentState;
use super::survey::{KEYS_END, Survey, after};
use super::transactions::{StoredEntries, Transactions};
use crate::backup::{BackupProgress, OnProgress};
use crate::error::StorageError;
use crate::fs::io_error;
use crate::journal::{Segments, extent};
use crate::log_class::LogClass;
use crate::log_store::LocalPartitionId;
use crate::partition_meta::{PartitionMeta, UNFINISHED_COPY};
use crate::rocksdb::cuts::merge_ranges;
use crate::rocksdb::keys::{self, CONVERSION, DEFAULT, META_PREFIX, NEXT_PARTITION, STAMP, TIME, offset_key};
use crate::salvage::{LogLoss, SalvageReport, SalvagedLog, Uncertainty};
use bytes::Bytes;
use rookery_raft::ids::TopicIdPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

pub struct Logs<'a> {
    pub database: &'a Path,
    pub survey: &'a Survey,
    pub recent: &'a RecentState,
    /// Reads all batches, and accepts the losses.
    pub is_by_operator: bool,
    /// Tables that RocksDB had replaced may be among the sources.
    pub may_have_obsolete_tables: bool,
    /// Whether uncertainties that an operator has accepted are still reported.
    pub keeps_accepted: bool,
    pub now_ms: i64,
}

/// The keys of all logs, each kind in the order of the logs.
struct Keys<'a> {
    batches: Merge<'a>,
    time_entries: Merge<'a>,
    aborted: Merge<'a>,
    snapshots: Merge<'a>,
}

impl Logs<'_> {
    /// Writes the logs, and returns whether it has found or accepted a loss. **Blocks.**
    pub fn write(
        &self,
        output: &mut Output,
        report: &mut SalvageReport,
        progress: OnProgress<'_>,
    ) -> Result<bool, StorageError> {
        let survey = self.survey;
        let segments = Segments::new(self.database).map_err(io_error)?;
        let total = segments.list().map_err(io_error)?.iter().map(|segment| segment.bytes).sum();
        let mut done = 0;
        let mut keys = Keys {
            batches: survey.merge(is_class, &[][..]..KEYS_END),
            time_entries: survey.merge(|family| family == TIME, &[][..]..KEYS_END),
            aborted: survey.with_prefix(keys::ABORTED_PREFIX),
            snapshots: survey.with_prefix(keys::SNAPSHOT_PREFIX),
        };
        // A lost commit may have created a log.
        let is_meta_in_doubt = self.has_doubt(&[META_PREFIX][..]..&[META_PREFIX + 1][..]) || self.recent.lacks_commits;
        let mut has_changed = false;
        let logs = self.old_logs()?;
        self.write_store_keys(logs.last().map_or(0, |last| last.id.0 + 1), output)?;
        for mut log in logs {
            let (id, earlier) = (log.id, log.loss.clone());
            report.may_lack_logs |= keys.batches.skip_to(&offset_key(id, 0))? && is_meta_in_doubt;
            let mut aborted = self.stored(&mut keys.aborted, |offset| keys::aborted_key(id, offset))?;
            aborted.is_complete &= !self.recent.continued.contains(&id);
            let snapshots = self.stored(&mut keys.snapshots, |offset| keys::snapshot_key(id, offset))?;
            if log.meta.partition == UNFINISHED_COPY {
                // A load would delete it too.
                report.may_lack_logs |= keys.batches.skip_to(&offset_key(id, i64::MAX))? && !log.has_exact_meta;
                continue;
            }
            let is_untouched = log.has_exact_meta
                && log.doubts.is_empty()
                && aborted.is_complete
                && snapshots.is_complete
                && !survey.has_doubt(TIME, &offset_key(id, 0)[..]..&offset_key(id, i64::MAX)[..]);
            let end;
            if is_untouched && !self.is_by_operator {
                end = copy(&log, &mut keys, output)?;
                let mut derived = aborted.entries.iter().chain(&snapshots.entries);
                derived.try_for_each(|entry| output.put(DEFAULT, &entry.key, &entry.value))?;
                // Without a manifest, nothing else shows that a table is missing.
                if !survey.has_manifest && end < log.meta.high_watermark {
                    log.loss.doubt(Uncertainty::End);
                }
            } else {
                let mut candidates = Candidates::new(&mut keys.batches, &segments, id, log.meta.local_start);
                let transactions = Transactions::new(id, &log.meta, &aborted, &snapshots);
                let mut builder = LogBuilder::new(log, transactions, output, self.now_ms);
                while let batches = candidates.read()?
                    && !batches.is_empty()
                {
                    done +=
                        batches.iter().filter_map(|batch| batch.location).map(|at| u64::from(at.length)).sum::<u64>();
                    batches.into_iter().try_for_each(|batch| builder.add(batch))?;
                    progress(BackupProgress { step: "checking batches", done: done.min(total), total });
                }
                (log, end) = builder.finish()?;
            }
            self.complete_loss(&mut log, &earlier);
            has_changed |= log.loss != earlier;
            output.put(DEFAULT, &keys::meta_key(id), &log.meta.encode())?;
            if !log.loss.is_empty() {
                output.put(DEFAULT, &keys::loss_key(id), &log.loss.encode())?;
            }
            let offsets = log.meta.local_start..end;
            report.logs.push(SalvagedLog { partition: log.meta.partition, offsets, loss: log.loss });
        }
        report.may_lack_logs |= keys.batches.skip_to(KEYS_END)? && is_meta_in_doubt;
        Ok(has_changed || report.may_lack_logs)
    }

    /// The id and the local start of each partition's log.
    pub fn starts(&self) -> Result<BTreeMap<TopicIdPartition, (LocalPartitionId, i64)>, StorageError> {
        Ok(self.old_logs()?.iter().map(|log| (log.meta.partition, (log.id, log.meta.local_start))).collect())
    }

    /// Whether keys that the catalog (a second copy of the logs' metadata) has too may be missing.
    fn has_doubt(&self, keys: Range<&[u8]>) -> bool {
        !self.recent.has_exact_catalog && self.survey.has_doubt(DEFAULT, keys)
    }

    /// The entries under a prefix that the catalog has too, and whether each is exact.
    fn cataloged(&self, prefix: u8) -> Result<BTreeMap<Vec<u8>, (Bytes, bool)>, StorageError> {
        let entries = self.survey.with_prefix(prefix).take(&[][..]..KEYS_END)?;
        let with_exactness = |entry: Entry| (entry.key.to_vec(), (entry.value, !entry.is_suspect));
        let mut found: BTreeMap<_, _> = entries.into_iter().map(with_exactness).collect();
        let high_watermark = |value: &Bytes| PartitionMeta::decode(value).map(|meta| meta.high_watermark);
        for (key, value) in self.recent.outdated_catalog.iter().flatten() {
            let is_better =
                |(known, is_exact): &(Bytes, bool)| !is_exact && high_watermark(known) <= high_watermark(value);
            if key.first() == Some(&prefix)
                && self.has_doubt(key..&after(key))
                && found.get(&key[..]).is_none_or(is_better)
            {
                found.insert(key.to_vec(), (value.clone(), false));
            }
        }
        Ok(found)
    }

    /// Ascending by id.
    fn old_logs(&self) -> Result<Vec<OldLog<'_>>, StorageError> {
        let losses = self.cataloged(keys::LOSS_PREFIX)?;
        let mut partitions = BTreeSet::new();
        let mut logs = Vec::new();
        for (key, (value, has_exact_meta)) in self.cataloged(META_PREFIX)?.into_iter().rev() {
            let Some((id, meta)) = keys::partition_of_meta(&key).zip(PartitionMeta::decode(&value)) else {
                return Err(StorageError::corrupt("a partition's metadata has an unknown format"));
            };
            // Evidence: a partition gets a new log only after its previous one was deleted.
            if !partitions.insert(meta.partition) && (!has_exact_meta || self.recent.lacks_commits) {
                continue;
            }
            let loss = losses.get(&keys::loss_key(id)[..]).map(|(json, _)| LogLoss::decode(json)).transpose()?;
            let loss = loss.filter(|loss| self.keeps_accepted || loss.outlasts_old_stores()).unwrap_or_default();
            let [start, end] = [0, i64::MAX].map(|offset| offset_key(id, offset));
            let is_used =
                |class: &LogClass| !has_exact_meta || meta.class_ranges.iter().any(|range| range.class == *class);
            let classes: Vec<LogClass> = LogClass::ALL.into_iter().filter(is_used).collect();
            let mut doubts = Vec::from_iter(&self.survey.doubts);
            doubts.retain(|doubt| {
                classes.iter().any(|class| doubt.overlaps(class.column_family(), &start[..]..&end[..]))
            });
            logs.push(OldLog { id, meta, has_exact_meta, doubts, lost_commit_at: self.recent.lost_at, loss });
        }
        logs.reverse();
        Ok(logs)
    }

    /// Writes the keys that belong to no log: the metadata stamp, the next partition id, and the
    /// start of a new `census`. The lists of what each segment holds are not copied.
    fn write_store_keys(&self, next_id: u32, output: &mut Output) -> Result<(), StorageError> {
        let get = |key: &[u8]| self.cataloged(key[0]).map(|mut found| found.remove(key).map(|(value, _)| value));
        let stored_next = get(NEXT_PARTITION)?.and_then(|value| Some(u32::from_be_bytes(*value.first_chunk()?)));
        output.put(DEFAULT, NEXT_PARTITION, &stored_next.unwrap_or(0).max(next_id).to_be_bytes())?;
        let stamp = get(STAMP)?;
        stamp.iter().try_for_each(|stamp| output.put(DEFAULT, STAMP, stamp))?;
        let mut has_extents = stamp.is_some() || get(CONVERSION)?.is_some();
        if !has_extents && self.has_doubt(STAMP..&after(CONVERSION)) {
            let mut batches = self.survey.merge(is_class, &[][..]..KEYS_END);
            while !has_extents && let Some(entry) = batches.next_below(KEYS_END)? {
                has_extents = extent::is_extent(&entry.value);
            }
        }
        if has_extents { output.put(DEFAULT, CONVERSION, &[]) } else { Ok(()) }
    }

    fn stored(&self, merge: &mut Merge<'_>, key_at: impl Fn(i64) -> [u8; 13]) -> Result<StoredEntries, StorageError> {
        let [start, end] = [0, i64::MAX].map(key_at);
        let is_complete = !self.survey.has_doubt(DEFAULT, &start[..]..&end[..]);
        Ok(StoredEntries { entries: merge.take(&start[..]..&end[..])?, is_complete })
    }

    /// Adds the uncertainties that concern the whole log, and decides whether its loss is accepted.
    fn complete_loss(&self, log: &mut OldLog<'_>, earlier: &LogLoss) {
        if !log.has_exact_meta {
            log.loss.doubt(Uncertainty::Metadata);
        }
        if self.may_have_obsolete_tables {
            log.loss.doubt(Uncertainty::Removed);
        }
        merge_ranges(&mut log.loss.lost, 0);
        let is_accepted = self.is_by_operator || (earlier.is_accepted && log.loss == *earlier);
        log.loss.is_accepted = is_accepted && !log.loss.is_empty();
    }
}

/// Whether a column family holds batches, and so belongs to a retention class.
pub fn is_class(family: Family) -> bool {
    family != DEFAULT && family != TIME
}

/// Copies the keys of the batches and the time entries. Returns the end of the log.
fn copy(log: &OldLog<'_>, keys: &mut Keys<'_>, output: &mut Output) -> Result<i64, StorageError> {
    let mut end = log.meta.local_start.max(log.meta.end_floor);
    for merge in [&mut keys.batches, &mut keys.time_entries] {
        merge.skip_to(&offset_key(log.id, 0))?;
        while let Some(entry) = merge.next_below(&offset_key(log.id, i64::MAX))? {
            end = end.max(offset_after(log.id, &entry));
            output.put(entry.family, &entry.key, &entry.value)?;
        }
    }
    Ok(end)
}

fn offset_after(id: LocalPartitionId, entry: &Entry) -> i64 {
    keys::offset_of(id, &entry.key).filter(|_| is_class(entry.family)).map_or(0, |offset| offset + 1)
}
