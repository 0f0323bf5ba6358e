//! The consumer group simulation (`mod.rs`), while an operator pauses, resumes and moves the group.
//!
//! Each move sets the offsets of the topic `a` to the next number. A client fetches an offset only
//! for a partition in which it has no position, and commits that position. Until a moved offset is
//! fetched, members also commit older ones with their current generation.
//!
//! | invariant | meaning |
//! |---|---|
//! | `paused` | from the report of a pause until the resumption, no client uses a partition |
//! | `moved` | no client uses a partition with a position from before its last move |
//! | `move_lasts` | a committed offset never returns to a position from before a move |

use super::client::Protocol;
use super::{FAULTY_STEPS, QUIET_STEPS_MAX, World, ensure};
use crate::Access;
use crate::group::consumer::fixture::GROUP;
use crate::group::control::{ControlAction, ControlOperation, ControlRequest, ControlStatus, OffsetMove};
use crate::group::{FetchTopic, FetchingConsumer, bench};
use rand::RngExt;
use rookery_raft::ids::TopicIdPartition;
use rookery_testing::invariants::Violation;
use rookery_testing::{every_seed, seeds};
use std::collections::BTreeMap;

const TOPIC: &str = "a";
/// How many steps after a move a late commit may arrive. For longer than that, the coordinator
/// *guards* a moved offset against commits while it waits for a fetch.
const LATE_STEPS: usize = 50;

/// What a run exercised.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    pauses: usize,
    moves: usize,
    late_commits: usize,
}

struct Operator {
    world: World,
    step: usize,
    operations: u64,
    /// Whether a pause was reported as done, and not resumed since.
    is_stopped: bool,
    committed: BTreeMap<TopicIdPartition, i64>,
    /// The moved partitions whose offset no client has fetched, with the step of their move.
    unfetched: BTreeMap<TopicIdPartition, usize>,
    seen: Seen,
}

pub(crate) fn simulate_control(seed: u64) -> Result<Seen, Violation> {
    let mut operator = Operator {
        world: World::new(seed),
        step: 0,
        operations: 0,
        is_stopped: false,
        committed: BTreeMap::new(),
        unfetched: BTreeMap::new(),
        seen: Seen::default(),
    };
    operator.world.consumer_share = [0.0, 0.5, 1.0][seed as usize % 3];
    for _ in 0..FAULTY_STEPS {
        operator.world.disturb()?;
        operator.operate();
        operator.step(0.15)?;
    }
    operator.world.fixture.bench.effects_held = false;
    operator.world.fixture.bench.release();
    // A waiting move refuses the resumption.
    for _ in 0..QUIET_STEPS_MAX {
        if operator.send(Some(ControlAction::Resume)).is_some() {
            break;
        }
        operator.step(0.0)?;
    }
    operator.world.converge()?;
    Ok(operator.seen)
}

impl Operator {
    fn send(&mut self, action: Option<ControlAction>) -> Option<ControlStatus> {
        self.operations += 1;
        let resumes = matches!(action, Some(ControlAction::Resume));
        let operation = action.map(|action| ControlOperation { id: self.operations, timeout_ms: 20_000, action });
        let request = ControlRequest { group_id: GROUP.into(), operation, lists_topics: false };
        let status = self.world.fixture.bench.call(|shard, now, out| shard.control(now, request, out)).ok()?;
        if resumes {
            self.is_stopped = false;
        } else if status.is_done && status.paused_unix_ms.is_some() && !self.is_stopped {
            self.is_stopped = true;
            self.seen.pauses += 1;
        }
        Some(status)
    }

