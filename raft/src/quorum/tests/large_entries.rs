//! Metadata changes near and above the size of a frame.

use super::*;
use crate::controller::ControllerError;
use crate::record::{ConfigResourceType, MetadataRecord, encode_records};

/// The largest node-to-node frame that earlier releases accept.
const RELEASED_FRAME_BYTES: usize = 16 << 20;
const VALUE_BYTES: usize = 60_000;
/// This many values exceed a frame of earlier releases.
const VALUES: usize = 300;

fn subscription(number: usize) -> ConfigResource {
    ConfigResource { kind: ConfigResourceType::ClientMetrics, name: format!("s{number}") }
}

fn set_large_values(count: usize) -> ControllerRequest {
    let change = ConfigChange { name: "metrics".into(), op: ConfigOp::Set("m".repeat(VALUE_BYTES)) };
    let resources = (0..count).map(|number| (subscription(number), vec![change.clone()])).collect();
    ControllerRequest::IncrementalAlterConfigs(IncrementalAlterConfigsRequest { resources, validate_only: false })
}

/// Writes an entry of 18 MB, as the controller of an earlier release could.
async fn write_oversized_entry(leader: &Voter) {
    let record = |number| MetadataRecord::Config {
        resource: subscription(number),
        name: "metrics".into(),
        value: Some("m".repeat(VALUE_BYTES)),
    };
    let entry = encode_records(&(0..VALUES).map(record).collect::<Vec<_>>());
    assert!(entry.len() > RELEASED_FRAME_BYTES);
    leader.raft().write(Decision(entry)).await.expect("proposed");
}

fn has_all_values(image: &MetadataImage) -> bool {
    (0..VALUES).all(|number| image.configs.of(&subscription(number)).is_some())
}

#[test]
fn a_request_larger_than_a_frame_reaches_voters_and_observers_of_earlier_releases() {
    simulate_seed(0, async {
        let cluster = Cluster::formed(3).await;
        cluster.network.frame_bytes.lock().extend([1, 2, 3, 9].map(|id| (NodeId(id), RELEASED_FRAME_BYTES)));
        cluster.write(1).await;
        let observer = cluster.observer(None);
        let response = Rt::timeout(WAIT_TIMEOUT, cluster.request(set_large_values(VALUES))).await.expect("a response");
        assert_eq!(response, ControllerResponse::AlterConfigs(vec![Ok::<_, ControllerError>(()); VALUES]));
        cluster.write(2).await;
        cluster.agree(2).await;
        cluster.until("the observer follows", || (value_of(&observer.image()) == Some(2)).then_some(())).await;
        assert!(has_all_values(&observer.image()));
        assert!(cluster.running().iter().all(|voter| voter.status().snapshot.0 < 0), "no snapshot was needed");
    });
}

#[test]
fn an_oversized_entry_in_an_existing_log_reaches_observers_and_new_voters() {
    simulate_seed(0, async {
        let cluster = Cluster::formed_of(1, 2).await;
        cluster.write(1).await;
        write_oversized_entry(&cluster.voter(1)).await;
        cluster.write(2).await;
        cluster.kill(1).await;
        cluster.start(1).await;

        cluster.network.frame_bytes.lock().insert(NodeId(9), RELEASED_FRAME_BYTES);
        let observer = cluster.observer(None);
        cluster.until("the observer follows", || (value_of(&observer.image()) == Some(2)).then_some(())).await;
        assert!(has_all_values(&observer.image()));

        cluster.start(2).await;
        Rt::timeout(WAIT_TIMEOUT, cluster.add_voter(cluster.id(2))).await.expect("it becomes a voter");
        cluster.write(3).await;
        cluster.agree(3).await;
    });
}

#[test]
fn an_entry_that_cannot_be_replicated_is_reported_until_it_is() {
    simulate_seed(0, async {
        let cluster = Cluster::formed(5).await;
        cluster.write(1).await;
        cluster.agree(1).await;
        let leader = cluster.active().await;
        let (narrow, down) = (leader % 5 + 1, (leader + 1) % 5 + 1);
        let leader = cluster.voter(leader);
        let observer = cluster.observer(None);
        cluster.until("the observer follows", || value_of(&observer.image())).await;
        cluster.kill(down).await;
        cluster.network.frame_bytes.lock().extend([(NodeId(narrow), VALUE_BYTES), (NodeId(9), VALUE_BYTES)]);
        cluster.request(set_large_values(1)).await;
        let offset = leader.image().offset;

        Rt::sleep(Duration::from_secs(20)).await;
        let stalls: Vec<String> = leader.replication_stalls().iter().map(ToString::to_string).collect();
        let expected = format!(
            "metadata log entry {offset} cannot be replicated to voter {narrow}: connection lost: the frame is too large"
        );
        assert_eq!(stalls, [expected], "a voter that is down is not a stall");

        cluster.network.frame_bytes.lock().remove(&NodeId(narrow));
        cluster.until("the stall ends", || leader.replication_stalls().is_empty().then_some(())).await;
        let too_large = || observer.replication_stall().filter(|stall| stall.cause.contains("too large"));
        let stall = cluster.until("the observer reports it", too_large).await;
        assert!(stall.to_string().starts_with(&format!("metadata from offset {offset} cannot be fetched")), "{stall}");
        cluster.network.frame_bytes.lock().clear();
        cluster.until("its stall ends", || observer.replication_stall().is_none().then_some(())).await;
    });
}

#[test]
fn a_snapshot_that_cannot_be_replicated_is_reported() {
    simulate_seed(0, async {
        let cluster = Cluster::formed_with(3, |config| (config.snapshot_after, config.keep_entries) = (5, 0)).await;
        cluster.write(1).await;
        let leader = cluster.active().await;
        let behind = leader % 3 + 1;
        cluster.kill(behind).await;
        cluster.request(set_large_values(1)).await;
        for value in 2..30 {
            cluster.write(value).await;
        }
        cluster.network.frame_bytes.lock().insert(NodeId(behind), VALUE_BYTES);
        cluster.start(behind).await;
        let leader = cluster.voter(leader);
        let stall = cluster.until("a stall", || leader.replication_stalls().pop()).await;
        assert!(stall.to_string().starts_with("the metadata snapshot cannot be replicated"), "{stall}");
        cluster.network.frame_bytes.lock().clear();
        cluster.until("the stall ends", || leader.replication_stalls().is_empty().then_some(())).await;
        cluster.agree(29).await;
    });
}
