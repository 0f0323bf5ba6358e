//! A seeded simulation of one group whose members use both protocols.
//!
//! Members join, leave, crash, hang and change their subscriptions. Responses are lost, commits and
//! background work are delayed, topics change, and the coordinator fails over to a log that lacks
//! its uncommitted tail or has its keys shuffled. The requests of one member are never reordered:
//! the protocol cannot detect that within an epoch.
//!
//! | invariant | meaning |
//! |---|---|
//! | `single_owner` | no two running clients use one partition |
//! | `not_fenced` | a responsive client of the consumer protocol is never fenced |
//! | `commit` | an old epoch may commit the partitions held since then, and no others |
//! | `epochs` | member epoch ≤ assignment epoch ≤ group epoch |
//! | `restored` | a load restores the group, in any key order |
//! | `liveness` | without faults, the running clients come to use all subscribed partitions |

mod client;
mod control;

pub(crate) use control::simulate_control;

use super::fixture::{Fixture, GROUP};
use super::group::ConsumerGroup;
use super::member::Partitions;
use client::{Client, Protocol};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_testing::invariants::Violation;
use rookery_testing::{every_seed, seeds};
use std::time::Duration;

const STEP: Duration = Duration::from_millis(100);
const FAULTY_STEPS: usize = 500;
const QUIET_STEPS_MAX: usize = 1000;
const CLIENTS: usize = 4;

/// What a run exercised.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    upgrades: usize,
    downgrades: usize,
    shuffles: usize,
    commits_of_old_epochs: usize,
}

struct World {
    fixture: Fixture,
    random: StdRng,
    clients: [Option<Client>; CLIENTS],
    /// The probability that a new client uses the consumer protocol.
    consumer_share: f64,
    seen: Seen,
}

fn ensure(holds: bool, invariant: &'static str, what: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::new(invariant, what())) }
}

