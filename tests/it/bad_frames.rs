//! The node responds to, rejects or disconnects anything sent to its Kafka port. Tests every
//! supported API and version with random and extreme values, corrupted frames and impossible
//! lengths. The node keeps running, and topics that no request names are unchanged.
//!
//! Random names are often a single character, so some requests hit existing topics. No random name
//! can be `orders`.

use crate::harness::{Cluster, call, expected, metadata};
use crate::http::Api;
use rookery_base::clock;
use rookery_protocol::codec::{Decoder, Encoder};
use rookery_protocol::messages::create_topics::CreatableTopic;
use rookery_protocol::messages::sample::Dice;
use rookery_protocol::messages::{
    ApiKey, ApiVersionsRequest, CreateTopicsRequest, RequestHeader, RequestKind, ResponseHeader, ResponseKind,
};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

/// How long requests are sent. Every version of every API is sent once, even if that takes longer.
const DURATION: Duration = Duration::from_secs(12);
/// How long to wait for a response. Many requests ask the broker to delay theirs much longer.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(50);
const CLIENTS: usize = 4;
/// Topics whose names also occur in random requests.
const GUESSABLE_TOPICS: [&str; 3] = ["a", "Z", "7"];
/// Invalid frame lengths: too large, zero and negative.
const LENGTHS: [i32; 5] = [i32::MAX, 200 << 20, 0, -1, i32::MIN];

#[test]
fn no_request_ends_a_node_or_changes_what_it_does_not_name() {
    let seed = match std::env::var("ROOKERY_FRAMES_SEED") {
        Ok(seed) => seed.parse().unwrap(),
        Err(_) => clock::unix_time().as_secs(),
    };
    println!("ROOKERY_FRAMES_SEED={seed}");
    let mut cluster = Cluster::start(1);
    cluster.rookery(&["topic", "create", "orders", "--partitions", "3", "--config", "retention.ms=-1"], "");
    cluster.produce("orders", 0..100);
    let api = Api::of(&cluster, 0);
    let state = || {
        let paths = ["/topics/orders", "/topics/orders/partitions", "/topics/orders/configs", "/brokers/-/configs"];
        (paths.map(|path| api.get(path)), cluster.view(0).unwrap()["quorum"]["voters"].clone())
    };
    let before = state();

    let port = cluster.nodes[0].kafka;
    let offered = call(port, 0, &ApiVersionsRequest::default()).api_keys;
    let offered =
        offered.iter().flat_map(|api| (api.min_version..=api.max_version).map(|version| (api.api_key, version)));
    let offered: Vec<(ApiKey, i16)> = offered.map(|(key, version)| (ApiKey::try_from(key).unwrap(), version)).collect();
    assert!(offered.len() > 150, "{offered:?}");
    let until = Instant::now() + DURATION;
    let responses: usize = thread::scope(|scope| {
        let clients = (0..CLIENTS).zip(seed..).map(|(client, seed)| {
            let own_apis: Vec<_> = offered.iter().copied().skip(client).step_by(CLIENTS).collect();
            scope.spawn(move || attack(port, &own_apis, &mut Dice(seed), until))
        });
        clients.collect::<Vec<_>>().into_iter().map(|client| client.join().unwrap()).sum()
    });
    assert!(responses > offered.len() / 10, "{responses} responses: too few requests are well-formed");

    cluster.until("it is ready", || cluster.not_ready(0).is_none().then_some(()));
    cluster.wait_in_sync(0);
    assert!(metadata(port).topics.iter().any(|topic| topic.name.as_deref() == Some("orders")), "for a fresh client");
    assert_eq!(state(), before);
    assert_eq!(cluster.consume("orders"), expected(100));
    let log = std::fs::read_to_string(cluster.log(0)).unwrap();
    let panics: Vec<&str> = log.lines().filter(|line| line.contains("panicked")).collect();
    assert!(panics.is_empty() && cluster.is_running(0), "{panics:?}\n{}", cluster.tails());
}

/// Sends nonsensical requests of every API and version until `until`. Returns how many well-formed
/// requests got a response.
fn attack(port: u16, offered: &[(ApiKey, i16)], dice: &mut Dice, until: Instant) -> usize {
    let mut responses = 0;
    for (count, &(key, version)) in offered.iter().cycle().enumerate() {
        if count >= offered.len() && Instant::now() > until {
            break;
        }
        if count % offered.len() == 0 {
            let topic = |name: &str| CreatableTopic {
                name: name.into(),
                num_partitions: 1,
                replication_factor: 1,
                ..Default::default()
            };
            let topics = GUESSABLE_TOPICS.map(topic).to_vec();
            call(port, 5, &CreateTopicsRequest { topics, timeout_ms: 10_000, ..Default::default() });
        }
        let request = random(key, version, dice);
        if let Some(response) = exchange(port, &framed(&request)) {
            let mut input = Decoder::new(response.into());
            let read = ResponseHeader::decode(key, version, &mut input)
                .and_then(|header| Ok((header, ResponseKind::decode(key, version, &mut input)?)));
            let (header, _) = read.unwrap_or_else(|error| panic!("{key:?} v{version}: {error}"));
            assert_eq!((header.correlation_id, input.remaining()), (7, 0), "{key:?} v{version}");
            responses += 1;
        }
        exchange(port, &framed(&dice.damaged(request.clone())));
        let length = LENGTHS[dice.below(LENGTHS.len())];
        exchange(port, &[&length.to_be_bytes(), &request[..]].concat());
    }
    responses
}

/// The header and body of a well-formed request with random values.
fn random(key: ApiKey, version: i16, dice: &mut Dice) -> Vec<u8> {
    let mut out = Encoder::new();
    let header = RequestHeader { api_key: key as i16, api_version: version, correlation_id: 7, client_id: None };
    header.encode(&mut out).unwrap();
    // Versions that are offered and not accepted have no body of their own.
    if key.versions().contains(&version) {
        RequestKind::sample(key, dice, version).encode(version, &mut out).unwrap();
    }
    out.into_bytes().to_vec()
}

fn framed(payload: &[u8]) -> Vec<u8> {
    [&i32::try_from(payload.len()).unwrap().to_be_bytes(), payload].concat()
}

/// Sends a frame. `None` if the connection closes or no response arrives within `RESPONSE_TIMEOUT`.
fn exchange(port: u16, frame: &[u8]) -> Option<Vec<u8>> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT)).unwrap();
    stream.write_all(frame).ok()?;
    let mut length = [0; 4];
    stream.read_exact(&mut length).ok()?;
    let mut response = vec![0; usize::try_from(i32::from_be_bytes(length)).unwrap()];
    stream.read_exact(&mut response).ok().map(|()| response)
}
