//! The observer: checks the state of all machines at once after every simulated millisecond.

use super::machine::{Machine, both_tiers, durable};
use super::{NODES, PARTITIONS, ProducerState, World};
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::events::{EventDetail, PartitionChangeKind, PartitionTransition};
use rookery_raft::image::{MetadataImage, PartitionRegistration};
use rookery_replica::partition::{Partition, Role};
use rookery_replica::testing::batches::read;
use rookery_testing::invariants::{
    Record, Violation, candidate, fenced_isr, kept_out, logs_match, no_duplicate, unfenced,
};
use std::sync::Arc;
use std::time::Duration;

impl World {
    pub(super) fn check_invariants(&mut self) -> Result<(), Violation> {
        self.check_metadata()?;
        self.tick_bucket()?;
        self.check_replicas()?;
        let state = (
            self.history.newest().map_or(-1, |image| image.offset.0),
            self.partitions.values().map(|p| p.committed.all().len()).sum(),
        );
        // The ISRs and ELRs are checked again only after new metadata or new commits.
        if state != self.checked && self.now.is_multiple_of(10) {
            self.checked = state;
            self.check_candidates()?;
        }
        if self.now.is_multiple_of(500) {
            self.check_logs()?;
        }
        Ok(())
    }

    /// Checks the whole logs: those of nodes with forked metadata stay unchanged, replicas agree,
    /// and none stops fetching to keep a diverged log without cause.
    fn check_logs(&self) -> Result<(), Violation> {
        for machine in &self.machines {
            let Some((logs, process)) = machine.kept_out.as_ref().zip(machine.process.as_ref()) else { continue };
            kept_out(machine.id, process.handlers().is_some(), logs, &durable(&machine.store))?;
        }
        // Both sides of a metadata fork use the same leader epochs, until a recovery merges them.
        let is_recovering = self.history.newest().is_some_and(|image| image.cluster.history().is_recovering());
        for id in self.partitions.keys() {
            if !is_recovering {
                logs_match(&self.logs(*id))?;
            }
            if let Some(machine) = self.machines.iter().find(|machine| !self.may_hold && machine.holds(*id)) {
                let what = format!("{} holds partition {}; {}", machine.id, id.partition, self.describe());
                return Err(Violation::new("needless_hold", what));
            }
        }
        Ok(())
    }

    /// All nodes must have the same cluster id, and the same metadata at the same offset.
    fn check_metadata(&mut self) -> Result<(), Violation> {
        let before = self.history.newest().map(|image| image.offset);
        let mut has_new_image = false;
        for machine in self.machines.iter_mut().filter(|machine| machine.kept_out.is_none()) {
            let Some(process) = machine.process.as_ref().filter(|process| process.is_at(self.now)) else { continue };
            let image = process.image();
            if image.offset.0 >= 0 && !machine.image.as_ref().is_some_and(|seen| Arc::ptr_eq(seen, &image)) {
                if let Some(cluster) = image.cluster.cluster_id() {
                    self.cluster.belongs(machine.id, cluster)?;
                }
                self.history.applied(machine.id, &image)?;
                machine.image = Some(image);
                has_new_image = true;
            }
            if let Some(quorum) = process.quorum().filter(|q| q.is_active()) {
                let term = quorum.leadership().borrow().term;
                if self.controllers.insert((term, machine.id)) {
                    self.seen.add("controllers");
                    self.network.trace.note(|| format!("{} controller {} term {term}", self.now, machine.id));
                }
            }
        }
        let Some(image) = self.history.newest().cloned() else { return Ok(()) };
        if has_new_image {
            self.record_fences(&image);
        }
        if Some(image.offset) != before {
            self.check_new_image(&image)?;
        }
        Ok(())
    }

