//! The planner's load balancing (goals 4 to 6): evens out each [`Metric`] in turn, in *steps* that
//! each move one replica or one leadership.
//!
//! Load only flows from a broker above its fair share to a broker below it, and one of the two must
//! have an imbalance that is *due*: it has lasted long enough, or this plan has caused it. A pass
//! visits each replica at most once and tries a bounded number of receivers for it.

use super::model::{Model, Step};
use super::ranking::Ranking;
use super::shares::Shares;
use super::triggers::{Imbalance, Imbalances, Side};
use super::{Metric, Obstacle, Pause, Reason, Usage};
use rookery_base::mutation::mutation;
use std::collections::{BTreeSet, BinaryHeap};

/// A step for one metric can enable a step for another, so all metrics are repeated.
const ROUNDS_MAX: usize = 6;
/// The receivers that are tried for one replica.
const CANDIDATES: usize = 12;
const CANDIDATES_PER_RACK: usize = 6;
/// A receiver that earlier goals rule out this often in a row yields its place to the next.
const REFUSALS_MAX: usize = 64;
/// A copy of x % of a broker's data must shift at least x / 10 % of its load.
const COPY_COST: f64 = 0.1;
/// A replica below this fraction of its broker's mean replica is not worth a move.
const WEIGHT_MIN: f64 = 0.05;

pub(super) fn run(model: &mut Model<'_>, obstacles: &mut Vec<Obstacle>) -> Imbalances {
    if let Some(pause) = pause(model) {
        obstacles.push(pause);
        return Imbalances::default();
    }
    let last_goal = model.input.last_goal;
    let metrics = || Metric::ALL.into_iter().filter(move |metric| metric.goal() <= last_goal);
    let mut balance = Balance::new(model);
    for _ in 0..ROUNDS_MAX {
        let steps = balance.model.step_count();
        metrics().for_each(|metric| balance.even_out(metric));
        if balance.model.step_count() == steps {
            break;
        }
    }
    obstacles.extend(metrics().filter_map(|metric| balance.obstacle(metric)));
    balance.imbalances
}

/// The broker whose state pauses load balancing, if there is one.
fn pause(model: &Model<'_>) -> Option<Obstacle> {
    let conditions = model.input.conditions;
    let pauses = model.brokers.iter().flat_map(|broker| {
        let states = [
            (conditions.maintenance.contains(&broker.id), Pause::Maintenance),
            (broker.is_missed(), Pause::Down),
            (conditions.returned.contains(&broker.id), Pause::Returned),
            (broker.is_up && broker.disk.is_none(), Pause::NoReport),
        ];
        states.into_iter().find_map(|(applies, pause)| applies.then_some((pause, broker.id)))
    });
    pauses.min().map(|(pause, broker)| Obstacle::Paused(broker, pause))
}

struct Balance<'m, 'a> {
    model: &'m mut Model<'a>,
    shares: Shares,
    /// Whether the cluster has so little traffic that only new brokers are filled.
    is_idle: bool,
    /// For each broker, whether it had less than half its share of replicas before the plan.
    is_new: Vec<bool>,
    imbalances: Imbalances,
    /// The imbalances to reduce until they are within the tolerance.
    due: BTreeSet<Imbalance>,
    /// Those of them that get no step in this plan.
    deferred: BTreeSet<Imbalance>,
}

#[derive(Clone, Copy)]
struct Pass {
    metric: Metric,
    /// Whether the pass relieves brokers above their share, or fills brokers below it.
    side: Side,
    /// Whether replicas move, or only leadership.
    copies: bool,
    /// Whether a broker may end outside its tolerance on the other side.
    overshoots: bool,
}

/// The brokers that receive in one pass.
struct Receivers {
    ranking: Ranking,
    refusals: Vec<usize>,
}

