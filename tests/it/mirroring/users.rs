//! SCRAM users reach a mirror's target (the standby) through `mirror create --users`, or from a
//! dump of Kafka's metadata.

use super::revocations::{mutual_pair, reverse};
use super::secured::{PASSWORD, start_with_login};
use super::*;
use crate::harness::{WAIT_TIMEOUT, call_on};
use crate::http_security::Client;
use rookery_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use rookery_security::tunnel::{TunnelRequest, TunnelResponse};
use serde_json::json;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

const KAFKA_DUMP: &str = include_str!("../../fixtures/kafka-metadata-dump.txt");
const MECHANISMS: [&str; 2] = ["SCRAM-SHA-256", "SCRAM-SHA-512"];

fn logs_in_with(cluster: &Cluster, mechanism: &str, user: &str, password: &str) -> bool {
    let config = cluster.client_config(user, password);
    fs::write(&config, fs::read_to_string(&config).unwrap().replace("SCRAM-SHA-512", mechanism)).unwrap();
    cluster.rookery_as(&config, &["topic", "list"], "").status.success()
}

pub(super) fn logs_in(cluster: &Cluster, user: &str, password: &str) -> bool {
    MECHANISMS.iter().all(|mechanism| logs_in_with(cluster, mechanism, user, password))
}

pub(super) fn await_login(cluster: &Cluster, user: &str, password: &str) {
    cluster.until(&format!("{user} logs in"), || logs_in(cluster, user, password).then_some(()));
}

pub(super) fn names(cluster: &Cluster) -> Vec<String> {
    let users: Vec<Value> = serde_json::from_slice(&attempt(cluster, "user list --output json").stdout).unwrap();
    users.iter().map(|user| user["name"].as_str().unwrap().to_owned()).collect()
}

/// Two secured clusters. The mirror's user may do everything on the source but alter the cluster.
fn secured_pair(target_settings: &[&str]) -> [Cluster; 2] {
    let [mut source, mut target] = planned_pair();
    target.secure();
    start_with_login(&mut source, &mut target, target_settings);
    source.rookery(&["user", "create", "copier"], PASSWORD);
    run(&source, "acl allow copier all --topic * --group *");
    run(&source, "acl allow copier describe,describe-configs --cluster");
    [source, target]
}

/// Requests the first page of users, as a mirror does.
/// Returns the status and the body.
fn export(stream: &mut (impl Read + Write)) -> (u16, String) {
    let request = TunnelRequest { target: rookery_mirror::user_export::TARGET.to_owned(), body: "{}".into() };
    stream.write_all(&request.encode(7).into_bytes()).unwrap();
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame).unwrap();
    let response = TunnelResponse::decode(frame.into(), 7).unwrap();
    (response.status, String::from_utf8(response.body.to_vec()).unwrap())
}

