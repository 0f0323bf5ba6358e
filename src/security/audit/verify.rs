//! Checks that a node's audit files are as the node wrote them. An *anchor* is the hash of a recent
//! entry, which the metadata log stores.
//!
//! | tampering | shown by |
//! |---|---|
//! | an entry is changed, inserted, moved or removed | the hash in the next entry |
//! | all later hashes are recomputed as well | the HMAC of the last entry |
//! | the oldest files are removed | the file headers |
//! | the newest entries are removed | the anchor |
//! | one of these, and then the node restarts | the same, or the node's own finding in the chain |

use super::entry::{self, ANCHOR_MISSING, Link, UNVERIFIED_HISTORY};
use super::{AuditKind, AuditLog, files};
use crate::secret::ClusterSecret;
use rookery_raft::controller::security_control::AuditAnchor;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

const PROBLEMS_MAX: usize = 20;

/// The result of checking one node's audit log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct AuditReport {
    /// `None` if it cannot be determined.
    pub node: Option<i32>,
    pub first_sequence: Option<u64>,
    pub last_sequence: Option<u64>,
    /// The first signs of tampering or damage. Empty if the log is intact.
    pub problems: Vec<String>,
}

struct Verifier<'a> {
    secrets: &'a [Arc<ClusterSecret>],
    /// Those that no line has matched yet.
    anchors: Vec<&'a AuditAnchor>,
    previous_hash: Option<String>,
    /// The file and the line after the last valid HMAC.
    unsigned_from: Option<(u64, u64)>,
    oldest_kept: u64,
    report: AuditReport,
}

impl AuditLog {
    /// Checks the files against `anchor`, and against the last entry that this process has written.
    pub async fn verify(self: &Arc<Self>, anchor: Option<AuditAnchor>) -> io::Result<AuditReport> {
        let anchors: Vec<_> = anchor.into_iter().chain(self.head.borrow().clone()).collect();
        let secrets = [self.config.secret.clone()];
        let report = self.read(move |log| verify_directory(&log.config.directory, &secrets, &anchors)).await?;
        Ok(AuditReport { node: Some(self.config.node), ..report })
    }
}

/// Checks the audit files in `directory`. Blocks. The node may be writing meanwhile. `anchors` are
/// entries that are known to have existed.
pub fn verify_directory(
    directory: &Path,
    secrets: &[Arc<ClusterSecret>],
    anchors: &[AuditAnchor],
) -> io::Result<AuditReport> {
    let mut verifier = Verifier {
        secrets,
        anchors: anchors.iter().collect(),
        previous_hash: None,
        unsigned_from: None,
        oldest_kept: 1,
        report: AuditReport::default(),
    };
    let numbers = files::numbers(directory)?;
    for &number in &numbers {
        let file = files::open(directory, number)?;
        let file = file.ok_or_else(|| io::Error::other("a file expired during the check; try again"))?;
        verifier.check_file(file, number, Some(&number) == numbers.last())?;
    }
    Ok(verifier.finish(numbers.first().copied()))
}

impl Verifier<'_> {
    fn check_file(&mut self, file: File, number: u64, is_last: bool) -> io::Result<()> {
        let mut count = 0;
        let is_cut = files::for_each_line(file, |line| {
            count += 1;
            self.check_line(line, number, count);
        })?;
        // The node may be writing the last file, or may have crashed while it did.
        if count == 0 || (is_cut && !is_last) {
            self.problem_at(number, count + 1, "the entry is incomplete");
        }
        Ok(())
    }

    fn check_line(&mut self, line: &[u8], file: u64, position: u64) {
        let checked = Link::parse(line).ok_or("the line is not an audit entry");
        if let Err(problem) = checked.and_then(|link| self.check_link(&link, file, position)) {
            self.problem_at(file, position, problem);
        }
        let is_signed = self.secrets.iter().any(|secret| entry::is_signed(line, secret));
        self.unsigned_from = if is_signed { None } else { self.unsigned_from.or(Some((file, position))) };
        let hash = entry::hash(line);
        self.anchors.retain(|anchor| anchor.hash != hash);
        self.previous_hash = Some(hash);
    }

    fn check_link(&mut self, link: &Link, file: u64, position: u64) -> Result<(), &'static str> {
        self.report.node = Some(link.node);
        self.report.first_sequence.get_or_insert(link.sequence);
        self.report.last_sequence = Some(link.sequence);
        self.oldest_kept = self.oldest_kept.max(link.file.map_or(0, |header| header.oldest_kept));
        if self.previous_hash.as_ref().is_some_and(|hash| *hash != link.previous) {
            return Err("the chain breaks: the line before was changed, or lines were removed or inserted");
        }
        if link.file.map(|header| header.number) != (position == 1).then_some(file) {
            return Err("the file was renamed, or its first entries were moved or removed");
        }
        match (link.kind, link.action.as_str()) {
            (AuditKind::Log, UNVERIFIED_HISTORY) if self.unsigned_from.is_some() => {
                Err("the node restarted after entries that were changed, or signed with another cluster secret")
            }
            (AuditKind::Log, ANCHOR_MISSING) => Err("the node found that earlier entries had been removed"),
            _ => Ok(()),
        }
    }

    fn finish(mut self, first_file: Option<u64>) -> AuditReport {
        if let Some((file, position)) = self.unsigned_from {
            self.problem_at(file, position, "no entry from here on is signed with this cluster secret");
        }
        let problems = &mut self.report.problems;
        if first_file.is_none_or(|first| first > self.oldest_kept) {
            problems.push(format!("{} is missing", files::name(self.oldest_kept)));
        }
        if let Some(AuditAnchor { file, sequence, .. }) = self.anchors.iter().find(|a| a.file >= self.oldest_kept) {
            problems.push(format!("{}: entry {sequence} was removed or changed", files::name(*file)));
        }
        self.report
    }

    fn problem_at(&mut self, file: u64, position: u64, problem: &str) {
        if self.report.problems.len() < PROBLEMS_MAX {
            self.report.problems.push(format!("{}, line {position}: {problem}", files::name(file)));
        }
    }
}
