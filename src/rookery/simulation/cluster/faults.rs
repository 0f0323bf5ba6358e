//! Injects and repairs faults of the machines, their disks and the network between them.

use super::machine::{CorruptBatch, Voting, durable};
use super::{MIN_INSYNC, World};
use bytes::Bytes;
use rand::RngExt;
use rand::seq::IndexedRandom;
use rookery_raft::controller::DiskSpace;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::PartitionRegistration;
use rookery_raft::quorum::QuorumStorageError;
use rookery_storage::memory_store::Fault as StoreFault;
use rookery_storage::{LogStore, StoreHealth};
use std::sync::Arc;
use std::sync::atomic::Ordering;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// A process dies. Its unsynced writes are lost or kept at random.
    Crash,
    /// A process is stopped for a while.
    Pause,
    /// A node is cut off from all others.
    Isolate,
    /// A node either cannot receive or cannot send.
    OneWay,
    /// Two nodes cannot reach each other; the third reaches both.
    CutLink,
    /// Packet loss and delay on all links.
    DegradeLinks,
    /// The metadata quorum's messages are dropped; all others are delivered.
    NoQuorum,
    /// A commit fails, and with it the store; the next open may find nothing.
    FailSync,
    /// A disk is slow, or hangs.
    SlowDisk,
    /// A disk is low on space, down to its reserve, or so full that a commit fails.
    FullDisk,
    /// The disk of the metadata log fails.
    QuorumDisk,
    /// A machine comes back without its records, or without its whole disk.
    LoseDisk,
    /// Bytes of a stored batch are corrupted.
    Corrupt,
    /// All machines lose power.
    PowerCut,
    /// A controlled shutdown and a restart.
    Leave,
    /// A rolling restart of all nodes.
    Rolling,
    /// An operator changes `min.insync.replicas`.
    MinInsync,
    /// An operator allows unclean elections, or requests one.
    Unclean,
    /// An operator starts or cancels a reassignment. It has its own schedule, so that the seeds of
    /// the other schedules keep their meaning.
    Move,
    /// An operator removes a voter and adds it again. It also has its own schedule.
    Vote,
    /// An operator switches whether records are acknowledged before they are synced. It has its own
    /// schedule.
    Durability,
}

impl Fault {
    const ALL: [Self; 18] = [
        Self::Crash,
        Self::Pause,
        Self::Isolate,
        Self::OneWay,
        Self::CutLink,
        Self::DegradeLinks,
        Self::NoQuorum,
        Self::FailSync,
        Self::SlowDisk,
        Self::FullDisk,
        Self::QuorumDisk,
        Self::LoseDisk,
        Self::Corrupt,
        Self::PowerCut,
        Self::Leave,
        Self::Rolling,
        Self::MinInsync,
        Self::Unclean,
    ];
}

impl World {
    /// Chooses the run's fault kinds. A third of the seeds use all kinds and the rest a random
    /// subset, except for unclean elections, which a sixth of the seeds use. `ROOKERY_SIM_FAULTS`
    /// overrides the choice.
    pub(super) fn choose_fault_kinds(&mut self, seed: u64) {
        let all = seed.is_multiple_of(3);
        let named = std::env::var("ROOKERY_SIM_FAULTS").ok();
        let is_enabled = |fault: &Fault| match &named {
            Some(names) => names.split(',').any(|name| name == format!("{fault:?}")),
            // Rare, because an unclean election may lose records, which weakens the invariants.
            None if *fault == Fault::Unclean => self.rng.random_range(0..6) == 0,
            None => all || self.rng.random_range(0..3) == 0,
        };
        self.fault_kinds = Fault::ALL.into_iter().filter(is_enabled).collect();
    }

