//! Reassignments by an operator, applied plans, and maintenance mode.

use super::fixture::{Cluster, HEAL_DELAY, nodes};
use super::{healing, skewed};
use crate::State;
use rookery_raft::controller::ControllerError;
use rookery_raft::controller::balancer_control::{
    BalancerCommand, BalancerResponse, MoveReason, ProposedMove, StopCheck, maintenance_deadline, running_move,
};
use rookery_raft::ids::{DirectoryId, NodeId, QuorumNodeId};
use rookery_raft::record::{MetadataRecord, Voter};
use std::time::Duration;

impl Cluster {
    fn proposal(&self, n: usize, target: &[i32]) -> ProposedMove {
        let partition_epoch = self.partition(n).partition_epoch;
        ProposedMove { partition: self.id(n), partition_epoch, target: nodes(target), reason: MoveReason::Counts }
    }

    fn begin_maintenance(&mut self, broker: i32, lagging: &[i32], force: bool) -> StopCheck {
        let duration = Duration::from_secs(3 * HEAL_DELAY);
        let command = BalancerCommand::BeginMaintenance {
            broker: NodeId(broker),
            lagging_voters: nodes(lagging),
            duration,
            force,
        };
        let Ok(BalancerResponse::StopCheck(check)) = self.command(command) else { panic!("it is a valid request") };
        assert_eq!(maintenance_deadline(&self.scenario.image, NodeId(broker)).is_some(), force || check.is_safe());
        check
    }
}

#[test]
pub(super) fn a_cancelled_repair_stays_cancelled_until_the_cooldown_ends() {
    let mut cluster = healing(4, 1);
    cluster.set("cooldown.ms", 60_000);
    cluster.reassign(0, None);
    let again = ProposedMove { reason: MoveReason::Repair, ..cluster.proposal(0, &[1, 2, 4]) };
    cluster.command(BalancerCommand::Start(vec![again])).unwrap();
    cluster.change_controller();
    cluster.run(55);
    assert_eq!((cluster.replicas_on(4), cluster.status().state), (0, State::Stalled), "it must stay cancelled");
    cluster.run(25);
    assert_eq!(cluster.replicas_on(3), 0);
}

#[test]
fn an_operator_takes_a_move_over_by_naming_the_same_target() {
    let mut cluster = healing(4, 1);
    cluster.reassign(0, Some(&[1, 2, 4]));
    assert_eq!(running_move(&cluster.scenario.image, cluster.id(0)), None);
    let refused = BalancerResponse::Results(vec![Err(ControllerError::NoReassignmentInProgress)]);
    assert_eq!(cluster.command(BalancerCommand::Cancel(vec![cluster.id(0)])), Ok(refused));
}

#[test]
pub(super) fn a_reassignment_to_a_dead_broker_is_redirected_once_a_replica_is_lost() {
    let mut cluster = Cluster::new(6, 1);
    cluster.reassign(0, Some(&[4, 2, 5]));
    cluster.scenario.kill(5);
    cluster.run(2 * HEAL_DELAY);
    let drops_live_broker = ProposedMove { reason: MoveReason::Repair, ..cluster.proposal(0, &[6, 2, 5]) };
    cluster.command(BalancerCommand::Start(vec![drops_live_broker])).unwrap();
    assert_eq!(cluster.partition(0).target()[..], nodes(&[4, 2, 5]), "no replica is lost");
    cluster.scenario.kill(3);
    cluster.run(2 * HEAL_DELAY);
    let healed = cluster.partition(0);
    assert!(!healed.is_reassigning() && healed.isr.len() == 3, "healing is blocked: {healed:?}");
    assert_eq!(healed.replicas[..2], nodes(&[4, 2]));
}

#[test]
fn a_redirected_reassignment_gets_its_target_back_if_the_broker_returns_early() {
    let mut cluster = Cluster::new(6, 1);
    cluster.reassign(0, Some(&[1, 2, 5]));
    cluster.scenario.kill(3);
    cluster.scenario.kill(5);
    cluster.run(HEAL_DELAY + 3);
    assert_eq!(cluster.replicas_on(5), 0);
    cluster.scenario.beat(5, false);
    cluster.run(20);
    assert_eq!(cluster.partition(0).replicas[..], nodes(&[1, 2, 5]));
}

#[test]
fn an_operators_layout_is_not_balanced_until_the_cooldown_ends() {
    let mut cluster = skewed(3);
    cluster.set("cooldown.ms", 30_000);
    (0..12).for_each(|n| cluster.reassign(n, Some(&[2, 1, 3])));
    cluster.run(25);
    assert_eq!(cluster.started, 0);
    cluster.run(15);
    assert!(cluster.started > 0);
}

