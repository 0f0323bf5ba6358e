//! A data directory with users' memberships in ACL groups (`metadata.version` 8). One user's are in
//! the metadata snapshot, and the other's in the log after it.

use super::contents::{SETTINGS, TOPIC};
use super::{extract, generator};
use crate::harness::Cluster;
use crate::mirroring::{assert_contains, run};
use crate::released::{fixtures, path_from, planned};

const FIXTURE: &str = "memberships-metadata-8.tar.gz";
const USERS: [&str; 2] = ["in-snapshot", "in-log"];

#[test]
#[ignore = "writes a fixture"]
fn generate() {
    let mut cluster = planned(1);
    cluster.binary = path_from("FIXTURE_BINARY");
    let start = |cluster: &mut Cluster| {
        let binary = generator::neutral_command(&cluster.binary);
        cluster.launch_by(0, SETTINGS, binary);
        cluster.wait_ready(0);
    };
    start(&mut cluster);
    run(&cluster, &format!("topic create {TOPIC} --partitions 1"));
    run(&cluster, &format!("user add-group {} dev ops", USERS[0]));
    generator::force_metadata_snapshot(&cluster);
    // This compresses the long metadata log into a table.
    assert!(cluster.terminate(0).success());
    start(&mut cluster);
    run(&cluster, &format!("user add-group {} dev ops", USERS[1]));
    cluster.kill(0);
    generator::archive(&cluster.data_dir(0), &fixtures().join(FIXTURE));
}

#[test]
fn users_keep_their_stored_groups() {
    let mut cluster = extract(&fixtures().join(FIXTURE));
    cluster.launch_with(0, SETTINGS);
    cluster.wait_ready(0);
    for user in USERS {
        assert_contains(&run(&cluster, &format!("user groups {user}")), &[user, "dev, ops"]);
    }
}
