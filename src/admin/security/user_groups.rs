//! `/admin/v1/user-groups`: the groups of users that a stored membership or an ACL names.

use crate::blocking::off_runtime;
use crate::pages::{Listing, SortKey, SummaryQuery};
use crate::{Caller, Problem};
use axum::Json;
use rookery_raft::image::AclsImage;
use rookery_raft::record::UserGroups;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use utoipa::{IntoParams, ToSchema};

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct UserGroupOrder {
    /// `name` (default), `members` or `acls`.
    #[param(value_type = Option<String>)]
    sort: UserGroupSort,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum UserGroupSort {
    #[default]
    Name,
    Members,
    Acls,
}

/// A page of the groups of users.
#[derive(Serialize, ToSchema)]
pub struct UserGroupPage {
    groups: Vec<UserGroupSummary>,
    /// The number of matching groups on all pages.
    total: usize,
}

/// A group of users.
#[derive(Serialize, ToSchema)]
struct UserGroupSummary {
    /// Without `Group:`.
    name: String,
    /// The stored members. Users whose tokens claim the group are not known.
    members: usize,
    /// The ACLs that name the group.
    acls: usize,
}

/// List the groups of users that have stored members or ACLs
#[utoipa::path(
    get,
    path = "/admin/v1/user-groups",
    params(SummaryQuery, UserGroupOrder),
    responses((status = 200, body = UserGroupPage))
)]
pub async fn list_user_groups(
    caller: Caller,
    listing: Listing<UserGroupOrder>,
) -> Result<Json<UserGroupPage>, Problem> {
    // Includes a change that another node has just made. Without a quorum, the local list counts.
    caller.controller()?.catch_up(CATCH_UP_TIMEOUT).await;
    let image = caller.image();
    off_runtime(move || Json(page(&image.acls, &listing.query, listing.filter.sort))).await
}

fn page(image: &AclsImage, query: &SummaryQuery, sort: UserGroupSort) -> UserGroupPage {
    // The members and the ACLs of each group.
    let mut counts = BTreeMap::<&str, [usize; 2]>::new();
    for name in image.members().flat_map(|(_, groups)| groups.names()) {
        counts.entry(name).or_default()[0] += 1;
    }
    for name in image.of_all_groups().filter_map(|acl| acl.principal.strip_prefix(UserGroups::PREFIX)) {
        counts.entry(name).or_default()[1] += 1;
    }
    // `Group:*` is a wildcard, and not a group.
    let found = counts.into_iter().filter(|(name, _)| *name != "*" && query.matches(name));
    let found = found.map(|(name, [members, acls])| UserGroupSummary { name: name.to_owned(), members, acls });
    let rows = Vec::from_iter(found);
    let total = rows.len();
    UserGroupPage { groups: query.page(rows, |row| Some(sort.key(row))), total }
}

impl UserGroupSort {
    fn key(self, group: &UserGroupSummary) -> SortKey<'_> {
        match self {
            Self::Name => SortKey::Text(&group.name),
            Self::Members => SortKey::Number(group.members as i64),
            Self::Acls => SortKey::Number(group.acls as i64),
        }
    }
}
