//! Replicas that move between brokers, and brokers that are emptied before they leave.
//!
//! Where they should go is [`reassignment_plan`]'s to say, or that of who asks; here are the steps, each asked of a broker as any Kafka client asks it. A
//! broker that is drained is cordoned first (`cordoned.log.dirs`, KIP-1066), so that nothing new comes while the old goes. Every step can be done again:
//! what is done already stays so. Which replicas move stands in the metadata, so any node tells it, and they go on whoever asked for it.
//!
//! A plan of one's own ([`MovesToBegin::partitions`]) begins as a whole or not at all. What is wrong with it is found before anything is changed; if the
//! cluster has changed meanwhile and refuses a part, the others are cancelled (but for what only gives replicas up, which is done at once). A rate
//! ([`throttle`]) stays until somebody takes it away, as in Kafka. It goes on if whoever asked for it goes away in the middle.

mod copies;
mod requests;
mod throttle;

#[cfg(feature = "rocksdb")]
pub(crate) use requests::PartitionToMove;

use super::kafka::Kafka;
use super::named::number;
use super::pages::{PageQuery, PartitionKey};
use super::{Api, Caller, Problem};
use crate::client::{ClientError, check, configs};
use axum::Json;
use axum::extract::rejection::{JsonRejection, PathRejection, QueryRejection};
use axum::extract::{Path, Query, RawQuery};
use axum::http::{HeaderMap, StatusCode, header};
use copies::Sizes;
use requests::{MovesToBegin, ReplicationFactorChange};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::alter_partition_reassignments::{ReassignablePartition, ReassignableTopic};
use rookery_protocol::messages::{AlterPartitionReassignmentsRequest, UnregisterBrokerRequest};
use rookery_raft::controller::PartitionReassignment;
use rookery_raft::controller::reassignment_plan::plan;
use rookery_raft::ids::{NodeId, TopicPartition};
use rookery_raft::image::config_def::CORDONED_LOG_DIRS;
use rookery_raft::image::{BrokerRegistration, MetadataImage, PartitionRegistration};
use rookery_raft::record::ConfigResource;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use throttle::Throttle;
use tokio::time::timeout;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// Partitions in one request to a broker: what becomes of them is one entry of the metadata log.
const PARTITIONS_PER_REQUEST: usize = 1_000;
const TIMEOUT_MS: i32 = 10_000;
const KNOWN_WITHIN: Duration = Duration::from_secs(10);

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(list_moves, begin_moves, cancel_moves))
        .routes(routes!(change_replication_factor))
        .routes(routes!(change_throttle, remove_throttle))
        .routes(routes!(drain_broker))
        .routes(routes!(restore_broker))
        .routes(routes!(remove_broker))
}

/// A topic's name, a partition's number, and where its replicas are while they move.
type Moving<'i> = (&'i str, i32, &'i PartitionRegistration);

/// Moves that the controller refused, and why.
type Refusals = BTreeMap<TopicPartition, ClientError>;

/// A partition whose replicas move.
#[derive(Debug, PartialEq, Eq, Serialize, ToSchema)]
struct Move {
    topic: String,
    partition: i32,
    /// Where it is to be in the end, the preferred leader first.
    to: Vec<i32>,
    /// Brokers that are to get a replica.
    adding: Vec<i32>,
    /// Those of them that are in sync already.
    in_sync: Vec<i32>,
    /// Brokers whose replica goes, once enough of the others are in sync.
    removing: Vec<i32>,
    /// Bytes that the brokers in `adding` have by now; absent before they move, and while the leader does not tell its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    copied_bytes: Option<u64>,
    /// Bytes that they will have: as many as the leader, each of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    total_bytes: Option<u64>,
}

/// A page of the partitions whose replicas move.
#[derive(Debug, Serialize, ToSchema)]
struct MovePage {
    /// The partitions, in the order of their topics' names.
    moves: Vec<Move>,
    /// `after=` of the next page; null at the end.
    next: Option<String>,
    /// The throttle: what a broker copies a second of replicas that move; null if there is none.
    bytes_per_second: Option<u64>,
}

/// The partitions that a request is about.
#[derive(Debug, Serialize, ToSchema)]
struct Moves {
    /// The partitions, each with where its replicas go, or would have gone.
    moves: Vec<Move>,
}

