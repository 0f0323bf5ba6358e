//! Runs in which only the bucket has some acknowledged records. None of the uploaded ones may be
//! lost or replaced, which the audit and the final fetches check.
//!
//! The parent module defines *pointer*, *remote end* and *restore point*. A *hole* is a range above
//! a pointer's end that the replicas have already deleted locally.

use super::{PROGRESS_WITHIN, assert_seeds_cover, tiered};
use crate::simulation::cluster::machine::Machine;
use crate::simulation::cluster::operator::TOPIC;
use crate::simulation::cluster::{Seen, Violation, World, stuck};
use crate::simulation::network::address;
use rand::RngExt;
use rookery_api::RestoreTopic;
use rookery_protocol::messages::DeleteTopicsRequest;
use rookery_protocol::messages::delete_topics::DeleteTopicState;
use rookery_raft::controller::recovery_control::RecoveryCommand;
use rookery_raft::controller::{ControllerCommand, ControllerRequest, ElectLeadersRequest, ElectionRequest};
use rookery_raft::ids::{ClusterId, DirectoryId, QuorumNodeId, TermId, TopicIdPartition};
use rookery_raft::quorum::recovery::{BucketRestore, Rewrite, StoredMetadata};
use rookery_raft::record::Voter;
use rookery_remote::{owner, point};
use rookery_testing::invariants::AckedDurable;
use rookery_testing::seeds;
use uuid::Uuid;

impl World {
    /// The only replica that can be elected ends below the remote end.
    fn run_unclean_below_remote_end(&mut self) -> Result<Seen, Violation> {
        self.until_seen("segments")?;
        let id = self.first_plain_partition();
        let [complete, lagging, _] = self.draw_machines();
        self.let_one_replica_do();
        self.reassign(0, &[complete, lagging]);
        self.until(5_000, "two replicas", |world| !world.all_partitions(|p| p.replicas.len() == 3))?;
        let end = self.machines[lagging].replica(id).expect("it was kept").log().offsets().log_end;
        self.crash(lagging, 600_000);
        self.until(PROGRESS_WITHIN, "uploads of one replica", |world| world.audit().logs[&id].remote_end > end)?;
        self.crash(complete, 600_000);
        self.machines[lagging].starts = self.now;
        self.desired_state.unclean_was_allowed = true;
        let target = self.producers[0].acks + 5;
        self.repeat_until("writes to the lagging replica", |world| {
            let request = ElectLeadersRequest { election: ElectionRequest::Unclean, partitions: None };
            world.submit(ControllerRequest::ElectLeaders(request));
            Ok(world.producers[0].acks >= target)
        })?;
        self.heal_and_check()
    }

    /// The quorum is recovered from metadata that has a deleted manifest, or no pointer at all.
    fn run_stale_pointers(&mut self, has_pointer: bool) -> Result<Seen, Violation> {
        self.until_healthy()?;
        let id = self.first_plain_partition();
        if has_pointer {
            self.until_seen("remote_reads")?;
        }
        let [survivor, ..] = self.draw_machines();
        let earlier = self.machines[survivor].copy();
        self.until_seen("remote_reads")?;
        let stale = self.audit().logs[&id].pointer;
        self.until(PROGRESS_WITHIN, "a deleted manifest, and a hole above its end", |world| {
            let has_hole = |machine: &Machine| machine.replica(id).is_some_and(|r| r.log().local_start() > stale.end);
            !world.audit().stored.contains(&(id, stale.manifest)) && world.machines.iter().all(has_hole)
        })?;
        self.crash_all();
        self.machines[survivor].quorum_disk = earlier.quorum_disk;
        self.machines[survivor].snapshots = earlier.snapshots;
        let owed = self.end_history();
        self.recover_quorum(survivor)?;
        let seen = self.end_with(&owed)?;
        match self.audit().logs[&id].log_start {
            0 => Ok(seen),
            start => Err(Violation::new("acked_durable", format!("the recovery deleted the records below {start}"))),
        }
    }

    /// With `crashes`, the active controller is killed around the first attempt.
    fn run_topic_restore(&mut self, crashes: bool) -> Result<Seen, Violation> {
        self.settings.push(("remote.storage.restore.retention.ms", "5000"));
        self.until_seen("remote_reads")?;
        self.hold_producers(u64::MAX);
        let acked = self.acked_by_partition();
        self.request_point()?;
        let deleted = self.first_plain_partition().topic_id;
        self.partitions.clear();
        let topics = vec![DeleteTopicState { name: None, topic_id: deleted.0 }];
        self.request(0, 6, &DeleteTopicsRequest { topics, timeout_ms: 1_000, ..Default::default() })?;
        self.until(5_000, "the deletion", |world| !world.newest_image().is_tiered(deleted))?;
        self.tiered_mut().audit.expect_restore();
        self.until_seen("complete_points")?;
        if let Some(controller) = self.controller_machine().filter(|_| crashes) {
            self.crash_at_request(controller);
        }
        self.repeat_until("the restored topic", |world| {
            // A repeated request is refused while the copy runs, and after it.
            let response = world.call_tiering(|tiering| async move {
                Ok(tiering.restore_topic(RestoreTopic { topic: TOPIC.to_owned(), ..Default::default() }).await)
            })?;
            world.network.trace.note(|| format!("{} topic restore: {response:?}", world.now));
            Ok(world.newest_image().topics.by_name(TOPIC).is_some())
        })?;
        // The operator then adopts the new topic id.
        self.topic = None;
        (0..self.producers.len()).for_each(|producer| self.restart_producer(producer));
        self.hold_producers(self.now);
        self.heal();
        self.until_writable()?;
        self.check_restored(&acked)
    }

