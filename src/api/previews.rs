//! The bodies of `/admin/v1/previews`: what a change would lose, before it is made.

use crate::{AclBinding, UserMemberships};
use rookery_raft::image::config_def::topic_config_of_broker_config;
use rookery_raft::image::retention_hold::{HOLD_BYTES, HOLD_GROUPS};
use rookery_raft::record::{ConfigResource, ConfigResourceType};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The changes to preview. Each is compared with the cluster as it is now.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PreviewRequest {
    /// At most 10. With `brief`, up to 1,000 config changes and deletions of topics.
    pub changes: Vec<ProposedChange>,
    /// Neither validate configs, nor count the records that they or the deletion of a topic remove.
    #[serde(default)]
    pub brief: bool,
    /// For `rookery apply`.
    pub owner: Option<OwnerQuery>,
    /// For `rookery apply`; at most 1,000.
    #[serde(default)]
    pub passwords: Vec<PasswordQuery>,
}

/// Selects resources whose other owners are wanted.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OwnerQuery {
    /// The caller's own owner.
    pub name: String,
    /// The resources, in the form of the config `rookery.apply.created`.
    pub marks: String,
    /// Whether to list the groups that have configs.
    pub with_groups: bool,
}

/// The other owners of resources.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct OwnerPreview {
    /// For each other owner, those of the marks that it holds.
    pub holders: BTreeMap<String, String>,
    /// The groups that have configs which the caller may describe.
    pub groups: Vec<String>,
}

/// A password to compare with a user's credentials.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PasswordQuery {
    pub user: String,
    /// For each of the user's salts, the SHA-256 of SCRAM's StoredKey, in Base64. Empty to get the
    /// salts.
    pub digests: Vec<String>,
}

/// The result of comparing a password.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PasswordComparison {
    /// What a SCRAM login shows too.
    pub salts: Vec<PasswordSalt>,
    /// Whether all of the user's credentials have this password.
    pub matches: bool,
}

/// The parameters of a SCRAM credential.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PasswordSalt {
    /// 1 for SHA-256, and 2 for SHA-512.
    pub mechanism: u8,
    /// In Base64.
    pub salt: String,
    pub iterations: i32,
}

impl PreviewRequest {
    pub const CHANGES_MAX: usize = 10;
    pub const BRIEF_CHANGES_MAX: usize = 1000;
}

/// The kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProposedAction {
    AlterConfigs,
    DeleteTopic,
    DeleteRecords,
    DeleteGroup,
    ResetOffsets,
    AlterAccess,
    PurgeQueue,
    DeleteSchemas,
    AbortTransaction,
    AbortHangingTransaction,
    DrainBroker,
    UnregisterBroker,
    CancelReassignments,
}

/// One change. `alter_configs` names a topic, a group, a broker, or nothing for the whole cluster.
/// `cancel_reassignments` names a topic and a partition, or nothing for all.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ProposedChange {
    pub action: ProposedAction,
    pub topic: Option<String>,
    pub group: Option<String>,
    pub broker: Option<i32>,
    /// For `alter_configs`: the new values. Null resets a config.
    #[serde(default)]
    pub configs: BTreeMap<String, Option<String>>,
    /// For `delete_records` the first offsets to keep, for `reset_offsets` the new offsets, and for
    /// `abort_hanging_transaction` the transaction's first offset.
    #[serde(default)]
    pub offsets: Vec<ProposedOffset>,
    /// For `alter_access`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<ProposedAccess>,
    /// For `cancel_reassignments`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
    /// For `abort_transaction`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transactional_id: Option<String>,
    /// For `delete_schemas`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schemas: Option<ProposedSchemaDeletion>,
}

/// The deletion of a subject, or of one of its versions.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ProposedSchemaDeletion {
    pub subject: String,
    pub version: Option<i32>,
    #[serde(default)]
    pub permanent: bool,
}

/// Changes to ACLs, users and memberships that are made together. Their preview has a loss if no
/// administrator is known to remain.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ProposedAccess {
    pub create_acls: Vec<AclBinding>,
    pub delete_acls: Vec<AclBinding>,
    /// The names of users that get a password.
    pub create_users: Vec<String>,
    pub delete_users: Vec<String>,
    pub join_groups: Vec<UserMemberships>,
    pub leave_groups: Vec<UserMemberships>,
}

