//! The members of user groups, which a Rookery source sends to a mirror that copies its ACLs. Their
//! JSON is a wire format.
//!
//! The request has no body, and travels like one for the admin API on a Kafka listener
//! (`security/tunnel.rs`). `kafka/handlers/member_export.rs` decides who gets a response.

use rookery_raft::image::MetadataImage;
use rookery_raft::record::UserGroups;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub const TARGET: &str = "GET /internal/v1/memberships";
/// The most memberships in a response. Each is a `CopiedEntry` in the mirror's metadata, and they
/// must leave capacity for the ACLs.
const MEMBERSHIPS_MAX: usize = 50_000;
const NAME_BYTES_MAX: usize = 4 << 20;
/// Suffices if JSON escapes every byte of the names.
pub(crate) const RESPONSE_BYTES_MAX: usize = 7 * NAME_BYTES_MAX;

/// The stored members of each group that an ACL names, from one image.
#[derive(Default, Serialize, Deserialize)]
pub struct Members {
    pub users: BTreeMap<String, UserGroups>,
    /// Whether the claims of login tokens make further users members.
    pub has_claims: bool,
}

impl Members {
    /// Collects the members. Takes time in proportion to all ACLs and memberships.
    pub fn read(image: &MetadataImage, has_claims: bool) -> Result<Self, String> {
        let named: BTreeSet<&str> =
            image.acls.iter().filter_map(|acl| acl.principal.strip_prefix(UserGroups::PREFIX)).collect();
        let names_all = named.contains("*");
        let mut users = BTreeMap::new();
        for (user, groups) in image.acls.members() {
            let groups = UserGroups::stored(groups.names().filter(|name| names_all || named.contains(name)));
            if !groups.is_empty() {
                users.insert(user.to_owned(), groups);
            }
            if users.len() > MEMBERSHIPS_MAX {
                break;
            }
        }
        Self { users, has_claims }.checked()
    }

    pub(crate) fn checked(self) -> Result<Self, String> {
        let count: usize = self.users.values().map(|groups| groups.len().max(1)).sum();
        let names = self.users.iter().flat_map(|(user, groups)| groups.names().chain([user.as_str()]));
        if count > MEMBERSHIPS_MAX || names.map(str::len).sum::<usize>() > NAME_BYTES_MAX {
            return Err(format!(
                "a mirror copies at most {MEMBERSHIPS_MAX} memberships, with {NAME_BYTES_MAX} bytes in their names"
            ));
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn members_keep_their_json_and_an_incomplete_list_is_invalid() {
        let sent = json!({ "users": { "alice": ["dev", "ops"] }, "has_claims": true });
        assert_eq!(json!(Members::deserialize(&sent).unwrap()), sent);
        for invalid in [json!({ "has_claims": false }), json!({ "users": { "alice": [""] }, "has_claims": false })] {
            assert!(Members::deserialize(&invalid).is_err(), "{invalid}");
        }
    }
}
