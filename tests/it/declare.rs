//! Tests `rookery apply` and `rookery export` on real nodes.
//!
//! `apply` makes the cluster match a file of resources. A file may name an owner, and `--prune`
//! removes what that owner declared earlier and no longer does. A dry run exits with 5 if it finds
//! changes to make.

mod at_start;
mod holding;

use crate::harness::{BINARY, Cluster, Role};
use crate::mirroring::{assert_contains, both_streams, exits, run};
use crate::terminal::on_terminal;
use std::fs;
use std::process::{Command, Stdio};

const NO_CHANGES: &str = "no changes\n";
const PRUNE: &str = "--prune --accept-data-loss";

fn start(settings: &[&str]) -> Cluster {
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_with(0, &[&["--set=offsets.topic.num.partitions=1"], settings].concat());
    cluster.wait_ready(0);
    cluster
}

/// Applies `file` from standard input, checks the exit code, and returns both streams.
#[track_caller]
fn apply(code: i32, cluster: &Cluster, flags: &str, file: &str) -> String {
    let output =
        cluster.rookery_fallible(&Vec::from_iter(["apply", "-"].into_iter().chain(flags.split_whitespace())), file);
    let printed = both_streams(&output);
    assert_eq!(output.status.code(), Some(code), "{file}\n{printed}");
    printed
}

fn topics(count: usize) -> String {
    let items = (0..count).map(|i| format!("- {{name: shop.t{i}, config: {{segment.ms: 1h}}}}\n"));
    format!("owner: shop\ntopics:\n{}", items.collect::<String>())
}

