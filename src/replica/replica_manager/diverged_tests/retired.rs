//! Tests when a broker keeps, saves or deletes a removed replica or a failed log.
//!
//! A broker *holds* a log whose committed records the leader lacks: it keeps the log and reports a
//! stall. It *saves* records to a file before it discards them. `Recovered` stands for a clean
//! election, and `Recovering` for an unclean one.

use super::*;
use crate::Role;
use LeaderRecoveryState::{Recovered, Recovering};

impl Pair {
    /// [`ME`] leads with `abcde`, and [`OTHER`] has `ab`.
    async fn ahead(bytes: usize) -> Self {
        let pair = Self::new().await;
        pair.produce(ME, "cde", bytes);
        pair
    }

    fn damage_index(&self, node: NodeId, offset: i64) {
        self.brokers[&node].store.corrupt_key(LocalPartitionId(0), LogClass::Infinite, offset);
        self.partition(node).log().scrub(offset, 1).unwrap_err();
    }

    fn has_failed(&self) -> bool {
        self.partition(ME).failed_in().is_some()
    }
}

#[tokio::test(start_paused = true)]
async fn a_running_broker_holds_or_saves_a_removed_replica() {
    for election in [Recovered, Recovering] {
        let mut pair = Pair::ahead(1).await;
        pair.elect(OTHER, election);
        pair.assign(&[OTHER]);
        assert_eq!(pair.log(ME), "abcde");
        if election == Recovered {
            pair.assert_keeps_holding("abcde").await;
            pair.elect(OTHER, Recovering);
        }
        pair.until(|pair| pair.log(ME) == "deleted").await;
        assert_eq!(pair.saved(ME), "cde");
    }
}

