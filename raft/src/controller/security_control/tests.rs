//! Controller commands for ACLs, SCRAM credentials, quotas, delegation tokens and audit anchors.
//!
//! An *audit anchor* is the position and hash of a record in a node's audit log, stored in the
//! metadata.

use super::*;
use crate::controller::{Author, ControllerConfig};
use crate::record::FeatureLevel;
use crate::record::{AclOperation, AclPermission, PatternType, QuotaEntity, ResourceType, ScramMechanism};
use SecurityCommand::*;

/// A controller whose commands all go into one batch.
struct Cluster {
    controller: Controller,
    batch: Batch,
}

impl Cluster {
    fn new() -> Self {
        let author = Author { controller: NodeId(1), term: 1, unix_ms: 1000 };
        let mut batch = Batch::new(author, MetadataImage::empty());
        batch.push(Cause::Formation, FeatureLevel::latest().map(FeatureLevel::record).collect()).unwrap();
        Self { controller: Controller::new(ControllerConfig::default(), [7; 32]), batch }
    }

    fn run(&mut self, command: SecurityCommand) -> Result<SecurityResponse, ControllerError> {
        let command = rmp_serde::from_slice(&rmp_serde::to_vec_named(&command).unwrap()).unwrap();
        self.controller.security_command(&mut self.batch, command, Duration::ZERO)
    }

    /// Runs `command`, and returns Kafka's error code for each item: 0 for success, 42 for
    /// `INVALID_REQUEST`, 91 for `RESOURCE_NOT_FOUND`, 92 for `DUPLICATE_RESOURCE` and 93 for
    /// `UNACCEPTABLE_CREDENTIAL`.
    fn codes(&mut self, command: SecurityCommand) -> Vec<i16> {
        let Ok(SecurityResponse::Results(results)) = self.run(command) else { panic!("no results") };
        results.iter().map(|result| result.as_ref().map_or_else(SecurityError::code, |()| 0)).collect()
    }

    /// Deletes ACLs, and returns how many each filter matched, or `None` where it failed.
    fn deleted(&mut self, filters: Vec<AclFilter>) -> Vec<Option<usize>> {
        let Ok(SecurityResponse::DeletedAcls(results)) = self.run(DeleteAcls(filters)) else { panic!("no results") };
        results.into_iter().map(|result| result.ok().map(|acls| acls.len())).collect()
    }

    /// Runs a token command at the time `unix_ms`, and returns the token's expiry time.
    fn expiry(&mut self, unix_ms: i64, command: SecurityCommand) -> Result<i64, SecurityError> {
        self.batch.author.unix_ms = unix_ms;
        let Ok(SecurityResponse::Token(token)) = self.run(command) else { panic!("no token") };
        token.map(|token| token.expiry_ms)
    }
}

fn acl(topic: &str) -> AccessControlEntry {
    AccessControlEntry {
        id: uuid::Uuid::nil(),
        resource_type: ResourceType::Topic,
        resource_name: topic.to_owned(),
        pattern_type: PatternType::Literal,
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation: AclOperation::Read,
        permission: AclPermission::Allow,
    }
}

fn credential(user: &str, iterations: i32) -> UserScramCredential {
    UserScramCredential {
        user: user.to_owned(),
        mechanism: ScramMechanism::Sha256,
        salt: vec![b'1'],
        stored_key: vec![2; 32],
        server_key: vec![3; 32],
        iterations,
    }
}

fn deletion(user: &str) -> ScramChange {
    ScramChange::Delete { user: user.to_owned(), mechanism: ScramMechanism::Sha256, leaves_groups: false }
}

fn quota(entity: &[(&str, &str)], values: &[(&str, f64)]) -> QuotaChange {
    let parts = entity.iter().map(|&(kind, name)| QuotaEntity { kind: kind.into(), name: Some(name.into()) });
    QuotaChange { entity: parts.collect(), values: values.iter().map(|&(key, to)| (key.into(), Some(to))).collect() }
}

fn token(token_id: &str, renewer: &str) -> SecurityCommand {
    CreateToken(NewToken {
        token_id: token_id.to_owned(),
        owner: "User:alice".to_owned(),
        requester: "User:admin".to_owned(),
        renewers: vec![renewer.to_owned()],
        max_lifetime_ms: 500,
        renew_period_ms: 100,
    })
}

