//! The balancer's decisions for one controller term. It has no clock and does no I/O.
//!
//! The caller repeats three steps: [`Engine::observe`] the newest image; if [`Engine::due_polls`]
//! returns any, send them and [`Engine::record`] the reports; submit the [`Engine::commands`].
//!
//! A *move* is a reassignment, and its *mark* is its record in the metadata log. A *poll* requests
//! a broker's load report. An *obstacle* is a reason why a plan does not reach a goal.

use super::admission::{Admission, Candidate, receivers};
use super::config::Config;
use super::copies::Copies;
use super::history::{History, is_up};
use super::load::LoadTracker;
use super::planner::{self, Conditions, DiskLoad, Goal, Input, Move, Obstacle, Plan, Triggers, WhatIf};
use super::report::{Poll, Report};
use super::{Mode, State, Status};
use rookery_base::mutation::mutation;
use rookery_raft::controller::balancer_control::{
    BalancerCommand, BalancerResponse, MOVES_MAX, MarkState, MoveMark, MoveReason, ProposedMove, marks,
};
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::image::broker_configs::BrokerConfigs;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A round that finds nothing to do postpones the next by one interval for this many partitions.
const PARTITIONS_PER_INTERVAL: usize = 10_000;
const INTERVALS_MAX: usize = 6;
/// No round is postponed while a disk is above this part of its limit.
const DISK_NEAR_LIMIT: f64 = 0.75;

/// One round of polls.
pub(super) struct Polls {
    pub by_broker: BTreeMap<NodeId, Poll>,
    /// Whether it collects the load of all partitions.
    pub is_full: bool,
}

/// The image's [`MoveMark`]s for the moves that are not running. `Copies` has the others.
#[derive(Default)]
struct Marks {
    /// Most urgent first.
    queued: Vec<(TopicIdPartition, MoveMark)>,
    ended: Vec<(TopicIdPartition, MoveMark)>,
    /// With the time at which this controller first saw each.
    overridden: BTreeMap<TopicIdPartition, (MoveMark, Duration)>,
}

/// The last plan's moves that have not started, and its obstacles.
#[derive(Default)]
struct PendingPlan {
    moves: Vec<Move>,
    obstacles: Vec<Obstacle>,
    advised: usize,
    /// Moves that are left out because an operator has overridden them.
    overridden: usize,
    /// Cleared when a broker or a config changes.
    is_current: bool,
    is_over_budget: bool,
}

pub(super) struct Engine {
    configs: Arc<BrokerConfigs>,
    config: Config,
    image: Arc<MetadataImage>,
    marks: Marks,
    history: History,
    load: LoadTracker,
    triggers: Triggers,
    pending_plan: PendingPlan,
    admission: Admission,
    copies: Copies,
    next_plan: Duration,
    /// One interval after the last plan. A metadata change restores `next_plan` to it.
    regular_plan: Duration,
    next_poll: Duration,
    next_start: Option<Duration>,
    completed: u64,
    copied_bytes: u64,
}

impl Engine {
    pub fn new(configs: Arc<BrokerConfigs>, image: Arc<MetadataImage>, now: Duration) -> Self {
        let config = Config::read(&configs, &image);
        Self {
            // A new controller first has to fence its predecessor.
            next_plan: now + config.short_interval(),
            regular_plan: Duration::MAX,
            next_poll: now,
            next_start: None,
            history: History::new(&image, now),
            marks: Marks::default(),
            load: LoadTracker::default(),
            triggers: Triggers::default(),
            pending_plan: PendingPlan::default(),
            admission: Admission::default(),
            copies: Copies::default(),
            completed: 0,
            copied_bytes: 0,
            configs,
            config,
            image,
        }
    }

    pub fn observe(&mut self, image: Arc<MetadataImage>, now: Duration) {
        let config = Config::read(&self.configs, &image);
        if config != self.config {
            if config.mode != self.config.mode {
                self.pending_plan = PendingPlan::default();
                self.triggers = Triggers::default();
            }
            self.config = config;
            self.admission.reset_spacing();
            self.replan_by(now);
        }
        if self.history.update_brokers(&image, now) && !mutation!(KeepPlanAfterBrokerChange) {
            self.replan_by(now + self.config.short_interval());
        }
        if image.offset != self.image.offset {
            self.next_plan = self.next_plan.min(self.regular_plan);
        }
        let before = std::mem::take(&mut self.marks);
        let mut running = Vec::new();
        for (id, mark) in marks(&image) {
            match mark.state {
                MarkState::Queued => self.marks.queued.push((id, mark)),
                MarkState::Overridden => {
                    let since = before.overridden.get(&id).map_or(now, |(_, since)| *since);
                    self.marks.overridden.insert(id, (mark, since));
                }
                _ if image.partition(id).is_some_and(|partition| mark.is_running(partition)) => {
                    running.push((id, mark))
                }
                _ => self.marks.ended.push((id, mark)),
            }
        }
        self.marks.queued.sort_by_key(|(_, mark)| mark.reason);
        if before.queued.is_empty() && !self.marks.queued.is_empty() {
            self.replan_by(now);
        }
        self.copies.follow(&image, running, now);
        self.image = image;
    }

