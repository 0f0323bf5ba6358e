//! Decisions that exceed one log entry, with limits lowered to a few partitions.
//!
//! A *decision* is the metadata records of one operation.

use super::*;
use crate::controller::batch::BatchLimits;
use crate::record::{encode_records, encoded_len};

const SMALL: BatchLimits = BatchLimits { entry_target: 500, decision_max: 1500, requested_max: 4000 };

/// Three brokers. Broker 1 has replicas of 200 partitions, and is the only one for half of them.
fn cluster() -> Cluster {
    let mut cluster = Cluster::with_brokers(3);
    cluster.create(named("shared", 100, 3)).expect("created");
    let assignments = (0..100).map(|partition| (partition, vec![NodeId(1)])).collect();
    cluster.create(NewTopic { assignments, ..named("alone", -1, -1) }).expect("created");
    cluster
}

impl Cluster {
    /// Decides `request` under [`SMALL`]. Returns the entries without committing them.
    fn entries_of(&mut self, request: &ControllerRequest) -> (Vec<Vec<MetadataRecord>>, ControllerResult) {
        let mut batch = Batch::new(Author { controller: NodeId(1), term: 1, unix_ms: 0 }, self.image.clone());
        batch.limits = SMALL;
        let response = self.controller.handle(&mut batch, request, self.now);
        let entries: Vec<_> = batch.entries().map(<[_]>::to_vec).collect();
        for entry in &entries {
            assert!(matches!(entry[0], MetadataRecord::Provenance(_)));
            assert!(encode_records(entry).len() <= SMALL.decision_max + 50);
            assert_eq!(encode_records(entry).len(), encoded_len(entry) + 2, "the format and the count");
        }
        (entries, response)
    }

    fn fail_over(&mut self) {
        self.controller.resign();
        self.controller.activate(2, &self.image, self.now);
        self.request(ControllerRequest::RebalanceLeaders).expect("the first tick");
    }

    /// The number of partitions that broker `id` leads or has an ISR member of.
    fn places_of(&self, id: i32) -> usize {
        self.image.topics.partitions().filter(|(_, p)| p.leader == NodeId(id) || p.isr.contains(&NodeId(id))).count()
    }

    fn leaderless(&self) -> usize {
        self.image.topics.partitions().filter(|(_, p)| !p.has_leader()).count()
    }
}

fn heartbeat(cluster: &Cluster, want_fence: bool, want_shutdown: bool) -> ControllerRequest {
    ControllerRequest::BrokerHeartbeat(BrokerHeartbeatRequest {
        id: NodeId(1),
        epoch: cluster.epochs[&NodeId(1)],
        applied_offset: cluster.image.offset,
        want_fence,
        want_shutdown,
        oldest_unfinished_commit: Duration::ZERO,
        disk_space: DiskSpace::Ample,
    })
}

/// Requests that take broker 1 out of all its partitions.
const REMOVALS: [fn(&mut Cluster) -> ControllerRequest; 6] = [
    |cluster| heartbeat(cluster, true, false),
    |cluster| heartbeat(cluster, false, true),
    |_| ControllerRequest::UnregisterBroker { id: NodeId(1) },
    |cluster| restart(cluster, directory(1, 0)),
    |cluster| restart(cluster, directory(1, 1)),
    |cluster| {
        ControllerRequest::UpdateDirectories(UpdateDirectoriesRequest {
            id: NodeId(1),
            epoch: cluster.epochs[&NodeId(1)],
            directories: vec![Directory { id: directory(1, 0), state: DirectoryState::Offline }],
            reopened: Vec::new(),
            lost: Vec::new(),
            renewed: Vec::new(),
        })
    },
];

fn restart(cluster: &mut Cluster, directory: DirectoryId) -> ControllerRequest {
    cluster.controller.heartbeat_connection_closed(NodeId(1), cluster.epochs[&NodeId(1)]);
    ControllerRequest::RegisterBroker(cluster.registration(1, &[(directory, DirectoryState::Online)]))
}

