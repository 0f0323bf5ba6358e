//! The replication simulation (`World`) with a compacted partition: values, tombstones and
//! transactions over a few keys.
//!
//! Each replica cleans in small steps between the world's other events and faults. In addition, a
//! replica stays away for longer than `delete.retention.ms`, is unassigned and assigned again with
//! its old log, is elected cleanly or uncleanly, and repairs batches from its peers. Every replica
//! is checked as if it were the leader, against the uncompacted history of its last leader epoch.
//! Consumers move between the in-sync replicas, and must miss no tombstone.
//!
//! A log's *horizon* is the offset below which tombstones and markers may be removed. Its *basis*
//! is the records on which its compaction has relied, which an incomplete copy lacks. The *table*
//! is the last committed value of each key.

use super::{PARTITION, World, by_client};
use crate::partition::Role;
use crate::simulation::keyed;
use crate::testing::EAGER_POLICY;
use crate::{AppendRequest, RequiredAcks};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rookery_protocol::batch::TransactionMarker;
use rookery_protocol::compression::DecompressionLimits;
use rookery_raft::ids::{LeaderEpoch, NodeId};
use rookery_storage::{AppendOrigin, CleanerPass, CleanerPolicy, RepairOutcome};
use rookery_testing::invariants::{KeyedEntry, KeyedLog, Violation, same_table, stuck};
use rookery_testing::{every_seed, seeds};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

const STEPS: usize = 2500;
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// A byte that every batch has, and that its checksum covers.
const DAMAGED_BYTE: usize = 30;

struct Compacted {
    world: World,
    rng: StdRng,
    policy: CleanerPolicy,
    passes: [Option<CleanerPass>; 3],
    /// The replica that neither fetches nor cleans.
    away: Option<usize>,
    /// The uncompacted log of each leader epoch's leader.
    histories: BTreeMap<i32, KeyedLog>,
    /// The highest high watermark since the last unclean election, and that election's epoch.
    committed: i64,
    unclean_epoch: LeaderEpoch,
    /// The highest clean offset that each replica has had.
    cleaned: [i64; 3],
    /// When the value with this offset and key was last served.
    served: BTreeMap<(i64, u8), i64>,
    /// The highest horizon that was set while a replica was not assigned.
    partial_horizon: i64,
    /// `partial_horizon` when a leader last lacked it: the exception in `partition::horizon`.
    unprotected_end: i64,
    /// The situations that this run has reached.
    reached: BTreeSet<&'static str>,
}

pub(crate) fn run(seed: u64) -> Result<BTreeSet<&'static str>, Violation> {
    let mut run = Compacted {
        world: World { has_own_workload: true, ..World::new(seed) },
        rng: StdRng::seed_from_u64(seed.rotate_left(32)),
        // Shorter than a pass, or as long as several.
        policy: CleanerPolicy { delete_retention_ms: if seed % 3 == 2 { 800 } else { 20 }, ..EAGER_POLICY },
        passes: Default::default(),
        away: None,
        histories: BTreeMap::new(),
        committed: 0,
        unclean_epoch: LeaderEpoch::NONE,
        cleaned: [0; 3],
        served: BTreeMap::new(),
        partial_horizon: 0,
        unprotected_end: 0,
        reached: BTreeSet::new(),
    };
    for _ in 0..STEPS {
        run.observe()?;
        run.step()?;
    }
    run.heal()?;
    Ok(run.reached)
}

impl Compacted {
    fn step(&mut self) -> Result<(), Violation> {
        let index = self.rng.random_range(0..3);
        match self.rng.random_range(0..1000) {
            0..300 => self.world.step(),
            300..520 => self.exchange(index)?,
            520..580 => {
                let batch = keyed::random_batch(&mut self.rng);
                self.append(&batch);
            }
            580..860 => self.clean(index),
            860..920 => {
                self.advance_horizon(index)?;
                self.check_consumers()?;
            }
            920..965 => self.damage_and_repair(index)?,
            965..980 => self.check_table(index)?,
            980..989 => self.elect_during_copy(),
            989..992 => self.replace_disk(index),
            992..998 => self.leave_or_return(index),
            _ => self.elect(index),
        }
        if let Some(away) = self.away {
            self.world.time_out_fetch(away);
        }
        self.world.settle();
        Ok(())
    }

