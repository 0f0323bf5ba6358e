//! Kafka's rules for ACLs: a super user passes, then any Deny wins, then any Allow.
//!
//! An ACL for `Group:NAME` counts like one for the user, if its token claims that group or the
//! metadata stores the membership. If the token's groups are unknown, every Deny for a group
//! applies to the user.

use super::schemas::{self, SchemasNeed};
use ipnet::{IpNet, Ipv4Net};
use rookery_base::config::{ConfigError, Settings};
use rookery_base::principal::Principal;
use rookery_raft::controller::security_control::CLUSTER_RESOURCE_NAME;
use rookery_raft::image::AclsImage;
use rookery_raft::record::{
    AccessControlEntry, AclOperation, AclPermission, AuthorizerSettings, ConfigResourceType, PatternType, ResourceType,
    UserGroups,
};
use rookery_raft::schemas::SCHEMAS_TOPIC;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

const EVERY_USER: &str = "User:*";

/// An operation on a resource.
#[derive(Clone, Copy, Debug)]
pub struct Action<'a> {
    pub operation: AclOperation,
    pub resource_type: ResourceType,
    pub name: &'a str,
}

impl<'a> Action<'a> {
    pub fn cluster(operation: AclOperation) -> Self {
        Self { operation, resource_type: ResourceType::Cluster, name: CLUSTER_RESOURCE_NAME }
    }

    pub fn topic(operation: AclOperation, name: &'a str) -> Self {
        Self { operation, resource_type: ResourceType::Topic, name }
    }

    pub fn group(operation: AclOperation, name: &'a str) -> Self {
        Self { operation, resource_type: ResourceType::Group, name }
    }

    /// The configs of brokers, loggers, client metrics and unknown types belong to the cluster.
    pub fn configs(operation: AclOperation, kind: Option<ConfigResourceType>, name: &'a str) -> Self {
        match kind {
            Some(ConfigResourceType::Topic) => Self::topic(operation, name),
            Some(ConfigResourceType::Group) => Self::group(operation, name),
            _ => Self::cluster(operation),
        }
    }

    pub fn transactional_id(operation: AclOperation, name: &'a str) -> Self {
        Self { operation, resource_type: ResourceType::TransactionalId, name }
    }
}

/// Whether an action is allowed, and why. It displays as a sentence, which is not escaped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    SuperUser,
    Allowed(Arc<AccessControlEntry>),
    Denied(Arc<AccessControlEntry>),
    /// Denied to a group in which the principal may be.
    MayBeDenied(Arc<AccessControlEntry>),
    /// Allowed by `allow.everyone.if.no.acl.found`.
    NoAclOnResource,
    /// Denied by default.
    NoMatch,
    /// Denied, although Kafka's rules allow it on `_schemas`.
    SchemasGuarded(SchemasNeed),
}

impl Decision {
    pub fn is_allowed(&self) -> bool {
        matches!(self, Self::SuperUser | Self::Allowed(_) | Self::NoAclOnResource)
    }

    /// The ACL that decides.
    pub fn acl(&self) -> Option<&AccessControlEntry> {
        match self {
            Self::Allowed(acl) | Self::Denied(acl) | Self::MayBeDenied(acl) => Some(acl),
            Self::SchemasGuarded(SchemasNeed::EverySubject(acl)) => acl.as_deref(),
            Self::SuperUser | Self::NoAclOnResource | Self::NoMatch | Self::SchemasGuarded(_) => None,
        }
    }

    /// The principal of the ACL that decides, if it is `Group:NAME`.
    pub fn group(&self) -> Option<&str> {
        let principal = self.acl().filter(|_| !matches!(self, Self::MayBeDenied(_))).map(|acl| acl.principal.as_str());
        principal.filter(|principal| principal.starts_with(UserGroups::PREFIX))
    }
}

impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (verb, acl) = match self {
            Self::SuperUser => return f.write_str("the principal is in super.users"),
            Self::NoAclOnResource => {
                return f.write_str("the resource has no ACL, and allow.everyone.if.no.acl.found is true");
            }
            Self::NoMatch => return f.write_str("no ACL allows it"),
            Self::SchemasGuarded(need) => return write!(f, "{need}"),
            Self::MayBeDenied(acl) => {
                let denied = Self::Denied(acl.clone());
                return write!(f, "{denied}, and the login has no groups claim that rules out this membership");
            }
            Self::Allowed(acl) => ("allows", acl),
            Self::Denied(acl) => ("denies", acl),
        };
        let AccessControlEntry { principal, operation, resource_type, resource_name, host, .. } = &**acl;
        let prefix = if acl.pattern_type == PatternType::Prefixed { " prefix" } else { "" };
        write!(
            f,
            "an ACL {verb} {principal} {operation:?} on {resource_type:?}{prefix} {resource_name} from host {host}"
        )
    }
}

/// What a decision depends on, besides the ACLs.
#[derive(PartialEq)]
pub(super) struct Policy {
    pub settings: AuthorizerSettings,
    /// False before `metadata.version` 8, because older nodes would decide differently.
    pub matches_groups: bool,
}

/// All that applies to one client and one resource.
pub(super) struct Rules<'a> {
    pub policy: &'a Policy,
    pub image: &'a AclsImage,
    pub principal: &'a Principal,
    pub address: IpAddr,
    is_schemas_topic: bool,
    pub acls: Vec<&'a Arc<AccessControlEntry>>,
    /// The Deny entries of groups in which the principal may be.
    possible_denies: Vec<&'a Arc<AccessControlEntry>>,
    default: Decision,
}

impl Policy {
    pub fn from_settings(settings: &Settings) -> Result<Self, ConfigError> {
        // Not commas, which the subject of a certificate contains.
        let names = settings.text("super.users").split(';').map(str::trim).filter(|name| !name.is_empty());
        // A list with commas by mistake would otherwise parse as one name.
        let parse = |name: &str| Principal::parse(name).filter(|_| !name.replace(' ', "").contains(",User:"));
        let super_users = names.map(|name| Some(parse(name)?.to_string())).collect::<Option<_>>();
        let super_users = super_users.ok_or_else(|| settings.invalid("super.users", "User:NAME, separated by `;`"))?;
        let name = "allow.everyone.if.no.acl.found";
        let allows_without_acl = match settings.text(name).trim().to_ascii_lowercase().as_str() {
            "true" => true,
            "false" | "" => false,
            _ => return Err(settings.invalid(name, "true or false")),
        };
        Ok(Self { settings: AuthorizerSettings::new(super_users, allows_without_acl), matches_groups: true })
    }

    pub(super) fn is_super_user(&self, principal: &Principal) -> bool {
        principal.is_node() || self.settings.super_users.contains(principal.as_str())
    }

