//! A consumer fetches its group's offset while a transaction is about to commit a newer one.

use super::client::{Client, Stop};
use super::consumer::{Consumer, Member};
use super::producer::Producer;
use super::{Application, INPUTS, Stage};
use crate::simulation::cluster::{Seen, Violation, World, schedules, stuck};
use futures_util::FutureExt;
use futures_util::future::try_join;
use rookery_coordinator::transaction::TransactionVersion;
use rookery_testing::{every_seed, seeds};
use tokio::sync::oneshot;

const OFFSET: i64 = 5;

/// Returns the position at which the successor resumes.
async fn resume_during_commit(processor: Client, successor: Client) -> Result<i64, Stop> {
    let member = Member::join(&processor, "group").await?;
    let mut producer = Producer::start(&processor, "copy", TransactionVersion::V2).await?;
    producer.send(INPUTS[1], &[None]).await?;
    producer.send_offset(&member, INPUTS[0], OFFSET).await?;
    let mut consumer = Consumer::new(&successor, INPUTS[0]);
    let commit = processor.sleep(200..300).then(|()| producer.end(true));
    try_join(consumer.seek_to_committed(member.group), commit).await?;
    Ok(consumer.position)
}

impl World {
    pub(in crate::simulation::cluster) fn run_pending_offset(&mut self) -> Result<Seen, Violation> {
        self.producers.clear();
        self.create_topics()?;
        let mut workload = self.start_workload(|_| Vec::new());
        self.peer_delays.percent = 0;
        workload.shared.borrow_mut().late_percent = 0;
        let client = |name: &str| Client::new(name.into(), workload.shared.clone());
        let (sender, mut position) = oneshot::channel();
        let run = resume_during_commit(client("processor"), client("successor")).map(|result| {
            let _ = sender.send(result.ok());
            Ok(())
        });
        workload.applications =
            vec![Application { name: "copy".into(), ends_in: Stage::Faults, run: run.boxed_local() }];
        for _ in 0..5_000 {
            self.tick_with(&mut workload)?;
            match position.try_recv() {
                Ok(Some(OFFSET)) => return Ok(Seen::default()),
                Ok(other) => return Err(Violation::new("duplicate_output", format!("resumed at {other:?}"))),
                Err(_) => {}
            }
        }
        Err(stuck("the offset stayed unstable".to_owned()))
    }
}

#[test]
fn a_stable_offset_fetch_waits_for_the_pending_commit() {
    every_seed(seeds(1, 20), schedules::pending_offset);
}
