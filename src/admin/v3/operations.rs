//! The operations that the caller may perform on a topic, by their Kafka names. A broker reports
//! them, as it does to any client.

use super::super::kafka::Kafka;
use rookery_client::retry::Repeat;
use rookery_client::{ClientError, check};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::MetadataRequest;
use rookery_protocol::messages::metadata::MetadataRequestTopic;

/// The `AclOperation`s that apply to a topic. Each code is also its bit in the Metadata response.
const ON_TOPIC: [(u8, &str); 8] = [
    (3, "READ"),
    (4, "WRITE"),
    (5, "CREATE"),
    (6, "DELETE"),
    (7, "ALTER"),
    (8, "DESCRIBE"),
    (10, "DESCRIBE_CONFIGS"),
    (11, "ALTER_CONFIGS"),
];

/// The operations, in the order of their numbers.
pub async fn on_topic(kafka: &Kafka, name: &str) -> Result<Vec<String>, ClientError> {
    let topic = MetadataRequestTopic { name: Some(SmolStr::new(name)), ..Default::default() };
    let request = MetadataRequest {
        topics: Some(vec![topic]),
        allow_auto_topic_creation: false,
        include_topic_authorized_operations: true,
        ..Default::default()
    };
    let attempt = || async {
        let result = kafka.send_to_any(&request).await?.topics.into_iter().next();
        let result = result.ok_or_else(|| ClientError::omitted("the topic"))?;
        check(result.error_code, None).map(|()| result.topic_authorized_operations)
    };
    let bits = kafka.retry(Repeat::Idempotent, Some(name), &|| Box::pin(attempt())).await?;
    Ok(ON_TOPIC.iter().filter(|(bit, _)| bits & (1 << bit) != 0).map(|(_, name)| (*name).to_owned()).collect())
}
