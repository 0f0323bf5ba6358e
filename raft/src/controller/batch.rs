//! [`Batch`]: the decisions that the controller writes together, and their division into entries.
//!
//! A *decision* is the metadata records of one operation. A batch usually becomes one log entry. A
//! large one becomes several, each proposed after the one before is committed. If the controller
//! fails in between, the log keeps a prefix of the batch.
//!
//! # Invariants
//!
//! 1. **Every entry fits into a frame** ([`crate::limits`]).
//! 2. **A decision that fits into an entry is not split.** It depends only on earlier decisions, so
//!    a prefix that ends between two of them is a valid state.
//! 3. **A larger decision is refused if a client requested it** ([`Batch::push`]), before it
//!    changes anything.
//! 4. **A decision about a broker's state is never refused for its size.** [`Batch::push_required`]
//!    splits it, in an order that makes every prefix safe:
//!
//! | decision | order | after a failover in between |
//! |---|---|---|
//! | register, fence, shut down, unregister, report directories | partition changes, then the broker's record | The broker has only lost leaderships and ISR places early. Its record is missing, so the decision is made again. |
//! | unfence | the broker's record, then elections | The next controller elects the missing leaders. |
//!
//! So once a broker's record is applied, the partition changes that it requires are applied too, as
//! if the decision were one entry.

use super::ControllerError;
use crate::controller::matched_names::MatchedNames;
use crate::delta::MetadataDelta;
use crate::ids::{BrokerEpoch, MetadataOffset, NodeId, TermId};
use crate::image::MetadataImage;
use crate::limits::{DECISION_BYTES_MAX, ENTRY_TARGET_BYTES, REQUESTED_BYTES_MAX};
use crate::record::{Cause, FeatureLevel, MetadataRecord, Observation, Provenance, encode_records, encoded_len};
use bytes::Bytes;
use std::sync::Arc;

/// A batch with this many records takes no more requests. One request may still bring more.
const FULL_BATCH_RECORDS: usize = 10_000;

/// The controller that decides a batch, and the time, for the event log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Author {
    /// The active controller.
    pub controller: NodeId,
    /// Its term.
    pub term: u64,
    /// Its wall clock, in milliseconds since 1970. For events and deadlines.
    pub unix_ms: i64,
}

/// The byte limits of [`crate::limits`]. Tests lower them.
#[derive(Clone, Copy)]
pub(super) struct BatchLimits {
    pub(super) entry_target: usize,
    pub(super) decision_max: usize,
    pub(super) requested_max: usize,
}

/// Several decisions that are written together.
pub struct Batch {
    pub(super) author: Author,
    pub(super) image: Arc<MetadataImage>,
    /// The number of partitions and topics that requests examined. That work counts towards
    /// [`Self::is_full`] even if it adds no record.
    pub(super) examined: usize,
    /// The new topics of the request that is being decided.
    pub(crate) names: MatchedNames,
    pub(super) limits: BatchLimits,
    records: Vec<MetadataRecord>,
    /// The positions in `records` at which the entries after the first begin.
    entry_starts: Vec<usize>,
    /// The size of the last entry.
    entry_bytes: usize,
    /// The size of all decisions added with [`Self::push`].
    requested_bytes: usize,
    /// The cause of the last records of the last entry.
    cause: Option<Cause>,
}

impl Batch {
    /// Begins with the applied image and no records.
    pub fn new(author: Author, applied: Arc<MetadataImage>) -> Self {
        Self {
            author,
            image: applied,
            examined: 0,
            names: MatchedNames::default(),
            limits: BatchLimits {
                entry_target: ENTRY_TARGET_BYTES,
                decision_max: DECISION_BYTES_MAX,
                requested_max: REQUESTED_BYTES_MAX,
            },
            records: Vec::new(),
            entry_starts: Vec::new(),
            entry_bytes: 0,
            requested_bytes: 0,
            cause: None,
        }
    }

    /// The applied image plus the batch's records. Its offset stays the applied one.
    pub fn image(&self) -> &Arc<MetadataImage> {
        &self.image
    }

    /// The records so far.
    pub fn records(&self) -> &[MetadataRecord] {
        &self.records
    }

    /// All records, in log order.
    pub fn into_records(self) -> Vec<MetadataRecord> {
        self.records
    }

    /// The records of each log entry, in order. No entry is empty.
    pub(crate) fn entries(&self) -> impl Iterator<Item = &[MetadataRecord]> {
        let starts = std::iter::once(0).chain(self.entry_starts.iter().copied());
        let ends = self.entry_starts.iter().copied().chain([self.records.len()]);
        starts.zip(ends).map(|(start, end)| &self.records[start..end]).filter(|records| !records.is_empty())
    }

    /// The bytes of each log entry.
    pub(crate) fn encoded_entries(&self) -> impl Iterator<Item = Bytes> + Send {
        self.entries().map(encode_records)
    }

    /// Whether further requests should wait for the next batch.
    pub fn is_full(&self) -> bool {
        self.records.len().max(self.examined) >= FULL_BATCH_RECORDS
            || self.entry_bytes >= self.limits.entry_target
            || !self.entry_starts.is_empty()
    }

    /// Puts observations (notes for the event log) before the decisions. No decision reads them.
    pub(super) fn preface(&mut self, observations: Vec<Observation>) {
        let observations = observations.into_iter().map(MetadataRecord::Observation);
        let provenance = self.provenance(Cause::Observed);
        self.prepend(std::iter::once(provenance).chain(observations).collect());
    }

