//! Tests the resources that a node declares at startup: `apply.files` and `KAFKA_CREATE_TOPICS`.

use super::NO_CHANGES;
use super::holding::AUTHORIZER;
use crate::harness::{Cluster, Role, call, refused};
use crate::mirroring::{assert_contains, exits, run};
use rookery_protocol::messages::MetadataRequest;
use rookery_protocol::messages::metadata::MetadataRequestTopic;
use std::fs;

const FILE: &str = r#"
owner: shop
cluster:
  config: {log.retention.ms: 2d}
topics:
  - {name: orders, partitions: 6, config: {retention.ms: 30d}}
  - name: obsolete
  - {name: edited, partitions: 1}
queues:
  - name: emails
users:
  - {name: billing, password: {file: billing.password}}
acls:
  - {principal: billing, allow: read, topic: orders}
quotas:
  - {user: billing, consumer_byte_rate: 1MiB}
schemas:
  - {subject: orders-value, type: avro, schema: '"long"'}
"#;

fn restart(cluster: &mut Cluster, nodes: std::ops::Range<usize>, flags: &[&str], variables: &[(&str, &str)]) {
    for i in nodes.clone() {
        if cluster.is_running(i) {
            cluster.kill(i);
        }
    }
    nodes.clone().for_each(|i| cluster.launch_in(i, flags, variables));
    nodes.for_each(|i| cluster.wait_ready(i));
}

fn warnings(cluster: &Cluster) -> String {
    cluster.get(0, "/health/ready").unwrap()["warnings"].to_string()
}

#[test]
fn three_nodes_apply_each_entry_once_and_a_restart_undoes_no_change() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("shop.yaml");
    fs::write(&file, FILE).unwrap();
    fs::write(directory.path().join("billing.password"), "first-secret").unwrap();
    let flag = format!("--apply={}", directory.path().display());
    let flags = [flag.as_str(), "--set=offsets.topic.num.partitions=1"];
    let mut cluster = Cluster::planned(&[Role::Both; 3]);
    cluster.secure();
    let changes = |cluster: &Cluster| {
        let logs = String::from_iter((0..3).map(|i| fs::read_to_string(cluster.log(i)).unwrap()));
        assert!(!logs.contains("first-secret") && !logs.contains("cannot apply"), "{logs}");
        logs.matches("applied at the start").count()
    };

    restart(&mut cluster, 0..3, &flags, &[]);
    let apply = format!("apply {}", file.display());
    assert_eq!(run(&cluster, &format!("{apply} --dry-run")), NO_CHANGES);
    assert_contains(&run(&cluster, "export --only topics"), &["replicas: 3"]);
    assert_eq!(changes(&cluster), 10);

    run(&cluster, "topic delete obsolete --yes");
    run(&cluster, "config set topic orders retention.ms=60d --yes");
    run(&cluster, "user delete billing --yes");
    let drift = exits(5, &cluster, &format!("{apply} --dry-run"));
    restart(&mut cluster, 0..3, &flags, &[]);
    assert_eq!(exits(5, &cluster, &format!("{apply} --dry-run")), drift);

    // The last node does not wait for the others, which have not read the edit.
    fs::write(&file, FILE.replace("partitions: 1", "partitions: 2")).unwrap();
    restart(&mut cluster, 2..3, &flags, &[]);
    assert_eq!(changes(&cluster), 11);
    assert_eq!(exits(5, &cluster, &format!("{apply} --dry-run")), drift);

    fs::write(&file, "owner: shop").unwrap();
    assert_contains(&exits(5, &cluster, &format!("{apply} --prune --dry-run")), &["- topic edited", "- queue emails"]);
}

#[test]
fn a_node_with_data_keeps_serving_when_its_files_are_wrong_or_would_lose_records() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("shop.yaml");
    let flag = format!("--apply={}", directory.path().display());
    let mut cluster = Cluster::planned(&[Role::Both]);
    let mut restart_with = |text: &str| {
        fs::write(&file, text).unwrap();
        restart(&mut cluster, 0..1, &[&flag], &[]);
        (warnings(&cluster), run(&cluster, "export --only topics"))
    };
    assert!(!restart_with("# nothing yet").0.contains("shop.yaml"));
    let (_, topics) = restart_with("topics: [{name: orders, config: {retention.ms: 30d}}]");
    assert_contains(&topics, &["orders"]);
    for (text, cause) in [
        ("topics: [{name: orders, partitons: 2}]", "did you mean `partitions`"),
        ("topics: [{name: orders, config: {retention.ms: 1d}}]", "--accept-data-loss"),
    ] {
        let (warnings, after) = restart_with(text);
        assert_contains(&warnings, &["shop.yaml:1", cause]);
        assert_eq!(after, topics);
    }
    run(&cluster, &format!("apply {} --accept-data-loss", file.display()));
    cluster.until("the finding ends", || (!warnings(&cluster).contains("shop.yaml")).then_some(()));

    fs::write(&file, "topcs: []").unwrap();
    let new = tempfile::tempdir().unwrap();
    let data = format!("--data-dir={}", new.path().display());
    let ports = ["--listen=127.0.0.1:0", "--peer=127.0.0.1:0", "--http=127.0.0.1:0"];
    let (error, _) = refused(&[&["server", &flag, &data], &ports[..]].concat());
    assert_contains(&error, &["apply.files", "shop.yaml:1", "did you mean `topics`"]);
}

