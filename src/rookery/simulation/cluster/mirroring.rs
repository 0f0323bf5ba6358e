//! Two clusters, one of which mirrors the other, while clients move between them.
//!
//! | file | job |
//! |---|---|
//! | `pair` | advances both worlds, connects them, and crashes nodes in each state of the topic |
//! | `applications` | an idempotent producer, a transactional one, and a group's consumer |
//! | `way_back` | rewinds the idle consumer group during a return |
//! | `checks` | compares replicas, visible records and group offsets |
//!
//! A topic *switches* when it stops copying and becomes writable on the target. A *promotion* is a
//! planned switch, and a *failover* one without the source. A *return* produces the records since
//! the switch back to the source. A *reversal* mirrors the topic the other way, and *adopts* the
//! old source's copy up to the switch offsets.

mod applications;
mod checks;
mod pair;
mod way_back;

use super::tests::{assert_deterministic, assert_seeds_cover};
use super::workload::TOPIC;
use super::{NODES, Seen, Violation, World, run_world};
use crate::simulation::network::address;
use applications::{CONSUMER, Phase, committed_offsets};
use checks::{Cutover, ensure};
use pair::ClusterPair;
use rookery_api::{CreateMirror, MirrorSettings};
use rookery_base::principal::Principal;
use rookery_raft::ids::NodeId;
use rookery_raft::mirror::MirrorAction;
use rookery_testing::{every_seed, seeds};
use std::collections::BTreeMap;

const MIRROR: &str = "mirror";
/// The number of partitions that [`World::create_topics`] creates.
const PARTITIONS: i32 = 4;

/// A short run without crashes.
pub(crate) fn plain_failover(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, |world| pair::run(world, false, |pair| pair.fail_over())).0
}

fn promotion_and_return(world: &mut World) -> Result<Seen, Violation> {
    pair::run(world, true, |pair| {
        pair.start_mirroring()?;
        pair.act(MirrorAction::Pause)?;
        pair.make_progress()?;
        let resyncs = pair.worlds[0].chance(50);
        pair.act(if resyncs { MirrorAction::Resync } else { MirrorAction::Resume })?;
        pair.promote()?;

        pair.act(MirrorAction::Return { finish: false })?;
        pair.make_progress()?;
        pair.stop_consumer()?;
        pair.rewind_behind_return()?;
        pair.act(MirrorAction::Return { finish: true })?;
        pair.until_state("returned")?;
        pair.move_clients(Cutover::Return)
    })
}

fn failover_and_reversal(world: &mut World) -> Result<Seen, Violation> {
    pair::run(world, true, |pair| {
        pair.fail_over()?;
        let switch_offsets = (0..PARTITIONS).map(|partition| pair.switch_offset(partition)).collect();
        let former = pair.target;
        pair.target = 1 - former;
        pair.is_cut = false;
        pair.create_mirror(BTreeMap::from([(TOPIC.to_owned(), switch_offsets)]))?;
        let is_deleted = |pair: &ClusterPair<'_>| pair.image(former).mirrors().get(MIRROR).is_none();
        pair.operate(former, "the deletion", |service| async move { service.delete(MIRROR).await }, is_deleted)?;
        pair.promote()
    })
}