/// An offset in a partition of the change's topic.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ProposedOffset {
    pub partition: i32,
    pub offset: i64,
}

impl ProposedChange {
    pub fn new(action: ProposedAction) -> Self {
        Self {
            action,
            topic: None,
            group: None,
            broker: None,
            configs: BTreeMap::new(),
            offsets: Vec::new(),
            access: None,
            partition: None,
            transactional_id: None,
            schemas: None,
        }
    }

    pub fn of_access(access: ProposedAccess) -> Self {
        Self { access: Some(access), ..Self::new(ProposedAction::AlterAccess) }
    }

    pub fn topic_deletion(topic: &str) -> Self {
        Self { topic: Some(topic.to_owned()), ..Self::new(ProposedAction::DeleteTopic) }
    }

    /// `None` resets a config.
    pub fn of_configs<'c>(
        resource: &ConfigResource,
        configs: impl IntoIterator<Item = (&'c str, Option<&'c str>)>,
    ) -> Self {
        let name = |kind| (resource.kind == kind).then(|| resource.name.clone());
        Self {
            topic: name(ConfigResourceType::Topic),
            group: name(ConfigResourceType::Group),
            broker: name(ConfigResourceType::Broker).and_then(|id| id.parse().ok()),
            configs: configs.into_iter().map(|(name, value)| (name.to_owned(), value.map(str::to_owned))).collect(),
            ..Self::new(ProposedAction::AlterConfigs)
        }
    }

    /// Whether these configs lose data in some state of a cluster. A node looks for losses only if
    /// they do, and a client that gets no preview must then assume one.
    pub fn may_lose(&self) -> bool {
        self.configs.iter().any(|(name, value)| {
            let value = value.as_deref().map(str::trim);
            if self.group.is_some() {
                return name == "errors.deadletterqueue.topic.name" && value.is_none_or(str::is_empty);
            }
            match topic_config_of_broker_config(name).map_or(name.as_str(), |def| def.name) {
                "retention.ms" | "retention.bytes" => value != Some("-1"),
                "cleanup.policy" | "delete.retention.ms" | "min.compaction.lag.ms" => true,
                "max.compaction.lag.ms" | "segment.ms" | "segment.bytes" => true,
                HOLD_BYTES | HOLD_GROUPS => true,
                "remote.storage.enable" => value != Some("true"),
                _ => false,
            }
        })
    }
}

/// One preview for each change, in the order of the request.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ChangePreviews {
    pub previews: Vec<ChangePreview>,
    pub owner: Option<OwnerPreview>,
    pub passwords: Vec<PasswordComparison>,
}

/// What a change would do. It leaves out the groups and topics that the caller may not describe.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ChangePreview {
    /// The valid new values of configs, without secrets.
    pub values: Vec<ParsedConfig>,
    /// What would be lost, as sentences. Empty if the change loses nothing.
    pub losses: Vec<String>,
    /// At most this many of the present records are deleted or skipped; null if that is unknown.
    pub records: Option<i64>,
    /// The groups that have not read records which the change can delete, the furthest behind
    /// first; at most 100.
    pub unread: Vec<UnreadRecords>,
    /// Sentences on the extent of the change: the amounts, and what could not be checked.
    pub details: Vec<String>,
    /// How the change weakens durability or restricts the caller, although it deletes no data.
    pub warnings: Vec<String>,
    /// Why the change would be refused now.
    pub obstacles: Vec<String>,
    /// For `delete_topic`: whether deletion protection prevents it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_protected: bool,
}

impl ChangePreview {
    /// Stands in for a preview that no node has given, which is no evidence that nothing is lost.
    pub fn missing(cause: impl std::fmt::Display) -> Self {
        let loss = format!("the change may lose data, and the cluster gives no preview ({cause})");
        Self { losses: vec![loss], ..Self::default() }
    }

    /// The losses, details and warnings.
    pub fn lines(&self) -> impl Iterator<Item = &String> {
        self.losses.iter().chain(&self.details).chain(&self.warnings)
    }
}

/// A value as the cluster would store it.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ParsedConfig {
    pub name: String,
    pub value: String,
    /// A duration, size or rate in words, such as `6 minutes`.
    pub meaning: Option<String>,
}

/// A group that is behind.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct UnreadRecords {
    pub group: String,
    /// An upper bound: it counts offsets.
    pub records: i64,
}
