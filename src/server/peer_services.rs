//! What other nodes ask of this one: who answers which kind of request, on which lane.

use super::address_exchange::{AddressService, KIND_ADDRESSES};
use super::context::NodeContext;
use super::voter_admission::VoterAdmission;
use super::voter_healing::{HealingService, KIND_MAY_REBUILD, KIND_REPLACE_VOTER};
use rookery_admin::audit::rpc::{AuditService, KIND_AUDIT};
use rookery_admin::groups::rpc::KIND_GROUP_SUMMARIES;
use rookery_admin::history::KIND_HISTORY;
use rookery_admin::recovery::rpc::{KIND_METADATA_STATE, RECOVERY_KINDS};
use rookery_admin::security::status::{KIND_SECURITY_STATUS, SecurityStatusService};
use rookery_admin::stalls::rpc::{KIND_STALLS, StallService};
use rookery_balancer as balancer;
use rookery_broker::links::probe::{FencingStatusService, KIND_FENCING_STATUS};
use rookery_broker::{
    ControllerService, KIND_CHANGE_VOTERS, KIND_COMMAND, KIND_CONTROLLER, KIND_QUORUM, KIND_TRANSFER_CONTROLLER,
    QuorumService,
};
use rookery_client::envelope::KIND_ENVELOPE;
use rookery_coordinator::transaction::{KIND_MARKER, KIND_VERIFY};
use rookery_peer::{Lane, PeerServices};
use rookery_replica::{KIND_DIVERGENCE, KIND_FETCH};
use rookery_share as share;
use std::sync::Arc;

/// Every service. Only a moved node's announcement of its address needs no admission.
pub fn peer_services(node: &NodeContext) -> PeerServices {
    let admission = VoterAdmission::new(node);
    let addresses = Arc::new(AddressService { addresses: node.addresses.clone(), admission: admission.clone() });
    let guarded = services(node).wrapped(|lane, service| admission.guard(lane, service));
    guarded.with(Lane::Controller, KIND_ADDRESSES..=KIND_ADDRESSES, addresses)
}

fn services(node: &NodeContext) -> PeerServices {
    let metadata = &node.metadata;
    let controller = Arc::new(ControllerService::new(Arc::new(metadata.clone())));
    PeerServices::new()
        .with(Lane::Control, KIND_QUORUM..=KIND_QUORUM, Arc::new(QuorumService::new(metadata.clone())))
        .with(Lane::Controller, KIND_CONTROLLER..=KIND_CONTROLLER, controller.clone())
        .with(Lane::Controller, KIND_CHANGE_VOTERS..=KIND_TRANSFER_CONTROLLER, Arc::new(node.quorum_admin.clone()))
        .with(Lane::Controller, KIND_COMMAND..=KIND_COMMAND, controller.clone())
        .with(Lane::Controller, KIND_MAY_REBUILD..=KIND_REPLACE_VOTER, HealingService::new(node))
        .with(Lane::Heartbeat, KIND_COMMAND..=KIND_COMMAND, controller.clone())
        .with(Lane::Heartbeat, KIND_CONTROLLER..=KIND_CONTROLLER, controller)
        .with(Lane::Probe, KIND_FENCING_STATUS..=KIND_FENCING_STATUS, Arc::new(FencingStatusService(metadata.clone())))
        .with(Lane::Replication, KIND_FETCH..=KIND_DIVERGENCE, Arc::new(node.replica_lane.clone()))
        .with(Lane::Replication, KIND_ENVELOPE..=KIND_ENVELOPE, node.envelopes.clone())
        .with(
            Lane::Replication,
            KIND_SECURITY_STATUS..=KIND_SECURITY_STATUS,
            Arc::new(SecurityStatusService(node.security.clone())),
        )
        .with(Lane::Replication, KIND_AUDIT..=KIND_AUDIT, Arc::new(AuditService(node.security.audit.clone())))
        .with(Lane::Replication, KIND_GROUP_SUMMARIES..=KIND_GROUP_SUMMARIES, node.group_summaries.clone())
        .with(Lane::Replication, KIND_STALLS..=KIND_STALLS, Arc::new(StallService(node.pool.stalls().clone())))
        .with(Lane::Replication, KIND_VERIFY..=KIND_MARKER, node.transaction_service.clone())
        .with(Lane::Replication, balancer::KINDS, Arc::new(node.balancer.clone()))
        .with(Lane::Control, KIND_METADATA_STATE..=KIND_METADATA_STATE, Arc::new(node.recovery_service()))
        .with(Lane::Replication, RECOVERY_KINDS, Arc::new(node.recovery_service()))
        .with(Lane::Replication, KIND_HISTORY..=KIND_HISTORY, Arc::new(node.history.clone()))
        .with(Lane::Replication, share::rpc::KINDS, node.share_router.clone())
}
