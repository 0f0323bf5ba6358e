//! Ownership in `rookery apply`: a prune spares what another owner declares, and "no changes" means
//! that the cluster matches the owner's files.

use super::{NO_CHANGES, PRUNE, apply, start};
use crate::harness::{BINARY, Cluster, Role};
use crate::mirroring::{assert_contains, run};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_protocol::messages::DeleteGroupsRequest;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

pub const AUTHORIZER: [&str; 2] = ["--set=authorizer.class.name=standard", "--set=super.users=User:ANONYMOUS"];

/// A resource that the randomized test declares, creates and removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Item {
    Acl,
    Member,
    Quota,
    Config,
}

const ITEMS: [Item; 4] = [Item::Acl, Item::Member, Item::Quota, Item::Config];
type Items = BTreeSet<Item>;

impl Item {
    /// The commands that create it and that remove it.
    fn commands(self) -> [&'static str; 2] {
        match self {
            Self::Acl => ["acl allow ann read --topic t", "acl delete --principal ann --yes"],
            Self::Member => ["user add-group ann ops", "user remove-group ann ops"],
            Self::Quota => ["quota set --user ann producer_byte_rate=1000", "quota delete --user ann"],
            Self::Config => ["config set topic t flush.ms=1000", "config unset topic t flush.ms"],
        }
    }

    fn declaration(self) -> (&'static str, Value) {
        match self {
            Self::Acl => ("acls", json!([{ "principal": "User:ann", "allow": ["read"], "topic": "t" }])),
            Self::Member => ("users", json!([{ "name": "ann", "groups": ["ops"] }])),
            Self::Quota => ("quotas", json!([{ "user": "ann", "producer_byte_rate": 1000 }])),
            Self::Config => {
                ("topics", json!([{ "name": "t", "partitions": 1, "replicas": 1, "config": { "flush.ms": 1000 } }]))
            }
        }
    }
}

fn existing(cluster: &Cluster) -> Items {
    let export: Value =
        serde_json::from_str(&run(cluster, "export --only topics,users,acls,quotas --output json")).unwrap();
    let exists = |item: &Item| {
        let (section, content) = item.declaration();
        export[section] == content
    };
    ITEMS.into_iter().filter(exists).collect()
}

#[test]
fn no_changes_means_a_match_after_any_edits_manual_changes_and_interruptions() {
    let seed = std::env::var("ROOKERY_SIM_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    let cluster = start(&AUTHORIZER);
    run(&cluster, "topic create t --partitions 1");
    let path = cluster.log(0).with_extension("json");
    // The model: `live` is what exists, and `held` what each of the two owners has claimed.
    let mut live = Items::new();
    let mut held = [Items::new(), Items::new()];
    let mut outcomes = BTreeSet::new();
    for step in 0..40 {
        let item = ITEMS[random.random_range(0..ITEMS.len())];
        if random.random_bool(0.5) {
            // A manual change toggles the item.
            let exists = !live.insert(item) && live.remove(&item);
            run(&cluster, item.commands()[usize::from(exists)]);
        }
        let owner = random.random_range(0..2);
        let declared: Items = ITEMS.into_iter().filter(|_| random.random_bool(0.35)).collect();
        let mut file = json!({ "owner": format!("team{owner}"), "topics": [{ "name": "t" }] });
        declared.iter().map(|item| item.declaration()).for_each(|(section, content)| file[section] = content);
        let file = file.to_string();
        let flag = ["", "--prune", "--prune", "--disown"][random.random_range(0..4)];
        let context = format!("seed {seed}, step {step}: {flag} {file} on {live:?}, held as {held:?}");

        // Drift is what a prune removes: it exists, is the owner's, and is neither in its file nor
        // claimed by the other owner. The config counts as the owner's, which declares its topic.
        let is_own = |item: &Item| *item == Item::Config || held[owner].contains(item);
        let drift: Items = (&(&live - &declared) - &held[1 - owner]).into_iter().filter(is_own).collect();
        let matches = declared.is_subset(&live) && drift.is_empty();
        let checked = cluster.rookery_fallible(&["apply", "-", "--dry-run"], &file);
        assert_eq!(
            (checked.status.code(), checked.stdout == NO_CHANGES.as_bytes()),
            (Some(if matches { 0 } else { 5 }), matches),
            "{context}"
        );
        outcomes.insert(matches);

        if random.random_bool(0.3) {
            fs::write(&path, &file).unwrap();
            let mut command = Command::new(BINARY);
            command.arg("apply").arg(&path).args(flag.split_whitespace()).args(["--bootstrap", &cluster.bootstrap()]);
            let mut process = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
            std::thread::sleep(Duration::from_millis(random.random_range(20..300)));
            process.kill().unwrap();
            process.wait().unwrap();
        }
        apply(0, &cluster, flag, &file);
        // A plain run keeps earlier claims on what still exists and the other owner does not claim.
        held[owner] =
            if flag.is_empty() { &(&(&held[owner] & &live) - &held[1 - owner]) | &declared } else { declared.clone() };
        live = &(if flag == "--prune" { &live - &drift } else { live }) | &declared;
        assert_eq!(existing(&cluster), live, "{context}");
    }
    assert_eq!(outcomes.len(), 2);
}

#[test]
fn a_prune_spares_what_another_owner_declares_and_a_conflict_names_it() {
    let cluster = start(&AUTHORIZER);
    let file = |owner: &str| {
        format!(
            "{{owner: {owner}, topics: [{{name: t, partitions: 2, config: {{flush.ms: 1s}}}}], queues: [{{name: q}}],
            acls: [{{principal: eve, deny: read, topic: t}}],
            schemas: [{{subject: s, type: avro, schema: '\"int\"', compatibility: backward}}]}}"
        )
    };
    apply(0, &cluster, "", &file("old"));
    assert_eq!(apply(0, &cluster, "", &file("new")), NO_CHANGES);
    let conflicts =
        apply(1, &cluster, "", &file("new").replace("1s", "2s").replace(": 2,", ": 1,").replace("backward", "full"));
    assert_contains(
        &conflicts,
        &["owner old declares flush.ms too", "shrink to 1; owner old", "its compatibility too"],
    );

    let before = run(&cluster, "export");
    let spared =
        ["topic t stays", "queue q stays", "subject s stays", "on topic t stays, because owner new declares it"];
    assert_contains(&apply(0, &cluster, PRUNE, "owner: old"), &spared);
    assert_eq!(run(&cluster, "export"), before);
    assert_contains(&apply(1, &cluster, PRUNE, "owner: new"), &["lifts a Deny", "--lift-denies; nothing was changed"]);
    assert_contains(
        &apply(0, &cluster, "--prune --lift-denies", "owner: new"),
        &["- acl deny", "compatibility -> default"],
    );
    assert_contains(&run(&cluster, "export"), &["name: t\n", "queues:", "subject: s"]);
}

