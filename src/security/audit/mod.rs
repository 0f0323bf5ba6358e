//! The audit log: logins, denials and administrative changes, in files that show tampering. The
//! hash of the last entry (the *head*) is regularly stored in the metadata log, as the *anchor*.
//!
//! ```text
//! request → Audit → queue (bounded) → writer thread → chain of files → head → metadata log
//! ```
//!
//! | file | job |
//! |---|---|
//! | `entry.rs` | the fields of an entry, and its signed line |
//! | `queue.rs`, `change.rs` | limits what waits to be written; reserves space for a change |
//! | `pacing.rs` | delays a principal that repeats changes |
//! | `series.rs` | recognizes the changes that a client repeats as its routine |
//! | `writer.rs`, `chain.rs`, `files.rs` | the thread; appending and rotation; names and readers |
//! | `verify.rs`, `search.rs` | checks the files; lists recent entries |
//!
//! # Invariants
//!
//! 1. Each entry holds the SHA-256 of the previous line and an HMAC under the cluster secret. So
//!    one valid HMAC authenticates all earlier entries, also after their key was retired.
//! 2. A node never vouches for files that it cannot authenticate. If at startup the last entry has
//!    no valid HMAC, or the anchored entry is missing, it records that in the chain.
//! 3. Only an fsynced entry is anchored, so a crash does not look like tampering.
//! 4. A change runs only once its entries have space in the queue. Other events cannot use that
//!    space; they are counted when they are dropped.
//! 5. A request never waits for the disk.
//! 6. A request that producers or consumers also send is limited like a login, never refused.

mod chain;
mod change;
mod entry;
mod files;
mod pacing;
mod queue;
mod search;
mod series;
mod verify;
mod writer;

pub use change::{AuditUnavailable, Change};
pub use entry::{AuditEntry, AuditEvent, AuditKind, AuditOutcome, CHANGE_TEXT_BYTES_MAX};
pub use search::{AuditQuery, SearchResult};
pub use series::SeriesId;
pub use verify::AuditReport;
pub use verify::verify_directory;

use super::secret::ClusterSecret;
use chain::ChainConfig;
use pacing::Pacing;
use parking_lot::{Condvar, Mutex};
use queue::Queue;
use rookery_base::config::{ConfigError, ServerConfig};
use rookery_base::findings::{Code, Finding};
use rookery_raft::controller::security_control::AuditAnchor;
use rookery_raft::ids::NodeId;
use series::SeriesCounts;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::sync::{Semaphore, watch};

/// The client that caused an event.
#[derive(Clone, Copy, Debug, Hash)]
pub struct Actor<'a> {
    /// Such as `User:alice`. Empty if it is not known.
    pub principal: &'a str,
    pub address: IpAddr,
    pub listener: &'a str,
}

/// A cheap handle to a node's audit log. The default is a disabled log, which ignores all events.
#[derive(Clone, Default)]
pub struct Audit(Option<Arc<AuditLog>>);

/// An enabled audit log.
pub struct AuditLog {
    config: ChainConfig,
    records_access: bool,
    has_writer: AtomicBool,
    queue: Mutex<Queue>,
    queue_changed: Condvar,
    series: Mutex<SeriesCounts>,
    pacing: Pacing,
    /// The last entry that this process has fsynced.
    head: watch::Sender<Option<AuditAnchor>>,
    write_error: Mutex<Option<String>>,
    /// Limits the threads that read the files.
    readers: Arc<Semaphore>,
}

impl Audit {
    /// Reads the audit settings, and touches no file. Events are queued until [`AuditLog::start`].
    pub fn new(config: &ServerConfig, secret: Option<Arc<ClusterSecret>>) -> Result<Self, ConfigError> {
        const ENABLE: &str = "audit.log.enable";
        let settings = config.settings.node();
        let secret = match (settings.text(ENABLE).to_ascii_lowercase().as_str(), secret) {
            ("true", None) => return Err(settings.invalid(ENABLE, "auto or false, unless a cluster secret is set")),
            ("false", _) | (_, None) => return Ok(Self::default()),
            (_, Some(secret)) => secret,
        };
        let directory = match settings.text("audit.log.dir") {
            "" => config.data_dir.join("audit"),
            path => path.into(),
        };
        let chain = ChainConfig {
            node: config.node_id.0,
            directory,
            file_bytes: settings.number("audit.log.file.bytes")?,
            files: settings.number("audit.log.files")?,
            secret,
        };
        Ok(Self::enabled(chain, settings.boolean("audit.log.data.access")?))
    }