    /// Injects one fault of the run's kinds, at a random machine and for a random time.
    pub(super) fn fault(&mut self) {
        self.tiered.iter_mut().for_each(|tiered| tiered.faults.begin());
        let Some(fault) = self.fault_kinds.choose(&mut self.rng).copied() else { return };
        let at = self.rng.random_range(0..self.machines.len());
        let duration_ms = self.rng.random_range(50..3000);
        let until = self.now + duration_ms;
        self.network.trace.note(|| format!("{} {fault:?} at {at} for {duration_ms}", self.now));
        match fault {
            Fault::Crash => self.crash(at, duration_ms),
            Fault::Pause => self.pause(at, until),
            // Twice as long, so that it can outlast the broker's fencing and its lease.
            Fault::Isolate => self.isolate(at, until + duration_ms, (true, true)),
            Fault::OneWay => {
                let way = if self.chance(50) { (true, false) } else { (false, true) };
                self.isolate(at, until, way);
            }
            Fault::CutLink => self.cut_link(at, until),
            Fault::DegradeLinks => self.degrade_links(until),
            Fault::NoQuorum => self.stop_votes(until + duration_ms),
            Fault::FailSync if self.chance(25) => self.machines[at].forgets = true,
            Fault::FailSync => {
                let kept = self.rng.random_range(0..=self.machines[at].store.unsynced());
                if self.fail_commit(at, StoreFault::FsyncFails { kept }) {
                    self.seen.add("failed_syncs");
                }
            }
            Fault::SlowDisk => {
                self.seen.add("slow_disks");
                self.machines[at].slow_disk = true;
                if self.chance(40) {
                    self.machines[at].disk_hangs_until = until;
                }
                self.link_fault_ends.push(until);
            }
            Fault::FullDisk => self.fill_disk(at, until),
            Fault::QuorumDisk => self.fail_quorum_disk(at, until),
            Fault::LoseDisk => {
                let whole = self.chance(50);
                self.lose_disk(at, duration_ms, whole);
            }
            Fault::Corrupt => self.corrupt(at),
            Fault::PowerCut => {
                self.seen.add("power_cuts");
                for at in 0..self.machines.len() {
                    let duration_ms = self.rng.random_range(10..600);
                    self.crash(at, duration_ms);
                }
            }
            Fault::Leave => self.leave(at),
            Fault::Rolling => {
                self.seen.add("rolling");
                for at in 0..self.machines.len() {
                    self.rolling.push((self.now + 1500 * at as u64, at));
                }
            }
            Fault::MinInsync => self.request_min_insync(),
            Fault::Unclean => self.request_unclean_elections(until + duration_ms),
            Fault::Move => self.request_reassignment(),
            Fault::Vote => self.request_voter_removal(at),
            Fault::Durability => self.request_durability(),
        }
    }

    // ---- processes ----

    pub(super) fn crash(&mut self, at: usize, down_for: u64) {
        let Some(process) = self.machines[at].process.take() else { return };
        self.seen.add("crashes");
        process.end();
        let kept = self.rng.random_range(0..=self.machines[at].store.unsynced());
        let machine = &mut self.machines[at];
        machine.store.crash(kept);
        // Records that counted before they were synced may be gone. The flag stays set until the
        // broker has reported the loss.
        machine.lost |= self.desired_state.unsynced_counted;
        machine.store.reopen().expect("reopens");
        machine.quorum_disk.crash();
        self.network.trace.note(|| format!("{} crash {} kept {kept}", self.now, machine.id));
        self.record_exit(at, down_for);
        if self.desired_state.unsynced_counted {
            self.machines[at].lose_unsynced();
        }
    }

    fn record_exit(&mut self, at: usize, down_for: u64) {
        let machine = &mut self.machines[at];
        machine.left = durable(&machine.store);
        (machine.stopped, machine.resumes, machine.starts) = (None, None, self.now + down_for);
        self.network.process_ended(machine.id);
    }

    pub(super) fn pause(&mut self, at: usize, until: u64) {
        let machine = &mut self.machines[at];
        if let Some(process) = machine.running() {
            self.seen.add("pauses");
            process.wake_at(self.now);
            (machine.stopped, machine.resumes) = (Some(self.now), Some(until));
        }
    }

