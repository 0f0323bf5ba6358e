//! One change of a plan: what is sent, and how it is shown.
//!
//! A *mark* is the hash by which the cluster records that a set of files owns a resource.

use crate::marks::{ConfigKey, Mark};
use crate::{Place, Problem};
use rookery_api::{AclBinding, SchemaBody};
use rookery_client::queue_setup::Configs;
use rookery_client::quotas::Entity;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::AlterUserScramCredentialsRequest;
use rookery_protocol::messages::create_topics::CreatableTopic;
use rookery_raft::record::{ConfigResource, ConfigResourceType, UserGroups};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use uuid::Uuid;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Create,
    Update,
    Delete,
}

#[derive(Serialize)]
pub struct Change {
    pub action: Action,
    /// `topic`, `queue`, `group`, `cluster`, `user`, `member`, `acl`, `quota` or `subject`.
    pub kind: &'static str,
    pub name: String,
    pub details: Vec<String>,
    /// What it deletes, in the words of the cluster's preview.
    pub losses: Vec<String>,
    /// Whether it deletes a Deny, or takes a user out of the reach of one.
    pub lifts_deny: bool,
    /// Whether it deletes a topic that has deletion protection.
    #[serde(skip)]
    pub(crate) is_protected: bool,
    #[serde(skip)]
    pub(crate) step: Step,
    /// `None` for what is no longer declared.
    #[serde(skip)]
    pub(crate) place: Option<Place>,
    /// The marks of what it creates.
    #[serde(skip)]
    pub(crate) claims: Vec<Mark>,
    /// The marks of what it deletes.
    #[serde(skip)]
    pub(crate) releases: Vec<Mark>,
    /// The marks and names of the values that it replaces.
    #[serde(skip)]
    pub(crate) overwrites: Vec<(Mark, &'static str)>,
}

/// The kind and the name of a resource. A queue is a `group`.
pub(crate) type Key = (&'static str, String);
/// Why a resource cannot become what the files declare.
pub(crate) type Refusal = (Key, Problem);

pub(crate) enum Step {
    /// `None` removes a config.
    Configure(ConfigResource, BTreeMap<SmolStr, Option<SmolStr>>),
    CreateTopic(CreatableTopic),
    Grow(i32),
    DeleteTopic(Uuid),
    SetUpQueue {
        topic: String,
        configs: Configs,
    },
    DeleteQueue {
        /// In the HTTP API.
        path: String,
        /// False if an interrupted deletion has left only the configs.
        has_group: bool,
    },
    /// A deletion has one request for each mechanism.
    Credentials(Vec<AlterUserScramCredentialsRequest>),
    JoinGroups(UserGroups),
    LeaveGroups(UserGroups),
    CreateAcl(AclBinding),
    DeleteAcl(AclBinding),
    SetQuota(Entity, BTreeMap<String, Option<f64>>),
    Register {
        compatibility: Option<&'static str>,
        schema: Option<Box<SchemaBody>>,
    },
    ResetCompatibility,
    DeleteSubject,
}

/// The order of changes. All changes of a phase have the same kind of step.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// First, because it may change the defaults and rules for the rest.
    Cluster,
    /// Deny ACLs come early, so that no intermediate state allows more than the old or the new one.
    AddDeny,
    /// Before a user can log in, and before an Allow that the Deny of its group limits.
    Members,
    AddAllow,
    Quotas,
    Users,
    NewTopics,
    Growth,
    /// Before the configs that turn validation on.
    Schemas,
    Configs,
    /// A shorter default retention waits until topics have their own.
    LossyCluster,
    Queues,
    /// After the topics, because an export may have topics that are older than its rules.
    NewRules,
    OldQueues,
    OldSubjects,
    OldTopics,
    /// Last, because the caller may need them for the other changes.
    OldUsers,
    RemoveAllow,
    OldMembers,
    RemoveDeny,
}

impl Change {
    pub(crate) fn new(action: Action, kind: &'static str, name: &str, step: Step, place: Option<&Place>) -> Self {
        Self {
            action,
            kind,
            name: name.to_owned(),
            details: Vec::new(),
            losses: Vec::new(),
            lifts_deny: false,
            is_protected: false,
            step,
            place: place.cloned(),
            claims: Vec::new(),
            releases: Vec::new(),
            overwrites: Vec::new(),
        }
    }

    /// Adds the mark of a resource that the change creates or deletes as a whole.
    pub(crate) fn marked(mut self, mark: Mark) -> Self {
        match self.action {
            Action::Create => self.claims.push(mark),
            Action::Update => {}
            Action::Delete => self.releases.push(mark),
        }
        self
    }

