//! Keeps a wide grant on `_schemas` from allowing what the schema registry's routes deny.
//!
//! The topic holds the schemas of all subjects. A *wide* grant covers it without naming it: `*`, a
//! prefix, or `allow.everyone.if.no.acl.found`.
//!
//! | a wide grant of | also needs |
//! |---|---|
//! | Read | Describe on every topic, which opens every subject |
//! | Create, Write, Delete, Alter, AlterConfigs | Alter on the cluster, like the registry's global mode |
//!
//! The rule depends on the ACLs and not on the existing subjects, so that a registration never
//! changes a decision. Describe stays open, so that a mirror sees the topic that it cannot copy.

use super::policy::{Action, Decision, Rules, forbids, grants, host_matches};
use rookery_raft::record::AclOperation::{self, Alter, AlterConfigs, Create, Delete, Describe, Read, Write};
use rookery_raft::record::{AccessControlEntry, PatternType, ResourceType};
use rookery_raft::schemas::SCHEMAS_TOPIC;
use std::fmt;
use std::sync::Arc;

/// What a principal with a wide grant lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemasNeed {
    /// With a Deny that hides a subject, if there is one.
    EverySubject(Option<Arc<AccessControlEntry>>),
    ClusterAlter,
}

impl fmt::Display for SchemasNeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEMAS_TOPIC} holds all schemas, so this needs a literal ACL on it, or ")?;
        match self {
            Self::EverySubject(None) => f.write_str("Describe on Topic *"),
            Self::EverySubject(Some(acl)) => write!(f, "Describe on every topic; {}", Decision::Denied(acl.clone())),
            Self::ClusterAlter => f.write_str("Alter on the cluster"),
        }
    }
}

/// Decides an operation on `_schemas`, from the `rules` of that topic.
pub(super) fn decide(rules: &Rules<'_>, operation: AclOperation) -> Decision {
    let decision = rules.decide_as_kafka(operation);
    if !matches!(decision, Decision::Allowed(_) | Decision::NoAclOnResource) {
        return decision;
    }
    let is_literal =
        |acl: &AccessControlEntry| acl.pattern_type == PatternType::Literal && acl.resource_name == SCHEMAS_TOPIC;
    if let Some(&acl) = rules.acls.iter().find(|acl| is_literal(acl) && grants(acl, operation)) {
        return Decision::Allowed(acl.clone());
    }
    let need = match operation {
        Read => need_to_read(rules),
        Create | Write | Delete | Alter | AlterConfigs => {
            (!decide_other(rules, Action::cluster(Alter)).is_allowed()).then_some(SchemasNeed::ClusterAlter)
        }
        _ => None,
    };
    need.map_or(decision, Decision::SchemasGuarded)
}

fn need_to_read(rules: &Rules<'_>) -> Option<SchemasNeed> {
    // Only a wildcard matches this name.
    let covers_every_topic = match decide_other(rules, Action::topic(Describe, "")) {
        Decision::NoAclOnResource => rules.image.iter().all(|acl| acl.resource_type != ResourceType::Topic),
        decision => decision.is_allowed(),
    };
    let denial = subject_denial(rules);
    (!covers_every_topic || denial.is_some()).then_some(SchemasNeed::EverySubject(denial))
}

/// A Deny that hides a subject from the client.
fn subject_denial(rules: &Rules<'_>) -> Option<Arc<AccessControlEntry>> {
    let principals = rules.policy.names(rules.image, rules.principal);
    let own = principals.into_iter().flat_map(|name| rules.image.of_principal(name, ResourceType::Topic));
    let possible = rules.policy.has_unknown_groups(rules.principal).then(|| rules.image.of_groups(ResourceType::Topic));
    let mut acls = own.chain(possible.into_iter().flatten());
    acls.find(|acl| hides_subjects(acl) && host_matches(&acl.host, rules.address)).cloned()
}

pub(super) fn hides_subjects(acl: &AccessControlEntry) -> bool {
    acl.resource_type == ResourceType::Topic && forbids(acl, Describe)
}

/// The decision for the same client on another resource.
fn decide_other(rules: &Rules<'_>, action: Action<'_>) -> Decision {
    let other = rules.policy.rules(rules.image, rules.principal, rules.address, action.resource_type, action.name);
    other.decide_as_kafka(action.operation)
}

#[cfg(test)]
mod tests {
    use super::super::testing::{acls, allow, authorizer, client, deny};
    use super::super::{Authorizer, distinct_clients};
    use super::*;
    use rookery_base::principal::Principal;
    use rookery_raft::record::AclOperation::{All, DescribeConfigs};