    fn is_online(&self, index: usize) -> bool {
        self.world.nodes[index].up && !self.world.nodes[index].failed
    }

    /// One broker does all its work without faults, so that the log makes progress.
    fn exchange(&mut self, index: usize) -> Result<(), Violation> {
        if self.away == Some(index) {
            return Ok(());
        }
        self.world.clock.0.fetch_add(5, Ordering::Relaxed);
        self.world.restart(index);
        self.world.apply_some(index);
        self.observe()?;
        self.world.exchange(index);
        Ok(())
    }

    /// Offers a batch to every broker that believes it leads.
    fn append(&mut self, batch: &bytes::Bytes) {
        let how = AppendRequest { acks: RequiredAcks::None, origin: AppendOrigin::Coordinator, ..by_client() };
        for node in self.world.nodes.iter().filter(|node| node.up) {
            let (Role::Leader, epoch) = node.partition.role() else { continue };
            node.context.heartbeat_acknowledged(node.context.clock.now());
            if let Ok(outcome) = node.partition.append_as_leader(batch.clone(), how) {
                let history = self.histories.get_mut(&epoch.0).expect("the election was observed");
                history.extend(keyed::entries(&node.partition.log(), outcome.info.first_offset));
            }
        }
    }

    fn clean(&mut self, index: usize) {
        if !self.is_online(index) || self.away == Some(index) {
            return;
        }
        let node = &mut self.world.nodes[index];
        node.partition.start_delete_retention(&self.policy).expect("the store is online");
        let Some(pass) = &mut self.passes[index] else {
            if self.rng.random_bool(0.2) {
                node.partition.log().checkpoint(node.partition.high_watermark()).expect("the store is online");
                self.passes[index] = node.partition.begin_cleaning(&self.policy, 4096).expect("the log is intact");
            }
            return;
        };
        let max_bytes = self.rng.random_range(1..3000);
        let step = pass.step(max_bytes, DecompressionLimits::of(1 << 20), node.context.clock.wall_ms());
        if step.map_or(true, |step| step.is_done) {
            self.passes[index] = None;
            node.fetchers.values_mut().for_each(|fetcher| fetcher.mention(PARTITION));
        } else if self.rng.random() {
            node.store.commit();
        }
    }

    fn advance_horizon(&mut self, index: usize) -> Result<(), Violation> {
        let partition = &self.world.nodes[index].partition;
        let before = partition.compaction_state().horizon;
        let _unless_following = partition.advance_horizon();
        let horizon = partition.compaction_state().horizon;
        if horizon > before && partition.with_leader(|leading| leading.follower_ids().count()) != Some(2) {
            self.partial_horizon = self.partial_horizon.max(horizon);
        }
        let is_behind = |id: &NodeId| horizon > before.max(self.cleaned[World::index(*id)]);
        match partition.with_leader(|leading| leading.follower_ids().find(is_behind)).flatten() {
            Some(id) => Err(Violation::new("horizon", format!("{horizon} is above the clean offset of {id}"))),
            None => Ok(()),
        }
    }

    /// Damages a batch and repairs it from a peer. If that peer cannot help, undoes the damage.
    fn damage_and_repair(&mut self, index: usize) -> Result<(), Violation> {
        let source = (index + self.rng.random_range(1..3)) % 3;
        if !self.is_online(index) || !self.is_online(source) {
            return Ok(());
        }
        let node = &self.world.nodes[index];
        node.store.commit();
        let log = node.partition.log();
        let epoch = node.partition.role().1;
        let batches = keyed::batches(&log, 0, node.partition.high_watermark());
        let candidates = (0..8).filter_map(|_| {
            let own = batches.choose(&mut self.rng)?;
            Some((own, self.world.nodes[source].partition.batch_for_peer(epoch, own.last_offset()).ok()?))
        });
        let differing = candidates.max_by_key(|(own, peer)| peer.batch.as_ref() != Some(own.bytes()));
        let Some((damaged, peer)) = differing else { return Ok(()) };
        let offset = damaged.last_offset();
        node.store.corrupt(PARTITION, offset, DAMAGED_BYTE);
        assert_eq!(log.scrub(offset, 0).map(|step| step.damaged), Ok(1));
        let run = self.world.nodes[source].partition.run_for_peer(epoch, &[offset]).expect("it served one batch");
        assert_eq!((run.batches, run.state), (vec![Ok(peer.batch.clone())], peer.state));
        let copies = [(offset, peer.batch.clone())].into();
        if node.partition.repair_run(epoch, &copies, Some(peer.state)) == Ok(vec![Ok(RepairOutcome::Queued)]) {
            node.store.commit();
        } else {
            node.store.corrupt(PARTITION, offset, DAMAGED_BYTE);
            assert_eq!(log.is_still_damaged(offset), Ok(false));
            self.reached.insert("refused repair");
            return Ok(());
        }
        match peer.batch {
            Some(copy) if copy == damaged.bytes() => return Ok(()),
            Some(_) => self.reached.insert("repair with other records"),
            None => self.reached.insert("repair of a removed batch"),
        };
        self.check_table(index)
    }