impl ClusterPair<'_> {
    /// Returns once records and group offsets are being copied.
    fn start_mirroring(&mut self) -> Result<(), Violation> {
        self.start_clients();
        self.pass(300)?;
        self.create_mirror(BTreeMap::new())?;
        let client = self.client(self.target, "observer");
        self.complete("copied group offsets", async {
            while committed_offsets(&client).await?.iter().all(|committed| committed.offset <= 0) {
                client.sleep(100..200).await;
            }
            Ok(())
        })?;
        self.make_progress()
    }

    fn create_mirror(&mut self, adopt: BTreeMap<String, Vec<i64>>) -> Result<(), Violation> {
        let settings = MirrorSettings {
            source: (1..=NODES).map(NodeId).map(kafka_address).collect(),
            topics: vec![TOPIC.to_owned()],
            groups: vec![".*".to_owned()],
            ..Default::default()
        };
        let request = CreateMirror { name: MIRROR.to_owned(), settings, adopt, ..Default::default() };
        self.operate(
            self.target,
            "the creation",
            |service| {
                let request = request.clone();
                async move { service.create(request, &Principal::anonymous()).await.map(drop) }
            },
            |pair| pair.image(pair.target).mirrors().get(MIRROR).is_some(),
        )?;
        self.until_state("mirroring")
    }

    /// Repeats an operator's action until the topic's state changes.
    fn act(&mut self, action: MirrorAction) -> Result<(), Violation> {
        let before = self.state;
        // A resync of the whole mirror applies only to stopped topics.
        let topics = move || Vec::from_iter((action == MirrorAction::Resync).then(|| TOPIC.to_owned()));
        self.operate(
            self.target,
            &format!("{action:?}"),
            |service| async move { service.act(MIRROR, topics(), action).await },
            |pair| pair.state != before,
        )
    }

    fn until_state(&mut self, state: &str) -> Result<(), Violation> {
        self.until(state, |pair| pair.state == state)
    }

    /// The producers keep writing until the source refuses them.
    fn promote(&mut self) -> Result<(), Violation> {
        self.until_state("mirroring")?;
        self.stop_consumer()?;
        self.act(MirrorAction::Promote { fence: true })?;
        self.until_state("promoted")?;
        self.check_switch()?;
        self.move_clients(Cutover::Promotion)
    }

    /// Cuts the clusters apart inside a transaction. The source then writes a divergent tail.
    fn fail_over(&mut self) -> Result<(), Violation> {
        self.start_mirroring()?;
        while !self.is_cut {
            self.until("a mirrored open transaction", Self::mirrors_open_transaction)?;
            self.is_cut = true;
            // A response that has already arrived may contain the marker.
            self.pass(100)?;
            self.is_cut = self.mirrors_open_transaction();
        }
        let copied: Vec<i64> = (0..PARTITIONS).map(|partition| self.high_watermark(self.target, partition)).collect();
        self.make_progress()?;
        self.act(MirrorAction::Failover)?;
        self.until_state("failed_over")?;
        self.check_switch()?;
        let keeps_copied = (0..PARTITIONS).zip(&copied).all(|(partition, end)| self.switch_offset(partition) >= *end);
        ensure(keeps_copied, "acked_durable", || format!("a switch offset is below the high watermarks {copied:?}"))?;
        self.move_clients(Cutover::Failover)
    }

    fn start_clients(&mut self) {
        let client = self.client(self.clients_at, "application");
        self.workloads[self.clients_at].applications = applications::start(&client, &self.journal);
    }

    /// Waits for each application to succeed a few times, across one more fault.
    fn make_progress(&mut self) -> Result<(), Violation> {
        self.schedule_fault(50..300);
        self.until("the scheduled faults", |pair| pair.faults.is_empty())?;
        self.journal.borrow_mut().successes = [0; 3];
        self.until("progress of all clients", |pair| pair.journal.borrow().successes.iter().all(|count| *count >= 2))
    }

    fn stop_consumer(&mut self) -> Result<(), Violation> {
        self.journal.borrow_mut().phase = Phase::Fencing;
        self.until("the consumer's last commit", |pair| {
            pair.workloads[pair.clients_at].applications.iter().all(|application| application.name != CONSUMER)
        })
    }

    /// Stops the clients. Waits until both clusters have recovered and ended all transactions.
    fn stop_clients(&mut self) -> Result<(), Violation> {
        self.journal.borrow_mut().phase = Phase::Stopping;
        self.until("stopped clients", |pair| pair.workloads[pair.clients_at].applications.is_empty())?;
        self.until("two recovered clusters without open transactions", |pair| {
            (0..2).all(|side| pair.is_replicated(side) && !pair.has_open_transaction(side))
        })
    }

    /// Stops the clients, checks both clusters, and starts the clients on the other one.
    fn move_clients(&mut self, cutover: Cutover) -> Result<(), Violation> {
        self.stop_clients()?;
        self.check_cutover(cutover)?;
        // The history numbers the records, whose values must be unique across both clusters.
        let [first, second] = &self.workloads;
        std::mem::swap(&mut first.shared.borrow_mut().history, &mut second.shared.borrow_mut().history);
        self.clients_at = 1 - self.clients_at;
        self.start_clients();
        self.make_progress()
    }
}

/// Both clusters use the same addresses. A mirror's connection always leads to the other cluster.
fn kafka_address(id: NodeId) -> String {
    format!("{}:9092", address(id).ip())
}

#[test]
fn a_promotion_and_a_return_lose_nothing_under_faults() {
    let states = ["mirroring", "paused", "promoting", "switching", "promoted", "returning", "finishing_return"];
    assert_seeds_cover(seeds(1, 20), |seed| run_world(seed, false, promotion_and_return).0, &states);
}

#[test]
fn a_failover_aborts_open_transactions_and_its_reversal_drops_the_divergent_tail() {
    let expected = ["switching", "failed_over", "divergent_tails", "resyncing", "promoting", "promoted"];
    assert_seeds_cover(seeds(1, 20), |seed| run_world(seed, false, failover_and_reversal).0, &expected);
}

#[test]
fn a_failover_without_crashes_loses_no_mirrored_record() {
    every_seed(seeds(1, 50), plain_failover);
}

#[test]
fn the_same_seed_gives_the_same_promotion_and_return() {
    assert_deterministic(1, promotion_and_return);
}

#[test]
fn the_same_seed_gives_the_same_failover_and_reversal() {
    assert_deterministic(1, failover_and_reversal);
}