#[test]
fn the_manuals_example_and_its_export_are_applied_once_and_pruned() {
    let cluster = Cluster::start_secured(1);
    let before = run(&cluster, "export --only users,acls,quotas,schemas,cluster,queues,groups");
    let page = include_str!("../../docs/operate/declare.md");
    let example = page.split("```").find_map(|block| block.strip_prefix("yaml\n")).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
    write("shop.yaml", example);
    write("order.avsc", r#"{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}"#);
    let command = format!("apply {}", directory.path().display());

    assert_contains(&exits(1, &cluster, &command), &["shop.yaml:12: user billing: cannot read the password"]);
    write("billing.password", "first-secret\r\n");
    let plan = exits(5, &cluster, &format!("{command} --dry-run"));
    assert_contains(
        &plan,
        &["+ topic orders: partitions 12,", "+ queue emails", "+ user billing", "+ subject orders-value"],
    );
    assert!(!run(&cluster, "topic list").contains("orders"));
    let applied = run(&cluster, &format!("{command} --output json"));
    assert_eq!(run(&cluster, &command), NO_CHANGES);
    assert_eq!(run(&cluster, &format!("{command} --dry-run --prune")), NO_CHANGES);

    let can_read = |password: &str| {
        let config = cluster.client_config("billing", password);
        String::from_utf8_lossy(&cluster.rookery_as(&config, &["topic", "list"], "").stdout).contains("orders")
    };
    assert!(can_read("first-secret"));
    write("billing.password", "second-secret");
    assert_contains(&exits(5, &cluster, &format!("{command} --dry-run")), &["~ user billing: password"]);
    assert_contains(&run(&cluster, &command), &["~ user billing: password"]);
    assert!(can_read("second-secret") && !can_read("first-secret"));
    assert_eq!(run(&cluster, &format!("{command} --update-passwords")), NO_CHANGES);
    fs::remove_file(directory.path().join("billing.password")).unwrap();
    assert_contains(&run(&cluster, &command), &["1 password not compared\n", "cannot read the password"]);

    for command in ["export", "export --output json"] {
        let export = run(&cluster, command);
        assert_contains(&export, &["orders-value", "dlq.emails", "billing-", "20971520", "1209600000"]);
        assert!(
            ![&export, &applied, &plan].iter().any(|text| text.contains("-secret") || text.contains("__")),
            "{export}"
        );
        assert_eq!(apply(0, &cluster, "--dry-run", &export), NO_CHANGES);
    }

    assert_contains(&apply(0, &cluster, "", "owner: shop"), &["! topic orders: not declared", "! user billing"]);
    assert_eq!(apply(0, &cluster, PRUNE, "owner: other"), NO_CHANGES);
    assert_contains(&apply(1, &cluster, "--prune", "owner: shop"), &["topic orders: deleting", "--accept-data-loss"]);
    apply(0, &cluster, PRUNE, "owner: shop");
    assert_eq!(run(&cluster, "export --only users,acls,quotas,schemas,cluster,queues,groups"), before);
    let left = run(&cluster, "export --only topics");
    assert!(left.contains("name: dlq.emails") && left.matches("- name").count() == 1, "{left}");
}

#[test]
fn only_topics_that_the_owner_created_are_deleted() {
    let cluster = start(&[]);
    run(&cluster, "topic create older --config segment.ms=5000");
    let file =
        "owner: shop\ntopics: [{name: older, config: {segment.ms: 1h, flush.ms: 1s}}, {name: mine}, {name: again}]";
    apply(0, &cluster, "", &file.replace("]", ", {name: given}]"));
    assert_contains(&apply(0, &cluster, "--disown", file), &["without an owner"]);
    apply(0, &cluster, "", "{owner: bank, topics: [{name: theirs}]}");
    apply(0, &cluster, "", "topics: [{name: nobodys}]");
    run(&cluster, "topic delete again");
    run(&cluster, "topic create again");

    apply(2, &cluster, PRUNE, "topics: []");
    apply(2, &cluster, &format!("{PRUNE} --owner shop"), "");
    let pruned = apply(0, &cluster, PRUNE, "owner: shop");
    let expected =
        "~ topic older: flush.ms 1000 -> default, segment.ms 3600000 -> default\n- topic mine\nmade 2 changes\n";
    assert!(pruned.starts_with(expected) && pruned.contains("topic older stays"), "{pruned}");
    assert_contains(&run(&cluster, "topic list"), &["older", "again", "given", "theirs", "nobodys"]);
}

#[test]
fn declared_values_are_set_and_a_conflict_or_loss_changes_nothing() {
    let cluster = start(&[]);
    run(&cluster, "topic create t --partitions 2");
    let with = |keys: &str| format!("owner: shop\ntopics:\n- {{name: new}}\n- {{name: t, {keys}}}");
    let same =
        "topics: {name: t, replicas: 1, config: {retention.ms: 7d, min.cleanable.dirty.ratio: 0.50, preallocate: no}}";
    assert_contains(&apply(5, &cluster, "--dry-run", same), &["retention.ms default -> 604800000"]);
    for (file, cause) in [
        (with("partitions: 1"), "standard input:4: topic t has 2 partitions, and cannot shrink to 1"),
        (with("replicas: 2"), "rookery reassign"),
        (with("config: {retention.ms: 1d}"), "topic t: changing retention.ms from 604800000 to 86400000 deletes"),
        (with("config: {cleanup.policy: compact}"), "--accept-data-loss"),
        (with("}\n- {name: wide, replicas: 2"), "standard input:5: topic wide: INVALID_REPLICATION_FACTOR"),
        (with("") + "\ncluster: {config: {log.retention.ms: 1d}}", "cluster: changing log.retention.ms from 604800000"),
        (with("") + "\nusers: {name: ann}", "a new user needs a `password`"),
        (with("") + "\nschemas: {subject: s, type: avro, schema: '{'}", "standard input:5: subject s: "),
    ] {
        assert_contains(&apply(1, &cluster, "", &file), &[cause, "nothing was changed"]);
    }
    assert!(!run(&cluster, "topic list").contains("new"));

    // The topic keeps what it declares, although that was the default until now.
    let file = with("partitions: 3, config: {retention.ms: 7d}") + "\ncluster: {config: {log.retention.ms: 1d}}";
    assert_contains(
        &apply(0, &cluster, "--accept-data-loss", &file),
        &["2 -> 3\n~ topic t: retention.ms", "most keys now map"],
    );
    assert_eq!(apply(0, &cluster, "--dry-run", &file), NO_CHANGES);
    // Without its own value, it would inherit the shorter one.
    let pruned = apply(1, &cluster, "--prune", &file.replace("retention.ms: 7d", ""));
    assert_contains(&pruned, &["topic t: changing retention.ms from 604800000 to 86400000"]);
    run(&cluster, "config set topic t retention.ms=8d --yes");
    assert_contains(&apply(5, &cluster, "--dry-run", &file), &["retention.ms 691200000 -> 604800000"]);
}

#[test]
fn schemas_follow_their_references_and_an_export_builds_the_same_cluster() {
    let [cluster, other] = [start(&[]), start(&[])];
    let file = r#"
owner: shop
queues: [{name: jobs, topic: work, partitions: 2, config: {errors.deadletterqueue.topic.name: ""}}]
groups: [{name: app, config: {consumer.session.timeout.ms: 50s}}]
quotas: [{default_user: yes, client_id: etl, request_percentage: 12.5}, {ip: "::ffff:192.0.2.1", connection_creation_rate: 5}]
schemas:
- subject: a-value
  type: avro
  schema: '{"type": "record", "name": "A", "fields": [{"name": "z", "type": "Z"}]}'
  references: [{name: Z, subject: z}]
- {subject: z, type: avro, schema: '{"type": "record", "name": "Z", "fields": []}'}
- {subject: ":.test:p", type: protobuf, schema: "syntax = \"proto3\";\nmessage P {}\n"}
"#;
    apply(0, &cluster, "", file);
    assert_eq!(apply(0, &cluster, "", file), NO_CHANGES);
    let incompatible = file.replace("[]", r#"[{"name": "n", "type": "int"}]"#);
    assert_contains(&apply(1, &cluster, "", &incompatible), &["subject z: the schema is incompatible"]);
    let evolved = incompatible.replace(r#""int""#, r#""int", "default": 0"#).replace(r#"name: """#, "name: dlq.failed");
    assert_contains(
        &apply(0, &cluster, "", &evolved),
        &["~ subject z: a new version\n~ subject a-value", "~ queue jobs"],
    );
    assert_eq!(apply(0, &cluster, "", &evolved), NO_CHANGES);

    let export = run(&cluster, "export");
    assert_contains(&export, &["name: dlq.failed\n    partitions", ":.test:p", "name: app"]);
    apply(0, &other, "", &export);
    assert_eq!(run(&other, "export"), export);
    assert_contains(
        &apply(0, &cluster, PRUNE, "owner: shop"),
        &["- subject a-value\n", "- subject z\n", "~ group app"],
    );
}

#[test]
fn a_team_needs_permissions_only_for_its_own_resources() {
    let cluster = Cluster::start_secured(1);
    cluster.rookery(&["user", "create", "shop"], "team-secret\n");
    run(&cluster, "acl allow shop all --topic shop. --prefixed");
    let config = cluster.client_config("shop", "team-secret");
    let as_team = |file: &str| {
        let output = cluster.rookery_as(&config, &["apply", "-", "--prune", "--accept-data-loss"], file);
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    assert_contains(&as_team(&topics(2)), &["__apply.shop.0", "GROUP_AUTHORIZATION_FAILED"]);
    run(&cluster, "acl allow shop alter-configs --group __apply.shop. --prefixed");
    assert_contains(&as_team(&(topics(2) + "- name: bank.t")), &["TOPIC_AUTHORIZATION_FAILED", "nothing was changed"]);
    assert_contains(&as_team(&topics(2)), &["made 2 changes"]);
    assert_contains(&as_team(&topics(1)), &["- topic shop.t1\nmade 1 change\n"]);
}

#[test]
fn a_killed_run_is_completed_and_loses_no_ownership() {
    let cluster = start(&[]);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("shop.yaml");
    fs::write(&path, topics(30)).unwrap();
    // The quota admits a part of the batch, and holds the rest back for minutes.
    run(&cluster, "quota set --client-id rookery-cli controller_mutation_rate=0.1");
    let mut command = Command::new(BINARY);
    command.arg("apply").arg(&path).args(["--bootstrap", &cluster.bootstrap()]).stderr(Stdio::null());
    let mut process = command.spawn().unwrap();
    let count = || crate::harness::metadata(cluster.nodes[0].kafka).topics.len();
    cluster.until("some topics exist", || (count() > 0).then_some(()));
    process.kill().unwrap();
    process.wait().unwrap();
    assert!(count() < 30);

    run(&cluster, "quota delete --client-id rookery-cli");
    let (code, screen) = on_terminal(&format!("apply {} --bootstrap {}", path.display(), cluster.bootstrap()), None);
    assert!(code == 0 && screen.contains("+ topic shop.t9"), "{screen}");
    assert_contains(&apply(0, &cluster, PRUNE, "owner: shop"), &["made 30 changes"]);
}

#[test]
fn thousands_of_resources_span_batches_and_pages() {
    let cluster = Cluster::start_secured(1);
    let names = Vec::from_iter((0..2500).map(|i| format!("t{i}"))).join(",");
    let file =
        |operations: &str| format!("owner: shop\nacls: {{principal: a, allow: [{operations}], topic: [{names}]}}");
    assert!(apply(0, &cluster, "", &file("read, write")).ends_with("made 5000 changes\n"));
    assert_eq!(apply(0, &cluster, "--prune", &file("read, write")), NO_CHANGES);
    assert!(apply(0, &cluster, "--prune", &file("read, create")).ends_with("made 5000 changes\n"));
    assert_eq!(apply(0, &cluster, "--prune", "owner: shop").lines().last(), Some("made 5000 changes"));
}

#[test]
fn a_large_default_number_of_partitions_splits_a_batch() {
    let cluster = start(&["--set=num.partitions=4000"]);
    assert_contains(&apply(5, &cluster, "--dry-run", &topics(5)), &["5 changes to make"]);
}

#[test]
fn the_groups_of_a_user_are_applied_exported_and_pruned() {
    let cluster = Cluster::start_secured(1);
    run(&cluster, "user add-group other ops");
    let file = |groups: &str| {
        format!(
            "{{owner: shop, users: [{{name: CN=app, groups: {groups}}}, {{name: other, groups: ops}}],
            acls: [{{principal: 'Group:ops', allow: read, topic: t}}]}}"
        )
    };
    assert_contains(&apply(0, &cluster, "", &file("[ops, dev]")), &["joins ops", "needs a certificate or a token"]);
    run(&cluster, "acl check CN=app read --topic t");
    assert_eq!(apply(0, &cluster, "", &file("[dev, 'Group:ops']")), NO_CHANGES);
    assert_eq!(apply(0, &cluster, "", &run(&cluster, "export")), NO_CHANGES);
    run(&cluster, "user add-group CN=app suspended");
    assert_contains(&apply(5, &cluster, "--dry-run", &file("dev")), &["! member CN=app: group ops: not declared"]);
    assert_contains(&apply(0, &cluster, "--prune", &file("dev")), &["leaves ops"]);
    exits(1, &cluster, "acl check CN=app read --topic t");
    apply(0, &cluster, "--prune", "owner: shop");
    let members = run(&cluster, "user groups");
    assert!(members.contains("suspended") && !members.contains("other") && !members.contains("dev"), "{members}");
}

#[test]
fn a_topic_that_a_remaining_queue_uses_is_not_pruned() {
    let cluster = start(&[]);
    apply(0, &cluster, "", "{owner: shop, topics: [{name: dlq.jobs}, {name: shared}], queues: [{name: jobs}]}");
    run(&cluster, "queue create theirs --topic shared");
    let refusal = apply(1, &cluster, PRUNE, "{owner: shop, queues: [{name: jobs}]}");
    assert_contains(&refusal, &["dlq.jobs: queue jobs still uses it", "shared: queue theirs", "nothing was changed"]);
    assert_contains(&apply(0, &cluster, PRUNE, "{owner: shop, topics: [{name: shared}]}"), &["- topic dlq.jobs"]);
}

#[test]
fn new_rules_follow_the_topics_of_their_file_and_hold_for_the_next_one() {
    let cluster = start(&[]);
    let rules = "cluster: {config: {topic.rules.name.pattern: 'shop[.].*', log.retention.ms: 9d}}";
    let file = format!("owner: shop\n{rules}\ntopics: {{name: older, config: {{message.format.version: 3.0-IV1}}}}");
    assert_contains(&apply(0, &cluster, "", &file), &["made 3 changes", "skipped message.format.version"]);
    let queue = format!("{rules}\nqueues: {{name: work, topic: shop.work}}");
    assert_contains(&apply(1, &cluster, "", &queue), &["refuses topic dlq.work", "nothing was changed"]);
    apply(0, &cluster, "", &queue.replace("shop[.]", "(shop|dlq)[.]"));
    assert_contains(&apply(5, &cluster, "--prune --dry-run", "owner: shop"), &["topic.rules.name.pattern"]);
}
