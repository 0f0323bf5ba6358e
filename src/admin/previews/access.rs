//! Previews a change of ACLs, users or memberships: whether the caller locks itself out, and
//! whether another administrator remains.
//!
//! An *administrator* has Alter on the cluster, with which it can grant itself everything else.

use crate::blocking::off_runtime;
use crate::{Caller, Problem};
use rookery_api::{AclBinding, ChangePreview, ProposedAccess, inert};
use rookery_base::principal::Principal;
use rookery_client::acls::{self, Filter};
use rookery_client::unmatchable;
use rookery_raft::delta::MetadataDelta;
use rookery_raft::ids::MetadataOffset;
use rookery_raft::image::{AclsImage, MetadataImage, PatternFilter};
use rookery_raft::record::AclOperation::{Alter, AlterConfigs, Describe, DescribeConfigs};
use rookery_raft::record::{AccessControlEntry, AclOperation, AclPermission, MetadataRecord, ResourceType, UserGroups};
use rookery_security::Security;
use rookery_security::acl::{Action, Authorizer, parse_host};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use uuid::Uuid;

/// The addresses from which another user is tried, and the principals that a sentence names.
const ADDRESSES_MAX: usize = 16;
const NAMED_MAX: usize = 5;

pub async fn preview(caller: &Caller, change: ProposedAccess) -> Result<ChangePreview, Problem> {
    caller.authorize(Action::cluster(Alter))?;
    let security = caller.security()?.clone();
    let authorizer = caller.authorizer().ok().filter(|authorizer| authorizer.is_enforcing()).cloned();
    let principal = caller.identity().principal.clone();
    let address = caller.identity().remote.address.to_canonical();
    let before = caller.image();
    off_runtime(move || {
        let after = changed(&before, &change)?;
        Ok(Comparison { security, authorizer, principal, address, before, after, change }.describe())
    })
    .await?
}

/// The metadata with the change of ACLs and memberships.
fn changed(image: &Arc<MetadataImage>, change: &ProposedAccess) -> Result<MetadataImage, Problem> {
    let mut removed = BTreeSet::new();
    for acl in &change.delete_acls {
        removed.extend(image.acls.find(&entry(acl, Uuid::nil())?).map(|stored| stored.id));
    }
    let mut records = Vec::from_iter(removed.into_iter().map(|id| MetadataRecord::RemoveAccessControlEntry { id }));
    for (acl, number) in BTreeSet::from_iter(&change.create_acls).into_iter().zip(1..) {
        let new = entry(acl, Uuid::from_u128(number))?;
        if image.acls.find(&new).is_none() {
            records.push(MetadataRecord::AccessControlEntry(new));
        }
    }
    let mut members = BTreeMap::<&str, BTreeSet<&str>>::new();
    for (memberships, joins) in [(&change.join_groups, true), (&change.leave_groups, false)] {
        for member in memberships {
            let user = member.name.strip_prefix("User:").unwrap_or(&member.name);
            let groups = members.entry(user).or_insert_with(|| image.acls.groups_of(user).names().collect());
            for name in member.groups.iter().map(|name| name.strip_prefix(UserGroups::PREFIX).unwrap_or(name)) {
                if joins {
                    groups.insert(name);
                } else {
                    groups.remove(name);
                }
            }
        }
    }
    for (user, groups) in members {
        let groups = UserGroups::new(groups).map_err(Problem::bad_request)?;
        records.push(MetadataRecord::Memberships { user: user.to_owned(), groups });
    }
    let mut delta = MetadataDelta::new(image.clone());
    for record in &records {
        delta.replay(MetadataOffset(image.offset.0 + 1), record).map_err(|why| Problem::conflict(why.to_string()))?;
    }
    Ok(delta.apply())
}