/// How a broker is to be emptied.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DrainToBegin {
    /// The most that each broker copies a second of what it gets; it stays until `DELETE /admin/v1/reassignments/throttle`. Without it, as fast as can be.
    bytes_per_second: Option<u64>,
}

/// How fast replicas that move may be copied.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Rate {
    /// The most that each broker copies a second of what it gets.
    bytes_per_second: u64,
}

/// A broker that is being emptied.
#[derive(Serialize, ToSchema)]
struct Drain {
    broker_id: i32,
    /// Replicas that it still has: it can leave when there are none.
    replicas: usize,
    /// Partitions that have begun to move with this request.
    begun: usize,
}

impl Move {
    fn under_way((topic, partition, p): Moving<'_>) -> Self {
        let ids =
            |list: &[NodeId], keep: &dyn Fn(&NodeId) -> bool| list.iter().filter(|r| keep(r)).map(|r| r.0).collect();
        Self {
            topic: topic.to_owned(),
            partition,
            to: ids(&p.target(), &|_| true),
            adding: ids(&p.adding, &|_| true),
            in_sync: ids(&p.adding, &|r| p.isr.contains(r)),
            removing: ids(&p.removing, &|_| true),
            copied_bytes: None,
            total_bytes: None,
        }
    }

    fn planned(image: &MetadataImage, planned: &PartitionReassignment) -> Self {
        let (topic, partition) = (&planned.partition.topic, planned.partition.partition);
        let to = planned.replicas.as_deref().unwrap_or_default();
        let known = image.topics.by_name(topic).and_then(|topic| topic.partition(partition));
        let before = known.map_or(&[][..], |p| &p.replicas);
        let without = |all: &[NodeId], some: &[NodeId]| all.iter().filter(|r| !some.contains(r)).map(|r| r.0).collect();
        Self {
            topic: topic.to_string(),
            partition,
            to: to.iter().map(|r| r.0).collect(),
            adding: without(to, before),
            in_sync: Vec::new(),
            removing: without(before, to),
            copied_bytes: None,
            total_bytes: None,
        }
    }
}

/// What holds these moves to a rate, if there is to be one.
fn throttled(image: &MetadataImage, moves: &[Move], bytes_per_second: Option<u64>) -> Result<Throttle, Problem> {
    match bytes_per_second {
        None => Ok(Throttle::new()),
        Some(0) => Err(Problem::bad_request("bytes_per_second: at 0 nothing would ever arrive")),
        Some(rate) => Ok(throttle::limit(image, moves, rate)),
    }
}

/// Every partition whose replicas move, in the order of names and numbers.
fn moving(image: &MetadataImage) -> impl Iterator<Item = Moving<'_>> {
    image.topics.iter_by_name().flat_map(|topic| {
        topic.iter().filter(|(_, p)| p.is_reassigning()).map(move |(number, p)| (&*topic.name, number, &**p))
    })
}

/// The partitions of that page, and where the next one begins.
fn page<'i>(image: &'i MetadataImage, query: &PageQuery) -> Result<(Vec<Moving<'i>>, Option<String>), Problem> {
    query.cut(moving(image), |(topic, number, _)| PartitionKey::new(topic, *number))
}

/// List the partitions whose replicas move now, and how many bytes of each are copied
#[utoipa::path(
    get,
    path = "/admin/v1/reassignments",
    params(PageQuery),
    responses((status = 200, body = MovePage))
)]
async fn list_moves(
    caller: Caller,
    query: Result<Query<PageQuery>, QueryRejection>,
) -> Result<Json<MovePage>, Problem> {
    let Query(query) = query?;
    let image = caller.image();
    let (page, next) = page(&image, &query)?;
    let sizes = Sizes::of(caller.kafka(), &page).await;
    let shown = |moving: Moving<'_>| {
        let (copied_bytes, total_bytes) = sizes.copied(moving).unzip();
        Move { copied_bytes, total_bytes, ..Move::under_way(moving) }
    };
    let moves = page.into_iter().map(shown).collect();
    Ok(Json(MovePage { moves, next, bytes_per_second: throttle::rate(&image) }))
}

