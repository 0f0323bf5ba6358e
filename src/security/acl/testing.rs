//! Authorizers and ACLs for tests.

use super::{Access, Authorizer};
use rookery_base::config::Settings;
use rookery_base::principal::Principal;
use rookery_raft::image::AclsImage;
use rookery_raft::record::{AccessControlEntry, AclOperation, AclPermission, PatternType, ResourceType};
use std::sync::Arc;
use uuid::Uuid;

pub fn authorizer(settings: &[(&str, &str)]) -> Arc<Authorizer> {
    let settings = Settings::of(&[&[("authorizer.class.name", "standard")], settings].concat());
    Authorizer::new(&settings, Default::default()).unwrap().unwrap()
}

/// A client at 10.0.0.1.
pub fn client(authorizer: &Arc<Authorizer>, user: &str) -> Access {
    Access::new(authorizer.clone(), Principal::user(user), [10, 0, 0, 1].into(), "TEST".into())
}

/// An ACL on a topic, for every host. `NAME..` is a prefix.
pub fn allow(user: &str, operation: AclOperation, topic: &str) -> AccessControlEntry {
    AccessControlEntry {
        id: Uuid::nil(),
        resource_type: ResourceType::Topic,
        resource_name: topic.trim_end_matches("..").to_owned(),
        pattern_type: if topic.ends_with("..") { PatternType::Prefixed } else { PatternType::Literal },
        principal: format!("User:{user}"),
        host: "*".to_owned(),
        operation,
        permission: AclPermission::Allow,
    }
}

pub fn deny(user: &str, operation: AclOperation, topic: &str) -> AccessControlEntry {
    AccessControlEntry { permission: AclPermission::Deny, ..allow(user, operation, topic) }
}

pub fn acls(entries: impl IntoIterator<Item = AccessControlEntry>) -> AclsImage {
    entries.into_iter().zip(1..).map(|(acl, id)| AccessControlEntry { id: Uuid::from_u128(id), ..acl }).collect()
}
