//! Tests how a mirror copies ACLs. It fails closed: while it cannot copy a topic's ACLs, it holds
//! the topic back or serves no newer records. Commands and the mirror act as the anonymous user.

use super::*;
use crate::harness::{agent, expected};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::DeleteAclsRequest;
use rookery_protocol::messages::delete_acls::DeleteAclsFilter;
use rookery_raft::record::AclPermission;
use serde_json::json;

const AUTHORIZER: &str = "--set=authorizer.class.name=standard";
const SUPER_USER: &str = "--set=super.users=User:ANONYMOUS";
const ALLOW_EVERYONE: &str = "--set=allow.everyone.if.no.acl.found=true";
pub(super) const ENFORCING: &[&str] = &[AUTHORIZER, SUPER_USER];

/// The source has the topic `orders`.
pub(super) fn pair_with(of_source: &[&str], of_target: &[&str]) -> [Cluster; 2] {
    let [mut source, mut target] = planned_pair();
    launch(&mut target, 0, &source.bootstrap(), of_target);
    launch(&mut source, 0, &target.bootstrap(), of_source);
    source.wait_ready(0);
    create_topic(&source, "orders");
    target.wait_ready(0);
    [source, target]
}

pub(super) fn mirror_with_acls(source: &Cluster, target: &Cluster) {
    run(target, &format!("mirror create old --source {} --acls --exclude-topics later", source.bootstrap()));
}

fn acls_url(cluster: &Cluster) -> String {
    let view = cluster.view(0).unwrap();
    cluster.url(0, &format!("/v3/clusters/{}/acls", view["cluster_id"].as_str().unwrap()))
}

/// Adds an ACL that no mirror copies: it is too long for the controller's record of copied entries.
fn add_long_acl(cluster: &Cluster, permission: &str, topic: &str) {
    let principal = format!("User:interns{}", "x".repeat(4043));
    let acl = json!({
        "resource_type": "TOPIC", "resource_name": topic, "pattern_type": "LITERAL",
        "principal": principal, "host": "*", "operation": "READ", "permission": permission,
    });
    agent().post(acls_url(cluster)).send_json(acl).unwrap();
}

pub(super) fn has_acl(cluster: &Cluster, user: &str) -> bool {
    run(cluster, "acl list").contains(&format!("User:{user}"))
}

/// Waits until the mirror holds the topic back for its ACLs. Fails if the topic is copied instead.
fn await_hold(cluster: &Cluster, name: &str) {
    await_topic(cluster, name, |topic| {
        assert_ne!(topic["state"], "mirroring", "{name} is copied without its ACLs");
        topic["error"].as_str().is_some_and(|error| error.contains("held until") && error.contains("--acls=false"))
    });
}

#[test]
fn no_topic_begins_to_arrive_while_the_acls_cannot_be_read() {
    let [source, mut target] = pair_with(&[AUTHORIZER, ALLOW_EVERYONE], ENFORCING);
    run(&source, "acl allow ANONYMOUS all --cluster --topic *");
    create_topic(&source, "recreated");
    create_topic(&source, "later");
    mirror_with_acls(&source, &target);
    await_end(&target, "recreated", 3);

    run(&source, "acl deny ANONYMOUS describe --cluster");
    run(&source, "acl deny analyst read --topic payroll --topic recreated --topic later");
    create_topic(&source, "payroll");
    run(&source, "topic delete recreated --yes");
    run(&source, "topic create recreated --partitions 1");
    source.produce("recreated", 10..15);
    await_hold(&target, "payroll");
    await_stop(&target, "recreated");
    run(&target, "mirror resync old recreated --yes");
    run(&target, "mirror alter old --exclude-topics none");
    await_hold(&target, "later");

    target.kill(0);
    launch(&mut target, 0, &source.bootstrap(), ENFORCING);
    target.wait_ready(0);
    for topic in ["payroll", "recreated", "later"] {
        await_hold(&target, topic);
    }
    assert_eq!(target.consume("recreated"), expected(3));
    source.produce("orders", 3..6);
    await_end(&target, "orders", 6);
    target.until("health names the cause", || {
        target.get(0, "/admin/v1/health")?.to_string().contains("serve no newer records").then_some(())
    });
    await_served(&target, "orders", 3);

    let cluster_deny = DeleteAclsFilter { permission_type: AclPermission::Deny as i8, ..acls_of("ANONYMOUS") };
    assert_eq!(delete_acls(&source, vec![cluster_deny]), [0]);
    await_end(&target, "payroll", 3);
    assert!(has_acl(&target, "analyst"));
    await_end(&target, "recreated", 5);
    await_end(&target, "later", 3);
    await_served(&target, "orders", 6);
}

