//! Tests that access which is revoked on a mirror's target, after a promotion or failover, stays
//! revoked: after `mirror attach`, which follows the source again, and after `mirror reverse`,
//! which sends the topics back. `old` is the first source, and `new` its target.

use super::permissions::{ENFORCING, has_acl, mirror_with_acls, pair_with};
use super::secured::login_setting;
use super::users::{await_login, logs_in, names};
use super::*;
use crate::harness::free_ports;

fn may_read(cluster: &Cluster, user: &str) -> bool {
    attempt(cluster, &format!("acl check {user} read --topic orders")).status.success()
}

/// A promoted cluster that has revoked the access of each user in `REVOKED`. The users whose names
/// begin with `shared` had their access on both clusters before the mirror, and the mirror has
/// copied the access of the others.
fn promoted_with_revocations() -> [Cluster; 2] {
    let [old, new] = pair_with(ENFORCING, ENFORCING);
    for cluster in [&old, &new] {
        run(cluster, "acl allow shared read --topic orders");
        run(cluster, "user add-group shared-member staff");
        cluster.rookery(&["user", "create", "shared-user"], "first-password");
    }
    for principal in ["leaver", "stayer", "Group:staff"] {
        run(&old, &format!("acl allow {principal} read --topic orders"));
    }
    run(&old, "user add-group member staff");
    mirror_with_acls(&old, &new);
    await_end(&new, "orders", 3);
    run(&new, "mirror promote old");
    await_text(&new, "mirror status old", "closed");
    for user in ["leaver", "shared"] {
        run(&new, &format!("acl delete --principal {user} --yes"));
    }
    for user in ["member", "shared-member"] {
        run(&new, &format!("user remove-group {user} staff"));
    }
    run(&new, "user delete shared-user --yes");
    new.produce("orders", 3..6);
    [old, new]
}

const REVOKED: [&str; 4] = ["leaver", "shared", "member", "shared-member"];

#[test]
fn the_old_source_loses_revoked_access_before_a_record_arrives_and_keeps_its_own() {
    for scope in ["old", "old orders"] {
        let [old, new] = promoted_with_revocations();
        run(&old, "acl allow own read --topic orders");
        let printed = run(&new, &format!("mirror reverse {scope} --to-http {} --yes", old.url(0, "")));
        assert_contains(&printed, &["User:leaver", "member in group staff", "user shared-user: was revoked"]);
        await_end(&old, "orders", 6);
        assert_eq!(REVOKED.map(|user| may_read(&old, user)), [false; 4]);
        assert_eq!(names(&old), [""; 0]);

        assert!(may_read(&old, "stayer"));
        run(&new, "acl delete --principal stayer --yes");
        old.until("a later revocation arrives", || (!has_acl(&old, "stayer")).then_some(()));
        assert!(may_read(&old, "own"));
    }
}

#[test]
fn an_attach_restores_no_revoked_access_until_the_source_grants_it_again() {
    let [old, new] = promoted_with_revocations();
    run(&old, "acl allow newcomer read --topic orders");
    run(&new, "mirror attach old --discard --yes");
    await_text(&new, "acl list", "User:newcomer");
    await_text(&new, "mirror status old", "member in group staff: was revoked here");
    assert_eq!(REVOKED.map(|user| may_read(&new, user)), [false; 4]);

    run(&old, "acl delete --principal leaver --yes");
    new.until("the revocation has ended", || (!run(&new, "mirror status old").contains("User:leaver")).then_some(()));
    run(&old, "acl allow leaver read --topic orders");
    await_text(&new, "acl list", "User:leaver");
}

#[test]
fn a_return_waits_until_the_source_has_revoked_the_same_access() {
    let [old, new] = promoted_with_revocations();
    for (remaining, revocation) in [
        ("User:leaver", "acl delete --principal leaver --yes"),
        ("User:shared", "acl delete --principal shared --yes"),
        ("member in group staff", "user remove-group member staff"),
        ("shared-member in group staff", "user remove-group shared-member staff"),
        ("user shared-user", "user delete shared-user --yes"),
    ] {
        assert_contains(&exits(1, &new, "mirror reverse old"), &["what was revoked here", remaining]);
        run(&old, revocation);
    }
    run(&new, "mirror reverse old");
}

#[test]
fn no_record_goes_back_to_a_source_that_lacks_a_deny_for_its_topic() {
    let [old, new] = pair_with(ENFORCING, ENFORCING);
    mirror_with_acls(&old, &new);
    await_end(&new, "orders", 3);
    run(&new, "mirror promote old orders");
    run(&new, "acl deny leaver all --topic * --group *");
    run(&new, "acl deny other read --topic elsewhere");
    let adoption = format!("mirror reverse old orders --to-http {} --yes", old.url(0, ""));
    for command in ["mirror reverse old", &adoption] {
        assert_contains(&exits(1, &new, command), &["DENY User:leaver ALL on LITERAL TOPIC *"]);
    }
    run(&old, "acl deny leaver all --topic *");
    run(&new, &adoption);
}

