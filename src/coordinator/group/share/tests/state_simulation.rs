//! A seeded simulation of one share-partition's durable state, against a map of offsets.
//!
//! Current and deposed leaders load and write, old writes arrive again, and an operator resets and
//! deletes. The coordinator fails over to a log that ends at any batch, or has its keys shuffled.
//!
//! | invariant | meaning |
//! |---|---|
//! | `fencing` | exactly the newest load may write, and no earlier leader epoch may load |
//! | `state` | the state is the result of all surviving requests, each applied once and whole |

use super::*;
use crate::group::GroupShard;
use crate::group::share::state::calls::WRITE;
use crate::{Now, ShardOutput};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rookery_testing::{every_seed, seeds};
use std::collections::BTreeMap;

const STEPS: usize = 300;

/// The leader that loaded the state last, and so may write.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Owner {
    /// The step of its load. Unlike the token, it is unique by construction.
    step: usize,
    token: FencingToken,
}

#[derive(Debug, Clone, Default)]
struct Model {
    owner: Option<Owner>,
    sequence: u64,
    leader_epoch: i32,
    end: i64,
    unfinished: BTreeMap<i64, Unfinished>,
}

impl Model {
    fn write(&mut self, write: &WriteState) -> Result<(), ErrorCode> {
        if write.sequence != self.sequence + 1 {
            return if write.sequence <= self.sequence { Ok(()) } else { Err(ErrorCode::InvalidRequest) };
        }
        self.unfinished.extend((self.end..write.end.offset).map(|offset| (offset, Unfinished::default())));
        self.unfinished.retain(|offset, _| *offset < write.end.offset);
        for (offset, state) in offsets(&write.changes) {
            match state {
                Some(state) => self.unfinished.insert(offset, state),
                None => self.unfinished.remove(&offset),
            };
        }
        self.sequence = write.sequence;
        self.end = write.end.offset;
        Ok(())
    }
}

fn offsets(ranges: &[StateRange]) -> impl Iterator<Item = (i64, Option<Unfinished>)> {
    ranges.iter().flat_map(|range| (range.first..=range.last).map(|offset| (offset, range.state)))
}

struct World {
    fixture: Fixture,
    random: StdRng,
    model: Option<Model>,
    /// The model at each log end since the last commit.
    history: BTreeMap<i64, Option<Model>>,
    sent: Vec<(Owner, WriteState)>,
}

/// Returns the highest number of live records.
pub(crate) fn simulate_state(seed: u64) -> Result<usize, Violation> {
    let mut fixture = Fixture::new(&[]);
    // A batch ends wherever it may.
    fixture.bench.limits.batch_bytes_max = 1;
    fixture.bench.fail_over(false);
    let random = StdRng::seed_from_u64(seed);
    let mut world = World { fixture, random, model: None, history: BTreeMap::new(), sent: Vec::new() };
    let mut live_max = 0;
    for step in 0..STEPS {
        world.fixture.bench.held = true;
        world.history.insert(world.fixture.bench.log_end(), world.model.clone());
        match world.random.random_range(0..100) {
            0..55 => world.write_or_load(step)?,
            55..75 => world.repeat_write()?,
            75..83 => world.load(step)?,
            83..87 => world.administer(),
            87..92 => world.fail_over(),
            _ => world.commit(),
        }
        world.check()?;
        live_max = live_max.max(world.fixture.bench.event_loop.live_keys().len());
    }
    Ok(live_max)
}

