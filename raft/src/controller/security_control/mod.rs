//! Decides changes to ACLs, users' group memberships, SCRAM credentials, quotas, delegation tokens
//! and *audit anchors* (the last known entry of each node's audit log).
//!
//! Brokers authorize the caller and do all cryptography. The controller validates each item against
//! the batch's image, so concurrent changes through different brokers have one order.
//!
//! # Invariants
//!
//! - An item that fails writes nothing. The other items of its command still apply.
//! - Repeating a command, as a broker does after a controller change, creates no duplicate.
//! - A command, and each kind of state, has a size limit.
//! - The first admin, and each first user, is created at most once in a cluster, even if it is
//!   deleted later.

mod acls;
mod audit_anchors;
mod error;
mod first_admin;
mod memberships;
mod quotas;
mod scram;
mod tokens;
mod users;

pub use acls::CLUSTER_RESOURCE_NAME;
pub use audit_anchors::AuditAnchor;
pub use error::SecurityError;
pub use first_admin::first_admin;
pub use memberships::MembershipChange;
pub use quotas::{ENTITY_CLIENT_ID, ENTITY_IP, ENTITY_USER, QuotaChange, QuotaKind};
pub use scram::{SCRAM_ITERATIONS, ScramChange, has_scram_pair};
pub use tokens::{DelegationToken, NewToken};
pub use users::ScramUser;
pub(super) use users::replace_user;

use super::{Batch, Controller, ControllerError};
use crate::ids::NodeId;
use crate::image::{AclFilter, Logouts, MetadataImage};
use crate::limits::COMMAND_BYTES_MAX;
use crate::record::{AccessControlEntry, Cause, MetadataRecord, UserGroups, UserScramCredential, encoded_len};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The longest user name, principal, client id or resource name.
pub const NAME_BYTES_MAX: usize = 4096;
/// Items in one command, as in Kafka.
const ITEMS_MAX: usize = 10_000;

/// A change to the cluster's security metadata.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum SecurityCommand {
    /// Creates the ACLs that do not exist yet. Their ids are ignored. Returns `Results`.
    CreateAcls(Vec<AccessControlEntry>),
    /// Deletes the ACLs that match any filter. Returns `DeletedAcls`.
    DeleteAcls(Vec<AclFilter>),
    /// Sets and deletes credentials. Returns `Results`.
    AlterScram(Vec<ScramChange>),
    /// Sets and removes quotas. Returns `Results`.
    AlterQuotas {
        /// One for each entity.
        changes: Vec<QuotaChange>,
        /// Whether to write nothing.
        validate_only: bool,
    },
    /// Creates a delegation token. Returns `Token`.
    CreateToken(NewToken),
    /// Moves a token's expiry, up to its maximum lifetime. Returns `Token`.
    RenewToken {
        /// The token.
        token_id: String,
        /// Must be the owner or a renewer.
        caller: String,
        /// The time from now to the new expiry.
        period_ms: i64,
    },
    /// Like `RenewToken`, but a negative period removes the token. Returns `Token`.
    ExpireToken {
        /// The token.
        token_id: String,
        /// Must be the owner or a renewer.
        caller: String,
        /// The time from now to the new expiry.
        period_ms: i64,
    },
    /// Removes the tokens that have expired. Returns `Done`.
    RemoveExpiredTokens,
    /// Replaces a node's audit anchor, if it is `expected` or absent. Returns `Anchor`.
    AnchorAudit {
        /// The node that writes the audit log.
        node: NodeId,
        /// The anchor that the node has compared with its log.
        expected: Option<AuditAnchor>,
        /// The new anchor.
        anchor: AuditAnchor,
    },
    /// Stores these credentials of one user and allows that user everything, unless the cluster has
    /// had a [`first_admin()`]. Returns `FirstAdminCreated` or `Done`.
    CreateFirstAdmin(Vec<UserScramCredential>),
    /// Ends a user's HTTP sessions (`metadata.version` 7). Returns `Done`.
    EndSessions {
        /// The user name, without `User:`.
        user: String,
        /// Sessions that were issued up to this time end.
        until_ms: i64,
        /// Whether to remove the user's delegation tokens too.
        with_tokens: bool,
    },
    /// Creates the users that do not exist (`metadata.version` 8). Returns `Results`.
    ImportUsers(Vec<ScramUser>),
    /// Changes the stored groups of a user (`metadata.version` 8). Returns `Groups`.
    AlterMemberships(MembershipChange),
    /// Like `CreateToken`, with the groups that its owner has claimed (`metadata.version` 8).
    CreateTokenInGroups(NewToken, UserGroups),
    /// Like `ImportUsers`, but only once for each name (`metadata.version` 9). A user that has been
    /// deleted since fails with `UserExists`.
    CreateFirstUsers(Vec<ScramUser>),
}

/// The result of a [`SecurityCommand`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecurityResponse {
    /// There is nothing to report.
    Done,
    /// One result for each item, in order.
    Results(Vec<Result<(), SecurityError>>),
    /// The ACLs that each filter matched, in order.
    DeletedAcls(Vec<Result<Vec<AccessControlEntry>, SecurityError>>),
    /// The token after the change.
    Token(Result<DelegationToken, SecurityError>),
    /// The node's anchor after the command.
    Anchor(AuditAnchor),
    /// This command created the first admin.
    FirstAdminCreated,
    /// The user's stored groups after the change.
    Groups(Result<UserGroups, SecurityError>),
}

