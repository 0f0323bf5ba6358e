//! The dispatcher's order, sessions and exit, observed through responses and the request log.
//!
//! A *session* has a connection's principal and client software. An *in-order* request is handled
//! before the next one is read. The *exit* is the one place that logs every completed request.

use super::*;
use crate::net::{Admission, Backlog, BoundListener, ConnectionBounds, NetConfig};
use futures_util::poll;
use std::fmt::Debug;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;
use tracing::field::Field;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use wire::produce::{PartitionProduceData, TopicProduceData};

/// The fields of each line that the dispatcher's exit logs on this thread.
#[derive(Clone, Default)]
struct RequestLog(Arc<Mutex<Vec<BTreeMap<&'static str, String>>>>);

impl RequestLog {
    /// Captures until the second value is dropped.
    fn capture() -> (Self, impl Sized) {
        // With a single subscriber, `tracing` lets another test's thread disable a call site.
        let second = tracing::Dispatch::new(tracing_subscriber::registry());
        let log = Self::default();
        let guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(log.clone()));
        (log, (guard, second))
    }

    /// One field of every line; empty where it is absent.
    fn column(&self, field: &str) -> Vec<String> {
        self.0.lock().iter().map(|line| line.get(field).cloned().unwrap_or_default()).collect()
    }
}

impl<S: tracing::Subscriber> Layer<S> for RequestLog {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        if event.metadata().target() == "rookery_kafka::handlers::dispatch" {
            let mut line = BTreeMap::new();
            event.record(&mut |field: &Field, value: &dyn Debug| {
                line.insert(field.name(), format!("{value:?}").replace('"', ""));
            });
            self.0.lock().push(line);
        }
    }
}

/// A request without its length prefix.
fn frame(version: i16, request: &impl Request) -> Bytes {
    request_frame(request, version, 5, Some("me")).unwrap().into_bytes().slice(4..)
}

fn api_versions(software: &str) -> Bytes {
    let request = ApiVersionsRequest {
        client_software_name: software.into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    frame(3, &request)
}

fn metadata() -> Bytes {
    frame(9, &MetadataRequest::default())
}

fn produce(topic: &str, acks: i16) -> Bytes {
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(batch(&[1000]).into()) }];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    frame(9, &ProduceRequest { acks, topic_data, ..Default::default() })
}

/// Acts as the connection's reader.
async fn read(f: &Fixture, frame: Bytes) -> Handled {
    let held = f.budget.take(frame.len()).await;
    f.handlers.handle(&f.connection, frame, held).await
}

/// Acts as the connection's writer, but writes nothing.
async fn complete(handled: Handled) -> Handled {
    match handled {
        Handled::Later(later) => timeout(LONG, later).await.expect("it completes"),
        handled => handled,
    }
}

async fn listen(f: &Fixture) -> SocketAddr {
    let config = NetConfig {
        clients: Arc::default(),
        admission: Admission::new(Default::default(), ConnectionBounds { connections: 8, ..Default::default() }),
        budget: f.budget.clone(),
        backlog: Backlog::new(1 << 20),
        frame_bytes_max: 1 << 20,
        idle_max: LONG,
    };
    let bound = BoundListener::bind("PLAINTEXT", ("127.0.0.1", 0)).await.unwrap();
    let address = bound.address();
    let handlers = Arc::new(f.handlers.clone());
    tokio::spawn(bound.serve(config, handlers, TaskTracker::new(), CancellationToken::new()).unwrap());
    address
}

/// Sends all frames in one write, and reads `responses` responses.
async fn pipeline(client: &mut TcpStream, frames: &[Bytes], responses: usize) {
    let prefixed = frames.iter().flat_map(|frame| [&(frame.len() as u32).to_be_bytes()[..], frame].concat());
    client.write_all(&prefixed.collect::<Vec<_>>()).await.unwrap();
    for _ in 0..responses {
        let length = timeout(LONG, client.read_u32()).await.unwrap().unwrap();
        client.read_exact(&mut vec![0; length as usize]).await.unwrap();
    }
}

async fn until(condition: impl Fn() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < LONG, "timed out");
        tokio::task::yield_now().await;
    }
}

#[test]
fn exactly_the_advertised_apis_have_a_handler() {
    let handled: Vec<_> = ApiKey::ALL.iter().copied().filter(|key| apis::order(*key).is_some()).collect();
    assert_eq!(handled, APIS.iter().map(|row| row.key).collect::<Vec<_>>());
}

#[tokio::test]
async fn each_connection_has_its_own_session() {
    let (log, _capturing) = RequestLog::capture();
    let f = Fixture::start();
    let address = listen(&f).await;
    let mut clients = Vec::new();
    for software in ["a", &"b".repeat(1000), "not valid"] {
        let mut client = TcpStream::connect(address).await.unwrap();
        pipeline(&mut client, &[api_versions(software)], 1).await;
        clients.push(client);
    }
    for client in &mut clients {
        pipeline(client, &[metadata()], 1).await;
    }
    assert_eq!(log.column("client_software")[3..], ["a/1", &format!("{}/1", "b".repeat(64)), ""]);
    assert_eq!(log.column("principal"), ["User:ANONYMOUS"; 6]);
}

