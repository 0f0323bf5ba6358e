//! The audit logs: `/admin/v1/audit`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Audit entries, newest first.
#[derive(Default, Serialize, Deserialize, ToSchema)]
pub struct AuditPage {
    pub entries: Vec<ListedAuditEntry>,
    /// The `after` value for older entries. Null on the last page.
    pub next: Option<String>,
    pub unavailable: Vec<UnavailableAuditLog>,
}

/// An audit entry. A text that does not apply is empty.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct ListedAuditEntry {
    /// RFC 3339, in UTC.
    pub time: String,
    pub node: i32,
    /// Counts the node's entries from 1.
    pub sequence: u64,
    /// `login`, `denial`, `access`, `change`, or `log` for the audit log itself.
    pub kind: String,
    /// `success`, `failure`, `partial`, `unknown`, `denied` or `would_deny`.
    pub outcome: String,
    /// The Kafka API, the HTTP route or the login mechanism.
    pub action: String,
    /// For a failed login, the principal that the client claimed.
    pub principal: String,
    /// The client's IP address.
    pub address: String,
    pub listener: String,
    /// Such as `Topic:orders`.
    pub resource: String,
    /// The ACL operation, or what a change sets.
    pub detail: String,
    pub error: String,
    /// `Group:NAME`, if the ACL of that group decided.
    #[serde(default)]
    #[schema(required = true)]
    pub group: String,
    /// How many events the entry stands for.
    pub count: u64,
}

/// A node whose audit log could not be read.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct UnavailableAuditLog {
    pub node: i32,
    pub error: String,
}

/// The result of checking the audit logs.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct AuditVerification {
    /// Whether every log was checked and has no problem.
    pub intact: bool,
    pub logs: Vec<VerifiedAuditLog>,
    pub unavailable: Vec<UnavailableAuditLog>,
}

impl AuditVerification {
    pub fn new(logs: Vec<VerifiedAuditLog>, unavailable: Vec<UnavailableAuditLog>) -> Self {
        Self { intact: unavailable.is_empty() && logs.iter().all(|log| log.problems.is_empty()), logs, unavailable }
    }
}

/// The result of checking one node's audit log.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct VerifiedAuditLog {
    pub node: Option<i32>,
    pub first_sequence: Option<u64>,
    pub last_sequence: Option<u64>,
    /// The entry that is anchored in the metadata log. Null if there is none.
    pub anchored_sequence: Option<u64>,
    /// The first signs of tampering or damage. Empty if the log is intact.
    pub problems: Vec<String>,
}
