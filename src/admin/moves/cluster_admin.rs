//! Sends the requests of the reassignment `Executor` as Kafka requests of the HTTP caller.

use crate::kafka::Kafka;
use rookery_client::reassignment::{ClusterAdmin, ConfigUpdate, Refusals};
use rookery_client::{ClientError, check, configs};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::alter_partition_reassignments::{ReassignablePartition, ReassignableTopic};
use rookery_protocol::messages::{AlterPartitionReassignmentsRequest, IncrementalAlterConfigsRequest};
use rookery_raft::controller::PartitionReassignment;
use rookery_raft::ids::TopicPartition;

const TIMEOUT_MS: i32 = 10_000;

impl ClusterAdmin for Kafka {
    async fn alter_reassignments(&self, reassignments: &[PartitionReassignment]) -> Result<Refusals, ClientError> {
        let topics = reassignments.iter().map(|m| ReassignableTopic {
            name: SmolStr::new(&m.partition.topic),
            partitions: vec![ReassignablePartition {
                partition_index: m.partition.partition,
                replicas: m.replicas.as_ref().map(|replicas| replicas.iter().map(|r| r.0).collect()),
            }],
        });
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: TIMEOUT_MS,
            topics: topics.collect(),
            ..Default::default()
        };
        let response = self.send_to_any(&request).await?;
        check(response.error_code, response.error_message.as_ref())?;
        let mut refused = Refusals::new();
        for topic in response.responses {
            for p in topic.partitions {
                let partition = TopicPartition { topic: topic.name.as_str().into(), partition: p.partition_index };
                let error = check(p.error_code, p.error_message.as_ref()).err();
                refused.extend(error.map(|error| (partition, error)));
            }
        }
        Ok(refused)
    }

    async fn alter_configs(&self, updates: &[ConfigUpdate<'_>]) -> Result<(), ClientError> {
        let mut request = IncrementalAlterConfigsRequest { resources: Vec::new(), validate_only: false };
        for update in updates {
            let change = (SmolStr::new(update.name), update.change.clone());
            let validate_only = false;
            request.resources.extend(configs::alter(update.resource, [change], validate_only).resources);
        }
        let Some(first) = updates.first() else { return Ok(()) };
        Kafka::alter_configs(self, first.resource, &request).await
    }

    async fn await_metadata(&self) -> Result<(), ClientError> {
        self.catch_up().await
    }
}
