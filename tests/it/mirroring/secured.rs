//! Tests mirroring and promotion between two clusters with TLS, SCRAM and ACLs.
//!
//! A promotion stops writes on the source (it fences the source), waits for the copy, and makes the
//! target's topics writable. The mirror is named `old`.

use super::*;
use crate::harness::expected;
use crate::http_security::Client;
use std::fs;
use std::path::Path;
use std::process::Command;

pub(super) const PASSWORD: &str = "password-of-the-mirror";

/// Ties a client config to `source`, and returns the setting that makes a node use it.
pub(super) fn login_setting(source: &Cluster, config: &Path) -> String {
    let login = fs::read_to_string(config).unwrap();
    fs::write(config, format!("{login}bootstrap.servers={}\n", source.bootstrap())).unwrap();
    format!("--set=mirror.client.configs={}", config.display())
}

/// Starts a secured source with the topic `orders`, and a target that logs in to it as `copier`.
/// That user does not exist yet.
pub(super) fn start_with_login(source: &mut Cluster, target: &mut Cluster, more: &[&str]) {
    source.secure();
    let setting = login_setting(source, &source.client_config("copier", PASSWORD));
    launch(target, 0, &source.bootstrap(), &[&[setting.as_str()], more].concat());
    start(source, target);
    target.wait_ready(0);
    create_topic(source, "orders");
}

#[test]
fn a_secured_source_is_copied_with_its_acls_and_quotas_and_its_password_stays_in_its_file() {
    let [mut source, mut target] = planned_pair();
    target.secure();
    start_with_login(&mut source, &mut target, &["--set=log.level=info,rookery=debug"]);

    let create = format!("mirror create old --source {} --acls --quotas", source.bootstrap());
    let refused_login = attempt(&target, &create);
    assert!(!refused_login.status.success());
    source.rookery(&["user", "create", "copier"], PASSWORD);
    run(&source, "acl allow copier describe,describe-configs --cluster --topic * --group *");
    run(&source, "acl allow alice read --topic orders");
    run(&source, "quota set --user alice consumer_byte_rate=765432");
    assert_contains(&exits(1, &target, &format!("{create} --dry-run")), &["error: topic orders", "Read", "alice"]);

    run(&target, &create);
    await_topic(&target, "orders", |topic| topic["error"].is_string());
    run(&source, "acl allow copier read --topic orders");
    run(&target, "mirror status old --wait");
    assert_eq!(target.consume("orders"), expected(3));
    await_text(&target, "acl list", "User:alice");
    await_text(&target, "quota list --output json", "765432");
    run(&target, "acl allow bob read --topic orders");
    run(&source, "acl delete --principal alice --yes");
    target.until("the ACL is removed", || (!run(&target, "acl list").contains("User:alice")).then_some(()));
    assert_contains(&run(&target, "acl list"), &["User:bob"]);

    let status = run(&target, "mirror failover old --output json --yes");
    await_text(&target, "audit list --resource Mirror:old", "failover");
    assert!(!format!("{status}{refused_login:?}").contains(PASSWORD));
    target.kill(0);
    let search = Command::new("grep").args(["-rlF", PASSWORD]).args([target.data_dir(0), target.log(0)]).output();
    let search = search.unwrap();
    assert_eq!(search.status.code(), Some(1), "{search:?}");
}

