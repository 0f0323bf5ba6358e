//! The reports of a *salvage*, which builds a new store from what is readable of one with a damaged
//! index. `rocksdb/salvage` does the work.

pub use super::rocksdb::salvage::{
    OldStoreReader, discard, has_unaccepted_loss, note_replicated, old_stores, salvage, topic_names,
};
use rookery_raft::ids::TopicIdPartition;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::path::PathBuf;

/// What a salvage has found. It is stored as JSON in the old store.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SalvageReport {
    /// The node ran it, so no operator has accepted its losses.
    pub is_automatic: bool,
    /// One line for each damaged file of the index.
    pub damage: Vec<String>,
    pub logs: Vec<SalvagedLog>,
    /// Metadata is lost, and with it perhaps whole logs.
    pub may_lack_logs: bool,
    /// The journal lacks synced commits, so any log may lack records, or have removed ones.
    pub lacks_commits: bool,
}

impl SalvageReport {
    /// Whether anything is lost or uncertain.
    pub fn has_loss(&self) -> bool {
        self.may_lack_logs || self.lacks_commits || self.logs.iter().any(|log| !log.loss.is_empty())
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SalvagedLog {
    pub partition: TopicIdPartition,
    /// From the local start to the log end.
    pub offsets: Range<i64>,
    pub loss: LogLoss,
}

/// What a salvage could not restore of one log. Its JSON is part of the disk format (`keys`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLoss {
    /// The offsets at which empty batches stand in for records, ascending.
    pub lost: Vec<Range<i64>>,
    pub uncertain: Vec<Uncertainty>,
    /// Readers skip the lost offsets. Until an operator accepts the loss, they get an error there.
    pub is_accepted: bool,
}

/// What a salvage could not determine about a log. [`meaning`](Self::meaning) explains each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Uncertainty {
    End,
    Metadata,
    Withheld,
    Transactions,
    RemoteTransactions,
    Removed,
}

impl Uncertainty {
    /// A clause for the operator.
    pub fn meaning(self) -> &'static str {
        match self {
            Self::End => "records after its end may be lost, and their offsets will be used again",
            Self::Metadata => "its metadata is an older version, so records just below its start may have returned",
            Self::Withheld => "readable batches are left out, because they may have been truncated or compacted",
            Self::Transactions => "the outcome of a transaction is lost, so it is aborted or stays open",
            Self::RemoteTransactions => "aborted records in remote storage may be read as committed",
            Self::Removed => "records that were removed shortly before the crash may have returned",
        }
    }
}

impl LogLoss {
    pub fn is_empty(&self) -> bool {
        self.lost.is_empty() && self.uncertain.is_empty()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("it has no maps")
    }

    /// Parses a stored loss. The value has passed its block's checksum, so an error means a format
    /// that is unknown here.
    pub(crate) fn decode(json: &[u8]) -> Result<Self, crate::StorageError> {
        let unknown =
            |error| crate::StorageError::Offline(format!("a newer version has salvaged a log: {error}").into());
        serde_json::from_slice(json).map_err(unknown)
    }

    /// Whether clients get errors until an operator runs `rookery salvage`.
    pub(crate) fn needs_acceptance(&self) -> bool {
        self.keeps_offline() || !(self.is_accepted || self.lost.is_empty())
    }

    /// Whether the loss still counts after the old stores are deleted. Lost offsets do: only a
    /// running replica clears them, because the bucket may still have their records.
    pub(crate) fn outlasts_old_stores(&self) -> bool {
        self.needs_acceptance() || !self.lost.is_empty()
    }

    /// Whether records may be missing, as opposed to having returned.
    pub fn may_lack_records(&self) -> bool {
        !self.lost.is_empty() || self.uncertain.iter().any(|it| matches!(it, Uncertainty::End | Uncertainty::Withheld))
    }

    pub(crate) fn doubt(&mut self, uncertainty: Uncertainty) {
        if !self.uncertain.contains(&uncertainty) {
            self.uncertain.push(uncertainty);
        }
    }

    /// Whether the log must stay offline, because no error could warn its clients.
    pub(crate) fn keeps_offline(&self) -> bool {
        // A lost marker lies among lost offsets, where reads fail.
        !self.is_accepted && self.uncertain.iter().any(|it| *it != Uncertainty::Transactions)
    }

    /// One clause for each lost range and each uncertainty.
    pub fn clauses(&self) -> impl Iterator<Item = String> {
        let lost = self.lost.iter().map(|lost| format!("offsets {} to {} are lost", lost.start, lost.end - 1));
        lost.chain(self.uncertain.iter().map(|it| it.meaning().to_owned()))
    }
}

/// A store that a salvage has replaced.
#[derive(Clone, Debug)]
pub struct OldStore {
    pub path: PathBuf,
    /// `None` if it cannot be read.
    pub report: Option<SalvageReport>,
}

/// A new store that is ready, but has not replaced the old one.
pub struct PreparedSalvage {
    pub report: SalvageReport,
    /// Calling it replaces the store, and returns the path of the old one. Dropping it removes the
    /// new one. `None` after a dry run, or if there is nothing to repair or accept.
    pub replace: Option<Box<dyn FnOnce() -> std::io::Result<PathBuf>>>,
    /// Reads the old store, so it works only before the replacement.
    pub reader: OldStoreReader,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_loss_keeps_its_format() {
        let stored = r#"{"lost":[{"start":3,"end":9}],"uncertain":["end","metadata","withheld","transactions",
            "remote_transactions","removed"],"is_accepted":false}"#;
        let loss: LogLoss = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&loss).unwrap(), stored.replace(char::is_whitespace, ""));
        assert_eq!(loss.clauses().next().unwrap(), "offsets 3 to 8 are lost");
        assert!(loss.keeps_offline());
    }
}
