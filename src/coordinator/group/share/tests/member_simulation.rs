//! A seeded simulation of the members of one share group.
//!
//! Members join, leave, crash and change their subscriptions. Responses are lost, background work
//! is delayed, topics change, and the coordinator fails over with or without its last records.
//!
//! | invariant | meaning |
//! |---|---|
//! | `not_fenced` | a running member is never refused |
//! | `assignment` | after a response, a member has what the group stores, and only of its topics |
//! | `epochs` | member epoch ≤ assignment epoch ≤ group epoch |
//! | `restored` | a load restores the group, in any key order |
//! | `liveness` | without faults, exactly the running members come to cover their topics |

use super::*;
use crate::group::modern::heartbeat_access;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_testing::{every_seed, seeds};

const STEP: Duration = Duration::from_secs(1);
const FAULTY_STEPS: usize = 80;
/// The steps without faults, which together last longer than the session timeout.
const QUIET_STEPS: usize = 20;
const SUBSCRIPTIONS: [&[&str]; 3] = [&["a"], &["b"], &["a", "b"]];

#[derive(Debug, Default)]
struct Client {
    id: String,
    epoch: i32,
    topics: &'static [&'static str],
    /// Like librdkafka, it does not send its topics again after a lost response.
    has_sent_topics: bool,
    partitions: Partitions,
}

impl Client {
    fn heartbeat(&mut self, f: &mut Fixture, random: &mut StdRng, loss: f64) -> Result<(), Violation> {
        let request = if self.has_sent_topics {
            heartbeat(&self.id, self.epoch)
        } else {
            subscribe(&self.id, self.epoch, self.topics)
        };
        let heartbeat = Heartbeat::new(&request, "c".into(), "h".into()).unwrap();
        f.bench.held = random.random_bool(loss / 20.0);
        let mut reply =
            f.bench.start_call(heartbeat_access(), move |shard, now, out| shard.share_heartbeat(now, &heartbeat, out));
        f.bench.settle();
        if f.bench.held {
            f.bench.fail_over(random.random_bool(0.5));
            f.bench.release();
        }
        let Ok(result) = reply.try_recv().unwrap() else { return Ok(()) };
        let response = result.map_err(|error| Violation::new("not_fenced", format!("{self:?}: {error:?}")))?;
        if random.random_bool(loss) {
            return Ok(());
        }
        self.epoch = response.member_epoch;
        self.has_sent_topics = true;
        if let Some(partitions) = assigned(&response) {
            self.partitions = partitions;
        }
        let group = f.share_group().unwrap();
        ensure_equal("epochs", [self.epoch, group.assignment_epoch, group.group_epoch].is_sorted(), true)?;
        let member = group.members.iter().find(|member| member.member_id == self.id).unwrap();
        let topics = member.assignment.topic_partitions.iter();
        let stored: Partitions = topics.flat_map(|topic| of_topic(topic.topic_id, &topic.partitions)).collect();
        ensure_equal("assignment", &self.partitions & &f.partitions(&["a", "b"]), &stored & &f.partitions(self.topics))
    }
}

pub(crate) fn simulate_members(seed: u64) -> Result<(), Violation> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut f = Fixture::new(&[
        ("group.share.session.timeout.ms", "10000"),
        // Above one second, even a small group is assigned in the background.
        ("group.share.assignment.interval.ms", if random.random_bool(0.5) { "1000" } else { "1001" }),
    ]);
    let mut clients: [Option<Client>; 6] = Default::default();
    for step in 0..FAULTY_STEPS + QUIET_STEPS {
        let is_faulty = step < FAULTY_STEPS;
        f.bench.effects_held = is_faulty && random.random_bool(0.3);
        if is_faulty {
            let slot = random.random_range(0..clients.len());
            disturb(&mut f, &mut random, &mut clients[slot], step)?;
        }
        f.bench.pass(STEP);
        for client in clients.iter_mut().flatten() {
            client.heartbeat(&mut f, &mut random, if is_faulty { 0.3 } else { 0.0 })?;
        }
        f.bench.check_counts();
    }
    let running = || clients.iter().flatten();
    ensure_equal("liveness", f.share_group().map_or(0, |group| group.members.len()), running().count())?;
    for client in running() {
        ensure_equal("liveness", client.partitions.is_empty(), f.partitions(client.topics).is_empty())?;
    }
    let covered: Partitions = running().flat_map(|client| client.partitions.clone()).collect();
    ensure_equal("liveness", covered, running().flat_map(|client| f.partitions(client.topics)).collect())
}

fn disturb(f: &mut Fixture, random: &mut StdRng, slot: &mut Option<Client>, step: usize) -> Result<(), Violation> {
    let topics = SUBSCRIPTIONS[random.random_range(0..SUBSCRIPTIONS.len())];
    let Some(client) = slot else {
        *slot = Some(Client { id: format!("m{step}"), topics, ..Client::default() });
        return Ok(());
    };
    match random.random_range(0..7) {
        0 => *slot = None,
        1 => {
            // It is unknown if a failover dropped its join.
            drop(f.share_heartbeat(&heartbeat(&client.id, -1)));
            *slot = None;
        }
        2 => {
            client.topics = topics;
            client.has_sent_topics = false;
        }
        3 if !f.partitions(&["b"]).is_empty() => f.delete_topic("b"),
        3..=5 => f.grow("b", random.random_range(1..6)),
        _ => {
            let before = f.share_group();
            f.bench.fail_over_shuffled(random);
            ensure_equal("restored", f.share_group(), before)?;
        }
    }
    Ok(())
}

#[test]
fn members_are_not_fenced_and_converge_on_their_topics() {
    every_seed(seeds(16, 4), simulate_members);
}
