//! Requests to the active controller that need `metadata.version` 5 or later.
//!
//! [`super::ControllerRequest`] was released as an exhaustive enum, so it cannot grow. A command is
//! queued, batched and encoded like a request. New operations belong here.

use super::balancer_control::{BalancerCommand, BalancerResponse};
use super::security_control::{SecurityCommand, SecurityResponse};
use super::{Batch, Controller, ControllerError};
use crate::image::MetadataImage;
use crate::record::FeatureLevel;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// An operation for the active controller.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ControllerCommand {
    /// Changes credentials, ACLs, quotas or audit anchors.
    Security(SecurityCommand),
    /// Changes automatic reassignments or maintenance mode.
    Balancer(BalancerCommand),
}

/// The result of the [`ControllerCommand`] with the same name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CommandResponse {
    /// The result of a security command.
    Security(SecurityResponse),
    /// The result of a balancer command.
    Balancer(BalancerResponse),
}

impl ControllerCommand {
    /// Fails with `UnsupportedVersion` unless every node can read the command and its records.
    pub fn check_supported(&self, image: &MetadataImage) -> Result<(), ControllerError> {
        let level = match self {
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
            ControllerCommand::Security(command) => {
                self.security_command(batch, command, now).map(CommandResponse::Security)
            }
            ControllerCommand::Balancer(command) => {
                self.balancer_command(batch, command, now).map(CommandResponse::Balancer)
            }
        }
    }
}
