//! Checks that a stored data directory keeps the access restrictions of its mirrors, which copy
//! topics and ACLs from a source cluster. `metadata.version` 9 stores two kinds:
//!
//! - A *read limit* is the offset from which a mirrored topic's records are stored but not served,
//!   because the mirror can no longer read the ACLs that protect them on the source.
//! - A *revocation* records that a user or a group membership which both clusters had was removed
//!   here, so that mirroring back to the source does not restore that access.
//!
//! The fixture was written with the real clock, and nothing in it expires.

use super::contents::SETTINGS;
use super::extract;
use super::mirror_pair::{MirrorPair, launch_now};
use crate::mirroring::permissions::await_served;
use crate::mirroring::{await_text, run};
use crate::released::fixtures;
use serde_json::json;

const FIXTURE: &str = "revocations-metadata-9.tar.gz";
/// Enforces ACLs, and keeps records forever.
const ACL_SETTINGS: [&str; 3] =
    ["--set=authorizer.class.name=standard", "--set=allow.everyone.if.no.acl.found=true", "--set=log.retention.ms=-1"];

/// Writes the fixture: the target cluster, with the mirrors `closed` and `limited` of one topic
/// each.
#[test]
#[ignore = "writes a fixture"]
fn generate() {
    let mut pair = MirrorPair::planned(launch_now);
    pair.start(&ACL_SETTINGS, &[]);
    let MirrorPair { source, target, .. } = &pair;
    let source_address = source.bootstrap();
    // Both clusters have the same users and membership.
    for cluster in [source, target] {
        run(cluster, "acl allow ANONYMOUS all --cluster");
        run(cluster, "acl allow Group:staff read --topic elsewhere");
        run(cluster, "user add-group member staff");
        for user in ["leaver", "later"] {
            cluster.rookery(&["user", "create", user], "only-for-tests");
        }
    }
    for name in ["closed", "limited"] {
        run(source, &format!("topic create {name} --partitions 1"));
        source.produce(name, 0..3);
        run(target, &format!("mirror create {name} --source {source_address} --topics {name} --acls"));
        run(target, &format!("mirror status {name} --wait"));
    }
    // A promotion makes the topic writable here, and closes its mirror.
    run(target, "mirror promote closed");
    target.until("the mirror is closed", || {
        target.get(0, "/admin/v1/mirrors/closed").filter(|status| status["phase"] == "closed")
    });
    // Two revocations. The user `later` stays, for the test to delete.
    run(target, "user delete leaver --yes");
    run(target, "user remove-group member staff");
    // The mirror can no longer read the source's ACLs, so it sets a read limit at offset 3.
    run(source, "acl deny ANONYMOUS describe --cluster");
    await_text(target, "mirror status limited", "serve no newer records");
    source.produce("limited", 3..6);
    target.until("the records are stored", || {
        let status = target.get(0, "/admin/v1/mirrors/limited?partitions=true")?;
        (status["topics"][0]["partitions"][0]["high_watermark"] == 6).then_some(())
    });
    pair.archive(&fixtures().join(FIXTURE));
}

#[test]
fn stored_mirrors_keep_their_read_limits_and_revocations() {
    // Without `mirror.sources`, the node does not contact the stored address.
    let mut cluster = extract(&fixtures().join(FIXTURE));
    cluster.launch_with(0, &[SETTINGS, &ACL_SETTINGS].concat());
    cluster.wait_ready(0);
    await_served(&cluster, "limited", 3);
    // A failover makes the topic this cluster's own, which lifts the read limit.
    run(&cluster, "mirror failover limited --yes");
    await_served(&cluster, "limited", 6);

    // This counts as a revocation only if the fixture remembers that the source has the user too.
    run(&cluster, "user delete later --yes");
    let access = cluster.get(0, "/admin/v1/mirrors/closed/access").unwrap();
    assert_eq!(access["revoked_users"], json!(["later", "leaver"]));
    assert_eq!(access["revoked_memberships"], json!({ "member": ["staff"] }));
}
