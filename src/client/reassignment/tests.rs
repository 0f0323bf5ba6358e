//! The reassignment executor against a real controller, with failures injected into its requests.

use super::executor::PARTITIONS_PER_REQUEST;
use super::*;
use crate::ClientError;
use crate::configs::Change;
use futures_util::FutureExt;
use parking_lot::Mutex;
use rookery_protocol::error::ErrorCode;
use rookery_raft::controller::{
    AlterPartitionReassignmentsRequest, ConfigChange, ConfigOp, ControllerError, ControllerRequest, ControllerResponse,
    IncrementalAlterConfigsRequest, PartitionReassignment,
};
use rookery_raft::ids::{NodeId, TopicPartition};
use rookery_raft::image::MetadataImage;
use rookery_testing::scenario::Scenario;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

const RATE: NonZeroU64 = NonZeroU64::new(1000).unwrap();

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Configs,
    Start,
    Cancel,
    Metadata,
}

/// What happens to the request with this index.
#[derive(Clone, Copy, PartialEq)]
enum Fault {
    LoseRequest(usize),
    LoseResponse(usize),
    Hang(usize),
}

/// Three brokers, and the topics `a` and `b` on brokers 1 and 2.
struct TestCluster {
    scenario: Mutex<Scenario>,
    steps: Mutex<Vec<Step>>,
    fault: Option<Fault>,
}

impl TestCluster {
    fn new(fault: Option<Fault>) -> Arc<Self> {
        let mut scenario = Scenario::with_brokers(3);
        scenario.create("a", &[1, 2]);
        scenario.create("b", &[1, 2]);
        Arc::new(Self { scenario: Mutex::new(scenario), steps: Mutex::default(), fault })
    }

    fn image(&self) -> Arc<MetadataImage> {
        self.scenario.lock().image.clone()
    }

    /// The topics that are being reassigned, and the throttle configs as `RESOURCE=VALUE`.
    fn state(&self) -> [String; 2] {
        let image = self.image();
        let configs = image.configs.iter().filter_map(|(resource, configs)| {
            let value = configs.get(throttle::name(&resource)).filter(|value| !value.is_empty())?;
            Some(format!("{}={value}", resource.name))
        });
        let mut configs: Vec<_> = configs.collect();
        configs.sort();
        [moving(&image).map(|(topic, ..)| topic).collect::<Vec<_>>().join(" "), configs.join(" ")]
    }

    async fn start(
        self: &Arc<Self>,
        plan: &[PartitionReassignment],
        on_failure: OnFailure,
    ) -> Result<(), ExecutionError> {
        Executor::new(self).start(self.image(), plan.to_vec(), Some(RATE), on_failure).await
    }

    async fn request<T>(&self, step: Step, effect: impl FnOnce(&mut Scenario) -> T) -> Result<T, ClientError> {
        tokio::task::yield_now().await;
        let index = self.steps.lock().len();
        self.steps.lock().push(step);
        if self.fault == Some(Fault::Hang(index)) {
            return std::future::pending().await;
        }
        if self.fault == Some(Fault::LoseRequest(index)) {
            return Err(ClientError::Unreachable("request lost".into()));
        }
        let response = effect(&mut self.scenario.lock());
        if self.fault == Some(Fault::LoseResponse(index)) {
            return Err(ClientError::Interrupted("response lost".into()));
        }
        Ok(response)
    }
}

impl ClusterAdmin for TestCluster {
    async fn alter_reassignments(&self, reassignments: &[PartitionReassignment]) -> Result<Refusals, ClientError> {
        assert!(reassignments.len() <= PARTITIONS_PER_REQUEST);
        let step = if reassignments[0].replicas.is_some() { Step::Start } else { Step::Cancel };
        let request = ControllerRequest::AlterPartitionReassignments(AlterPartitionReassignmentsRequest {
            partitions: reassignments.to_vec(),
            allow_replication_factor_change: true,
        });
        let response = self.request(step, |scenario| scenario.request(request)).await?;
        let ControllerResponse::AlterPartitionReassignments(results) = response else { panic!("{response:?}") };
        let results = reassignments.iter().zip(results);
        Ok(results.filter_map(|(r, result)| Some((r.partition.clone(), refusal(result.err()?)))).collect())
    }

