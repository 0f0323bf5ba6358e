//! Administers the two topics through Kafka's admin requests. Each request is sent once, and may
//! fail or take effect without a response.

use super::consumer::{EARLIEST, list_offset};
use super::{Client, LedPartition, NODES, REQUEST_TIMEOUT_MS, SCRATCH, Stage, TOPICS, Violation, partitions};
use rookery_protocol::messages::alter_partition_reassignments::{ReassignablePartition, ReassignableTopic};
use rookery_protocol::messages::create_partitions::{CreatePartitionsAssignment, CreatePartitionsTopic};
use rookery_protocol::messages::create_topics::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig};
use rookery_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use rookery_protocol::messages::delete_topics::DeleteTopicState;
use rookery_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use rookery_protocol::messages::{
    AlterPartitionReassignmentsRequest, CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest,
    DeleteTopicsRequest, ElectLeadersRequest, IncrementalAlterConfigsRequest,
};
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use rookery_raft::image::config_def::{MIN_INSYNC_REPLICAS, UNCLEAN_LEADER_ELECTION_ENABLE};

const RETENTION_MS: &str = "retention.ms";
const SHORT_RETENTION: &str = "150";
const NO_RETENTION: &str = "-1";
const TOPIC_RESOURCE: i8 = 2;
/// The value that means the high watermark in ListOffsets and DeleteRecords.
const HIGH_WATERMARK: i64 = -1;
const MAX_PARTITIONS: usize = 3;
const BROKER_TIMEOUT_MS: i32 = REQUEST_TIMEOUT_MS as i32 / 2;
/// After the faults, every reassignment must end and every ISR must be full within this time.
const RECOVERED_WITHIN_MS: u64 = 20_000;
/// After this time, a request without a response no longer takes effect in a healthy cluster.
const SETTLED_AFTER_MS: u64 = 500;

pub(super) fn has_short_retention(image: &MetadataImage, topic: &str) -> bool {
    image.topic_config(topic, RETENTION_MS) == Some(SHORT_RETENTION)
}

/// `count` brokers, beginning with `first`.
fn replicas(first: NodeId, count: i32) -> Vec<i32> {
    (0..count).map(|index| (first.0 - 1 + index) % NODES + 1).collect()
}

/// An unclean election needs a quorum without any in-sync replica, which is rare with three.
fn replication_factor(is_unclean: bool) -> i32 {
    if is_unclean { 2 } else { NODES }
}

pub(super) fn new_topic(name: &str, first_leader: NodeId, is_unclean: bool) -> CreatableTopic {
    let config = |name: &str, value: &str| CreatableTopicConfig { name: name.into(), value: Some(value.into()) };
    let assignments = (0..2).map(|partition_index| CreatableReplicaAssignment {
        partition_index,
        broker_ids: replicas(NodeId(first_leader.0 + partition_index), replication_factor(is_unclean)),
    });
    CreatableTopic {
        name: name.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: assignments.collect(),
        configs: vec![
            config(RETENTION_MS, NO_RETENTION),
            config(MIN_INSYNC_REPLICAS, if is_unclean { "1" } else { "2" }),
            config(UNCLEAN_LEADER_ELECTION_ENABLE, &is_unclean.to_string()),
        ],
    }
}

/// Deletes records up to any offset, often at or near the high watermark.
pub(super) async fn delete_records(client: Client) -> Result<(), Violation> {
    let longest_pause = client.choose(&[100, 400, 1_000]);
    while client.stage() == Stage::Faults {
        client.sleep(1..longest_pause).await;
        let Some(partition) = client.any_partition() else { continue };
        let Some(offset) = choose_log_start(&client, partition).await else { continue };
        let before = if offset == HIGH_WATERMARK { i64::MAX } else { offset };
        client.shared().retained.begin_deletion(partition.topic, partition.id.partition, before);
        client.note(&format!("deletes before {offset} of {partition:?}"));
        let partitions = vec![DeleteRecordsPartition { partition_index: partition.id.partition, offset }];
        let topics = vec![DeleteRecordsTopic { name: partition.topic.into(), partitions }];
        let request = DeleteRecordsRequest { topics, timeout_ms: BROKER_TIMEOUT_MS };
        let response = client.send_to(partition.leader, 2, request).await;
        count_success(&client, "deleted_records", response.map(|r| r.topics[0].partitions[0].error_code));
        let now = client.now();
        client.shared().retained.end_deletions(now);
    }
    Ok(())
}

