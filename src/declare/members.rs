//! The `groups` of users. They need the HTTP API, because no Kafka request has them.

use crate::Error;
use crate::admin::{Admin, Method};
use crate::change::{Action, Change, Step};
use crate::ownership::{Kind, Mark};
use crate::plan::Planner;
use rookery_api::{MemberPage, segment};
use rookery_client::ClientError;
use rookery_raft::record::UserGroups;
use serde_json::Value;
use std::collections::BTreeMap;

/// The users that have stored groups.
pub async fn read(admin: &mut impl Admin) -> Result<BTreeMap<String, UserGroups>, ClientError> {
    let mut all = BTreeMap::new();
    let mut path = "/admin/v1/memberships".to_owned();
    loop {
        let page = serde_json::from_value::<MemberPage>(admin.http(Method::Get, &path).await?);
        let page = page.map_err(|error| ClientError::Unsayable(format!("unexpected response: {error}")))?;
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
    /// The owner has created a user's groups if that user had none.
    pub async fn members(&mut self, admin: &mut impl Admin) -> Result<(), Error> {
        let declared = &self.declared.members;
        if declared.is_empty() && !self.ownership.has_any(Kind::Member) {
            return Ok(());
        }
        let live = read(admin).await.map_err(Error::cannot("list the groups of users"))?;
        for (name, groups) in &live {
            let mark = Mark::named(Kind::Member, name);
            if self.prunes(mark, declared.contains_key(name)) {
                let step = Step::LeaveGroups(groups.clone());
                self.changes.push(Change::new(Action::Delete, "member", name, step, None).marked(mark));
            }
        }
        for (name, wanted) in declared {
            let present = live.get(name).cloned().unwrap_or_default();
            let joined = UserGroups::stored(wanted.value.names().filter(|group| !present.contains(group)));
            let left = UserGroups::stored(present.names().filter(|group| !wanted.value.contains(group)));
            let action = if present.is_empty() { Action::Create } else { Action::Update };
            let mut push = |verb: &str, groups: &UserGroups, step: fn(UserGroups) -> Step| {
                let mut change = Change::new(action, "member", name, step(groups.clone()), Some(&wanted.place));
                change.details.extend(groups.names().map(|group| format!("{verb} {group}")));
                self.changes.extend((!groups.is_empty()).then(|| change.marked(Mark::named(Kind::Member, name))));
            };
            push("joins", &joined, Step::JoinGroups);
            // A start deletes nothing: an operator may have added the user to a group with a Deny.
            if !self.declared.is_partial {
                push("leaves", &left, Step::LeaveGroups);
            }
        }
        Ok(())
    }
}
