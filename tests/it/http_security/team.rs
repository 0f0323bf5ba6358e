//! A team that owns a name prefix manages its resources on the Kafka port, and can reach no others.

use super::matrix::{MATRIX, Row};
use super::{Client, PASSWORD, secured_node};
use crate::harness::secured::TlsClient;
use crate::harness::{Cluster, call_on, run_as};
use crate::mirroring::{both_streams, run};
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::{FindCoordinatorRequest, InitProducerIdRequest, ProduceRequest};
use rookery_security::tunnel::{ONLY_ON_HTTP_PORT, TunnelRequest, TunnelResponse};
use serde_json::Value;
use std::io::{Read, Write};
use std::path::PathBuf;

/// Every name of the other team contains it.
const RIVAL: &str = "rival";
const SCHEMA: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"string"}]}"#;

/// A user who knows only the Kafka port.
struct User<'a> {
    cluster: &'a Cluster,
    config: PathBuf,
}

impl<'a> User<'a> {
    fn create(cluster: &'a Cluster, name: &str, grants: &[&str]) -> Self {
        cluster.rookery(&["user", "create", name], PASSWORD);
        for grant in grants {
            run(cluster, &format!("acl allow {name} {grant}"));
        }
        Self { cluster, config: cluster.client_config(name, PASSWORD) }
    }

    /// Runs a command, which must have that exit code and print `part`. Returns all that it prints.
    #[track_caller]
    fn exits(&self, code: i32, line: &str, input: &str, part: &str) -> String {
        let output = self.cluster.rookery_as(&self.config, &line.split(' ').collect::<Vec<_>>(), input);
        let printed = both_streams(&output);
        assert!(output.status.code() == Some(code) && printed.contains(part), "{line}: {}\n{printed}", output.status);
        printed
    }

    /// Runs a command that must succeed, print `part`, and name nothing of the other team.
    #[track_caller]
    fn run(&self, line: &str, input: &str, part: &str) -> String {
        let printed = self.exits(0, line, input, part);
        assert!(!printed.contains(RIVAL), "{line}: {printed}");
        printed
    }

    /// Like [`Self::run`], in both output formats.
    #[track_caller]
    fn read(&self, line: &str, part: &str) {
        self.run(line, "", part);
        self.run(&format!("{line} --output json"), "", "");
    }
}

/// Leaves a transaction of the other team open in partition 0 of `topic`.
fn open_transaction(cluster: &Cluster, topic: &str) {
    let id = "rival.writer";
    let mut client = cluster.login(0, "admin", &cluster.admin_password());
    let find = FindCoordinatorRequest { key: id.into(), key_type: 1, ..Default::default() };
    let init = InitProducerIdRequest {
        transactional_id: Some(id.into()),
        transaction_timeout_ms: 900_000,
        ..Default::default()
    };
    let producer = cluster.until("the producer has an id", || {
        call_on(&mut client, 3, &find);
        Some(call_on(&mut client, 5, &init)).filter(|response| response.error_code == 0)
    });
    let mut batch =
        RecordBatchBuilder::new().producer(producer.producer_id, producer.producer_epoch, 0).transactional(true);
    batch.push(rookery_client::now_ms(), None, Some(b"open".as_slice()), &[]);
    let partition_data =
        vec![PartitionProduceData { index: 0, records: Some(batch.build().unwrap().into_bytes().into()) }];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { transactional_id: Some(id.into()), acks: -1, timeout_ms: 30_000, topic_data };
    cluster.until("the transaction is open", || {
        (call_on(&mut client, 12, &request).responses[0].partition_responses[0].error_code == 0).then_some(())
    });
}

/// Gives the other team resources of every kind, and entangles them with those of `shop.`.
fn plant_rival(cluster: &Cluster) {
    // One event lists these topics.
    let topics = ["shop.orders", "shop.held", "rival.ledger"].map(|name| format!("{{name: {name}, partitions: 1}}"));
    cluster.rookery(&["apply", "-"], &format!("topics: [{}]", topics.join(", ")));
    let rival = User::create(cluster, RIVAL, &["write --topic rival.ledger"]);
    rival.exits(0, "produce rival.ledger --key order-1", "rival-record\n", "");
    cluster.rookery(&["schema", "register", "rival.ledger-value", "-", "--type", "avro"], "\"int\"");
    for line in [
        "queue create rival.jobs --partitions 1",
        "group reset rival.audit shop.orders --to 0",
        "group reset shop.billing rival.ledger --to 0",
    ] {
        run(cluster, line);
    }
    open_transaction(cluster, "shop.held");
}