/// Waits until Fetch returns exactly `count` records. The command and the HTTP API must agree.
pub fn await_served(cluster: &Cluster, topic: &str, count: usize) {
    let fetched = || batches(cluster, topic).last().map_or(0, RecordBatch::next_offset) as usize;
    cluster.until(&format!("{topic} serves {count} records"), || (fetched() == count).then_some(()));
    assert_eq!(cluster.consume(topic), expected(count));
    let id = cluster.view(0).unwrap()["cluster_id"].as_str().unwrap().to_owned();
    let records_from = |offset: usize| {
        let page = cluster.get(0, &format!("/v3/clusters/{id}/topics/{topic}/partitions/0/records?offset={offset}"));
        page.unwrap()["data"].as_array().unwrap().len()
    };
    assert_eq!([count - 1, count].map(records_from), [1, 0]);
}

#[test]
fn newer_records_of_a_topic_without_its_deny_are_stored_and_served_only_after_a_failover() {
    let [source, target] = pair_with(ENFORCING, ENFORCING);
    create_topic(&source, "public");
    mirror_with_acls(&source, &target);
    for topic in ["orders", "public"] {
        await_end(&target, topic, 3);
    }
    add_long_acl(&source, "DENY", "orders");
    await_text(&target, "mirror status old", "User:interns");
    for topic in ["orders", "public"] {
        source.produce(topic, 3..6);
        await_end(&target, topic, 6);
    }
    await_served(&target, "public", 6);
    await_served(&target, "orders", 3);
    run(&target, "mirror failover old --yes");
    await_served(&target, "orders", 6);
}

#[test]
fn an_entry_that_cannot_be_copied_holds_back_no_deny_and_no_revocation() {
    let [source, target] = pair_with(ENFORCING, ENFORCING);
    run(&source, "acl allow leaver read --topic orders");
    mirror_with_acls(&source, &target);
    await_text(&target, "acl list", "User:leaver");

    add_long_acl(&source, "DENY", "payroll");
    add_long_acl(&source, "DENY", "bonuses");
    run(&source, "acl allow newcomer read --topic *");
    run(&source, "acl deny analyst read --topic orders");
    run(&source, "acl delete --principal leaver --yes");
    for topic in ["payroll", "bonuses", "public"] {
        create_topic(&source, topic);
    }
    await_end(&target, "public", 3);
    assert_eq!(["analyst", "leaver", "newcomer"].map(|user| has_acl(&target, user)), [true, false, false]);
    await_hold(&target, "payroll");
    await_hold(&target, "bonuses");
    run(&source, "topic create _schemas --partitions 1");
    await_hold(&target, "_schemas");
    run(&target, "mirror alter old --exclude-topics _schemas");

    run(&target, "mirror promote old --no-wait");
    await_topic(&target, "orders", |topic| topic["waiting_for"].as_str().is_some_and(|it| it.contains("the ACLs")));
    run(&source, "acl delete --topic payroll --topic bonuses --yes");
    await_topic(&target, "payroll", |topic| topic["state"] == "promoted");
    assert_eq!(target.consume("payroll"), expected(3));
    assert!(has_acl(&target, "newcomer"));
}

#[test]
fn a_missing_allow_leaves_no_resource_open_to_everyone() {
    let [source, target] = pair_with(ENFORCING, &[AUTHORIZER, SUPER_USER, ALLOW_EVERYONE]);
    run(&source, "acl allow leaver read --topic orders");
    run(&source, "acl allow retired all --cluster --group *");
    mirror_with_acls(&source, &target);
    await_end(&target, "orders", 3);

    add_long_acl(&source, "ALLOW", "orders");
    add_long_acl(&source, "ALLOW", "payroll");
    run(&source, "acl delete --principal leaver --yes");
    create_topic(&source, "payroll");
    await_hold(&target, "payroll");
    assert_contains(&exits(1, &target, "acl check stranger read --topic orders"), &["denied"]);

    run(&source, "acl allow intern read --topic orders --topic payroll");
    await_end(&target, "payroll", 3);
    assert!(!has_acl(&target, "leaver"));

    add_long_acl(&source, "DENY", "bonuses");
    run(&source, "acl allow successor all --cluster --group billing");
    run(&source, "acl delete --principal retired --yes");
    create_topic(&source, "bonuses");
    await_hold(&target, "bonuses");
    for action in ["alter --cluster", "read --group billing"] {
        assert_contains(&exits(1, &target, &format!("acl check stranger {action}")), &["denied"]);
    }
}