#[tokio::test(start_paused = true)]
async fn the_leader_reads_its_copy_unless_a_new_copy_replaces_a_replica_that_was_in_sync() {
    let both = &[ME, OTHER][..];
    for (keeps_log, isr, adding, log) in [
        (false, both, Some(OTHER), "deleted"),
        (true, both, Some(OTHER), "ab"),
        (false, both, None, "ab"),
        (false, &[ME], Some(OTHER), "ab"),
        (false, &[OTHER], None, "ab"),
    ] {
        let mut pair = Pair::new().await;
        pair.run_for(Duration::from_secs(1)).await;
        pair.assign(&[ME]);
        if !keeps_log {
            pair.until(|pair| pair.log(OTHER) == "deleted").await;
        }
        pair.change(|change| {
            change.adding = Some(adding.into_iter().collect());
            change.replicas = Some(both.iter().copied().collect());
            change.directories = Some(both.iter().map(|_| DirectoryId::NONE).collect());
        });
        pair.until(|pair| pair.log(OTHER) == "ab").await;
        pair.run_for(Duration::from_secs(1)).await;
        pair.change(|change| {
            change.leader = Some(isr[0]);
            change.isr = Some(isr.iter().copied().collect());
        });
        // Only a read finds this.
        let store = &pair.brokers[&OTHER].store;
        let newest = store.partitions().unwrap().into_iter().map(|stored| stored.id).max().unwrap();
        store.corrupt_key(newest, pair.partition(OTHER).log().class(), 0);
        pair.change(|change| {
            change.leader = Some(OTHER);
            change.isr = Some([OTHER].into_iter().collect());
            change.adding = Some(Default::default());
            change.replicas = Some([OTHER].into_iter().collect());
            change.directories = Some([DirectoryId::NONE].into_iter().collect());
        });
        pair.until(|pair| pair.manager(ME).directory().log_count() == 0 || pair.reports(Kind::Storage)).await;
        assert_eq!([pair.log(ME), pair.saved(ME)], [log, ""], "{keeps_log} {isr:?} {adding:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_an_operator_discards_the_tail_that_a_removed_replica_cannot_save() {
    let name = "log.saved.tail.retention.ms".into();
    let waiver = MetadataRecord::Config { resource: ConfigResource::broker(ME), name, value: Some("1000".into()) };
    for decision in [waiver, MetadataRecord::RemoveTopic { topic_id: TOPIC }] {
        let mut pair = Pair::ahead(3 << 20).await;
        pair.manager(ME).set_disk_space(DiskSpace::Reserve);
        pair.elect(OTHER, Recovering);
        pair.assign(&[OTHER]);
        pair.until(|pair| pair.reports(Kind::Storage)).await;
        assert_eq!(pair.log(ME), "abcde");
        pair.apply(&[decision]);
        pair.until(|pair| pair.manager(ME).directory().log_count() == 0 && !pair.reports(Kind::Storage)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_replica_stays_while_the_leaders_copy_is_damaged() {
    let mut pair = Pair::new().await;
    pair.run_for(Duration::from_secs(1)).await;
    pair.elect(OTHER, Recovered);
    pair.damage_index(OTHER, 0);
    pair.assign(&[OTHER]);
    pair.until(|pair| pair.reports(Kind::Storage)).await;
    assert_eq!(pair.log(ME), "ab");
}

#[tokio::test(start_paused = true)]
async fn a_removed_replica_stays_if_the_leader_has_damage_that_no_read_has_found() {
    for (damaged, log) in [("nothing", "deleted"), ("a batch", "abcde"), ("the index", "abcde")] {
        // The leader needs several steps to reach the last batch.
        let mut pair = Pair::ahead(600_000).await;
        pair.until(|pair| pair.log(OTHER) == "abcde").await;
        pair.run_for(Duration::from_secs(1)).await;
        pair.elect(OTHER, Recovered);
        let store = &pair.brokers[&OTHER].store;
        match damaged {
            "a batch" => store.corrupt(P, 4, 1000),
            "the index" => store.corrupt_key(LocalPartitionId(0), LogClass::Infinite, 4),
            _ => {}
        }
        pair.assign(&[OTHER]);
        pair.until(|pair| pair.manager(ME).directory().log_count() == 0 || pair.reports(Kind::Storage)).await;
        pair.run_for(Duration::from_secs(5)).await;
        assert_eq!(pair.log(ME), log, "{damaged}");
        assert_eq!(pair.manager(OTHER).damage().batches > 0, log != "deleted", "{damaged}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_log_serves_until_another_replica_is_in_sync() {
    let mut pair = Pair::ahead(1).await;
    pair.damage_index(ME, 0);
    pair.run_for(Duration::from_secs(5)).await;
    assert_eq!((pair.log(OTHER).as_str(), pair.manager(ME).damage().no_intact_copy), ("abcde", 1));
    assert!(matches!(pair.partition(ME).log().scrub(0, 1), Err(StorageError::NoIntactCopy(_))));
    pair.change(|change| change.isr = Some([ME, OTHER].into_iter().collect()));
    pair.until(Pair::has_failed).await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_log_saves_what_the_leader_lacks_before_it_is_replaced() {
    for (fails_to_load, saved) in [(false, "c?e"), (true, "cde")] {
        let mut pair = Pair::ahead(1).await;
        if fails_to_load {
            let store = pair.crash(ME);
            // The offset delta of a batch that an open replays. It is saved as it was read.
            [25, 26].into_iter().for_each(|at| store.corrupt(P, 3, at));
            pair.start(ME, store);
        } else {
            // Empties the cache.
            pair.restart(ME);
            pair.damage_index(ME, 3);
            pair.partition(ME).mark_failed("damaged");
        }
        assert!(pair.has_failed());
        pair.elect(OTHER, Recovering);
        pair.until(|pair| !pair.has_failed() && pair.log(ME) == "ab").await;
        assert_eq!(pair.saved(ME), saved);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_log_with_committed_records_holds_and_either_side_can_be_elected() {
    for (winner, loser, log, saved) in [(ME, OTHER, "abcde", "X"), (OTHER, ME, "abX", "cde")] {
        let mut pair = Pair::ahead(1).await;
        pair.partition(ME).mark_failed("damaged");
        pair.elect(OTHER, Recovered);
        pair.produce(OTHER, "X", 1);
        pair.assert_keeps_holding("abcde").await;
        pair.elect(winner, Recovering);
        pair.until(|pair| pair.log(loser) == log).await;
        assert_eq!(pair.saved(loser), saved);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_log_becomes_a_candidate_when_no_replica_is_in_sync() {
    let mut pair = Pair::ahead(1).await;
    pair.partition(ME).mark_failed("damaged");
    pair.run_for(Duration::from_secs(2)).await;
    assert_eq!(pair.manager(ME).unreported_logs().lost, [P], "its resigned epoch must end");
    pair.change(|change| {
        change.leader = Some(NodeId::NONE);
        change.isr = Some(Default::default());
        change.directories = Some([DirectoryId::LOST, DirectoryId::NONE].into_iter().collect());
    });
    pair.until(|pair| pair.manager(ME).unreported_logs().renewed == [P]).await;
    assert!(pair.partition(ME).log_report().unwrap().log.is_some());
    pair.assign(&[ME, OTHER]);
    pair.elect(ME, Recovering);
    assert_eq!(pair.partition(ME).role().0, Role::Leader);
    pair.produce(ME, "f", 1);
    pair.until(|pair| pair.log(OTHER) == "abcdef").await;
}
