//! Names the transactional ids, groups, queues, subjects and keys that a salvage leaves uncertain.
//!
//! A *salvage* rebuilds a damaged log directory from what is readable, and a *hole* is a range of
//! offsets that it lost. A record before a hole is no evidence of the present: a later value or
//! tombstone of its key may be lost. A key that has only lost records cannot be named.

use crate::output::joined;
use bytes::{Buf, Bytes};
use rookery_base::text::escape_bytes;
use rookery_protocol::batch::RecordBatches;
use rookery_protocol::topics::{GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC};
use rookery_raft::schemas::SCHEMAS_TOPIC;
use rookery_storage::StorageError;
use rookery_storage::salvage::topic_names::NamedTopic;
use rookery_storage::salvage::{OldStoreReader, SalvagedLog, Uncertainty};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Bounds the memory for one log.
const KEY_BYTES_MAX: usize = 64 << 20;
const BATCH_BYTES_MAX: usize = 256 << 20;
/// The most names that one line of text lists.
const NAMED_MAX: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    TransactionalIds,
    Groups,
    Queues,
    Subjects,
    Keys,
}

impl Kind {
    fn meaning(self) -> &'static str {
        match self {
            Self::TransactionalIds => {
                "these transactional ids are fenced, and their unfinished transactions abort or hang"
            }
            Self::Groups => "these groups may have older offsets, or be deleted ones",
            Self::Queues => "these queues may deliver finished records again",
            Self::Subjects => "these subjects may lack versions, or have deleted ones",
            Self::Keys => "these keys may have older values, or be deleted ones",
        }
    }
}

/// What is uncertain in one log.
#[derive(Default, Serialize)]
pub struct Affected {
    #[serde(flatten)]
    names: BTreeMap<Kind, BTreeSet<String>>,
    /// The log has too many keys to list.
    is_partial: bool,
    /// Records that return from tiered storage precede a hole too. Their keys are unknown here.
    has_keys_in_bucket: bool,
}

impl Affected {
    /// Reads a compacted log for the keys that may be outdated. With `lacks_commits`, the end of
    /// every log is uncertain. **Blocks.**
    pub fn find(
        reader: &OldStoreReader,
        log: &SalvagedLog,
        lacks_commits: bool,
        topic: Option<NamedTopic>,
        in_bucket: &[Range<i64>],
    ) -> Result<Self, StorageError> {
        let mut affected = Self::default();
        let Some(topic) = topic.filter(|topic| topic.is_compacted && (lacks_commits || log.loss.may_lack_records()))
        else {
            return Ok(affected);
        };
        let topic = &*topic.name;
        // The transaction coordinator treats the election after a salvage as a hole at the end of
        // its log.
        let is_end_certain =
            !lacks_commits && !log.loss.uncertain.contains(&Uncertainty::End) && topic != TRANSACTION_STATE_TOPIC;
        let hole_end = log.loss.lost.last().filter(|_| is_end_certain).map_or(i64::MAX, |lost| lost.end);
        affected.has_keys_in_bucket = in_bucket.last().is_some_and(|last| last.end < hole_end);
        let (mut keys, mut key_bytes) = (BTreeSet::new(), 0);
        reader.read(log.partition, |bytes| {
            let batches = RecordBatches::new(bytes).flatten().filter(|batch| !batch.header().is_control());
            for batch in batches {
                for record in batch.records(BATCH_BYTES_MAX).into_iter().flatten().map_while(Result::ok) {
                    let Some(key) = record.key else { continue };
                    if record.offset < hole_end {
                        affected.is_partial |= key_bytes > KEY_BYTES_MAX;
                        if !affected.is_partial && keys.insert(key.to_vec()) {
                            key_bytes += key.len() + size_of::<Vec<u8>>();
                        }
                    } else if !batch.header().is_transactional() {
                        keys.remove(&key[..]);
                    }
                }
            }
        })?;
        for (kind, name) in keys.into_iter().filter_map(|key| name_of(topic, key.into())) {
            affected.names.entry(kind).or_default().insert(name);
        }
        Ok(affected)
    }

    /// One clause for each kind.
    pub fn clauses(&self) -> impl Iterator<Item = String> {
        let named = self.names.iter().map(|(kind, names)| {
            let listed = joined(names.iter().take(NAMED_MAX), ", ");
            match names.len().saturating_sub(NAMED_MAX) {
                0 if !self.is_partial => format!("{}: {listed}", kind.meaning()),
                _ => format!("{}: {listed} and more (see --output json)", kind.meaning()),
            }
        });
        let unnamed = "the keys that return from the bucket may have older values, or be deleted ones";
        named.chain(self.has_keys_in_bucket.then(|| unnamed.to_owned()))
    }
}

fn name_of(topic: &str, mut key: Bytes) -> Option<(Kind, String)> {
    if topic == SCHEMAS_TOPIC {
        let key: serde_json::Value = serde_json::from_slice(&key).ok()?;
        let subject = key["subject"].as_str().filter(|_| key["keytype"] != "NOOP")?;
        return Some((Kind::Subjects, subject.to_owned()));
    }
    if topic != GROUP_METADATA_TOPIC && topic != TRANSACTION_STATE_TOPIC {
        return Some((Kind::Keys, escape_bytes(&key)));
    }
    // Each key of a coordinator begins with the record type and the id.
    let (record_type, length) = (key.try_get_i16().ok()?, key.try_get_u16().ok()?);
    let kind = match record_type {
        _ if topic == TRANSACTION_STATE_TOPIC => Kind::TransactionalIds,
        // A share group, and its delivery state.
        10..=14 | 0x4000..=0x4002 => Kind::Queues,
        _ => Kind::Groups,
    };
    Some((kind, escape_bytes(key.get(..length.into())?)))
}
