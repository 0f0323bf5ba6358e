//! Creates the SCRAM users that the settings give a new cluster, before the node serves clients.
//!
//! As with Kafka's `--add-scram`, only the initial voters do so, at their first start. That start
//! can be repeated much later, so the controller creates each user only once. Thus no node restores
//! a deleted user or an old password.

use super::context::NodeContext;
use super::error::StartError;
use super::security_tasks::{RETRY_INTERVAL, SecurityChannel};
use rookery_base::stalls::{Kind, Work};
use rookery_broker::{ChannelError, Metadata};
use rookery_raft::controller::ControllerError;
use rookery_raft::controller::security_control::{SecurityCommand, SecurityError, SecurityResponse};
use rookery_raft::ids::QuorumNodeId;
use rookery_storage::blocking;

/// Call it only while the directory of `me` is not bound to the cluster, and bind it afterwards. A
/// start that ends in between tries again.
pub async fn create(node: &NodeContext, me: QuorumNodeId) -> Result<(), StartError> {
    let sasl = node.security.sasl.clone();
    if sasl.first_users.is_empty() {
        return Ok(());
    }
    // The *formation* is the record of the cluster's id and initial voters.
    let _ = node.metadata.images().wait_for(|image| image.cluster.formation().is_some()).await;
    // Evidence: the cluster was formed with this very directory, which has never served it.
    if !node.metadata.image().cluster.formation().is_some_and(|formation| formation.voters.contains(&me)) {
        return Ok(());
    }
    let refused = |why: &str| StartError::Refused(format!("cannot create the first SCRAM users: {why}"));
    let users = blocking(move || sasl.first_users.derive()).await.ok_or_else(|| refused("the node is stopping"))?;
    let channel = SecurityChannel::new(node);
    let mut stall = channel.channel.stalls().guard(Work::new(Kind::Metadata, "create the first SCRAM users"));
    let results = loop {
        match channel.send(SecurityCommand::CreateFirstUsers(users.clone())).await {
            Ok(SecurityResponse::Results(results)) => break results,
            Ok(_) => return Err(refused("unexpected response")),
            Err(ChannelError::Refused(
                ControllerError::InvalidRequest(why) | ControllerError::PolicyViolation(why),
            )) => {
                return Err(refused(&why));
            }
            Err(error) => stall.failed(error),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    };
    for (user, result) in users.iter().zip(results) {
        match result {
            Ok(()) => {
                tracing::info!(user = user.name.as_str(), "created a SCRAM user");
                node.security.audit.node_change("CreateFirstUser", &format!("User:{}", user.name));
            }
            // Another voter or an earlier start was faster.
            Err(SecurityError::UserExists) => {}
            Err(error) => return Err(refused(&error.to_string())),
        }
    }
    Ok(())
}

/// Warns of users that an edit of the settings has not reached. The local metadata must be current.
pub async fn compare(node: &NodeContext) {
    let (sasl, image) = (node.security.sasl.clone(), node.metadata.image());
    if sasl.first_users.is_empty() {
        return;
    }
    if let Some(users) = blocking(move || sasl.first_users.compare(&image)).await.filter(|users| !users.is_empty()) {
        tracing::warn!(
            ?users,
            "these users lack the SCRAM password of this node's settings, which only the initial voters of a new \
             cluster store: set it with `rookery user` or `kafka-configs`"
        );
    }
}
