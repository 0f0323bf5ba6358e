//! Fits many user groups, such as those that an OIDC token claims, into a session cookie.
//!
//! nginx refuses a response whose head exceeds 4 KiB, and 200 groups of Entra ID have 7 KiB of
//! names. So the cookie holds a digest of each. A request gets the names back from the ACLs: any
//! other group decides nothing at that time, and is only [marked](UserGroups::UNLISTED).

use aws_lc_rs::digest::{SHA256, digest};
use parking_lot::Mutex;
use rookery_raft::image::{AclsImage, AclsRevision};
use rookery_raft::record::UserGroups;
use std::collections::HashMap;

/// The length of a digest. A user who can name a group at the provider must not be able to find a
/// name with another group's digest.
const DIGEST_BYTES: usize = 10;
/// Up to this size, the cookie holds the names themselves.
const NAMES_BYTES_MAX: usize = 2000;

type Digest = [u8; DIGEST_BYTES];

fn digest_of(name: &str) -> Digest {
    *digest(&SHA256, name.as_bytes()).as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}

/// The groups that a cookie holds by name, and the digests of the others.
pub fn shorten(groups: &UserGroups) -> (UserGroups, Vec<u8>) {
    if groups.names().map(|name| name.len() + r#""","#.len()).sum::<usize>() <= NAMES_BYTES_MAX {
        return (groups.clone(), Vec::new());
    }
    let (marks, names): (Vec<_>, Vec<_>) = groups.names().partition(|name| *name == UserGroups::UNKNOWN);
    (UserGroups::stored(marks), names.into_iter().flat_map(digest_of).collect())
}

/// The groups that the ACLs name, by digest.
#[derive(Default)]
pub struct NamedGroups(Mutex<(AclsRevision, HashMap<Digest, Box<str>>)>);

impl NamedGroups {
    /// Undoes [`shorten`].
    pub fn restore(&self, acls: &AclsImage, named: &UserGroups, digests: &[u8]) -> UserGroups {
        let mut cache = self.0.lock();
        if cache.0 != *acls.revision() {
            let names = acls.of_all_groups().filter_map(|acl| acl.principal.strip_prefix(UserGroups::PREFIX));
            *cache = (acls.revision().clone(), names.map(|name| (digest_of(name), name.into())).collect());
        }
        let name_of = |digest: &Digest| cache.1.get(digest).map_or(UserGroups::UNLISTED, |name| name);
        UserGroups::stored(digests.as_chunks().0.iter().map(name_of).chain(named.names()))
    }
}
