//! `verify`: compares both clusters on the mirror's coordinator, and keeps the first difference. A
//! topic's *switch offset* is where a promotion or failover ended its copy. The checks, in order:
//!
//! 1. Lasting faults: a name clash, a stopped topic, or a missing, recreated or shorter source.
//! 2. The records that both clusters had at the start, up to the switch offset if there is one.
//! 3. New topics and partitions, configs, users, ACLs, quotas and offsets. These are copied at
//!    intervals, so a difference counts only if it persists.
//!
//! A verification changes nothing. It lives in memory, and ends when the coordinator moves.
//!
//! It fails if it has no topic, or none of the source's records, to compare.

mod records;

use crate::coordinator::{LocalTopic, MirrorRun, names_of, problem};
use crate::error::{MirrorError, printable};
use crate::sync::listing::Listing;
use crate::{groups, sync};
use parking_lot::Mutex;
use rookery_api::{MirrorFinding, MirrorVerification};
use rookery_raft::mirror::MirrorPhase;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

const RUNNING: &str = "running";
/// Covers the election after a Kafka broker's session has expired.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// Longer than the intervals at which the coordinator polls the source.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(10);
const RECHECK_TIMEOUT_PER_TOPIC: Duration = Duration::from_millis(5);
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The latest verification of each mirror that this broker coordinates.
#[derive(Clone, Default)]
pub struct Verifications(Arc<Mutex<BTreeMap<String, RunningVerification>>>);

struct RunningVerification {
    verification: Arc<Verification>,
    number: u64,
    _task: AbortOnDropHandle<()>,
}

struct Verification {
    run: MirrorRun,
    /// Empty for the whole mirror.
    topics: Vec<String>,
    status: Mutex<MirrorVerification>,
    compared_records: AtomicU64,
}

/// Why a verification does not end as `equal`.
enum VerifyFailure {
    Different(MirrorFinding),
    Failed(String),
}

impl From<String> for VerifyFailure {
    fn from(cause: String) -> Self {
        Self::Failed(cause)
    }
}

impl Verifications {
    /// Joins a running verification of the same topics, and replaces any other.
    pub fn start(&self, run: MirrorRun, topics: Vec<String>) -> Result<MirrorVerification, MirrorError> {
        let mut known: BTreeSet<String> = run.topics(|_| true).into_iter().map(|topic| topic.name).collect();
        known.extend(run.observations.lock().uncreated.keys().cloned());
        if let Some(unknown) = topics.iter().find(|name| !known.contains(*name)) {
            return Err(MirrorError::NotFound(format!("mirror {} has no topic {}", run.name, printable(unknown))));
        }
        let mut all = self.0.lock();
        all.retain(|_, started| started.verification.run.mirror().is_some());
        let mut number = 1;
        if let Some(previous) = all.get(&run.name) {
            let status = previous.verification.status();
            if status.state == RUNNING && previous.verification.topics == topics {
                return Ok(status);
            }
            number += previous.number;
        }
        let id = format!("{}-{number}", run.epoch);
        let status = MirrorVerification {
            id,
            state: RUNNING.to_owned(),
            started_ms: Some(run.ctx.clock.wall_ms()),
            topics: topics.clone(),
            ..Default::default()
        };
        let compared_records = AtomicU64::new(0);
        let verification = Arc::new(Verification { run, topics, status: Mutex::new(status.clone()), compared_records });
        let task = AbortOnDropHandle::new(tokio::spawn(verification.clone().execute()));
        all.insert(verification.run.name.clone(), RunningVerification { verification, number, _task: task });
        Ok(status)
    }

    pub fn get(&self, mirror: &str) -> Option<MirrorVerification> {
        let verification = self.0.lock().get(mirror)?.verification.clone();
        verification.run.mirror().map(|_| verification.status())
    }
}

