//! Follows the balancer's running moves (reassignments): their progress, their rate, and whether to
//! cancel them. A *copy* is one new replica of a move, which its *receiver* fetches.
//!
//! A receiving broker copies at a fraction of the configured rate. The fraction halves after each
//! poll in which a broker of one of its moves reports strain (slower produces or a shrunken ISR),
//! and otherwise grows by an eighth. The partitions' produce rate comes on top, so that a busy
//! partition catches up too.
//!
//! A receiver keeps the full rate while it repairs a partition that has one in-sync replica left,
//! or fewer than `min.insync.replicas`.
//!
//! A copy whose log end does not advance for `balancer.stuck.timeout.ms` is cancelled, and its
//! receiver gets nothing for as long again. If a failed broker returns, repairs that are less than
//! half done are cancelled.

use super::RunningMove;
use super::admission::{FIRST_FETCH_BYTES, receivers};
use super::config::Config;
use super::history::History;
use super::load::LoadTracker;
use super::report::{Poll, Report};
use rookery_base::mutation::mutation;
use rookery_raft::controller::balancer_control::{MarkState, MoveMark, MoveReason};
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_replica::CopyProgress;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const FULL_RATE_EIGHTHS: u64 = 8;
const LISTED_MAX: usize = 1000;

struct RunningCopy {
    mark: MoveMark,
    /// The receivers that are not in sync yet.
    behind: Vec<NodeId>,
    /// Whether the copy outranks the producers' latency.
    is_urgent: bool,
    progress: BTreeMap<NodeId, CopyProgress>,
    progressed_at: Duration,
    cancelled_at: Option<Duration>,
}

impl RunningCopy {
    fn bytes(&self, size: u64) -> u64 {
        size.saturating_mul(receivers(&self.mark.from, &self.mark.to).count() as u64)
    }

    fn copied_bytes(&self) -> u64 {
        self.progress.values().fold(0, |sum, copy| sum.saturating_add(copy.size_bytes))
    }

    fn brokers(&self) -> impl Iterator<Item = &NodeId> {
        self.mark.from.iter().chain(&self.mark.to)
    }
}

#[derive(Default)]
pub(super) struct Copies {
    running: BTreeMap<TopicIdPartition, RunningCopy>,
    /// The receivers that have backed off, with their rate in eighths.
    eighths: BTreeMap<NodeId, u64>,
    /// The brokers on which a copy got stuck, and when.
    stuck_at: BTreeMap<NodeId, Duration>,
}

impl Copies {
    pub fn len(&self) -> usize {
        self.running.len()
    }

    /// Adopts the running moves from their `marks`, their records in the metadata log, including
    /// those of an earlier controller.
    pub fn follow(&mut self, image: &MetadataImage, marks: Vec<(TopicIdPartition, MoveMark)>, now: Duration) {
        let mut before = std::mem::take(&mut self.running);
        for (id, mark) in marks {
            let Some(partition) = image.partition(id) else { continue };
            let known = before.remove(&id).filter(|running| running.mark == mark);
            let mut running = known.unwrap_or_else(|| RunningCopy {
                mark,
                behind: Vec::new(),
                is_urgent: false,
                progress: BTreeMap::new(),
                progressed_at: now,
                cancelled_at: None,
            });
            running.behind = receivers(&partition.isr, &partition.adding).collect();
            let topic = image.topics.by_id(id.topic_id);
            let min_isr = topic.map_or(1, |topic| image.min_isr(&topic.name, partition.replication_factor()));
            running.is_urgent = running.mark.reason == MoveReason::Repair && partition.isr.len() < min_isr.max(2);
            // A receiver is not at fault while there is nothing to copy, or no leader to copy from.
            if running.behind.is_empty() || !partition.has_leader() {
                running.progressed_at = now;
            }
            self.running.insert(id, running);
        }
    }

    /// The number of unfinished copies of each receiving broker.
    pub fn per_receiver(&self) -> BTreeMap<NodeId, usize> {
        let mut counts = BTreeMap::new();
        for broker in self.running.values().flat_map(|running| &running.behind) {
            *counts.entry(*broker).or_default() += 1;
        }
        counts
    }

    /// The requests for load reports (*polls*) to the brokers that take part in a move. Each also
    /// tells a receiver its copy rate.
    pub fn polls(&self, load: &LoadTracker, config: &Config) -> BTreeMap<NodeId, Poll> {
        let mut polls: BTreeMap<NodeId, Poll> = BTreeMap::new();
        for (id, running) in &self.running {
            for broker in running.brokers() {
                polls.entry(*broker).or_default().is_involved = true;
            }
            for broker in &running.behind {
                let base = rate(config, self.eighths.get(broker));
                let total = polls.entry(*broker).or_default().bytes_per_second.get_or_insert(base);
                *total = total.saturating_add(load.produce_rate(*id));
            }
        }
        polls
    }

