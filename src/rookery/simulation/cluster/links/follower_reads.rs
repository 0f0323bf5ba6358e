//! A consumer reads from a follower in its rack (KIP-392).
//!
//! It gets each record as soon as it is committed (`stall`) and never before (`follower_read`), and
//! returns to the leader when its follower is cut off (`stall`).

use super::{BETWEEN_BROKERS, Seen, TOPIC, Violation, World, require, run_world};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::FetchRequest;
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic, PartitionData};
use rookery_testing::{every_seed, seeds};

/// Far below `replica.fetch.wait.max.ms`, after which every follower gets the high watermark.
const PROMPT_MS: i32 = 100;

pub(crate) fn follower_reads(seed: u64) -> Result<Seen, Violation> {
    run_world(seed, false, World::run_follower_reads).0
}

struct Consumer {
    partition: i32,
    rack: String,
    offset: i64,
}

impl Consumer {
    fn fetch(&self, world: &mut World, machine: usize, max_wait_ms: i32) -> Result<PartitionData, Violation> {
        let partition = FetchPartition {
            partition: self.partition,
            fetch_offset: self.offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        };
        let request = FetchRequest {
            max_wait_ms,
            min_bytes: 1,
            rack_id: self.rack.as_str().into(),
            topics: vec![FetchTopic { topic: TOPIC.into(), partitions: vec![partition], ..Default::default() }],
            ..Default::default()
        };
        let response = world.request(machine, 12, &request)?;
        let mut response = response.ok_or_else(|| Violation::new("stall", "a fetch is still waiting".to_owned()))?;
        Ok(response.responses.remove(0).partitions.remove(0))
    }

    fn expect_record(&mut self, world: &mut World, machine: usize) -> Result<(), Violation> {
        let data = self.fetch(world, machine, PROMPT_MS)?;
        self.offset += 1;
        require(has_records(&data), "stall", || format!("{data:?}"))
    }
}

fn has_records(data: &PartitionData) -> bool {
    data.records.as_ref().is_some_and(|records| !records.is_empty())
}

impl World {
    fn run_follower_reads(&mut self) -> Result<Seen, Violation> {
        // Other traffic would carry the high watermark to the follower.
        self.producers.clear();
        self.settings.push(("broker.rack", "rack-{node}"));
        let controller = self.start_with_default_timeouts()?;
        let [leader, follower] = [1, 2].map(|n| (controller + n) % self.machines.len());
        let id = self.links_partition(leader);
        let node = self.machines[follower].id.0;
        let not_leader = ErrorCode::NotLeaderOrFollower.code();
        self.append_at(leader, id);
        self.pass(50)?;

        let mut consumer = Consumer { partition: id.partition, rack: String::new(), offset: 0 };
        assert_eq!(consumer.fetch(self, follower, 0)?.error_code, not_leader);
        // The leader itself serves a consumer in its own rack, or in one without a replica.
        for rack in ["unknown".to_owned(), format!("rack-{}", self.machines[leader].id.0)] {
            consumer.rack = rack;
            assert!(has_records(&consumer.fetch(self, leader, 0)?));
        }
        consumer.rack = format!("rack-{node}");
        let referral = consumer.fetch(self, leader, 60_000)?;
        assert_eq!((referral.preferred_read_replica, has_records(&referral)), (node, false));
        self.pass(10)?;
        consumer.expect_record(self, follower)?;
        for _ in 0..3 {
            // The third replica's disk delays the commit beyond the first fetch.
            self.machines[controller].disk_hangs_until = self.now + 150;
            self.append_at(leader, id);
            let early = consumer.fetch(self, follower, 140)?;
            require(!has_records(&early), "follower_read", || format!("not committed: {early:?}"))?;
            consumer.expect_record(self, follower)?;
        }

        self.cut_links(controller, BETWEEN_BROKERS);
        self.append_at(leader, id);
        assert_eq!(consumer.fetch(self, follower, 60_000)?.error_code, not_leader);
        consumer.expect_record(self, leader)?;
        self.heal_and_check()
    }
}

#[test]
fn a_follower_serves_committed_records_promptly_while_it_is_in_sync() {
    every_seed(seeds(2, 10), follower_reads);
}