#[test]
fn an_acl_is_stored_once_and_an_invalid_one_fails_alone() {
    let mut cluster = Cluster::new();
    let misnamed = AccessControlEntry { resource_type: ResourceType::Cluster, ..acl("*") };
    let deny = AccessControlEntry { permission: AclPermission::Deny, ..acl("a") };
    let acls = vec![acl("a"), acl("a"), deny, acl(""), acl(&"x".repeat(NAME_BYTES_MAX + 1)), misnamed];
    for _ in 0..2 {
        assert_eq!(cluster.codes(CreateAcls(acls.clone())), [0, 0, 0, 42, 42, 42]);
        assert_eq!(cluster.batch.image.acls.len(), 2);
    }
    let denies = AclFilter { permission: Some(AclPermission::Deny), ..Default::default() };
    assert_eq!(cluster.deleted(vec![denies.clone(), denies]), [Some(1), Some(1)]);
    assert_eq!(cluster.batch.image.acls.len(), 1);
}

#[test]
fn commands_and_their_responses_are_bounded() {
    let mut cluster = Cluster::new();
    let long = |count: usize| (0..count).map(|i| acl(&format!("{i:04000}"))).collect();
    for acls in [vec![acl("a"); ITEMS_MAX + 1], long(1100)] {
        assert!(matches!(cluster.run(CreateAcls(acls)), Err(ControllerError::PolicyViolation(_))));
    }
    assert!(cluster.batch.image.acls.is_empty());
    cluster.run(CreateAcls(long(600))).unwrap();
    cluster.run(CreateAcls(long(1200))).unwrap();
    assert!(cluster.batch.is_full() && cluster.batch.entries().count() == 2, "further commands wait");
    assert_eq!(cluster.deleted(vec![AclFilter::default()]), [None]);
    let no_match = AclFilter { resource_type: Some(ResourceType::Group), ..Default::default() };
    let results = cluster.deleted(vec![no_match; 2000]);
    assert_eq!([results[0], results[1999]], [Some(0), None]);
    assert_eq!(cluster.batch.image.acls.len(), 1200);
}

#[test]
fn credentials_get_the_error_codes_of_kafka() {
    let mut cluster = Cluster::new();
    let upserts = [("a", 4096), ("b", 16_384), ("c", 4095), ("d", 16_385), ("", 4096), ("twice", 4096)];
    let mut changes = upserts.map(|(user, iterations)| ScramChange::Upsert(credential(user, iterations))).to_vec();
    changes.extend([deletion("twice"), deletion("missing")]);
    assert_eq!(cluster.codes(AlterScram(changes)), [0, 0, 93, 93, 93, 92, 92, 91]);
    assert_eq!(cluster.codes(AlterScram(vec![deletion("a")])), [0]);
    assert!(cluster.batch.image.scram.iter().map(|credential| credential.user.as_str()).eq(["b"]));
}

#[test]
fn an_invalid_quota_change_writes_none_of_its_values() {
    let mut cluster = Cluster::new();
    let user = ("user", "a");
    let valid = ("producer_byte_rate", 5.0);
    let connections = ("connection_creation_rate", 5.0);
    let mut invalid = vec![
        quota(&[], &[valid]),
        quota(&[("group", "a")], &[valid]),
        quota(&[("user", "")], &[valid]),
        quota(&[user, user], &[valid]),
        quota(&[user, ("ip", "127.0.0.1")], &[connections]),
        quota(&[("ip", "a name")], &[connections]),
        quota(&[("ip", "127.0.0.1")], &[valid]),
        quota(&[user], &[valid, connections]),
        quota(&[user], &[valid, valid]),
    ];
    let values = [0.0, -1.0, 1.5, 1e-9, 1e30, f64::NAN, f64::INFINITY];
    invalid.extend(values.map(|value| quota(&[user], &[valid, ("consumer_byte_rate", value)])));
    for change in invalid {
        let command = AlterQuotas { changes: vec![change.clone()], validate_only: false };
        assert_eq!(cluster.codes(command), [42], "{change:?}");
    }
    let same = ["127.0.0.1", "::ffff:127.0.0.1"].map(|ip| quota(&[("ip", ip)], &[connections]));
    assert_eq!(cluster.codes(AlterQuotas { changes: same.to_vec(), validate_only: false }), [42, 42]);
    for (validate_only, stored) in [(true, 0), (false, 1)] {
        let changes = vec![quota(&[user, ("client-id", "b")], &[valid, ("request_percentage", 0.5)])];
        assert_eq!(cluster.codes(AlterQuotas { changes, validate_only }), [0]);
        assert_eq!(cluster.batch.image.quotas.len(), stored);
    }
}