    /// Begins a controlled shutdown, which [`Self::depart`] completes.
    pub(super) fn leave(&mut self, at: usize) {
        if let Some(process) = self.machines[at].running() {
            process.wake_at(self.now);
            process.leave();
        }
    }

    /// Ends a process after its controlled shutdown, and closes its store cleanly.
    pub(super) fn depart(&mut self, at: usize) {
        let down_for = self.rng.random_range(10..600);
        let machine = &mut self.machines[at];
        let Some(process) = machine.process.take() else { return };
        self.seen.add("departures");
        process.close();
        machine.quorum_disk.crash();
        machine.store.reopen().expect("reopens");
        self.record_exit(at, down_for);
    }

    // ---- the network ----

    /// Cuts a node's outgoing links, its incoming links, or both.
    pub(super) fn isolate(&mut self, at: usize, until: u64, (out, inward): (bool, bool)) {
        self.seen.add("cuts");
        let id = self.machines[at].id;
        let others: Vec<NodeId> = self.machines.iter().map(|m| m.id).filter(|other| *other != id).collect();
        for other in others {
            self.network.way(id, other).cut |= out;
            self.network.way(other, id).cut |= inward;
        }
        self.link_fault_ends.push(until);
    }

    fn cut_link(&mut self, at: usize, until: u64) {
        self.seen.add("cuts");
        let (one, other) = (self.machines[at].id, self.machines[(at + 1) % self.machines.len()].id);
        self.network.way(one, other).cut = true;
        self.network.way(other, one).cut = true;
        self.link_fault_ends.push(until);
    }

    /// Cuts the metadata quorum's traffic on all links.
    pub(super) fn stop_votes(&mut self, until: u64) {
        self.seen.add("no_quorum");
        for (from, to) in self.pairs() {
            self.network.way(from, to).votes_cut = true;
        }
        self.link_fault_ends.push(until);
    }

    pub(super) fn pairs(&self) -> Vec<(NodeId, NodeId)> {
        let ids = self.machines.iter().map(|machine| machine.id);
        ids.clone().flat_map(|from| ids.clone().filter(move |to| *to != from).map(move |to| (from, to))).collect()
    }

    fn degrade_links(&mut self, until: u64) {
        self.seen.add("lossy");
        for (from, to) in self.pairs() {
            let (loss, delay) = (self.rng.random_range(0..30), self.rng.random_range(0..120));
            let way = self.network.way(from, to);
            (way.loss, way.delay) = (loss, delay);
        }
        self.link_fault_ends.push(until);
    }

    /// Repairs all links and slow disks once the last of these faults has ended.
    pub(super) fn repair_links(&mut self) {
        let before = self.link_fault_ends.len();
        self.link_fault_ends.retain(|until| *until > self.now);
        if self.link_fault_ends.len() < before && self.link_fault_ends.is_empty() {
            self.network.repair();
            self.machines.iter_mut().for_each(|machine| machine.slow_disk = false);
        }
    }

    // ---- disks ----

    /// Makes the next commit fail. Returns false if the store is already offline.
    fn fail_commit(&mut self, at: usize, fault: StoreFault) -> bool {
        let machine = &mut self.machines[at];
        let is_online = machine.store.health() == StoreHealth::Online;
        if is_online {
            machine.store.inject(fault);
            machine.sync_fails = true;
        }
        is_online
    }

    fn fill_disk(&mut self, at: usize, until: u64) {
        let level = if self.chance(50) { DiskSpace::Low } else { DiskSpace::Reserve };
        let (fails_commit, no_reserve) = (self.chance(40), self.chance(30));
        if fails_commit && self.fail_commit(at, StoreFault::DiskFull) {
            self.seen.add("full_to_the_end");
        }
        self.seen.add("full_disks");
        self.machines[at].full_until = until;
        self.machines[at].space.fill(level, fails_commit && no_reserve);
    }