    fn replan_by(&mut self, at: Duration) {
        self.pending_plan.is_current = false;
        self.next_plan = self.next_plan.min(at);
    }

    fn is_inactive(&self) -> bool {
        self.config.mode == Mode::Off && self.copies.len() == 0 && self.marks.queued.is_empty()
    }

    /// When the next step is due, if the image does not change before.
    pub fn wake_at(&self) -> Option<Duration> {
        let poll = (self.copies.len() > 0).then_some(self.next_poll);
        [Some(self.next_plan), poll, self.next_start].into_iter().flatten().min().filter(|_| !self.is_inactive())
    }

    pub fn due_polls(&self, now: Duration) -> Option<Polls> {
        if now >= self.next_plan && !self.is_inactive() {
            return Some(self.polls(true));
        }
        (now >= self.next_poll && self.copies.len() > 0).then(|| self.polls(false))
    }

    pub fn polls(&self, is_full: bool) -> Polls {
        let involved = self.copies.polls(&self.load, &self.config);
        let by_broker = self.image.cluster.brokers().filter(|broker| is_up(broker)).filter_map(|broker| {
            let poll = involved.get(&broker.id()).copied().or(is_full.then(Poll::default))?;
            Some((broker.id(), Poll { with_partitions: is_full, ..poll }))
        });
        Polls { by_broker: by_broker.collect(), is_full }
    }

    /// Takes the reports that have arrived for `polls`, and plans if that is due.
    pub fn record(&mut self, polls: &Polls, reports: BTreeMap<NodeId, Report>, now: Duration) {
        self.copies.record(&reports, now);
        self.next_poll = now + self.config.short_interval();
        if polls.is_full {
            self.load.update(&self.image, &reports, self.config.load_window);
            drop(reports);
            if now >= self.next_plan && !self.is_inactive() {
                self.replan(now);
            }
        }
    }

    fn replan(&mut self, now: Duration) {
        let mode = self.config.mode;
        self.history.update_partitions(&self.image, &self.config, now);
        // The planner does not see queued moves, and would balance the same load twice.
        let balances = matches!(mode, Mode::Advise | Mode::Full) && self.marks.queued.is_empty();
        let last_goal = if balances { Goal::Counts } else { Goal::Disk };
        let conditions = self.conditions(now);
        let mut plan = self.plan(&conditions, last_goal, Some(&self.triggers), &WhatIf::default());
        self.triggers.observe(&plan, &self.config.planner, now);
        self.regular_plan = now + self.config.interval;
        self.next_plan = now + self.config.interval * self.intervals_after(&plan, &conditions);
        if mode == Mode::Off {
            plan.obstacles.retain(is_outage);
        }
        for obstacle in plan.obstacles.iter().filter(|new| new.stalls() && !self.pending_plan.obstacles.contains(new)) {
            tracing::warn!("the balancer cannot reach a goal: {obstacle}");
        }
        let advised = if mode == Mode::Advise { plan.moves.len() } else { 0 };
        let mut moves = if matches!(mode, Mode::Heal | Mode::Full) { plan.moves } else { Vec::new() };
        let planned = moves.len();
        moves.retain(|planned| !self.is_overridden(planned));
        let overridden = planned - moves.len();
        self.pending_plan = PendingPlan {
            moves,
            obstacles: plan.obstacles,
            advised,
            overridden,
            is_current: true,
            is_over_budget: false,
        };
    }

    /// The number of intervals until the next plan. Planning visits every partition, so a large
    /// cluster plans less often while only its load can make a move necessary: no move is planned
    /// or running, no delay is counting down, and no disk nears its limit.
    fn intervals_after(&self, plan: &Plan, conditions: &Conditions) -> u32 {
        let used_max = f64::from(self.config.planner.disk_limit_percent) / 100.0 * DISK_NEAR_LIMIT;
        let has_room = |disk: &DiskLoad| disk.free_bytes as f64 >= disk.capacity_bytes as f64 * (1.0 - used_max);
        let is_settled = plan.moves.is_empty()
            && self.copies.len() == 0
            && self.triggers.is_empty()
            && self
                .image
                .cluster
                .brokers()
                .all(|broker| self.load.cluster.disks.get(&broker.id()).is_some_and(has_room))
            && *conditions == Conditions::default();
        let partitions = if is_settled { self.load.cluster.partitions.len() } else { 0 };
        (partitions / PARTITIONS_PER_INTERVAL).clamp(1, INTERVALS_MAX) as u32
    }