#[tokio::test]
async fn a_session_change_applies_only_to_later_requests() {
    let (log, _capturing) = RequestLog::capture();
    let f = Fixture::start();
    let mut client = TcpStream::connect(listen(&f).await).await.unwrap();
    pipeline(&mut client, &[metadata(), api_versions("a"), metadata(), api_versions("b"), metadata()], 5).await;
    assert_eq!(log.column("client_software"), ["", "a/1", "a/1", "b/1", "b/1"]);
}

#[tokio::test]
async fn a_pipelined_produce_does_not_overtake_a_waiting_in_order_request() {
    let (log, _capturing) = RequestLog::capture();
    let f = Fixture::start();
    let pool = f.handlers.memory.pool(ApiKey::ApiVersions);
    let exhausted = pool.take(pool.total()).await;
    let mut client = TcpStream::connect(listen(&f).await).await.unwrap();
    pipeline(&mut client, &[api_versions(&"a".repeat(5000)), produce("t", 0)], 0).await;
    until(|| pool.waiting() == 1).await;
    assert!(log.column("api").is_empty(), "the Produce request has not run");
    drop(exhausted);
    until(|| log.column("api").len() == 2).await;
    assert_eq!(log.column("client_software"), vec![format!("{}/1", "a".repeat(64)); 2]);
}

#[tokio::test]
async fn a_queued_in_order_request_holds_no_memory_that_an_earlier_request_may_need() {
    let f = Fixture::start();
    for valid_or_not in ["a", "?"] {
        let _queued = read(&f, api_versions(&valid_or_not.repeat(5000))).await;
        assert_eq!(f.handlers.memory.pool(ApiKey::ApiVersions).in_use(), 0);
    }
}

#[tokio::test]
async fn api_versions_reports_the_metadata_as_of_its_turn_to_respond() {
    let f = Fixture::start();
    let queued = read(&f, api_versions("a")).await;
    f.set_config(ConfigResource::topic("t"), "retention.ms", Some("1"));
    let Handled::Reply(reply) = complete(queued).await else { panic!("no response") };
    let (_, body) = wire::header::read_response::<ApiVersionsRequest>(reply.frame.into_bytes().slice(4..), 3).unwrap();
    assert_eq!(body.finalized_features_epoch, f.metadata.image().offset.0);
}

#[tokio::test]
async fn every_request_reaches_the_exit_once_however_it_ends() {
    let (log, _capturing) = RequestLog::capture();
    let f = Fixture::start();
    let header = |key: u8, version: u8| Bytes::from(vec![0, key, 0, version, 0, 0, 0, 5]);
    for (frame, api, expected) in [
        (metadata(), "Metadata", "a response"),
        (frame(12, &FetchRequest::default()), "Fetch", "a response"),
        (produce("t", -1), "Produce", "a response"),
        (produce("t", 0), "Produce", "no response"),
        (produce("missing", 0), "Produce", "a produce request with acks=0 failed"),
        (header(0, 9), "Produce", "Produce version 9: "),
        (header(3, 9), "Metadata", "Metadata version 9: "),
        (header(3, 99), "Metadata", "Metadata version 99 is not supported"),
        (header(18, 99), "ApiVersions", "a response"),
        (header(72, 0), "PushTelemetry", "PushTelemetry version 0 is not supported"),
        (header(255, 0), "", "invalid request header"),
        (Bytes::new(), "", "invalid request header"),
    ] {
        let ending = match complete(read(&f, frame).await).await {
            Handled::Reply(_) => "a response".to_owned(),
            Handled::NoReply => "no response".to_owned(),
            Handled::Close(reason) => reason,
            Handled::Later(_) => panic!("{api} was deferred twice"),
        };
        assert!(ending.starts_with(expected), "{api}: {ending}");
        assert_eq!(log.column("api"), [api], "{expected}");
        assert_eq!(f.budget.in_use(), 0);
        log.0.lock().clear();
    }
}

#[tokio::test]
async fn a_request_that_is_repeated_for_lack_of_memory_reaches_the_exit_once() {
    let (log, _capturing) = RequestLog::capture();
    let f = Fixture::start();
    let set_replicas = |count| {
        let replicas: Vec<_> = (0..count).map(|partition| format!("{partition}:1")).collect();
        f.set_config(ConfigResource::topic("t"), "follower.replication.throttled.replicas", Some(&replicas.join(",")));
    };
    let resource = wire::describe_configs::DescribeConfigsResource {
        resource_type: 2,
        resource_name: "t".into(),
        configuration_keys: None,
    };
    let request = frame(4, &DescribeConfigsRequest { resources: vec![resource], ..Default::default() });
    let pool = f.handlers.memory.pool(ApiKey::DescribeConfigs);
    let exhausted = pool.take(pool.total()).await;
    set_replicas(1000);
    let mut response = Box::pin(complete(read(&f, request).await));
    assert!(poll!(&mut response).is_pending());
    assert_eq!(pool.waiting(), 1);

    set_replicas(4000);
    drop(exhausted);
    let Handled::Reply(reply) = response.await else { panic!("no response") };
    assert!(reply.frame.len() > 20_000, "the handler ran again");
    assert_eq!(pool.in_use(), reply.frame.len());
    assert_eq!(log.column("response_bytes"), [reply.frame.len().to_string()]);
}