#[test]
fn a_split_decision_ends_with_the_brokers_record_and_equals_the_whole_one() {
    for removal in REMOVALS {
        let (mut split, mut whole) = (cluster(), cluster());
        let request = removal(&mut whole);
        whole.request(request).expect("accepted");

        let request = removal(&mut split);
        let before = split.image.cluster.broker(NodeId(1)).cloned();
        let (entries, response) = split.entries_of(&request);
        response.expect("never refused");
        assert!(entries.len() > 3, "{request:?}");
        for entry in entries {
            assert_eq!(split.image.cluster.broker(NodeId(1)), before.as_ref(), "{request:?}");
            split.commit(entry);
        }
        assert_ne!(split.image.cluster.broker(NodeId(1)), before.as_ref());
        assert_eq!(split.places_of(1), 0);
        assert!(split.image.topics.partitions().eq(whole.image.topics.partitions()), "{request:?}");
    }
}

#[test]
fn a_split_decision_is_made_again_after_a_failover_at_any_entry() {
    let partition_states = |cluster: &Cluster| -> Vec<_> {
        let partitions = cluster.image.topics.partitions();
        partitions.map(|(_, p)| (p.leader, p.isr.clone(), p.elr.clone(), p.directories.clone())).collect()
    };
    for removal in REMOVALS {
        let mut whole = cluster();
        let request = removal(&mut whole);
        whole.request(request).expect("accepted");
        for written in 1.. {
            let mut cluster = cluster();
            let request = removal(&mut cluster);
            let (entries, _) = cluster.entries_of(&request);
            if written == entries.len() {
                break;
            }
            entries.into_iter().take(written).for_each(|entry| cluster.commit(entry));
            cluster.fail_over();
            let request = removal(&mut cluster);
            cluster.request(request.clone()).expect("accepted");
            assert_eq!(partition_states(&cluster), partition_states(&whole), "{request:?} after {written} entries");
        }
    }
}

#[test]
fn the_next_controller_elects_the_leaders_that_a_split_unfencing_left_out() {
    let mut cluster = cluster();
    cluster.fence(1);
    let (mut entries, response) = cluster.entries_of(&heartbeat(&cluster, false, false));
    response.expect("never refused");
    cluster.commit(entries.remove(0));
    assert!(cluster.image.cluster.is_active(NodeId(1)));
    assert!((1..100).contains(&cluster.leaderless()));
    cluster.fail_over();
    assert_eq!(cluster.leaderless(), 0);
}

#[test]
fn a_request_is_split_between_its_changes_and_those_that_are_too_large_are_refused() {
    let mut cluster = Cluster::with_brokers(1);
    let mut topics = vec![named("huge", 100, 1)];
    topics.extend((0..10).map(|number| named(&format!("t{number}"), 10, 1)));
    let request = CreateTopicsRequest { topics: topics.clone(), validate_only: false };
    let (entries, response) = cluster.entries_of(&ControllerRequest::CreateTopics(request));
    assert!(entries.len() > 3);
    for entry in entries {
        cluster.commit(entry);
        assert!(cluster.image.topics.iter().all(|topic| topic.partitions.len() == 10), "no topic is split");
    }
    let Ok(ControllerResponse::CreateTopics(results)) = response else { panic!("{response:?}") };
    for (topic, result) in topics.iter().zip(&results) {
        assert_eq!(cluster.image.topics.by_name(&topic.name).is_some(), result.is_ok(), "{}", topic.name);
    }
    let refusal = |at: usize| match &results[at] {
        Err(ControllerError::PolicyViolation(why)) => why.as_str(),
        other => panic!("{other:?}"),
    };
    assert!(refusal(0).contains("but the limit is 1500"));
    assert!(results[1].is_ok());
    assert!(refusal(10).contains("one request may write at most 4000 bytes"));
}