    /// Corrupts a committed batch that the other two machines also hold. Two copies of the same
    /// data are never corrupt at once.
    fn corrupt(&mut self, at: usize) {
        let is_corrupt_elsewhere = self.corrupt_batches.iter().any(|batch| batch.at != at);
        let lost = self.machines.iter().any(|machine| machine.lost || !machine.voting.is_settled());
        let is_min_insync_lowered = self.desired_state.least_insync < MIN_INSYNC;
        if is_corrupt_elsewhere
            || lost
            || is_min_insync_lowered
            || self.machines[at].process.is_none()
            || self.partitions.is_empty()
        {
            return;
        }
        let ids: Vec<TopicIdPartition> = self.partitions.keys().copied().collect();
        let id = *ids.choose(&mut self.rng).expect("there are some");
        let committed = self.partitions[&id].committed.all();
        let Some(last) = committed.last_key_value().map(|(last, _)| *last) else { return };
        let offset = self.rng.random_range(0..=last);
        let copies: Vec<_> = self.machines.iter().map(|machine| machine.store.stored_batch(id, offset)).collect();
        let Some(intact) = copies[at].clone().filter(|intact| copies.iter().all(|copy| copy.as_ref() == Some(intact)))
        else {
            return;
        };
        // The replica may have to discard its log. A replica that has the same bytes but is in
        // neither the ISR nor the ELR could only take over by an unclean election.
        let registration = self.history.newest().and_then(|image| image.partition(id));
        if !registration.is_some_and(|p| has_other_candidate(p, self.machines[at].id)) {
            return;
        }
        self.seen.add("corrupted");
        let byte = self.rng.random_range(8..intact.len());
        self.machines[at].store.corrupt(id, offset, byte);
        if byte.is_multiple_of(3) {
            // The offset delta too: a log cannot recover such a header when it opens.
            [25, 26].into_iter().for_each(|byte| self.machines[at].store.corrupt(id, offset, byte));
        }
        self.corrupt_batches.push(CorruptBatch { at, id, offset });
    }

    /// Forgets corrupt batches that have been repaired or removed with their log, and triggers a
    /// scrub for the rest.
    pub(super) fn poll_corruption(&mut self) {
        if self.corrupt_batches.is_empty() || !self.now.is_multiple_of(20) {
            return;
        }
        let machines = &self.machines;
        let stored = |at: usize, batch: &CorruptBatch| machines[at].store.stored_batch(batch.id, batch.offset);
        // A batch is intact if another machine has the same bytes. After an unclean election it may
        // be a different record from the original.
        let is_intact = |batch: &CorruptBatch, stored_bytes: &Bytes| {
            (0..machines.len()).any(|at| at != batch.at && stored(at, batch).as_ref() == Some(stored_bytes))
        };
        let (corrupt_batches, repaired): (Vec<CorruptBatch>, Vec<CorruptBatch>) =
            std::mem::take(&mut self.corrupt_batches).into_iter().partition(|batch| {
                stored(batch.at, batch).is_some_and(|stored_bytes| !is_intact(batch, &stored_bytes))
            });
        self.corrupt_batches = corrupt_batches;
        for batch in repaired {
            self.seen.add("corruption_repaired");
            self.machines[batch.at].drop_log_view(batch.id);
        }
        if self.now.is_multiple_of(300) {
            for at in self.corrupt_batches.iter().map(|batch| batch.at).collect::<Vec<_>>() {
                if let Some(process) = self.machines[at].running() {
                    process.wake_at(self.now);
                    process.scrub();
                }
            }
        }
    }

    pub(super) fn free_disk_space(&mut self) {
        for machine in self.machines.iter().filter(|machine| self.now >= machine.full_until) {
            machine.space.empty();
        }
    }

    fn fail_quorum_disk(&mut self, at: usize, until: u64) {
        self.seen.add("quorum_disks");
        let clock = self.clock.clone();
        let full = move || QuorumStorageError::DiskFull("no space left".into());
        let fault = move |_: &[_], _| if clock.load(Ordering::Relaxed) < until { Err(full()) } else { Ok(()) };
        self.machines[at].quorum_disk.set_fault(Some(Box::new(fault)));
        self.machines[at].starts = until;
    }

