//! Requests to the active controller that need `metadata.version` 5 or later.
//!
//! [`super::ControllerRequest`] is a different request on the wire, which every release reads. A
//! command is queued, batched and encoded like a request. New operations belong here.

use super::balancer_control::{BalancerCommand, BalancerResponse};
use super::config_control::ConfigControl;
use super::directory_control::DirectoryAssignment;
use super::log_election::ElectionCommand;
use super::recovery_control::RecoveryCommand;
use super::security_control::{NAME_BYTES_MAX, SecurityCommand, SecurityResponse};
use super::{Batch, Controller, ControllerError, ControllerRequest, ControllerResponse, StampedRequest};
use crate::controller::mirror_control::command::{MirrorCommand, Refusals};
use crate::controller::schemas_control::SchemasCommand;
use crate::controller::tiering_control::command::{TieringCommand, TieringResponse};
use crate::ids::{BrokerEpoch, NodeId};
use crate::image::MetadataImage;
use crate::record::{DeadLetterOwner, FeatureLevel, MetadataRecord, NodePolicy};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The total length of the super users that a node publishes.
const SUPER_USERS_BYTES_MAX: usize = 256 << 10;

/// An operation for the active controller.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ControllerCommand {
    /// Changes credentials, ACLs, quotas or audit anchors.
    Security(SecurityCommand),
    /// Changes automatic reassignments or maintenance mode.
    Balancer(BalancerCommand),
    /// A broker's request with its *stamps*, which identify the last controller decisions that it
    /// has seen. The controller refuses it if its history lacks one, unless a quorum recovery has
    /// superseded that stamp and it is a stored one.
    Stamped(Box<StampedRequest>),
    /// Reports that a voter has no broker role.
    DedicatedController(NodeId),
    /// Adopts logs after a quorum recovery, or finishes it.
    Recovery(RecoveryCommand),
    /// Reports logs for an election, or chooses a leader.
    Election(ElectionCommand),
    /// Publishes a node's ACL and login settings, if it has any.
    Policy { node: NodeId, settings: Option<NodePolicy> },
    /// AlterConfigs or IncrementalAlterConfigs, with the client that sent it.
    Configs { client: DeadLetterOwner, request: Box<ControllerRequest> },
    /// Reports that a broker's disk is much slower than its peers', or that it has recovered.
    SlowDisk { broker: NodeId, epoch: BrokerEpoch, is_slow: bool },
    /// Assigns a broker's replicas to its log directories.
    AssignDirectories { broker: NodeId, epoch: BrokerEpoch, assignments: Vec<DirectoryAssignment> },
    /// Changes a mirror, which copies topics from another cluster.
    Mirror(MirrorCommand),
    /// Changes whether the built-in schema registry owns `_schemas`.
    Schemas(SchemasCommand),
    /// Changes which bucket tiered storage uses or what partitions have there, or restores a topic.
    Tiering(TieringCommand),
}

/// The result of the [`ControllerCommand`] with the same name.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum CommandResponse {
    /// The result of a security command.
    Security(SecurityResponse),
    /// The result of a balancer command.
    Balancer(BalancerResponse),
    /// The response to a stamped request.
    Stamped(Box<ControllerResponse>),
    /// The response to a config change.
    Configs(Box<ControllerResponse>),
    /// The result of a command that returns nothing.
    Done,
    /// The refused items of a mirror command.
    Mirror(Refusals),
    /// The result of a tiering command.
    Tiering(TieringResponse),
}

impl ControllerCommand {
    /// The request inside a stamped one.
    pub fn request(&self) -> Option<&ControllerRequest> {
        if let Self::Stamped(stamped) = self { Some(&stamped.request) } else { None }
    }

    /// The only node that may send the command, if it is about that node.
    pub fn required_sender(&self) -> Option<NodeId> {
        match self {
            Self::Stamped(stamped) => stamped.request.required_sender(),
            Self::DedicatedController(node) | Self::Policy { node, .. } => Some(*node),
            Self::SlowDisk { broker, .. } | Self::AssignDirectories { broker, .. } => Some(*broker),
            Self::Election(command) => command.required_sender(),
            Self::Mirror(command) => command.required_sender(),
            Self::Tiering(command) => command.required_sender(),
            Self::Security(_) | Self::Balancer(_) | Self::Recovery(_) | Self::Configs { .. } | Self::Schemas(_) => None,
        }
    }