    async fn alter_configs(&self, updates: &[ConfigUpdate<'_>]) -> Result<(), ClientError> {
        let resources = updates.iter().map(|update| {
            let op = match update.change {
                Change::Set(value) => ConfigOp::Set(value.to_string()),
                Change::Delete => ConfigOp::Delete,
                Change::Append(items) => ConfigOp::Append(items.to_string()),
                Change::Subtract(items) => ConfigOp::Subtract(items.to_string()),
            };
            (update.resource.clone(), vec![ConfigChange { name: update.name.into(), op }])
        });
        let request = IncrementalAlterConfigsRequest { resources: resources.collect(), validate_only: false };
        let request = ControllerRequest::IncrementalAlterConfigs(request);
        let response = self.request(Step::Configs, |scenario| scenario.request(request)).await?;
        let ControllerResponse::AlterConfigs(results) = response else { panic!("{response:?}") };
        results.into_iter().try_for_each(|result| result.map_err(refusal))
    }

    async fn await_metadata(&self) -> Result<(), ClientError> {
        self.request(Step::Metadata, |_| ()).await
    }
}

fn refusal(error: ControllerError) -> ClientError {
    let code = match error {
        ControllerError::NoReassignmentInProgress => ErrorCode::NoReassignmentInProgress,
        ControllerError::UnknownTopicOrPartition => ErrorCode::UnknownTopicOrPartition,
        ControllerError::InvalidReplicaAssignment(_) => ErrorCode::InvalidReplicaAssignment,
        other => panic!("{other}"),
    };
    ClientError::Refused { code: code.code(), message: Some("refused".into()) }
}

fn partition(topic: &str) -> TopicPartition {
    TopicPartition { topic: topic.into(), partition: 0 }
}

fn reassignment(topic: &str, replicas: &[i32]) -> PartitionReassignment {
    PartitionReassignment {
        partition: partition(topic),
        replicas: Some(replicas.iter().copied().map(NodeId).collect()),
    }
}

/// The controller accepts `a` and refuses `b` with [`REFUSED`]. With a rollback, requests 0 and 1
/// set the throttle, 2 starts the plan, 3 cancels it, and 4 and 5 undo the throttle.
fn half_valid_plan() -> [PartitionReassignment; 2] {
    [reassignment("a", &[1, 3]), reassignment("b", &[1, 1])]
}

const REFUSED: &str = "cannot reassign b-0: INVALID_REPLICA_ASSIGNMENT: refused";
const A_THROTTLED: [&str; 2] = ["a", "3=1000 a=0:3"];
const UNCHANGED: [&str; 2] = ["", ""];

#[tokio::test]
async fn a_plan_is_throttled_before_it_starts() {
    let cluster = TestCluster::new(None);
    cluster.start(&[reassignment("a", &[1, 3]), reassignment("b", &[3, 2])], OnFailure::RollBack).await.unwrap();
    assert_eq!(cluster.state(), ["a b", "3=1000 a=0:3 b=0:3"]);
    assert_eq!(*cluster.steps.lock(), [Step::Configs, Step::Configs, Step::Start, Step::Metadata]);
}

#[tokio::test]
async fn empty_operations_send_no_request() {
    let cluster = TestCluster::new(None);
    cluster.start(&[], OnFailure::RollBack).await.unwrap();
    Executor::new(&cluster).cancel(Vec::new()).await.unwrap();
    assert_eq!(*cluster.steps.lock(), []);
}

#[tokio::test]
async fn a_failure_at_any_step_is_rolled_back_or_reports_what_is_left() {
    use Fault::{LoseRequest, LoseResponse};
    let not_throttled = "no reassignment started, because the throttle could not be set";
    let not_cancelled = "the rollback also failed, so some reassignments may still be running";
    for (fault, message, state) in [
        (None, REFUSED.to_owned(), UNCHANGED),
        (Some(LoseRequest(0)), format!("{not_throttled}: request lost"), UNCHANGED),
        (Some(LoseResponse(1)), format!("{not_throttled}: response lost"), UNCHANGED),
        (Some(LoseRequest(2)), "request lost".to_owned(), UNCHANGED),
        (Some(LoseResponse(2)), "response lost".to_owned(), UNCHANGED),
        (Some(LoseRequest(3)), format!("{REFUSED}; {not_cancelled}: request lost"), A_THROTTLED),
        (Some(LoseRequest(4)), format!("{REFUSED}; the throttle could not be removed: request lost"), ["", "3=1000"]),
    ] {
        let cluster = TestCluster::new(fault);
        let error = cluster.start(&half_valid_plan(), OnFailure::RollBack).await.unwrap_err();
        assert_eq!(error.to_string(), message);
        assert_eq!(cluster.state(), state, "{message}");
    }
}

#[tokio::test]
async fn without_rollback_the_accepted_part_continues_throttled() {
    let cluster = TestCluster::new(None);
    let error = cluster.start(&half_valid_plan(), OnFailure::KeepStarted).await.unwrap_err();
    assert_eq!(error.to_string(), REFUSED);
    assert_eq!(cluster.state(), A_THROTTLED);
}

#[tokio::test]
async fn a_rollback_keeps_the_reassignment_and_rate_of_an_earlier_plan() {
    let cluster = TestCluster::new(None);
    let earlier = vec![reassignment("b", &[1, 3])];
    Executor::new(&cluster).start(cluster.image(), earlier, NonZeroU64::new(5), OnFailure::RollBack).await.unwrap();
    cluster.start(&half_valid_plan(), OnFailure::RollBack).await.unwrap_err();
    assert_eq!(cluster.state(), ["b", "3=5 b=0:3"]);
}

#[tokio::test]
async fn a_rollback_covers_every_request_of_a_large_plan() {
    let cluster = TestCluster::new(None);
    let mut plan = vec![reassignment("a", &[1, 3])];
    plan.extend((0..PARTITIONS_PER_REQUEST).map(|n| reassignment(&format!("deleted{n}"), &[1])));
    plan.push(reassignment("b", &[1, 3]));
    let error = Executor::new(&cluster).start(cluster.image(), plan, None, OnFailure::RollBack).await.unwrap_err();
    assert!(error.to_string().starts_with("cannot reassign deleted0-0 and 999 more: "), "{error}");
    assert_eq!(*cluster.steps.lock(), [Step::Start, Step::Start, Step::Cancel]);
    assert_eq!(cluster.state(), UNCHANGED);
}

#[tokio::test(start_paused = true)]
async fn a_start_completes_after_its_caller_drops_it() {
    let cluster = TestCluster::new(None);
    assert!(cluster.start(&[reassignment("a", &[1, 3])], OnFailure::RollBack).now_or_never().is_none());
    // The paused clock advances only when every task is idle.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(cluster.state(), A_THROTTLED);
}

#[tokio::test(start_paused = true)]
async fn lagging_metadata_is_reported_without_a_rollback() {
    let cluster = TestCluster::new(Some(Fault::Hang(3)));
    let error = cluster.start(&[reassignment("a", &[1, 3])], OnFailure::RollBack).await.unwrap_err();
    assert!(matches!(error, ExecutionError::MetadataLags), "{error}");
    assert_eq!(cluster.state(), A_THROTTLED);
}

#[tokio::test]
async fn cancel_ignores_ended_reassignments_and_keeps_the_throttle() {
    let cluster = TestCluster::new(None);
    cluster.start(&[reassignment("a", &[1, 3])], OnFailure::RollBack).await.unwrap();
    Executor::new(&cluster).cancel(["a", "b", "deleted"].map(partition).into()).await.unwrap();
    assert_eq!(cluster.state(), ["", "3=1000 a=0:3"]);
    assert!(cluster.steps.lock().ends_with(&[Step::Cancel, Step::Metadata]));
}

#[tokio::test]
async fn a_running_reassignment_can_be_throttled_and_unthrottled() {
    let cluster = TestCluster::new(None);
    let executor = Executor::new(&cluster);
    let error = executor.change_throttle(&cluster.image(), RATE).await.unwrap_err();
    assert!(matches!(error, ExecutionError::NoneInProgress), "{error}");
    executor.start(cluster.image(), vec![reassignment("a", &[1, 3])], None, OnFailure::RollBack).await.unwrap();
    executor.change_throttle(&cluster.image(), RATE).await.unwrap();
    assert_eq!(cluster.state(), A_THROTTLED);
    executor.remove_throttle(&cluster.image()).await.unwrap();
    assert_eq!(cluster.state(), ["a", ""]);
}
