//! Isolation levels, and the client's part of `read_committed`.
//!
//! A broker returns aborted batches like any others, with a list of the aborted transactions that
//! overlap them. The client must skip those batches (KIP-98).

use rookery_protocol::batch::{RecordBatchHeader, RecordBatches};
use rookery_protocol::messages::fetch::{AbortedTransaction, PartitionData};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// `isolation.level`, with its value in Fetch and ListOffsets requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "snake_case")]
pub enum IsolationLevel {
    /// Include the records of open and aborted transactions
    ReadUncommitted = 0,
    /// Skip aborted transactions and wait for open ones
    ReadCommitted = 1,
}

/// Decides which batches of one fetch response an application may see.
#[derive(Default)]
pub struct BatchFilter {
    /// The aborted transactions that start after the batches seen so far, the earliest last.
    upcoming: Vec<AbortedTransaction>,
    aborting_producers: BTreeSet<i64>,
}

impl BatchFilter {
    pub fn new(aborted: Option<Vec<AbortedTransaction>>) -> Self {
        let mut upcoming = aborted.unwrap_or_default();
        upcoming.sort_by_key(|transaction| Reverse(transaction.first_offset));
        Self { upcoming, aborting_producers: BTreeSet::new() }
    }

    /// False for markers, aborted batches and empty batches. Call it for every batch, in order.
    pub fn is_visible(&mut self, batch: &RecordBatchHeader) -> bool {
        while let Some(started) = self.upcoming.pop_if(|next| next.first_offset <= batch.last_offset()) {
            self.aborting_producers.insert(started.producer_id);
        }
        if batch.is_control() {
            self.aborting_producers.remove(&batch.producer_id);
            return false;
        }
        batch.records_count != 0 && !(batch.is_transactional() && self.aborting_producers.contains(&batch.producer_id))
    }
}

/// The offset after the leading batches that an application does not see, if there are any.
pub fn skip_invisible(fetched: PartitionData) -> Option<i64> {
    let mut filter = BatchFilter::new(fetched.aborted_transactions);
    let batches = RecordBatches::new(fetched.records?.into_bytes()).map_while(Result::ok);
    batches.take_while(|batch| !filter.is_visible(batch.header())).last().map(|batch| batch.next_offset())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decode_fetched;
    use bytes::Bytes;
    use rookery_protocol::batch::RecordBatchBuilder;
    use rookery_protocol::compression::DecompressionLimits;

    /// Producer 1 commits offset 0, aborts 2 and 4, and commits 7. Producer 2 commits 3.
    fn fetched(from: usize) -> PartitionData {
        let log =
            [(1, false), (1, true), (1, false), (2, false), (1, false), (2, true), (1, true), (1, false), (1, true)];
        let batches = log.into_iter().zip(0..).skip(from).flat_map(|((producer, is_marker), offset)| {
            let mut batch = RecordBatchBuilder::new()
                .producer(producer, 0, 0)
                .transactional(true)
                .control(is_marker)
                .place(offset, 0);
            batch.push(0, None, Some(b"value"), &[]);
            batch.build().unwrap().into_bytes()
        });
        PartitionData {
            records: Some(batches.collect::<Bytes>().into()),
            aborted_transactions: Some(vec![AbortedTransaction { producer_id: 1, first_offset: 2 }]),
            ..Default::default()
        }
    }

    #[test]
    fn only_the_aborted_transaction_of_a_producer_is_skipped() {
        for (from, expected) in [(0, &[0, 3, 7][..]), (4, &[7]), (6, &[7])] {
            let read =
                decode_fetched(fetched(from), from as i64, 100, 1 << 20, DecompressionLimits::of(1 << 20)).unwrap();
            assert_eq!(read.records.iter().map(|record| record.offset).collect::<Vec<_>>(), expected);
            assert_eq!(read.next_offset, 9);
        }
    }

    #[test]
    fn skipping_stops_at_the_first_visible_batch() {
        assert_eq!([0, 1, 4].map(|from| skip_invisible(fetched(from))), [None, Some(3), Some(7)]);
    }
}
