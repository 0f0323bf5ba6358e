//! Tests the SCRAM users that a mirror copies from its source, or that an operator imports.
//!
//! A *mark* (`CopiedEntry`) records in the metadata what the mirror knows of a user: that it copied
//! it, that both clusters have it, or that an operator revoked it here.

use super::*;
use crate::controller::security_control::{
    MembershipChange, ScramChange, ScramUser, SecurityCommand, SecurityError, SecurityResponse, has_scram_pair,
};
use crate::record::{ScramMechanism, UserScramCredential};

/// A user with both SCRAM mechanisms, and salts of the form that Kafka's tools produce.
fn user(name: &str, password: u8) -> ScramUser {
    let credential = |mechanism, salt, bytes| UserScramCredential {
        user: name.into(),
        mechanism,
        salt: vec![salt; 25],
        stored_key: vec![password; bytes],
        server_key: vec![password; bytes],
        iterations: 4096,
    };
    let credentials = vec![credential(ScramMechanism::Sha256, b'a', 32), credential(ScramMechanism::Sha512, b'b', 64)];
    ScramUser { name: name.into(), credentials, is_pair: false }
}

fn set_copy_users(users: bool) -> MirrorCommand {
    let spec = MirrorSpec { source: vec!["source:9092".into()], users, ..Default::default() };
    MirrorCommand::Alter { mirror: "m".into(), spec }
}

fn removal(name: &str) -> SecurityCommand {
    SecurityCommand::AlterScram(vec![ScramChange::Delete {
        user: name.into(),
        mechanism: ScramMechanism::Sha256,
        leaves_groups: false,
    }])
}

impl Cluster {
    fn copying_users() -> Self {
        let (mut cluster, _) = Self::mirroring_at_level_7();
        assert!(cluster.send(set_copy_users(true)).unwrap_err().contains("finalize-upgrade"));
        assert!(submit(&mut cluster, ControllerCommand::Security(SecurityCommand::ImportUsers(Vec::new()))).is_err());
        cluster.finalize();
        cluster.send(set_copy_users(true)).unwrap();
        cluster
    }

    fn copy_user(&mut self, user: ScramUser) -> Result<(), String> {
        self.send(self.coordinated(CoordinatorChange::User(user)))
    }

    /// Returns the result of the last item.
    fn change_users(&mut self, command: SecurityCommand) -> Result<(), SecurityError> {
        match submit(self, ControllerCommand::Security(command)).unwrap() {
            CommandResponse::Security(SecurityResponse::Results(mut results)) => results.pop().unwrap(),
            other => panic!("{other:?}"),
        }
    }

    /// The password number behind each of the user's credentials.
    fn passwords(&self, name: &str) -> Vec<u8> {
        ScramUser::stored(&self.image, name).credentials.iter().map(|it| it.stored_key[0]).collect()
    }
}

#[test]
fn a_copied_user_follows_its_source_until_it_is_changed_here() {
    let mut cluster = Cluster::copying_users();
    for name in ["alice", "bob"] {
        cluster.copy_user(user(name, 1)).unwrap();
        cluster.copy_user(user(name, 2)).unwrap();
        assert_eq!(cluster.passwords(name), [2, 2]);
    }
    let mut single = user("bob", 3);
    single.credentials.remove(0);
    cluster.copy_user(single).unwrap();
    assert_eq!(cluster.passwords("bob"), [3]);
    cluster.copy_user(ScramUser::absent("bob")).unwrap();
    assert!(cluster.passwords("bob").is_empty() && !cluster.image.mirrors().owns_user("m", "bob"));

    assert_eq!(cluster.change_users(removal("alice")), Err(SecurityError::MirroredUser("m".into())));
    let local = ScramChange::Upsert(user("alice", 9).credentials.remove(0));
    cluster.change_users(SecurityCommand::AlterScram(vec![local])).unwrap();
    let mark = CoordinatorChange::Copied { entry: CopiedEntry::User("alice".into()), exists: true };
    assert!(cluster.send(cluster.coordinated(mark)).is_err());
    for change in [user("alice", 4), ScramUser::absent("alice")] {
        assert!(cluster.copy_user(change).unwrap_err().contains("local user"));
    }
    assert_eq!(cluster.passwords("alice"), [9, 2]);
}

#[test]
fn users_are_copied_only_while_the_mirror_follows_them() {
    for end in [set_copy_users(false), action(ALL_TOPICS, Failover)] {
        let mut cluster = Cluster::copying_users();
        cluster.copy_user(user("alice", 1)).unwrap();
        cluster.send(end).unwrap();
        assert!(cluster.copy_user(ScramUser::absent("alice")).unwrap_err().contains("no longer"));
        cluster.change_users(removal("alice")).unwrap();
        assert_eq!(cluster.passwords("alice"), [1]);
    }
}

