//! A seeded simulation of one streams group.
//!
//! Members join, leave, crash and return as static members. Responses are delayed or lost, commits
//! and the assignor stall, topics and configs change, and the coordinator fails over to a log that
//! lost its uncommitted end or has its keys shuffled. The checks use the clients' view:
//!
//! | invariant | holds |
//! |---|---|
//! | `single_owner`, `one_copy_per_process`, `epoch_order`, `commit_fencing` | after every step |
//! | `not_fenced`, `current_assignment`, `current_endpoints` | for every response |
//! | `same_after_load` | after a failover with shuffled keys |
//! | `complete_target` | whenever a target is stored |
//! | `convergence` | once the faults stop |

use super::*;
use crate::{Access, CoordinatorError};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rookery_testing::invariants::Violation;
use rookery_testing::{every_seed, seeds};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::oneshot;

/// All steps together are shorter than the rebalance timeout.
const STEPS: usize = 400;
const STEP: Duration = Duration::from_millis(50);
/// A client retries after this time, which keeps it within the session timeout of 2 s.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(1500);
const PROCESSES: usize = 3;
const THREADS_MAX: usize = 6;

/// A response, and what its member must know after it.
struct Reply {
    outcome: HeartbeatOutcome,
    assigned: Tasks,
    endpoints: Vec<wire::EndpointToPartitions>,
}

type PendingReply = oneshot::Receiver<Result<Result<Reply, GroupError>, CoordinatorError>>;

struct Thread {
    client: Client,
    pending: Option<PendingReply>,
    sent_at: Duration,
}

struct Simulation {
    fixture: Fixture,
    random: StdRng,
    threads: Vec<Thread>,
    /// The number of threads started so far, which gives each its member id.
    started: usize,
    /// The member that ran each task last, and its epoch at that time.
    owners: BTreeMap<TaskId, (String, i32)>,
    /// The same for earlier owners, whose commits may still be in flight.
    former_owners: BTreeMap<(TaskId, String), i32>,
    input_partitions: i32,
    standbys: usize,
}

fn ensure(holds: bool, invariant: &'static str, detail: impl std::fmt::Debug) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::new(invariant, format!("{detail:?}"))) }
}

/// Returns how many pairs of a task and a former owner the run produced.
pub(crate) fn simulate(seed: u64) -> Result<usize, Violation> {
    let mut simulation = Simulation {
        fixture: Fixture::new(&[
            ("session.timeout.ms", "2000"),
            ("initial.rebalance.delay.ms", "100"),
            ("assignment.interval.ms", "200"),
            ("num.standby.replicas", "1"),
        ]),
        random: StdRng::seed_from_u64(seed),
        threads: Vec::new(),
        started: 0,
        owners: BTreeMap::new(),
        former_owners: BTreeMap::new(),
        input_partitions: 2,
        standbys: 1,
    };
    (0..3).for_each(|_| simulation.start_thread(None));
    for step in 0..STEPS {
        // The coordinator waits only a few seconds for a member to start its tasks.
        if step % 20 == 0 {
            simulation.threads.iter_mut().for_each(|thread| thread.client.starting.clear());
        }
        simulation.step()?;
        simulation.check()?;
    }
    simulation.converge()?;
    Ok(simulation.former_owners.len())
}

impl Simulation {
    fn step(&mut self) -> Result<(), Violation> {
        self.fixture.bench.pass(STEP);
        let index = self.random.random_range(0..self.threads.len());
        match self.random.random_range(0..200) {
            0..6 if self.threads.len() < THREADS_MAX => self.start_thread(None),
            6..12 if self.threads.len() > 1 => self.stop_thread(index),
            // The member drops its tasks, and rejoins.
            12 => {
                let client = &mut self.threads[index].client;
                *client = Client { epoch: 0, assigned: Tasks::new(), owned: Tasks::new(), ..client.clone() };
                self.retry(index);
            }
            13..15 => self.resize_input(),
            15 => {
                self.standbys = self.random.random_range(0..=2);
                self.fixture.set_group_config("num.standby.replicas", self.standbys);
            }
            16 => self.fixture.delete_topic("app-changelog"),
            17..21 => self.fail_over()?,
            21..45 => {
                self.fixture.bench.held = self.random.random_ratio(1, 6);
                self.fixture.bench.effects_held = self.random.random_ratio(1, 3);
            }
            45..70 => self.retry(index),
            _ => self.threads[index].client.apply_assignment(),
        }
        for index in 0..self.threads.len() {
            if self.fixture.bench.now.monotonic >= self.threads[index].sent_at + REQUEST_TIMEOUT {
                self.retry(index);
            } else if self.random.random_ratio(1, 3) {
                self.poll(index)?;
            }
        }
        Ok(())
    }