impl<'m, 'a> Balance<'m, 'a> {
    fn new(model: &'m mut Model<'a>) -> Self {
        let shares = Shares::new(model);
        let traffic: f64 = model.brokers.iter().map(|broker| broker.usage[Metric::LeaderTraffic] as f64).sum();
        let is_idle = traffic < model.input.settings.traffic_floor.max(1) as f64 && !mutation!(BalanceIdleCluster);
        let is_new = |broker: usize| {
            (model.brokers[broker].usage[Metric::Replicas] as f64) < shares.of(broker, Metric::Replicas).fair / 2.0
        };
        let is_new = (0..model.brokers.len()).map(is_new).collect();
        let mut this = Self {
            model,
            shares,
            is_idle,
            is_new,
            imbalances: Imbalances::default(),
            due: BTreeSet::new(),
            deferred: BTreeSet::new(),
        };
        for broker in this.model.receivers() {
            for metric in Metric::ALL {
                let imbalance = this.imbalance(broker, metric);
                let is_found = this.is_beyond_start(broker, metric);
                let is_due = this.model.input.triggers.map_or(is_found, |triggers| triggers.is_due(imbalance));
                this.imbalances.found.extend(is_found.then_some(imbalance));
                if is_due && (!is_idle || imbalance.side == Side::Below) {
                    this.due.insert(imbalance);
                }
            }
        }
        if let Some(triggers) = this.model.input.triggers {
            this.deferred = triggers.deferred(&this.imbalances.found);
        }
        this
    }

    fn excess(&self, broker: usize, metric: Metric) -> f64 {
        self.model.brokers[broker].usage[metric] as f64 - self.shares.of(broker, metric).fair
    }

    fn imbalance(&self, broker: usize, metric: Metric) -> Imbalance {
        let side = if self.excess(broker, metric) > 0.0 { Side::Above } else { Side::Below };
        Imbalance { broker: self.model.brokers[broker].id, metric, side }
    }

    /// Whether the broker is far enough from its fair share for balancing to start.
    fn is_beyond_start(&self, broker: usize, metric: Metric) -> bool {
        let excess = self.excess(broker, metric);
        excess.abs() > self.shares.of(broker, metric).start && (!self.is_idle || (self.is_new[broker] && excess < 0.0))
    }

    fn needs_steps(&self, broker: usize, metric: Metric) -> bool {
        let imbalance = self.imbalance(broker, metric);
        self.excess(broker, metric).abs() > self.shares.of(broker, metric).tolerance()
            && self.due.contains(&imbalance)
            && !self.deferred.contains(&imbalance)
    }

    fn even_out(&mut self, metric: Metric) {
        // An imbalance that this plan has caused is no load spike, so it need not wait.
        for broker in self.model.receivers() {
            let imbalance = self.imbalance(broker, metric);
            if self.is_beyond_start(broker, metric) && !self.imbalances.found.contains(&imbalance) {
                self.due.insert(imbalance);
            }
        }
        if !self.model.receivers().any(|broker| self.needs_steps(broker, metric)) {
            return;
        }
        let movable = self.movable(metric);
        // The values of `Pass::copies` to try. Moving only leadership is cheaper, so it is first.
        let kinds: &[bool] = match metric {
            Metric::LeaderTraffic => &[false, true],
            Metric::Leaders => &[false],
            _ => &[true],
        };
        for &copies in kinds {
            for overshoots in [false, true] {
                for side in [Side::Above, Side::Below] {
                    self.pass(Pass { metric, side, copies, overshoots }, &movable);
                }
            }
        }
    }