#[test]
fn the_variable_creates_the_topics_that_it_can_and_changes_none() {
    let mut cluster = Cluster::start(1);
    run(&cluster, "topic create older --partitions 1");
    let list = "wide:1:3,orders:4:1,state:1:1:compact, older:5:1:compact,broken:x";
    restart(&mut cluster, 0..1, &[], &[("KAFKA_CREATE_TOPICS", list)]);
    let expected = "topics:
        - {name: orders, partitions: 4}
        - {name: state, config: {cleanup.policy: compact}}
        - {name: older, partitions: 1}";
    assert_eq!(super::apply(0, &cluster, "--dry-run", expected), NO_CHANGES);
    assert_eq!(run(&cluster, "export --only topics").matches("compact").count(), 1);
    assert_contains(&warnings(&cluster), &["KAFKA_CREATE_TOPICS", "topic wide"]);
    let log = fs::read_to_string(cluster.log(0)).unwrap();
    assert!(log.contains("skipped `broken:x`") && !log.contains("create.topics"), "{log}");

    run(&cluster, "topic delete orders --yes");
    restart(&mut cluster, 0..1, &[], &[("KAFKA_CREATE_TOPICS", list)]);
    assert!(!run(&cluster, "topic list").contains("orders"));
}

#[test]
fn a_start_keeps_added_memberships_and_a_topic_in_the_variable_and_a_file_is_applied_once() {
    let directory = tempfile::tempdir().unwrap();
    let flag = format!("--apply={}", directory.path().display());
    let mut cluster = Cluster::planned(&[Role::Both]);
    let restart_with = |cluster: &mut Cluster, user: &str| {
        let file =
            format!("{{topics: [{{name: orders, config: {{retention.ms: 30d}}}}], users: [{{name: u, {user}}}]}}");
        fs::write(directory.path().join("shop.yaml"), file).unwrap();
        restart(cluster, 0..1, &[&flag], &[("KAFKA_CREATE_TOPICS", "orders:2:1"), ("SECRET", "only-for-tests")]);
    };
    restart_with(&mut cluster, "groups: dev");
    run(&cluster, "topic delete orders --yes");
    run(&cluster, "user add-group u suspended");
    restart_with(&mut cluster, "groups: [dev, ops], password: {env: SECRET}");
    assert!(!run(&cluster, "topic list").contains("orders"));
    assert_contains(&run(&cluster, "user groups"), &["dev, ops, suspended"]);
    assert_contains(&run(&cluster, "user list"), &["SCRAM-SHA-512"]);
}

/// Restarts a node that has an authorizer with this file. Returns its warnings.
fn start_with(cluster: &mut Cluster, file: &str, password: &str) -> String {
    let path = cluster.log(0).with_extension("yaml");
    fs::write(&path, file).unwrap();
    let flag = format!("--apply={}", path.display());
    restart(cluster, 0..1, &[&flag, AUTHORIZER[0], AUTHORIZER[1]], &[("SECRET", password)]);
    warnings(cluster)
}

/// The export of all users, ACLs and quotas.
fn rights(cluster: &Cluster) -> String {
    run(cluster, "export --only users,acls,quotas")
}

#[test]
fn an_edit_revokes_what_it_removed_and_an_older_file_gives_nothing_back() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    let first = "{users: [{name: ann, groups: [dev, ops]}, {name: leaver, password: {env: SECRET}}],
        acls: [{principal: ann, allow: read, topic: [payroll, orders]}], quotas: [{user: ann, producer_byte_rate: 9}]}";
    let second = "{users: [{name: ann, groups: [dev]}], acls: [{principal: ann, allow: read, topic: orders}]}";
    start_with(&mut cluster, first, "only-for-tests");
    run(&cluster, "acl allow ann read --topic manual");
    assert!(!start_with(&mut cluster, second, "").contains("yaml"));
    let narrowed = rights(&cluster);
    assert_contains(&narrowed, &["[dev]", "orders", "manual"]);
    assert!(["payroll", "leaver", "quotas"].iter().all(|gone| !narrowed.contains(gone)), "{narrowed}");

    assert_contains(&start_with(&mut cluster, first, "only-for-tests"), &["these files are older"]);
    assert_eq!(rights(&cluster), narrowed);
    start_with(&mut cluster, "# no document", "");
    assert_eq!(rights(&cluster), narrowed);
    start_with(&mut cluster, &second.replace("orders", "[orders, payroll]"), "");
    assert_contains(&rights(&cluster), &["payroll"]);
}