#[test]
fn a_reversal_never_locks_out_its_operator() {
    let [old, new] =
        pair_with(&["--set=authorizer.class.name=standard", "--set=allow.everyone.if.no.acl.found=true"], ENFORCING);
    run(&old, "acl allow ANONYMOUS all --cluster");
    run(&old, "acl allow other all --cluster");
    mirror_with_acls(&old, &new);
    await_end(&new, "orders", 3);
    run(&new, "mirror promote old");
    await_text(&new, "mirror status old", "closed");
    run(&new, "acl delete --cluster --yes");
    run(&new, "acl allow successor all --cluster");
    assert_contains(&run(&new, &format!("mirror reverse old --to-http {} --yes", old.url(0, ""))), &["but stays"]);
    old.until("the other operator has lost its ACL", || (!has_acl(&old, "other")).then_some(()));
    run(&old, "mirror promote old");
}

#[test]
fn a_reversal_is_refused_while_a_deleted_user_has_a_fixed_password_on_the_old_source() {
    let [mut old, new] = promoted_with_revocations();
    let [port] = free_ports();
    let listeners = format!("PLAINTEXT://{},SASL_PLAINTEXT://127.0.0.1:{port}", old.bootstrap());
    let fixed = [
        &format!("--set=listeners={listeners}"),
        "--set=sasl.enabled.mechanisms=PLAIN",
        "--set=http.authentication=none",
        "--set=listener.name.sasl_plaintext.plain.sasl.jaas.config=\
         org.apache.kafka.common.security.plain.PlainLoginModule required user_shared-user=fixed;",
    ];
    old.kill(0);
    launch(&mut old, 0, &new.bootstrap(), &[ENFORCING, &fixed].concat());
    old.wait_ready(0);
    let refusal = exits(1, &new, &format!("mirror reverse old --yes --to-http {}", old.url(0, "")));
    assert_contains(&refusal, &["user shared-user was revoked", "fixed PLAIN password"]);
    assert_eq!(old.consume("orders").len(), 3);
}

/// Two secured clusters that may mirror each other.
pub(super) fn mutual_pair() -> [Cluster; 2] {
    let [mut old, mut new] = planned_pair();
    old.secure();
    new.secure();
    let admin = |cluster: &Cluster| cluster.client_config("admin", &cluster.admin_password());
    let [old_login, new_login] = [&old, &new].map(|cluster| login_setting(cluster, &admin(cluster)));
    launch(&mut old, 0, &new.bootstrap(), &[&new_login]);
    launch(&mut new, 0, &old.bootstrap(), &[&old_login]);
    old.wait_ready(0);
    new.wait_ready(0);
    [old, new]
}

/// Returns what the command has printed, once the new mirror has caught up.
pub(super) fn reverse(from: &Cluster, to: &Cluster, scope: &str) -> String {
    let config = to.security_file("client.properties");
    let flags = format!("--to-http {} --to-command-config {}", to.url(0, ""), config.display());
    let printed = run(from, &format!("mirror reverse {scope} {flags} --yes"));
    run(to, "mirror status old --wait");
    printed
}

#[test]
fn neither_an_attach_nor_a_reversal_restores_a_user_or_a_replaced_password() {
    let [old, new] = mutual_pair();
    create_topic(&old, "orders");
    create_topic(&old, "other");
    for user in ["changed", "changed-there", "deleted", "kept"] {
        old.rookery(&["user", "create", user], "first-password");
    }
    run(&new, &format!("mirror create old --source {} --users", old.bootstrap()));
    run(&new, "mirror status old --wait");
    await_login(&new, "kept", "first-password");
    run(&new, "mirror failover old --yes");
    run(&new, "user delete deleted --yes");
    new.rookery(&["user", "set-password", "changed"], "second-password");
    run(&new, "mirror attach old --discard --yes");
    await_text(&new, "mirror status old", "user deleted: was revoked here");
    let remaining = ["admin", "changed", "changed-there", "kept"];
    assert_eq!(names(&new), remaining);

    run(&new, "mirror status old --wait");
    run(&new, "mirror failover old --yes");
    old.rookery(&["user", "set-password", "changed-there"], "second-password");
    reverse(&new, &old, "old orders");
    assert!(!logs_in(&old, "changed", "first-password"));
    await_login(&old, "changed", "second-password");
    reverse(&new, &old, "old");
    new.rookery(&["user", "set-password", "kept"], "second-password");
    await_login(&old, "kept", "second-password");
    assert_eq!(names(&old), remaining);
    assert!(logs_in(&old, "changed-there", "second-password"));
}
