//! Commits the group's offsets on the source, and takes one set after the other through its stages.
//! A set is two topics that are promoted together; the [workload](super) explains promotions.
//!
//! | stage | ends when | next |
//! |---|---|---|
//! | `Creating` | the source has the topics of this set and the next | `Filling` |
//! | `Filling` | both topics are mirrored, and it has tried a commit in each partition | `Fencing` the first time, then `Promoting` |
//! | `Fencing` | the source refuses a write after a `promote` | `Cancelling` |
//! | `Cancelling` | a `resume` of one topic is confirmed | `Lifting` |
//! | `Lifting` | the source accepts writes to both topics | `Filling` |
//! | `Promoting` | both topics are promoted | `Creating`, for the next set |
//!
//! A set that has switched goes to `Promoting` from any stage: the promotion was faster than its
//! cancellation, or a request arrived late. After a quorum recovery, the operator runs `resync` and
//! `resume`. It repairs nothing else, so a topic that stops for another cause stalls the workload.

use super::producer::BATCH_RECORDS;
use super::{Commit, Event, GROUP, Outcome, PARTITIONS, Partition, Producer, SOURCE, STANDBY, Set, Side, has_switched};
use crate::cluster::address;
use crate::history::{Clock, Journal, Offset, Op, Time};
use crate::wire::explain;
use crate::{http, nodes, reader};
use anyhow::{Context, Result, ensure};
use rookery_protocol::messages::OffsetCommitRequest;
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

const NAME: &str = "faults";
const TIMEOUT: Duration = Duration::from_secs(3);
const OFFSET_COMMIT_VERSION: i16 = 8;

/// What the operator shares with the other threads.
#[derive(Default)]
pub struct Control {
    /// The newest set that the operator has begun. All between it and the standby are promoted.
    set: AtomicU32,
    promoted_at: AtomicU64,
    is_finishing: AtomicBool,
    is_finished: AtomicBool,
    activity: Mutex<String>,
}

impl Control {
    /// The set that is promoted next; the standby until the source has its topics.
    pub fn set(&self) -> Set {
        self.set.load(Ordering::SeqCst)
    }

    /// When the operator last saw a promotion complete.
    pub fn promoted_at(&self) -> Time {
        self.promoted_at.load(Ordering::SeqCst)
    }

    /// Tells the operator to begin no further promotion. Returns whether it has reached a set for
    /// which it has requested none.
    pub fn finish(&self) -> bool {
        self.is_finishing.store(true, Ordering::SeqCst);
        self.is_finished.load(Ordering::SeqCst)
    }