#[test]
fn a_standby_follows_the_users_that_it_copied_until_it_fails_over() {
    let settings = ["--set=super.users=User:root", "--set=log.level=info,rookery=debug"];
    let [source, target] = secured_pair(&settings);
    for user in ["alice", "bob", "carol", "dave", "operator", "root"] {
        source.rookery(&["user", "create", user], "first-password");
    }
    target.rookery(&["user", "create", "bob"], "local-password");
    run(&target, "acl allow operator alter --cluster");

    let create = format!("mirror create old --source {}", source.bootstrap());
    let missing = "could not log in after a switch";
    assert_contains(&run(&target, &format!("{create} --dry-run")), &["user alice", missing]);
    assert_contains(&exits(1, &target, &format!("{create} --users --dry-run")), &["Alter on the source cluster"]);
    mirror(&source, &target);
    await_text(&target, "health --cluster --output json", missing);
    assert_contains(&run(&target, "mirror verify old"), &["note: user alice, carol", missing]);
    run(&target, "mirror alter old --users");
    await_text(&target, "health --cluster --output json", "Alter on the source cluster");
    assert_contains(&exits(1, &target, "mirror promote old --dry-run"), &["--users=false"]);
    assert_eq!(names(&target), ["admin", "bob"]);

    run(&source, "acl allow copier alter --cluster");
    await_login(&target, "alice", "first-password");
    await_text(&target, "mirror status old", "error: user operator, root: is not copied");
    assert_contains(&run(&target, "mirror status old"), &["note: user admin, bob: is a local user"]);
    assert_contains(&exits(1, &target, "mirror verify old"), &["user operator, root"]);
    assert_contains(&exits(1, &target, "mirror promote old --dry-run"), &["user operator, root"]);
    assert_eq!(names(&target), ["admin", "alice", "bob", "carol", "copier", "dave"]);
    assert_contains(&exits(1, &target, "user delete alice --yes"), &["mirror old would copy this user again"]);

    target.rookery(&["user", "set-password", "carol"], "local-password");
    for user in ["bob", "carol", "dave", "operator", "root"] {
        run(&source, &format!("user delete {user} --yes"));
    }
    source.rookery(&["user", "set-password", "alice"], "second-password");
    await_login(&target, "alice", "second-password");
    let verified = run(&target, "mirror verify old");
    assert_contains(&verified, &["note: user bob, carol: is a local user that the source lacks"]);
    assert_eq!(names(&target), ["admin", "alice", "bob", "carol", "copier"]);
    assert!(!logs_in_with(&target, MECHANISMS[0], "alice", "first-password"));
    assert!(logs_in(&target, "bob", "local-password") && logs_in(&target, "carol", "local-password"));
    await_text(&source, "audit list --principal User:copier --kind change", "ExportUsers");
    await_text(&source, "audit list --principal User:copier --kind denial", "ExportUsers");
    await_text(&target, "audit list --resource User:dave", "delete mirror=old");

    let page: Value = serde_json::from_str(&export(&mut source.login(0, "copier", PASSWORD)).1).unwrap();
    let keys = &page["page"]["users"][1]["scram_sha_512"];
    let printed = verified + &run(&target, "mirror failover old --output json --yes");
    run(&target, "user delete copier --yes");
    assert!(logs_in(&target, "alice", "second-password"));
    let logs =
        [&source, &target].map(|cluster| fs::read_to_string(cluster.log(0)).unwrap() + &run(cluster, "audit list"));
    for field in ["salt", "stored_key", "server_key"] {
        let secret = keys[field].as_str().unwrap();
        assert!(logs.iter().chain([&printed]).all(|text| !text.contains(secret)), "{field}");
    }
}

#[test]
fn a_standby_follows_its_copied_users_again_after_two_reversals() {
    let [old, new] = mutual_pair();
    let status = |cluster: &Cluster| -> Value {
        serde_json::from_slice(&attempt(cluster, "mirror status old --output json").stdout).unwrap()
    };
    create_topic(&old, "orders");
    create_topic(&old, "other");
    for user in ["alice", "bob"] {
        old.rookery(&["user", "create", user], "first-password");
    }
    run(&new, &format!("mirror create old --source {} --users", old.bootstrap()));
    run(&new, "mirror status old --wait");
    await_login(&new, "bob", "first-password");
    run(&new, "mirror promote old orders other");

    reverse(&new, &old, "old orders");
    assert_eq!(status(&old)["settings"]["acls"], false);
    assert_contains(&exits(1, &new, "mirror reverse old"), &["would duplicate", "is mirrored by the source"]);
    run(&new, "config set topic other read.only=true");
    assert_contains(&exits(1, &new, "mirror reverse old"), &["would duplicate", "has read.only here"]);
    run(&new, "config set topic other read.only=false");
    reverse(&new, &old, "old");
    assert_eq!(status(&old)["settings"]["users"], true);
    run(&old, "mirror promote old");
    await_text(&old, "mirror status old", "closed");
    run(&old, "user delete bob --yes");
    new.rookery(&["user", "create", "carol"], "local-password");
    assert_contains(&reverse(&old, &new, "old"), &["user carol: is a local user that the source lacks"]);
    old.rookery(&["user", "set-password", "alice"], "second-password");
    await_login(&new, "alice", "second-password");
    new.until("bob is deleted", || (names(&new) == ["admin", "alice", "carol"]).then_some(()));
}

