//! Tests each rule and each wait of the leader elections that compare the replicas' logs.
//!
//! A *member* is a replica in the ELR, or in the ISR of a partition without a leader.

mod model;

use super::*;
use crate::controller::log_election::{
    ElectionCommand, LogReport, LogSummary, REPORTS_MAX, WAIT_FOR_ABSENT, WAIT_FOR_RUNNING,
};
use crate::ids::TermId;

/// Three brokers with one partition.
struct Fixture {
    cluster: Cluster,
    id: TopicIdPartition,
}

impl Fixture {
    fn new(replicas: &[i32]) -> Self {
        Self::in_cluster(Cluster::with_brokers(3), replicas)
    }

    fn in_cluster(mut cluster: Cluster, replicas: &[i32]) -> Self {
        cluster.controller = cluster.controller.comparing_logs();
        Self { id: cluster.create_on("t", replicas), cluster }
    }

    /// All brokers have crashed, and `returned` have restarted. The ELR is {2, 3}.
    fn after_outage(returned: &[i32]) -> Self {
        let mut fixture = Self::new(&[1, 2, 3]);
        (1..=3).for_each(|broker| fixture.cluster.fence(broker));
        returned.iter().for_each(|broker| fixture.cluster.start(*broker));
        assert_eq!((fixture.leader(), fixture.state().elr), (None, list(&[3, 2])));
        fixture
    }

    fn state(&self) -> PartitionRegistration {
        self.cluster.partition(self.id)
    }

    fn leader(&self) -> Option<i32> {
        Some(self.state().leader.0).filter(|leader| *leader >= 0)
    }

    fn is_unclean(&self) -> bool {
        self.cluster.image.topics.unclean_epoch(self.id) == Some(self.state().leader_epoch)
    }

    fn set(&mut self, name: &str, value: &str) {
        self.cluster.set_config(ConfigResource::topic("t"), name, ConfigOp::Set(value.into())).unwrap();
    }

    fn command(&mut self, command: ElectionCommand) -> Result<(), ControllerError> {
        let cluster = &mut self.cluster;
        let mut batch = Batch::new(Author { controller: NodeId(1), term: 1, unix_ms: 0 }, cluster.image.clone());
        let result = cluster.controller.handle_command(&mut batch, ControllerCommand::Election(command), cluster.now);
        cluster.commit(batch.into_records());
        result.map(drop)
    }

    /// Returns the leader afterwards.
    fn report_with(&mut self, broker: i32, log: LogSummary, edit: impl FnOnce(&mut LogReport)) -> Option<i32> {
        let mut report = LogReport::new(self.id, self.state().partition_epoch, Some(log));
        edit(&mut report);
        let broker = NodeId(broker);
        self.command(ElectionCommand::Report { broker, epoch: self.cluster.epochs[&broker], logs: vec![report] })
            .unwrap();
        self.leader()
    }

    fn report(&mut self, broker: i32, log: LogSummary) -> Option<i32> {
        self.report_with(broker, log, |_| {})
    }

    /// Brokers 1 and up report until the partition no longer changes.
    fn report_all(&mut self, logs: &[LogSummary]) -> Option<i32> {
        loop {
            let before = self.state();
            for (broker, log) in (1..).zip(logs) {
                self.report(broker, log.clone());
            }
            if self.state() == before {
                return self.leader();
            }
        }
    }

    /// Elects `leader` as an operator does by naming it.
    fn choose(&mut self, leader: i32) -> Result<(), ControllerError> {
        self.command(ElectionCommand::Choose { partition: self.id, leader: NodeId(leader) })
    }

    fn elect(&mut self, election: ElectionRequest) -> Result<i32, ControllerError> {
        match self.cluster.request(ControllerRequest::ElectLeaders(ElectLeadersRequest { election, partitions: None }))
        {
            Ok(ControllerResponse::ElectLeaders(mut results)) => results.remove(0).1.map(|elected| elected.leader.0),
            other => panic!("{other:?}"),
        }
    }

