//! Creates the queue's topics and groups, and reads their final state.

use super::{
    BACKOFF_MS, COMMITTED, DELIVERY_LIMIT, Event, GROUP_DELAY_MS, GROUPS, LOCK_MS, ORDERED, PARTITIONS, Stored, TOPIC,
    dead_letter_topic,
};
use crate::exactly_once::scan;
use crate::lab::Stop;
use crate::nodes::Nodes;
use crate::reader::{self, Isolation, LATEST, Leader};
use crate::run::{WAIT_TIMEOUT, create_topic};
use crate::wire::explain;
use anyhow::{Context, Result, ensure};
use rookery_protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use rookery_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use rookery_protocol::messages::{DescribeShareGroupOffsetsRequest, IncrementalAlterConfigsRequest};
use std::collections::HashSet;

const INCREMENTAL_ALTER_CONFIGS_VERSION: i16 = 1;
const DESCRIBE_SHARE_GROUP_OFFSETS_VERSION: i16 = 1;
const GROUP_RESOURCE: i8 = 32;

/// Each node leads a partition of the queue. Its dead letters go to that node in one group, and to
/// other nodes in the others.
pub fn create(nodes: &Nodes, topic_configs: &[String], stop: &Stop) -> Result<()> {
    let create = |topic: &str, replicas: &[Vec<i32>]| {
        create_topic(&nodes.ids(), topic, replicas, WAIT_TIMEOUT, stop)?;
        topic_configs.iter().try_for_each(|config| nodes.configure(topic, config))
    };
    let mut replicas = [vec![1, 2, 3], vec![2, 3, 1], vec![3, 1, 2]];
    create(TOPIC, &replicas)?;
    for group in GROUPS {
        create(&dead_letter_topic(group), &replicas)?;
        nodes.configure(&dead_letter_topic(group), "errors.deadletterqueue.group.enable=true")?;
        configure_group(&nodes.ids(), group)?;
        replicas.rotate_left(1);
    }
    Ok(())
}

fn configure_group(nodes: &[i32], group: &str) -> Result<()> {
    let config = |name: &str, value: &dyn ToString| AlterableConfig {
        name: name.into(),
        value: Some(value.to_string().into()),
        ..Default::default()
    };
    let mut configs = vec![
        config("share.auto.offset.reset", &"earliest"),
        config("share.record.lock.duration.ms", &LOCK_MS),
        config("share.delivery.count.limit", &DELIVERY_LIMIT),
        config("errors.deadletterqueue.topic.name", &dead_letter_topic(group)),
    ];
    if group == ORDERED {
        configs.extend([
            config("rookery.share.ordering", &"key"),
            config("rookery.share.delivery.delay.ms", &GROUP_DELAY_MS),
            config("rookery.share.delay.header.enable", &true),
            config("rookery.share.retry.backoff.ms", &BACKOFF_MS),
            config("rookery.share.retry.backoff.max.ms", &(BACKOFF_MS * 3 / 2)),
        ]);
    }
    if group == COMMITTED {
        configs.push(config("share.isolation.level", &"read_committed"));
    }
    let resources = vec![AlterConfigsResource { resource_type: GROUP_RESOURCE, resource_name: group.into(), configs }];
    let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
    reader::any(nodes, |wire, deadline| {
        let response = wire.request(&request, INCREMENTAL_ALTER_CONFIGS_VERSION, deadline)?;
        let result = response.responses.first().context("the response names no group")?;
        ensure!(result.error_code == 0, "configuring {group}: {:?}", result.error_message);
        Ok(())
    })
}

/// Describes each partition in which the group has unfinished records.
pub fn unfinished(nodes: &[i32], group: &str) -> Result<Vec<String>> {
    let topic =
        DescribeShareGroupOffsetsRequestTopic { topic_name: TOPIC.into(), partitions: (0..PARTITIONS).collect() };
    let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: group.into(), topics: Some(vec![topic]) }];
    let request = DescribeShareGroupOffsetsRequest { groups };
    let coordinator = reader::coordinator(nodes, group)?;
    let response = reader::any(&[coordinator], |wire, deadline| {
        wire.request(&request, DESCRIBE_SHARE_GROUP_OFFSETS_VERSION, deadline)
    })?;
    let described = response.groups.first().context("the response names no group")?;
    let topic = described.topics.first().with_context(|| explain(described.error_code))?;
    let behind = topic.partitions.iter().filter(|p| p.error_code != 0 || p.lag != 0);
    Ok(behind
        .map(|p| format!("partition {} starts at {} with lag {}", p.partition_index, p.start_offset, p.lag))
        .collect())
}

/// Describes each partition that has an open transaction, whose records do not count as lag yet.
pub fn unstable(nodes: &[i32]) -> Result<Vec<String>> {
    let mut open = Vec::new();
    for p in 0..PARTITIONS {
        let mut leader = Leader::connect(nodes, TOPIC, p)?;
        let stable = leader.list_offset(LATEST, Isolation::Committed)?;
        if stable < leader.list_offset(LATEST, Isolation::Uncommitted)? {
            open.push(format!("partition {p} is stable up to {stable}"));
        }
    }
    Ok(open)
}

/// Reads the queue's topic and the dead-letter topics.
pub fn read_back(nodes: &[i32]) -> Result<Vec<Event>> {
    let mut events = vec![Event::Log { records: read(nodes, TOPIC)? }];
    for group in GROUPS {
        events.push(Event::DeadLetters { group: group.to_owned(), records: read(nodes, &dead_letter_topic(group))? });
    }
    Ok(events)
}

fn read(nodes: &[i32], topic: &str) -> Result<Vec<Stored>> {
    let text = |bytes: Option<&[u8]>| bytes.map(|bytes| bytes.escape_ascii().to_string());
    let mut records = Vec::new();
    for p in 0..PARTITIONS {
        let first = records.len();
        let committed: HashSet<_> = scan::partition(nodes, topic, p, 0)?.rows.into_iter().map(|(o, ..)| o).collect();
        let whole = reader::visit(nodes, topic, p, |record| {
            records.push(Stored {
                p,
                o: record.offset,
                epoch: 0,
                is_aborted: !committed.contains(&record.offset),
                key: text(record.key.as_deref()),
                value: text(record.value.as_deref()).unwrap_or_default(),
                headers: record.headers.iter().map(|h| (h.key.to_string(), text(h.value.as_deref()))).collect(),
            });
        })?;
        for record in &mut records[first..] {
            let following = whole.batches.partition_point(|(base_offset, ..)| *base_offset <= record.o);
            let (_, _, epoch, ..) = whole.batches[following - 1];
            record.epoch = epoch;
        }
    }
    Ok(records)
}