#[test]
fn many_users_are_copied_in_pages_and_the_last_operator_stays() {
    let [source, target] = secured_pair(&[]);
    run(&source, "acl allow copier alter --cluster");
    let key = format!("{}=", "A".repeat(43));
    let keys = json!({ "salt": "cw==", "stored_key": key, "server_key": key, "iterations": 4096 });
    for first in (0..600).step_by(100) {
        let users =
            (first..first + 100).map(|number| json!({ "name": format!("u{number:03}"), "scram_sha_256": keys }));
        Client::admin(&source, 0).ok("POST", "/admin/v1/user-imports", json!({ "users": Vec::from_iter(users) }));
    }
    let create = format!("mirror create old --source {} --users --acls=false", source.bootstrap());
    assert_contains(&run(&target, &create), &["601 users"]);
    let await_same = || target.until("the users are equal", || (names(&target) == names(&source)).then_some(()));
    await_same();
    // The last name of the first page, the first of the second, and the very last.
    for user in ["u247", "u248", "u599"] {
        run(&source, &format!("user delete {user} --yes"));
    }
    await_same();

    source.rookery(&["user", "create", "ops"], "ops-password");
    await_login(&target, "ops", "ops-password");
    run(&target, "acl allow ops all --cluster");
    let ops = target.client_config("ops", "ops-password");
    let as_ops = |line: &str| target.rookery_as(&ops, &line.split(' ').collect::<Vec<_>>(), "");
    assert!(as_ops("user delete admin --yes").status.success());
    // Without its local ACLs, the name is free for the source's user.
    assert!(as_ops("acl delete --principal admin --yes").status.success());
    target.until("the source's admin is copied", || logs_in(&target, "admin", &source.admin_password()).then_some(()));
    run(&source, "user delete ops --yes");
    target.until("the deletion is held", || {
        let status = String::from_utf8(as_ops("mirror status old").stdout).unwrap();
        status.contains("error: user ops: is deleted on the source, but stays").then_some(())
    });
}

#[test]
fn a_source_exports_only_over_tls_and_without_an_authorizer_only_to_super_users() {
    let [mut source, unused] = planned_pair();
    source.secure();
    let plaintext = unused.nodes[0].kafka;
    let listeners = format!("--set=listeners=SASL_SSL://{},SASL_PLAINTEXT://127.0.0.1:{plaintext}", source.bootstrap());
    launch(&mut source, 0, "", &[&listeners, "--set=authorizer.class.name=", "--set=super.users=User:admin"]);
    source.wait_ready(0);
    source.rookery(&["user", "create", "alice"], "alice-password");

    let (status, page) = export(&mut source.login(0, "admin", &source.admin_password()));
    assert!(status == 200 && page.contains("stored_key"), "{status}");
    assert_eq!(export(&mut source.login(0, "alice", "alice-password")).0, 403);
    let mut stream = TcpStream::connect(("127.0.0.1", plaintext)).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    call_on(&mut stream, 1, &SaslHandshakeRequest { mechanism: "PLAIN".into() });
    let login = SaslAuthenticateRequest { auth_bytes: format!("\0admin\0{}", source.admin_password()).into() };
    assert_eq!(call_on(&mut stream, 2, &login).error_code, 0);
    assert_eq!(export(&mut stream), (403, r#"{"detail":"users are exported only on a listener with TLS"}"#.to_owned()));
    assert_eq!(Client::admin(&source, 0).send("POST", "/internal/v1/users", "{}").status, 404);
}

#[test]
fn a_mirror_requests_no_users_without_tls() {
    let [source, target] = pair(&[]);
    let dry_run = format!("mirror create old --source {} --users --dry-run", source.bootstrap());
    assert_contains(&exits(1, &target, &dry_run), &["error: user *", "copied only over TLS: set security.protocol"]);
}

#[test]
fn users_of_a_kafka_dump_log_in_with_their_passwords() {
    let cluster = Cluster::start_secured(1);
    let import = |dump: &str, more: &[&str]| {
        let output = cluster.rookery_fallible(&[&["user", "import", "-"], more].concat(), dump);
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        for value in dump.split("Key\":\"").skip(1) {
            assert!(!printed.contains(&value[..20]), "{printed}");
        }
        (output.status.success(), printed)
    };
    assert_contains(&import(KAFKA_DUMP, &["--dry-run"]).1, &["alice", "would create 1 user", "before offset 87"]);
    let (is_done, printed) = import(&KAFKA_DUMP.replace("\"iterations\":8192", "\"iterations\":1"), &[]);
    assert!(!is_done && printed.contains("iterations must be"), "{printed}");
    assert_eq!(names(&cluster), ["admin"]);

    // The log changes both of alice's passwords and deletes bob, before and after the snapshot.
    assert!(import(KAFKA_DUMP, &[]).0);
    assert_eq!(names(&cluster), ["admin", "alice"]);
    assert_contains(&import(KAFKA_DUMP, &[]).1, &["unchanged", "created 0 users"]);
    let older = &KAFKA_DUMP[KAFKA_DUMP.rfind("Dumping").unwrap()..];
    assert_contains(&import(older, &[]).1, &["keeps its own password", "created 1 user"]);
    assert!(logs_in(&cluster, "alice", "alice-second"));
    assert_eq!(MECHANISMS.map(|mechanism| logs_in_with(&cluster, mechanism, "bob", "bob-password")), [false, true]);
    await_text(&cluster, "audit list --resource User:alice", "import");
}