/// Move replicas by a plan, or even them and preferred leaders out over the brokers, new ones included; tells what moves for it
#[utoipa::path(
    post,
    path = "/admin/v1/reassignments",
    request_body = MovesToBegin,
    responses((status = 200, body = Moves))
)]
async fn begin_moves(
    caller: Caller,
    query: RawQuery,
    headers: HeaderMap,
    body: Result<Json<Box<RawValue>>, JsonRejection>,
) -> Result<Json<Moves>, Problem> {
    refuse_query(query)?;
    let Json(body) = body?;
    let request =
        MovesToBegin::parse(body.get(), headers.get(header::USER_AGENT).map_or(&[], |agent| agent.as_bytes()))?;
    let image = caller.image();
    let (request, planned) = plan_blocking(&image, request, MovesToBegin::plan).await?;
    request.check_log_dirs(caller.kafka()).await?;
    let MovesToBegin { dry_run, bytes_per_second, partitions, .. } = request;
    Execution { dry_run, bytes_per_second, is_whole: partitions.is_some() }.run(caller, image, planned).await
}

/// Raise the replication factor of all topics, or raise or lower that of the named topics
#[utoipa::path(
    post,
    path = "/admin/v1/reassignments/replication-factor",
    request_body = ReplicationFactorChange,
    responses((status = 200, body = Moves))
)]
async fn change_replication_factor(
    caller: Caller,
    query: RawQuery,
    body: Result<Json<ReplicationFactorChange>, JsonRejection>,
) -> Result<Json<Moves>, Problem> {
    refuse_query(query)?;
    let Json(request) = body?;
    let image = caller.image();
    let (request, planned) = plan_blocking(&image, request, ReplicationFactorChange::plan).await?;
    let ReplicationFactorChange { dry_run, bytes_per_second, .. } = request;
    Execution { dry_run, bytes_per_second, is_whole: false }.run(caller, image, planned).await
}

/// Ignoring `?dry_run=true` or `?topic=t` would change more than the caller intends.
fn refuse_query(RawQuery(query): RawQuery) -> Result<(), Problem> {
    match query.filter(|query| !query.is_empty()) {
        Some(query) => Err(Problem::bad_request(format!("this request takes no query parameters: `{query}`"))),
        None => Ok(()),
    }
}

/// Plans on a blocking thread: a large plan must not delay heartbeats.
async fn plan_blocking<R: Send + 'static>(
    image: &Arc<MetadataImage>,
    request: R,
    plan: fn(&R, &MetadataImage) -> Result<Vec<PartitionReassignment>, Problem>,
) -> Result<(R, Vec<PartitionReassignment>), Problem> {
    let image = image.clone();
    let planning = tokio::task::spawn_blocking(move || plan(&request, &image).map(|planned| (request, planned)));
    planning.await.map_err(|error| interrupted(&error))?
}

/// How a plan is carried out.
struct Execution {
    dry_run: bool,
    bytes_per_second: Option<u64>,
    /// Whether a refused partition cancels the others.
    is_whole: bool,
}

impl Execution {
    async fn run(
        self,
        caller: Caller,
        image: Arc<MetadataImage>,
        planned: Vec<PartitionReassignment>,
    ) -> Result<Json<Moves>, Problem> {
        let moves: Vec<Move> = planned.iter().map(|planned| Move::planned(&image, planned)).collect();
        let throttle = throttled(&image, &moves, self.bytes_per_second)?;
        if !self.dry_run {
            let begun =
                tokio::spawn(async move { begin(caller.kafka(), &image, &planned, &throttle, self.is_whole).await });
            begun.await.map_err(|error| interrupted(&error))??;
        }
        Ok(Json(Moves { moves }))
    }
}

fn interrupted(error: &tokio::task::JoinError) -> Problem {
    Problem::unavailable(format!("it was interrupted: {error}"))
}

/// Throttles, then moves, until it is known here. Where moves are one whole, and a part of it is refused, those that have begun are cancelled; otherwise they go on.
async fn begin(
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

/// Copy replicas that move already at another rate
#[utoipa::path(
    post,
    path = "/admin/v1/reassignments/throttle",
    request_body = Rate,
    responses((status = 204, description = "They are copied at that rate"))
)]
async fn change_throttle(caller: Caller, body: Result<Json<Rate>, JsonRejection>) -> Result<StatusCode, Problem> {
    let Json(Rate { bytes_per_second }) = body?;
    let image = caller.image();
    let moves: Vec<Move> = moving(&image).map(Move::under_way).collect();
    throttled(&image, &[], Some(bytes_per_second))?;
    if moves.is_empty() {
        let why = "no replica moves: the rate is given together with what is to move";
        return Err(Problem::conflict(why).kafka(ErrorCode::NoReassignmentInProgress));
    }
    // As a whole, also if whoever asks goes away.
    let changed = tokio::spawn(async move {
        throttle::set(caller.kafka(), &throttle::change(&image, &moves, bytes_per_second)).await
    });
    changed.await.map_err(|error| interrupted(&error))??;
    Ok(StatusCode::NO_CONTENT)
}