    /// Imitates `rookery quorum recover`, after which no replica is known to be complete.
    fn begin_recovery(&mut self) {
        let mut change = PartitionChange::new(self.id.topic_id, 0, self.state().partition_epoch.next());
        change.elr = Some(list(&[]));
        self.cluster.commit(vec![MetadataRecord::PartitionChange(change)]);
        let image = Arc::make_mut(&mut self.cluster.image);
        image.cluster.history.begin_recovery(TermId(1), image.offset);
    }
}

fn log(end: i64, high_watermark: i64) -> LogSummary {
    log_with(end, high_watermark, &[(0, 0)])
}

/// The summary of a log from offset 0 to `end`. `epochs` lists each leader epoch with its first
/// offset.
fn log_with(end: i64, high_watermark: i64, epochs: &[(i32, i64)]) -> LogSummary {
    LogSummary::new(0..end, high_watermark, epochs.iter().map(|(epoch, first)| (LeaderEpoch(*epoch), *first)))
}

#[test]
fn complete_reports_elect_the_most_complete_log_at_once() {
    let stale_tail = log_with(40, 10, &[(0, 0), (1, 10)]);
    let replaced_epoch = log_with(30, 30, &[(0, 0), (2, 10)]);
    // The logs of brokers 1 to 3, and the expected leader and ELR.
    for (logs, leader, elr) in [
        ([log(30, 30), log(30, 30), log(30, 30)], 2, &[3][..]),
        ([log(30, 30), log(10, 10), log(30, 10)], 3, &[]),
        ([log(30, 10), log(10, 10), log(30, 10)], 3, &[2]),
        ([log(30, 10), log(10, 10), log(20, 10)], 1, &[3, 2]),
        ([stale_tail.clone(), log(30, 10), log(30, 10)], 2, &[3]),
        ([log(0, 0), stale_tail, replaced_epoch], 3, &[]),
    ] {
        let mut fixture = Fixture::after_outage(&[1, 2, 3]);
        assert_eq!(fixture.report_all(&logs), Some(leader), "{logs:?}");
        assert_eq!((fixture.state().elr, fixture.is_unclean()), (list(elr), false), "{logs:?}");
    }
}

#[test]
fn a_compaction_gap_is_not_a_rollback() {
    let mut fixture = Fixture::after_outage(&[1, 2, 3]);
    let copy = log_with(30, 30, &[(0, 0), (2, 20)]).compacted_below(25);
    assert_eq!(fixture.report_all(&[log_with(15, 15, &[(0, 0), (1, 10)]), copy.clone(), copy]), Some(2));
}

#[test]
fn an_absent_replica_delays_the_election_from_the_first_members_report() {
    let mut fixture = Fixture::after_outage(&[1]);
    fixture.report(1, log(5, 5));
    fixture.cluster.now += WAIT_FOR_RUNNING;
    fixture.cluster.start(2);
    assert_eq!(fixture.report(2, log(9, 9)), None);
    let since = fixture.cluster.now;
    fixture.cluster.now += WAIT_FOR_ABSENT;
    fixture.cluster.controller.discount_standby_time(since, fixture.cluster.now);
    assert_eq!(fixture.report(2, log(9, 9)), None, "broker 3 could not register meanwhile");
    fixture.cluster.now += WAIT_FOR_ABSENT;
    assert_eq!(fixture.report(2, log(9, 9)), Some(2));
}

#[test]
fn a_starting_or_silent_broker_delays_the_election_longer() {
    for returned in [&[1, 2][..], &[1, 2, 3]] {
        let mut fixture = Fixture::after_outage(returned);
        while fixture.report_all(&[log(9, 9), log(9, 9)]).is_none() && fixture.cluster.now <= WAIT_FOR_RUNNING {
            if !returned.contains(&3) {
                fixture.command(ElectionCommand::Starting(NodeId(3))).unwrap();
            }
            fixture.cluster.now += Duration::from_secs(1);
        }
        assert_eq!(fixture.cluster.now, WAIT_FOR_RUNNING);
    }
}