#[test]
fn a_new_mirror_of_a_source_that_enforces_acls_copies_them_or_is_refused() {
    let [source, mut target] = pair_with(ENFORCING, &[]);
    run(&source, "acl allow alice read --topic orders");
    let create = format!("mirror create old --source {}", source.bootstrap());
    assert_contains(&exits(1, &target, &create), &["authorizer.class.name", "--acls=false"]);

    target.kill(0);
    launch(&mut target, 0, &source.bootstrap(), ENFORCING);
    target.wait_ready(0);
    target.until("the mirror is created", || attempt(&target, &create).status.success().then_some(()));
    await_end(&target, "orders", 3);
    assert!(has_acl(&target, "alice"));

    let settings = json!({ "source": [source.bootstrap()], "topics": [".*"] });
    agent().put(target.url(0, "/admin/v1/mirrors/old")).send_json(settings).unwrap();
    assert_eq!(target.get(0, "/admin/v1/mirrors/old").unwrap()["settings"]["acls"], true);
}

#[test]
fn only_the_cluster_that_receives_acls_needs_an_authorizer() {
    let [enforcing, open] = pair_with(ENFORCING, &[]);
    run(&enforcing, "acl allow alice read --topic orders");
    mirror_with_acls(&enforcing, &open);
    await_hold(&open, "orders");
    await_text(&open, "why mirror old", "authorizer.class.name");
    run(&open, "mirror alter old --acls=false");
    await_end(&open, "orders", 3);

    create_topic(&open, "public");
    mirror_with_acls(&open, &enforcing);
    await_end(&enforcing, "public", 3);
}

#[test]
fn a_topic_that_resumes_in_a_paused_mirror_gets_new_denies() {
    let [source, target] = pair_with(ENFORCING, ENFORCING);
    mirror_with_acls(&source, &target);
    await_end(&target, "orders", 3);
    run(&target, "mirror pause old");
    run(&source, "acl deny analyst read --topic orders");
    run(&target, "mirror resume old orders");
    await_text(&target, "acl list", "User:analyst");
}

fn acls_of(user: &str) -> DeleteAclsFilter {
    const ANY: i8 = 1;
    DeleteAclsFilter {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: Some(format!("User:{user}").into()),
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    }
}

/// Returns the error code of each filter.
fn delete_acls(cluster: &Cluster, filters: Vec<DeleteAclsFilter>) -> Vec<i16> {
    let response = call(cluster.nodes[0].kafka, 3, &DeleteAclsRequest { filters });
    response.filter_results.iter().map(|result| result.error_code).collect()
}

#[test]
fn a_deletion_that_a_mirror_would_undo_is_refused_and_a_local_deny_lasts() {
    let [source, target] = pair_with(ENFORCING, ENFORCING);
    for (cluster, user) in [(&source, "leaver"), (&source, "both"), (&target, "both"), (&target, "local")] {
        run(cluster, &format!("acl allow {user} read --topic orders"));
    }
    mirror_with_acls(&source, &target);
    await_end(&target, "orders", 3);
    run(&target, "mirror promote old orders");
    run(&target, "acl deny leaver all --topic * --group * --transactional-id * --cluster");

    let explanation = ["mirror old", "--acls=false", "rookery acl deny"];
    for user in ["leaver", "both"] {
        assert_contains(&exits(1, &target, &format!("acl delete --principal {user} --yes")), &explanation);
    }
    let refused = ErrorCode::PolicyViolation.code();
    assert_eq!(delete_acls(&target, vec![acls_of("local"), acls_of("leaver")]), [refused; 2]);
    let url = format!("{}?resource_type=ANY&pattern_type=ANY&operation=ANY&permission=ANY", acls_url(&target));
    let mut response = agent().delete(url).config().http_status_as_error(false).build().call().unwrap();
    assert_eq!(response.status(), 400);
    assert_contains(&response.body_mut().read_to_string().unwrap(), &explanation);
    run(&target, "acl delete --principal local --yes");

    // The mirror did not create this one, so it only stops objecting.
    run(&source, "acl delete --principal both --yes");
    target.until("the deletion is accepted", || {
        attempt(&target, "acl delete --principal both --yes").status.success().then_some(())
    });
    assert_contains(&exits(1, &target, "acl check leaver read --topic orders"), &["denied"]);

    run(&target, "mirror pause old");
    assert_eq!(delete_acls(&target, vec![acls_of("leaver")]), [refused]);
    run(&target, "mirror alter old --acls=false");
    run(&target, "acl delete --principal leaver --yes");
    assert!(!has_acl(&target, "leaver"));
}