    /// The claimed groups and the stored ones.
    fn groups<'a>(&self, image: &'a AclsImage, principal: &'a Principal) -> Option<[&'a UserGroups; 2]> {
        let groups = [principal.claimed_groups(), image.groups_of(principal.name())];
        (self.matches_groups && !groups.iter().all(|groups| groups.is_empty())).then_some(groups)
    }

    pub fn has_unknown_groups(&self, principal: &Principal) -> bool {
        self.matches_groups && principal.claimed_groups().are_unknown()
    }

    /// Each name under which ACLs apply to the principal.
    pub fn names<'a>(&self, image: &'a AclsImage, principal: &'a Principal) -> Vec<&'a str> {
        let mut names = vec![principal.as_str(), EVERY_USER];
        if let Some(groups) = self.groups(image, principal) {
            let candidates = groups.into_iter().flat_map(UserGroups::principals).chain([UserGroups::ANY]);
            names.extend(BTreeSet::from_iter(candidates.filter(|name| groups.iter().any(|it| it.matches(name)))));
        }
        names
    }

    pub fn rules<'a>(
        &'a self,
        image: &'a AclsImage,
        principal: &'a Principal,
        address: IpAddr,
        resource_type: ResourceType,
        name: &str,
    ) -> Rules<'a> {
        let is_schemas_topic = resource_type == ResourceType::Topic && name == SCHEMAS_TOPIC;
        let rules = |acls, possible_denies, default| Rules {
            policy: self,
            image,
            principal,
            address,
            is_schemas_topic,
            acls,
            possible_denies,
            default,
        };
        if self.is_super_user(principal) {
            return rules(Vec::new(), Vec::new(), Decision::SuperUser);
        }
        let mut acls = image.applying_to(Some(principal.as_str()), resource_type, name);
        acls.extend(image.applying_to(Some(EVERY_USER), resource_type, name));
        let mut possible_denies = Vec::new();
        if let Some(groups) = self.groups(image, principal) {
            for acl in image.applying_to_groups(resource_type, name) {
                if groups.iter().any(|groups| groups.matches(&acl.principal)) {
                    acls.push(acl);
                } else if acl.permission == AclPermission::Deny && self.has_unknown_groups(principal) {
                    possible_denies.extend(host_matches(&acl.host, address).then_some(acl));
                }
            }
        }
        acls.retain(|acl| host_matches(&acl.host, address));
        let is_open = self.settings.allows_without_acl && !image.covers(resource_type, name);
        rules(acls, possible_denies, if is_open { Decision::NoAclOnResource } else { Decision::NoMatch })
    }

    /// Whether the operation is allowed on at least one resource of a type, which need not exist.
    pub fn allows_any(
        &self,
        image: &AclsImage,
        principal: &Principal,
        address: IpAddr,
        operation: AclOperation,
        resource_type: ResourceType,
    ) -> bool {
        let allows =
            |name: &str| self.rules(image, principal, address, resource_type, name).decide(operation).is_allowed();
        // Only a wildcard or a prefix matches a name that ends in NUL.
        let is_effective = |acl: &Arc<AccessControlEntry>| match acl.pattern_type {
            PatternType::Literal => allows(&acl.resource_name),
            PatternType::Prefixed => allows(&format!("{}\0", acl.resource_name)),
        };
        let acls = self.names(image, principal).into_iter().flat_map(|name| image.of_principal(name, resource_type));
        allows("\0") || acls.filter(|acl| grants(acl, operation) && host_matches(&acl.host, address)).any(is_effective)
    }
}

impl Rules<'_> {
    pub fn decide(&self, operation: AclOperation) -> Decision {
        if self.is_schemas_topic { schemas::decide(self, operation) } else { self.decide_as_kafka(operation) }
    }

    pub fn decide_as_kafka(&self, operation: AclOperation) -> Decision {
        if let Some(&acl) = self.acls.iter().find(|acl| forbids(acl, operation)) {
            return Decision::Denied(acl.clone());
        }
        if let Some(&acl) = self.possible_denies.iter().find(|acl| forbids(acl, operation)) {
            return Decision::MayBeDenied(acl.clone());
        }
        match self.acls.iter().find(|acl| grants(acl, operation)) {
            Some(&acl) => Decision::Allowed(acl.clone()),
            None => self.default.clone(),
        }
    }

    /// The [`bit`] of each allowed operation.
    pub fn allowed_operations(&self) -> u16 {
        let operations = (0..16).filter_map(AclOperation::from_id);
        operations.filter(|operation| self.decide(*operation).is_allowed()).map(bit).sum()
    }
}

/// An operation's bit in the authorized operations of a response (KIP-430).
pub(super) fn bit(operation: AclOperation) -> u16 {
    1 << operation.id()
}

pub(super) fn forbids(acl: &AccessControlEntry, operation: AclOperation) -> bool {
    acl.permission == AclPermission::Deny && (acl.operation == operation || acl.operation == AclOperation::All)
}