    fn leave_or_return(&mut self, index: usize) {
        if self.away.take().is_some() {
            return self.world.controller.reassign(&NODES);
        }
        self.away = Some(index);
        self.world.fence(index);
        if self.rng.random() {
            self.world.controller.reassign(&[NODES[(index + 1) % 3], NODES[(index + 2) % 3]]);
        }
    }

    /// Makes a follower copy the whole log.
    fn replace_disk(&mut self, index: usize) {
        if self.is_online(index) && self.world.controller.can_spare(NODES[index]) {
            self.world.crash(index);
            self.passes[index] = None;
            self.world.nodes[index].store = self.world.empty_store();
            self.world.nodes[index].disk_number += 1;
            self.world.restart(index);
        }
    }

    /// While a copy is incomplete, elects the replica that is away, or else that copy.
    fn elect_during_copy(&mut self) {
        if let Some(copy) = self.world.nodes.iter().position(|node| !node.partition.log().holds_basis()) {
            let elected = self.away.take().unwrap_or(copy);
            self.world.controller.reassign(&NODES);
            self.elect(elected);
        }
    }

    /// Fences the other brokers and elects this one, uncleanly if need be.
    fn elect(&mut self, index: usize) {
        self.world.heartbeat(index);
        self.world.fence((index + 1) % 3);
        self.world.fence((index + 2) % 3);
        if self.world.nodes[index].up && self.world.controller.now().state.leader == NodeId::NONE {
            self.world.apply(index, self.world.controller.log.len());
            self.world.report_log(index);
        }
        self.world.controller.elect_uncleanly();
    }

    /// The uncompacted log that a replica's log is a prefix of.
    fn history(&self, index: usize) -> Option<&KeyedLog> {
        let log = self.world.nodes[index].partition.log();
        self.histories.get(&log.end().epoch.0.max(log.compaction_state().lineage))
    }

    /// Starts the history of new leaders, and checks that every candidate could lead.
    fn observe(&mut self) -> Result<(), Violation> {
        self.world.violation.take().map_or(Ok(()), Err)?;
        let current = self.world.controller.now();
        if current.state.recovering && current.state.leader_epoch > self.unclean_epoch {
            self.unclean_epoch = current.state.leader_epoch;
            self.committed = 0;
            self.served.clear();
        }
        for (index, node) in self.world.nodes.iter().enumerate() {
            if !self.is_online(index) {
                self.passes[index] = None;
                continue;
            }
            let log = node.partition.log();
            let end = log.offsets().log_end;
            self.cleaned[index] = self.cleaned[index].max(log.compaction_state().clean_offset);
            let is_candidate = current.state.isr.contains(&node.id) || current.elr.contains(&node.id);
            if is_candidate && end < self.committed {
                let what = format!("{} ends at {end}, below the committed offset {}", node.id, self.committed);
                return Err(Violation::new("candidates", what));
            }
            let (Role::Leader, epoch) = node.partition.role() else { continue };
            if epoch == current.state.leader_epoch && log.compaction_state().horizon < self.partial_horizon {
                self.unprotected_end = self.partial_horizon;
            }
            if epoch >= self.unclean_epoch {
                self.committed = self.committed.max(node.partition.high_watermark());
            }
            if self.histories.contains_key(&epoch.0) {
                continue;
            }
            // An incomplete copy that is elected uncleanly defines the partition's contents.
            let mut history = if log.holds_basis() {
                self.check_table(index)?;
                self.history(index).cloned().unwrap_or_default()
            } else {
                self.reached.insert("election of an incomplete copy");
                keyed::entries(&log, 0)
            };
            history.split_off(&end);
            self.histories.insert(epoch.0, history);
        }
        Ok(())
    }