fn entry(acl: &AclBinding, id: Uuid) -> Result<AccessControlEntry, Problem> {
    let filter = acls::parse_filter(Filter::exact(acl))?;
    let (Some(resource_type), PatternFilter::Exactly(pattern_type), Some(operation), Some(permission)) =
        (filter.resource_type, filter.pattern, filter.operation, filter.permission)
    else {
        return Err(Problem::bad_request("access: ANY and MATCH are valid only in a filter"));
    };
    let AclBinding { resource_name, principal, host, .. } = acl.clone();
    Ok(AccessControlEntry { id, resource_type, resource_name, pattern_type, principal, host, operation, permission })
}

/// Why some of the ACLs cannot be created. One that is stored can always be repeated.
fn refusals(image: &MetadataImage, created: &[AclBinding]) -> BTreeSet<String> {
    let is_stored = |acl: &AclBinding| entry(acl, Uuid::nil()).is_ok_and(|new| image.acls.find(&new).is_some());
    created.iter().filter(|acl| !is_stored(acl)).filter_map(|acl| unmatchable::check_acl(acl).err()).collect()
}

struct Comparison {
    security: Arc<Security>,
    /// `None` unless ACLs are enforced, so that every user is an administrator.
    authorizer: Option<Arc<Authorizer>>,
    /// The caller.
    principal: Principal,
    address: IpAddr,
    before: Arc<MetadataImage>,
    after: MetadataImage,
    change: ProposedAccess,
}

impl Comparison {
    fn describe(&self) -> ChangePreview {
        let mut preview = ChangePreview::default();
        preview.obstacles.extend(refusals(&self.before, &self.change.create_acls));
        preview.warnings.extend(BTreeSet::from_iter(self.change.create_acls.iter().filter_map(taken_literally)));
        let caller_name = inert(self.principal.as_str());
        let may = |acls: &AclsImage, operation| self.allows(acls, &self.principal, self.address, operation);
        let mut lost = vec![Alter, Describe, AlterConfigs, DescribeConfigs];
        lost.retain(|&operation| may(&self.before.acls, operation) && !may(&self.after.acls, operation));
        let deletes_caller = self.is_deleted(self.principal.name());
        if deletes_caller {
            preview
                .warnings
                .push(format!("you are {caller_name}, so your password stops working and your sessions end"));
        } else if !lost.is_empty() {
            let operations = Vec::from_iter(lost.iter().map(|operation| format!("{operation:?}"))).join(", ");
            preview.warnings.push(format!("you ({caller_name}) lose these rights on the cluster: {operations}"));
        } else if self.restricts_caller() {
            preview.warnings.push(format!("this also applies to you ({caller_name})"));
        }
        if deletes_caller || lost.contains(&Alter) {
            self.describe_successors(&mut preview);
        }
        preview
    }

