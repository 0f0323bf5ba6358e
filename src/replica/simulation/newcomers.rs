//! New producers whose first batches go to different brokers, amid the faults of the replication
//! simulation (`World`).
//!
//! They behave like the Java client: a batch goes to the presumed leader even while earlier ones
//! are in flight elsewhere, and is retried only when it is the oldest unacknowledged one.

use super::world::World;
use crate::ReplicaError;
use crate::partition::leader_ops::AckWait;
use crate::partition::purgatory::DelayedProduce;
use crate::testing::batches::batch;
use crate::testing::no_gap;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_storage::AppendError;
use rookery_testing::invariants::{Violation, in_order};
use rookery_testing::{every_seed, seeds};

/// Batches per producer: the most that it can have in flight to two brokers.
const BATCHES: i32 = 10;
/// The first id of these producers, above the ids and values of the world's own producers.
const FIRST_PRODUCER_ID: u64 = 1 << 32;

struct Newcomer {
    /// The producer id, which is also the value of its first batch.
    id: u64,
    /// The presumed leader.
    to: usize,
    sent: i32,
    acknowledged: i32,
    /// The pending produce of the oldest unacknowledged batch.
    waiting: Option<DelayedProduce>,
}

impl Newcomer {
    fn new(id: u64) -> Self {
        Self { id, to: 0, sent: 0, acknowledged: 0, waiting: None }
    }

    fn step(&mut self, world: &mut World, rng: &mut StdRng) -> Result<(), Violation> {
        if let Some(result) = self.waiting.as_mut().and_then(DelayedProduce::try_result) {
            self.acknowledged += i32::from(result.is_ok());
            self.waiting = None;
        } else if self.sent < BATCHES && rng.random_bool(0.2) {
            self.send(self.sent, world, rng)?;
            self.sent += 1;
        } else if self.acknowledged < self.sent && rng.random_bool(if self.waiting.is_some() { 0.01 } else { 0.2 }) {
            self.send(self.acknowledged, world, rng)?;
        }
        Ok(())
    }

    fn send(&mut self, sequence: i32, world: &mut World, rng: &mut StdRng) -> Result<(), Violation> {
        if rng.random_bool(0.3) {
            self.to = rng.random_range(0..3);
        }
        match world.send(self.to, batch(self.id as i64, sequence, self.id + sequence as u64)) {
            Ok(AckWait::Committed(wait)) if sequence == self.acknowledged => self.waiting = Some(wait),
            // The log has this batch, but fails to recognize the duplicate.
            Err(error @ ReplicaError::Append(AppendError::OutOfOrderSequence { expected, .. }))
                if expected > sequence =>
            {
                no_gap(self.id as i64, sequence, &error)?;
            }
            _ => {}
        }
        Ok(())
    }
}

/// Runs one seed. Returns how many producers had all their batches acknowledged.
pub(crate) fn run(seed: u64) -> Result<u64, Violation> {
    let (mut world, mut rng) = (World::new(seed), StdRng::seed_from_u64(seed ^ FIRST_PRODUCER_ID));
    let mut newcomer = Newcomer::new(FIRST_PRODUCER_ID);
    for _ in 0..1000 {
        world.step();
        newcomer.step(&mut world, &mut rng)?;
        world.check()?;
        if newcomer.acknowledged == BATCHES {
            newcomer = Newcomer::new(newcomer.id + BATCHES as u64);
        }
    }
    world.heal()?;
    for (_, log) in world.logs() {
        (FIRST_PRODUCER_ID..=newcomer.id)
            .step_by(BATCHES as usize)
            .try_for_each(|id| in_order(id..id + BATCHES as u64, &log))?;
    }
    Ok((newcomer.id - FIRST_PRODUCER_ID) / BATCHES as u64)
}

#[test]
fn the_first_batch_of_a_producer_is_not_overtaken_at_another_leader() {
    let served: u64 = every_seed(seeds(100, 1), run).iter().sum();
    assert!(std::env::var("ROOKERY_SIM_SEED").is_ok() || served > 0, "no producer had all its batches acknowledged");
}