/// Let replicas that move be copied as fast as can be
///
/// Takes `follower.replication.throttled.rate` from all brokers, and `follower.replication.throttled.replicas` from all topics, whoever set them.
#[utoipa::path(
    delete,
    path = "/admin/v1/reassignments/throttle",
    responses((status = 204, description = "There is no throttle"))
)]
async fn remove_throttle(caller: Caller) -> Result<StatusCode, Problem> {
    throttle::set(caller.kafka(), &throttle::none(&caller.image())).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Leave all replicas where they were before they began to move; tells which did
#[utoipa::path(delete, path = "/admin/v1/reassignments", responses((status = 200, body = Moves)))]
async fn cancel_moves(caller: Caller, query: RawQuery) -> Result<Json<Moves>, Problem> {
    refuse_query(query)?;
    let image = caller.image();
    let moves: Vec<Move> = moving(&image).map(Move::under_way).collect();
    let partition = |m: &Move| TopicPartition { topic: m.topic.as_str().into(), partition: m.partition };
    if !moves.is_empty() {
        cancel(caller.kafka(), moves.iter().map(partition)).await?;
        known_here(caller.kafka()).await?;
    }
    Ok(Json(Moves { moves }))
}

/// Move everything away from a broker, and give it nothing new, so that it can leave; to be repeated for as long as `replicas` is not 0
#[utoipa::path(
    post,
    path = "/admin/v1/brokers/{broker}/drain",
    request_body = DrainToBegin,
    responses((status = 200, body = Drain))
)]
async fn drain_broker(
    caller: Caller,
    id: Result<Path<String>, PathRejection>,
    query: RawQuery,
    body: Result<Json<DrainToBegin>, JsonRejection>,
) -> Result<Json<Drain>, Problem> {
    refuse_query(query)?;
    let Json(asked) = body?;
    // A rate that is wrong shows before anything is changed.
    throttled(&caller.image(), &[], asked.bytes_per_second)?;
    let image = caller.image();
    let broker = broker(&image, &id?)?;
    let id = broker.id();
    let leaving = BTreeSet::from([id]);
    let planned = |image: &MetadataImage| plan(image, &leaving, false).map_err(|e| Problem::conflict(e.to_string()));
    // One that is gone can change no config of its own, and gets no partitions while others are there.
    if !broker.fenced && !image.is_cordoned(id) {
        // Whether it is possible at all shows before anything is changed.
        planned(&image)?;
        cordon(caller.kafka(), id, Some("*")).await?;
    }
    let image = caller.image();
    let planned = planned(&image)?;
    let moves: Vec<Move> = planned.iter().map(|planned| Move::planned(&image, planned)).collect();
    let throttle = throttled(&image, &moves, asked.bytes_per_second)?;
    begin(caller.kafka(), &image, &planned, &throttle, false).await?;
    Ok(Json(Drain { broker_id: id.0, replicas: replicas_on(&image, id), begun: planned.len() }))
}

/// Give a broker new partitions again, after it was drained
#[utoipa::path(post, path = "/admin/v1/brokers/{broker}/restore", responses((status = 204, description = "It takes them")))]
async fn restore_broker(caller: Caller, id: Result<Path<String>, PathRejection>) -> Result<StatusCode, Problem> {
    let id = broker(&caller.image(), &id?)?.id();
    cordon(caller.kafka(), id, None).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Forget a broker that has stopped for good, and has no replicas any more
#[utoipa::path(delete, path = "/admin/v1/brokers/{broker}", responses((status = 204, description = "It is forgotten")))]
async fn remove_broker(caller: Caller, id: Result<Path<String>, PathRejection>) -> Result<StatusCode, Problem> {
    let image = caller.image();
    let broker = broker(&image, &id?)?;
    let id = broker.id();
    let replicas = replicas_on(&image, id);
    if replicas > 0 {
        return Err(Problem::conflict(format!("broker {id} has {replicas} replicas: drain it first")));
    }
    if !broker.fenced {
        return Err(Problem::conflict(format!("broker {id} serves: stop it first, or it registers again")));
    }
    let answer = caller.kafka().ask_any(&UnregisterBrokerRequest { broker_id: id.0 }).await?;
    check(answer.error_code, answer.error_message.as_ref())?;
    Ok(StatusCode::NO_CONTENT)
}

fn broker<'i>(image: &'i MetadataImage, id: &str) -> Result<&'i BrokerRegistration, Problem> {
    let found = image.cluster.broker(NodeId(number("broker", id)?));
    let unknown = || Problem::not_found(format!("broker {id} is not registered"));
    found.map(AsRef::as_ref).ok_or_else(|| unknown().kafka(ErrorCode::BrokerIdNotRegistered))
}

