//! Manual leader elections: `POST /admin/v1/leaders/elect`, which sends Kafka's ElectLeaders.
//!
//! An unclean election can lose acknowledged records, so the request must name a topic. It replaces
//! a present leader only if it also names the partition and the broker, which ElectLeaders cannot.

use super::kafka::Kafka;
use super::named::{self, topic};
use super::{Api, Caller, Problem};
use crate::extract::JsonBody;
use crate::routing::routes;
use axum::Json;
use rookery_broker::ChannelError;
use rookery_client::check;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::elect_leaders::TopicPartitions;
use rookery_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};
use rookery_raft::controller::log_election::ElectionCommand;
use rookery_raft::controller::{ControllerCommand, ControllerError};
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};
use tokio::time::sleep;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;

const TIMEOUT_MS: i32 = 10_000;
/// Another broker may have handled the request, so this node's metadata can lag behind it.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(elect_leaders))
}

/// The partitions to elect leaders for. Default: all that are not led by their preferred replica.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
struct LeadersToElect {
    /// Only partitions of this topic.
    topic: Option<String>,
    /// Only this partition. Requires `topic`.
    partition: Option<i32>,
    /// Elect the best available log for partitions without a leader. Records that the new leader
    /// lacks are lost permanently. Requires `topic`.
    unclean: bool,
    /// Elect this broker, even if the partition has a leader. The other replicas truncate their
    /// logs to match it. Requires `topic`, `partition` and `unclean`.
    broker: Option<i32>,
}

impl LeadersToElect {
    fn request(&self, image: &MetadataImage) -> Result<ElectLeadersRequest, Problem> {
        let topic_partitions = match &self.topic {
            Some(name) => Some(vec![self.of_topic(image, name)?]),
            None if self.partition.is_some() => {
                return Err(Problem::bad_request("partition: requires `topic`"));
            }
            None if self.unclean => {
                let why = "unclean: requires `topic`, because an unclean election can lose records permanently";
                return Err(Problem::bad_request(why));
            }
            None => None,
        };
        // Kafka's `ElectionType`.
        Ok(ElectLeadersRequest { election_type: i8::from(self.unclean), topic_partitions, timeout_ms: TIMEOUT_MS })
    }

    fn of_topic(&self, image: &MetadataImage, name: &str) -> Result<TopicPartitions, Problem> {
        let topic = topic(image, name)?;
        let partitions = match self.partition {
            None => topic.iter().map(|(number, _)| number).collect(),
            Some(number) => named::partition(topic, number).map(|_| vec![number])?,
        };
        Ok(TopicPartitions { topic: SmolStr::new(name), partitions })
    }
}

/// The election results. A partition that needed no election appears only if the request named it.
#[derive(Debug, Default, Serialize, ToSchema)]
struct ElectionOutcome {
    /// The partitions with a new leader.
    elected: Vec<ElectedPartition>,
    /// The partitions whose leader did not change.
    refused: Vec<RefusedPartition>,
}

/// A partition with a new leader.
#[derive(Debug, Serialize, ToSchema)]
struct ElectedPartition {
    /// The topic name.
    topic: String,
    /// The partition number.
    partition: i32,
    /// The new leader; null if this node's metadata does not show it yet.
    leader: Option<i32>,
}

/// A partition for which no leader was elected.
#[derive(Debug, Serialize, ToSchema)]
struct RefusedPartition {
    /// The topic name.
    topic: String,
    /// The partition number.
    partition: i32,
    /// The Kafka error name, such as `PREFERRED_LEADER_NOT_AVAILABLE`.
    kafka_error: Option<&'static str>,
    /// The error message.
    detail: String,
}

impl ElectionOutcome {
    fn of(response: ElectLeadersResponse, is_single: bool) -> Self {
        let mut outcome = Self::default();
        for of_topic in response.replica_election_results {
            for result in of_topic.partition_result {
                let (topic, partition) = (of_topic.topic.to_string(), result.partition_id);
                let Err(error) = check(result.error_code, result.error_message.as_ref()) else {
                    outcome.elected.push(ElectedPartition { topic, partition, leader: None });
                    continue;
                };
                let kafka = error.kafka();
                if is_single || kafka != Some(ErrorCode::ElectionNotNeeded) {
                    let (kafka_error, detail) = (kafka.map(ErrorCode::name), error.to_string());
                    outcome.refused.push(RefusedPartition { topic, partition, kafka_error, detail });
                }
            }
        }
        outcome
    }
}

/// The problem of a request whose needed elections have all failed.
fn failure_of(response: &ElectLeadersResponse) -> Option<Problem> {
    let mut problems = Vec::new();
    for topic in &response.replica_election_results {
        for result in &topic.partition_result {
            let error = check(result.error_code, result.error_message.as_ref()).err()?;
            let problem = match error.kafka() {
                Some(ErrorCode::ElectionNotNeeded) => continue,
                Some(code @ (ErrorCode::PreferredLeaderNotAvailable | ErrorCode::EligibleLeadersNotAvailable)) => {
                    Problem::conflict(error.to_string()).kafka(code)
                }
                _ => error.into(),
            };
            problems.push(problem.with_note(&format!("in {}-{}", topic.topic, result.partition_id)));
        }
    }
    Problem::of_all("elections", problems)
}