    /// For each broker above its share, the partitions that it may give away: the heaviest first,
    /// and among equals the smallest.
    ///
    /// If a later metric is uneven too, all but the heaviest come in a scattered order. A typical
    /// sample evens out every metric at once, whereas a broker that is filled with only heavy
    /// partitions has no tolerance left for the light ones.
    fn movable(&self, metric: Metric) -> Vec<Vec<usize>> {
        let model = &*self.model;
        let is_uneven = |later| later > metric && model.receivers().any(|broker| self.is_beyond_start(broker, later));
        let samples = metric < Metric::Replicas && Metric::ALL.into_iter().any(is_uneven);
        let mut lists = vec![Vec::new(); model.brokers.len()];
        for (index, partition) in model.partitions.iter().enumerate() {
            if !partition.is_settled {
                continue;
            }
            // Scatters ties, or a new broker would get all partitions of the first topic.
            let scatter = (index as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15);
            for (slot, &broker) in model.replicas(index).iter().enumerate() {
                let usage = &model.brokers[broker].usage;
                let weight = partition.replica(slot == 0)[metric];
                let is_heavy = weight as f64 * usage[Metric::Replicas] as f64 > WEIGHT_MIN * usage[metric] as f64;
                if is_heavy && self.excess(broker, metric) > 0.0 {
                    let is_sampled = samples && weight as f64 <= self.shares.of(broker, metric).tolerance();
                    let priority = if is_sampled { (0, 0) } else { (-weight, partition.size) };
                    lists[broker].push((priority, scatter, index));
                }
            }
        }
        lists.iter_mut().for_each(|list| list.sort_unstable());
        lists.into_iter().map(|list| list.into_iter().map(|(.., index)| index).collect()).collect()
    }

    /// The excess of a broker that takes part in the pass on this `side` of its share.
    fn rank(&self, pass: Pass, broker: usize, side: Side) -> Option<i64> {
        let takes_part = self.imbalance(broker, pass.metric).side == side
            && (side != pass.side || self.needs_steps(broker, pass.metric));
        takes_part.then(|| self.excess(broker, pass.metric).floor() as i64)
    }

    fn pass(&mut self, pass: Pass, movable: &[Vec<usize>]) {
        let mut receivers = Receivers {
            ranking: Ranking::new(self.model, |broker| self.rank(pass, broker, Side::Below)),
            refusals: vec![0; movable.len()],
        };
        let mut sources: BinaryHeap<(i64, usize)> =
            self.model.receivers().filter_map(|from| Some((self.rank(pass, from, Side::Above)?, from))).collect();
        let mut untried: Vec<_> = movable.iter().map(|partitions| partitions.iter()).collect();
        while receivers.ranking.len() > 0
            && let Some((_, from)) = sources.pop()
        {
            let found = untried[from].find_map(|partition| self.find_step(pass, from, *partition, &mut receivers));
            let Some(step) = found else { continue };
            let imbalance = self.imbalance(if pass.side == Side::Above { from } else { step.to }, pass.metric);
            let reason = if pass.side == Side::Above { Reason::Above } else { Reason::Below };
            self.imbalances.pursued.insert(imbalance);
            self.model.apply(step, reason(imbalance.broker, pass.metric));
            receivers.refusals[step.to] = 0;
            receivers.ranking.set(step.to, self.rank(pass, step.to, Side::Below));
            sources.extend(self.rank(pass, from, Side::Above).map(|excess| (excess, from)));
        }
    }

