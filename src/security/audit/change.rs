//! [`Change`]: reserves queue space for the audit entries of an administrative change before it
//! runs, and queues them when it ends. A *series* is the changes of one resource by one client.

use super::entry::{CHANGE_TEXT_BYTES_MAX, TEXT_BYTES_MAX, shorten};
use super::{Actor, Audit, AuditEvent, AuditKind, AuditLog, AuditOutcome, SeriesId};
use std::sync::Arc;
use std::time::Instant;

/// Limits the detail of a client's change, because the queue keeps the rate-limited events of a
/// whole window in memory.
const CLIENT_DETAIL_BYTES_MAX: usize = 1000;

/// The audit queue has no space for the change's entries, so the change must not run.
#[derive(Debug, thiserror::Error)]
#[error("the change was refused because the audit log's queue is full")]
pub struct AuditUnavailable;

/// Queues one entry for each resource when it is dropped. Until an outcome is set, it is `unknown`.
#[derive(Default)]
pub struct Change {
    log: Option<Arc<AuditLog>>,
    events: Vec<AuditEvent>,
    reserved_bytes: usize,
    /// Whether the entries are rate-limited like those of logins, even after a success.
    is_limited: bool,
    series: Option<SeriesId>,
}

impl Audit {
    /// Reserves space for the entries of a change. Call this after authorization and before the
    /// change takes effect. Each item is a resource and the details of its change.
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
        Ok(Change { log: Some(log.clone()), events, reserved_bytes, is_limited: false, series: None })
    }

    /// Begins a change by a request that producers or consumers also send. It reserves no space,
    /// and its entry is rate-limited like that of a login. In a series, a failure is not recorded.
    pub fn begin_client_change(
        &self,
        actor: Actor<'_>,
        action: &str,
        resource: &str,
        detail: &str,
        series: Option<SeriesId>,
    ) -> Change {
        let Some(log) = &self.0 else { return Change::default() };
        let event = AuditEvent::new(AuditKind::Change, AuditOutcome::Unknown, actor, action);
        let event = event.on(&shorten(resource, TEXT_BYTES_MAX), &shorten(detail, CLIENT_DETAIL_BYTES_MAX));
        Change { log: Some(log.clone()), events: vec![event], reserved_bytes: 0, is_limited: true, series }
    }

    /// Whether the series has reached its limit of recorded changes.
    pub fn is_routine(&self, series: SeriesId) -> bool {
        self.0.as_ref().is_some_and(|log| log.series.lock().is_routine(series, Instant::now()))
    }

    pub fn restart_series(&self, series: SeriesId) {
        if let Some(log) = &self.0 {
            log.series.lock().forget(series);
        }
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
            event.detail = shorten(format!("{} {detail}", event.detail).trim(), CHANGE_TEXT_BYTES_MAX);
        }
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        let Some(log) = self.log.take() else { return };
        if let Some(series) = self.series {
            // Retries must not use up the entries of the series.
            self.events.retain(|event| event.outcome != AuditOutcome::Failure);
            if !self.events.is_empty() {
                log.series.lock().count(series, Instant::now());
            }
        }
        log.update(|queue| {
            queue.release(self.reserved_bytes);
            for event in self.events.drain(..) {
                if event.outcome == AuditOutcome::Failure {
                    let [resource, detail] = [&event.resource, &event.detail].map(|text| shorten(text, TEXT_BYTES_MAX));
                    queue.observe(AuditEvent { resource, detail, ..event });
                } else if self.is_limited {
                    queue.observe(event);
                } else {
                    queue.push(event);
                }
            }
        });
    }
}