/// One command's view of the cluster, and the records that it has produced.
struct SecurityControl<'a> {
    image: &'a MetadataImage,
    /// The controller's wall clock. Tokens expire by it.
    unix_ms: i64,
    records: Vec<MetadataRecord>,
    /// Further records for the same log entry, which do not count towards the size limit.
    attached: Vec<MetadataRecord>,
}

impl<'a> SecurityControl<'a> {
    fn new(image: &'a MetadataImage, unix_ms: i64) -> Self {
        Self { image, unix_ms, records: Vec::new(), attached: Vec::new() }
    }
}

impl Controller {
    pub(super) fn security_command(
        &mut self,
        batch: &mut Batch,
        command: SecurityCommand,
        _now: Duration,
    ) -> Result<SecurityResponse, ControllerError> {
        use SecurityCommand as Command;
        use SecurityResponse as Response;
        let mut control = SecurityControl::new(&batch.image, batch.author.unix_ms);
        // Records that end a user's sessions and permissions. They make no event.
        let mut revocations = Vec::new();
        let response = match command {
            Command::EndSessions { user, until_ms, with_tokens } => {
                if with_tokens {
                    control.remove_tokens_of(&[user.as_str()].into());
                    revocations = memberships::revoke_claims(control.image, &user);
                }
                revocations.push(MetadataRecord::SessionsEnded { user: Logouts::key(&user), until_ms });
                Response::Done
            }
            Command::CreateAcls(acls) => Response::Results(control.create_acls(&bounded(acls)?, &mut self.random)),
            Command::DeleteAcls(filters) => Response::DeletedAcls(control.delete_acls(&bounded(filters)?)),
            Command::AlterScram(changes) => Response::Results(control.alter_scram(&bounded(changes)?)),
            Command::ImportUsers(users) => Response::Results(control.import_users(&bounded(users)?)),
            Command::CreateFirstUsers(users) => Response::Results(control.create_first_users(&bounded(users)?)),
            Command::AlterQuotas { changes, validate_only } => {
                let results = control.alter_quotas(&bounded(changes)?);
                if validate_only {
                    control.records.clear();
                }
                Response::Results(results)
            }
            Command::AlterMemberships(change) => match memberships::alter(control.image, &change) {
                Ok(records) => {
                    batch.push(Cause::ConfigsRequested, records)?;
                    return Ok(Response::Groups(Ok(batch.image.acls.groups_of(&change.user).clone())));
                }
                Err(error) => Response::Groups(Err(error)),
            },
            Command::CreateToken(new) => Response::Token(control.create_token(new, &UserGroups::NONE)),
            Command::CreateTokenInGroups(new, groups) => Response::Token(control.create_token(new, &groups)),
            Command::RenewToken { token_id, caller, period_ms } => {
                Response::Token(control.renew_token(&token_id, &caller, period_ms))
            }
            Command::ExpireToken { token_id, caller, period_ms } => {
                Response::Token(control.expire_token(&token_id, &caller, period_ms))
            }
            Command::RemoveExpiredTokens => {
                control.remove_expired_tokens();
                Response::Done
            }
            Command::AnchorAudit { node, expected, anchor } => {
                Response::Anchor(control.anchor_audit(node, expected.as_ref(), anchor)?)
            }
            Command::CreateFirstAdmin(credentials) => control
                .create_first_admin(&credentials, &mut self.random)
                .map_err(|error| ControllerError::InvalidRequest(error.to_string()))?,
        };
        let SecurityControl { mut records, attached, .. } = control;
        check_size(&records)?;
        records.extend(attached);
        batch.push(Cause::ConfigsRequested, records)?;
        for record in revocations {
            batch.push_without_event(record)?;
        }
        Ok(response)
    }
}

fn bounded<T>(items: Vec<T>) -> Result<Vec<T>, ControllerError> {
    if items.len() > ITEMS_MAX {
        return Err(ControllerError::PolicyViolation(format!("a request may have at most {ITEMS_MAX} items")));
    }
    Ok(items)
}

fn check_size(records: &[MetadataRecord]) -> Result<(), ControllerError> {
    if encoded_len(records) > COMMAND_BYTES_MAX {
        return Err(ControllerError::PolicyViolation(format!(
            "a request may write at most {COMMAND_BYTES_MAX} bytes of metadata"
        )));
    }
    Ok(())
}

fn check_length(what: &str, name: &str) -> Result<(), SecurityError> {
    if name.len() > NAME_BYTES_MAX {
        return Err(SecurityError::invalid(format!("the {what} is longer than {NAME_BYTES_MAX} bytes")));
    }
    Ok(())
}

/// Fails if `count` has reached `max`.
fn check_capacity(what: &str, count: usize, max: usize) -> Result<(), SecurityError> {
    if count >= max {
        return Err(SecurityError::LimitReached(format!("the limit of {max} {what} has been reached")));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