    /// Adds a loss, unless another administrator remains.
    fn describe_successors(&self, preview: &mut ChangePreview) {
        let acls = &self.after.acls;
        let on_cluster = acls.applying_to(None, ResourceType::Cluster, Action::cluster(Alter).name);
        let grants = Vec::from_iter(on_cluster.into_iter().filter(|acl| acl.permission == AclPermission::Allow));
        let hosts = BTreeSet::from_iter(grants.iter().filter_map(|acl| Some(parse_host(&acl.host)?.network())));
        let addresses = Vec::from_iter([self.address].into_iter().chain(hosts).take(ADDRESSES_MAX));
        let administers = |user: &Principal| addresses.iter().any(|&address| self.allows(acls, user, address, Alter));
        let is_candidate = |name: &str| name != self.principal.name() && !self.is_deleted(name);
        let super_users = self.authorizer.iter().flat_map(|authorizer| authorizer.super_users());
        let named = BTreeSet::from_iter(grants.iter().map(|acl| acl.principal.as_str()).chain(super_users));

        // Evidence: only a password shows that a user can log in. An ACL outlives its user.
        let stored = self.before.scram.iter().map(|credential| credential.user.as_str());
        let created = self.change.create_users.iter().map(String::as_str);
        let named_users = named.iter().filter_map(|name| name.strip_prefix("User:"));
        let members = acls.members().map(|(user, _)| user);
        let configured_users = named_users.chain(members).filter(|name| self.security.sasl.is_fixed_user(name));
        let mut with_password = stored.chain(created).chain(configured_users);
        if let Some(name) = with_password.find(|name| is_candidate(name) && administers(&Principal::user(name))) {
            preview.details.push(format!("User:{} can still administer the cluster", inert(name)));
            return;
        }
        let may_log_in = |name: &&str| match name.strip_prefix(UserGroups::PREFIX) {
            Some(group) => administers(&Principal::user("*").claiming(UserGroups::stored([group]))),
            None => Principal::parse(name).is_some_and(|user| is_candidate(user.name()) && administers(&user)),
        };
        let unproven = Vec::from_iter(named.iter().copied().filter(may_log_in).take(NAMED_MAX).map(inert));
        let exception = match unproven.is_empty() {
            true => String::new(),
            false => format!(", unless one logs in with a certificate or a token as {}", unproven.join(" or ")),
        };
        preview.losses.push(format!("no other user can administer the cluster{exception}"));
        preview.details.push("To get back in, run `rookery user recover` with the cluster secret".to_owned());
    }

    fn allows(&self, acls: &AclsImage, principal: &Principal, address: IpAddr, operation: AclOperation) -> bool {
        let action = Action::cluster(operation);
        self.authorizer.as_ref().is_none_or(|it| it.decide(acls, principal, address, action).is_allowed())
    }

    fn is_deleted(&self, user: &str) -> bool {
        self.change.delete_users.iter().any(|name| name == user)
    }

    /// Whether the change adds a Deny or removes an Allow that names the caller or its groups.
    fn restricts_caller(&self) -> bool {
        let Some(authorizer) = &self.authorizer else { return false };
        let names = authorizer.names(&self.before.acls, &self.principal);
        let denies = self.change.create_acls.iter().filter(|acl| acl.permission.eq_ignore_ascii_case("DENY"));
        let allows = self.change.delete_acls.iter().filter(|acl| acl.permission.eq_ignore_ascii_case("ALLOW"));
        !authorizer.super_users().any(|name| name == self.principal.as_str())
            && denies.chain(allows).any(|acl| names.contains(&acl.principal.as_str()))
    }
}

/// A warning for an id that looks like a list or a pattern. A client may choose such an id.
fn taken_literally(acl: &AclBinding) -> Option<String> {
    let AclBinding { resource_type, resource_name: name, pattern_type, .. } = acl;
    let is_id = ["GROUP", "TRANSACTIONAL_ID"].iter().any(|kind| kind.eq_ignore_ascii_case(resource_type));
    let is_wildcard = name == "*" && pattern_type.eq_ignore_ascii_case("LITERAL");
    (is_id && !is_wildcard && name.contains([',', '*'])).then(|| {
        format!(
            "\"{}\" is taken literally, with its comma or *: for several ids, add a prefix or one ACL each",
            inert(name)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_testing::scenario::Scenario;

    #[test]
    fn an_acl_that_matches_nothing_is_an_obstacle_only_until_it_is_stored() {
        let acl = AclBinding {
            resource_type: "TOPIC".into(),
            resource_name: "a,b".into(),
            pattern_type: "LITERAL".into(),
            principal: "User:erin".into(),
            host: "*".into(),
            operation: "READ".into(),
            permission: "ALLOW".into(),
        };
        let change = ProposedAccess { create_acls: vec![acl], ..Default::default() };
        let scenario = Scenario::with_brokers(1);
        assert_eq!(refusals(&scenario.image, &change.create_acls).len(), 1);
        let Ok(after) = changed(&scenario.image, &change) else { panic!("the ACL can be stored") };
        assert!(refusals(&after, &change.create_acls).is_empty());
    }
}