impl World {
    /// Appends the records of `event` without committing them.
    fn run<T: Send + 'static>(
        &mut self,
        event: impl FnOnce(&mut GroupShard, Now, &mut ShardOutput<GroupShard>) -> T + Send + 'static,
    ) -> T {
        let (sender, result) = std::sync::mpsc::channel();
        drop(self.fixture.bench.start_call(WRITE, move |shard, now, out| sender.send(event(shard, now, out)).is_ok()));
        self.fixture.bench.settle();
        result.try_recv().unwrap()
    }

    fn load(&mut self, step: usize) -> Result<(), Violation> {
        let known_epoch = self.model.as_ref().map_or(0, |model| model.leader_epoch);
        let leader_epoch = known_epoch + self.random.random_range(-1..3);
        let initial = self.random.random_range(0..100);
        let load = LoadState { leader_epoch: LeaderEpoch(leader_epoch), ..self.fixture.load_request(0, initial) };
        let loaded = self.run(move |shard, now, out| shard.load_share_state(now, &load, out));
        let refusal = (leader_epoch < known_epoch).then_some(&ErrorCode::FencedLeaderEpoch);
        ensure_equal("fencing", loaded.as_ref().err(), refusal)?;
        let Ok(loaded) = loaded else { return Ok(()) };
        let model = self.model.get_or_insert(Model { end: initial, ..Model::default() });
        model.owner = Some(Owner { step, token: loaded.token });
        model.sequence = 0;
        model.leader_epoch = leader_epoch;
        let unfinished: BTreeMap<_, _> = offsets(&Vec::from_iter(loaded.unfinished.ranges()))
            .map(|(offset, state)| (offset, state.unwrap()))
            .collect();
        ensure_equal("state", (loaded.end.offset, &unfinished), (model.end, &model.unfinished))
    }

    fn write_or_load(&mut self, step: usize) -> Result<(), Violation> {
        let Some(Model { owner: Some(owner), sequence, end, .. }) = self.model else { return self.load(step) };
        let end = (end + self.random.random_range(-20..80)).max(0);
        let finish_share = self.random.random_range(0.0..1.0);
        let mut changes = Vec::new();
        let mut first = self.random.random_range(0..=end);
        for _ in 0..self.random.random_range(0..150) {
            let length_max = if self.random.random_bool(0.01) { 200 } else { 2 };
            let last = first + self.random.random_range(0..length_max);
            if last >= end {
                break;
            }
            let state =
                waiting(self.random.random_range(0..6)).state.filter(|_| !self.random.random_bool(finish_share));
            changes.push(StateRange { first, last, state });
            first = last + self.random.random_range(1..3);
        }
        let key = self.fixture.state_key(0);
        let write = WriteState { key, token: owner.token, sequence: sequence + 1, end: end_at(end), changes };
        self.sent.push((owner, write.clone()));
        self.deliver(owner, write)
    }

    fn repeat_write(&mut self) -> Result<(), Violation> {
        let from = if self.random.random_bool(0.5) { 0 } else { self.sent.len().saturating_sub(3) };
        let Some((owner, write)) = self.sent[from..].choose(&mut self.random).cloned() else { return Ok(()) };
        self.deliver(owner, write)
    }

    fn deliver(&mut self, owner: Owner, write: WriteState) -> Result<(), Violation> {
        let model = self.model.as_mut().filter(|model| model.owner == Some(owner));
        let expected = model.map_or(Err(ErrorCode::FencedStateEpoch), |model| model.write(&write));
        ensure_equal(
            "fencing",
            self.run(move |shard, now, out| shard.write_share_state(now, &write, out)).map(drop),
            expected,
        )
    }

    /// An operator deletes the group or its offsets, or resets the start offset.
    fn administer(&mut self) {
        let leader_epoch = self.model.take().map_or(0, |model| model.leader_epoch);
        let end = self.random.random_range(0..500);
        match self.random.random_range(0..6) {
            0 => self.run(|shard, now, out| shard.delete_group(now, &GROUP.into(), out).is_ok()),
            1 => self.run(|shard, now, out| shard.delete_share_offsets(now, &delete_request("a"), out).is_ok()),
            2 => self.run(|shard, now, out| shard.alter_share_offsets(now, &reset_request(0, -1), out).is_ok()),
            _ => {
                self.model = Some(Model { end, leader_epoch, ..Model::default() });
                self.run(move |shard, now, out| shard.alter_share_offsets(now, &reset_request(0, end), out).is_ok())
            }
        };
    }

    fn commit(&mut self) {
        self.fixture.bench.release();
        self.history.clear();
        if self.random.random_bool(0.5) {
            self.fixture.bench.fail_over_shuffled(&mut self.random);
        }
    }

    fn fail_over(&mut self) {
        let bench = &mut self.fixture.bench;
        let kept = self.random.random_range(bench.high_watermark..=bench.log_end());
        bench.log.retain(|(_, last, _)| *last < kept);
        bench.fail_over(false);
        self.history.retain(|end, _| *end <= bench.log_end());
        self.model = self.history.values().next_back().unwrap().clone();
    }

    fn check(&self) -> Result<(), Violation> {
        let actual = self.fixture.share_offset(0).map(|offset| (offset.start_offset, offset.end_offset, offset.lag(0)));
        let expected = self.model.as_ref().map(|model| {
            (model.unfinished.keys().next().copied().unwrap_or(model.end), model.end, model.unfinished.len() as i64)
        });
        ensure_equal("state", actual, expected)?;
        if let Some((owner, write)) = self.sent.last() {
            let shard = self.fixture.bench.event_loop.shard();
            let is_accepted = shard.check_share_state(&write.key, owner.token).is_ok();
            ensure_equal("fencing", is_accepted, self.model.as_ref().is_some_and(|model| model.owner == Some(*owner)))?;
        }
        self.fixture.bench.check_counts();
        Ok(())
    }
}

#[test]
fn the_state_is_the_result_of_the_owners_writes_across_failovers() {
    let live = every_seed(seeds(16, 4), simulate_state);
    // Large states are stored as several records, called pages.
    assert!(live.iter().filter(|records| **records >= 6).count() >= live.len() / 2, "too few pages: {live:?}");
}