    fn enabled(config: ChainConfig, records_access: bool) -> Self {
        Self(Some(Arc::new(AuditLog {
            config,
            records_access,
            has_writer: AtomicBool::new(false),
            queue: Mutex::default(),
            queue_changed: Condvar::new(),
            series: Mutex::default(),
            pacing: Pacing::default(),
            head: watch::Sender::new(None),
            write_error: Mutex::new(None),
            readers: Arc::new(Semaphore::new(2)),
        })))
    }

    pub fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    pub fn log(&self) -> Option<&Arc<AuditLog>> {
        self.0.as_ref()
    }

    /// Records a login. `failure` must not contain a secret.
    pub fn login(&self, actor: Actor<'_>, mechanism: &str, failure: Option<&str>) {
        self.login_with(actor, mechanism, "", failure);
    }

    /// Like [`Self::login`], with the public name of the credential as the entry's resource.
    pub fn login_with(&self, actor: Actor<'_>, mechanism: &str, credential: &str, failure: Option<&str>) {
        let Some(log) = &self.0 else { return };
        let outcome = if failure.is_some() { AuditOutcome::Failure } else { AuditOutcome::Success };
        let error = entry::shorten(failure.unwrap_or_default(), entry::TEXT_BYTES_MAX);
        log.observe(AuditEvent {
            error,
            ..AuditEvent::new(AuditKind::Login, outcome, actor, mechanism).on(credential, "")
        });
    }

    /// Records that the ACLs deny `operation` on `resource`. `action` names the API or the route,
    /// and `group` the group whose ACL decided.
    pub fn denial(
        &self,
        actor: Actor<'_>,
        action: &str,
        operation: &str,
        resource: &str,
        group: Option<&str>,
        is_enforced: bool,
    ) {
        let Some(log) = &self.0 else { return };
        let outcome = if is_enforced { AuditOutcome::Denied } else { AuditOutcome::WouldDeny };
        log.observe(
            AuditEvent::new(AuditKind::Denial, outcome, actor, action).on(resource, operation).decided_by(group),
        );
    }

    /// Whether `audit.log.data.access` is set.
    pub fn records_access(&self) -> bool {
        self.0.as_ref().is_some_and(|log| log.records_access)
    }

    /// Records an allowed read or write, if `audit.log.data.access` is set.
    pub fn access(&self, actor: Actor<'_>, action: &str, operation: &str, resource: &str, group: Option<&str>) {
        if self.records_access() {
            self.group_access(actor, action, operation, resource, group.unwrap_or_default());
        }
    }

    /// Like [`Self::access`], whatever that setting is.
    pub fn group_access(&self, actor: Actor<'_>, action: &str, operation: &str, resource: &str, group: &str) {
        let Some(log) = &self.0 else { return };
        let event = AuditEvent::new(AuditKind::Access, AuditOutcome::Success, actor, action);
        log.observe(event.on(resource, operation).decided_by(Some(group)));
    }

    /// Records a change that the node made because of its settings.
    pub fn node_change(&self, action: &str, resource: &str) {
        let Some(log) = &self.0 else { return };
        let event = AuditEvent { kind: AuditKind::Change, ..AuditEvent::of_log(action, AuditOutcome::Success) };
        log.update(|queue| queue.push(event.on(resource, "")));
    }

    /// The problem to report to operators, if the last write has failed.
    pub fn finding(&self) -> Option<Finding> {
        let error = self.0.as_ref()?.write_error.lock().clone()?;
        let effect = "administrative changes are refused once its queue is full";
        Some(Finding::new(Code::AuditLogFailing, format!("cannot write the audit log: {error}; {effect}")))
    }
}

impl fmt::Debug for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Audit").field("is_enabled", &self.is_enabled()).finish()
    }
}

impl AuditLog {
    pub fn node(&self) -> NodeId {
        NodeId(self.config.node)
    }

    /// Queues an event that is rate-limited, such as a login or a denial.
    fn observe(&self, event: AuditEvent) {
        if self.queue.lock().observe(event) {
            self.queue_changed.notify_one();
        }
    }

    /// Changes the queue and wakes the writer.
    fn update(&self, change: impl FnOnce(&mut Queue)) {
        change(&mut self.queue.lock());
        self.queue_changed.notify_one();
    }
}

#[cfg(test)]
mod tests;
