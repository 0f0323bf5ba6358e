//! An administrative change that is running, and whose entries have space in the queue.

use super::entry::{TEXT_BYTES_MAX, shorten};
use super::{Actor, Audit, AuditEvent, AuditKind, AuditLog, AuditOutcome};
use std::mem::take;
use std::sync::Arc;

/// The change must not run.
#[derive(Debug, thiserror::Error)]
#[error("the change was refused because the audit log's queue is full")]
pub(crate) struct AuditUnavailable;

/// Queues one entry for each resource when it is dropped. Until an outcome is set, it is `unknown`.
#[derive(Default)]
pub(crate) struct Change {
    log: Option<Arc<AuditLog>>,
    events: Vec<AuditEvent>,
    reserved_bytes: usize,
}

impl Audit {
    /// Call this after authorization and before the change takes effect.
    pub fn begin_change(&self, actor: Actor<'_>, action: &str, resource: &str) -> Result<Change, AuditUnavailable> {
        self.begin_changes(actor, action, [(resource, "")])
    }

    /// Like [`Self::begin_change`], for pairs of a resource and the details of its change.
    pub fn begin_changes<'a>(
        &self,
        actor: Actor<'_>,
        action: &str,
        items: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Change, AuditUnavailable> {
        let Some(log) = &self.0 else { return Ok(Change::default()) };
        let event = AuditEvent::new(AuditKind::Change, AuditOutcome::Unknown, actor, action);
        let events: Vec<_> = items.into_iter().map(|(resource, detail)| event.clone().on(resource, detail)).collect();
        let reserved_bytes = events.iter().map(AuditEvent::bytes).sum();
        if !log.queue.lock().reserve(reserved_bytes) {
            metrics::counter!("rookery_audit_refused_changes_total").increment(1);
            return Err(AuditUnavailable);
        }
        Ok(Change { log: Some(log.clone()), events, reserved_bytes })
    }
}

impl Change {
    /// Ends the change of a single resource.
    pub fn finish(mut self, error: Option<&str>) {
        let outcome = if error.is_some() { AuditOutcome::Failure } else { AuditOutcome::Success };
        self.set_outcome(0, outcome, error.unwrap_or_default());
    }

    pub fn set_outcome(&mut self, index: usize, outcome: AuditOutcome, error: &str) {
        if let Some(event) = self.events.get_mut(index) {
            event.outcome = outcome;
            event.error = shorten(error, TEXT_BYTES_MAX);
        }
    }

    /// Adds what only the response shows.
    pub fn add_detail(&mut self, index: usize, detail: &str) {
        if let Some(event) = self.events.get_mut(index) {
            event.detail.extend([" ", detail]);
        }
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        let Some(log) = self.log.take() else { return };
        log.update(|queue| {
            queue.release(self.reserved_bytes);
            for mut event in self.events.drain(..) {
                if event.outcome == AuditOutcome::Failure {
                    let [resource, detail] = [&mut event.resource, &mut event.detail].map(take);
                    queue.observe(event.on(&resource, &detail));
                } else {
                    queue.push(event);
                }
            }
        });
    }
}