/// Run a preferred or unclean leader election
///
/// If elections are needed and none succeeds, the response is a problem.
#[utoipa::path(
    post,
    path = "/admin/v1/leaders/elect",
    request_body = LeadersToElect,
    responses((status = 200, body = ElectionOutcome))
)]
async fn elect_leaders(
    caller: Caller,
    JsonBody(election): JsonBody<LeadersToElect>,
) -> Result<Json<ElectionOutcome>, Problem> {
    if let Some(broker) = election.broker {
        let elected = elect_broker(&caller, election, NodeId(broker)).await?;
        return Ok(Json(ElectionOutcome { elected: vec![elected], refused: Vec::new() }));
    }
    let before = caller.image();
    let response = caller.kafka().send_to_any(&election.request(&before)?).await?;
    // The message of a top-level error is in the result of each named partition.
    let why =
        response.replica_election_results.first().and_then(|t| t.partition_result.first()?.error_message.as_ref());
    check(response.error_code, why)?;
    if let Some(problem) = failure_of(&response) {
        return Err(problem);
    }
    let mut outcome = ElectionOutcome::of(response, election.partition.is_some());
    await_new_leaders(caller.kafka(), &before, &mut outcome.elected).await;
    Ok(Json(outcome))
}

async fn elect_broker(caller: &Caller, request: LeadersToElect, leader: NodeId) -> Result<ElectedPartition, Problem> {
    let LeadersToElect { topic: Some(name), partition: Some(number), unclean: true, .. } = request else {
        return Err(Problem::bad_request("broker: requires `topic`, `partition` and `unclean`"));
    };
    let image = caller.image();
    let topic = topic(&image, &name)?;
    named::partition(topic, number)?;
    let partition = TopicIdPartition { topic_id: topic.id, partition: number };
    let command = ControllerCommand::Election(ElectionCommand::Choose { partition, leader });
    match caller.controller()?.command(command, Duration::from_millis(TIMEOUT_MS as u64)).await {
        Ok(_) => Ok(ElectedPartition { topic: name, partition: number, leader: Some(leader.0) }),
        Err(ChannelError::Refused(ControllerError::InvalidRequest(why))) => Err(Problem::bad_request(why)),
        Err(ChannelError::Refused(ControllerError::UnsupportedVersion(why))) => Err(Problem::conflict(why)),
        Err(ChannelError::Refused(ControllerError::EligibleLeadersNotAvailable)) => {
            let why = format!("broker {leader} cannot lead: it is fenced or stopping, or its disk or log has failed");
            Err(Problem::conflict(why).kafka(ErrorCode::EligibleLeadersNotAvailable))
        }
        Err(error) => Err(Problem::unavailable(error.to_string())),
    }
}

/// Fills in each new leader once this node's metadata has it, waiting at most [`METADATA_TIMEOUT`].
async fn await_new_leaders(kafka: &Kafka, before: &MetadataImage, elected: &mut [ElectedPartition]) {
    let began = Instant::now();
    loop {
        let now = kafka.image();
        elected.iter_mut().for_each(|partition| partition.leader = new_leader(before, &now, partition));
        if elected.iter().all(|partition| partition.leader.is_some()) || began.elapsed() > METADATA_TIMEOUT {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn new_leader(before: &MetadataImage, now: &MetadataImage, elected: &ElectedPartition) -> Option<i32> {
    let leadership = |image: &MetadataImage| {
        let partition = image.topics.by_name(&elected.topic)?.partition(elected.partition)?;
        Some((partition.leader_epoch, partition.leader))
    };
    let (epoch, leader) = leadership(now)?;
    let is_new = leadership(before).is_none_or(|(was, _)| was != epoch);
    (is_new && leader != NodeId::NONE).then_some(leader.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_protocol::messages::elect_leaders::{PartitionResult, ReplicaElectionResult};
    use rookery_testing::scenario::Scenario;

    #[test]
    fn partitions_that_are_well_are_left_out_unless_they_were_named() {
        let result = |partition_id, error: ErrorCode| PartitionResult {
            partition_id,
            error_code: error.code(),
            ..Default::default()
        };
        let results = vec![
            result(0, ErrorCode::None),
            result(1, ErrorCode::ElectionNotNeeded),
            result(2, ErrorCode::PreferredLeaderNotAvailable),
        ];
        let whole = ElectLeadersResponse {
            replica_election_results: vec![ReplicaElectionResult { topic: "t".into(), partition_result: results }],
            ..Default::default()
        };
        for (is_single, expected) in [(false, vec![2]), (true, vec![1, 2])] {
            let outcome = ElectionOutcome::of(whole.clone(), is_single);
            assert_eq!(outcome.elected.iter().map(|p| p.partition).collect::<Vec<_>>(), [0]);
            assert_eq!(outcome.refused.iter().map(|p| p.partition).collect::<Vec<_>>(), expected);
            let last = outcome.refused.last().unwrap();
            assert_eq!(last.kafka_error, Some("PREFERRED_LEADER_NOT_AVAILABLE"), "{last:?}");
        }
        for (partitions, status) in [(0..3, None), (1..2, None), (1..3, Some(409))] {
            let mut response = whole.clone();
            response.replica_election_results[0].partition_result.retain(|it| partitions.contains(&it.partition_id));
            assert_eq!(failure_of(&response).map(|problem| problem.status), status, "{partitions:?}");
        }
    }

    #[test]
    fn a_leader_from_before_the_election_is_not_told_as_the_new_one() {
        let mut scenario = Scenario::with_brokers(2);
        scenario.create("t", &[1, 2]);
        let before = scenario.image.clone();
        let elected = ElectedPartition { topic: "t".to_owned(), partition: 0, leader: None };
        assert_eq!(new_leader(&before, &before, &elected), None, "this node lags behind");
        scenario.kill(1);
        assert_eq!(new_leader(&before, &scenario.image, &elected), Some(2));
    }
}
