//! Tests the ACL authorizer: decisions, the index against a linear scan, the cache, the log-only
//! mode and the settings.

use super::testing::{acls, allow, authorizer, client, deny};
use super::*;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_raft::delta::MetadataDelta;
use rookery_raft::ids::MetadataOffset;
use rookery_raft::image::{AclFilter, MetadataImage, PatternFilter};
use rookery_raft::record::AclOperation::{self, *};
use rookery_raft::record::{AccessControlEntry, AclPermission, MetadataRecord, PatternType, ResourceType};
use uuid::Uuid;

fn from_host(host: &str, acl: AccessControlEntry) -> AccessControlEntry {
    AccessControlEntry { host: host.to_owned(), ..acl }
}

fn alice_may(image: &AclsImage, operation: AclOperation, topic: &str) -> bool {
    client(&authorizer(&[]), "alice").allows(image, Action::topic(operation, topic), "test")
}

fn replay(image: &Arc<MetadataImage>, record: &MetadataRecord) -> Arc<MetadataImage> {
    let mut delta = MetadataDelta::new(image.clone());
    delta.replay(MetadataOffset(image.offset.0 + 1), record).unwrap();
    Arc::new(delta.apply())
}

#[test]
fn a_deny_wins_over_a_more_specific_allow_and_is_named_as_the_reason() {
    let image = acls([allow("alice", Read, "pay.in"), deny("*", All, "pay..")]);
    let authorizer = authorizer(&[("super.users", "User:CN=root,O=x; User:bob")]);
    let decide = |principal| authorizer.decide(&image, &principal, [10, 0, 0, 1].into(), Action::topic(Read, "pay.in"));
    let denial = decide(Principal::user("alice"));
    assert!(!denial.is_allowed());
    assert_eq!(denial.to_string(), "an ACL denies User:* All on Topic prefix pay from host *");
    for principal in [Principal::user("CN=root,O=x"), Principal::user("bob"), Principal::node()] {
        assert_eq!(decide(principal), Decision::SuperUser);
    }
    assert_eq!(decide(Principal::user(Principal::node().as_str())), denial);
}

#[test]
fn an_allow_implies_describe_and_a_deny_implies_nothing() {
    for granted in [Read, Write, Delete, Alter, Create, AlterConfigs] {
        let image = acls([allow("alice", granted, "t")]);
        assert_eq!(alice_may(&image, Describe, "t"), !matches!(granted, Create | AlterConfigs));
        assert_eq!(alice_may(&image, DescribeConfigs, "t"), granted == AlterConfigs);
    }
    assert!(alice_may(&acls([allow("alice", Describe, "t"), deny("alice", Read, "t")]), Describe, "t"));
    assert!(alice_may(&acls([allow("alice", Read, "t"), deny("alice", Describe, "t")]), Read, "t"));
}

#[test]
fn hosts_match_as_addresses_and_ranges() {
    let authorizer = authorizer(&[]);
    for (host, address, expected) in [
        ("10.0.0.1", "10.0.0.1", true),
        ("10.0.0.1", "10.0.0.10", false),
        ("10.0.0.0/24", "::ffff:10.0.0.7", true),
        ("::ffff:10.0.0.0/120", "10.0.0.7", true),
        ("10.0.0.0/24", "10.0.1.7", false),
        ("0:0:0:0:0:0:0:1", "::1", true),
        ("2001:db8::/32", "2001:db8::5", true),
        ("0.0.0.0/0", "::1", false),
        ("localhost", "127.0.0.1", false),
    ] {
        let image = acls([from_host(host, allow("a", Read, "t"))]);
        let decision =
            authorizer.decide(&image, &Principal::user("a"), address.parse().unwrap(), Action::topic(Read, "t"));
        assert_eq!(decision.is_allowed(), expected, "{host} and {address}");
    }
}

/// Kafka ignored CIDR hosts in this check (KAFKA-20816).
#[test]
fn write_on_any_topic_needs_an_allow_that_no_deny_covers() {
    let alice = client(&authorizer(&[]), "alice");
    for (entries, expected) in [
        (vec![allow("bob", Write, "t"), allow("alice", Read, "t")], false),
        (vec![allow("*", All, "t")], true),
        (vec![allow("alice", Write, "ab.."), deny("alice", Write, "ab"), deny("alice", Write, "abc..")], true),
        (vec![allow("alice", Write, "ab.."), deny("alice", Write, "a..")], false),
        (vec![allow("alice", Write, "*"), deny("alice", Write, "a..")], true),
        (vec![from_host("10.0.0.0/8", allow("alice", Write, "t"))], true),
        (vec![from_host("11.0.0.0/8", allow("alice", Write, "t"))], false),
        (vec![allow("alice", Write, "t"), from_host("10.0.0.0/8", deny("*", All, "*"))], false),
    ] {
        let image = acls(entries);
        assert_eq!(alice.is_granted_on_any(&image, Write, ResourceType::Topic), expected, "{image:?}");
    }
}