    /// Moves the selected configs, which this change sets, into a change of their own. `base` is
    /// the mark from which their claims derive.
    pub(crate) fn take_configs(&mut self, base: Mark, is_taken: impl Fn(&str) -> bool) -> Self {
        let mut taken = BTreeMap::new();
        let mut details = Vec::new();
        let mut resource = ConfigResource::cluster();
        if let Step::Configure(own, values) = &mut self.step {
            resource = own.clone();
            for ((name, value), detail) in std::mem::take(values).into_iter().zip(std::mem::take(&mut self.details)) {
                let (values, details) =
                    if is_taken(&name) { (&mut taken, &mut details) } else { (&mut *values, &mut self.details) };
                values.insert(name, value);
                details.push(detail);
            }
        }
        let marks = Vec::from_iter(taken.keys().map(|name| base.config(ConfigKey::of(name))));
        let claims = self.claims.extract_if(.., |mark| marks.contains(mark)).collect();
        let step = Step::Configure(resource, taken);
        Self { details, claims, ..Self::new(self.action, self.kind, &self.name, step, self.place.as_ref()) }
    }

    pub(crate) fn phase(&self) -> Phase {
        match &self.step {
            Step::Configure(resource, _) if resource.kind != ConfigResourceType::Broker => Phase::Configs,
            Step::Configure(..) if self.action == Action::Create => Phase::NewRules,
            Step::Configure(..) if self.losses.is_empty() => Phase::Cluster,
            Step::Configure(..) => Phase::LossyCluster,
            Step::CreateTopic(_) => Phase::NewTopics,
            Step::Grow(_) => Phase::Growth,
            Step::DeleteTopic(_) => Phase::OldTopics,
            Step::SetUpQueue { .. } => Phase::Queues,
            Step::DeleteQueue { .. } => Phase::OldQueues,
            Step::Credentials(_) if self.action == Action::Delete => Phase::OldUsers,
            Step::Credentials(_) => Phase::Users,
            Step::JoinGroups(_) => Phase::Members,
            Step::LeaveGroups(_) => Phase::OldMembers,
            Step::CreateAcl(acl) if acl.permission == "DENY" => Phase::AddDeny,
            Step::CreateAcl(_) => Phase::AddAllow,
            Step::DeleteAcl(acl) if acl.permission == "DENY" => Phase::RemoveDeny,
            Step::DeleteAcl(_) => Phase::RemoveAllow,
            Step::SetQuota(..) => Phase::Quotas,
            Step::Register { .. } => Phase::Schemas,
            Step::ResetCompatibility | Step::DeleteSubject => Phase::OldSubjects,
        }
    }

    /// Such as `topic orders`.
    pub fn title(&self) -> String {
        format!("{} {}", self.kind, self.name).trim_end().to_owned()
    }

    pub(crate) fn key(&self) -> Key {
        (if self.kind == "queue" { "group" } else { self.kind }, self.name.clone())
    }

    pub(crate) fn refusal(&self, cause: impl fmt::Display) -> Refusal {
        (self.key(), self.problem(cause))
    }

    pub(crate) fn problem(&self, cause: impl fmt::Display) -> Problem {
        let text = format!("{}: {cause}", self.title());
        self.place.as_ref().map_or_else(|| Problem(text.clone()), |place| place.problem(&text))
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = match self.action {
            Action::Create => '+',
            Action::Update => '~',
            Action::Delete => '-',
        };
        let colon = if self.details.is_empty() { "" } else { ": " };
        write!(f, "{sign} {}{colon}{}", self.title(), self.details.join(", "))
    }
}

pub fn resource_kind(resource: &ConfigResource) -> &'static str {
    match resource.kind {
        ConfigResourceType::Topic => "topic",
        ConfigResourceType::Group => "group",
        _ if resource.name.is_empty() => "cluster",
        _ => "broker",
    }
}

pub fn resource_name(resource: &ConfigResource) -> String {
    format!("{} {}", resource_kind(resource), resource.name).trim_end().to_owned()
}

/// Such as `allow User:alice read on topic orders`.
pub fn acl_name(acl: &AclBinding) -> String {
    let [permission, operation, kind] = [&acl.permission, &acl.operation, &acl.resource_type].map(|s| s.to_lowercase());
    let pattern = if acl.pattern_type == "PREFIXED" { " prefix" } else { "" };
    let host = if acl.host == "*" { String::new() } else { format!(" from {}", acl.host) };
    format!("{permission} {} {operation} on {kind}{pattern} {}{host}", acl.principal, acl.resource_name)
}

pub fn entity_name(entity: &Entity) -> String {
    let parts = entity.iter().rev().map(|(kind, name)| match name {
        Some(name) => format!("{kind} {name}"),
        None => format!("default {kind}"),
    });
    parts.collect::<Vec<_>>().join(" and ")
}
