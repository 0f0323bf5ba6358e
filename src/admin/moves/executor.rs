//! Throttles, starts, rolls back and cancels reassignments.

use super::responses::Move;
use super::throttle::{self, Throttle};
use crate::admin::Problem;
use crate::admin::kafka::Kafka;
use crate::client::{ClientError, check};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::AlterPartitionReassignmentsRequest;
use rookery_protocol::messages::alter_partition_reassignments::{ReassignablePartition, ReassignableTopic};
use rookery_raft::controller::PartitionReassignment;
use rookery_raft::ids::TopicPartition;
use rookery_raft::image::MetadataImage;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

/// Partitions in one request to a broker: what becomes of them is one entry of the metadata log.
const PARTITIONS_PER_REQUEST: usize = 1_000;
const TIMEOUT_MS: i32 = 10_000;
const KNOWN_WITHIN: Duration = Duration::from_secs(10);

/// Moves that the controller refused, and why.
type Refusals = BTreeMap<TopicPartition, ClientError>;

/// What holds these moves to a rate, if there is to be one.
pub(super) fn throttled(
    image: &MetadataImage,
    moves: &[Move],
    bytes_per_second: Option<u64>,
) -> Result<Throttle, Problem> {
    match bytes_per_second {
        None => Ok(Throttle::new()),
        Some(0) => Err(Problem::bad_request("bytes_per_second: at 0 nothing would ever arrive")),
        Some(rate) => Ok(throttle::limit(image, moves, rate)),
    }
}

/// Throttles, then moves, until it is known here. Where moves are one whole, and a part of it is refused, those that have begun are cancelled; otherwise they go on.
pub(super) async fn begin(
    kafka: &Kafka,
    image: &MetadataImage,
    planned: &[PartitionReassignment],
    throttle: &Throttle,
    is_whole: bool,
) -> Result<(), Problem> {
    if planned.is_empty() {
        return Ok(());
    }
    let problem = match throttle::set(kafka, throttle).await {
        Err(error) => Problem::conflict(format!("nothing moves, because it cannot be throttled: {error}")),
        Ok(()) => {
            let (begun, outcome) = ask_for(kafka, planned).await;
            let Err(problem) = outcome else { return known_here(kafka).await };
            if !is_whole {
                return Err(problem);
            }
            if let Err(left) = cancel(kafka, begun.into_iter()).await {
                // What goes on stays throttled.
                let (why, left) = (problem.detail, left.detail);
                return Err(Problem::conflict(format!("{why}; and what had begun could not all be cancelled: {left}")));
            }
            problem
        }
    };
    match throttle::set(kafka, &throttle::undo(image, throttle)).await {
        Ok(()) => Err(problem),
        Err(error) => Err(Problem::conflict(format!("{}; and the throttle is left: {error}", problem.detail))),
    }
}

/// Asks for all of these moves. Tells which have begun, or may have, and what is wrong with the others.
async fn ask_for(kafka: &Kafka, moves: &[PartitionReassignment]) -> (Vec<TopicPartition>, Result<(), Problem>) {
    let (mut begun, mut refusals) = (Vec::new(), Refusals::new());
    for some in moves.chunks(PARTITIONS_PER_REQUEST) {
        let answer = ask(kafka, some).await;
        let is_refused =
            |partition: &&TopicPartition| answer.as_ref().is_ok_and(|refused| refused.contains_key(partition));
        begun.extend(some.iter().map(|m| &m.partition).filter(|partition| !is_refused(partition)).cloned());
        match answer {
            Ok(refused) => refusals.extend(refused),
            Err(error) => return (begun, Err(error.into())),
        }
    }
    (begun, all_accepted(&refusals))
}

/// Leaves replicas where they were before they began to move. One that has arrived by now, or whose topic is gone, needs no cancelling.
pub(super) async fn cancel(kafka: &Kafka, partitions: impl Iterator<Item = TopicPartition>) -> Result<(), Problem> {
    let back: Vec<_> = partitions.map(|partition| PartitionReassignment { partition, replicas: None }).collect();
    let mut refusals = Refusals::new();
    for some in back.chunks(PARTITIONS_PER_REQUEST) {
        refusals.extend(ask(kafka, some).await?);
    }
    let has_ended = [Some(ErrorCode::NoReassignmentInProgress), Some(ErrorCode::UnknownTopicOrPartition)];
    refusals.retain(|_, error| !has_ended.contains(&error.kafka()));
    all_accepted(&refusals)
}

/// One request: what is refused of it. After an error any part of it may have been done.
async fn ask(kafka: &Kafka, moves: &[PartitionReassignment]) -> Result<Refusals, ClientError> {
    let topics = moves.iter().map(|m| ReassignableTopic {
        name: SmolStr::new(&m.partition.topic),
        partitions: vec![ReassignablePartition {
            partition_index: m.partition.partition,
            replicas: m.replicas.as_ref().map(|replicas| replicas.iter().map(|r| r.0).collect()),
        }],
    });
    let request =
        AlterPartitionReassignmentsRequest { timeout_ms: TIMEOUT_MS, topics: topics.collect(), ..Default::default() };
    let answer = kafka.ask_any(&request).await?;
    check(answer.error_code, answer.error_message.as_ref())?;
    let mut refused = Refusals::new();
    for topic in answer.responses {
        for p in topic.partitions {
            let partition = TopicPartition { topic: topic.name.as_str().into(), partition: p.partition_index };
            let error = check(p.error_code, p.error_message.as_ref()).err();
            refused.extend(error.map(|error| (partition, error)));
        }
    }
    Ok(refused)
}

fn all_accepted(refusals: &Refusals) -> Result<(), Problem> {
    let Some((partition, error)) = refusals.first_key_value() else { return Ok(()) };
    let others = match refusals.len() - 1 {
        0 => String::new(),
        others => format!(", nor do {others} others"),
    };
    let problem = Problem::conflict(format!("{partition} does not move{others}: {error}"));
    Err(match error.kafka() {
        Some(kafka) => problem.kafka(kafka),
        None => problem,
    })
}

/// Whoever looks here next sees what was done, also where another node has done it.
pub(super) async fn known_here(kafka: &Kafka) -> Result<(), Problem> {
    match timeout(KNOWN_WITHIN, kafka.catch_up()).await {
        Ok(Ok(())) => Ok(()),
        _ => Err(Problem::unavailable("it is done, and this node lags behind: ask again in a moment")),
    }
}