#[test]
pub(super) fn a_stale_or_invalid_plan_changes_nothing() {
    let mut cluster = Cluster::new(6, 2);
    let valid = cluster.proposal(0, &[1, 2, 4]);
    let stale = cluster.proposal(1, &[1, 2, 4]);
    cluster.scenario.alter_isr("t1", &[1, 3]);
    cluster.scenario.kill(5);
    cluster.begin_maintenance(6, &[], false);
    let offset = cluster.scenario.image.offset;
    let targets: [&[i32]; 6] = [&[], &[1, 2], &[1, 2, 2], &[1, 2, 5], &[1, 2, 6], &[1, 2, 9]];
    for bad in targets.map(|target| cluster.proposal(1, target)).into_iter().chain([stale, valid.clone()]) {
        assert!(
            cluster.command(BalancerCommand::Enqueue(vec![valid.clone(), bad.clone()])).is_err(),
            "bad plan: {bad:?}"
        );
        assert_eq!(cluster.scenario.image.offset, offset);
    }
}

#[test]
fn an_applied_plan_runs_in_mode_off_and_across_controllers_until_it_is_cancelled() {
    let mut cluster = Cluster::new(4, 6);
    cluster.set("mode", "off");
    let plan = (0..6).map(|n| cluster.proposal(n, &[1, 2, 4])).collect();
    cluster.command(BalancerCommand::Enqueue(plan)).unwrap();
    cluster.run(5);
    cluster.change_controller();
    cluster.run(20);
    assert_eq!([cluster.status().running, cluster.status().pending, cluster.most_copies], [2, 2, 2]);
    let running = (0..6).find(|n| cluster.partition(*n).is_reassigning()).unwrap();
    cluster.reassign(running, None);
    cluster.run(60);
    assert_eq!((cluster.replicas_on(4), cluster.engine.wake_at()), (3, None));
}

#[test]
pub(super) fn maintenance_moves_leaders_and_defers_healing_until_its_deadline() {
    let mut cluster = Cluster::new(4, 1);
    assert!(cluster.begin_maintenance(1, &[], false).is_safe());
    cluster.run(10);
    assert_eq!((cluster.partition(0).leader, cluster.partition(0).isr.len()), (NodeId(2), 3), "the leader must move");
    let second = cluster.begin_maintenance(2, &[], false);
    assert_eq!(second.partitions.iter().map(|p| (p.remaining, p.min_isr)).collect::<Vec<_>>(), [(1, 2)], "unsafe stop");
    cluster.scenario.kill(1);
    cluster.run(2 * HEAL_DELAY);
    assert_eq!(cluster.started, 0);
    cluster.run(2 * HEAL_DELAY);
    assert_eq!((cluster.replicas_on(1), maintenance_deadline(&cluster.scenario.image, NodeId(1))), (0, None));
}

#[test]
fn a_repeated_maintenance_keeps_the_later_deadline() {
    let mut cluster = Cluster::new(3, 1);
    let [first, shorter, longer] = [2, 1, 3].map(|hours| {
        let (broker, duration) = (NodeId(1), Duration::from_secs(hours * 3600));
        let command = BalancerCommand::BeginMaintenance { broker, lagging_voters: Vec::new(), duration, force: true };
        cluster.command(command).unwrap();
        maintenance_deadline(&cluster.scenario.image, broker).unwrap()
    });
    assert!(shorter == first && longer > first, "{first}, {shorter}, {longer}");
}

#[test]
fn a_broker_in_maintenance_leads_as_a_last_resort_and_again_afterwards() {
    let mut cluster = Cluster::new(3, 1);
    cluster.scenario.kill(2);
    cluster.scenario.kill(3);
    assert!(!cluster.begin_maintenance(1, &[], true).is_safe());
    assert_eq!(cluster.partition(0).leader, NodeId(1));
    cluster.scenario.beat(2, false);
    cluster.run(1);
    assert_eq!(cluster.partition(0).leader, NodeId(2));
    cluster.command(BalancerCommand::EndMaintenance(NodeId(1))).unwrap();
    cluster.run(6);
    assert_eq!(cluster.partition(0).leader, NodeId(1));
}

#[test]
fn maintenance_must_leave_a_majority_of_the_voters() {
    let mut cluster = Cluster::new(3, 0);
    let voter = |id| Voter {
        id: QuorumNodeId { node_id: NodeId(id), directory_id: DirectoryId::NONE },
        address: format!("node{id}:1"),
    };
    cluster.scenario.replay(&[MetadataRecord::Voters([1, 2, 9].map(voter).into())]);
    assert!(cluster.begin_maintenance(1, &[9], false).breaks_quorum);
    assert!(cluster.begin_maintenance(1, &[], false).is_safe());
    assert!(cluster.begin_maintenance(2, &[], false).breaks_quorum);
    assert!(cluster.begin_maintenance(3, &[], false).is_safe(), "it is not a voter");
}
