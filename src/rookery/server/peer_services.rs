//! Routes each kind of request from other nodes to its service.

use super::context::NodeContext;
use super::voter_admission::VoterAdmission;
use super::{address_exchange, voter_healing};
use rookery_admin::{audit, security, stalls};
use rookery_broker::links::probe;
use rookery_broker::{ControllerService, QuorumService, clock_monitor, slow_disk};
use rookery_peer::{Lane, PeerServices, kind};
use std::sync::Arc;

/// Builds every service. All are behind `VoterAdmission`, which refuses the clone of a voter,
/// except the one with which a moved node announces its address.
pub fn peer_services(node: &NodeContext) -> PeerServices {
    let admission = VoterAdmission::new(node);
    let guarded = services(node).wrapped(|lane, service| admission.guard(lane, service));
    guarded.and(address_exchange::service(node.addresses.clone(), admission))
}

fn services(node: &NodeContext) -> PeerServices {
    let metadata = &node.metadata;
    let controller = Arc::new(ControllerService::new(Arc::new(metadata.clone())));
    PeerServices::new()
        .with(Lane::Control, kind::QUORUM..=kind::QUORUM, Arc::new(QuorumService::new(metadata.clone())))
        .with(Lane::Controller, kind::CONTROLLER..=kind::CONTROLLER, controller.clone())
        .with(Lane::Controller, kind::CHANGE_VOTERS..=kind::TRANSFER_CONTROLLER, Arc::new(node.quorum_admin.clone()))
        .with(Lane::Controller, kind::COMMAND..=kind::COMMAND, controller.clone())
        .with(Lane::Heartbeat, kind::COMMAND..=kind::COMMAND, controller.clone())
        .with(Lane::Heartbeat, kind::CONTROLLER..=kind::CONTROLLER, controller)
        .with(Lane::Replication, kind::FETCH..=kind::NEW_COPY, Arc::new(node.replica_lane.clone()))
        .with(Lane::Replication, kind::VERIFY..=kind::OPEN_TRANSACTIONS, node.transaction_service.clone())
        .with(Lane::Replication, kind::SHARE_GROUPS, node.share_router.clone())
        .with(Lane::Replication, kind::BALANCER_POLL..=kind::BALANCER_DRY_RUN, Arc::new(node.balancer.clone()))
        .with(Lane::Replication, kind::ENVELOPE..=kind::ENVELOPE, node.envelopes.clone())
        .with(Lane::Replication, kind::HISTORY..=kind::HISTORY, Arc::new(node.history.clone()))
        .with(Lane::Replication, kind::GROUP_SUMMARIES..=kind::FIRST_GROUP_SUMMARIES, node.group_summaries.clone())
        .and(node.group_summaries.control_service())
        .and(voter_healing::services(node))
        .and(probe::service(metadata.clone()))
        .and(clock_monitor::service())
        .and(slow_disk::service(&node.config.data_dir))
        .and(security::status::service(node.security.clone()))
        .and(audit::rpc::service(node.security.audit.clone()))
        .and(stalls::rpc::service(node.pool.stalls().clone()))
        .and(rookery_admin::clients::service(node.clients.clone()))
        .and(node.mirrors.peer_services())
        .and(node.schemas.peer_services())
        .and(node.reporter.service())
        .and(node.tiering.as_ref().map_or_else(PeerServices::new, |tiering| tiering.peer_services()))
        .and(node.recovery_service().into_services())
}