    fn find_step(&self, pass: Pass, from: usize, index: usize, receivers: &mut Receivers) -> Option<Step> {
        let model = &*self.model;
        let Receivers { ranking, refusals } = receivers;
        let partition = &model.partitions[index];
        let replicas = model.replicas(index);
        let slot = model.slot_of(index, from).filter(|slot| pass.copies || *slot == 0)?;
        let shift = if pass.copies { partition.replica(slot == 0) } else { partition.leadership() };
        if !self.keeps_earlier_metrics(pass.metric, from, shift, -1.0) {
            return None;
        }
        let step = |to| Step { partition: index, slot, to };
        let improves = |to: &usize| self.improves(pass, from, *to, shift);
        let keeps_metrics = |to: &usize| self.keeps_earlier_metrics(pass.metric, *to, shift, 1.0);
        if !pass.copies {
            let followers = replicas.iter().copied().filter(|to| ranking.load_of(*to).is_some());
            return followers.filter(improves).filter(keeps_metrics).min_by_key(|to| ranking.load_of(*to)).map(step);
        }
        let crowding = model.crowding(index, slot);
        let mut exhausted = None;
        let candidates =
            ranking.candidates(CANDIDATES_PER_RACK, |rack| model.neighbours(index, slot, rack) <= crowding);
        for to in candidates.take(CANDIDATES).filter(|to| !replicas.contains(to)).filter(improves) {
            let has_space = model.brokers[to].has_space(partition.size, model.disk_target_percent());
            if has_space == Some(true) && keeps_metrics(&to) {
                return Some(step(to));
            }
            refusals[to] += 1;
            exhausted = exhausted.or((refusals[to] >= REFUSALS_MAX).then_some(to));
        }
        if let Some(broker) = exhausted.filter(|_| ranking.len() > CANDIDATES_PER_RACK) {
            ranking.set(broker, None);
        }
        None
    }

    /// Whether shifting this load lowers the pass's cost by enough.
    fn improves(&self, pass: Pass, from: usize, to: usize, shift: Usage) -> bool {
        let metric = pass.metric;
        let weight = shift[metric] as f64;
        let source = self.shares.of(from, metric);
        let target = self.shares.of(to, metric);
        let source_after = self.excess(from, metric) - weight;
        let target_after = self.excess(to, metric) + weight;
        if !pass.overshoots && (source_after < -source.tolerance() || target_after > target.tolerance()) {
            return false;
        }
        // How far the receiver stays below where the source was. Near zero, they only trade places.
        let lead = self.excess(from, metric) - target_after;
        // Few heavy partitions are noisier than many light ones, so the margin grows with weight.
        let start = source.start.min(target.start);
        let margin = (weight / 2.0).min(start * 2.0).max(start / 4.0);
        let copied = shift[Metric::StoredBytes] as f64 / self.shares.of(from, Metric::StoredBytes).start;
        let is_worthwhile = lead >= margin && weight.min(lead) / source.start >= COPY_COST * copied;
        (is_worthwhile || mutation!(BalanceWithoutMargin))
            && self.cost_change(from, metric, -weight) + self.cost_change(to, metric, weight) < 0.0
    }

    /// Whether adding (`sign` 1) or removing (-1) `shift` worsens no metric that outranks `metric`.
    fn keeps_earlier_metrics(&self, metric: Metric, broker: usize, shift: Usage, sign: f64) -> bool {
        let mut earlier = Metric::ALL.into_iter().take_while(|earlier| *earlier < metric);
        earlier.all(|earlier| self.cost_change(broker, earlier, sign * shift[earlier] as f64) <= 0.0)
            || mutation!(BalanceBreaksEarlierGoal)
    }

    fn cost_change(&self, broker: usize, metric: Metric, change: f64) -> f64 {
        let share = self.shares.of(broker, metric);
        let value = self.model.brokers[broker].usage[metric] as f64;
        share.cost(value + change) - share.cost(value)
    }

    /// Why the metric is still uneven after the plan, if it is.
    fn obstacle(&self, metric: Metric) -> Option<Obstacle> {
        let mut uneven = self.model.receivers().filter(|broker| self.is_beyond_start(*broker, metric)).peekable();
        let share = self.shares.of(*uneven.peek()?, metric);
        if !uneven.any(|broker| self.due.contains(&self.imbalance(broker, metric))) {
            return Some(Obstacle::Waiting(metric));
        }
        if metric == Metric::LeaderTraffic
            && let Some(hot) =
                self.model.partitions.iter().find(|p| p.leadership()[metric] as f64 > share.fair + share.start)
        {
            return Some(Obstacle::HotPartition(hot.name()));
        }
        Some(Obstacle::Uneven(metric))
    }
}