    fn start_thread(&mut self, instance: Option<String>) {
        self.started += 1;
        let instance = instance.or_else(|| self.random.random_bool(0.5).then(|| format!("instance-{}", self.started)));
        let client = Client { instance, ..Client::new(self.started, self.random.random_range(0..PROCESSES)) };
        self.threads.push(Thread { client, pending: None, sent_at: Duration::ZERO });
        self.send(self.threads.len() - 1);
    }

    /// The thread crashes, leaves, or restarts under its instance id, possibly in another process.
    fn stop_thread(&mut self, index: usize) {
        let client = self.threads.swap_remove(index).client;
        if self.random.random_ratio(1, 4) {
            return;
        }
        drop(self.start_request(client.bare_request(if client.instance.is_some() { -2 } else { -1 })));
        if client.instance.is_some() && self.random.random_ratio(3, 4) {
            self.start_thread(client.instance);
        }
    }

    fn resize_input(&mut self) {
        self.input_partitions = self.random.random_range(1..12);
        self.fixture.recreate_input(self.input_partitions);
    }

    fn start_request(&mut self, request: Request) -> PendingReply {
        let beat = Heartbeat::new(request, 1, "client", "/127.0.0.1").unwrap();
        self.fixture.bench.start_call(Access::Write { bytes: 0 }, move |shard, now, out| {
            let outcome = shard.streams_heartbeat(now, beat, out)?.with_endpoints();
            let group: &StreamsGroup = shard.modern(GROUP)?;
            let member = group.members.get(&outcome.response.member_id);
            let assigned = member.into_iter().flat_map(|member| member.assigned()).collect();
            Ok(Reply { outcome, assigned, endpoints: group.endpoints().to_wire() })
        })
    }

    fn send(&mut self, index: usize) {
        let request = self.threads[index].client.request();
        self.threads[index].pending = Some(self.start_request(request));
        self.threads[index].sent_at = self.fixture.bench.now.monotonic;
    }

    /// Loses the response to the request in flight.
    fn retry(&mut self, index: usize) {
        self.threads[index].client.last_reported = None;
        self.send(index);
    }

    /// Sends a heartbeat, or receives its response.
    fn poll(&mut self, index: usize) -> Result<(), Violation> {
        let Thread { client, pending, .. } = &mut self.threads[index];
        match pending.as_mut().map(oneshot::Receiver::try_recv) {
            None => self.send(index),
            Some(Err(oneshot::error::TryRecvError::Empty)) => {}
            // The coordinator dropped or refused the call. The next arm is the group's own error.
            Some(Err(_) | Ok(Err(_))) => self.retry(index),
            Some(Ok(Ok(Err(error)))) => {
                // A failover can undo the leave of a static member's predecessor.
                ensure(error.code == ErrorCode::UnreleasedInstanceId, "not_fenced", (&client, &error))?;
                *pending = None;
            }
            Some(Ok(Ok(Ok(reply)))) => {
                *pending = None;
                let before = client.owned.clone();
                client.receive(&reply.outcome.response);
                client.starting.extend(&client.owned - &before);
                ensure(client.assigned == reply.assigned, "current_assignment", &client)?;
                ensure(client.endpoints == reply.endpoints, "current_endpoints", &client)?;
                self.fixture.create_topics(reply.outcome.topics_to_create);
            }
        }
        Ok(())
    }