    pub fn record(&mut self, reports: &BTreeMap<NodeId, Report>, now: Duration) {
        for (broker, report) in reports {
            for copy in &report.copies {
                let Some(running) = self.running.get_mut(&copy.partition) else { continue };
                let before = running.progress.insert(*broker, *copy).map_or(0, |before| before.end_offset);
                if copy.end_offset > before && running.behind.contains(broker) {
                    running.progressed_at = now;
                }
            }
        }
        let is_strained = |broker| reports.get(broker).is_some_and(|report: &Report| report.is_strained);
        let strained = self.running.values().filter(|running| running.brokers().any(is_strained));
        let mut slowed: BTreeSet<NodeId> = strained.flat_map(|running| running.behind.iter().copied()).collect();
        let urgent = self.running.values().filter(|running| running.is_urgent && !mutation!(SlowUrgentRepair));
        for broker in urgent.flat_map(|running| &running.behind) {
            slowed.remove(broker);
            self.eighths.remove(broker);
        }
        self.eighths.retain(|broker, eighths| {
            *eighths += u64::from(!slowed.contains(broker));
            *eighths < FULL_RATE_EIGHTHS
        });
        for broker in slowed.into_iter().filter(|_| !mutation!(NoBackOff)) {
            let eighths = self.eighths.entry(broker).or_insert(FULL_RATE_EIGHTHS);
            *eighths = (*eighths / 2).max(1);
            metrics::counter!("rookery_balancer_backoffs_total").increment(1);
        }
    }

    /// The moves to cancel. If the controller refuses, the next attempt is an interval later.
    pub fn cancellations(
        &mut self,
        history: &History,
        load: &LoadTracker,
        config: &Config,
        now: Duration,
    ) -> Vec<TopicIdPartition> {
        self.stuck_at.retain(|_, at| now < *at + config.stuck_timeout);
        // At a low rate, the throttle itself pauses a copy for long.
        let pause = FIRST_FETCH_BYTES * config.planner.copies_per_broker as u64 / self.lowest_rate(config);
        let timeout = config.stuck_timeout + Duration::from_secs(pause);
        let mut cancelled = Vec::new();
        for (id, running) in &mut self.running {
            if running.cancelled_at.is_some_and(|at| now < at + config.interval) {
                continue;
            }
            let MoveMark { reason, from, to, .. } = &running.mark;
            let is_stuck = now >= running.progressed_at + timeout && !mutation!(KeepStuckCopy);
            // A repair is needless once the failed broker is back, unless it is half done.
            let is_needless = *reason == MoveReason::Repair
                && from.iter().all(|broker| to.contains(broker) || !history.is_down(*broker))
                && !running.behind.is_empty()
                && !running.progress.is_empty()
                && running.copied_bytes() < running.bytes(load.of(*id).size_bytes) / 2;
            if is_stuck {
                tracing::warn!(partition = %id, receivers = ?running.behind, "cancelling a copy that makes no progress");
                self.stuck_at.extend(running.behind.iter().map(|broker| (*broker, now)));
            } else if is_needless && running.mark.state == MarkState::Started {
                tracing::info!(partition = %id, "cancelling a repair, because the failed broker is back");
            } else {
                continue;
            }
            running.cancelled_at = Some(now);
            cancelled.push(*id);
        }
        cancelled
    }

    /// The brokers that get no new copy for now, because one got stuck there.
    pub fn avoided(&self) -> impl Iterator<Item = NodeId> {
        self.stuck_at.keys().copied()
    }

    pub fn lowest_rate(&self, config: &Config) -> u64 {
        rate(config, self.eighths.values().min().filter(|_| !self.running.is_empty()))
    }

    pub fn describe(&self, image: &MetadataImage, load: &LoadTracker) -> Vec<RunningMove> {
        let described = self.running.iter().take(LISTED_MAX).filter_map(|(id, running)| {
            Some(RunningMove {
                topic: image.topics.by_id(id.topic_id)?.name.to_string(),
                partition: id.partition,
                from: running.mark.from.to_vec(),
                to: running.mark.to.to_vec(),
                reason: running.mark.reason,
                bytes: running.bytes(load.of(*id).size_bytes).max(running.copied_bytes()),
                copied_bytes: running.copied_bytes(),
            })
        });
        described.collect()
    }
}

fn rate(config: &Config, eighths: Option<&u64>) -> u64 {
    let full = config.planner.bytes_per_second;
    eighths.map_or(full, |eighths| full / FULL_RATE_EIGHTHS * eighths)
}
