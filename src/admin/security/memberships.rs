//! The stored groups of users, which ACLs name as `Group:NAME`.

use crate::extract::NoQuery;
use crate::pages::PageQuery;
use crate::{Caller, Problem};
use axum::Json;
use axum::extract::rejection::{JsonRejection, PathRejection, QueryRejection};
use axum::extract::{Path, Query};
use rookery_api::{MemberPage, UserMemberships};
use rookery_raft::controller::security_control::{MembershipChange, SecurityCommand, SecurityError, SecurityResponse};
use rookery_raft::controller::{CommandResponse, ControllerCommand};
use rookery_raft::record::UserGroups;
use serde::Deserialize;
use std::time::Duration;
use utoipa::ToSchema;

const TIMEOUT: Duration = Duration::from_secs(15);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// Groups that a user joins or leaves.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UserGroupChanges {
    #[serde(default)]
    add: Vec<String>,
    #[serde(default)]
    remove: Vec<String>,
}

/// List the users that have stored groups
#[utoipa::path(get, path = "/admin/v1/memberships", params(PageQuery), responses((status = 200, body = MemberPage)))]
pub async fn list_memberships(
    caller: Caller,
    query: Result<Query<PageQuery>, QueryRejection>,
) -> Result<Json<MemberPage>, Problem> {
    let Query(query) = query?;
    // Includes a change that another node has just made. Without a quorum, the local list counts.
    caller.controller()?.catch_up(CATCH_UP_TIMEOUT).await;
    let image = caller.image();
    let members = image.acls.members_from(query.after.as_deref().unwrap_or_default());
    let (page, next) = query.cut(members, |(name, _)| (*name).to_owned())?;
    Ok(Json(MemberPage { users: page.into_iter().map(|(name, groups)| member(name, groups)).collect(), next }))
}

/// Add a user to groups, or remove it from groups; it needs no password here
#[utoipa::path(
    post,
    path = "/admin/v1/users/{user}/groups",
    request_body = UserGroupChanges,
    responses((status = 200, body = UserMemberships))
)]
pub async fn alter_user_groups(
    caller: Caller,
    user: Result<Path<String>, PathRejection>,
    _: NoQuery,
    body: Result<Json<UserGroupChanges>, JsonRejection>,
) -> Result<Json<UserMemberships>, Problem> {
    let Path(user) = user?;
    let Json(UserGroupChanges { add, remove }) = body?;
    let user = user.strip_prefix("User:").unwrap_or(&user);
    if user.starts_with(UserGroups::PREFIX) {
        return Err(Problem::bad_request("groups do not nest: only a user can be a member"));
    }
    let add = names(&add)?;
    let remove = names(&remove)?;
    if add.is_empty() && remove.is_empty() {
        return Err(Problem::bad_request("name a group in `add` or `remove`"));
    }
    if remove.iter().any(|name| add.contains(name)) {
        return Err(Problem::bad_request("a group cannot be both added and removed"));
    }
    let change = MembershipChange::new(user, add, remove);
    let command = ControllerCommand::Security(SecurityCommand::AlterMemberships(change));
    command.check_supported(&caller.image()).map_err(|error| Problem::conflict(error.to_string()))?;
    let response = caller.controller()?.command(command, TIMEOUT).await;
    let CommandResponse::Security(SecurityResponse::Groups(result)) =
        response.map_err(|error| Problem::unavailable(error.to_string()))?
    else {
        return Err(Problem::unavailable("unexpected response from the controller"));
    };
    let groups = result.map_err(|error| match error {
        SecurityError::InvalidRequest(why) => Problem::bad_request(why),
        other => Problem::conflict(other.to_string()),
    })?;
    // So that this node decides the caller's next request with the change.
    caller.controller()?.catch_up(CATCH_UP_TIMEOUT).await;
    Ok(Json(member(user, &groups)))
}

/// Validates group names. Strips a `Group:` prefix, which in a name would silently match no ACL.
fn names(given: &[String]) -> Result<Vec<String>, Problem> {
    let names = given.iter().map(|name| name.strip_prefix(UserGroups::PREFIX).unwrap_or(name));
    Ok(UserGroups::new(names).map_err(Problem::bad_request)?.names().map(str::to_owned).collect())
}

fn member(name: &str, groups: &UserGroups) -> UserMemberships {
    UserMemberships { name: name.to_owned(), groups: groups.names().map(str::to_owned).collect() }
}