    /// A fence counts only once the other brokers know of it. Until then, their fetches still
    /// confirm the leader.
    fn record_fences(&mut self, image: &MetadataImage) {
        let now = Duration::from_millis(self.now);
        for broker in image.cluster.brokers() {
            let (id, epoch) = (broker.id(), broker.epoch());
            let shows_fence =
                |image: &Arc<MetadataImage>| image.cluster.broker(id).is_some_and(|b| b.fenced && b.epoch() == epoch);
            let mut others = self.machines.iter().filter(|machine| machine.id != id && machine.process.is_some());
            let known = others.all(|machine| machine.image.as_ref().is_some_and(shows_fence));
            self.fenced.broker(id, epoch, broker.fenced && known, now);
        }
    }

    fn check_new_image(&mut self, image: &Arc<MetadataImage>) -> Result<(), Violation> {
        for broker in image.cluster.brokers() {
            if broker.fenced {
                self.seen.add("fences");
            }
            let machine = self.machines.iter_mut().find(|m| m.id == broker.id()).expect("one of ours");
            // A later registration records the broker's data loss in the metadata log.
            let registered =
                machine.process.as_ref().is_some_and(|p| p.identity().incarnation == broker.record.incarnation);
            let is_later = machine.lost_under.is_none_or(|before| broker.epoch() > before);
            if registered && is_later {
                (machine.lost, machine.lost_under) = (false, None);
            }
            // An unfenced broker must have applied its own registration.
            if let Some(process) = machine.process.as_ref().filter(|_| registered && !broker.fenced) {
                unfenced(broker.id(), process.image().offset >= broker.registered_at)?;
            }
        }
        for (_, partition) in image.topics.partitions() {
            let is_active = |id| image.cluster.broker(id).is_some_and(|broker| broker.is_active());
            fenced_isr(&partition.isr, is_active)?;
            if !partition.is_reassigning() && partition.replicas.len() < NODES as usize {
                self.seen.add("moved");
            }
        }
        self.network.trace.note(|| format!("{} metadata {}", self.now, image.offset));
        for (_, event) in image.events.range(self.events..) {
            if let EventDetail::PartitionsChanged { change: PartitionChangeKind::UncleanLeader, partitions } =
                &event.what
            {
                self.elected_uncleanly(image, &partitions.listed)?;
            }
        }
        self.events = image.events.next_number();
        Ok(())
    }

    fn elected_uncleanly(
        &mut self,
        image: &MetadataImage,
        partitions: &[PartitionTransition],
    ) -> Result<(), Violation> {
        self.seen.add("unclean_elections");
        if !self.desired_state.unclean_was_allowed && !image.cluster.history().is_recovering() {
            return Err(Violation::new("unclean", "an unclean election that no operator has allowed".to_owned()));
        }
        for transition in partitions {
            let Some(topic_id) = image.topics.id_of(&transition.topic) else { continue };
            let id = TopicIdPartition { topic_id, partition: transition.partition };
            self.unclean_epochs.insert(id, transition.leader_epoch);
            if let Some(invariants) = self.partitions.get_mut(&id) {
                invariants.elected_uncleanly(transition.leader_epoch);
            }
        }
        Ok(())
    }

    /// Reports each leader, its high watermark and its newly committed records to the invariants.
    fn check_replicas(&mut self) -> Result<(), Violation> {
        let now = self.now;
        for machine in &mut self.machines {
            if machine.process.as_ref().is_none_or(|process| !process.is_at(now)) {
                continue;
            }
            for (id, invariants) in &mut self.partitions {
                machine.refresh_log_view(*id);
                let Some(partition) = machine.replica(*id) else { continue };
                let (Role::Leader, epoch) = partition.role() else { continue };
                machine.on_disk(*id, |disk| invariants.leads(machine.id, epoch, disk))?;
                let high_watermark = partition.high_watermark();
                if invariants.high_watermarks.at(machine.id, epoch, high_watermark)?
                    && machine.open_replica(*id).is_some()
                {
                    let last = invariants.committed.all().last_key_value().map_or(0, |(last, _)| *last);
                    // Read a few known records again, to notice if they have changed.
                    let from = (last - 8).max(0).min(high_watermark);
                    invariants.visible(machine.id, epoch, &read(&partition.log(), from, high_watermark))?;
                }
            }
        }
        Ok(())
    }