#[test]
fn a_member_that_has_not_restarted_needs_no_wait() {
    let mut fixture = Fixture::after_outage(&[]);
    fixture.cluster.heartbeat(2);
    assert_eq!(fixture.report_with(2, log(9, 9), |report| report.has_been_in_isr = true), Some(2));
}

#[test]
fn failovers_single_replicas_and_older_clusters_need_no_report() {
    let mut fixture = Fixture::new(&[1, 2, 3]);
    fixture.cluster.fence(1);
    assert_eq!(fixture.leader(), Some(2));
    // A controller that does not compare logs, as in earlier releases.
    let mut released = Fixture::new(&[1, 2, 3]);
    released.cluster.controller = Controller::new(ControllerConfig::default(), [8; 32]);
    released.cluster.controller.activate(2, &released.cluster.image, Duration::ZERO);
    let older = Fixture::in_cluster(Cluster::at_level(FeatureLevel::METADATA_6, 3), &[1, 2, 3]);
    for mut fixture in [Fixture::new(&[3]), older, released] {
        (1..=3).for_each(|broker| fixture.cluster.fence(broker));
        fixture.cluster.start(3);
        assert_eq!(fixture.leader(), Some(3));
    }
}

#[test]
fn no_other_decision_elects_from_the_elr() {
    let mut fixture = Fixture::after_outage(&[1, 2, 3]);
    fixture.cluster.request(ControllerRequest::RebalanceLeaders).unwrap();
    fixture.cluster.move_to(fixture.id, Some(&[2, 3, 1])).unwrap();
    fixture.set(UNCLEAN_LEADER_ELECTION_ENABLE, "true");
    fixture.cluster.beat(3, |beat| beat.disk_space = DiskSpace::Low).unwrap();
    fixture.cluster.fence(1);
    assert_eq!(fixture.elect(ElectionRequest::Preferred), Err(ControllerError::PreferredLeaderNotAvailable));
    assert!(matches!(fixture.elect(ElectionRequest::Unclean), Err(ControllerError::NotReady(_))));
    assert_eq!(fixture.leader(), None);
}

#[test]
fn outdated_and_invalid_reports_do_not_count() {
    let mut fixture = Fixture::after_outage(&[1, 2, 3]);
    fixture.report_all(&[log(30, 9), log(9, 9)]);
    let broker = NodeId(1);
    let old_epoch = fixture.cluster.epochs[&broker];
    fixture.cluster.fence(1);
    fixture.cluster.start(1);
    assert_eq!(fixture.report(3, log(9, 9)), None);
    assert_eq!(fixture.report_with(1, log(30, 9), |report| report.partition_epoch = PartitionEpoch(0)), None);
    let epoch = fixture.cluster.epochs[&broker];
    for (epoch, log, count) in [
        (old_epoch, log(30, 9), 1),
        (epoch, log(30, 9), REPORTS_MAX + 1),
        (epoch, log(i64::MIN, 0), 1),
        (epoch, log_with(30, 9, &[(2, 0), (1, 5)]), 1),
    ] {
        let logs = vec![LogReport::new(fixture.id, fixture.state().partition_epoch, Some(log)); count];
        assert!(fixture.command(ElectionCommand::Report { broker, epoch, logs }).is_err());
    }
    assert_eq!(fixture.report(1, log(0, 0)), Some(2));
}

#[test]
fn without_a_complete_member_only_an_unclean_election_takes_the_best_log() {
    let logs = [log(30, 30), log_with(40, 10, &[(0, 0), (1, 10)]), log(20, 20)];
    let ways_to_accept_loss: [&dyn Fn(&mut Fixture); 4] = [
        &|fixture| assert_eq!(fixture.elect(ElectionRequest::Unclean), Ok(1)),
        &|fixture| fixture.set(UNCLEAN_LEADER_ELECTION_ENABLE, "true"),
        &|fixture| assert!(fixture.report_with(3, log(20, 20), |report| report.is_restored = true).is_some()),
        &Fixture::begin_recovery,
    ];
    for accept_loss in ways_to_accept_loss {
        let mut fixture = Fixture::after_outage(&[1, 2, 3]);
        fixture.report_all(&logs);
        fixture.cluster.now += WAIT_FOR_RUNNING;
        assert_eq!((fixture.report_all(&logs), fixture.state().elr), (None, list(&[])));
        accept_loss(&mut fixture);
        assert_eq!((fixture.report_all(&logs), fixture.is_unclean()), (Some(1), true));
    }
}