    fn is_overridden(&self, planned: &Move) -> bool {
        let Some((mark, _)) = self.marks.overridden.get(&planned.partition) else { return false };
        self.image.partition(planned.partition).is_some_and(|state| mark.blocks(planned.reason.goal().into(), state))
    }

    /// Plans for all goals, without waiting for an imbalance to last or for a cooldown to end.
    pub fn dry_run(&self, what_if: &WhatIf, now: Duration) -> Plan {
        let mut conditions = self.conditions(now);
        conditions.returned.clear();
        conditions.held.clear();
        let mut plan = self.plan(&conditions, Goal::Counts, None, what_if);
        plan.omitted_moves = plan.moves.len().saturating_sub(MOVES_MAX);
        plan.moves.truncate(MOVES_MAX);
        plan
    }

    fn conditions(&self, now: Duration) -> Conditions {
        let mut conditions = self.history.conditions(&self.config, now);
        conditions.held.extend(self.marks.overridden.keys().chain(self.marks.queued.iter().map(|(id, _)| id)));
        conditions.avoided.extend(self.copies.avoided());
        conditions
    }

    fn plan(&self, conditions: &Conditions, last_goal: Goal, triggers: Option<&Triggers>, what_if: &WhatIf) -> Plan {
        let settings = &self.config.planner;
        let load = &self.load.cluster;
        planner::plan(Input { image: &self.image, load, settings, conditions, last_goal, triggers, what_if })
    }

    /// What to submit now, in order. Pass each result to [`Self::acknowledge`].
    pub fn commands(&mut self, now: Duration) -> Vec<BalancerCommand> {
        let expired = self.marks.overridden.iter().filter(|(_, (_, since))| now >= *since + self.config.cooldown);
        let expired = expired.map(|(id, _)| (*id, MarkState::Overridden));
        let ended = self.marks.ended.iter().map(|(id, mark)| (*id, mark.state));
        let forgotten: Vec<_> = ended.chain(expired).take(MOVES_MAX).collect();
        let mut cancelled = self.copies.cancellations(&self.history, &self.load, &self.config, now);
        cancelled.truncate(MOVES_MAX);
        if !cancelled.is_empty() {
            self.replan_by(now + self.config.short_interval());
        }
        let (started, dequeued) = self.admit(now);
        let commands = [
            (!forgotten.is_empty()).then_some(BalancerCommand::Forget(forgotten)),
            (!cancelled.is_empty()).then_some(BalancerCommand::Cancel(cancelled)),
            (!started.is_empty()).then_some(BalancerCommand::Start(started)),
            (!dequeued.is_empty()).then_some(BalancerCommand::StartQueued(dequeued)),
        ];
        commands.into_iter().flatten().collect()
    }

    /// The planned and the queued moves that start now.
    fn admit(&mut self, now: Duration) -> (Vec<ProposedMove>, Vec<TopicIdPartition>) {
        self.next_start = None;
        if !self.pending_plan.is_current || self.pending_plan.obstacles.iter().any(is_outage) {
            return (Vec::new(), Vec::new());
        }
        let mut pass = self.admission.pass(&self.copies, &self.config, now);
        let started = self.pending_plan.moves.extract_if(.., |planned| {
            let is_budgeted = !MoveReason::from(planned.reason.goal()).is_healing();
            pass.admit(&Candidate { from: &planned.from, to: &planned.to, bytes: planned.bytes, is_budgeted })
        });
        let started = started.map(|Move { partition, partition_epoch, to, reason, .. }| ProposedMove {
            partition,
            partition_epoch,
            target: to,
            reason: reason.goal().into(),
        });
        let started = started.collect();
        let dequeued = self.marks.queued.iter().filter(|(id, mark)| {
            let bytes = self.load.of(*id).size_bytes;
            pass.admit(&Candidate { from: &mark.from, to: &mark.to, bytes, is_budgeted: false })
        });
        let dequeued = dequeued.map(|(id, _)| *id).collect();
        self.next_start = pass.retry_at;
        self.pending_plan.is_over_budget = pass.is_over_budget;
        (started, dequeued)
    }

