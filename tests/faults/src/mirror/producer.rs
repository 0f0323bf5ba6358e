//! An idempotent or transactional producer for one of the clusters.
//!
//! A fence is the source's refusal of writes to topics that are being promoted. The standby is the
//! set of topics that is never promoted.

use super::{Event, Outcome, Partition, STANDBY, Set, Side, Write};
use crate::history::{Clock, Journal, Offset, Op, Value, WRITER_STEP};
use crate::producer_session::Session;
use crate::reader;
use crate::wire::{ProduceResult, explain};
use anyhow::{Context, Result, anyhow};
use rookery_protocol::batch::RecordBatch;
use rookery_protocol::error::ErrorCode;
use std::sync::Arc;
use std::time::Duration;

/// The transactional id of the only transactional producer, which writes to the source.
pub const TRANSACTIONAL_ID: &str = "faults-mirror-writer";
/// The number of records in each batch.
pub(super) const BATCH_RECORDS: Offset = 3;
const TRANSACTION_BATCHES: usize = 5;
const BATCH_PAUSE: Duration = Duration::from_millis(200);
/// A transaction that meets a fence stays open this long. The promotion has to wait for it, which
/// gives faults and cancellations the time to hit a fenced source.
const FENCED_OPEN_TIME: Duration = Duration::from_secs(2);

/// A producer. Its methods fail only if the history cannot be written.
pub struct Producer {
    journal: Arc<Journal>,
    side: Side,
    next: Value,
    /// `None` at first, and after an unknown outcome.
    session: Option<Session>,
    /// The first value of the open transaction.
    transaction: Option<Value>,
    /// Counts the confirmed decisions, so that faults cannot prevent every abort.
    ended: usize,
}

impl Producer {
    /// Each `writer` has its own values.
    pub fn new(journal: &Arc<Journal>, side: Side, writer: Value) -> Self {
        Self { journal: journal.clone(), side, next: writer * WRITER_STEP, session: None, transaction: None, ended: 0 }
    }

    /// Sends one batch, once.
    pub fn write(&mut self, partition: Partition) -> Result<Outcome> {
        let (leader, batch) = match self.prepare(partition) {
            Ok(prepared) => prepared,
            Err(error) => return self.failed("prepare", &error),
        };
        let values = self.next..self.next + BATCH_RECORDS;
        self.next = values.end;
        let topic = partition.topic_name();
        let id = self.transaction.map(|_| TRANSACTIONAL_ID);
        let since = Clock::now();
        let result = reader::any(&[leader], |wire, deadline| {
            match wire.produce_batches(&topic, id, vec![(partition.p, batch.clone())], deadline)?.remove(0) {
                ProduceResult::Written(o) => Ok(Outcome::Written(o)),
                ProduceResult::Refused(error) => Err(anyhow!(error)),
            }
        });
        let outcome = result.or_else(|error| self.failed("produce", &error))?;
        if let (Outcome::Written(_), Some(session)) = (outcome, &mut self.session) {
            session.advance(&topic, partition.p, i32::try_from(BATCH_RECORDS)?);
        }
        let write = Write { side: self.side, partition, values, transaction: self.transaction, since, outcome };
        self.journal.write(Op::Mirror(Event::Write(write)))?;
        Ok(outcome)
    }

    /// Only a refusal keeps the session. A fence refuses AddPartitionsToTxn as well as Produce.
    fn failed(&mut self, what: &str, error: &anyhow::Error) -> Result<Outcome> {
        if error.root_cause().to_string() == explain(ErrorCode::PolicyViolation.code()) {
            return Ok(Outcome::Refused);
        }
        self.session = None;
        self.record_error(what, error).map(|()| Outcome::Unknown)
    }

    /// Returns the leader and the batch of the next values.
    fn prepare(&mut self, partition: Partition) -> Result<(i32, RecordBatch)> {
        let nodes = self.side.nodes();
        let id = self.transaction.map(|_| TRANSACTIONAL_ID);
        let session = self.session.take().map_or_else(|| Session::open(&nodes, id), Ok)?;
        let session = self.session.insert(session);
        let topic = partition.topic_name();
        let (_, described) = reader::describe(&nodes, &topic)?;
        let led = described.partitions.iter().find(|p| p.partition_index == partition.p && p.leader_id >= 0);
        let leader = led.context("the partition has no leader")?.leader_id;
        let mut batch = session.begin_batch(&topic, partition.p)?;
        let unix_ms = i64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_millis())?;
        for v in self.next..self.next + BATCH_RECORDS {
            batch.push(unix_ms, None, Some(v.to_string().as_bytes()), &[]);
        }
        Ok((leader, batch.build()?))
    }

    /// Runs one transaction over `set` and the standby. Every third is aborted. Without a
    /// record, or after an unknown outcome, it is left to the next session, which aborts it.
    pub(super) fn transact(&mut self, set: Set) -> Result<()> {
        let transaction = self.next;
        self.transaction = Some(transaction);
        let first = rand::random_range(0..Partition::PER_SET);
        let mut has_records = false;
        for n in 0..TRANSACTION_BATCHES {
            // The middle batch goes to the standby, so that the transaction spans two sets.
            match self.write(Partition::nth(if n == 2 { STANDBY } else { set }, first + n))? {
                Outcome::Written(_) => has_records = true,
                Outcome::Refused => {
                    std::thread::sleep(if has_records { FENCED_OPEN_TIME } else { BATCH_PAUSE });
                    break;
                }
                Outcome::Unknown => {
                    std::thread::sleep(BATCH_PAUSE);
                    return Ok(());
                }
            }
            std::thread::sleep(BATCH_PAUSE);
        }
        let Some(session) = self.session.take().filter(|_| has_records) else { return Ok(()) };
        let commit = self.ended % 3 != 1;
        self.journal.write(Op::Mirror(Event::Decide { transaction, commit }))?;
        if let Err(error) = session.end(commit) {
            return self.record_error("transaction", &error);
        }
        self.session = Some(session);
        self.ended += 1;
        self.journal.write(Op::Mirror(Event::Ended { transaction })).map(drop)
    }

    fn record_error(&self, what: &str, error: &anyhow::Error) -> Result<()> {
        self.journal.write(Op::Trouble { error: format!("{what}: {error:#}") }).map(drop)
    }
}
