//! Prepares the topics of a mirror's source for a *return*, which produces local records back to
//! it. They need all local partitions, and no *fence*: the config or ACL that stopped their writes
//! for the *switch* of the producers to this cluster.

use crate::coordinator::{LocalTopic, MirrorRun, fence, names_of, partitions_of};
use crate::error::MirrorError;
use crate::reader::{SourceTopic, offsets, source_topics};
use crate::remote::OffsetKind;
use crate::sync::configs::DELETE_RETENTION;
use rookery_client::check;
use rookery_protocol::messages::CreatePartitionsRequest;
use rookery_protocol::messages::create_partitions::CreatePartitionsTopic;
use rookery_raft::ids::TopicId;
use std::collections::BTreeMap;
use std::time::Duration;

const MESSAGE_BYTES: &str = "max.message.bytes";
const CREATE_TIMEOUT_MS: i32 = 10_000;
/// For the leaders of new partitions.
const RETRY_TIMEOUT: Duration = Duration::from_secs(1);

/// A source topic without a fence, and with all local partitions.
#[derive(Clone)]
pub(super) struct Destination {
    /// The local topic's revision. Each change of state checks the source again.
    pub revision: i64,
    pub message_bytes: usize,
    /// The source's value, which the mirror had copied until the switch.
    pub delete_retention_ms: Option<i64>,
    /// The source's high watermark for each local partition, when the topic was set up.
    pub ends: Vec<i64>,
}

pub(super) async fn prepare(
    run: &MirrorRun,
    topics: Vec<LocalTopic>,
) -> BTreeMap<TopicId, Result<Destination, String>> {
    let mut results = BTreeMap::new();
    let mut present = Vec::new();
    let sources = source_topics(run, &topics, Duration::ZERO).await;
    for (topic, source) in topics.into_iter().zip(sources) {
        if let Err(error) = make_writable(run, &topic, source).await {
            results.insert(topic.id, Err(error));
        } else {
            present.push(topic);
        }
    }
    let mut configs = run.source.topic_configs(&names_of(&present)).await;
    let ends = offsets(&run.source, &partitions_of(&present), OffsetKind::HighWatermark, RETRY_TIMEOUT).await;
    let image = run.ctx.image();
    for topic in present {
        let configs = configs.remove(&topic.name).and_then(Result::ok).unwrap_or_default();
        let on_source = |name: &str| configs.iter().find(|config| config.name == name).and_then(|c| c.value.as_deref());
        let delete_retention_ms = on_source(DELETE_RETENTION).and_then(|text| text.parse().ok());
        let limit = on_source(MESSAGE_BYTES).or(image.topic_config(&topic.name, MESSAGE_BYTES));
        let message_bytes = limit.and_then(|text| text.parse().ok()).unwrap_or(usize::MAX);
        let ends: Result<Vec<i64>, String> = topic.partitions().iter().map(|(_, name)| ends.of(name)).collect();
        let revision = topic.mirrored.revision;
        results.insert(topic.id, ends.map(|ends| Destination { revision, message_bytes, delete_retention_ms, ends }));
    }
    results
}

async fn make_writable(
    run: &MirrorRun,
    topic: &LocalTopic,
    source: Result<Option<SourceTopic>, MirrorError>,
) -> Result<(), String> {
    let source = source.map_err(|error| error.to_string())?.ok_or("the topic does not exist on the source")?;
    if source.is_same == Some(false) {
        return Err("the topic was recreated on the source, and lacks the records before the switch".to_owned());
    }
    if topic.mirrored.fence.is_some() {
        fence::lift(run, &[topic.id]).await.map_err(|error| format!("cannot lift the source's fence: {error}"))?;
    }
    if source.partitions < topic.image.partitions.len() {
        grow(run, topic).await.map_err(|error| format!("cannot add partitions on the source: {error}"))?;
    }
    Ok(())
}

async fn grow(run: &MirrorRun, topic: &LocalTopic) -> Result<(), MirrorError> {
    let count = topic.image.partitions.len() as i32;
    let topics = vec![CreatePartitionsTopic { name: topic.name.as_str().into(), count, assignments: None }];
    let request = CreatePartitionsRequest { topics, timeout_ms: CREATE_TIMEOUT_MS, validate_only: false };
    // With ZooKeeper, only the controller accepts it.
    let controller = run.source.metadata(Some(std::slice::from_ref(&topic.name))).await?.controller_id;
    for result in run.source.node(controller, &request, i16::MAX).await?.results {
        check(result.error_code, result.error_message.as_ref())?;
    }
    Ok(())
}