    /// Counts and logs the result of a command. Call it before the next [`Self::observe`].
    pub fn acknowledge(&mut self, command: &BalancerCommand, response: &BalancerResponse) {
        let results = if let BalancerResponse::Results(results) = response { results.as_slice() } else { &[] };
        match command {
            BalancerCommand::Start(moves) => {
                for (started, _) in moves.iter().zip(results).filter(|(_, result)| result.is_ok()) {
                    self.count_start(started.partition, &started.target, started.reason);
                }
            }
            BalancerCommand::StartQueued(ids) => {
                let mut queued: BTreeMap<_, _> = self.marks.queued.drain(..).collect();
                for (id, result) in ids.iter().zip(results) {
                    match (result, queued.remove(id)) {
                        (Ok(()), Some(mark)) => self.count_start(*id, &mark.to, mark.reason),
                        (Err(error), _) => tracing::warn!("skipping a move of the applied plan: {error}"),
                        (Ok(()), None) => {}
                    }
                }
                self.marks.queued.extend(queued);
            }
            BalancerCommand::Cancel(_) => {
                let cancelled = results.iter().filter(|result| result.is_ok()).count();
                metrics::counter!("rookery_balancer_cancelled_moves_total").increment(cancelled as u64);
            }
            BalancerCommand::Forget(_) => {
                for (id, mark) in std::mem::take(&mut self.marks.ended).into_iter().take(MOVES_MAX) {
                    if self.image.partition(id).is_some_and(|partition| partition.replicas == mark.to) {
                        let copies = receivers(&mark.from, &mark.to).count() as u64;
                        self.count_completion(self.load.of(id).size_bytes.saturating_mul(copies));
                    }
                }
            }
            _ => {}
        }
    }

    fn count_start(&mut self, id: TopicIdPartition, to: &[NodeId], reason: MoveReason) {
        tracing::debug!(partition = %id, ?to, reason = reason.name(), "the balancer started a reassignment");
        metrics::counter!("rookery_balancer_started_moves_total", "reason" => reason.name()).increment(1);
        if self.image.partition(id).is_some_and(|before| receivers(&before.replicas, to).next().is_none()) {
            self.count_completion(0);
        }
    }

    fn count_completion(&mut self, bytes: u64) {
        self.completed += 1;
        self.copied_bytes = self.copied_bytes.saturating_add(bytes);
        metrics::counter!("rookery_balancer_completed_moves_total").increment(1);
        metrics::counter!("rookery_balancer_copied_bytes_total").increment(bytes);
    }

    pub fn status(&self, controller: NodeId, now: Duration) -> Status {
        let pending = self.pending_plan.moves.len() + self.marks.queued.len();
        let (state, reason) = self.state(pending, now);
        Status {
            controller,
            mode: self.config.mode,
            state,
            reason,
            moves: self.copies.describe(&self.image, &self.load),
            running: self.copies.len(),
            pending,
            advised: self.pending_plan.advised,
            problems: if self.is_inactive() { Vec::new() } else { self.pending_plan.obstacles.clone() },
            bytes_per_second: self.copies.lowest_rate(&self.config),
            completed: self.completed,
            copied_bytes: self.copied_bytes,
        }
    }

    fn state(&self, pending: usize, now: Duration) -> (State, String) {
        let PendingPlan { obstacles, advised, overridden, is_current, is_over_budget, .. } = &self.pending_plan;
        // A move that has ended is not in the totals until its mark is removed.
        let running = self.copies.len() + self.marks.ended.len();
        let heals = matches!(self.config.mode, Mode::Heal | Mode::Full);
        let stall = obstacles.iter().find(|obstacle| obstacle.stalls());
        if running > 0 || (pending > 0 && !is_over_budget && !obstacles.iter().any(is_outage)) {
            let is_slowed = self.copies.lowest_rate(&self.config) < self.config.planner.bytes_per_second;
            let pace = if is_slowed { "; slowed down to protect producers" } else { "" };
            (State::Moving, format!("reassignments: {running} running, {pending} waiting{pace}"))
        } else if self.is_inactive() {
            (State::Idle, "balancer.mode is off".to_owned())
        } else if let Some(broker) = stall.filter(|stall| !is_outage(stall)).and(self.copies.avoided().next()) {
            (State::Stalled, format!("a copy to broker {broker} made no progress: check its disk and network"))
        } else if let Some(obstacle) = stall {
            (State::Stalled, obstacle.to_string())
        } else if *is_over_budget {
            (State::Stalled, format!("balancer.bytes.per.hour is used up; reassignments waiting: {pending}"))
        } else if *overridden > 0 {
            (State::Stalled, "an operator overrode a needed move; it resumes after balancer.cooldown.ms".to_owned())
        } else if let Some((wait, broker)) = self.history.next_replacement(&self.config, now).filter(|_| heals) {
            (State::Idle, format!("broker {broker} is down; its replicas are rebuilt in about {} s", wait.as_secs()))
        } else if !is_current {
            (State::Idle, "measuring the load".to_owned())
        } else if *advised > 0 {
            (State::Idle, format!("balancer.mode is advise; reassignments advised: {advised}"))
        } else {
            (State::Idle, obstacles.first().map_or_else(|| "no move is needed".to_owned(), Obstacle::to_string))
        }
    }
}

fn is_outage(obstacle: &Obstacle) -> bool {
    matches!(obstacle, Obstacle::TooManyDown { .. })
}