#[test]
fn a_recovery_elects_a_sole_survivor_unless_it_is_restored_or_wiped() {
    for (disk, is_restored, leader) in [(0, false, Some(1)), (0, true, None), (1, false, None)] {
        let mut fixture = Fixture::after_outage(&[]);
        fixture.begin_recovery();
        fixture.cluster.register(1, &[(directory(1, disk), DirectoryState::Online)]).unwrap();
        fixture.cluster.heartbeat(1);
        assert_eq!(fixture.report_with(1, log(0, 0), |report| report.is_restored = is_restored), None);
        fixture.cluster.now += WAIT_FOR_ABSENT;
        assert_eq!(fixture.report_with(1, log(0, 0), |report| report.is_restored = is_restored), leader);
    }
}

#[test]
fn an_empty_log_leads_without_the_other_replicas_only_after_a_restore_from_the_bucket() {
    let replicas = &[1, 2, 3];
    for (has_bucket, is_new_cluster, leader) in [(true, true, Some(1)), (true, false, None), (false, true, None)] {
        let mut fixture = Fixture::new(replicas);
        (1..=3).for_each(|broker| fixture.cluster.fence(broker));
        let mut change = PartitionChange::new(fixture.id.topic_id, 0, fixture.state().partition_epoch.next());
        change.directories = Some(replicas.iter().map(|_| DirectoryId::NONE).collect());
        fixture.cluster.commit(vec![MetadataRecord::PartitionChange(change)]);
        fixture.begin_recovery();
        let image = Arc::make_mut(&mut fixture.cluster.image);
        image.topics.tiering.claim = has_bucket.then(Default::default);
        if is_new_cluster {
            image.cluster.brokers = Default::default();
        }
        fixture.cluster.start(1);
        assert_eq!(fixture.report(1, log(0, 0)), None);
        fixture.cluster.now += WAIT_FOR_ABSENT;
        assert_eq!(fixture.report(1, log(0, 0)), leader);
    }
}

#[test]
fn a_power_loss_without_syncs_elects_the_best_log_without_an_operator() {
    for high_watermark in [10, 20] {
        let mut fixture = Fixture::after_outage(&[]);
        for broker in 1..=3 {
            let cluster = &mut fixture.cluster;
            let mut request = cluster.registration(broker, &[(directory(broker, 0), DirectoryState::Online)]);
            request.in_doubt = vec![fixture.id];
            cluster.request(ControllerRequest::RegisterBroker(request)).unwrap();
            cluster.epochs.insert(NodeId(broker), cluster.image.cluster.broker(NodeId(broker)).unwrap().epoch());
            cluster.heartbeat(broker);
        }
        fixture.report(3, log(10, 10));
        assert_eq!(fixture.report_all(&[log(20, high_watermark), log(30, high_watermark)]), Some(2));
        assert_eq!((fixture.is_unclean(), fixture.state().elr), (true, list(&[])));
    }
}

#[test]
fn an_operator_can_choose_any_available_replica() {
    for chosen in [1, 2] {
        let mut fixture = Fixture::new(&[1, 2, 3]);
        fixture.cluster.fence(3);
        assert_eq!(fixture.choose(3), Err(ControllerError::EligibleLeadersNotAvailable));
        assert!(matches!(fixture.choose(4), Err(ControllerError::InvalidRequest(_))));
        fixture.choose(chosen).unwrap();
        let state = fixture.state();
        assert_eq!((state.isr, state.elr, state.leader_epoch), (list(&[chosen]), list(&[]), LeaderEpoch(1)));
        assert_eq!((fixture.leader(), fixture.is_unclean()), (Some(chosen), true));
    }
}
