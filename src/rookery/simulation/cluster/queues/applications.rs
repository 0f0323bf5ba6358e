//! The clients of a queue: a producer, consumers, a consumer with stale metadata, and a monitor.

use super::session::Session;
use super::{GROUP, LOCK_MS};
use crate::simulation::cluster::START_UNIX_MS;
use crate::simulation::cluster::workload::client::{Call, Client, Stop, Target};
use crate::simulation::cluster::workload::delivery::Late;
use crate::simulation::cluster::workload::{Application, Shared, Stage, TOPIC};
use futures_util::FutureExt;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::messages::describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup;
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::{DescribeShareGroupOffsetsRequest, ProduceRequest, ShareGroupHeartbeatRequest};
use rookery_raft::image::MetadataImage;
use rookery_testing::invariants::queue::{DELIVER_AT, GROUP_DELAY_MS};
use std::cell::RefCell;
use std::rc::Rc;

#[derive(Debug, Clone, Copy)]
enum Role {
    Producer,
    Consumer,
    /// The consumer with stale metadata.
    Straggler,
    Monitor,
}

pub(super) fn all(shared: &Rc<RefCell<Shared>>) -> Vec<Application> {
    let roles = [Role::Producer, Role::Straggler, Role::Monitor].into_iter().chain([Role::Consumer; 3]);
    let started = roles.enumerate().map(|(number, role)| {
        let name = format!("{role:?} {number}");
        let client = Client::new(name.clone(), shared.clone());
        let ends_in = match role {
            Role::Producer | Role::Straggler => Stage::StopWriters,
            Role::Consumer | Role::Monitor => Stage::StopProcessors,
        };
        let run = run(client, role).map(|ended| {
            ended.map_err(|stop| match stop {
                Stop::Violation(violation) => violation,
                Stop::Restart => panic!("nothing fences a client of the queue"),
            })
        });
        Application { name, ends_in, run: run.boxed_local() }
    });
    started.collect()
}

async fn run(client: Client, role: Role) -> Result<(), Stop> {
    client.reconnect();
    client.refresh_metadata();
    match role {
        Role::Producer => produce(&client).await?,
        Role::Consumer => consume(&client).await,
        Role::Straggler => straggle(&client).await,
        Role::Monitor => monitor(&client).await?,
    }
    Ok(())
}

/// A retry can store a batch twice. That is harmless, since the checks identify records by offset.
async fn produce(client: &Client) -> Result<(), Stop> {
    let mut value = 0_u64;
    while client.stage() == Stage::Faults {
        let unix_ms = START_UNIX_MS + client.shared().now as i64;
        let mut batch = RecordBatchBuilder::new();
        for _ in 0..client.random(1..8) {
            value += 1;
            // Neighbouring records often share a key. Some have none, and some have their own
            // delay.
            let key = (value / 3 + client.random(0..2)).to_string();
            let key = (client.random(0..5) > 0).then_some(key.as_bytes());
            let due = (unix_ms + GROUP_DELAY_MS + client.random(0..1_200) as i64).to_string();
            let name = if client.random(0..4) == 0 { DELIVER_AT } else { "trace" };
            batch.push(unix_ms, key, Some(value.to_string().as_bytes()), &[(name, Some(due.as_bytes()))]);
        }
        let records = Some(batch.build().expect("it has records").into_bytes().into());
        let partition_data = vec![PartitionProduceData { index: 0, records }];
        let topic_data = vec![TopicProduceData { name: TOPIC.into(), partition_data, ..Default::default() }];
        let request = ProduceRequest { acks: -1, timeout_ms: 500, topic_data, ..Default::default() };
        let call = Call { target: Target::Partition(0), version: 9, late: Late::Never, request };
        client.call(&call, |response| response.responses[0].partition_responses[0].error_code).await?;
        client.sleep(20..200).await;
    }
    Ok(())
}

async fn consume(client: &Client) {
    let mut session = Session::new(client);
    while !client.shared().queue.is_drained {
        if work(client, &mut session).await.is_none() {
            client.sleep(10..100).await;
            client.refresh_metadata();
            session = Session::new(client);
        }
    }
}

/// Fetches and processes once, sometimes for longer than the locks last.
async fn work(client: &Client, session: &mut Session<'_>) -> Option<()> {
    session.fetch().await?;
    if session.holds_records() && client.misbehaves(3) {
        outlast_lock(client).await;
    } else {
        client.sleep(1..15).await;
    }
    if session.holds_records() && client.random(0..2) == 0 {
        session.acknowledge().await?;
    }
    Some(())
}

/// Waits until another leader has delivered records, and then continues its session at the old one.
async fn straggle(client: &Client) {
    let leader = |image: &MetadataImage| Some(image.topics.by_name(TOPIC)?.partition(0)?.leader);
    while client.stage() == Stage::Faults {
        client.sleep(50..100).await;
        client.refresh_metadata();
        let mut session = Session::new(client);
        if session.fetch().await.is_none() || (session.holds_records() && session.acknowledge().await.is_none()) {
            continue;
        }
        let known = client.metadata();
        let has_moved = |image: &MetadataImage| image.offset > known.offset && leader(image) != leader(&known);
        wait_until(client, |shared| shared.images.iter().any(|image| has_moved(image))).await;
        let target = client.random(2..10) as usize;
        let delivered = client.shared().queue.deliveries.len();
        wait_until(client, |shared| shared.queue.deliveries.len() >= delivered + target).await;
        if client.stage() == Stage::Faults {
            client.sleep(1..30).await;
            client.shared().seen.add("fetches_at_deposed_leaders");
            work(client, &mut session).await;
        }
    }
}

/// Waits until `holds` is true, or until the faults end.
async fn wait_until(client: &Client, holds: impl Fn(&Shared) -> bool) {
    while client.stage() == Stage::Faults && !holds(&client.shared()) {
        client.sleep(5..10).await;
    }
}

/// Creates the group by joining it. In the end it waits until the group has finished the whole log.
async fn monitor(client: &Client) -> Result<(), Stop> {
    let request = ShareGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: "monitor".into(),
        subscribed_topic_names: Some(vec![TOPIC.into()]),
        ..Default::default()
    };
    let join = Call { target: Target::Group(GROUP), version: 1, late: Late::Never, request };
    client.call(&join, |response| response.error_code).await?;
    let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: GROUP.into(), topics: None }];
    let request = DescribeShareGroupOffsetsRequest { groups };
    let describe = Call { target: Target::Group(GROUP), version: 1, late: Late::Never, request };
    while !client.shared().queue.is_drained {
        client.sleep(100..200).await;
        if client.stage() >= Stage::StopProcessors {
            let described = client.call(&describe, |response| response.groups[0].error_code).await?;
            let mut partitions = described.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
            let shared = &mut *client.shared();
            shared.queue.is_drained = partitions.any(|p| p.start_offset == shared.log_ends[0] && p.lag == 0);
        }
    }
    Ok(())
}

/// Waits until the last delivered record is delivered again, so that the late acknowledgement meets
/// another consumer's lock. Gives up after twice the lock duration.
async fn outlast_lock(client: &Client) {
    let last = client.shared().queue.deliveries.len() - 1;
    let deadline = client.shared().now + 2 * LOCK_MS;
    let is_over = |shared: &Shared| {
        let since = &shared.queue.deliveries[last..];
        shared.now >= deadline || since[1..].iter().any(|later| later.offset == since[0].offset)
    };
    while !is_over(&client.shared()) {
        client.sleep(1..2).await;
    }
}
