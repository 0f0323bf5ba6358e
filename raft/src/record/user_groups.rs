//! The groups of one user, which ACLs name as `Group:NAME` (`metadata.version` 8).
//!
//! # Invariants
//!
//! 1. The groups are sorted and distinct.
//! 2. [`UserGroups::new`] and deserialization check the limits, so they hold for all that a token,
//!    a client or a peer sends. An excess is an error: a dropped group could be one with a Deny.
//! 3. Two reserved names mark a set as incomplete. They are stored and sent like any other name, so
//!    no copy of a set loses the mark. A token that claims one gains no right.

use super::{Decoder, Encoder, RecordError};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeSet;
use std::sync::Arc;

const GROUPS_MAX: usize = 1000;
const NAME_BYTES_MAX: usize = 512;
/// The total length of one user's group names.
const TOTAL_BYTES_MAX: usize = 16 << 10;

/// A set of groups, which is cheap to clone. It serializes as a list of names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserGroups(Option<Arc<[Box<str>]>>);

impl UserGroups {
    /// Begins the principal of a group.
    pub const PREFIX: &'static str = "Group:";
    /// The principal that matches the members of any group.
    pub const ANY: &'static str = "Group:*";
    pub const NONE: Self = Self(None);
    /// The user may be in any further group, so the Deny of every group applies.
    pub const UNKNOWN: &'static str = "(unknown)";
    /// The user is in further groups, none of which an ACL names at present.
    pub const UNLISTED: &'static str = "(others)";

    /// Validates group names, which have no `Group:` prefix. An error quotes none of them.
    pub fn new<S: AsRef<str>>(names: impl IntoIterator<Item = S>) -> Result<Self, String> {
        let mut principals = BTreeSet::new();
        let mut bytes = 0;
        for name in names {
            let name = name.as_ref();
            if name.is_empty() || name.len() > NAME_BYTES_MAX || name == "*" || name.contains(char::is_control) {
                return Err(format!(
                    "a group's name must have 1 to {NAME_BYTES_MAX} bytes and no control character, and cannot be `*`"
                ));
            }
            if principals.insert(principal(name)) {
                bytes += name.len();
            }
            if principals.len() > GROUPS_MAX || bytes > TOTAL_BYTES_MAX {
                return Err(format!(
                    "a user can have at most {GROUPS_MAX} groups, with {TOTAL_BYTES_MAX} bytes in their names"
                ));
            }
        }
        Ok(Self::of(principals))
    }

    /// Like [`Self::new`] without its checks, for names from the metadata.
    pub fn stored<S: AsRef<str>>(names: impl IntoIterator<Item = S>) -> Self {
        Self::of(names.into_iter().map(|name| principal(name.as_ref())).collect())
    }

    fn of(principals: BTreeSet<Box<str>>) -> Self {
        Self((!principals.is_empty()).then(|| principals.into_iter().collect()))
    }

    fn as_slice(&self) -> &[Box<str>] {
        self.0.as_deref().unwrap_or_default()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub fn len(&self) -> usize {
        self.as_slice().len()
    }

    /// Each as `Group:NAME`.
    pub fn principals(&self) -> impl Iterator<Item = &str> {
        self.as_slice().iter().map(|principal| &**principal)
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.principals().map(|principal| &principal[Self::PREFIX.len()..])
    }

    pub fn contains(&self, name: &str) -> bool {
        self.as_slice().binary_search_by(|principal| principal[Self::PREFIX.len()..].cmp(name)).is_ok()
    }

    pub fn are_unknown(&self) -> bool {
        self.contains(Self::UNKNOWN)
    }

    /// The groups to store beyond one request. [`Self::UNLISTED`] becomes [`Self::UNKNOWN`],
    /// because a later ACL may name an unlisted group.
    pub fn lasting(&self) -> Self {
        Self::stored(self.names().map(|name| if name == Self::UNLISTED { Self::UNKNOWN } else { name }))
    }

    /// Whether an ACL with this principal applies to a member of these groups.
    pub fn matches(&self, principal: &str) -> bool {
        let Some(name) = principal.strip_prefix(Self::PREFIX) else { return false };
        match name {
            "*" => self.len() > usize::from(self.are_unknown()),
            Self::UNKNOWN | Self::UNLISTED => false,
            _ => self.contains(name),
        }
    }

    pub(crate) fn encode(&self, out: &mut Encoder) {
        out.count(self.len());
        self.names().for_each(|name| out.string(name));
    }

    pub(crate) fn decode(input: &mut Decoder<'_>) -> Result<Self, RecordError> {
        Ok(Self::stored(input.list(|input| input.string())?))
    }
}

fn principal(name: &str) -> Box<str> {
    [UserGroups::PREFIX, name].concat().into()
}

impl Serialize for UserGroups {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.names())
    }
}

impl<'de> Deserialize<'de> for UserGroups {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Names;
        impl<'de> serde::de::Visitor<'de> for Names {
            type Value = UserGroups;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a list of group names")
            }

            /// Stops at the first name that exceeds a limit.
            fn visit_seq<A: serde::de::SeqAccess<'de>>(self, mut list: A) -> Result<UserGroups, A::Error> {
                let mut failure = None;
                let next = || list.next_element::<String>().map_err(|error| failure = Some(error)).ok().flatten();
                let groups = UserGroups::new(std::iter::from_fn(next));
                failure.map_or_else(|| groups.map_err(A::Error::custom), Err)
            }
        }
        deserializer.deserialize_seq(Names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_name_or_the_wildcard_matches() {
        let groups = UserGroups::new(["ops", "dev", "ops"]).unwrap();
        assert!(groups.principals().eq(["Group:dev", "Group:ops"]));
        let principals = ["Group:ops", "Group:*", "Group:op", "Group:OPS", "User:ops", "ops", "Group:"];
        assert_eq!(principals.map(|it| groups.matches(it)), [true, true, false, false, false, false, false]);
        assert!(!UserGroups::default().matches(UserGroups::ANY));
    }

    #[test]
    fn the_marks_of_an_incomplete_set_match_no_acl() {
        let matches =
            |groups: &UserGroups| ["Group:*", "Group:(unknown)", "Group:(others)"].map(|it| groups.matches(it));
        assert_eq!(matches(&UserGroups::stored([UserGroups::UNKNOWN])), [false; 3]);
        let unlisted = UserGroups::stored([UserGroups::UNLISTED]);
        assert_eq!(matches(&unlisted), [true, false, false]);
        assert!(!unlisted.are_unknown() && unlisted.lasting().are_unknown());
    }

    #[test]
    fn a_message_beyond_a_limit_is_refused() {
        let received = |names: &[String]| rmp_serde::from_slice::<UserGroups>(&rmp_serde::to_vec(names).unwrap());
        let numbered = |count: usize, width: usize| Vec::from_iter((0..count).map(|n| format!("{n:0width$}")));
        for valid in [numbered(0, 1), numbered(GROUPS_MAX, 3), numbered(32, NAME_BYTES_MAX)] {
            assert_eq!(rmp_serde::to_vec(&received(&valid).unwrap()).unwrap(), rmp_serde::to_vec(&valid).unwrap());
        }
        let excessive = [numbered(GROUPS_MAX + 1, 4), numbered(33, NAME_BYTES_MAX), numbered(1, NAME_BYTES_MAX + 1)];
        for invalid in excessive.into_iter().chain(["", "*", "a\nb"].map(|name| vec![name.to_owned()])) {
            assert!(received(&invalid).is_err());
        }
        assert!(rmp_serde::from_slice::<UserGroups>(&rmp_serde::to_vec(&("a", 1)).unwrap()).is_err());
    }
}
