//! Tests how the stamps in brokers' requests reveal rolled-back metadata and rolled-back disks.
//!
//! A *stamp* identifies one controller decision, and with it the whole metadata log before it. A
//! broker has one for its image, and stores one in each data directory.

use super::*;
use crate::delta::MetadataLoader;
use crate::history::Stamp;
use crate::ids::TermId;
use crate::image::{read_snapshot, write_snapshot};
use crate::record::{Voter, decode_records};

/// Decides as the controller task does. The result passes through the log and a snapshot.
pub(super) fn submit(cluster: &mut Cluster, command: ControllerCommand) -> Result<CommandResponse, ControllerError> {
    let mut batch = Batch::new(Author { controller: NodeId(1), term: 1, unix_ms: 0 }, cluster.image.clone());
    let response = cluster.controller.handle_command(&mut batch, command, cluster.now);
    cluster.controller.identify_term(&mut batch);
    let mut loader = MetadataLoader::new(cluster.image.clone());
    for entry in batch.encoded_entries() {
        let offset = MetadataOffset(loader.image().offset.0 + 1);
        loader.apply([(offset, &decode_records(&entry).unwrap()[..])]).unwrap();
    }
    let mut snapshot = Vec::new();
    write_snapshot(loader.image(), &mut snapshot).unwrap();
    cluster.image = Arc::new(read_snapshot(&snapshot[..]).unwrap());
    assert_eq!(&cluster.image, loader.image());
    response
}

fn stamp(cluster: &Cluster) -> Option<Stamp> {
    cluster.image.cluster.history().stamp()
}

/// Registers broker 1 again with the stamp `stored` in its directory, and returns the directory's
/// state.
fn restart(cluster: &mut Cluster, stored: Option<Stamp>) -> Result<DirectoryState, ControllerError> {
    cluster.now += Duration::from_secs(60);
    let request =
        ControllerRequest::RegisterBroker(cluster.registration(1, &[(directory(1, 0), DirectoryState::Online)]));
    submit(cluster, ControllerCommand::Stamped(Box::new(StampedRequest::new(request, None, vec![stored]))))?;
    Ok(cluster.image.cluster.broker(NodeId(1)).unwrap().record.directories[0].state)
}

/// Sends a heartbeat of broker 1, whose image and directory both have the stamp `seen`.
fn heartbeat(cluster: &mut Cluster, seen: Option<Stamp>) -> Result<(), ControllerError> {
    let request = ControllerRequest::BrokerHeartbeat(BrokerHeartbeatRequest {
        id: NodeId(1),
        epoch: cluster.image.cluster.broker(NodeId(1)).unwrap().epoch(),
        applied_offset: cluster.image.offset,
        want_fence: false,
        want_shutdown: false,
        oldest_unfinished_commit: Duration::ZERO,
        disk_space: DiskSpace::Ample,
    });
    submit(cluster, ControllerCommand::Stamped(Box::new(StampedRequest::new(request, seen, vec![seen])))).map(drop)
}

#[test]
fn older_metadata_admits_no_broker_until_a_recovery() {
    let mut cluster = Cluster::with_brokers(1);
    restart(&mut cluster, None).unwrap();
    let backup = cluster.image.clone();
    restart(&mut cluster, None).unwrap();
    let newer = stamp(&cluster);

    // The restored controller uses the same term and, later, the same offsets.
    cluster.image = backup;
    cluster.controller = Controller::new(ControllerConfig::default(), [8; 32]);
    cluster.controller.activate(1, &cluster.image, cluster.now);
    for _ in 0..3 {
        for refusal in [restart(&mut cluster, newer).unwrap_err(), heartbeat(&mut cluster, newer).unwrap_err()] {
            assert!(refusal.to_string().contains("rookery quorum recover"), "{refusal}");
        }
        restart(&mut cluster, None).unwrap();
    }

    let image = Arc::make_mut(&mut cluster.image);
    image.offset = MetadataOffset(1000);
    image.cluster.history.begin_recovery(TermId(1), image.offset);
    assert!(heartbeat(&mut cluster, newer).is_err(), "its image is still the lost one");
    assert_eq!(restart(&mut cluster, newer), Ok(DirectoryState::Online));
}

#[test]
fn only_a_disk_that_lacks_a_synced_stamp_counts_as_lost() {
    let mut cluster = Cluster::with_brokers(1);
    let id = cluster.create_on("t", &[1]);
    restart(&mut cluster, None).unwrap();
    let first = stamp(&cluster);
    heartbeat(&mut cluster, first).unwrap();
    for _ in 0..2 {
        assert_eq!(restart(&mut cluster, first), Ok(DirectoryState::Online), "it crashed before its next sync");
        heartbeat(&mut cluster, first).unwrap();
    }
    let second = stamp(&cluster);
    heartbeat(&mut cluster, second).unwrap();
    let recorded = stamp(&cluster);
    heartbeat(&mut cluster, recorded).unwrap();
    assert_eq!(stamp(&cluster), recorded, "an idle cluster writes nothing");
    // The next registration reuses the incarnation id of the last one.
    cluster.incarnations -= 1;
    assert_eq!(restart(&mut cluster, first), Ok(DirectoryState::Online), "a delayed retry of the same process");

    for older in [first, None] {
        assert_eq!(restart(&mut cluster, older), Ok(DirectoryState::LogLost));
        heartbeat(&mut cluster, older).unwrap();
        assert!(!cluster.image.partition(id).unwrap().has_leader());
    }
}

#[test]
fn finalization_assumes_an_unclean_epoch_only_where_a_replica_is_out_of_sync() {
    let mut cluster = Cluster::at_level(FeatureLevel::METADATA_6, 3);
    let (full, short) = (cluster.create_on("full", &[1, 2]), cluster.create_on("short", &[3, 2]));
    cluster.fence(3);
    cluster.finalize();
    restart(&mut cluster, None).unwrap();
    assert_eq!([full, short].map(|id| cluster.image.topics.unclean_epoch(id)), [None, Some(LeaderEpoch(1))]);
    cluster.commit(vec![MetadataRecord::RemoveTopic { topic_id: short.topic_id }]);
    assert_eq!(cluster.image.topics.unclean_epoch(short), None);
}

#[test]
fn only_current_voters_with_the_broker_role_are_expected() {
    let mut cluster = Cluster::formed(3);
    let voters = |count| {
        let id = |n| QuorumNodeId { node_id: NodeId(n), directory_id: directory(n, 9) };
        vec![MetadataRecord::Voters((1..=count).map(|n| Voter { id: id(n), address: String::new() }).collect())]
    };
    cluster.commit(voters(3));
    assert_eq!(cluster.image.cluster.expected_brokers(), 3);
    submit(&mut cluster, ControllerCommand::DedicatedController(NodeId(3))).unwrap();
    assert_eq!(cluster.image.cluster.expected_brokers(), 2);
    cluster.commit(voters(1));
    assert_eq!(cluster.image.cluster.expected_brokers(), 1);
}