    fn check_table(&self, index: usize) -> Result<(), Violation> {
        let log = self.world.nodes[index].partition.log();
        let Some(history) = self.history(index).filter(|_| self.is_online(index) && log.holds_basis()) else {
            return Ok(());
        };
        // The table must not depend on tombstones that only wait for their expiry.
        let state = log.compaction_state();
        let mut consumed = keyed::consume(&log);
        consumed.retain(|offset, entry| {
            *offset >= state.clean_offset.max(state.horizon)
                || !matches!(entry, KeyedEntry::Record { is_tombstone: true, .. })
        });
        same_table(NODES[index], &consumed, history, log.offsets().log_end)
    }

    /// For `delete.retention.ms` after any replica has served a value, every replica that serves
    /// consumers has that value or a later record of its key.
    fn check_consumers(&mut self) -> Result<(), Violation> {
        let current = self.world.controller.now();
        for (index, node) in self.world.nodes.iter().enumerate() {
            let log = node.partition.log();
            let serves = current.state.isr.contains(&node.id) && node.partition.role().1 == current.state.leader_epoch;
            if !self.is_online(index) || !serves || !log.holds_basis() {
                continue;
            }
            let now_ms = node.context.clock.wall_ms();
            self.served.retain(|_, time_ms| now_ms - *time_ms < self.policy.delete_retention_ms);
            let protected = self.unprotected_end..log.last_stable_offset(node.partition.high_watermark());
            let mut newest = BTreeMap::new();
            for (offset, entry) in keyed::consume(&log) {
                let KeyedEntry::Record { key, is_tombstone, .. } = entry else { continue };
                newest.insert(key, offset);
                if !is_tombstone && protected.contains(&offset) {
                    self.served.insert((offset, key), now_ms);
                }
            }
            let missed =
                self.served.keys().find(|(offset, key)| protected.contains(offset) && newest.get(key) < Some(offset));
            if let Some((offset, key)) = missed {
                let what = format!("key {key} was just served at {offset}, and {} has no tombstone", node.id);
                return Err(Violation::new("missed_tombstone", what));
            }
        }
        Ok(())
    }

    /// Without faults, all replicas get in sync, with one record per key. Only the last record may
    /// be a tombstone.
    fn heal(&mut self) -> Result<(), Violation> {
        self.world.healing = true;
        self.away = None;
        self.world.controller.reassign(&NODES);
        for round in 0..1000 {
            for index in 0..3 {
                self.exchange(index)?;
                self.clean(index);
                self.observe()?;
                self.advance_horizon(index)?;
            }
            if round % 20 != 0 || !(0..3).all(|index| self.is_online(index)) || !self.world.is_whole() {
                continue;
            }
            (0..3).try_for_each(|index| self.check_table(index))?;
            if (0..3).all(|index| self.is_fully_compacted(index)) {
                return Ok(());
            }
            for producer_id in [1, 2] {
                self.append(TransactionMarker::new(producer_id, 0, 0, false).to_batch(1).bytes());
            }
        }
        let logs = self.world.nodes.iter().map(|node| node.partition.log());
        let logs: Vec<_> = logs.map(|log| (log.position(), log.compaction_state())).collect();
        Err(stuck(format!("after healing: {:?} {logs:?}", self.world.controller.now())))
    }

    fn is_fully_compacted(&self, index: usize) -> bool {
        let log = self.world.nodes[index].partition.log();
        let mut keys = BTreeSet::new();
        let is_needed = |entry: &KeyedEntry| match *entry {
            KeyedEntry::Record { key, is_tombstone, transaction } => {
                (!is_tombstone || keys.is_empty()) && transaction.is_none() && keys.insert(key)
            }
            KeyedEntry::Marker { .. } => true,
        };
        log.holds_basis() && keyed::entries(&log, 0).values().rev().all(is_needed)
    }
}

#[test]
fn compacted_replicas_never_revive_or_lose_a_key_or_serve_an_aborted_record() {
    let reached: BTreeSet<_> = every_seed(seeds(40, 4), run).into_iter().flatten().collect();
    assert!(std::env::var("ROOKERY_SIM_SEED").is_ok() || reached.len() == 4, "reached only {reached:?}");
}