    /// Inserts records at the start of the first entry.
    fn prepend(&mut self, records: Vec<MetadataRecord>) {
        self.entry_starts.iter_mut().for_each(|start| *start += records.len());
        self.records.splice(0..0, records);
    }

    /// Adds the random id of this controller's term, unless the log has it. It precedes all
    /// records, except that a cluster's first id follows the record that finalizes its format.
    pub(super) fn identify_term(&mut self, id: TermId) {
        if self.records.is_empty() || !self.image.features.is_finalized(FeatureLevel::METADATA_7) {
            return;
        }
        match self.image.cluster.history().stamp() {
            Some(last) if last.term_id == id => {}
            Some(_) => self.prepend(vec![MetadataRecord::TermStarted(id)]),
            None => self.records.push(MetadataRecord::TermStarted(id)),
        }
    }

    /// Adds a decision that consists of one small record. It makes no event, so it needs no cause.
    pub(super) fn push_without_event(&mut self, record: MetadataRecord) -> Result<(), ControllerError> {
        let records = [record];
        self.image = self.preview(&records)?;
        let bytes = encoded_len(&records);
        self.append(self.cause.unwrap_or(Cause::Observed), records, bytes);
        Ok(())
    }

    /// Adds records to the decision that was just pushed, in the same log entry. The caller bounds
    /// the decision's size.
    pub(super) fn attach(&mut self, records: Vec<MetadataRecord>) -> Result<(), ControllerError> {
        self.image = self.preview(&records)?;
        self.entry_bytes += encoded_len(&records);
        self.records.extend(records);
        Ok(())
    }

    /// The epoch of a broker that registers in this batch.
    pub(super) fn next_broker_epoch(&self) -> BrokerEpoch {
        BrokerEpoch(self.image.offset.0 + 1)
    }

    /// Adds a decision to one entry. Adds nothing if it is too large or cannot be replayed.
    pub(super) fn push(&mut self, cause: Cause, records: Vec<MetadataRecord>) -> Result<(), ControllerError> {
        if records.is_empty() {
            return Ok(());
        }
        let bytes = encoded_len(&records);
        let BatchLimits { decision_max, requested_max, .. } = self.limits;
        if bytes > decision_max {
            return Err(ControllerError::PolicyViolation(format!(
                "this change needs {bytes} bytes of metadata, but the limit is {decision_max}: make it in smaller steps"
            )));
        }
        if self.requested_bytes + bytes > requested_max {
            return Err(ControllerError::PolicyViolation(format!(
                "one request may write at most {requested_max} bytes of metadata: send this change in another request"
            )));
        }
        self.image = self.preview(&records)?;
        self.requested_bytes += bytes;
        self.append(cause, records, bytes);
        Ok(())
    }

    /// Adds a decision about a broker's state, whatever its size: the broker's records, if any, and
    /// the partition changes that follow from them. Adds nothing if it cannot be replayed.
    pub(super) fn push_required(&mut self, cause: Cause, records: Vec<MetadataRecord>) -> Result<(), ControllerError> {
        if records.is_empty() {
            return Ok(());
        }
        let bytes = encoded_len(&records);
        // Partition changes and broker records replay independently, so their order is free.
        self.image = self.preview(&records)?;
        if bytes <= self.limits.decision_max {
            self.append(cause, records, bytes);
            return Ok(());
        }
        tracing::info!(bytes, why = %cause, "splitting a large controller decision into several metadata log entries");
        let mut last = Vec::new();
        for record in records {
            if matches!(record, MetadataRecord::PartitionChange(_) | MetadataRecord::UnfenceBroker { .. }) {
                let bytes = encoded_len(std::slice::from_ref(&record));
                self.append(cause, [record], bytes);
            } else {
                last.push(record);
            }
        }
        if !last.is_empty() {
            let bytes = encoded_len(&last);
            self.append(cause, last, bytes);
        }
        Ok(())
    }

    /// Appends records of `bytes` to one entry. Consecutive ones with one cause share a provenance,
    /// the record that says who decided, when and why.
    fn append(&mut self, cause: Cause, records: impl IntoIterator<Item = MetadataRecord>, bytes: usize) {
        if self.entry_bytes > 0 && self.entry_bytes + bytes > self.limits.entry_target {
            self.entry_starts.push(self.records.len());
            self.entry_bytes = 0;
            self.cause = None;
        }
        if self.cause.replace(cause) != Some(cause) {
            let provenance = self.provenance(cause);
            self.entry_bytes += encoded_len(std::slice::from_ref(&provenance));
            self.records.push(provenance);
        }
        self.entry_bytes += bytes;
        self.records.extend(records);
    }

    fn provenance(&self, cause: Cause) -> MetadataRecord {
        let Author { controller, term, unix_ms } = self.author;
        MetadataRecord::Provenance(Provenance { controller, term, unix_ms, cause })
    }

    /// The image with `records` applied. Does not change the batch.
    pub(super) fn preview(&self, records: &[MetadataRecord]) -> Result<Arc<MetadataImage>, ControllerError> {
        let mut levels = records.iter().filter_map(MetadataRecord::level);
        if let Some(level) = levels.find(|level| !self.image.features.is_finalized(*level)) {
            return Err(ControllerError::UnsupportedVersion(format!("this operation needs {level}")));
        }
        let applied = self.image.offset;
        let mut delta = MetadataDelta::new(self.image.clone());
        for record in records {
            delta.replay(MetadataOffset(applied.0 + 1), record).map_err(|why| {
                tracing::error!(%why, ?record, "refused to write a record that cannot be applied");
                ControllerError::Internal(why.to_string())
            })?;
        }
        Ok(Arc::new(MetadataImage { offset: applied, ..delta.apply() }))
    }
}
