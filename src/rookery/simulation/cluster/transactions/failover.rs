//! Tests how long a killed broker delays a transactional producer, in simulated time.

use super::client::{Client, Stop};
use super::producer::Producer;
use super::{Application, INPUTS, OUTPUTS, Stage, Workload};
use crate::simulation::cluster::{Seen, Violation, World, run_world};
use futures_util::FutureExt;
use rand::RngExt;
use rookery_coordinator::transaction::TransactionVersion;
use rookery_testing::every_seed;

async fn commit_forever(client: &Client, version: TransactionVersion) -> Result<(), Stop> {
    let mut producer = Producer::start(client, "writer", version).await?;
    loop {
        for partition in INPUTS.into_iter().chain(OUTPUTS) {
            producer.send(partition, &[None]).await?;
        }
        producer.end(true).await?;
    }
}

impl World {
    /// Runs until the producer has requested two more commits, so the first of them is complete.
    fn complete_a_transaction(&mut self, workload: &mut Workload, within_ms: u64) -> Result<(), Violation> {
        let target = workload.shared.borrow().ended + 2;
        let deadline = self.now + within_ms;
        while workload.shared.borrow().ended < target {
            assert!(self.now < deadline, "no transaction completed in {within_ms} ms");
            self.tick_with(workload)?;
        }
        Ok(())
    }

    /// Every broker leads a partition of each transaction, and one of them coordinates it.
    fn kill_during_commit(&mut self, victim: usize, version: TransactionVersion) -> Result<Seen, Violation> {
        self.producers.clear();
        self.create_topics()?;
        let mut workload = self.start_workload(|_| Vec::new());
        self.peer_delays.percent = 0;
        workload.shared.borrow_mut().late_percent = 0;
        let client = Client::new("writer".into(), workload.shared.clone());
        let run = async move {
            match commit_forever(&client, version).await {
                Err(Stop::Violation(violation)) => Err(violation),
                _ => panic!("the producer was fenced"),
            }
        };
        workload.applications =
            vec![Application { name: "writer".into(), ends_in: Stage::Faults, run: run.boxed_local() }];
        self.complete_a_transaction(&mut workload, 5_000)?;
        (0..self.rng.random_range(1..25)).try_for_each(|_| self.tick_with(&mut workload))?;
        self.crash(victim, 60_000);
        self.complete_a_transaction(&mut workload, 1_000)?;
        Ok(Seen::default())
    }
}

#[test]
fn a_killed_coordinator_or_leader_delays_transactions_by_less_than_a_second() {
    // One cluster, so that the three victims include the coordinator and the controller.
    every_seed(0..6, |case| {
        let version = TransactionVersion::new(case >= 3);
        run_world(0, false, |world| world.kill_during_commit(case as usize % 3, version)).0
    });
}