/// Checks the cache (invariant 1 of the `acl` module) and the index. The two accented letters share
/// their first byte.
#[test]
fn cached_decisions_and_filters_equal_a_linear_scan_while_acls_change() {
    fn name(random: &mut StdRng) -> String {
        (0..random.random_range(1..=3)).map(|_| ['a', 'a', 'é', 'è', '*'][random.random_range(0..5)]).collect()
    }
    let types = [ResourceType::Topic, ResourceType::Group];
    for seed in 0..4 {
        let random = &mut StdRng::seed_from_u64(seed);
        let is_open = seed % 2 == 0;
        let alice = client(&authorizer(&[("allow.everyone.if.no.acl.found", &is_open.to_string())]), "alice");
        let mut image = MetadataImage::empty();
        for _ in 0..200 {
            let id = Uuid::from_u128(random.random_range(0..24));
            let record = if image.acls.iter().any(|acl| acl.id == id) && random.random() {
                MetadataRecord::RemoveAccessControlEntry { id }
            } else {
                let user = ["alice", "alice2", "*"][random.random_range(0..3)];
                MetadataRecord::AccessControlEntry(AccessControlEntry {
                    id,
                    resource_type: types[random.random_range(0..2)],
                    pattern_type: if random.random() { PatternType::Literal } else { PatternType::Prefixed },
                    permission: if random.random_bool(0.3) { AclPermission::Deny } else { AclPermission::Allow },
                    ..allow(user, [Read, Write, All][random.random_range(0..3)], &name(random))
                })
            };
            image = replay(&image, &record);
            for _ in 0..10 {
                let name = name(random);
                let resource_type = types[random.random_range(0..2)];
                let filter = AclFilter {
                    resource_type: Some(resource_type),
                    resource_name: Some(name.clone()),
                    pattern: PatternFilter::Match,
                    ..Default::default()
                };
                let scanned: Vec<_> = image.acls.iter().filter(|acl| filter.matches(acl)).collect();
                let mut indexed = image.acls.matching(&filter);
                indexed.sort_by_key(|acl| acl.id);
                assert_eq!(indexed, scanned, "seed {seed}: {name}");

                let relevant = || scanned.iter().filter(|acl| acl.principal != "User:alice2" && acl.operation != Write);
                let has = |permission| relevant().any(|acl| acl.permission == permission);
                let expected =
                    (is_open && scanned.is_empty()) || (has(AclPermission::Allow) && !has(AclPermission::Deny));
                let action = Action { operation: Read, resource_type, name: &name };
                assert_eq!(alice.allows(&image.acls, action, "test"), expected, "seed {seed}: {name}");
            }
        }
    }
}

#[test]
fn other_metadata_changes_keep_the_revision_of_the_acls() {
    let image = replay(&MetadataImage::empty(), &MetadataRecord::AccessControlEntry(allow("alice", Read, "t")));
    let later = replay(&image, &rookery_raft::record::StateTable::Maintenance.put("1", "x"));
    assert_eq!(later.acls.revision(), image.acls.revision());
}

#[test]
fn the_log_only_mode_allows_everything_and_counts_what_it_would_deny() {
    let authorizer = authorizer(&[("authorizer.mode", "log")]);
    let alice = client(&authorizer, "alice");
    let image = acls([allow("alice", Read, "t")]);
    for topic in ["t", "other", "other"] {
        assert!(alice.allows(&image, Action::topic(Read, topic), "Fetch"));
    }
    assert!(alice.allows_silently(&image, Action::topic(Read, "listed")));
    assert_eq!(authorizer.denials(), 2);
    assert_eq!(
        authorizer.recent_denials(),
        ["Read on Topic:other for User:alice from 10.0.0.1 (Fetch): no ACL allows it"]
    );
}

#[test]
fn many_long_names_fill_neither_the_cache_nor_the_log() {
    let authorizer = authorizer(&[]);
    let alice = client(&authorizer, "alice");
    let image = acls([allow("alice", Read, "t")]);
    for number in 0..500 {
        assert!(!alice.allows(&image, Action::topic(Read, &format!("\n{number:<2000}")), "Fetch"));
    }
    assert!(alice.allows(&image, Action::topic(Read, "t"), "Fetch"));
    assert!(authorizer.cache_memory.in_use() <= 128 << 10);
    let recent = authorizer.recent_denials();
    assert_eq!(recent.len(), 16);
    assert!(recent.iter().all(|line| line.len() < 400 && !line.contains('\n')), "{recent:?}");
    drop(alice);
    assert_eq!(authorizer.cache_memory.in_use(), 0);
}

#[test]
fn settings_that_cannot_be_honoured_are_refused_only_with_an_authorizer() {
    let new = |settings: &[(&str, &str)]| Authorizer::new(&Settings::of(settings), Audit::default());
    assert!(new(&[("authorizer.class.name", "com.example.Authorizer")]).is_err());
    for class in CLASS_NAMES {
        assert!(new(&[("authorizer.class.name", class)]).unwrap().is_some());
    }
    for bad in [("super.users", "admin"), ("super.users", "User:a, User:b"), ("allow.everyone.if.no.acl.found", "yes")]
    {
        assert!(new(&[("authorizer.class.name", "standard"), bad]).is_err(), "{bad:?}");
        assert!(new(&[bad]).unwrap().is_none());
    }
}
