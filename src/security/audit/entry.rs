//! An audit entry, and its line in a file.
//!
//! A line is a JSON object that ends with `"previous":"HASH","mac":"HMAC"}`. The HMAC covers all
//! bytes before `,"mac"`. Hashes are over the bytes of a line, so later versions can add fields.

use super::Actor;
use crate::secret::{ClusterSecret, Purpose};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use rookery_base::clock;
use rookery_base::text::escape;
use serde::{Deserialize, Serialize};

/// The length at which text from clients is cut.
pub(super) const TEXT_BYTES_MAX: usize = 300;
/// The same for the resource and the details of a change, which must hold a whole ACL.
pub const CHANGE_TEXT_BYTES_MAX: usize = 10_000;
const MAC_FIELD: &str = ",\"mac\":\"";

/// The action of an entry that follows one whose HMAC the node could not verify.
pub(super) const UNVERIFIED_HISTORY: &str = "unverified_history";
/// The action of an entry that reports that the files lack the entry whose hash is recorded
/// (*anchored*) in the metadata log.
pub(super) const ANCHOR_MISSING: &str = "anchor_missing";

/// What an entry is about. `log` is the audit log itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AuditKind {
    Login,
    Denial,
    Access,
    Change,
    #[default]
    Log,
}

/// The result. `unknown` is a change that timed out or lost its connection, and may have applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AuditOutcome {
    #[default]
    Success,
    Failure,
    Partial,
    Unknown,
    Denied,
    WouldDeny,
}

/// What happened. Empty fields are omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AuditEvent {
    pub kind: AuditKind,
    pub outcome: AuditOutcome,
    /// The Kafka API, the HTTP route or the login mechanism.
    pub action: String,
    /// For a failed login, the principal that the client claimed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub principal: String,
    /// The client's IP address.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub address: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub listener: String,
    /// Such as `Topic:orders`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub resource: String,
    /// The ACL operation, or what a change sets.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
    /// `Group:NAME`, if the ACL of that group decided.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub group: String,
}

/// An event in a node's audit log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AuditEntry {
    pub node: i32,
    /// Counts the node's entries from 1.
    pub sequence: u64,
    /// The node's clock, in milliseconds since 1970.
    pub time_ms: i64,
    #[serde(flatten)]
    pub event: AuditEvent,
    /// How many events the entry stands for.
    pub count: u64,
}

/// The part of a file's first line that shows whether whole files were removed.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct FileHeader {
    pub number: u64,
    /// The node has deleted only files with lower numbers.
    pub oldest_kept: u64,
}

/// The fields that tie a line to the chain.
#[derive(Deserialize)]
pub(super) struct Link {
    pub node: i32,
    pub sequence: u64,
    pub kind: AuditKind,
    pub action: String,
    pub file: Option<FileHeader>,
    pub previous: String,
}

impl AuditEvent {
    pub(super) fn new(kind: AuditKind, outcome: AuditOutcome, actor: Actor<'_>, action: &str) -> Self {
        Self {
            kind,
            outcome,
            action: shorten(action, TEXT_BYTES_MAX),
            principal: shorten(actor.principal, TEXT_BYTES_MAX),
            address: actor.address.to_canonical().to_string(),
            listener: shorten(actor.listener, TEXT_BYTES_MAX),
            ..Self::default()
        }
    }

    /// An event of the log itself.
    pub(super) fn of_log(action: &str, outcome: AuditOutcome) -> Self {
        Self { action: action.to_owned(), outcome, ..Self::default() }
    }

    pub(super) fn on(self, resource: &str, detail: &str) -> Self {
        let max = if self.kind == AuditKind::Change { CHANGE_TEXT_BYTES_MAX } else { TEXT_BYTES_MAX };
        Self { resource: shorten(resource, max), detail: shorten(detail, max), ..self }
    }

    pub(super) fn decided_by(self, group: Option<&str>) -> Self {
        Self { group: shorten(group.unwrap_or_default(), TEXT_BYTES_MAX), ..self }
    }

    /// About the memory that its entry takes.
    pub(super) fn bytes(&self) -> usize {
        let texts =
            [&self.action, &self.principal, &self.listener, &self.resource, &self.detail, &self.error, &self.group];
        size_of::<AuditEntry>() + texts.into_iter().map(String::len).sum::<usize>()
    }
}

impl AuditEntry {
    /// An entry with the current time. The writer fills in the node and the sequence number.
    pub(super) fn now(event: AuditEvent) -> Self {
        Self { node: 0, sequence: 0, time_ms: clock::unix_ms(), event, count: 1 }
    }

    /// The signed line, without a line break.
    pub(super) fn to_line(&self, file: Option<FileHeader>, previous: &str, secret: &ClusterSecret) -> String {
        #[derive(Serialize)]
        struct Line<'a> {
            #[serde(flatten)]
            entry: &'a AuditEntry,
            #[serde(skip_serializing_if = "Option::is_none")]
            file: Option<FileHeader>,
            previous: &'a str,
        }
        let json = serde_json::to_string(&Line { entry: self, file, previous }).expect("an entry is plain data");
        let signed = escape(json.strip_suffix('}').unwrap_or(&json));
        let mac = BASE64_URL_SAFE_NO_PAD.encode(secret.sign(Purpose::Audit, &[signed.as_bytes()]));
        format!("{signed}{MAC_FIELD}{mac}\"}}")
    }
}

impl Link {
    pub fn parse(line: &[u8]) -> Option<Self> {
        serde_json::from_slice(line).ok()
    }
}

pub(super) fn hash(line: &[u8]) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(digest(&SHA256, line))
}

/// Whether one of the secret's keys has signed the line.
pub(super) fn is_signed(line: &[u8], secret: &ClusterSecret) -> bool {
    let parts = str::from_utf8(line).ok().and_then(|line| line.strip_suffix("\"}")?.rsplit_once(MAC_FIELD));
    parts.is_some_and(|(signed, mac)| {
        BASE64_URL_SAFE_NO_PAD.decode(mac).is_ok_and(|mac| secret.verify(Purpose::Audit, &[signed.as_bytes()], &mac))
    })
}

pub(super) fn shorten(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        text.to_owned()
    } else {
        format!("{}…", &text[..text.floor_char_boundary(bytes_max)])
    }
}
