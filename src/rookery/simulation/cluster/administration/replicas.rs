//! Checks the logs of the brokers directly, so that a loss shows before the replica leads and
//! before a later deletion hides it.

use super::topics::has_short_retention;
use super::{LedPartition, Shared, TOPICS, Violation, World, partitions};
use crate::simulation::cluster::workload::records::{Content, FetchedRecord, fetched_records};
use rookery_protocol::messages::fetch::{AbortedTransaction, PartitionData};
use rookery_raft::image::MetadataImage;
use rookery_replica::partition::Role;
use rookery_storage::{PartitionLog, ReadLimit};
use std::fmt::Write;

const CHECK_INTERVAL_MS: u64 = 50;

/// Runs every millisecond: records short retentions, and periodically checks the ISRs.
pub(super) fn watch(world: &World, shared: &mut Shared) -> Result<(), Violation> {
    // Paused brokers count too: they resume with their old metadata.
    for image in world.machines.iter().filter_map(|machine| machine.image.as_ref()) {
        let expiring = TOPICS.into_iter().filter(|topic| has_short_retention(image, topic));
        expiring.for_each(|topic| shared.retained.expire(topic, world.now));
    }
    if !world.now.is_multiple_of(CHECK_INTERVAL_MS) {
        return Ok(());
    }
    shared.retained.unclean_epochs.clone_from(&world.unclean_epochs);
    let image = world.history.newest().expect("the cluster has formed");
    partitions(image).into_iter().try_for_each(|partition| check_isr(world, shared, image, partition))
}

/// The log of each in-sync replica spans all records that must exist.
fn check_isr(
    world: &World,
    shared: &mut Shared,
    image: &MetadataImage,
    partition: LedPartition,
) -> Result<(), Violation> {
    let isr = &image.partition(partition.id).expect("it was listed").isr;
    for machine in world.machines.iter().filter(|machine| isr.contains(&machine.id) && !machine.lost) {
        let Some(replica) = machine.open_replica(partition.id) else { continue };
        let log = replica.log();
        let offsets = log.offsets();
        let span = offsets.log_start..offsets.log_end;
        if let Some(lost) = shared.retained.required(partition.id).iter().find(|record| !span.contains(&record.offset))
        {
            return Err(Violation::new(
                "lost_record",
                format!("{} is in sync with {span:?}, without {lost:?}", machine.id),
            ));
        }
        if replica.role().0 == Role::Leader && offsets.log_start > 0 {
            if span.is_empty() && has_short_retention(image, partition.topic) {
                shared.seen.add("logs_emptied_by_retention");
            }
            if log.last_stable_offset(offsets.log_end) == offsets.log_start && !span.is_empty() {
                shared.seen.add("log_starts_inside_transactions");
            }
        }
    }
    Ok(())
}

/// What a `read_committed` consumer would get if this replica led.
fn read_all(log: &PartitionLog) -> Vec<FetchedRecord> {
    let offsets = log.offsets();
    let mut records = Vec::new();
    let mut next = offsets.log_start;
    while next < offsets.log_end {
        let limit = ReadLimit { max_bytes: 1 << 20, at_least_one: true };
        let read = log.read(next, offsets.log_end, limit).expect("the log is intact");
        let aborted = log.aborted_transactions(next..read.next_offset).expect("the index is intact");
        let aborted = aborted
            .iter()
            .map(|entry| AbortedTransaction { producer_id: entry.producer_id, first_offset: entry.first_offset });
        records.extend(fetched_records(PartitionData {
            aborted_transactions: Some(aborted.collect()),
            records: Some(read.batches.into_iter().collect()),
            ..Default::default()
        }));
        next = read.next_offset;
    }
    records
}

/// All replicas hold the required records, agree on them, and have no open transaction.
pub(super) fn check_final(world: &mut World, shared: &mut Shared) -> Result<(), Violation> {
    let image = world.history.newest().expect("the cluster has formed").clone();
    for partition in partitions(&image) {
        let mut logs = Vec::new();
        for machine in &world.machines {
            let violation =
                |invariant, what: String| Violation::new(invariant, format!("{partition:?} on {}: {what}", machine.id));
            let log = machine
                .open_replica(partition.id)
                .ok_or_else(|| violation("stuck_replica", "no log".to_owned()))?
                .log();
            let offsets = log.offsets();
            let stable = log.last_stable_offset(offsets.log_end);
            if stable != offsets.log_end {
                return Err(violation("stuck_transaction", format!("the last stable offset is {stable}")));
            }
            let mut records = read_all(&log);
            if records.first().is_some_and(|first| first.offset < offsets.log_start) {
                world.seen.add("log_starts_inside_batches");
            }
            records.retain(|record| record.offset >= offsets.log_start);
            if !records.iter().map(|record| record.offset).eq(offsets.log_start..offsets.log_end) {
                return Err(violation("lost_record", format!("the log has a gap: {records:?}")));
            }
            for record in &records {
                let (Content::Plain(value) | Content::Transactional(value)) = record.content else { continue };
                shared.retained.check_topic(value, partition.id.topic_id)?;
                shared.history.read(value, partition.id.partition, record.offset)?;
            }
            for required in shared.retained.required(partition.id) {
                let found = records.iter().find(|record| record.offset == required.offset).map(|record| record.content);
                if !matches!(found, Some(Content::Plain(value) | Content::Transactional(value)) if value == required.value)
                {
                    return Err(violation("lost_record", format!("{found:?} instead of {required:?}")));
                }
                world.seen.add("retained_records");
            }
            logs.push(records);
        }
        // Log starts may differ: a leader can fail before its followers learn of a deletion.
        for (one, other) in logs.iter().zip(logs.iter().cycle().skip(1)) {
            if let Some(pair) = one.iter().rev().zip(other.iter().rev()).find(|(one, other)| one != other) {
                return Err(Violation::new("one_value", format!("replicas of {partition:?} differ: {pair:?}")));
            }
        }
    }
    let is_kept = |id: &_| image.partition(*id).is_none() && world.machines.iter().any(|m| m.replica(*id).is_some());
    if let Some(id) = shared.retained.partitions().find(is_kept) {
        return Err(Violation::new("deleted_topic", format!("a broker still has a replica of {id}")));
    }
    shared.retained.check_history()
}

/// One line for each partition and each of its replicas.
pub(super) fn describe(world: &World) -> String {
    let image = world.history.newest().expect("the cluster has formed");
    let mut text = format!("\nat {}:", world.now);
    for partition in partitions(image) {
        let registration = image.partition(partition.id).expect("it was listed");
        _ = write!(text, "\n{partition:?} on {:?}, ISR {:?}", registration.replicas, registration.isr);
        for machine in &world.machines {
            let Some(replica) = machine.replica(partition.id) else { continue };
            let log = replica.log();
            _ = write!(text, "\n  {}: {:?} {:?} {:?}", machine.id, replica.role(), log.offsets(), log.epochs());
        }
    }
    text
}