fn replicas_on(image: &MetadataImage, id: NodeId) -> usize {
    image.topics.partitions().filter(|(_, partition)| partition.replicas.contains(&id)).count()
}

/// Sets `cordoned.log.dirs` of a broker, or takes it back.
async fn cordon(kafka: &Kafka, id: NodeId, directories: Option<&str>) -> Result<(), ClientError> {
    let resource = ConfigResource::broker(id);
    let change = (CORDONED_LOG_DIRS.into(), directories.map(SmolStr::new));
    let answer = kafka.ask(id, &configs::alter(&resource, [change], false), i16::MAX).await?;
    configs::altered(&answer)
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
async fn cancel(kafka: &Kafka, partitions: impl Iterator<Item = TopicPartition>) -> Result<(), Problem> {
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
async fn known_here(kafka: &Kafka) -> Result<(), Problem> {
    match timeout(KNOWN_WITHIN, kafka.catch_up()).await {
        Ok(Ok(())) => Ok(()),
        _ => Err(Problem::unavailable("it is done, and this node lags behind: ask again in a moment")),
    }
}

#[cfg(test)]
mod tests {
    use super::super::scenario::Scenario;
    use super::super::tests::{Fake, ask_of, get_of, post_of};
    use super::*;
    use rookery_raft::controller::{AlterPartitionReassignmentsRequest as Alter, ControllerRequest};
    use serde_json::{Value, json};

    fn fake(scenario: &Scenario) -> Fake {
        Fake { image: scenario.image.clone(), ..Fake::default() }
    }

    fn body(answer: &str) -> Value {
        serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap()
    }

    /// The replicas of partition 0 begin to move.
    pub(super) fn move_to(scenario: &mut Scenario, topic: &str, replicas: &[i32]) {
        let partition = TopicPartition { topic: topic.into(), partition: 0 };
        let replicas = Some(replicas.iter().copied().map(NodeId).collect());
        let partitions = vec![PartitionReassignment { partition, replicas }];
        let alter = Alter { partitions, allow_replication_factor_change: true };
        scenario.ask(ControllerRequest::AlterPartitionReassignments(alter));
    }

    #[tokio::test]
    async fn what_would_move_is_told_before_it_does() {
        let mut scenario = Scenario::with_brokers(3);
        (0..4).for_each(|n| scenario.create(&format!("t{n}"), &[1, 2]));
        let json = "content-type: application/json\r\n";
        let answer = ask_of(fake(&scenario), &post_of("/admin/v1/reassignments", json, r#"{"dry_run":true}"#)).await;
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        let moves = body(&answer);
        let moves = moves["moves"].as_array().unwrap();
        assert!(!moves.is_empty() && moves.iter().any(|m| m["adding"] == json!([3])), "{answer}");
        let plan =
            r#"{"dry_run":true,"bytes_per_second":1000,"partitions":[{"topic":"t1","partition":0,"replicas":[3,1]}]}"#;
        let answer = ask_of(fake(&scenario), &post_of("/admin/v1/reassignments", json, plan)).await;
        let planned =
            json!([{"topic": "t1", "partition": 0, "to": [3, 1], "adding": [3], "in_sync": [], "removing": [2]}]);
        assert_eq!(body(&answer)["moves"], planned);
        let answer = ask_of(fake(&scenario), &get_of("/admin/v1/reassignments")).await;
        assert_eq!(body(&answer), json!({"moves": [], "next": null, "bytes_per_second": null}), "nothing has begun");
    }

    #[tokio::test]
    async fn a_plan_is_refused_by_the_name_of_what_is_wrong_before_anything_moves() {
        let mut scenario = Scenario::with_brokers(3);
        ["t", "u"].iter().for_each(|topic| scenario.create(topic, &[1, 2]));
        move_to(&mut scenario, "u", &[3, 1]);
        let one = |topic: &str, partition: i32, replicas: &[i32]| json!({ "topic": topic, "partition": partition, "replicas": replicas });
        let good = one("t", 0, &[2, 3]);
        for (partitions, status, kafka_error, part) in [
            (json!([good, one("nothing", 0, &[1])]), 404, "UNKNOWN_TOPIC_OR_PARTITION", "no topic `nothing`"),
            (json!([good, one("t", 1, &[1])]), 404, "UNKNOWN_TOPIC_OR_PARTITION", "none is 1"),
            (json!([one("t", 0, &[1, 9])]), 400, "INVALID_REPLICA_ASSIGNMENT", "t-0: broker 9 is not registered"),
            (json!([one("t", 0, &[1, 1])]), 400, "INVALID_REPLICA_ASSIGNMENT", "t-0: broker 1 is named twice"),
            (json!([one("t", 0, &[])]), 400, "INVALID_REPLICA_ASSIGNMENT", "t-0: a partition needs a replica"),
            (json!([good, good]), 400, "INVALID_REQUEST", "t-0 is named twice"),
            (json!([good, one("u", 0, &[1, 2])]), 409, "REASSIGNMENT_IN_PROGRESS", "u-0 moves already"),
        ] {
            let plan = json!({ "partitions": partitions }).to_string();
            let request = post_of("/admin/v1/reassignments", "content-type: application/json\r\n", &plan);
            let problem = body(&ask_of(fake(&scenario), &request).await);
            assert_eq!(
                (&problem["status"], &problem["kafka_error"]),
                (&json!(status), &json!(kafka_error)),
                "{problem}"
            );
            assert!(problem["detail"].as_str().unwrap().contains(part), "{problem}");
        }
    }

    async fn post(scenario: &Scenario, suffix: &str, request: &Value) -> Value {
        let path = format!("/admin/v1/reassignments{suffix}");
        let request = post_of(&path, "content-type: application/json\r\n", &request.to_string());
        body(&ask_of(fake(scenario), &request).await)
    }

    #[test]
    fn only_the_released_command_line_may_balance_with_null_partitions() {
        let released = r#"{"bytes_per_second": 7, "dry_run": true, "partitions": null}"#;
        let request = MovesToBegin::parse(released, b"ureq/3.1.0").unwrap();
        assert!(request.partitions.is_none() && request.dry_run && request.bytes_per_second == Some(7));
        assert!(MovesToBegin::parse(released, b"Go-http-client/1.1").is_err());
        assert!(MovesToBegin::parse(r#"{"partitions": null}"#, b"ureq/3.1.0").is_err());
    }

    #[tokio::test]
    async fn a_malformed_request_never_selects_the_whole_cluster() {
        let mut scenario = Scenario::with_brokers(3);
        ["t", "u"].iter().for_each(|topic| scenario.create(topic, &[1]));
        let factor = "/replication-factor";
        let short = json!({ "topic": "t", "partition": 0, "replicas": [1, 2], "log_dirs": ["any"] });
        for (suffix, request, status, part) in [
            ("", json!({ "partitions": null }), 422, "partitions: invalid type: null"),
            ("", json!({ "partition": [] }), 422, "unknown field `partition`"),
            ("", json!([]), 422, "invalid"),
            ("", json!(null), 422, "null"),
            ("", json!({ "version": 1 }), 400, "partitions: missing"),
            ("", json!({ "version": 2, "partitions": [] }), 400, "version 1, not 2"),
            ("", json!({ "partitions": [short] }), 400, "t-0: 2 replicas, but 1 log_dirs"),
            ("?dry_run=true", json!({}), 400, "no query parameters"),
            (factor, json!({ "replication_factor": 3, "topics": null }), 422, "topics: invalid type: null"),
            (factor, json!({ "replication_factor": 3, "topic": "t" }), 422, "unknown field `topic`"),
            (factor, json!({ "replication_factor": 3, "topics": ["x"] }), 404, "no topic `x`"),
            (factor, json!({ "replication_factor": 0 }), 400, "at least 1"),
            (factor, json!({ "replication_factor": 4 }), 409, "t-0 cannot have 4 replicas"),
        ] {
            let problem = post(&scenario, suffix, &request).await;
            assert_eq!(problem["status"], status, "{request}: {problem}");
            assert!(problem["detail"].as_str().unwrap().contains(part), "{request}: {problem}");
        }
        let nothing = json!({ "moves": [] });
        assert_eq!(post(&scenario, "", &json!({ "partitions": [] })).await, nothing);
        assert_eq!(post(&scenario, factor, &json!({ "replication_factor": 3, "topics": [] })).await, nothing);
    }

    #[tokio::test]
    async fn a_replication_factor_lowers_only_named_topics_and_replaces_no_reassignment() {
        let mut scenario = Scenario::with_brokers(3);
        scenario.create("one", &[1]);
        scenario.create("three", &[1, 2, 3]);
        scenario.create("growing", &[1]);
        move_to(&mut scenario, "growing", &[1, 2]);
        let change = async |mut request: Value| {
            request["dry_run"] = json!(true);
            post(&scenario, "/replication-factor", &request).await
        };
        let targets = |response: Value| -> Value {
            response["moves"].as_array().unwrap().iter().map(|m| json!([m["topic"], m["to"]])).collect()
        };
        assert_eq!(targets(change(json!({ "replication_factor": 2 })).await), json!([["one", [1, 3]]]));
        let named = change(json!({ "replication_factor": 2, "topics": ["three"] })).await;
        assert_eq!(targets(named), json!([["three", [1, 3]]]));
        assert_eq!(change(json!({ "replication_factor": 3 })).await["kafka_error"], "REASSIGNMENT_IN_PROGRESS");
    }

    #[test]
    fn a_page_goes_on_behind_the_last_one_also_if_that_has_arrived() {
        let mut scenario = Scenario::with_brokers(3);
        ["a", "b", "c", "d"].iter().for_each(|topic| scenario.create(topic, &[1, 2]));
        ["a", "c", "d"].iter().for_each(|topic| move_to(&mut scenario, topic, &[3, 1]));
        let page = |after: Option<&str>, limit: usize| {
            let query = PageQuery { after: after.map(str::to_owned), limit: Some(limit) };
            let names = |page: Vec<Moving<'_>>| page.iter().map(|(topic, ..)| *topic).collect::<String>();
            super::page(&scenario.image, &query).map(|(page, next)| (names(page), next))
        };
        let next = |key: &str| Some(key.to_owned());
        assert_eq!(page(None, 2), Ok(("ac".to_owned(), next("c:0"))));
        assert_eq!(page(Some("c:0"), 2), Ok(("d".to_owned(), None)));
        assert_eq!(page(Some("b:0"), 1), Ok(("c".to_owned(), next("c:0"))), "b does not move any more");
        assert!([page(Some("c"), 1), page(None, 0)].iter().all(Result::is_err));
    }

    #[tokio::test]
    async fn a_broker_that_is_needed_or_serves_is_not_removed() {
        let mut scenario = Scenario::with_brokers(3);
        scenario.create("t", &[1, 2]);
        let json = "content-type: application/json\r\n";
        for (request, status, part) in [
            (post_of("/admin/v1/brokers/9/drain", json, "{}"), 404, "broker 9 is not registered"),
            (post_of("/admin/v1/brokers/x/drain", json, "{}"), 400, "`x`"),
            (post_of("/admin/v1/reassignments", json, r#"{"dry":true}"#), 422, "dry"),
            (post_of("/admin/v1/reassignments", json, r#"{"bytes_per_second":0}"#), 400, "bytes_per_second"),
            (post_of("/admin/v1/reassignments/throttle", json, r#"{"bytes_per_second":0}"#), 400, "bytes_per_second"),
            (post_of("/admin/v1/reassignments/throttle", json, r#"{"bytes_per_second":9}"#), 409, "no replica moves"),
            (get_of("/admin/v1/reassignments?limit=0"), 400, "limit is from 1 to 10000, not 0"),
            (get_of("/admin/v1/brokers/1").replacen("GET", "DELETE", 1), 409, "1 replicas: drain it first"),
            (get_of("/admin/v1/brokers/3").replacen("GET", "DELETE", 1), 409, "broker 3 serves"),
        ] {
            let answer = ask_of(fake(&scenario), &request).await;
            assert!(answer.starts_with(&format!("HTTP/1.1 {status}")) && answer.contains(part), "{request}\n{answer}");
        }
    }
}