#[test]
fn only_owner_and_renewers_extend_a_token_and_only_within_its_lifetime() {
    let mut cluster = Cluster::new();
    let renew = |caller: &str, period_ms| RenewToken { token_id: "t".into(), caller: caller.into(), period_ms };
    let expire = |caller: &str, period_ms| ExpireToken { token_id: "t".into(), caller: caller.into(), period_ms };
    // Kafka's codes: 42 is an invalid request, 62 an unknown token, 63 an owner mismatch, 66 an
    // expired token and 67 an invalid principal type.
    for (unix_ms, command, expected) in [
        (1000, token("t", "Group:bob"), Err(67)),
        (1000, token("t", "User:bob\nUser:eve"), Err(42)),
        (1000, token("t", "User:bob"), Ok(1100)),
        (1010, token("t", "User:bob"), Ok(1100)),
        (1050, renew("User:eve", 100), Err(63)),
        (1050, expire("User:eve", -1), Err(63)),
        (1050, renew("User:bob", 100), Ok(1150)),
        (1100, renew("User:alice", i64::MAX), Ok(1500)),
        (1200, expire("User:bob", 10), Ok(1210)),
        (1211, renew("User:alice", 100), Err(66)),
        (1211, expire("User:alice", 100), Err(66)),
        (1220, expire("User:alice", -1), Ok(1220)),
        (1220, renew("User:alice", 100), Err(62)),
    ] {
        assert_eq!(cluster.expiry(unix_ms, command.clone()).map_err(|error| error.code()), expected, "{command:?}");
    }
}

#[test]
fn only_expired_tokens_are_removed() {
    let mut cluster = Cluster::new();
    cluster.expiry(1000, token("old", "User:bob")).unwrap();
    cluster.expiry(1101, token("new", "User:bob")).unwrap();
    cluster.run(RemoveExpiredTokens).unwrap();
    assert!(DelegationToken::all(&cluster.batch.image).map(|token| token.token_id).eq(["new"]));
}

#[test]
fn an_anchor_is_replaced_only_by_a_node_that_knows_it() {
    let mut cluster = Cluster::new();
    let anchor = |sequence| AuditAnchor { file: 1, sequence, hash: "ab".to_owned() };
    for (expected, new, stored) in [(None, 5, 5), (None, 9, 5), (Some(4), 9, 5), (Some(5), 9, 9)] {
        let command = AnchorAudit { node: NodeId(1), expected: expected.map(anchor), anchor: anchor(new) };
        assert_eq!(cluster.run(command), Ok(SecurityResponse::Anchor(anchor(stored))));
        assert_eq!(AuditAnchor::get(&cluster.batch.image, NodeId(1)), Some(anchor(stored)));
    }
}

#[test]
fn a_deleted_first_admin_is_not_created_again() {
    let mut cluster = Cluster::new();
    let create = |user| CreateFirstAdmin(vec![credential(user, 4096)]);
    assert!(["", "*", "ANONYMOUS"].into_iter().all(|user| cluster.run(create(user)).is_err()));
    assert_eq!(cluster.run(create("admin")), Ok(SecurityResponse::FirstAdminCreated));
    assert_eq!(cluster.codes(AlterScram(vec![deletion("admin")])), [0]);
    assert_eq!(cluster.deleted(vec![AclFilter::default()]), [Some(6)]);
    assert!(["admin", "other"].into_iter().all(|user| cluster.run(create(user)) == Ok(SecurityResponse::Done)));
    assert!(cluster.batch.image.scram.is_empty() && cluster.batch.image.acls.is_empty());
}

#[test]
fn a_deleted_first_user_is_not_created_again() {
    let mut cluster = Cluster::new();
    let create = |names: &[&str]| {
        let user = |name: &&str| ScramUser { credentials: vec![credential(name, 4096)], ..ScramUser::absent(name) };
        CreateFirstUsers(names.iter().map(user).collect())
    };
    assert_eq!(cluster.codes(AlterScram(vec![ScramChange::Upsert(credential("earlier", 8192))])), [0]);
    assert_eq!(cluster.codes(create(&["earlier", "gone", "kept"])), [92, 0, 0]);
    assert_eq!(cluster.codes(AlterScram(vec![deletion("earlier"), deletion("gone")])), [0, 0]);
    // From a voter that has crashed before it bound its directory, and names one more user.
    assert_eq!(cluster.codes(create(&["earlier", "gone", "kept", "own"])), [92, 92, 0, 0]);
    assert!(cluster.batch.image.scram.iter().map(|credential| credential.user.as_str()).eq(["kept", "own"]));
}

