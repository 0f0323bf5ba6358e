//! Plans the `groups` of users, which ACLs name as `Group:`. They need the HTTP API, because no
//! Kafka request has them.

use crate::admin::{Admin, Method};
use crate::change::{Action, Change, Step};
use crate::holding::Desired;
use crate::marks::{Kind, Mark};
use crate::plan::Planner;
use crate::{Error, state};
use rookery_api::{MemberPage, segment};
use rookery_client::ClientError;
use rookery_raft::record::UserGroups;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The users that have stored groups.
pub async fn read(admin: &mut impl Admin) -> Result<BTreeMap<String, UserGroups>, ClientError> {
    let mut all = BTreeMap::new();
    let mut path = "/admin/v1/memberships".to_owned();
    loop {
        let page = serde_json::from_value::<MemberPage>(admin.http(Method::Get, &path).await?);
        let page = page.map_err(|error| ClientError::Invalid(format!("unexpected response: {error}")))?;
        all.extend(page.users.into_iter().map(|user| (user.name, UserGroups::stored(user.groups))));
        let Some(next) = page.next else { return Ok(all) };
        path = format!("/admin/v1/memberships?after={}", query_value(&next));
    }
}

fn query_value(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

pub async fn alter(admin: &mut impl Admin, user: &str, change: Value) -> Result<(), ClientError> {
    let path = format!("/admin/v1/users/{}/groups", segment(user));
    admin.http(Method::Post(change), &path).await.map(drop)
}

impl Planner<'_> {
    /// Plans the memberships. Each is a resource of its own, so one that an operator has added
    /// stays.
    pub async fn memberships(&mut self, admin: &mut impl Admin) -> Result<(), Error> {
        let declared = &self.declared.members;
        if declared.is_empty() && !self.reads_held(&[Kind::Member]) {
            return Ok(());
        }
        let live = read(admin).await.map_err(Error::cannot("list the groups of users"))?;
        let mut denied = None;
        for (name, groups) in &live {
            let is_paused = self.declared.paused_users.contains(name);
            let leaving = Vec::from_iter(groups.names().filter(|group| {
                let is_declared = declared.get(name).is_some_and(|desired| desired.value.contains(group));
                let what = || format!("member {name}: group {group}");
                self.prunes(Mark::member(name, group), Desired::new(is_declared, is_paused), what)
            }));
            if !leaving.is_empty() && denied.is_none() {
                let denies = state::acls(admin).await?.into_iter().flatten().filter(|acl| acl.permission == "DENY");
                denied = Some(BTreeSet::from_iter(denies.map(|acl| acl.principal)));
            }
            let is_denied = |group: &str| {
                let principal = format!("{}{group}", UserGroups::PREFIX);
                denied.iter().any(|denied| denied.contains(&principal) || denied.contains(UserGroups::ANY))
            };
            // Leaving a group that has a Deny widens access, so it is a change of its own.
            for lifts_deny in [false, true] {
                let leaving = UserGroups::stored(leaving.iter().filter(|group| is_denied(group) == lifts_deny));
                let change = Change::new(Action::Delete, "member", name, Step::LeaveGroups(leaving.clone()), None);
                self.changes.extend(for_groups(Change { lifts_deny, ..change }, "leaves", &leaving));
            }
        }
        let adds = self.adds();
        for (name, desired) in declared.iter().filter(|_| adds) {
            let is_missing = |group: &&str| !live.get(name).is_some_and(|present| present.contains(group));
            let joined = UserGroups::stored(desired.value.names().filter(is_missing));
            let step = Step::JoinGroups(joined.clone());
            let change = Change::new(Action::Create, "member", name, step, Some(&desired.place));
            self.changes.extend(for_groups(change, "joins", &joined));
        }
        Ok(())
    }
}

/// Adds a change's details, and the hashes that record its ownership. `None` without groups.
fn for_groups(mut change: Change, verb: &str, groups: &UserGroups) -> Option<Change> {
    for group in groups.names() {
        change.details.push(format!("{verb} {group}"));
        let mark = Mark::member(&change.name, group);
        change = change.marked(mark);
    }
    (!groups.is_empty()).then_some(change)
}