/// The high watermark itself, an offset close to it, or any offset of the log.
async fn choose_log_start(client: &Client, partition: LedPartition) -> Option<i64> {
    let list = async |timestamp| {
        let request = list_offset((partition.topic, partition.id.partition), partition.leader_epoch.0, timestamp);
        let response = client.send_to(partition.leader, 7, request).await?;
        u64::try_from(response.topics[0].partitions[0].offset).ok()
    };
    let kind = client.random(0..4);
    if kind == 0 {
        return Some(HIGH_WATERMARK);
    }
    let end = list(HIGH_WATERMARK).await?;
    let start = if kind == 1 { end.saturating_sub(4) } else { list(EARLIEST).await?.min(end) };
    // Sometimes beyond the high watermark.
    Some(client.random(start..end + 2) as i64)
}

fn count_success(client: &Client, what: &'static str, error_code: Option<i16>) {
    client.note(&format!("{what}: {error_code:?}"));
    if error_code == Some(0) {
        client.count(what);
    }
}

/// Changes the topics at random until the faults end, and then waits for them to recover.
pub(super) async fn administer(client: Client, is_unclean: bool) -> Result<(), Violation> {
    let admin = TopicAdmin { client, is_unclean };
    while admin.client.stage() == Stage::Faults {
        admin.change_something().await;
        admin.client.sleep(50..500).await;
    }
    admin.recover().await
}

struct TopicAdmin {
    client: Client,
    is_unclean: bool,
}

impl TopicAdmin {
    async fn change_something(&self) {
        let client = &self.client;
        let Some(partition) = client.any_partition() else { return };
        if client.misbehaves(70) && self.restore().await {
            return;
        }
        match client.random(0..12) {
            0 | 1 => self.delete_topic().await,
            2 | 3 => {
                self.set_config(partition.topic, RETENTION_MS, SHORT_RETENTION).await;
                client.sleep(200..600).await;
            }
            4 | 5 => self.add_partition(partition.topic).await,
            6 => {
                let least = if self.is_unclean { 1 } else { 2 };
                let value = client.choose(&[least, least, least + 1]);
                self.set_config(partition.topic, MIN_INSYNC_REPLICAS, &value.to_string()).await;
            }
            7 => {
                let request =
                    ElectLeadersRequest { election_type: 0, topic_partitions: None, timeout_ms: BROKER_TIMEOUT_MS };
                let response = client.send_to(client.any_broker(), 2, request).await;
                count_success(client, "preferred_elections", response.map(|response| response.error_code));
            }
            _ => {
                let target = replicas(client.any_broker(), client.choose(&[2, replication_factor(self.is_unclean)]));
                self.reassign(partition, (!client.misbehaves(15)).then_some(target)).await;
            }
        }
    }

    /// Creates a missing topic, or ends a short retention. Returns false if there is neither.
    async fn restore(&self) -> bool {
        let client = &self.client;
        let image = client.metadata();
        if image.topics.by_name(SCRATCH).is_none() {
            let topics = vec![new_topic(SCRATCH, client.any_broker(), self.is_unclean)];
            let request = CreateTopicsRequest { topics, timeout_ms: BROKER_TIMEOUT_MS, validate_only: false };
            let response = client.send_to(client.any_broker(), 7, request).await;
            count_success(client, "recreated_topics", response.map(|response| response.topics[0].error_code));
        } else if let Some(topic) = TOPICS.into_iter().find(|topic| has_short_retention(&image, topic)) {
            self.set_config(topic, RETENTION_MS, NO_RETENTION).await;
        } else {
            return false;
        }
        true
    }