    const GUARDED: [AclOperation; 6] = [Read, Create, Write, Delete, Alter, AlterConfigs];
    const OPEN: [(&str, &str); 1] = [("allow.everyone.if.no.acl.found", "true")];

    /// Alice's guarded operations.
    fn allowed(authorizer: &Arc<Authorizer>, entries: &[AccessControlEntry]) -> Vec<AclOperation> {
        let image = acls(entries.iter().cloned());
        let alice = client(authorizer, "alice");
        let may = |operation: &AclOperation| alice.allows(&image, Action::topic(*operation, SCHEMAS_TOPIC), "test");
        GUARDED.into_iter().filter(may).collect()
    }

    fn on_cluster(user: &str) -> AccessControlEntry {
        AccessControlEntry { resource_type: ResourceType::Cluster, ..allow(user, Alter, Action::cluster(Alter).name) }
    }

    #[test]
    fn a_wide_read_needs_every_subject() {
        let wide = || allow("alice", Read, "*");
        let denied_from = |host: &str| AccessControlEntry { host: host.to_owned(), ..deny("alice", All, "pay") };
        for (entries, expected) in [
            (vec![wide(), deny("bob", All, "pay")], true),
            (vec![wide(), deny("alice", Read, "pay")], true),
            (vec![wide(), deny("*", Describe, "pay..")], false),
            (vec![wide(), deny("alice", Describe, "*")], false),
            (vec![wide(), denied_from("10.0.0.0/8")], false),
            (vec![wide(), denied_from("11.0.0.0/8")], true),
            (vec![wide(), denied_from("*"), allow("*", Read, SCHEMAS_TOPIC)], true),
            (vec![wide(), denied_from("*"), allow("alice", Describe, SCHEMAS_TOPIC)], false),
            (vec![allow("alice", Read, "_schemas..")], false),
            (vec![allow("alice", Read, "_.."), allow("alice", Describe, "\0")], false),
            (vec![allow("alice", Read, "_.."), allow("*", Describe, "*")], true),
            (vec![allow("alice", Read, SCHEMAS_TOPIC), deny("alice", Read, "*")], false),
        ] {
            assert_eq!(allowed(&authorizer(&[]), &entries) == [Read], expected, "{entries:?}");
        }
    }

    #[test]
    fn a_wide_change_needs_alter_on_the_cluster() {
        let with_super_user = authorizer(&[("super.users", "User:alice")]);
        let authorizer = authorizer(&[]);
        assert_eq!(allowed(&authorizer, &[allow("alice", All, "*")]), [Read]);
        assert_eq!(allowed(&authorizer, &[allow("alice", All, "*"), on_cluster("alice")]), GUARDED);
        assert_eq!(allowed(&authorizer, &[allow("alice", All, SCHEMAS_TOPIC)]), GUARDED);
        assert!(allowed(&authorizer, &[on_cluster("alice")]).is_empty());
        assert_eq!(allowed(&with_super_user, &[deny("*", All, "pay")]), GUARDED);
        let image = acls([allow("alice", All, "_..")]);
        for operation in [Describe, DescribeConfigs] {
            assert!(client(&authorizer, "alice").is_granted(&image, Action::topic(operation, SCHEMAS_TOPIC)));
        }
    }

    #[test]
    fn the_default_without_acls_is_a_wide_grant() {
        let authorizer = authorizer(&OPEN);
        assert_eq!(allowed(&authorizer, &[]), GUARDED);
        assert_eq!(allowed(&authorizer, &[on_cluster("bob")]), [Read]);
        assert!(allowed(&authorizer, &[on_cluster("bob"), allow("bob", Read, "pay")]).is_empty());
    }

    #[test]
    fn a_wide_writer_cannot_act_as_the_registry() {
        for entries in [
            [allow("alice", All, "_.."), allow("bob", Read, "pay")],
            [allow("alice", All, "*"), deny("*", All, "pay")],
            [on_cluster("bob"), allow("bob", Read, "pay")],
        ] {
            let entries = [&entries[..], &[on_cluster("admin")]].concat();
            assert!(allowed(&authorizer(&OPEN), &entries).is_empty(), "{entries:?}");
        }
    }

    #[test]
    fn a_deny_on_any_topic_distinguishes_the_readers_of_dead_letters() {
        let image = acls([allow("*", Read, "*"), deny("alice", All, "pay")]);
        for (source, expected) in [(SCHEMAS_TOPIC, true), ("orders", false)] {
            let clients = distinct_clients(&image, ["dlq", source]);
            assert_eq!(clients.iter().any(|(principal, _)| *principal == Principal::user("alice")), expected);
        }
    }
}