    fn operate(&mut self) {
        if self.world.fixture.bench.held {
            return;
        }
        // The move of a group without members is not guarded, because no client has a position.
        let present = self.world.group().map(|group| group.view().members.len());
        let has_members = present.unwrap_or(self.world.sizes().0) > 0;
        let action = match self.world.random.random_range(0..200) {
            0..2 => Some(ControlAction::Pause),
            2..6 => Some(ControlAction::Resume),
            6..11 if has_members => {
                let offset = self.operations as i64 + 1;
                let moves = self.world.fixture.partitions(&[TOPIC]).into_iter().map(|it| OffsetMove {
                    topic: TOPIC.into(),
                    topic_id: it.topic_id,
                    partition: it.partition,
                    offset,
                    expected: None,
                });
                Some(ControlAction::Move(moves.collect()))
            }
            _ => None,
        };
        self.send(action);
    }

    fn step(&mut self, loss: f64) -> Result<(), Violation> {
        self.step += 1;
        for client in self.world.clients.iter_mut().flatten() {
            client.keeps_positions = client.protocol == Protocol::Eager;
        }
        self.world.step(loss)?;
        self.check_offsets()?;
        let used = self.world.used();
        ensure(!self.is_stopped || used.is_empty(), "paused", || format!("{:?}", self.world.clients))?;
        (0..self.world.clients.len()).try_for_each(|slot| self.consume(slot))
    }

    fn check_offsets(&mut self) -> Result<(), Violation> {
        let offsets = &self.world.fixture.bench.event_loop.shard().offsets;
        for id in self.world.fixture.partitions(&[TOPIC]) {
            let offset = offsets.get(&GROUP.into(), &TOPIC.into(), id.partition, false).map_or(0, |it| it.offset);
            let before = self.committed.insert(id, offset).unwrap_or(0);
            ensure(offset >= before, "move_lasts", || format!("{id} went from {before} to {offset}"))?;
            if offset > before {
                self.unfetched.insert(id, self.step);
                self.seen.moves += usize::from(id.partition == 0);
            }
        }
        Ok(())
    }

    /// Lets a client fetch the offsets that it lacks, and commit.
    fn consume(&mut self, slot: usize) -> Result<(), Violation> {
        let World { clients, fixture, random, .. } = &mut self.world;
        let Some(client) = &mut clients[slot] else { return Ok(()) };
        for (id, &committed) in &self.committed {
            let is_owned = client.owned.contains_key(id);
            let offset = match client.positions.get(id).copied() {
                Some(position) => {
                    let is_valid = position == committed || !is_owned || client.is_hung;
                    ensure(is_valid, "moved", || format!("{id} is at {committed}: {client:?}"))?;
                    position
                }
                None if is_owned && random.random_bool(0.5) => {
                    let topics =
                        [FetchTopic { name: TOPIC.into(), topic_id: id.topic_id, partitions: vec![id.partition] }];
                    fixture.bench.start_call(Access::Read, move |shard, now, _| {
                        let sender = FetchingConsumer { client_id: "client".into(), client_host: "/127.0.0.1".into() };
                        shard.track_fetch(now, &GROUP.into(), &sender, &topics);
                    });
                    client.positions.insert(*id, committed);
                    self.unfetched.remove(id);
                    continue;
                }
                None if self.unfetched.get(id).is_some_and(|moved_at| self.step < moved_at + LATE_STEPS) => {
                    self.seen.late_commits += 1;
                    committed - 1
                }
                None => continue,
            };
            if client.epoch > 0 && random.random_bool(0.2) {
                let mut commit = bench::commit(GROUP, client.epoch, &client.id, TOPIC, offset);
                commit.topics[0].topic_id = id.topic_id;
                commit.topics[0].partitions[0].partition = id.partition;
                fixture.bench.start_commit(commit);
            }
        }
        Ok(())
    }
}

#[test]
fn a_pause_stops_every_member_and_no_commit_undoes_a_move() {
    let runs = every_seed(seeds(60, 6), simulate_control);
    let total = |count: fn(&Seen) -> usize| runs.iter().map(count).sum::<usize>();
    let totals = [total(|seen| seen.pauses), total(|seen| seen.moves), total(|seen| seen.late_commits)];
    assert!(totals.iter().all(|total| *total >= runs.len() / 2), "the runs exercised too little: {totals:?}");
}