#[test]
fn a_copied_write_freeze_holds_the_promotion() {
    let [source, target] = pair_with(ENFORCING, ENFORCING);
    run(&source, "acl allow shop write --topic orders");
    run(&source, "acl deny * all --topic *");
    mirror_with_acls(&source, &target);
    await_end(&target, "orders", 3);
    run(&target, "mirror promote old --no-wait");
    await_obstacle(&target, "orders", "DENY User:* ALL");
    run(&source, "acl deny shop write --topic orders");
    run(&source, "acl delete --principal * --yes");
    await_obstacle(&target, "orders", "DENY User:shop WRITE");
    assert_eq!(source.produce_once(0, "orders", 0), "NONE");
    run(&source, "acl delete --principal shop --yes");
    assert_contains(&run(&target, "mirror promote old"), &["only super users may write"]);
}

#[test]
fn no_topic_is_fenced_unless_all_can_be() {
    let [source, target] = pair_with(&[AUTHORIZER, ALLOW_EVERYONE], &[]);
    create_topic(&source, "payroll");
    run(&source, "acl allow ANONYMOUS read,describe-configs --topic payroll");
    run(&target, &format!("mirror create old --source {} --acls=false", source.bootstrap()));
    run(&target, "mirror status old --wait");
    run(&target, "mirror promote old --no-wait");
    await_obstacle(&target, "payroll", "AlterConfigs");
    assert_eq!(source.produce_once(0, "orders", 0), "NONE");
}

#[test]
fn the_members_of_a_denied_group_arrive_before_the_records_and_follow_the_source() {
    let [source, target] = pair_with(ENFORCING, ENFORCING);
    run(&source, "acl allow * read --topic *");
    run(&source, "acl deny Group:interns read --topic orders");
    run(&source, "user add-group ivy interns unused");
    run(&target, "user add-group local interns");
    mirror_with_acls(&source, &target);
    await_end(&target, "orders", 3);
    assert_contains(&exits(1, &target, "acl check ivy read --topic orders"), &["Group:interns"]);
    assert!(!run(&target, "user groups").contains("unused"));
    assert_contains(&exits(1, &target, "user remove-group ivy interns"), &["mirror old would restore"]);

    run(&source, "user remove-group ivy interns");
    run(&source, "user add-group joe interns");
    target.until("the members follow", || {
        let members = run(&target, "user groups");
        (members.contains("joe") && !members.contains("ivy")).then_some(())
    });
    assert_contains(&run(&target, "user groups"), &["local"]);
}

#[test]
fn a_deny_for_a_group_holds_its_topics_while_this_cluster_ignores_the_claims_of_tokens() {
    let (_keys, settings) = crate::http_security::bearer::provider();
    let flags = Vec::from_iter(settings.iter().map(|setting| format!("--set={setting}")));
    let ignoring = Vec::from_iter(flags.iter().map(String::as_str).chain(ENFORCING.iter().copied()));
    let reading = [&ignoring[..], &["--set=sasl.oauthbearer.groups.claim.name=groups"]].concat();
    let [source, mut target] = pair_with(&reading, &ignoring);
    mirror_with_acls(&source, &target);
    await_end(&target, "orders", 3);
    run(&source, "acl deny Group:interns read --topic payroll");
    create_topic(&source, "payroll");
    await_hold(&target, "payroll");

    target.kill(0);
    launch(&mut target, 0, &source.bootstrap(), &reading);
    target.wait_ready(0);
    await_end(&target, "payroll", 3);
    exits(1, &target, "acl check ivy read --topic payroll --member-of interns");
}

#[test]
fn the_source_adds_no_member_to_a_group_that_administers_only_this_cluster() {
    let [source, target] = pair_with(ENFORCING, ENFORCING);
    run(&target, "acl allow Group:ops all --cluster");
    for group in ["ops", "dev"] {
        run(&source, &format!("acl allow Group:{group} read --topic orders"));
        run(&source, &format!("user add-group ivy {group}"));
    }
    mirror_with_acls(&source, &target);
    await_text(&target, "user groups ivy", "dev");
    await_text(&target, "mirror status old", "administer this cluster");
    exits(1, &target, "acl check ivy alter --cluster");
}