#[test]
fn a_start_lifts_no_deny() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    let file = "{users: [{name: ann, groups: [dev, temps]}], acls: [{principal: 'Group:temps', deny: read, topic: t}]}";
    start_with(&mut cluster, file, "");
    assert_contains(&start_with(&mut cluster, "acls: []", ""), &["lifts a Deny"]);
    assert_contains(&rights(&cluster), &["groups: [temps]", "deny: [read]"]);

    run(&cluster, "acl delete --principal Group:temps --yes");
    run(&cluster, "user remove-group ann temps");
    start_with(&mut cluster, &file.replace("dev", "ops"), "");
    assert_contains(&rights(&cluster), &["groups: [ops, temps]", "deny: [read]"]);
}

#[test]
fn a_refused_entry_holds_back_no_other_and_its_correction_restores_no_right() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    let file = r#"{cluster: {config: {log.retention.ms: 9d}}, topics: [{name: fine}, {name: state, replicas: 2, config: {cleanup.policy: compact}}],
        queues: [{name: jobs, topic: state}], users: [{name: bob, groups: staff}],
        acls: [{principal: eve, allow: read, topic: fine}],
        schemas: [{subject: a, type: avro, schema: '{"type": "record", "name": "A", "fields": []}'},
          {subject: b, type: avro, schema: '["A", "strng"]', references: [{name: A, subject: a}]}]}"#;
    assert_contains(&start_with(&mut cluster, file, ""), &["topic state", "subject b"]);
    assert_contains(&run(&cluster, "export"), &["name: fine", "staff", "User:eve", "subject: a"]);
    let topics = ["state", "other"].map(|name| MetadataRequestTopic { name: Some(name.into()), ..Default::default() });
    let request =
        MetadataRequest { topics: Some(topics.into()), allow_auto_topic_creation: true, ..Default::default() };
    call(cluster.nodes[0].kafka, 12, &request);
    let listed = run(&cluster, "topic list");
    assert!(listed.contains("other") && !listed.contains("state"), "{listed}");

    run(&cluster, "acl delete --principal eve --yes");
    run(&cluster, "user remove-group bob staff");
    let corrected = file.replace("strng", "string").replace("replicas: 2", "replicas: 1");
    // The second edit mistypes the revoked entry, and the third corrects it.
    for file in [corrected.clone(), corrected.replace("eve", "eev"), corrected.replace("name: fine", "name: more")] {
        assert!(!start_with(&mut cluster, &file, "").contains("yaml"));
    }
    let export = run(&cluster, "export");
    assert_contains(&export, &["cleanup.policy: compact", "name: jobs", "subject: b"]);
    assert!(!export.contains("acls:") && !export.contains("staff"), "{export}");
}

#[test]
fn a_start_sets_an_edited_password_once_and_never_an_earlier_one() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    let has_password = |cluster: &Cluster, password: &str| {
        let path = cluster.log(0).with_extension("password");
        fs::write(&path, password).unwrap();
        let file = serde_json::json!({ "users": [{ "name": "ann", "password": { "file": path } }] });
        cluster.rookery_fallible(&["apply", "-", "--dry-run"], &file.to_string()).stdout == NO_CHANGES.as_bytes()
    };
    let file = "users: [{name: ann, password: {env: SECRET}}]";
    start_with(&mut cluster, file, "leaked-secret");
    start_with(&mut cluster, file, "edited-secret");
    assert!(has_password(&cluster, "edited-secret") && !has_password(&cluster, "leaked-secret"));
    cluster.rookery(&["user", "set-password", "ann"], "manual-secret\n");
    start_with(&mut cluster, &file.replace("ann,", "ann, groups: ops,"), "edited-secret");
    assert!(has_password(&cluster, "manual-secret"));
    assert_contains(&start_with(&mut cluster, file, "leaked-secret"), &["these files are older"]);
    assert!(has_password(&cluster, "manual-secret"));
    run(&cluster, "user delete ann --yes");
    start_with(&mut cluster, &file.replace("ann,", "ann, groups: dev,"), "edited-secret");
    assert!(!run(&cluster, "user list").contains("ann"));
}