    /// The operator's stage, and what the mirror's status says about it.
    pub fn activity(&self) -> String {
        self.activity.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

#[derive(Debug, Clone, Copy)]
enum Stage {
    Creating,
    Filling { commits: usize },
    Fencing,
    Cancelling,
    Lifting,
    Promoting,
}

/// The part of `GET /admin/v1/mirrors/NAME` that the operator needs.
#[derive(Deserialize)]
struct Status {
    phase: String,
    topics: Vec<TopicStatus>,
    groups: serde_json::Value,
    findings: serde_json::Value,
}

#[derive(Deserialize)]
struct TopicStatus {
    name: String,
    state: String,
    error: Option<String>,
    waiting_for: Option<String>,
}

impl Status {
    fn topics(&self, set: Set) -> Option<[&TopicStatus; 2]> {
        let [first, second] = Partition::topic_names(set).map(|name| self.topics.iter().find(|t| t.name == name));
        Some([first?, second?])
    }

    fn describe(&self, set: Set) -> String {
        let topics = self.topics(set).into_iter().flatten().map(|topic| {
            let cause = topic.error.as_ref().or(topic.waiting_for.as_ref());
            format!("{} is {} ({})", topic.name, topic.state, cause.map_or("no cause", String::as_str))
        });
        let topics = topics.collect::<Vec<_>>().join(", ");
        format!("the mirror is {}; {topics}; groups {}; findings {}", self.phase, self.groups, self.findings)
    }
}

pub(super) struct Operator {
    journal: Arc<Journal>,
    control: Arc<Control>,
    producer: Producer,
    set: Set,
    stage: Stage,
    steps: usize,
    /// A promotion of this set was cancelled, so the next one is to complete.
    has_cancelled: bool,
    /// A `promote` of this set has failed, so it may begin at any time.
    may_promote_late: bool,
    /// What the history has last recorded.
    states: BTreeMap<Set, [String; 2]>,
}

impl Operator {
    pub fn new(journal: Arc<Journal>, control: Arc<Control>, producer: Producer) -> Self {
        Self {
            journal,
            control,
            producer,
            set: STANDBY + 1,
            stage: Stage::Creating,
            steps: 0,
            has_cancelled: false,
            may_promote_late: false,
            states: BTreeMap::new(),
        }
    }

    /// Records a failed request in the history, and leaves the stage as it is.
    pub fn step(&mut self) -> Result<()> {
        self.steps += 1;
        let mut activity = format!("set {} is in the stage {:?}", self.set, self.stage);
        let result = self.observe().and_then(|status| {
            activity += &format!("; {}", status.describe(self.set));
            self.advance(&status)
        });
        let committed = self.commit(Partition::nth(STANDBY, self.steps));
        if let Err(error) = result.and(committed) {
            activity += &format!("; {error:#}");
            self.journal.write(Op::Trouble { error: format!("{error:#}") })?;
        }
        *self.control.activity.lock().unwrap_or_else(PoisonError::into_inner) = activity;
        Ok(())
    }

    fn observe(&mut self) -> Result<Status> {
        let path = format!("/admin/v1/mirrors/{NAME}");
        let (code, body) = http::get(nodes::admin(Side::Local.nodes()[0]), &path, TIMEOUT).context("status")?;
        ensure!(code == 200, "status: {body}");
        let status: Status = serde_json::from_str(&body).context("status")?;
        for set in STANDBY + 1..=self.set {
            let Some(states) = status.topics(set).map(|topics| topics.map(|topic| topic.state.clone())) else {
                continue;
            };
            if self.states.insert(set, states.clone()).as_ref() != Some(&states) {
                self.journal.write(Op::Mirror(Event::States { set, states }))?;
            }
        }
        Ok(status)
    }

    fn advance(&mut self, status: &Status) -> Result<()> {
        // Only a quorum recovery pauses this mirror.
        if status.phase == "paused" {
            return act("resync", &[]).and_then(|()| act("resume", &[]));
        }
        let states = status.topics(self.set).map_or([""; 2], |topics| topics.map(|topic| topic.state.as_str()));
        let is_mirroring = states == ["mirroring"; 2];
        if states.into_iter().any(has_switched) {
            self.stage = Stage::Promoting;
        }
        match self.stage {
            Stage::Creating => {
                // The mirror finds the next set while this one is promoted.
                (self.set..=self.set + 1).try_for_each(create_topics)?;
                self.control.set.store(self.set, Ordering::SeqCst);
                self.begin_filling();
            }
            Stage::Filling { commits: 0 } if !is_mirroring => {}
            Stage::Filling { commits: 0 } if self.has_cancelled => self.stage = Stage::Promoting,
            Stage::Filling { commits: 0 } if self.control.is_finishing.load(Ordering::SeqCst) => {
                self.control.is_finished.store(true, Ordering::SeqCst);
            }
            Stage::Filling { commits: 0 } => self.stage = Stage::Fencing,
            Stage::Filling { commits } => {
                self.commit(Partition::nth(self.set, commits))?;
                self.stage = Stage::Filling { commits: commits - 1 };
            }
            Stage::Fencing | Stage::Promoting if is_mirroring => self.promote()?,
            Stage::Fencing => {
                if self.producer.write(Partition::nth(self.set, self.steps))? == Outcome::Refused {
                    self.stage = Stage::Cancelling;
                    self.cancel()?;
                }
            }
            Stage::Cancelling => self.cancel()?,
            Stage::Lifting if self.may_promote_late && states.contains(&"promoting") => self.resume()?,
            Stage::Lifting => {
                let [first, second] = [0, 1].map(|n| self.producer.write(Partition::nth(self.set, n)));
                if first?.is_written() && second?.is_written() {
                    self.has_cancelled = true;
                    self.begin_filling();
                }
            }
            Stage::Promoting if states == ["promoted"; 2] => {
                self.control.promoted_at.store(Clock::now(), Ordering::SeqCst);
                self.set += 1;
                self.stage = Stage::Creating;
                self.has_cancelled = false;
                self.may_promote_late = false;
            }
            Stage::Promoting => {}
        }
        Ok(())
    }

    fn begin_filling(&mut self) {
        self.stage = Stage::Filling { commits: if self.may_promote_late { 0 } else { Partition::PER_SET } };
    }

    fn promote(&mut self) -> Result<()> {
        act("promote", &Partition::topic_names(self.set)).inspect_err(|_| self.may_promote_late = true)
    }

    /// Names one topic, which must cancel the promotion of both.
    fn resume(&self) -> Result<()> {
        act("resume", &[Partition::nth(self.set, self.steps).topic_name()])
    }

    fn cancel(&mut self) -> Result<()> {
        self.resume()?;
        self.stage = Stage::Lifting;
        self.journal.write(Op::Mirror(Event::Cancelled { set: self.set })).map(drop)
    }

    /// Writes a batch and commits its end, which the copy is unlikely to have yet.
    fn commit(&mut self, partition: Partition) -> Result<()> {
        let Outcome::Written(base) = self.producer.write(partition)? else { return Ok(()) };
        let o = base + BATCH_RECORDS;
        let since = Clock::now();
        let result = commit_offset(partition, o);
        self.journal.write(Op::Mirror(Event::Commit(Commit { partition, o, since, is_confirmed: result.is_ok() })))?;
        result.context("commit")
    }
}

fn commit_offset(partition: Partition, committed_offset: Offset) -> Result<()> {
    let partitions =
        vec![OffsetCommitRequestPartition { partition_index: partition.p, committed_offset, ..Default::default() }];
    let name = partition.topic_name().into();
    let topics = vec![OffsetCommitRequestTopic { name, partitions, ..Default::default() }];
    let request = OffsetCommitRequest { group_id: GROUP.into(), topics, ..Default::default() };
    reader::any(&[SOURCE], |wire, deadline| {
        // The first such request creates `__consumer_offsets`.
        reader::find_coordinator(wire, GROUP, deadline)?;
        let response = wire.request(&request, OFFSET_COMMIT_VERSION, deadline)?;
        let result = response.topics.first().and_then(|topic| topic.partitions.first());
        let code = result.context("the response names no partition")?.error_code;
        ensure!(code == 0, "{}", explain(code));
        Ok(())
    })
}

/// Sends one request to a random node. Without topics, it applies to the whole mirror.
fn act(action: &'static str, topics: &[String]) -> Result<()> {
    let path = format!("/admin/v1/mirrors/{NAME}/{action}");
    let request = json!({ "topics": topics }).to_string();
    let (code, body) = http::post(nodes::admin(Side::Local.nodes()[0]), &path, &request, TIMEOUT).context(action)?;
    ensure!(code == 204, "{action}: {body}");
    Ok(())
}

/// Creates the topics of a set on the source. May be repeated.
pub fn create_topics(set: Set) -> Result<()> {
    let replicas: Vec<_> = (0..PARTITIONS).map(|_| vec![SOURCE]).collect();
    let create = |name: &String| reader::any(&[SOURCE], |wire, deadline| wire.create_topic(name, &replicas, deadline));
    Partition::topic_names(set).iter().try_for_each(create).context("create")
}

/// Creates the mirror through `node`. May be repeated.
pub fn create_mirror(node: i32) -> Result<()> {
    let settings = json!({ "source": [address(SOURCE).to_string()], "topics": [".*"], "groups": [".*"] });
    let request = json!({ "name": NAME, "settings": settings }).to_string();
    let (code, body) = http::post(nodes::admin(node), "/admin/v1/mirrors", &request, 10 * TIMEOUT)?;
    ensure!((200..300).contains(&code), "creating the mirror: {body}");
    Ok(())
}