#[test]
fn the_owner_of_a_prefix_runs_every_everyday_command_and_sees_no_other_team() {
    let cluster = secured_node(&[]);
    plant_rival(&cluster);
    // The ACLs of docs/secure/authorization.md.
    let grants =
        ["all --topic shop. --topic dlq.shop. --group shop. --group __apply.shop. --transactional-id shop. --prefixed"];
    let team = User::create(&cluster, "shop", &grants);

    team.run("topic create shop.events --partitions 1", "", "");
    team.run("topic grow shop.events --partitions 2 --yes", "", "");
    team.run("config set topic shop.events retention.ms=1d --yes", "", "");
    team.run(
        "apply - --owner shop",
        "topics: [{name: shop.declared, partitions: 1}]\nqueues: [{name: shop.tasks}]",
        "",
    );
    team.run("produce shop.orders --key order-1", "first\nsecond\nthird\n", "");
    team.run("consume shop.orders --group shop.reader --from-beginning -e", "", "third");
    team.run("group reset shop.billing shop.orders --to 1 --yes", "", "");
    team.run("config set topic shop.orders rookery.retention.hold.groups=shop.billing", "", "");
    team.exits(
        1,
        "config set topic shop.orders rookery.retention.hold.groups=rival.audit --yes",
        "",
        "AUTHORIZATION_FAILED",
    );
    team.run("group pause shop.reader --yes", "", "");
    team.read("why group shop.reader", "paused");
    team.run("group reset shop.reader shop.orders --to earliest --yes", "", "");
    team.run("group skip shop.reader shop.orders:0 --yes", "", "");
    team.run("group resume shop.reader --yes", "", "");
    // It has an offset in a topic that the team may not read.
    assert!(!team.exits(1, "group pause shop.billing --yes", "", "403").contains(RIVAL));
    team.run("schema register shop.events-value - --type avro", SCHEMA, "");
    team.run("schema check shop.events-value - --type avro", SCHEMA, "");
    team.run("produce shop.events --schema shop.events-value", "{\"id\":\"order-2\"}\n", "");
    team.run("consume shop.events --decode --from-beginning -e", "", "\"order-2\"");
    team.run("queue create shop.jobs --partitions 1", "", "");
    team.run("queue send shop.jobs resize", "", "");
    let received: Value =
        serde_json::from_str(&team.run("queue receive shop.jobs --wait 20s --output json", "", "")).unwrap();
    let receipt = received[0]["receipt"].as_str().unwrap();
    team.run(&format!("queue acknowledge shop.jobs {receipt} --reject"), "", "");
    cluster.until("the dead letter is written", || {
        team.run("queue inspect shop.jobs --state dead_lettered", "", "").contains("resize").then_some(())
    });
    for (line, part) in [
        ("topic list", "shop.orders"),
        ("clients", "rookery-cli"),
        ("clients --topic shop.orders", "shop"),
        ("topic describe shop.orders", "shop.orders"),
        ("topic search shop.orders second", "second"),
        ("topic search * --key order-1 --since 1h", "shop.billing"),
        ("config get topic shop.events", "retention.ms"),
        ("group list", "shop.billing"),
        ("group describe shop.billing", "shop.orders"),
        ("queue list", "shop.jobs"),
        ("queue inspect shop.jobs", "resize"),
        ("schema list", "shop.events-value"),
        ("schema get shop.events-value", "Order"),
        ("transaction list", "transactional id"),
        ("why group shop.billing", "not checked with your rights"),
        ("why queue shop.jobs", "shop.jobs"),
        ("why partition shop.orders 0", "leader 1"),
        ("why partition shop.held 0", "a transaction of producer id"),
        ("export --only topics", "shop.orders"),
    ] {
        team.read(line, part);
    }
    for line in [
        "queue redrive shop.jobs",
        "queue purge shop.jobs --yes",
        "queue delete shop.jobs --yes",
        "group delete shop.reader --yes",
        "schema delete shop.events-value --yes",
        "topic delete shop.events --yes",
    ] {
        team.run(line, "", "");
    }
    team.read("health", "ready");

    let admin = Client::admin(&cluster, 0);
    for line in ["why group rival.audit", "why queue rival.jobs", "why partition rival.ledger 0", "events", "cluster"] {
        team.exits(1, line, "", "User:shop lacks Describe");
    }
    let entries = cluster.until("the denials are audited", || {
        let page = admin.get("/admin/v1/audit?limit=1000&principal=User:shop");
        page.to_string().contains("GET /admin/v1/cluster").then(|| page["entries"].as_array().unwrap().clone())
    });
    assert!(entries.iter().all(|entry| entry["listener"] == "SASL_SSL"), "{entries:?}");
}

