//! Builds an [`IndexSummary`], the last offsets of all logs, for a fast startup. It uses one
//! iterator per column family, which visits each log once.

use super::database::Database;
use super::keys;
use crate::log_class::LogClass;
use crate::log_store::{IndexSummary, LocalPartitionId};
use ::rocksdb::ReadOptions;
use std::collections::BTreeMap;

/// Keys to step over before seeking instead. A seek rereads a block of every table.
const STEPS_MAX: usize = 8;

/// The summary, or `None` after any error: the queries for single logs then find out which of them
/// it affects.
pub fn summarize(db: &Database) -> Option<IndexSummary> {
    let of_class = |class: LogClass| Some((class, last_offsets(db, class.column_family(), &[])?));
    Some(IndexSummary {
        batches: LogClass::ALL.into_iter().map(of_class).collect::<Option<_>>()?,
        time_entries: last_offsets(db, keys::TIME, &[])?,
        aborted: last_offsets(db, keys::DEFAULT, &[keys::ABORTED_PREFIX])?,
    })
}

/// Each partition's largest offset among the keys that consist of `prefix` and an offset key.
fn last_offsets(db: &Database, family: &str, prefix: &[u8]) -> Option<BTreeMap<LocalPartitionId, i64>> {
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    let mut at = db.raw_iterator_cf_opt(&db.cf_handle(family)?, options);
    let mut found = BTreeMap::new();
    let mut next = Some(u32::MAX);
    while let Some(highest) = next {
        let target = [prefix, &keys::offset_key(LocalPartitionId(highest), i64::MAX)[..]].concat();
        let mut steps = 0..STEPS_MAX;
        while at.key().is_some_and(|key| key > &target[..]) && steps.next().is_some() {
            at.prev();
        }
        if at.key().is_none_or(|key| key > &target[..]) {
            at.seek_for_prev(target);
        }
        at.status().ok()?;
        let Some(key) = at.key().and_then(|key| key.strip_prefix(prefix)) else { break };
        let id = LocalPartitionId(u32::from_be_bytes(*key.first_chunk()?));
        found.insert(id, keys::offset_of(id, key)?);
        next = id.0.checked_sub(1);
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::super::tests::{leader, logs, new_partition, open};
    use super::*;
    use crate::batch_header::testing::TestBatch;
    use crate::{LogDirectory, LogStore, PartitionLog};
    use std::sync::Arc;

    #[test]
    fn many_logs_reopen_with_their_ends_sizes_and_snapshots() {
        let path = tempfile::tempdir().unwrap();
        let store = open(path.path());
        let directory = logs(&store);
        // More than one thread opens. Some are empty, and a few have time index entries.
        for number in 0..1050 {
            let log = directory.get_or_create(new_partition(), LogClass::ALL[number % 2]).unwrap();
            let payload = vec![0; if number % 100 == 0 { 70_000 } else { 10 }];
            let batch = TestBatch { payload, ..TestBatch::default() };
            for _ in 0..number % 3 {
                log.append_as_leader(batch.build(), leader()).unwrap();
                log.checkpoint(0).unwrap();
            }
            if number % 50 == 1 {
                // Both fewer and more keys than `STEPS_MAX`.
                for _ in 0..number / 50 {
                    log.append_as_leader(batch.build(), leader()).unwrap();
                }
            }
        }
        store.reopen().unwrap();

        assert_eq!(store.index_summary().unwrap().time_entries.len(), 7);
        for (number, stored) in store.partitions().unwrap().iter().enumerate() {
            assert_eq!(stored.producer_snapshots.len(), number % 3);
        }
        let describe = |log: &Arc<PartitionLog>| (log.topic_id_partition(), log.position(), log.size_bytes());
        let all = |directory: LogDirectory| directory.logs().iter().map(describe).collect::<Vec<_>>();
        assert_eq!(all(logs(&store)), all(directory));
    }
}