    /// Every member of an ISR or ELR must have all committed records on its disk.
    fn check_candidates(&self) -> Result<(), Violation> {
        let Some(image) = self.history.newest() else { return Ok(()) };
        for (id, invariants) in &self.partitions {
            let Some(registration) = image.partition(*id) else { continue };
            // The remaining replicas hold all that survives, and the election will report that
            // records may be missing.
            if registration.is_in_doubt() {
                continue;
            }
            for member in registration.isr.iter().chain(&registration.elr) {
                let machine = self.machines.iter().find(|m| m.id == *member).expect("one of ours");
                let is_corrupt =
                    self.corrupt_batches.iter().any(|batch| self.machines[batch.at].id == *member && batch.id == *id);
                // The metadata may still list a rolled-back replica in the ELR.
                let is_unproven = machine.is_rolled_back && !registration.isr.contains(member);
                if !machine.lost && !is_corrupt && !is_unproven {
                    machine.on_disk(*id, |disk| candidate(invariants, *member, "in ISR or ELR", disk))?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn replicas_of(&self, machine: &Machine) -> impl Iterator<Item = Arc<Partition>> {
        let of_topic = self
            .topic
            .into_iter()
            .flat_map(|topic_id| (0..PARTITIONS).map(move |partition| TopicIdPartition { topic_id, partition }));
        of_topic.filter_map(|id| machine.replica(id))
    }

    fn logs(&self, id: TopicIdPartition) -> Vec<(NodeId, Vec<Record>)> {
        let all = self.machines.iter().filter_map(|machine| {
            let log = machine.open_replica(id)?.log();
            Some((machine.id, both_tiers(&log, log.offsets().log_end)))
        });
        all.collect()
    }

    pub(super) fn all_partitions(&self, holds: impl Fn(&PartitionRegistration) -> bool) -> bool {
        let Some(image) = self.history.newest() else { return false };
        let mut partitions = image.topics.partitions().peekable();
        partitions.peek().is_some() && partitions.all(|(_, partition)| holds(partition))
    }

    /// Whether the cluster has fully recovered: every node runs and votes, all metadata and logs
    /// are equal, every ISR is full, and no producer waits.
    pub(super) fn is_whole(&self) -> bool {
        let voters = self.machines.iter().all(|m| m.voting.is_settled() && m.process.is_some() && !m.lost);
        let images: Vec<_> = self.machines.iter().filter_map(|m| Some(m.process.as_ref()?.image())).collect();
        let has_same_metadata = images.windows(2).all(|pair| pair[0].offset == pair[1].offset);
        let in_sync = self.all_partitions(|p| p.isr.len() == NODES as usize && p.has_leader());
        let idle = self.producers.iter().all(|p| matches!(p.state, ProducerState::Idle { .. }));
        let ends = self.partitions.keys().all(|id| {
            let ends = self.machines.iter().filter_map(|m| Some(m.replica(*id)?.log().offsets().synced_end));
            let ends: Vec<i64> = ends.collect();
            ends.len() == NODES as usize && ends.iter().all(|end| *end == ends[0])
        });
        let intact = self.corrupt_batches.is_empty();
        voters && intact && has_same_metadata && in_sync && idle && ends
    }

    pub(super) fn final_checks(&self) -> Result<(), Violation> {
        for (id, invariants) in &self.partitions {
            let logs = self.logs(*id);
            logs_match(&logs)?;
            for (node, log) in &logs {
                candidate(invariants, *node, "at the end", log)?;
                no_duplicate(log)?;
                if *log != logs[0].1 {
                    let what = format!("the logs of {node} and {} differ at the end", logs[0].0);
                    return Err(Violation::new("one_value", what));
                }
            }
        }
        Ok(())
    }
}