#[test]
fn describe_is_enough_for_an_explanation_and_the_cluster_opens_the_diagnostics() {
    let cluster = secured_node(&[]);
    plant_rival(&cluster);
    let viewer = User::create(&cluster, "viewer", &["describe --topic shop.held --group shop.billing"]);
    viewer.read("why group shop.billing", "not checked with your rights");
    viewer.read("why partition shop.held 0", "has been open");

    let monitor = User::create(&cluster, "monitor", &["describe --cluster --group shop.billing"]);
    monitor.exits(0, "events", "", "rival.ledger");
    monitor.exits(0, "why group shop.billing", "", "rival.ledger");
    monitor.exits(0, "why partition shop.held 0", "", "rival.writer");
    monitor.exits(1, "mirror list", "", "pass --http");
    // The command then finds the HTTP port.
    run(&cluster, "acl allow monitor describe-configs --cluster");
    monitor.exits(0, "mirror list", "", "");
}

/// Sends an HTTP request (`METHOD PATH`) over a Kafka connection, through Rookery's tunnel API.
fn send(client: &mut TlsClient, target: &str, body: &str) -> TunnelResponse {
    let request = TunnelRequest { target: target.to_owned(), body: body.to_owned().into() };
    client.write_all(&request.encode(7).into_bytes()).unwrap();
    let mut length = [0; 4];
    client.read_exact(&mut length).unwrap();
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    client.read_exact(&mut frame).unwrap();
    TunnelResponse::decode(frame.into(), 7).unwrap()
}

#[test]
fn no_route_gives_a_user_without_acls_more_than_kafkas_protocol() {
    for setting in ["authorizer.mode=enforce", "authorizer.mode=log", "authorizer.class.name="] {
        let cluster = secured_node(&[setting]);
        let admin = Client::admin(&cluster, 0);
        admin.create_alice();
        let mut alice = cluster.login(0, "alice", PASSWORD);
        let mut wrong = Vec::new();
        for section in MATRIX.split("\n\n").skip(1) {
            let (heading, rows) = section.split_once('\n').unwrap();
            for row in rows.lines().map(Row::parse) {
                let changes_schemas =
                    row.method != "GET" && row.route.contains("{subject}") && !heading.starts_with("DESCRIBE:");
                let is_for_browsers = row.route.starts_with("/admin/v1/login") || row.route == "/admin/v1/logout";
                let is_denied = setting.ends_with("enforce") && heading.contains(':');
                let expected: &[u16] = match () {
                    () if is_for_browsers => &[ONLY_ON_HTTP_PORT],
                    // No schema exists.
                    () if is_denied && row.route.starts_with("/schemas/ids/") => &[404],
                    () if is_denied => &[403],
                    () if changes_schemas || heading.contains(":CLUSTER") => &[ONLY_ON_HTTP_PORT],
                    () if row.route.starts_with("/admin/v1/clients") && !setting.ends_with("enforce") => {
                        &[ONLY_ON_HTTP_PORT]
                    }
                    () => continue,
                };
                let path = row.path_of("t", "g").replacen('~', &admin.cluster_path, 1);
                let response = send(&mut alice, &format!("{} {path}", row.method), row.body);
                if !expected.contains(&response.status) {
                    wrong.push(format!("{row:?}: {} {:?}", response.status, response.body));
                }
            }
        }
        assert!(wrong.is_empty(), "{setting}:\n{}", wrong.join("\n"));
        assert_eq!(send(&mut alice, "GET /console/", "").status, 404);
        let ready: Value = serde_json::from_slice(&send(&mut alice, "GET /health/ready", "").body).unwrap();
        assert!(ready["warnings"].as_array().is_none_or(Vec::is_empty), "{ready}");
    }
}

#[test]
fn a_request_on_a_kafka_listener_counts_against_the_quota_of_its_user() {
    let cluster = secured_node(&[]);
    Client::admin(&cluster, 0).create_alice();
    let mut alice = cluster.login(0, "alice", PASSWORD);
    run(&cluster, "quota set --user alice request_percentage=0.001");
    cluster.until("the user is throttled", || {
        assert_eq!(send(&mut alice, "GET /admin/v1/whoami", "").status, 200);
        let is_throttled = |line: &str| line.starts_with("rookery_quota_throttled_total") && line.contains("alice");
        cluster.metrics(0).lines().any(is_throttled).then_some(())
    });
}

#[test]
fn doctor_finds_a_secured_node_with_only_the_settings_of_the_client() {
    let cluster = secured_node(&[]);
    let listener = format!("--set=http.listener=127.0.0.1:{}", cluster.nodes[0].http);
    let data_dir = cluster.data_dir(0);
    let arguments = ["doctor", &listener, "--data-dir", data_dir.to_str().unwrap(), "--output=json"];
    let output = run_as(Some(&cluster.security_file("client.properties")), &cluster.binary, &arguments, "");
    let findings: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
    for (what, part) in [("ports", "already running"), ("clock", "https://")] {
        let has_finding = |finding: &Value| finding["what"] == what && finding["found"].to_string().contains(part);
        assert!(findings.iter().any(has_finding), "{findings:?}");
    }
}