/// Whether the ACL allows the operation. Unlike a Deny, an Allow implies other operations.
pub(super) fn grants(acl: &AccessControlEntry, operation: AclOperation) -> bool {
    use AclOperation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    let is_implied = matches!(
        (acl.operation, operation),
        (All, _) | (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
    );
    acl.permission == AclPermission::Allow && (acl.operation == operation || is_implied)
}

/// Representative clients (principal and address) for the ACLs of two topics. If any client may
/// read the first topic but not the second, one of these may too. `User:*` stands for the users
/// that the ACLs of these topics do not name. A token can claim any groups.
pub fn distinct_clients(image: &AclsImage, topics: [&str; 2]) -> Vec<(Principal, IpAddr)> {
    // A decision can change only at the first address of a range, or after its last.
    let mut shared = BTreeSet::from([IpAddr::from([0u8; 4]), IpAddr::from([0u8; 16])]);
    let mut by_principal = BTreeMap::from([(EVERY_USER, BTreeSet::new())]);
    let mut acls: Vec<_> =
        topics.into_iter().flat_map(|topic| image.applying_to(None, ResourceType::Topic, topic)).collect();
    if topics.contains(&SCHEMAS_TOPIC) {
        acls.extend(image.iter().filter(|acl| schemas::hides_subjects(acl)));
    }
    let denied_groups = |acls: &[&Arc<AccessControlEntry>]| {
        let denies = acls.iter().filter(|acl| acl.permission == AclPermission::Deny);
        UserGroups::stored(denies.filter_map(|acl| acl.principal.strip_prefix(UserGroups::PREFIX)))
    };
    // A client may also claim the groups that only the second topic denies.
    let denied_first = denied_groups(&image.applying_to_groups(ResourceType::Topic, topics[0]));
    let denied_second = UserGroups::stored(denied_groups(&acls).names().filter(|name| !denied_first.contains(name)));
    for acl in acls {
        let name: &str = &acl.principal;
        let own = by_principal.entry(name).or_default();
        let addresses = if name == EVERY_USER || name.starts_with(UserGroups::PREFIX) { &mut shared } else { own };
        if let Some(range) = parse_host(&acl.host) {
            let after = match range.broadcast() {
                IpAddr::V4(last) => IpAddr::V4(last.to_bits().saturating_add(1).into()),
                IpAddr::V6(last) => IpAddr::V6(last.to_bits().saturating_add(1).into()),
            };
            addresses.extend([range.network(), after]);
        }
    }
    let mut clients = Vec::new();
    for (name, own) in by_principal {
        let group = name.strip_prefix(UserGroups::PREFIX);
        let Some(user) = Principal::parse(if group.is_some() { EVERY_USER } else { name }) else { continue };
        let also_denied = || UserGroups::stored(denied_second.names().chain(group));
        for groups in std::iter::once(UserGroups::stored(group)).chain((!denied_second.is_empty()).then(also_denied)) {
            let principal = user.clone().claiming(groups);
            clients.extend(own.union(&shared).map(|address| (principal.clone(), *address)));
        }
    }
    clients
}

pub(super) fn host_matches(host: &str, address: IpAddr) -> bool {
    host == "*" || parse_host(host).is_some_and(|range| range.contains(&address.to_canonical()))
}

/// Parses an address or a CIDR range (KIP-1276). IPv4-mapped IPv6 addresses become IPv4.
pub fn parse_host(host: &str) -> Option<IpNet> {
    let range = host.parse::<IpNet>().ok().or_else(|| host.parse::<IpAddr>().ok().map(IpNet::from))?;
    match (range.addr().to_canonical(), range.prefix_len().checked_sub(96)) {
        (IpAddr::V4(address), Some(length)) => Ipv4Net::new(address, length).ok().map(IpNet::V4),
        _ => Some(range),
    }
}
