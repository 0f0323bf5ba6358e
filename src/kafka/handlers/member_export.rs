//! Sends the members of the user groups that ACLs name to another cluster's mirror, which copies
//! those ACLs ([`rookery_mirror::member_export`]).
//!
//! # Invariants
//!
//! 1. The client needs what DescribeAcls needs, because the members complete the ACLs.
//! 2. The response has every change that was committed before its request.

use super::Handlers;
use crate::net::Session;
use rookery_mirror::member_export::Members;
use rookery_raft::record::{AclOperation, FeatureLevel};
use rookery_security::acl::Action;
use rookery_security::oauth::reads_groups;
use rookery_security::tunnel::TunnelResponse;
use std::time::Duration;

const ACTION: &str = "ExportMemberships";
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

pub fn handle(handlers: &Handlers, session: &Session) -> impl Future<Output = TunnelResponse> + use<> {
    let broker = handlers.broker.clone();
    let describe = Action::cluster(AclOperation::Describe);
    let is_allowed =
        session.access.as_ref().is_some_and(|access| access.allows(&broker.image().acls, describe, ACTION));
    async move {
        if !is_allowed {
            return TunnelResponse::error(403, "the memberships need an authorizer, and Describe on the cluster");
        }
        if !broker.catch_up(CATCH_UP_TIMEOUT).await {
            return TunnelResponse::error(503, "the broker cannot confirm that its metadata is current");
        }
        let image = broker.image();
        if !image.features.is_finalized(FeatureLevel::METADATA_8) {
            return TunnelResponse::error(409, "groups need `rookery cluster finalize-upgrade` there");
        }
        let has_claims = reads_groups(&broker.config);
        let read = move || {
            Members::read(&image, has_claims)
                .map(|members| serde_json::to_vec(&members).expect("members are plain data"))
        };
        match tokio::task::spawn_blocking(read).await {
            Ok(Ok(body)) => TunnelResponse::new(200, body.into()),
            Ok(Err(why)) => TunnelResponse::error(409, &why),
            Err(_) => TunnelResponse::error(503, "the broker is stopping"),
        }
    }
}