    /// Fails with `UnsupportedVersion` unless every node can read the command and its records.
    pub fn check_supported(&self, image: &MetadataImage) -> Result<(), ControllerError> {
        let level = match self {
            // A stamp proves that the level was finalized, even if the image was rolled back.
            Self::Stamped(_) => return Ok(()),
            Self::Mirror(MirrorCommand::Inherit { .. }) => FeatureLevel::METADATA_9,
            Self::Security(SecurityCommand::CreateFirstUsers(_)) => FeatureLevel::METADATA_9,
            Self::Mirror(MirrorCommand::Attach { .. }) => FeatureLevel::METADATA_8,
            Self::Mirror(command) if command.copies_users() => FeatureLevel::METADATA_8,
            Self::Security(SecurityCommand::ImportUsers(_)) => FeatureLevel::METADATA_8,
            Self::Security(SecurityCommand::AlterMemberships(_)) => FeatureLevel::METADATA_8,
            Self::Security(SecurityCommand::CreateTokenInGroups(..)) => FeatureLevel::METADATA_8,
            Self::Configs { client, .. } if !client.groups.is_empty() => FeatureLevel::METADATA_8,
            Self::DedicatedController(_) | Self::Recovery(_) | Self::Election(_) => FeatureLevel::METADATA_7,
            Self::Policy { .. } | Self::Configs { .. } | Self::SlowDisk { .. } => FeatureLevel::METADATA_7,
            Self::AssignDirectories { .. } | Self::Mirror(_) | Self::Schemas(_) => FeatureLevel::METADATA_7,
            Self::Security(SecurityCommand::EndSessions { .. }) | Self::Tiering(_) => FeatureLevel::METADATA_7,
            Self::Security(_) | Self::Balancer(_) => FeatureLevel::METADATA_5,
        };
        if image.features.is_finalized(level) {
            return Ok(());
        }
        Err(ControllerError::UnsupportedVersion(format!(
            "this operation needs {level}: upgrade all nodes, then run `rookery cluster finalize-upgrade`"
        )))
    }
}

impl Controller {
    /// Decides one command on top of the batch's earlier records. A refusal adds no records.
    pub fn handle_command(
        &mut self,
        batch: &mut Batch,
        command: ControllerCommand,
        now: Duration,
    ) -> Result<CommandResponse, ControllerError> {
        if self.active_term.is_none() {
            return Err(ControllerError::NotController);
        }
        command.check_supported(batch.image())?;
        match command {
            ControllerCommand::Stamped(request) => {
                self.handle_stamped(batch, &request, now).map(|response| CommandResponse::Stamped(Box::new(response)))
            }
            ControllerCommand::DedicatedController(node) => {
                if batch.image().cluster.expects_broker_on(node) {
                    batch.push_without_event(MetadataRecord::DedicatedController(node))?;
                }
                Ok(CommandResponse::Done)
            }
            ControllerCommand::Policy { node, settings } => {
                let authorizer = settings.as_ref().and_then(|policy| policy.authorizer.as_ref());
                let super_users = authorizer.into_iter().flat_map(|settings| &settings.super_users);
                if super_users.map(String::len).sum::<usize>() > SUPER_USERS_BYTES_MAX {
                    return Err(ControllerError::InvalidRequest("super.users is too long".into()));
                }
                if batch.image().cluster.is_policy_outdated(node, settings.as_ref()) {
                    batch.push_without_event(MetadataRecord::Policy { node, settings })?;
                }
                Ok(CommandResponse::Done)
            }
            ControllerCommand::Configs { client, request } => {
                if client.principal.len().max(client.host.len()) > NAME_BYTES_MAX {
                    return Err(ControllerError::InvalidRequest("the principal is too long".into()));
                }
                let control = ConfigControl { cluster: &self.cluster, client: Some(&client) };
                let response = match &*request {
                    ControllerRequest::AlterConfigs(request) => control.replace(batch, request),
                    ControllerRequest::IncrementalAlterConfigs(request) => control.incremental_alter(batch, request),
                    _ => return Err(ControllerError::InvalidRequest("expected a config change".into())),
                };
                Ok(CommandResponse::Configs(Box::new(response)))
            }
            ControllerCommand::SlowDisk { broker, epoch, is_slow } => {
                self.cluster.mark_slow_disk(batch, broker, epoch, is_slow).map(|()| CommandResponse::Done)
            }
            ControllerCommand::AssignDirectories { broker, epoch, assignments } => {
                self.cluster.assign_directories(batch, broker, epoch, &assignments).map(|()| CommandResponse::Done)
            }
            ControllerCommand::Mirror(command) => self.mirror_command(batch, command).map(CommandResponse::Mirror),
            ControllerCommand::Schemas(command) => self.schemas_command(batch, command).map(|()| CommandResponse::Done),
            ControllerCommand::Tiering(command) => self.tiering_command(batch, command).map(CommandResponse::Tiering),
            ControllerCommand::Recovery(command) => {
                self.recovery_command(batch, command).map(|()| CommandResponse::Done)
            }
            ControllerCommand::Security(command) => {
                self.security_command(batch, command, now).map(CommandResponse::Security)
            }
            ControllerCommand::Election(command) => {
                self.election_command(batch, command, now).map(|()| CommandResponse::Done)
            }
            ControllerCommand::Balancer(command) => {
                self.balancer_command(batch, command, now).map(CommandResponse::Balancer)
            }
        }
    }
}
