//! What fixtures hold from `metadata.version` 7 on: logouts, the node's policy (its authorizer
//! settings) and the owners of dead letters (who configured a queue's dead-letter topic). Each is
//! in the metadata snapshot and in the log after it.
//!
//! A fixture is a data directory of a release, which every later release must open.

use super::security::{PASSWORD, USERS, opened};
use crate::harness::Cluster;
use crate::released::metadata_version;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use rookery_raft::image::read_snapshot;
use serde_json::{Value, json};
use std::fs;

pub const METADATA_VERSION: i16 = 7;
/// The length and checksum after the image in a snapshot file.
const TRAILER_BYTES: usize = 12;
/// With these, the node stores its policy and the owners of dead letters, and has no audit log.
pub const ARGUMENTS: [&str; 2] = ["--set=authorizer.class.name=standard", "--set=super.users=User:ANONYMOUS"];

/// Calls `login` or `logout`, and returns the `Set-Cookie` header.
pub fn post(cluster: &Cluster, route: &str, user: &str) -> String {
    let login = format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{PASSWORD}")));
    let request = cluster.agent().post(cluster.url(0, &format!("/admin/v1/{route}"))).header("authorization", login);
    let response = request.header("content-type", "application/json").send("").unwrap();
    response.headers()["set-cookie"].to_str().unwrap().to_owned()
}

/// A new session is dated after the user's last logout, which in a fixture is a century ahead.
fn has_logged_out(cluster: &Cluster, user: &str) -> bool {
    let cookie = post(cluster, "login", user);
    let claims = BASE64_URL_SAFE_NO_PAD.decode(cookie.split(['=', '.']).nth(1).unwrap()).unwrap();
    serde_json::from_slice::<Value>(&claims).unwrap()["issued_ms"].as_i64().unwrap() > rookery_client::now_ms()
}

#[test]
fn logouts_policies_and_owners_of_dead_letters_are_kept() {
    let mut fixtures = opened(|_| ());
    fixtures.retain(|(cluster, _)| metadata_version(cluster, 0) >= METADATA_VERSION);
    assert!(!fixtures.is_empty());
    for (cluster, _) in fixtures {
        assert_eq!([USERS[0], USERS[1], "admin"].map(|user| has_logged_out(&cluster, user)), [true, true, false]);
        // The second run has no authorizer.
        assert_eq!(cluster.get(0, "/admin/v1/security").unwrap()["unowned_dead_letters"], json!(["queue-1"]));

        // A stored policy affects only other nodes, so it is read from the file.
        let file = fs::read(cluster.data_dir(0).join("quorum/snapshots/metadata.snapshot")).unwrap();
        let start = file.windows(4).rposition(|magic| magic == b"RKSN").unwrap();
        let image = read_snapshot(&file[start..file.len() - TRAILER_BYTES]).unwrap();
        let (node, settings) = image.cluster.authorizers().next().unwrap();
        assert_eq!(
            json!([node.0, settings.super_users, settings.allows_without_acl]),
            json!([1, ["User:ANONYMOUS"], false])
        );
        let owner = image.cluster.dead_letter_owner("queue-0").unwrap();
        assert_eq!([&owner.principal, &owner.host], ["User:ANONYMOUS", "127.0.0.1"]);
    }
}
