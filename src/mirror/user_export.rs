//! The pages in which a Rookery source sends its users to a mirror. Their JSON is a wire format.
//!
//! A request travels like one for the admin API on a Kafka listener (`security/tunnel.rs`), where
//! an older Rookery responds with 404. `kafka/handlers/user_export.rs` decides who gets a page.

use rookery_api::UserCredentials;
use rookery_raft::controller::security_control::ScramUser;
use rookery_raft::image::MetadataImage;
use serde::{Deserialize, Serialize};
use siphasher::sip128::{Hasher128, SipHasher13};
use std::hash::Hash;

pub const TARGET: &str = "POST /internal/v1/users";
pub(crate) const PAGE_USERS_MAX: usize = 250;
/// Suffices for the longest names and salts.
pub(crate) const PAGE_BYTES_MAX: usize = 8 << 20;

#[derive(Default, Serialize, Deserialize)]
pub struct ExportRequest {
    /// The last name of the previous page.
    pub after: Option<String>,
    /// The digest of an earlier first page.
    pub known_digest: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Export {
    /// The users still have the known digest. So an idle mirror gets no secret and causes no audit
    /// entry.
    Unchanged,
    Page(UserPage),
}

/// Every user whose name is above the request's `after`, and at most the last name in `users`. The
/// last page has no upper bound.
#[derive(Serialize, Deserialize)]
pub struct UserPage {
    /// Sorted by name.
    pub users: Vec<UserCredentials>,
    pub is_last: bool,
    /// A digest of all credentials, on the first page only. It is as secret as they are.
    pub digest: Option<String>,
}

/// Builds the requested page. Takes time in proportion to all credentials.
pub fn read(image: &MetadataImage, request: &ExportRequest) -> Export {
    let digest = request.after.is_none().then(|| digest(image));
    if digest.is_some() && digest == request.known_digest {
        return Export::Unchanged;
    }
    let mut previous = request.after.as_deref();
    let mut users = Vec::new();
    for name in image.scram.iter().map(|credential| credential.user.as_str()) {
        if Some(name) <= previous {
            continue;
        }
        if users.len() == PAGE_USERS_MAX {
            return Export::Page(UserPage { users, is_last: false, digest });
        }
        users.push(UserCredentials::encode(&ScramUser::stored(image, name)));
        previous = Some(name);
    }
    Export::Page(UserPage { users, is_last: true, digest })
}

fn digest(image: &MetadataImage) -> String {
    let mut hasher = SipHasher13::new();
    for stored in image.scram.iter() {
        (&stored.user, &stored.salt, &stored.stored_key, &stored.server_key, stored.iterations).hash(&mut hasher);
    }
    format!("{:032x}", hasher.finish128().as_u128())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn requests_and_pages_keep_their_json() {
        let keys = json!({ "salt": "cw==", "stored_key": "YQ==", "server_key": "Yg==", "iterations": 4096 });
        let user = json!({ "name": "alice", "scram_sha_256": keys, "scram_sha_512": null, "is_pair": false });
        for export in [json!("unchanged"), json!({ "page": { "users": [user], "is_last": true, "digest": "d" } })] {
            assert_eq!(json!(Export::deserialize(&export).unwrap()), export);
        }
        assert_eq!(json!(ExportRequest::default()), json!({ "after": null, "known_digest": null }));
    }
}