#[test]
fn a_team_without_rights_on_the_cluster_spares_another_team_s_topic() {
    let cluster = Cluster::start_secured(1);
    cluster.rookery(&["user", "create", "shop"], "team-secret\n");
    run(&cluster, "acl allow shop all --topic shop. --prefixed");
    run(&cluster, "acl allow shop alter-configs --group __apply.shop. --prefixed");
    let config = cluster.client_config("shop", "team-secret");
    let as_team = |file: &str| {
        let output = cluster.rookery_as(&config, &["apply", "-", "--prune", "--accept-data-loss"], file);
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    assert_contains(&as_team("{owner: shop, topics: [{name: shop.t}]}"), &["made 1 change"]);
    apply(0, &cluster, "", "{owner: bank, topics: [{name: shop.t}]}");
    assert_contains(&as_team("owner: shop"), &["topic shop.t stays, because owner bank declares it"]);
}

#[test]
fn leaving_a_denied_group_needs_a_flag() {
    let cluster = start(&AUTHORIZER);
    run(&cluster, "acl deny Group:temps read --topic payroll");
    apply(0, &cluster, "", "{owner: shop, users: [{name: ann, groups: [temps]}]}");
    assert_contains(&apply(1, &cluster, "--prune", "owner: shop"), &["member ann: removing it lifts a Deny"]);
    assert_contains(&apply(0, &cluster, "--prune --lift-denies", "owner: shop"), &["leaves temps"]);
}

#[test]
fn paused_and_terminating_resources_are_neither_changed_nor_pruned() {
    let cluster = start(&AUTHORIZER);
    let file = |metadata: &str, topic: &str, user: &str| {
        let head = format!("apiVersion: kafka.strimzi.io/v1, metadata: {{name: x, {metadata}}}");
        format!("{{{head}, kind: KafkaTopic, spec: {{{topic}}}}}\n---\n{{{head}, kind: KafkaUser, spec: {{{user}}}}}")
    };
    let user = "authentication: {type: tls}, quotas: {producerByteRate: 1000},
        authorization: {type: simple, acls: [{resource: {type: topic, name: x}, operations: [Read]}]}";
    apply(0, &cluster, "--owner shop", &file("", "partitions: 1, config: {flush.ms: 1000}", user));
    let flags = format!("--owner shop {PRUNE}");
    for metadata in
        ["annotations: {strimzi.io/pause-reconciliation: 'true'}", "deletionTimestamp: '2027-01-01T00:00:00Z'"]
    {
        let printed = apply(0, &cluster, &flags, &file(metadata, "partitions: 5, replicsa: 1", ""));
        assert_contains(&printed, &[NO_CHANGES, "skipped topic x", "skipped user x"]);
    }
    assert_contains(&apply(0, &cluster, &flags, "topics: []"), &["made 3 changes"]);
}

#[test]
fn the_next_run_finishes_the_interrupted_deletion_of_a_queue() {
    let cluster = start(&[]);
    apply(0, &cluster, "", "{owner: shop, queues: [{name: q}]}");
    let request = DeleteGroupsRequest { groups_names: vec!["q".into()] };
    assert_eq!(crate::harness::call(cluster.nodes[0].kafka, 2, &request).results[0].error_code, 0);
    let file = "{owner: shop, topics: [{name: q}]}";
    assert_contains(&apply(5, &cluster, "--dry-run", file), &["! queue q"]);
    apply(0, &cluster, "--prune", file);
    assert_eq!(run(&cluster, "export --only queues,groups"), "topics: []\n");
}

#[test]
fn a_run_continues_when_its_node_stops() {
    let mut cluster = Cluster::planned(&[Role::Both; 3]);
    cluster.launch_all();
    let users = Vec::from_iter((0..200).map(|i| json!({ "name": format!("u{i}"), "groups": ["ops"] })));
    let path = cluster.log(0).with_extension("json");
    fs::write(&path, json!({ "owner": "shop", "users": users }).to_string()).unwrap();
    let mut command = Command::new(BINARY);
    command.arg("apply").arg(&path).args(["--bootstrap", &cluster.bootstrap()]);
    let process = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let count =
        |cluster: &Cluster| Some(cluster.get(1, "/admin/v1/memberships?limit=1000")?["users"].as_array()?.len());
    cluster.until("the run has begun", || count(&cluster).filter(|count| *count > 0));
    cluster.kill(0);
    let output = process.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    cluster.until("all have joined", || count(&cluster).filter(|count| *count == 200));
}