pub(crate) fn simulate_consumers(seed: u64) -> Result<Seen, Violation> {
    let mut world = World::new(seed);
    for step in 0..FAULTY_STEPS {
        if step % 125 == 0 {
            world.consumer_share = [0.0, 0.0, 0.5, 1.0][world.random.random_range(0..4)];
        }
        world.disturb()?;
        let bench = &mut world.fixture.bench;
        bench.event_loop.set_read_only(bench.now, seed % 4 == 3 && (300..420).contains(&step));
        world.step(0.15)?;
    }
    world.fixture.bench.effects_held = false;
    world.fixture.bench.release();
    world.converge()?;
    // With no other change, only the metadata hash can start this rebalance.
    world.fixture.grow("b", 4);
    world.converge()?;
    Ok(world.seen)
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let mut fixture = Fixture::new(&[
            ("group.consumer.session.timeout.ms", "10000"),
            ("group.consumer.assignors", if random.random_bool(0.7) { "uniform" } else { "range" }),
            // Above one second, even a small group is assigned in the background.
            ("group.consumer.assignment.interval.ms", if random.random_bool(0.6) { "1000" } else { "1001" }),
        ]);
        fixture.grow("b", 3);
        Self { fixture, random, clients: Default::default(), consumer_share: 0.0, seen: Seen::default() }
    }

    fn group(&self) -> Option<&ConsumerGroup> {
        self.fixture.bench.event_loop.shard().modern(GROUP).ok()
    }

    /// Injects this step's random faults and changes.
    fn disturb(&mut self) -> Result<(), Violation> {
        let Self { fixture, random, .. } = self;
        fixture.bench.held = random.random_bool(if fixture.bench.held { 0.75 } else { 0.1 });
        fixture.bench.effects_held = random.random_bool(0.7);
        let slot = random.random_range(0..CLIENTS);
        match (random.random_range(0..300), &mut self.clients[slot]) {
            (0..40, place @ None) => {
                let classic = if random.random_bool(0.7) { Protocol::Cooperative } else { Protocol::Eager };
                let protocol = if random.random_bool(self.consumer_share) { Protocol::Consumer } else { classic };
                *place = Some(Client::new(slot, protocol, random));
            }
            (0..14, place) => place.take().unwrap().leave(fixture),
            (14..16, crashed) => *crashed = None,
            (16..18, Some(client)) => client.hang(),
            (18..26, Some(client)) => client.resubscribe(random),
            (40..42, _) => fixture.grow("a", fixture.partitions(&["a"]).len() + 1),
            (42..45, _) if fixture.partitions(&["c"]).is_empty() => fixture.grow("c", 2),
            (42..45, _) => fixture.delete_topic("c"),
            (45..60, _) if fixture.bench.held => fixture.bench.fail_over(random.random_bool(0.8)),
            (60..64, _) => return self.reload_shuffled(),
            _ => {}
        }
        Ok(())
    }

    /// Reloads from the last two records of each key, with the keys in random order.
    fn reload_shuffled(&mut self) -> Result<(), Violation> {
        self.fixture.bench.release();
        let before = self.fixture.describe();
        // For a pause or an offset move, a new coordinator revokes the partitions again, in a new
        // epoch.
        let is_controlled = self.fixture.bench.event_loop.shard().controls.contains(GROUP);
        if !self.fixture.bench.fail_over_shuffled(&mut self.random) {
            return Ok(());
        }
        self.seen.shuffles += 1;
        let after = self.fixture.describe();
        ensure(before == after || is_controlled, "restored", || format!("{before:?} became {after:?}"))
    }

    /// The number of members of the classic and of the consumer group; at least one is 0.
    fn sizes(&self) -> (usize, usize) {
        let classic = self.fixture.bench.event_loop.shard().groups.get(GROUP).map_or(0, |group| group.size());
        (classic, self.group().map_or(0, |group| group.roster.members().len()))
    }

    fn step(&mut self, loss: f64) -> Result<(), Violation> {
        for slot in 0..CLIENTS {
            let before = self.sizes();
            let Some(client) = self.clients[slot].as_mut().filter(|_| self.random.random_bool(0.7)) else { continue };
            client.act(&mut self.fixture, &mut self.random, loss)?;
            match (before, self.sizes()) {
                ((1.., _), (_, 1..)) => self.seen.upgrades += 1,
                ((_, 1..), (1.., _)) => self.seen.downgrades += 1,
                _ => {}
            }
            self.check_owners()?;
        }
        self.fixture.bench.pass(STEP);
        self.check_epochs()?;
        if self.random.random_bool(0.1) {
            self.fixture.bench.check_counts();
            self.check_commits()?;
        }
        Ok(())
    }

    fn running(&self) -> impl Iterator<Item = &Client> {
        self.clients.iter().flatten().filter(|client| !client.is_hung)
    }

    /// The partitions that the running clients own.
    fn used(&self) -> Partitions {
        self.running().flat_map(|client| client.owned.keys().copied()).collect()
    }

    fn check_owners(&self) -> Result<(), Violation> {
        let claims: usize = self.running().map(|client| client.owned.len()).sum();
        ensure(claims == self.used().len(), "single_owner", || format!("{:?} in {:?}", self.clients, self.group()))
    }

    fn check_epochs(&self) -> Result<(), Violation> {
        let Some(group) = self.group() else { return Ok(()) };
        let mut members = group.roster.members().values();
        let is_ordered = members.all(|member| member.current.epoch <= group.assignment_epoch);
        ensure(is_ordered && group.assignment_epoch <= group.epoch, "epochs", || format!("{group:?}"))
    }

    fn check_commits(&mut self) -> Result<(), Violation> {
        let mut old_epochs = 0;
        for client in self.running().filter(|client| client.protocol == Protocol::Consumer && client.epoch > 0) {
            for partition in self.used() {
                let since = client.owned.get(&partition).copied();
                let epoch = since.unwrap_or(client.epoch - 1);
                let result = self.fixture.may_commit(&client.id, epoch, partition);
                let what = || format!("{partition} in epoch {epoch}: {result:?} for {client:?}");
                ensure(result.is_ok() == since.is_some(), "commit", what)?;
                old_epochs += usize::from(result.is_ok() && epoch < client.epoch);
            }
        }
        self.seen.commits_of_old_epochs += old_epochs;
        Ok(())
    }

    fn converge(&mut self) -> Result<(), Violation> {
        for step in 0..QUIET_STEPS_MAX {
            if self.is_settled() {
                return Ok(());
            }
            if step % 50 == 49 {
                self.clients.iter_mut().flatten().for_each(Client::rejoin_if_leader);
            }
            self.step(0.0)?;
        }
        Err(Violation::new("liveness", format!("{:?} in {:?}", self.clients, self.group())))
    }

    fn is_settled(&self) -> bool {
        let clients = || self.clients.iter().flatten();
        let subscription = |client: &Client| self.fixture.partitions(&client.subscribed());
        let is_done =
            |client: &Client| client.owned() == client.assigned && client.assigned.is_subset(&subscription(client));
        let count = clients().count();
        let uses_consumer_protocol = clients().any(|client| client.protocol == Protocol::Consumer);
        self.sizes() == (if uses_consumer_protocol { (0, count) } else { (count, 0) })
            && self.group().is_none_or(ConsumerGroup::is_stable)
            && clients().all(is_done)
            && clients().flat_map(Client::owned).collect::<Partitions>() == clients().flat_map(subscription).collect()
    }
}

#[test]
fn a_partition_has_one_owner_and_the_group_converges() {
    let runs = every_seed(seeds(40, 4), simulate_consumers);
    let total = |count: fn(&Seen) -> usize| runs.iter().map(count).sum::<usize>();
    let totals = [
        total(|seen| seen.upgrades),
        total(|seen| seen.downgrades),
        total(|seen| seen.shuffles),
        total(|seen| seen.commits_of_old_epochs),
    ];
    assert!(totals.iter().all(|total| *total >= runs.len() / 8), "the runs exercised too little: {totals:?}");
}
