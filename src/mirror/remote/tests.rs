//! Tests connections to in-memory sources, whose cluster ids are their brokers' host names.

use super::*;
use crate::sources::Sources;
use parking_lot::Mutex;
use rookery_base::config::Settings;
use rookery_base::memory::Pool;
use rookery_client::mock::{buffered_stream, respond};
use rookery_client::{ClientError, Dialer};
use rookery_protocol::messages::metadata::MetadataResponseBroker;

async fn dial(address: String) -> Result<Stream, ClientError> {
    let host = address.trim_end_matches(":1").to_owned();
    if host == "dead" {
        return Err(ClientError::Unreachable("connection refused".to_owned()));
    }
    let (stream, mut broker) = buffered_stream();
    let advertised =
        |node_id, host: &str, port| MetadataResponseBroker { node_id, host: host.into(), port, rack: None };
    let brokers = vec![advertised(1, "other", 1), advertised(2, "old", 2)];
    let response = MetadataResponse { cluster_id: Some(host.as_str().into()), brokers, ..Default::default() };
    tokio::spawn(
        async move { while respond(&mut broker, |_| response.clone().into()).await.is_ok() && host != "sasl" {} },
    );
    Ok(stream)
}

/// A source at these addresses, and the list of the addresses that it has dialed.
fn source(addresses: &str) -> (Remote, Arc<Mutex<Vec<String>>>) {
    let pool = Pool::new("test", 1 << 20);
    let sources = Sources::new(&Settings::of(&[("mirror.sources", "*:1")]), pool.clone(), pool);
    let dialed = Arc::new(Mutex::new(Vec::new()));
    let list = dialed.clone();
    let dialer: Dialer = Arc::new(move |address: &str| {
        list.lock().push(address.to_owned());
        Box::pin(dial(address.to_owned()))
    });
    sources.dialer.get_or_init(|| dialer);
    let addresses = Vec::from_iter(addresses.split(',').map(str::to_owned));
    (Remote::source(sources.connector(&addresses, None, Some("own".to_owned())).unwrap()), dialed)
}

#[tokio::test(start_paused = true)]
async fn a_dead_bootstrap_address_is_tried_once() {
    let (remote, dialed) = source("dead:1,old:1");
    for _ in 0..3 {
        remote.metadata(None).await.unwrap();
        tokio::time::advance(REQUEST_TIMEOUT).await;
    }
    assert_eq!(*dialed.lock(), ["dead:1", "old:1"]);
}

#[tokio::test(start_paused = true)]
async fn advertised_brokers_must_be_allowed_and_in_the_same_cluster() {
    let (remote, dialed) = source("old:1");
    for (id, cause) in [(1, "different cluster"), (2, "mirror.sources does not allow old:2")] {
        let error = remote.connect(id).await.map(drop).unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
    assert_eq!(*dialed.lock(), ["old:1", "other:1"]);
}

#[tokio::test(start_paused = true)]
async fn an_unusable_source_names_the_cause() {
    for (address, cause) in [("own:1", "cannot mirror itself"), ("sasl:1", "needs SASL")] {
        let error = source(address).0.metadata(None).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
}
