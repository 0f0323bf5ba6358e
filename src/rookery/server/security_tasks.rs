//! Publishes the node's security policy, anchors the audit log (records its last hash in the
//! metadata) and removes expired delegation tokens. None of the tasks has a timer while idle.

use super::NodeClock;
use super::context::NodeContext;
use super::error::StartError;
use rookery_base::stalls::{Kind, Work};
use rookery_broker::{ChannelError, ControllerChannel, Metadata, MetadataCell};
use rookery_raft::controller::security_control::{DelegationToken, SecurityCommand, SecurityResponse};
use rookery_raft::controller::{CommandResponse, ControllerCommand, ControllerError};
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use rookery_raft::record::{FeatureLevel, NodePolicy, StateTable};
use rookery_replica::Clock;
use rookery_security::audit::AuditLog;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

pub const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest time between two anchors of a node. Each is an entry in the metadata log.
const ANCHOR_INTERVAL: Duration = Duration::from_secs(5);

/// Sends the node's own security commands to the controller.
pub struct SecurityChannel {
    pub(super) metadata: MetadataCell,
    pub(super) channel: ControllerChannel,
}

impl SecurityChannel {
    pub fn new(node: &NodeContext) -> Self {
        Self { metadata: node.metadata.clone(), channel: node.controller_channel() }
    }

    /// Sends the command once the cluster's `metadata.version` supports it.
    pub async fn send(&self, command: SecurityCommand) -> Result<SecurityResponse, ChannelError> {
        let _ = self.metadata.images().wait_for(|image| image.features.is_finalized(FeatureLevel::METADATA_5)).await;
        match self.channel.command(ControllerCommand::Security(command), COMMAND_TIMEOUT).await? {
            CommandResponse::Security(response) => Ok(response),
            _ => Err(ChannelError::Refused(ControllerError::Internal("unexpected response".to_owned()))),
        }
    }
}

/// Starts the audit log's writer. The node must hold its data directory. Events are queued until
/// then.
pub fn start_audit(node: &NodeContext) -> Result<(), StartError> {
    let Some(log) = node.security.audit.log() else { return Ok(()) };
    node.tasks.spawn(log.clone().follow_secret());
    log.start().map_err(StartError::Directory)
}

/// Spawns the three tasks. Call this once the cluster has accepted the node: a second process with
/// its id must not anchor.
pub fn spawn(node: &NodeContext) -> Result<(), StartError> {
    let authorizer = &node.security.cluster_authorizer;
    for finding in authorizer.findings(&node.metadata.image()) {
        tracing::warn!("{finding}");
    }
    let settings = NodePolicy::new(authorizer.own_settings().cloned(), node.security.sasl.http().own_demands());
    node.tasks.spawn(publish_policy(SecurityChannel::new(node), node.config.node_id, settings));
    if let Some(log) = node.security.audit.log() {
        node.tasks.spawn(anchor_audit(SecurityChannel::new(node), node.config.node_id, log.clone()));
    }
    let interval = node.config.settings.node().number("delegation.token.expiry.check.interval.ms");
    let interval = Duration::from_millis(interval.map_err(|error| StartError::Refused(error.to_string()))?);
    node.tasks.spawn(remove_expired_tokens(SecurityChannel::new(node), node.clock, interval));
    Ok(())
}

/// Sends the settings whenever those in the metadata differ. An unsecured cluster stores nothing.
async fn publish_policy(channel: SecurityChannel, node: NodeId, settings: Option<NodePolicy>) {
    let command = ControllerCommand::Policy { node, settings: settings.clone() };
    let is_due = |image: &Arc<MetadataImage>| {
        image.cluster.is_policy_outdated(node, settings.as_ref()) && command.check_supported(image).is_ok()
    };
    let mut images = channel.metadata.images();
    while images.wait_for(is_due).await.is_ok() {
        let mut stall = channel.channel.stalls().guard(Work::new(Kind::Metadata, "publish the security settings"));
        while let Err(error) = channel.channel.command(command.clone(), COMMAND_TIMEOUT).await {
            stall.failed(error);
            sleep(RETRY_INTERVAL).await;
        }
        drop(stall);
        sleep(RETRY_INTERVAL).await;
    }
}

/// Stores the position and hash of the audit log's last entry (its *anchor*) in the metadata log,
/// so that a removal of the newest entries can be detected.
pub(super) async fn anchor_audit(channel: SecurityChannel, node: NodeId, log: Arc<AuditLog>) {
    let mut heads = log.heads();
    // The stored anchor, once this process has written it or compared it with the files.
    let mut expected = None;
    let mut stall = channel.channel.stalls().guard(Work::new(Kind::Metadata, "anchor the audit log"));
    loop {
        let head = heads.wait_for(|head| head.is_some() && *head != expected).await.ok().and_then(|head| head.clone());
        let Some(head) = head else { return };
        let command = SecurityCommand::AnchorAudit { node, expected: expected.clone(), anchor: head.clone() };
        match channel.send(command).await {
            Ok(SecurityResponse::Anchor(stored)) if stored == head => {
                stall.succeeded();
                expected = Some(stored);
            }
            Ok(SecurityResponse::Anchor(stored)) => match log.reconcile(&stored).await {
                Ok(()) => {
                    stall.succeeded();
                    let is_after_start = expected.replace(stored).is_none();
                    if is_after_start {
                        continue;
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot compare the audit log with its anchor; retrying");
                    stall.failed(error);
                }
            },
            response => {
                tracing::debug!(?response, "cannot anchor the audit log; retrying");
                stall.failed(response.map_or_else(|error| error.to_string(), |_| "unexpected response".to_owned()));
            }
        }
        sleep(ANCHOR_INTERVAL).await;
    }
}

async fn remove_expired_tokens(channel: SecurityChannel, clock: NodeClock, interval: Duration) {
    let mut images = channel.metadata.images();
    while images.wait_for(|image| !image.configs.table(StateTable::DelegationTokens).is_empty()).await.is_ok() {
        sleep(interval).await;
        let now = clock.wall_ms();
        let has_expired = DelegationToken::all(&channel.metadata.image()).any(|token| token.is_expired(now));
        if has_expired && let Err(error) = channel.send(SecurityCommand::RemoveExpiredTokens).await {
            tracing::debug!(%error, "cannot remove the expired delegation tokens");
        }
    }
}
