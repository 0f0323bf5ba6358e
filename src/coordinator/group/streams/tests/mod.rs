//! Tests of streams groups, and their fixture: a shard in the `Bench` harness, a controller and
//! model clients.

mod assignment;
mod client;
mod protocol;
mod refusals;
mod simulation;
mod topics;

pub(crate) use simulation::simulate;

use super::group::StreamsGroup;
use super::requests::HeartbeatOutcome;
use super::status::StatusCode;
use super::task::{Role, Task, TaskId, Tasks};
use super::validation::Heartbeat;
use crate::group::bench::{self, Bench};
use crate::group::modern::{GroupError, ModernGroup, ProtocolConfigs};
use crate::group::offset_rules::Committer;
use client::Client;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::streams_group_describe::DescribedGroup;
use rookery_protocol::messages::streams_group_heartbeat as wire;
use rookery_protocol::messages::{StreamsGroupHeartbeatRequest as Request, StreamsGroupHeartbeatResponse as Response};
use rookery_raft::controller::{ControllerRequest, CreateTopicsRequest, NewTopic};
use rookery_raft::ids::NodeId;
use rookery_raft::record::{ConfigResource, ConfigResourceType, MetadataRecord};
use rookery_testing::scenario::Scenario;
use std::sync::Arc;
use std::time::Duration;

const GROUP: &str = "app";
/// The input topics of the two subtopologies of [`topology`].
const INPUTS: [&str; 2] = ["input", "app-repartition"];

fn topic(name: &str, partitions: i32) -> wire::TopicInfo {
    wire::TopicInfo { name: name.into(), partitions, ..Default::default() }
}

/// A stateless subtopology with a task per partition of `input`, and a stateful one with 4 tasks.
fn topology() -> wire::Topology {
    let stateless = wire::Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec![INPUTS[0].into()],
        repartition_sink_topics: vec![INPUTS[1].into()],
        ..Default::default()
    };
    let stateful = wire::Subtopology {
        subtopology_id: "1".into(),
        repartition_source_topics: vec![topic(INPUTS[1], 4)],
        state_changelog_topics: vec![topic("app-changelog", 0)],
        ..Default::default()
    };
    wire::Topology { epoch: 1, subtopologies: vec![stateless, stateful] }
}

fn has_status(response: &Response, code: StatusCode) -> bool {
    response.status.iter().flatten().any(|status| code.matches(status))
}

struct Fixture {
    bench: Bench,
    cluster: Scenario,
}

impl Fixture {
    /// `input` has 2 partitions. `settings` are the broker's, without `group.streams.`.
    fn new(settings: &[(&str, &str)]) -> Self {
        let settings = [("initial.rebalance.delay.ms", "0")].iter().chain(settings);
        let settings: Vec<_> = settings.map(|(name, value)| (format!("group.streams.{name}"), *value)).collect();
        let mut bench = Bench::new();
        let settings = settings.iter().map(|(name, value)| (name.as_str(), *value));
        bench.protocol_configs = Arc::new(ProtocolConfigs::new(NodeId(1), settings));
        bench.fail_over(false);
        let mut fixture = Self { bench, cluster: Scenario::with_brokers(1) };
        fixture.recreate_input(2);
        fixture
    }

    fn apply(&mut self, record: MetadataRecord) {
        self.cluster.replay(&[record]);
        self.bench.set_image(&self.cluster.image);
    }

    fn create_topics(&mut self, topics: Vec<NewTopic>) {
        if !topics.is_empty() {
            self.cluster.request(ControllerRequest::CreateTopics(CreateTopicsRequest { topics, validate_only: false }));
            self.bench.set_image(&self.cluster.image);
        }
    }

    fn delete_topic(&mut self, name: &str) {
        if let Some(topic_id) = self.cluster.image.topics.by_name(name).map(|topic| topic.id) {
            self.apply(MetadataRecord::RemoveTopic { topic_id });
        }
    }

    fn recreate_input(&mut self, partitions: i32) {
        self.delete_topic(INPUTS[0]);
        self.create_topics(vec![NewTopic {
            name: INPUTS[0].into(),
            partitions,
            replication_factor: 1,
            ..Default::default()
        }]);
    }

    fn set_group_config(&mut self, name: &str, value: impl ToString) {
        let resource = ConfigResource { kind: ConfigResourceType::Group, name: GROUP.into() };
        self.apply(MetadataRecord::Config {
            resource,
            name: format!("streams.{name}"),
            value: Some(value.to_string()),
        });
    }

    fn send_version(&mut self, request: Request, version: i16) -> Result<HeartbeatOutcome, GroupError> {
        let beat = Heartbeat::new(request, version, "client", "/127.0.0.1")?;
        let outcome = self.bench.call(move |shard, now, out| shard.streams_heartbeat(now, beat, out));
        self.bench.check_counts();
        outcome.map(HeartbeatOutcome::with_endpoints)
    }

    /// Sends a request that must succeed, and creates the missing topics as the handler does.
    fn send(&mut self, request: Request) -> Response {
        let outcome = self.send_version(request, 1).unwrap();
        self.create_topics(outcome.topics_to_create);
        outcome.response
    }

    /// Sends a request that must fail and change nothing.
    fn refusal(&mut self, request: Request) -> ErrorCode {
        let state = |this: &Self| (this.bench.log_end(), this.describe(), this.bench.budget.usage());
        let before = state(self);
        let error = self.send_version(request, 1).unwrap_err();
        assert_eq!(state(self), before);
        error.code
    }

    fn heartbeat(&mut self, client: &mut Client) -> Response {
        let response = self.send(client.request());
        client.receive(&response);
        response
    }

    fn converge(&mut self, clients: &mut [Client]) {
        for _ in 0..10 {
            for client in &mut *clients {
                self.heartbeat(client);
                client.apply_assignment();
            }
            if self.group().state_name() == "Stable" {
                return;
            }
        }
        panic!("the group stays {}", self.group().state_name());
    }

    /// A stable group whose members each have their own process.
    fn stable<const N: usize>(&mut self) -> [Client; N] {
        let mut clients = std::array::from_fn(|number| Client::new(number, number));
        self.converge(&mut clients);
        clients
    }

    fn group(&self) -> &StreamsGroup {
        self.bench.event_loop.shard().modern(GROUP).unwrap()
    }

    fn describe(&self) -> Option<DescribedGroup> {
        self.bench.event_loop.shard().describe_streams_group(GROUP).ok()
    }

    /// Validates a transactional commit of a task's input partition.
    fn check_commit(&self, member: &str, epoch: i32, task: TaskId) -> Result<(), ErrorCode> {
        let mut commit = bench::commit(GROUP, epoch, member, INPUTS[usize::from(task.subtopology)], 1);
        commit.topics[0].partitions[0].partition = task.partition;
        self.group().validate_commit(&Committer { transactional: true, api_version: 5, commit: &commit })
    }
}