const MECHANISMS: [ScramMechanism; 2] = [ScramMechanism::Sha256, ScramMechanism::Sha512];

impl Cluster {
    /// Sets one of alice's [`MECHANISMS`]. Returns the salts that she then has, or 0 for none.
    fn set(&mut self, index: usize, salt: u8) -> [u8; 2] {
        assert_eq!(self.codes(AlterScram(vec![upsertion(index, salt)])), [0]);
        self.salts()
    }

    fn salts(&self) -> [u8; 2] {
        MECHANISMS
            .map(|mechanism| self.batch.image.scram.credential("alice", mechanism).map_or(0, |of| of.salt[0] - b'0'))
    }
}

fn upsertion(index: usize, salt: u8) -> ScramChange {
    let key = vec![salt; 32 << index];
    ScramChange::Upsert(UserScramCredential {
        mechanism: MECHANISMS[index],
        salt: vec![b'0' + salt; 25],
        stored_key: key.clone(),
        server_key: key,
        ..credential("alice", 4096)
    })
}

/// A user's two credentials with equal salts are a *pair*, and count as one password. Here and
/// below, an array holds the salt of each mechanism, and 0 means no credential.
#[test]
fn one_command_sets_a_pair_from_any_state_but_no_two_passwords() {
    for before in [[0, 0], [1, 0], [0, 1], [1, 1], [1, 2]] {
        let mut cluster = Cluster::new();
        for (index, salt) in before.into_iter().enumerate().filter(|(_, salt)| *salt != 0) {
            cluster.set(index, salt);
        }
        assert_eq!(cluster.codes(AlterScram(vec![upsertion(0, 3), upsertion(1, 4)])), [92, 92]);
        assert_eq!(cluster.codes(AlterScram(vec![upsertion(0, 3), upsertion(1, 3)])), [0, 0]);
        assert_eq!(cluster.salts(), [3, 3], "{before:?}");
    }
}

#[test]
fn a_new_password_ends_a_pair_and_two_requests_always_set_both_mechanisms() {
    for before in [[0, 0], [1, 0], [0, 1], [1, 1], [1, 2]] {
        for (first, second, after) in [(0, 1, [3, 3]), (1, 0, [3, 3]), (0, 1, [3, 4]), (1, 0, [3, 4])] {
            let mut cluster = Cluster::new();
            for (index, salt) in before.into_iter().enumerate().filter(|(_, salt)| *salt != 0) {
                cluster.set(index, salt);
            }
            let other = cluster.set(first, after[first])[second];
            assert_eq!(other, if before == [1, 1] { 0 } else { before[second] }, "{before:?}");
            assert_eq!(cluster.set(second, after[second]), after, "{before:?}");
            assert_eq!(cluster.set(first, after[first]), after, "a repeated request changes nothing");
        }
    }
}

#[test]
fn tokens_end_with_the_last_credential_of_their_owner_requester_or_renewer() {
    let tokens = |cluster: &Cluster| DelegationToken::all(&cluster.batch.image).count();
    for (user, remaining) in [("alice", 0), ("admin", 0), ("bob", 0), ("eve", 1)] {
        let mut cluster = Cluster::new();
        cluster.expiry(1000, token("t", "User:bob")).unwrap();
        assert_eq!(cluster.codes(AlterScram(vec![deletion(user)])), [91]);
        cluster.run(AlterScram(vec![ScramChange::Upsert(credential(user, 4096))])).unwrap();
        assert_eq!(cluster.codes(AlterScram(vec![deletion(user); 2])), [92, 92]);
        cluster.set(1, 9);
        let one_of_two =
            ScramChange::Delete { user: "alice".to_owned(), mechanism: ScramMechanism::Sha512, leaves_groups: false };
        cluster.set(0, 8);
        assert_eq!(cluster.codes(AlterScram(vec![one_of_two])), [0]);
        assert_eq!(tokens(&cluster), 1);
        assert_eq!(cluster.codes(AlterScram(vec![deletion(user)])), [0]);
        assert_eq!(tokens(&cluster), remaining, "{user}");
    }
}
