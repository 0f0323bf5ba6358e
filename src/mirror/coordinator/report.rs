//! What a mirror's coordinator knows beyond the metadata. The serde names are sent between nodes.
//!
//! A *finding* is an error or a notice in the mirror's status. The *switch*, a promotion or a
//! failover, makes mirrored topics writable here. A *return* copies the records that were then
//! written here back to the source cluster.

use crate::error::printable;
use rookery_api::{MirrorFinding, MirrorGroupsStatus, MirrorLag};
use rookery_raft::ids::TopicId;
use rookery_raft::image::MetadataImage;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Display;
use tokio::time::Instant;

const FINDINGS_MAX: usize = 1000;
const LISTED_NAMES_MAX: usize = 5;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CoordinatorReport {
    /// Whether the source's topics have been listed, and created here where possible.
    pub has_polled: bool,
    /// Why the last poll failed, unless the mirror no longer needs its source. Not in `findings`.
    pub source_error: Option<String>,
    pub findings: Vec<MirrorFinding>,
    pub groups: MirrorGroupsStatus,
    pub notes: BTreeMap<TopicId, TopicNote>,
    /// The selected source topics that could not be created, with the cause. Not in `findings`.
    pub uncreated: BTreeMap<String, String>,
    /// By topic, how far the source's log has grown since the switch. Each also has a finding.
    pub written_after_promotion: BTreeMap<String, i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicNote {
    pub error: Option<String>,
    pub waiting_for: Option<String>,
    /// During a return, how far the source is behind.
    pub lag: Option<MirrorLag>,
}

/// A part of the coordinator that replaces all of its findings at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    Topics,
    Acls,
    Quotas,
    Users,
    /// Checks for source users that this cluster lacks, if users are not copied.
    MissingUsers,
    /// First copies that were slow enough to miss tombstones.
    CatchUp,
    /// Lets clients write to the source again after a cancelled promotion.
    Fences,
    Promotions,
    /// Why the mirror cannot close yet.
    Closing,
    /// Records that the source has received since the switch.
    AfterSwitch,
    /// Topics that the source has created since the mirror closed.
    AfterClose,
    Return,
}

/// What the coordinator's tasks have last seen. See [`CoordinatorReport`] for the fields.
#[derive(Default)]
pub struct Observations {
    pub has_polled: bool,
    pub source_error: Option<String>,
    pub findings: BTreeMap<Origin, Vec<MirrorFinding>>,
    /// Whether the last poll found that the registry's topic, `_schemas`, need not be created.
    pub are_schemas_settled: bool,
    pub acls_failing_since: Option<Instant>,
    /// Each with the *revision* (the version of the topic's state) that it applies to.
    pub notes: BTreeMap<TopicId, (i64, TopicNote)>,
    /// Why a topic's partitions or configs could not be updated.
    pub topic_errors: BTreeMap<TopicId, String>,
    pub uncreated: BTreeMap<String, String>,
    pub written_after_promotion: BTreeMap<String, i64>,
}

impl Observations {
    pub fn set_findings(&mut self, origin: Origin, findings: Vec<MirrorFinding>) {
        self.findings.insert(origin, bounded(findings));
    }

    pub fn report(&mut self, image: &MetadataImage) -> CoordinatorReport {
        let mirrors = image.mirrors();
        self.notes.retain(|id, (revision, _)| mirrors.topic(*id).is_some_and(|topic| topic.revision <= *revision));
        self.topic_errors.retain(|id, _| mirrors.topic(*id).is_some_and(|topic| topic.state.is_fetching()));
        let mut notes: BTreeMap<_, _> = self.notes.iter().map(|(id, (_, note))| (*id, note.clone())).collect();
        for (id, error) in &self.topic_errors {
            notes.entry(*id).or_default().error = Some(error.clone());
        }
        CoordinatorReport {
            has_polled: self.has_polled,
            source_error: self.source_error.clone(),
            findings: self.findings.values().flatten().cloned().collect(),
            groups: MirrorGroupsStatus::default(),
            notes,
            uncreated: self.uncreated.clone(),
            written_after_promotion: self.written_after_promotion.clone(),
        }
    }
}

/// A finding that needs an operator.
pub fn problem(kind: &str, subject: impl Display, message: impl Display) -> MirrorFinding {
    MirrorFinding { is_error: true, ..notice(kind, subject, message) }
}

/// A finding that is only for information.
pub fn notice(kind: &str, subject: impl Display, message: impl Display) -> MirrorFinding {
    MirrorFinding { kind: kind.to_owned(), subject: printable(subject), message: printable(message), is_error: false }
}

/// Sorts errors first, and replaces the findings beyond `FINDINGS_MAX` with a notice of their
/// count.
pub fn bounded(mut findings: Vec<MirrorFinding>) -> Vec<MirrorFinding> {
    findings.sort_by(|a, b| b.is_error.cmp(&a.is_error).then_with(|| a.cmp(b)));
    findings.dedup();
    if findings.len() > FINDINGS_MAX {
        let omitted = findings.split_off(FINDINGS_MAX).len();
        findings.push(notice("source", "findings", format!("{omitted} more findings are not shown")));
    }
    findings
}

/// The first few names, and the number of the others.
pub fn listed(names: &[String]) -> String {
    match names.split_at(names.len().min(LISTED_NAMES_MAX)) {
        (first, []) => first.join(", "),
        (first, others) => format!("{} and {} more", first.join(", "), others.len()),
    }
}