    /// Whether a machine can lose its disk without the loss of any committed data.
    fn can_lose_disk(&self, at: usize) -> bool {
        let id = self.machines[at].id;
        let has_other_candidates = self.all_partitions(|p| has_other_candidate(p, id));
        let others_are_intact = self.machines.iter().all(|m| m.id == id || (!m.lost && m.voting.is_settled()));
        // The only in-sync or intact copy must not be lost.
        let may_have_only_copy =
            self.desired_state.least_insync < MIN_INSYNC || self.corrupt_batches.iter().any(|batch| batch.at != at);
        !may_have_only_copy
            && has_other_candidates
            && others_are_intact
            && self.machines[at].voting.is_settled()
            && !self.machines[at].lost
    }

    /// Fails the disk of a running process in the middle of a commit and brings it back empty,
    /// unless that would lose committed data. Returns whether it did.
    pub(super) fn forget(&mut self, at: usize) -> bool {
        let forgets = std::mem::take(&mut self.machines[at].forgets);
        if !forgets || !self.can_lose_disk(at) || self.machines[at].store.health() != StoreHealth::Online {
            return false;
        }
        let machine = &mut self.machines[at];
        let (store, on_disk) = (machine.store.clone(), durable(&machine.store));
        let Some(process) = machine.running() else { return false };
        let epoch = process.identity().broker_epoch;
        process.wake_at(self.now - 1);
        process.within(|| store.fail_and_forget());
        machine.lose(on_disk);
        (machine.lost, machine.lost_under) = (true, Some(epoch));
        machine.left.clear();
        self.seen.add("forgotten");
        true
    }

    /// Crashes a machine and brings it back without its synced data, unless that would lose
    /// committed data. It loses either its records, keeping its directory id, or (`whole`) the
    /// entire disk including its quorum vote, and gets a new directory id.
    pub(super) fn lose_disk(&mut self, at: usize, down_for: u64, whole: bool) {
        if !self.can_lose_disk(at) {
            return;
        }
        self.crash(at, down_for);
        if whole {
            self.seen.add("wipes");
            self.machines[at].directory += 1000;
        } else {
            self.seen.add("lost_logs");
        }
        let store = self.empty_store(self.machines[at].directory);
        let machine = &mut self.machines[at];
        (machine.store, machine.lost) = (store, true);
        let left = std::mem::take(&mut machine.left);
        machine.lose(left);
        if whole {
            machine.quorum_disk.wipe();
            machine.snapshots.wipe();
            machine.cluster = Arc::default();
            machine.voting = Voting::Without;
        } else {
            machine.store.lose_log();
        }
    }

    /// Begins the controlled shutdowns of a rolling restart that are due.
    pub(super) fn leave_in_turn(&mut self) {
        let due: Vec<usize> = self.rolling.iter().filter(|(when, _)| *when <= self.now).map(|(_, at)| *at).collect();
        self.rolling.retain(|(when, _)| *when > self.now);
        due.into_iter().for_each(|at| self.leave(at));
    }

    /// Ends all faults, and lets stopped machines start or resume.
    pub(super) fn heal(&mut self) {
        self.network.trace.note(|| format!("{} healed", self.now));
        self.network.repair();
        self.link_fault_ends.clear();
        self.rolling.clear();
        self.desired_state.heal();
        self.tiered.iter_mut().for_each(|tiered| tiered.faults.end());
        for machine in &mut self.machines {
            machine.quorum_disk.set_fault(None);
            (machine.slow_disk, machine.disk_hangs_until, machine.full_until) = (false, 0, 0);
            machine.forgets = false;
            machine.starts = machine.starts.min(self.now + 10);
            machine.resumes = machine.resumes.map(|resumes| resumes.min(self.now));
        }
    }
}

/// Whether a replica other than `than` could be elected cleanly.
fn has_other_candidate(partition: &PartitionRegistration, than: NodeId) -> bool {
    partition.isr.iter().chain(&partition.elr).any(|other| *other != than)
}
