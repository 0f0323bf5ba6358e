//! Producer snapshots. Part of the disk format; numbers are big-endian.
//!
//! Format 1 holds the producers and their batches. Format 2 appends the transactions
//! (`Transactions::encode`). It is written only for a log that has any, so never before the cluster
//! has finalized `transaction.version`.

use super::transactions::{OngoingTransaction, TransactionChange, Transactions};
use super::{BATCHES_PER_PRODUCER, ProducerBatch, ProducerEntry, ProducerState};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::collections::BTreeMap;

const WITHOUT_TRANSACTIONS: u8 = 1;
const WITH_TRANSACTIONS: u8 = 2;
/// Encoded sizes: the header, a producer without its batches, and a batch.
const SNAPSHOT_HEADER_BYTES: usize = 5;
pub(super) const SNAPSHOT_PRODUCER_BYTES: usize = 27;
pub(super) const SNAPSHOT_BATCH_BYTES: usize = 32;

impl ProducerState {
    /// The length of [`encode`](Self::encode)'s result.
    pub(crate) fn snapshot_bytes(&self) -> usize {
        let transactions = if self.has_transactions() { self.transactions.encoded_bytes() } else { 0 };
        SNAPSHOT_HEADER_BYTES
            + self.producers.len() * SNAPSHOT_PRODUCER_BYTES
            + self.batches * SNAPSHOT_BATCH_BYTES
            + transactions
    }

    /// The bytes of a snapshot.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.snapshot_bytes());
        out.put_u8(if self.has_transactions() { WITH_TRANSACTIONS } else { WITHOUT_TRANSACTIONS });
        out.put_u32(self.producers.len() as u32);
        for (id, entry) in &self.producers {
            out.put_i64(*id);
            out.put_i16(entry.epoch);
            out.put_i64(entry.last_seen_ms);
            out.put_i64(entry.transaction_first_offset.unwrap_or(-1));
            out.put_u8(entry.batches.len() as u8);
            for batch in &entry.batches {
                out.put_i32(batch.first_sequence);
                out.put_i32(batch.last_sequence);
                out.put_i64(batch.first_offset);
                out.put_i64(batch.last_offset);
                out.put_i64(batch.timestamp);
            }
        }
        if self.has_transactions() {
            self.transactions.encode(&mut out);
        }
        out.freeze()
    }

    /// The state of a snapshot; `None` if the bytes are not one.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let input = &mut bytes;
        let format =
            input.try_get_u8().ok().filter(|format| [WITHOUT_TRANSACTIONS, WITH_TRANSACTIONS].contains(format))?;
        let mut transactions = Transactions::default();
        let mut producers = BTreeMap::new();
        for _ in 0..input.try_get_u32().ok()? {
            let id = input.try_get_i64().ok()?;
            let mut entry = ProducerEntry::new(input.try_get_i16().ok()?);
            entry.last_seen_ms = input.try_get_i64().ok()?;
            entry.transaction_first_offset = Some(input.try_get_i64().ok()?).filter(|offset| *offset >= 0);
            let batches = usize::from(input.try_get_u8().ok()?);
            if batches > BATCHES_PER_PRODUCER {
                return None;
            }
            entry.batches.reserve_exact(batches);
            for _ in 0..batches {
                entry.batches.push_back(ProducerBatch {
                    first_sequence: input.try_get_i32().ok()?,
                    last_sequence: input.try_get_i32().ok()?,
                    first_offset: input.try_get_i64().ok()?,
                    last_offset: input.try_get_i64().ok()?,
                    timestamp: input.try_get_i64().ok()?,
                });
            }
            if let Some(first_offset) = entry.transaction_first_offset {
                let open = OngoingTransaction { producer_id: id, first_offset, started_ms: entry.last_seen_ms };
                transactions.apply(TransactionChange::Begin(open));
            }
            producers.insert(id, entry);
        }
        if format == WITH_TRANSACTIONS {
            transactions.decode(input)?;
        }
        let mut state = Self { producers, transactions, ..Self::default() };
        state.reindex();
        input.is_empty().then_some(state)
    }
}