    fn run_cluster_restore(&mut self) -> Result<Seen, Violation> {
        self.until_seen("segments")?;
        self.lossless_faults(2_000)?;
        self.heal();
        self.until_writable()?;
        let member = self.join_group()?;
        let offset = self.audit().logs[&self.first_plain_partition()].stable_before(self.now);
        self.commit_offset(&member, offset)?;
        let acked = self.acked_by_partition();
        self.request_point()?;
        // Later uploads leave objects that the restored cluster must ignore, and then delete.
        let millis = self.rng.random_range(0..600);
        self.pass(millis)?;
        self.restore_cluster()?;
        let restored = self.fetch_offset()?;
        if restored != offset {
            return Err(Violation::new("short_point", format!("the group's offset {offset} became {restored}")));
        }
        self.check_restored(&acked)
    }

    /// Wipes every machine, and takes the steps of `rookery restore --from` on one. Another one
    /// crashes while it reads the bucket.
    pub(super) fn restore_cluster(&mut self) -> Result<(), Violation> {
        self.crash_all();
        for at in 0..self.machines.len() {
            let directory = self.machines[at].directory + 1000;
            self.machines[at] = Machine::new(self.machines[at].id, directory, self.empty_store(directory), 0);
        }
        self.end_history();
        self.cluster = Default::default();
        self.tiered_mut().audit.expect_restore();
        self.tiered_mut().fetch = None;

        let [first, crashing, _] = self.draw_machines();
        let cluster_id = ClusterId(Uuid::from_u128(self.rng.random()));
        let term_id = TermId(self.rng.random());
        let audit = self.audit();
        let previous = audit.run(owner::read(&audit.bucket))?.expect("the bucket was claimed");
        let name = audit.run(point::choose(&audit.bucket, None))?.expect("a point was published");
        let source = StoredMetadata::of_image(audit.read_point(&name)?.image);
        audit.run(owner::take_over(&audit.bucket, &previous, &cluster_id.to_string()))?;
        let machine = &self.machines[first];
        let id = QuorumNodeId { node_id: machine.id, directory_id: DirectoryId(Uuid::from_u128(machine.directory)) };
        let mut rewrite = Rewrite::new(vec![Voter { id, address: address(machine.id).to_string() }], term_id);
        rewrite.new_cluster_id = Some(cluster_id);
        rewrite.from_bucket = Some(BucketRestore { point: name.to_string(), ..Default::default() });
        rewrite.write(&source, &mut machine.quorum_disk.open(), &machine.snapshots).expect("the log is empty");
        machine.cluster.get_or_init(|| cluster_id);

        self.crash_at_request(crashing);
        self.until_writable()?;
        self.heal();
        if self.newest_image().cluster.history().is_recovering() {
            self.command(&ControllerCommand::Recovery(RecoveryCommand::Finish))?;
        }
        Ok(())
    }

    fn first_plain_partition(&self) -> TopicIdPartition {
        TopicIdPartition { topic_id: self.topic.expect("it was created"), partition: 0 }
    }

    fn acked_by_partition(&self) -> Vec<AckedDurable> {
        self.partitions.values().map(|invariants| invariants.acked.clone()).collect()
    }

    fn check_restored(&mut self, acked: &[AckedDurable]) -> Result<Seen, Violation> {
        for (id, acked) in self.partitions.keys().zip(acked) {
            acked.all_in(|| format!("the restored {id}"), &self.audit().logs[id].uploaded_records())?;
        }
        self.heal_and_check()
    }

    fn repeat_until(
        &mut self,
        what: &str,
        attempt: impl Fn(&mut World) -> Result<bool, Violation>,
    ) -> Result<(), Violation> {
        let deadline = self.now + PROGRESS_WITHIN;
        while !attempt(self)? {
            if self.now > deadline {
                return Err(stuck(format!("never: {what}; {}", self.describe())));
            }
            self.pass(200)?;
        }
        Ok(())
    }
}

#[test]
fn an_unclean_election_keeps_the_records_of_the_bucket() {
    let expected = ["unclean_elections", "remote_reads"];
    assert_seeds_cover(seeds(1, 20), |seed| tiered(seed, World::run_unclean_below_remote_end), &expected);
}

#[test]
fn a_quorum_recovery_with_stale_pointers_loses_no_record() {
    assert_seeds_cover(
        seeds(6, 20),
        |seed| tiered(seed, |world| world.run_stale_pointers(seed % 3 != 1)),
        &["remote_reads"],
    );
}

#[test]
fn a_deleted_topic_is_restored_and_its_old_objects_are_deleted() {
    assert_seeds_cover(
        seeds(1, 20),
        |seed| tiered(seed, |world| world.run_topic_restore(seed % 3 != 1)),
        &["deleted_objects"],
    );
}

#[test]
fn a_wiped_cluster_is_restored_with_its_records_and_offsets() {
    assert_seeds_cover(
        seeds(1, 10),
        |seed| tiered(seed, World::run_cluster_restore),
        &["saved_offsets", "remote_reads"],
    );
}