    async fn delete_topic(&self) {
        let Some(id) = self.client.metadata().topics.id_of(SCRATCH) else { return };
        let topics = vec![DeleteTopicState { name: None, topic_id: id.0 }];
        let request = DeleteTopicsRequest { topics, timeout_ms: BROKER_TIMEOUT_MS, ..Default::default() };
        let response = self.client.send_to(self.client.any_broker(), 6, request).await;
        count_success(&self.client, "deleted_topics", response.map(|response| response.responses[0].error_code));
        // Half of the time, the successor exists before the consumers notice the deletion.
        if self.client.misbehaves(50) {
            self.client.refresh_metadata();
            self.restore().await;
        }
    }

    async fn add_partition(&self, name: &str) {
        let image = self.client.metadata();
        let Some(topic) = image.topics.by_name(name).filter(|topic| topic.partitions.len() < MAX_PARTITIONS) else {
            return;
        };
        let factor = topic.partition(0).map_or(NODES, |first| first.replicas.len() as i32);
        let assignments =
            Some(vec![CreatePartitionsAssignment { broker_ids: replicas(self.client.any_broker(), factor) }]);
        let topics =
            vec![CreatePartitionsTopic { name: name.into(), count: topic.partitions.len() as i32 + 1, assignments }];
        let request = CreatePartitionsRequest { topics, timeout_ms: BROKER_TIMEOUT_MS, validate_only: false };
        let response = self.client.send_to(self.client.any_broker(), 3, request).await;
        count_success(&self.client, "added_partitions", response.map(|response| response.results[0].error_code));
    }

    async fn set_config(&self, topic: &str, name: &str, value: &str) {
        self.client.note(&format!("sets {name}={value} for {topic}"));
        let configs = vec![AlterableConfig { name: name.into(), value: Some(value.into()), ..Default::default() }];
        let resources =
            vec![AlterConfigsResource { resource_type: TOPIC_RESOURCE, resource_name: topic.into(), configs }];
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        let response = self.client.send_to(self.client.any_broker(), 1, request).await;
        count_success(&self.client, "config_changes", response.map(|response| response.responses[0].error_code));
    }

    /// `None` cancels a reassignment.
    async fn reassign(&self, partition: LedPartition, replicas: Option<Vec<i32>>) {
        self.client.note(&format!("moves {partition:?} to {replicas:?}"));
        let partitions = vec![ReassignablePartition { partition_index: partition.id.partition, replicas }];
        let topics = vec![ReassignableTopic { name: partition.topic.into(), partitions }];
        let request =
            AlterPartitionReassignmentsRequest { topics, timeout_ms: BROKER_TIMEOUT_MS, ..Default::default() };
        let response = self.client.send_to(self.client.any_broker(), 1, request).await;
        let error_code = response.and_then(|response| Some(response.responses.first()?.partitions[0].error_code));
        count_success(&self.client, "reassignments", error_code);
    }

    /// Waits until the reassignments have ended without help and all ISRs are full. Only then does
    /// it give every partition three replicas, which must catch up too.
    async fn recover(&self) -> Result<(), Violation> {
        let client = &self.client;
        let deadline = client.now() + RECOVERED_WITHIN_MS;
        let mut last_change = client.now();
        while client.now() < last_change + SETTLED_AFTER_MS {
            client.sleep(20..40).await;
            client.refresh_metadata();
            let image = client.metadata();
            let all = partitions(&image);
            let registration = |partition: &LedPartition| image.partition(partition.id).expect("it was listed");
            let lagging = all.iter().find(|partition| {
                let registration = registration(partition);
                registration.is_reassigning() || registration.isr.len() < registration.replicas.len()
            });
            if client.now() > deadline {
                return Err(Violation::new("stuck_replica", format!("the topics never recover; lagging: {lagging:?}")));
            }
            let under_three_replicas: Vec<_> =
                all.iter().filter(|p| registration(p).replicas.len() < NODES as usize).collect();
            if self.restore().await || lagging.is_some() || !under_three_replicas.is_empty() {
                last_change = client.now();
            }
            // Only once nothing lags: a new reassignment could hide one that is stuck.
            for partition in under_three_replicas.into_iter().filter(|_| lagging.is_none()) {
                self.reassign(*partition, Some(replicas(client.any_broker(), NODES))).await;
            }
        }
        Ok(())
    }
}