    fn fail_over(&mut self) -> Result<(), Violation> {
        self.threads.iter_mut().for_each(|thread| thread.client.last_reported = None);
        if self.random.random_ratio(1, 4) {
            self.resize_input();
        }
        if self.fixture.bench.held {
            self.fixture.bench.fail_over(self.random.random());
            return Ok(());
        }
        self.fixture.bench.settle();
        let before = self.fixture.describe();
        let bench = &mut self.fixture.bench;
        let latest: BTreeMap<_, _> = bench.records().into_iter().map(|record| (record.key.clone(), record)).collect();
        let mut records: Vec<_> = latest.into_values().collect();
        records.shuffle(&mut self.random);
        bench.log.clear();
        records.into_iter().for_each(|record| bench.append_foreign(record));
        bench.fail_over(false);
        ensure(self.fixture.describe() == before, "same_after_load", (&before, self.fixture.describe()))
    }

    fn check(&mut self) -> Result<(), Violation> {
        self.fixture.bench.check_counts();
        let mut active = BTreeMap::new();
        let mut copies = BTreeSet::new();
        for Thread { client, .. } in &self.threads {
            for task in client.tasks(Role::Active) {
                ensure(active.insert(task, client).is_none(), "single_owner", task)?;
            }
            for task in &client.owned {
                ensure(copies.insert((task.id, client.process)), "one_copy_per_process", task)?;
            }
        }
        for (&task, client) in &active {
            ensure(
                self.fixture.check_commit(&client.id, client.epoch, task).is_ok(),
                "commit_fencing",
                (task, client),
            )?;
            let former = self.owners.insert(task, (client.id.clone(), client.epoch)).filter(|(id, _)| *id != client.id);
            self.former_owners.extend(former.map(|(id, epoch)| ((task, id), epoch)));
        }
        for ((task, id), &epoch) in self.former_owners.iter().filter(|((task, _), _)| active.contains_key(task)) {
            ensure(self.fixture.check_commit(id, epoch, *task).is_err(), "commit_fencing", (task, id, epoch))?;
        }
        let Ok(group) = self.fixture.bench.event_loop.shard().modern::<StreamsGroup>(GROUP) else { return Ok(()) };
        let newest = group.members.iter().map(|(_, member)| member.current.epoch).max().unwrap_or(0);
        ensure([newest, group.assignment_epoch, group.metadata.epoch].is_sorted(), "epoch_order", group)?;
        let is_current = group.assignment_epoch == group.metadata.epoch && group.checked_image.is_some();
        let targets = group.members.iter().flat_map(|(_, member)| &member.target);
        let active_targets = targets.filter(|task| task.role == Role::Active).count();
        ensure(!is_current || active_targets == group.layout.task_copies(0), "complete_target", group)
    }

    fn converge(&mut self) -> Result<(), Violation> {
        self.fixture.bench.held = false;
        self.fixture.bench.effects_held = false;
        for _ in 0..30 {
            for index in 0..self.threads.len() {
                self.poll(index)?;
                self.threads[index].client.apply_assignment();
            }
            self.fixture.bench.pass(Duration::from_millis(200));
            self.check()?;
        }
        let clients: Vec<_> = self.threads.iter().map(|thread| &thread.client).collect();
        let count = |role| clients.iter().map(|client| client.tasks(role).len()).sum::<usize>();
        let processes: BTreeSet<_> = clients.iter().map(|client| client.process).collect();
        let group = self.fixture.group();
        let found = (group.state_name(), group.members.len(), count(Role::Active), count(Role::Standby));
        let standbys = 4 * self.standbys.min(processes.len() - 1);
        let expected = ("Stable", clients.len(), self.input_partitions as usize + 4, standbys);
        ensure(found == expected, "convergence", (found, expected))
    }
}

#[test]
fn tasks_have_one_owner_and_the_group_converges() {
    let moves = every_seed(seeds(12, 10), simulate);
    assert!(moves.iter().sum::<usize>() > 5 * moves.len(), "too few tasks moved: {moves:?}");
}