impl Verification {
    fn status(&self) -> MirrorVerification {
        let status = self.status.lock().clone();
        MirrorVerification { compared_records: self.compared_records.load(Ordering::Relaxed), ..status }
    }

    fn includes(&self, topic: &str) -> bool {
        self.topics.is_empty() || self.topics.iter().any(|name| name == topic)
    }

    fn selected_topics(&self) -> Vec<LocalTopic> {
        self.run.topics(|_| true).into_iter().filter(|topic| self.includes(&topic.name)).collect()
    }

    async fn execute(self: Arc<Self>) {
        let compared = async {
            records::compare(&self).await?;
            let names: Vec<String> = names_of(&self.selected_topics());
            self.compare_configs(&names).await?;
            self.compare_groups(&names).await
        };
        let replaced = async {
            while self.run.mirror().is_some() {
                sleep(RECHECK_INTERVAL).await;
            }
        };
        let result = tokio::select! {
            biased;
            () = replaced => return,
            result = compared => result,
        };
        let (state, finding) = match result {
            Ok(()) => ("equal", None),
            Err(VerifyFailure::Different(finding)) => ("different", Some(finding)),
            Err(VerifyFailure::Failed(cause)) => ("failed", Some(problem("source", &self.run.name, cause))),
        };
        let mut status = self.status.lock();
        status.state = state.to_owned();
        status.finding = finding;
    }

    async fn metadata_differences(&self, names: &[String]) -> Result<Vec<MirrorFinding>, MirrorError> {
        let mut findings = sync::differences(&self.run, names).await?;
        let of_users = sync::users::differences(&self.run).await?;
        let (errors, notes): (Vec<_>, Vec<_>) = of_users.into_iter().partition(|finding| finding.is_error);
        findings.extend(errors);
        self.status.lock().notes = notes;
        if self.topics.is_empty() && self.run.mirror().is_some_and(|mirror| mirror.phase != MirrorPhase::Closed) {
            let selected = Listing::read(&self.run.source, None).await?.selected(&self.run.selection);
            let mirrored = BTreeSet::from_iter(names_of(&self.selected_topics()));
            let missing = selected.iter().filter(|name| !mirrored.contains(*name));
            findings.extend(missing.map(|name| problem("topic", name, "the source's topic is not mirrored yet")));
        }
        Ok(findings)
    }

    /// Compares the metadata repeatedly. A resource counts as different only if it differs in every
    /// check.
    async fn compare_configs(&self, names: &[String]) -> Result<(), VerifyFailure> {
        let started = Instant::now();
        let timeout = RECHECK_TIMEOUT + RECHECK_TIMEOUT_PER_TOPIC * self.run.topics(|_| true).len() as u32;
        let mut first_check: Option<Instant> = None;
        let mut lasting: BTreeSet<(String, String)> = BTreeSet::new();
        loop {
            match self.metadata_differences(names).await {
                Ok(mut findings) => {
                    let resource = |finding: &MirrorFinding| (finding.kind.clone(), finding.subject.clone());
                    findings.retain(|finding| first_check.is_none() || lasting.contains(&resource(finding)));
                    lasting = findings.iter().map(resource).collect();
                    let Some(first) = findings.into_iter().next() else { return Ok(()) };
                    if first_check.get_or_insert_with(Instant::now).elapsed() >= timeout {
                        return Err(VerifyFailure::Different(first));
                    }
                }
                Err(error) if error.is_retriable() && started.elapsed() < RETRY_TIMEOUT => {}
                Err(error) => return Err(error.to_string().into()),
            }
            sleep(RECHECK_INTERVAL).await;
        }
    }

    async fn compare_groups(&self, names: &[String]) -> Result<(), VerifyFailure> {
        let (count, findings) = groups::differences(&self.run, names).await.map_err(|error| error.to_string())?;
        self.status.lock().compared_groups = count;
        findings.into_iter().next().map_or(Ok(()), |first| Err(VerifyFailure::Different(first)))
    }
}