#[test]
fn only_a_revocation_that_the_mirror_could_undo_is_marked() {
    let revoked = |cluster: &Cluster| {
        let marks = ["copied", "shared", "local"].map(|name| CopiedEntry::RevokedUser(name.into()));
        marks.map(|mark| cluster.image.mirrors().has_copied("m", &mark))
    };
    let delete = |cluster: &mut Cluster, name: &str| {
        for mechanism in [ScramMechanism::Sha256, ScramMechanism::Sha512] {
            let change = ScramChange::Delete { user: name.into(), mechanism, leaves_groups: true };
            cluster.change_users(SecurityCommand::AlterScram(vec![change])).unwrap();
        }
    };
    for has_switched in [false, true] {
        let mut cluster = Cluster::copying_users();
        cluster.copy_user(user("copied", 1)).unwrap();
        cluster.change_users(SecurityCommand::ImportUsers(vec![user("shared", 1), user("local", 1)])).unwrap();
        let mark = CoordinatorChange::Copied { entry: CopiedEntry::SharedUser("shared".into()), exists: true };
        cluster.send(cluster.coordinated(mark)).unwrap();
        let replacement = ScramChange::Upsert(user("copied", 9).credentials.remove(0));
        cluster.change_users(SecurityCommand::AlterScram(vec![replacement])).unwrap();
        assert_eq!(revoked(&cluster), [true, false, false]);
        if has_switched {
            cluster.send(action(ALL_TOPICS, Failover)).unwrap();
        }
        ["copied", "shared", "local"].into_iter().for_each(|name| delete(&mut cluster, name));
        assert_eq!(revoked(&cluster), [has_switched, has_switched, false]);
    }
}

#[test]
fn the_deletion_of_a_user_by_its_mirror_revokes_no_membership() {
    let mut cluster = Cluster::copying_users();
    let spec = MirrorSpec { source: vec!["source:9092".into()], users: true, acls: true, ..Default::default() };
    cluster.send(MirrorCommand::Alter { mirror: "m".into(), spec }).unwrap();
    cluster.copy_user(user("alice", 1)).unwrap();
    let joined = MembershipChange::new("alice", vec!["staff".into()], Vec::new());
    cluster.send(cluster.coordinated(CoordinatorChange::Memberships(joined))).unwrap();
    assert_eq!(cluster.image.mirrors().copied("m").count(), 2);
    cluster.copy_user(ScramUser::absent("alice")).unwrap();
    assert_eq!(cluster.image.mirrors().copied("m").count(), 0);
}

#[test]
fn read_limits_cover_new_partitions_and_end_with_the_copy_of_acls() {
    let copying = |acls| {
        let spec = MirrorSpec { source: vec!["source:9092".into()], acls, ..Default::default() };
        MirrorCommand::Alter { mirror: "m".into(), spec }
    };
    for end in [copying(false), action(ALL_TOPICS, Failover)] {
        let (mut cluster, id) = Cluster::mirroring(2);
        cluster.send(copying(true)).unwrap();
        for change in [TopicChange::ReadLimits(vec![Some(7), None]), TopicChange::Grow { partitions: 3 }] {
            let revision = cluster.image.mirrors().topic(id.topic_id).unwrap().revision;
            cluster.send(cluster.coordinated(CoordinatorChange::Topic { id: id.topic_id, revision, change })).unwrap();
        }
        let limits = |cluster: &Cluster| {
            [0, 1, 2].map(|partition| cluster.image.read_limit(TopicIdPartition { partition, ..id }))
        };
        assert_eq!(limits(&cluster), [7, i64::MAX, 0]);
        cluster.send(end).unwrap();
        assert_eq!(limits(&cluster), [i64::MAX; 3]);
    }
}

#[test]
fn an_import_only_creates_valid_users_and_a_mirror_does_not_adopt_them() {
    let mut cluster = Cluster::copying_users();
    let mut import = |users: &[ScramUser]| cluster.change_users(SecurityCommand::ImportUsers(users.to_vec()));
    import(&[user("alice", 1), ScramUser { is_pair: true, ..user("bob", 1) }]).unwrap();
    import(&[user("alice", 1)]).unwrap();
    assert_eq!(import(&[user("alice", 2)]), Err(SecurityError::UserExists));
    assert_eq!(import(&[user("carol", 1), user("carol", 2)]), Err(SecurityError::DuplicateResource));
    let mut short_key = user("dave", 1);
    short_key.credentials[1].server_key.pop();
    for invalid in [short_key, ScramUser::absent("alice"), ScramUser { name: "dave".into(), ..user("alice", 2) }] {
        assert!(import(&[invalid]).is_err());
    }
    cluster.copy_user(user("alice", 1)).unwrap();
    assert!(cluster.copy_user(user("alice", 2)).is_err());
    assert_eq!(["alice", "carol", "dave"].map(|name| cluster.passwords(name)), [vec![1, 1], vec![1, 1], vec![]]);
    assert_eq!(["alice", "bob"].map(|name| has_scram_pair(&cluster.image, name)), [false, true]);
}
