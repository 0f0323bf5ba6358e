//! Reads partitions as a `read_committed` consumer does, and lists open transactions.

use super::{Row, Scan};
use crate::history::Offset;
use crate::reader::{self, EARLIEST, Isolation, LATEST, Leader, RECORD_BYTES_MAX};
use crate::wire::explain;
use anyhow::{Result, bail};
use rookery_protocol::batch::{ControlRecordType, RecordBatches};
use rookery_protocol::messages::ListTransactionsRequest;
use rookery_protocol::messages::fetch::PartitionData;
use std::collections::HashSet;

const LIST_TRANSACTIONS_VERSION: i16 = 0;

/// Reads a partition twice, and fails if it changed. A scan that overlaps compaction could read a
/// value and then miss its expired tombstone.
pub fn partition(nodes: &[i32], topic: &str, p: i32, pass: u32) -> Result<Scan> {
    let mut leader = Leader::connect(nodes, topic, p)?;
    let mut scan_once = || {
        let mut next = leader.list_offset(EARLIEST, Isolation::Committed)?;
        let end = leader.list_offset(LATEST, Isolation::Uncommitted)?;
        let stable = leader.list_offset(LATEST, Isolation::Committed)?;
        let mut rows = Vec::new();
        while next < stable {
            let from = next;
            next = committed_rows(leader.fetch(from, Isolation::Committed)?, from, &mut rows)?;
            if next <= from {
                bail!("the last stable offset is {stable}, but a fetch at {from} returns nothing");
            }
        }
        Ok(Scan { pass, topic: topic.to_owned(), p, leader: leader.id, stable, end, rows })
    };
    let scan = scan_once()?;
    if scan_once()? != scan {
        bail!("the partition is still changing");
    }
    Ok(scan)
}

/// Appends the records from `from` on that are not aborted, and returns the next offset to fetch.
fn committed_rows(response: PartitionData, from: Offset, rows: &mut Vec<Row>) -> Result<Offset> {
    let mut aborted_ahead = response.aborted_transactions.unwrap_or_default();
    let mut aborting_producers = HashSet::new();
    let mut next = from;
    // The last batch may be cut off.
    for batch in RecordBatches::new(response.records.unwrap_or_default().into_bytes()).map_while(Result::ok) {
        batch.check()?;
        let header = batch.header();
        let begun = aborted_ahead.extract_if(.., |transaction| transaction.first_offset <= header.last_offset());
        aborting_producers.extend(begun.map(|transaction| transaction.producer_id));
        let is_aborted = header.is_transactional() && aborting_producers.contains(&header.producer_id);
        for record in batch.records(RECORD_BYTES_MAX)? {
            let record = record?;
            let key = record.key.as_deref().unwrap_or_default();
            if header.is_control() {
                if ControlRecordType::from_key(key) == Some(ControlRecordType::Abort) {
                    aborting_producers.remove(&header.producer_id);
                }
            } else if !is_aborted && record.offset >= from {
                rows.push((record.offset, reader::value(key), record.value.as_deref().map(reader::value)));
            }
        }
        next = batch.next_offset();
    }
    Ok(next)
}

/// The transactions that any coordinator holds open, as "ID is STATE".
pub fn unfinished(nodes: &[i32]) -> Result<Vec<String>> {
    let request = ListTransactionsRequest::default();
    let mut open = Vec::new();
    for node in nodes {
        let response =
            reader::any(&[*node], |wire, deadline| wire.request(&request, LIST_TRANSACTIONS_VERSION, deadline))?;
        if response.error_code != 0 {
            bail!("listing the transactions of node {node}: {}", explain(response.error_code));
        }
        for listed in response.transaction_states {
            if !matches!(&*listed.transaction_state, "Empty" | "CompleteCommit" | "CompleteAbort") {
                open.push(format!("{} is {}", listed.transactional_id, listed.transaction_state));
            }
        }
    }
    Ok(open)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_protocol::batch::RecordBatchBuilder;
    use rookery_protocol::messages::fetch::AbortedTransaction;

    #[test]
    fn only_the_listed_transaction_is_dropped() {
        let commit = Some(ControlRecordType::Commit);
        let abort = Some(ControlRecordType::Abort);
        let log = [(1, None), (1, commit), (1, None), (2, None), (1, abort), (1, None), (1, commit), (2, commit)];
        let mut bytes = Vec::new();
        for (offset, (producer, marker)) in (0..).zip(log) {
            let batch = RecordBatchBuilder::new().place(offset, 0).producer(producer, 0, 0);
            let mut batch = batch.transactional(true).control(marker.is_some());
            batch.push(0, Some(&marker.map_or(*b"0007", ControlRecordType::to_key)), Some(b"9"), &[]);
            bytes.push(batch.build().unwrap().into_bytes());
        }
        let response = PartitionData {
            aborted_transactions: Some(vec![AbortedTransaction { producer_id: 1, first_offset: 2 }]),
            records: Some(bytes.into_iter().collect()),
            ..Default::default()
        };
        let mut rows = Vec::new();
        assert_eq!(committed_rows(response, 0, &mut rows).unwrap(), 8);
        assert_eq!(rows, [0, 3, 5].map(|offset| (offset, 7, Some(9))));
    }
}
