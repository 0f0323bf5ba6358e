//! A data directory with the mirror fields of `metadata.version` 8: reserved epochs, `--users` and
//! the marks of copied users. One mirror is in the metadata snapshot, and one in the log after it.
//!
//! A mirror reserves leader epochs for its source, so that the target's own start above them, and
//! marks the users that it has copied. Unlike those of `mirrors`, the nodes have the real time, at
//! which the source's certificate is valid. It has nothing that expires.

use super::contents::{SETTINGS, TOPIC};
use super::mirror_pair::{MirrorPair, launch_now};
use super::{end_of_epoch, extract};
use crate::harness::expected;
use crate::mirroring::{assert_contains, await_text, exits, run};
use crate::released::{command, fixtures, release_folder};
use std::fs;
use std::path::Path;

const FIXTURE: &str = "standby-metadata-8.tar.gz";
/// The mirrors. Each has a topic and a user of the same name.
const MIRRORS: [&str; 2] = ["in-snapshot", "in-log"];

#[test]
#[ignore = "writes a fixture"]
fn generate() {
    let mut pair = MirrorPair::planned(launch_now);
    pair.source.secure();
    let address = pair.source.bootstrap();
    let config = pair.source.client_config("admin", &pair.source.admin_password());
    fs::write(&config, fs::read_to_string(&config).unwrap() + &format!("bootstrap.servers={address}\n")).unwrap();
    pair.start(&[], &[&format!("--set=mirror.client.configs={}", config.display())]);
    run(&pair.target, &format!("topic create {TOPIC} --partitions 1"));
    for name in MIRRORS {
        let MirrorPair { source, target, .. } = &pair;
        run(source, &format!("topic create {name} --partitions 1 --config retention.ms=-1"));
        source.produce(name, 0..3);
        source.rookery(&["user", "create", name], "only-for-tests");
        run(target, &format!("mirror create {name} --source {address} --topics {name} --users --acls=false"));
        run(target, &format!("mirror status {name} --wait"));
        await_text(target, "user list", name);
        // Otherwise the first mirror could copy the user of the second.
        run(target, &format!("mirror pause {name}"));
        if name == MIRRORS[0] {
            pair.snapshot_metadata();
        }
    }
    let folder = if std::env::var_os("FIXTURE_RELEASE").is_some() { release_folder() } else { fixtures() };
    pair.archive(&folder.join(FIXTURE));
}

#[test]
fn stored_mirrors_keep_their_users_and_reserved_epochs() {
    check(&fixtures().join(FIXTURE));
}

#[test]
fn the_mirrors_of_607bdeed_keep_their_users_and_reserved_epochs() {
    check(&fixtures().join("607bdeed").join(FIXTURE));
}

fn check(fixture: &Path) {
    // Without `mirror.sources`, the node does not contact the stored address.
    let mut cluster = extract(fixture);
    cluster.launch_with(0, SETTINGS);
    cluster.wait_ready(0);
    for name in MIRRORS {
        assert_eq!(command(&cluster, &format!("mirror status {name} --http"))["settings"]["users"], true);
        let refusal = exits(1, &cluster, &format!("user delete {name} --yes"));
        assert_contains(&refusal, &[&format!("mirror {name} would copy this user again")]);
        assert_eq!(cluster.consume(name), expected(3));
        // No record has this epoch. Only as a reserved one does it end after the copied records.
        assert_eq!(end_of_epoch(&cluster, name, 50_000), 3);
    }
}
