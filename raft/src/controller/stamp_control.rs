//! Compares a broker's stamps with the controller's history (`metadata.version` 7).
//!
//! A *stamp* identifies one controller decision, and with it the whole metadata log before it. A
//! broker has one for its image, and stores one in each data directory. The comparison detects a
//! *rollback*: a disk that was replaced by an older copy.
//!
//! | the controller finds | meaning | result |
//! |---|---|---|
//! | its history lacks a stamp | the quorum was rolled back | the request is refused |
//! | the stored stamp is older than one that the broker had synced | the disk was rolled back | the directory registers as `log_lost` |
//! | a finished recovery has superseded the stamp of an unknown directory | no operator has seen its logs | the recovery resumes |
//!
//! # Invariants
//!
//! 1. **A broker that has seen metadata that the quorum lacks changes nothing.** It gets no broker
//!    epoch, so it deletes no log; if it has one, its session expires. Only a recovery overrides
//!    this, and only for the stored stamp: the broker must first load the recovered metadata.
//! 2. **An intact disk never counts as rolled back.** The controller records a stamp only after the
//!    broker reports it as synced. It does so once per registration, so it detects every copy from
//!    before the broker's previous start, and again when it assigns a replica to the directory
//!    (`directory_control`). Elections compare the logs to detect later copies.
//! 3. **A recovery deletes no log that it never saw.** Finishing lists every directory in the
//!    metadata, unless the operator names its broker. Any other registers only during a recovery.

use super::{Batch, Controller, ControllerError, ControllerRequest, ControllerResult, RegisterBrokerRequest};
use crate::history::{Ancestry, History, Stamp};
use crate::ids::NodeId;
use crate::record::{DirectoryState, FeatureLevel, MetadataRecord};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A broker's request about itself, with the metadata that the broker has seen.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StampedRequest {
    /// A request with a [`required_sender`](ControllerRequest::required_sender).
    pub request: ControllerRequest,
    /// The stamp of the broker's image.
    pub applied: Option<Stamp>,
    /// The stamp that each store has synced, in the order of the registration's directories. Only
    /// registrations and heartbeats carry them.
    pub stored: Vec<Option<Stamp>>,
}

impl StampedRequest {
    /// Adds the stamps to a request.
    pub fn new(request: ControllerRequest, applied: Option<Stamp>, stored: Vec<Option<Stamp>>) -> Self {
        Self { request, applied, stored }
    }

    fn check(&self, broker: NodeId, history: &History) -> Result<(), ControllerError> {
        let is_missing = |stamp: &Stamp| matches!(history.ancestry(*stamp), Ancestry::Ahead | Ancestry::Diverged);
        if let Some(seen) = self.stored.iter().flatten().copied().chain(self.applied).find(is_missing) {
            let ours = history.stamp().map_or("an older metadata.version".to_owned(), |stamp| stamp.to_string());
            return Err(ControllerError::NotReady(format!(
                "the quorum's metadata was rolled back: it is at {ours} and lacks {seen}, which broker {broker} has \
                 applied; the broker keeps its logs and waits: start the controllers on their newest data \
                 directories, or accept the loss with `rookery quorum recover`"
            )));
        }
        if self.applied.is_some_and(|stamp| history.ancestry(stamp) == Ancestry::Superseded) {
            return Err(ControllerError::NotReady(format!("broker {broker} has not loaded the recovered metadata")));
        }
        Ok(())
    }
}

impl Controller {
    pub(super) fn handle_stamped(
        &mut self,
        batch: &mut Batch,
        stamped: &StampedRequest,
        now: Duration,
    ) -> ControllerResult {
        let Some(broker) = stamped.request.required_sender() else {
            return Err(ControllerError::InvalidRequest("only a broker's own requests carry stamps".to_owned()));
        };
        stamped.check(broker, batch.image().cluster.history())?;
        if let ControllerRequest::RegisterBroker(request) = &stamped.request {
            return self.register_stamped(batch, request, &stamped.stored, now);
        }
        let response = self.handle(batch, &stamped.request, now)?;
        record_synced(batch, broker, &stamped.stored)?;
        Ok(response)
    }

    /// Registers a broker whose stores have the stamps `stored`.
    pub(super) fn register_stamped(
        &mut self,
        batch: &mut Batch,
        request: &RegisterBrokerRequest,
        stored: &[Option<Stamp>],
        now: Duration,
    ) -> ControllerResult {
        resume_recovery_if_unlisted(batch, request, stored)?;
        let cluster = &batch.image().cluster;
        // A rollback needs a restart. A delayed retry of this process can carry an older stamp.
        let has_restarted = cluster.broker(request.id).is_some_and(|old| old.record.incarnation != request.incarnation);
        let mut checked = request.clone();
        for (index, directory) in checked.directories.iter_mut().enumerate() {
            let stored = stored.get(index).copied().flatten();
            // A directory that did not open stays offline until the next start, which checks it.
            if index > 0 && stored.is_none() && directory.state == DirectoryState::Offline {
                continue;
            }
            let synced = cluster.history().synced_offset(request.id, directory.id);
            if has_restarted && stored.map(|stamp| stamp.offset) < synced {
                directory.state = DirectoryState::LogLost;
            }
        }
        let response = self.cluster.register(batch, &checked, now)?;
        if checked.directories != request.directories {
            tracing::warn!(
                broker = request.id.0,
                "the broker's data directory was rolled back; its replicas cannot lead until they have caught up"
            );
        }
        Ok(response)
    }
}

/// Resumes a finished recovery if the broker brings a directory that the recovery never listed
/// (invariant 3).
fn resume_recovery_if_unlisted(
    batch: &mut Batch,
    request: &RegisterBrokerRequest,
    stored: &[Option<Stamp>],
) -> Result<(), ControllerError> {
    let image = batch.image();
    let history = image.cluster.history();
    let known = image.cluster.broker(request.id);
    let has_unlisted = request.directories.iter().zip(stored).any(|(directory, stamp)| {
        stamp.is_some_and(|stamp| history.ancestry(stamp) == Ancestry::Superseded)
            && known.is_none_or(|broker| broker.directory_state(directory.id).is_none())
    });
    if !has_unlisted || history.is_recovering() {
        return Ok(());
    }
    if !image.features.is_finalized(FeatureLevel::METADATA_9) {
        return Err(ControllerError::NotReady(format!(
            "broker {} may have logs that the finished quorum recovery never listed; it keeps them and waits: \
             finalize {}, which lets the recovery resume",
            request.id,
            FeatureLevel::METADATA_9
        )));
    }
    tracing::warn!(broker = request.id.0, "resuming the quorum recovery, because it has not listed this broker's logs");
    batch.push_without_event(MetadataRecord::RecoveryResumed)
}

/// Records each directory's first synced stamp that includes the broker's registration.
fn record_synced(batch: &mut Batch, broker: NodeId, stored: &[Option<Stamp>]) -> Result<(), ControllerError> {
    let Some(registration) = batch.image().cluster.broker(broker).cloned() else { return Ok(()) };
    let since = registration.registered_at;
    for (directory, stored) in registration.record.directories.iter().map(|directory| directory.id).zip(stored) {
        if let Some(stored) = stored.filter(|stored| stored.offset >= since)
            && batch.image().cluster.history().synced_offset(broker, directory) < Some(since)
        {
            batch.push_without_event(MetadataRecord::StampSynced { broker, directory, offset: stored.offset })?;
        }
    }
    Ok(())
}