#[test]
fn unreadable_schemas_are_reported_and_hold_the_promotion() {
    let [mut source, mut target] = planned_pair();
    target.secure();
    start_with_login(&mut source, &mut target, &[]);
    Client::admin(&source, 0).ok("POST", "/subjects/orders-value/versions", r#"{"schema": "\"long\""}"#);
    source.rookery(&["user", "create", "copier"], PASSWORD);
    run(&source, "acl allow copier describe,describe-configs --cluster --group *");
    let create = format!("mirror create old --source {}", source.bootstrap());
    let dry_run = format!("{create} --dry-run");
    let hidden = attempt(&target, &dry_run);

    run(&source, "acl allow copier read,alter-configs --topic *");
    run(&source, "acl deny copier all --topic payroll");
    let remedy = "rookery acl allow USER read --topic _schemas";
    assert_contains(&exits(1, &target, &dry_run), &[remedy, "AlterConfigs in a literal ACL"]);
    assert_contains(&format!("{hidden:?}"), &["no schemas are copied"]);
    run(&target, &create);
    await_text(&target, "health --cluster --output json", remedy);
    let await_wait = |name: &str, part: &str| {
        await_topic(&target, name, |topic| topic["waiting_for"].as_str().is_some_and(|text| text.contains(part)));
    };
    run(&target, "mirror promote old --no-wait");
    await_wait("orders", "topic _schemas");
    // The source is not fenced meanwhile.
    source.produce("orders", 3..4);

    run(&source, "acl allow copier read --topic _schemas");
    await_wait("_schemas", "in a literal ACL");
    let admin = Client::admin(&target, 0);
    let alice = admin.create_alice();
    admin.grant(&["ALL:TOPIC:*", "!ALL:TOPIC:payroll"]);
    assert_eq!(alice.send("POST", "~/topics/_schemas/records:search", "{}").status, 403);
    assert_eq!(alice.send("DELETE", "~/topics/_schemas", "").status, 403);

    run(&source, "acl allow copier alter-configs --topic _schemas");
    for name in ["orders", "_schemas"] {
        await_topic(&target, name, |topic| topic["state"] == "promoted");
    }
    assert_eq!(alice.send("POST", "~/topics/_schemas/records:search", "{}").status, 403);
    assert_eq!(alice.get("/subjects/orders-value/versions/1")["id"], 1);
}

#[test]
fn a_promotion_waits_until_the_schemas_topic_is_created() {
    let [mut source, mut target] = planned_pair();
    start_with_login(&mut source, &mut target, &[]);
    Client::admin(&source, 0).ok("POST", "/subjects/orders-value/versions", r#"{"schema": "\"long\""}"#);
    source.rookery(&["user", "create", "copier"], PASSWORD);
    run(&source, "acl allow copier describe,describe-configs --cluster --group *");
    run(&source, "acl allow copier read,describe-configs,alter-configs --topic orders");
    // The mirror cannot create a topic whose configs it may not read.
    run(&source, "acl allow copier read --topic _schemas");
    run(&target, &format!("mirror create old --source {} --acls=false", source.bootstrap()));
    await_end(&target, "orders", 3);
    run(&target, "mirror promote old orders --no-wait");
    let wait = "the creation of topic _schemas";
    await_topic(&target, "orders", |topic| topic["waiting_for"].as_str().is_some_and(|text| text.contains(wait)));

    run(&source, "acl allow copier describe-configs --topic _schemas");
    await_topic(&target, "orders", |topic| topic["state"] == "promoted");
    target.until("the schema is served", || {
        target.get(0, "/subjects/orders-value/versions/1").filter(|it| it["id"] == 1)
    });
}

#[test]
fn a_promotion_waits_until_the_source_shows_whether_it_has_schemas() {
    for has_schemas in [true, false] {
        let [mut source, mut target] = planned_pair();
        start_with_login(&mut source, &mut target, &[]);
        if has_schemas {
            Client::admin(&source, 0).ok("POST", "/subjects/orders-value/versions", r#"{"schema": "\"long\""}"#);
        }
        source.rookery(&["user", "create", "copier"], PASSWORD);
        run(&source, "acl allow copier describe,describe-configs --cluster --group *");
        run(&source, "acl allow copier read,describe-configs,alter-configs --topic orders");
        run(&target, &format!("mirror create old --source {} --acls=false", source.bootstrap()));
        run(&target, "mirror status old --wait");
        let obstacle = "topic _schemas, which the source hides";
        assert_contains(&exits(1, &target, "mirror promote old --dry-run"), &[obstacle, "--exclude-topics"]);
        run(&target, "mirror promote old orders --no-wait");
        await_obstacle(&target, "orders", obstacle);
        // The source is not fenced meanwhile.
        source.produce("orders", 3..4);

        run(&source, "acl allow copier read,describe-configs --topic _schemas");
        await_topic(&target, "orders", |topic| topic["state"] == "promoted");
        assert_eq!(target.consume("orders"), expected(4));
        if has_schemas {
            assert_contains(&target.consume("_schemas").concat(), &["orders-value"]);
        }
    }
}

#[test]
fn reverse_logs_in_to_the_other_cluster_only_with_its_own_file() {
    let [mut old, mut new] = planned_pair();
    new.secure();
    launch(&mut new, 0, &old.bootstrap(), &[]);
    let config = new.client_config("admin", &new.admin_password());
    let setting = login_setting(&new, &config);
    // Without a login it admits everyone, but it refuses the other cluster's admin.
    launch(&mut old, 0, &new.bootstrap(), &[&setting, "--set=http.authentication=optional"]);
    old.wait_ready(0);
    new.wait_ready(0);
    create_topic(&old, "orders");
    mirror(&old, &new);
    run(&new, "mirror promote old");

    let reverse = format!("mirror reverse old --to-http {} --yes", old.url(0, ""));
    assert_contains(&exits(1, &new, &format!("{reverse} --to-command-config {}", config.display())), &["401"]);
    run(&new, &reverse);
}

#[test]
fn a_user_who_sees_only_one_topic_and_one_group_can_promote() {
    let [mut source, mut target] = planned_pair();
    start_with_login(&mut source, &mut target, &[]);
    source.rookery(&["user", "create", "copier"], PASSWORD);
    run(&source, "acl allow copier read,describe-configs,alter-configs --topic orders");
    run(&source, "acl allow copier describe,describe-configs --group billing");
    run(&source, "group reset billing orders --to 2 --yes");
    run(&source, "group reset hidden orders --to 1 --yes");

    let create = format!("mirror create old --source {}", source.bootstrap());
    assert_contains(&exits(1, &target, &create), &["Describe on the source cluster", "--acls=false"]);
    run(&target, &format!("{create} --acls=false"));
    run(&target, "mirror status old --wait");
    await_text(&target, "health --cluster --output json", "no schemas are copied");
    run(&target, "mirror promote old --no-wait");
    await_obstacle(&target, "orders", "topic _schemas, which the source hides");
    run(&target, "mirror alter old --exclude-topics _schemas");
    await_topic(&target, "orders", |topic| topic["state"] == "promoted");
    assert_eq!(["billing", "hidden"].map(|group| committed(&target, group)), [Some(2), None]);
}
