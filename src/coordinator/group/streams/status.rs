//! Statuses: conditions that a successful heartbeat reports to the member.

use rookery_protocol::messages::streams_group_heartbeat::Status;
use std::fmt::Display;

/// The codes of KIP-1071.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StatusCode {
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
    /// Clients know it from version 1 of the heartbeat.
    MissingClientTags = 6,
}

impl StatusCode {
    pub fn with(self, detail: impl AsRef<str>) -> Status {
        Status { status_code: self as i8, status_detail: detail.as_ref().into() }
    }

    pub fn matches(self, status: &Status) -> bool {
        status.status_code == self as i8
    }
}

/// A list of bounded length for a status detail; `None` if there are no items.
pub(super) fn summarize(mut items: impl Iterator<Item = impl Display>) -> Option<String> {
    let shown: Vec<_> = items.by_ref().take(5).map(|item| format!("{:.500}", item.to_string())).collect();
    match items.count() {
        _ if shown.is_empty() => None,
        0 => Some(shown.join(", ")),
        rest => Some(format!("{} and {rest} more", shown.join(", "))),
    }
}
