//! ACLs for groups: stored memberships, and the claims of bearer tokens.

use super::requests;
use crate::authentication::{PASSWORD, alter, authenticate, handshake, plain, scram, start, upsertion};
use crate::harness::{Cluster, call_on};
use crate::http_security::Client;
use crate::http_security::bearer::{claiming, provider};
use crate::mirroring::{assert_contains, await_text, exits, run};
use base64::prelude::{BASE64_STANDARD, Engine};
use rookery_protocol::ErrorCode;
use rookery_protocol::messages::{CreateDelegationTokenRequest, SaslHandshakeRequest};
use serde_json::{Value, json};
use std::net::TcpStream;

const DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();

/// Whether a broker authorizes a write. That check precedes the check of the partition's leader.
fn may_write(stream: &mut TcpStream, topic: &str) -> bool {
    let response = call_on(stream, 9, &requests::produce(&[(topic.into(), Default::default())], false));
    response.responses[0].partition_responses[0].error_code != DENIED
}

/// Runs a command as `admin`.
#[track_caller]
fn administer(code: i32, cluster: &Cluster, line: &str) -> String {
    let config = cluster.data_dir(0).with_extension("properties");
    let properties = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=admin\nsasl.password={PASSWORD}\nclient.id=mine"
    );
    std::fs::write(&config, properties).unwrap();
    exits(code, cluster, &format!("{line} --command-config {}", config.display()))
}

fn bearer(port: u16, groups: Value) -> Option<TcpStream> {
    let mut stream = handshake(port, "OAUTHBEARER");
    log_in(&mut stream, groups).then_some(stream)
}

/// A refusal is a challenge with an error, and a success is empty.
fn log_in(stream: &mut TcpStream, groups: Value) -> bool {
    let token = claiming("carol", json!({ "realm": { "roles": groups } }));
    authenticate(stream, format!("n,,\x01auth=Bearer {token}\x01\x01")).is_some_and(|challenge| challenge.is_empty())
}

#[test]
fn a_stored_membership_applies_to_open_connections_on_every_broker_and_survives_a_restart() {
    let mut cluster = start(3, &[]);
    administer(0, &cluster, "topic create t");
    administer(0, &cluster, "acl allow Group:writers write --topic t");
    administer(0, &cluster, "acl deny Group:interns all --topic t");
    let connect = |cluster: &Cluster| Vec::from_iter(cluster.nodes.iter().map(|node| plain(node.kafka, "bob")));
    let mut streams = connect(&cluster);
    let await_decision = |cluster: &Cluster, streams: &mut [TcpStream], expected: bool| {
        cluster.until("every broker decides alike", || {
            streams.iter_mut().all(|stream| may_write(stream, "t") == expected).then_some(())
        });
    };
    await_decision(&cluster, &mut streams, false);
    for (change, expected) in [
        ("user add-group bob writers", true),
        ("user add-group bob Group:interns", false),
        ("user remove-group bob interns", true),
        ("user remove-group bob writers", false),
        ("acl allow bob write --topic t", true),
        ("user add-group bob interns other", false),
    ] {
        administer(0, &cluster, change);
        await_decision(&cluster, &mut streams, expected);
    }
    assert_contains(&administer(1, &cluster, "acl check bob write --topic t"), &["denied", "Group:interns"]);
    assert_contains(&administer(0, &cluster, "acl check eve write --topic t --member-of writers"), &["Group:writers"]);
    assert_contains(&administer(1, &cluster, "user add-group bob *"), &["cannot be `*`"]);

    (0..3).for_each(|i| cluster.kill(i));
    crate::authentication::launch(&mut cluster, &[]);
    assert!(connect(&cluster).iter_mut().all(|stream| !may_write(stream, "t")));
    assert_contains(&administer(0, &cluster, "user groups --group other"), &["bob", "interns, other"]);
}

#[test]
fn the_claims_of_a_token_count_until_the_next_login_and_pass_to_a_delegation_token() {
    let (_keys, mut settings) = provider();
    settings.extend(
        [
            "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,OAUTHBEARER",
            "sasl.oauthbearer.groups.claim.name=realm.roles",
            "delegation.token.secret.key=key",
        ]
        .map(String::from),
    );
    let cluster = start(1, &Vec::from_iter(settings.iter().map(String::as_str)));
    let port = cluster.nodes[0].kafka;
    administer(0, &cluster, "topic create t");
    administer(0, &cluster, "acl allow Group:writers write --topic t");
    administer(0, &cluster, "acl deny Group:interns all --topic t");
    let many = Vec::from_iter((0..1001).map(|number| number.to_string()));
    for (groups, expected) in [
        (json!(["a", "writers"]), Some(true)),
        (json!("writers"), Some(true)),
        (json!(["Writers"]), Some(false)),
        (json!(null), Some(false)),
        (json!(["writers", "interns"]), Some(false)),
        (json!(["writers", 7]), None),
        (json!(many), None),
    ] {
        assert_eq!(bearer(port, groups.clone()).map(|mut it| may_write(&mut it, "t")), expected, "{groups}");
    }

    let mut stream = bearer(port, json!(["writers"])).unwrap();
    assert!(may_write(&mut stream, "t"));
    assert_eq!(call_on(&mut stream, 1, &SaslHandshakeRequest { mechanism: "OAUTHBEARER".into() }).error_code, 0);
    assert!(log_in(&mut stream, json!([])));
    assert!(!may_write(&mut stream, "t"), "the new token has no group");

    administer(0, &cluster, "acl allow carol write --topic t");
    let holder_may_write = |stream: &mut TcpStream, owner: Option<&str>| {
        let request = CreateDelegationTokenRequest {
            owner_principal_type: owner.map(|_| "User".into()),
            owner_principal_name: owner.map(Into::into),
            max_lifetime_ms: -1,
            ..Default::default()
        };
        let token = call_on(stream, 3, &request);
        let password = BASE64_STANDARD.encode(&token.hmac);
        let mut holder =
            cluster.until("the token logs in", || scram(port, &token.token_id, &password, ",tokenauth=true"));
        may_write(&mut holder, "t")
    };
    for (groups, expected) in
        [(json!([]), true), (json!(["interns"]), false), (json!(null), false), (json!("staff,interns"), false)]
    {
        let mut stream = bearer(port, groups.clone()).unwrap();
        assert_eq!([may_write(&mut stream, "t"), holder_may_write(&mut stream, None)], [expected; 2], "{groups}");
    }
    assert!(!holder_may_write(&mut plain(port, "admin"), Some("carol")), "her groups are unknown");
    assert!(cluster.metrics(0).contains("rookery_findings{code=\"groups_unknown\"} 1"));

    // Unknown groups cost only what a group is denied, and grant nothing.
    for line in
        ["topic create u", "topic create v", "acl allow carol write --topic u", "acl allow Group:* write --topic v"]
    {
        administer(0, &cluster, line);
    }
    let mut stream = bearer(port, json!(null)).unwrap();
    assert_eq!(["u", "v"].map(|topic| may_write(&mut stream, topic)), [true, false]);
}

#[test]
fn memberships_outlive_credentials_and_a_restart() {
    let mut cluster = start(1, &[]);
    let port = cluster.nodes[0].kafka;
    for line in ["topic create t", "acl allow alice write --topic t", "acl deny Group:interns all --topic t"] {
        administer(0, &cluster, line);
    }
    let create = || assert_eq!(alter(port, vec![upsertion("alice")], &[]), [0]);
    create();
    administer(0, &cluster, "user add-group alice interns staff");
    assert_eq!(alter(port, Vec::new(), &["alice"]), [0]);
    create();
    assert_contains(&administer(0, &cluster, "user groups alice"), &["interns, staff"]);

    administer(0, &cluster, "user delete alice --yes");
    create();
    cluster.kill(0);
    crate::authentication::launch(&mut cluster, &[]);
    assert!(!administer(0, &cluster, "user groups alice").contains("staff"));
    assert!(!may_write(&mut scram(port, "alice", PASSWORD, "").unwrap(), "t"));
}

#[test]
fn a_pruned_user_leaves_its_groups_whatever_the_client_id() {
    let cluster = start(1, &[]);
    let file = cluster.data_dir(0).with_extension("json");
    let password = cluster.data_dir(0).with_extension("password");
    std::fs::write(&password, PASSWORD).unwrap();
    let apply = |users: Value| {
        std::fs::write(&file, json!({ "owner": "team", "topics": [{ "name": "t" }], "users": users }).to_string())
            .unwrap();
        administer(0, &cluster, &format!("apply {} --prune", file.display()));
    };
    apply(json!([{ "name": "alice", "password": { "file": password } }]));
    administer(0, &cluster, "user add-group alice staff");
    apply(json!([]));
    assert!(!administer(0, &cluster, "user groups").contains("staff"));
}

#[test]
fn claims_hold_over_http_between_nodes_in_a_session_and_for_dead_letters() {
    use crate::harness::Role::{Broker, Controller};
    let (_keys, mut settings) = provider();
    settings.push("http.sasl.oauthbearer.groups.claim.name=groups".into());
    let flags = Vec::from_iter(settings.iter().flat_map(|setting| ["--set", setting.as_str()]));
    let mut cluster = Cluster::planned(&[Controller, Broker]);
    cluster.secure();
    (0..2).for_each(|i| cluster.launch_with(i, &flags));
    (0..2).for_each(|i| cluster.wait_ready(i));
    run(&cluster, "queue create jobs --partitions 1 --replication-factor 1");
    run(&cluster, "acl allow Group:ops all --topic * --group jobs");
    run(&cluster, "acl deny Group:interns read --topic dlq.jobs");
    // The controller has no partitions, so it sends each request to the broker.
    let admin = Client::admin(&cluster, 0);
    let member_of = |groups: &[String]| {
        admin.with("authorization", &format!("Bearer {}", claiming("carol", json!({ "groups": groups }))))
    };
    let mut groups = Vec::from_iter((0..199).map(|number| format!("00000000-0000-0000-0000-{number:012}")));
    let topic = json!({ "topic_name": "t", "partitions_count": 1, "replication_factor": 1 });
    assert_eq!(member_of(&groups).send("POST", "~/topics", &topic).status, 403);
    groups.push("ops".into());
    member_of(&groups).ok("POST", "~/topics", &topic);

    let login = member_of(&groups).send("POST", "/admin/v1/login", "");
    let cookies = Vec::from_iter(login.headers.get_all("set-cookie").iter().map(|value| value.to_str().unwrap()));
    // nginx allows 4 KiB for the whole head of a response.
    assert!(cookies.len() == 1 && cookies[0].len() <= 3500);
    let cookie = cookies[0].split(';').next().unwrap();
    let session = admin.with("cookie", cookie);
    assert_eq!(session.get("/admin/v1/whoami")["groups"], json!(["(others)", "ops"]));
    session.get("~/topics/t");
    // Each digest has ten bytes, so this leaves out the first three groups.
    let (claims, digests) = cookie.rsplit_once('.').unwrap();
    assert_eq!(
        admin.with("cookie", &format!("{claims}.{}", &digests[40..])).send("GET", "/admin/v1/whoami", "").status,
        401
    );
    run(&cluster, &format!("acl deny Group:{} all --topic t", groups[7]));
    cluster.until("a later Deny applies to the session", || {
        (session.send("GET", "~/topics/t", "").status == 403).then_some(())
    });

    let config = "~/groups/jobs/configs/errors.deadletterqueue.topic.name";
    member_of(&["ops".into()]).ok("PUT", config, json!({ "value": "dlq.jobs" }));
    let dead_letters = || admin.get("~/topics/dlq.jobs/partitions/0/offset")["latest_offset"].clone();
    crate::http_security::bypasses::reject(&admin);
    cluster.until("the owner's group allows the dead letter", || (dead_letters() == 1).then_some(()));
    run(&cluster, "user revoke carol --yes");
    crate::http_security::bypasses::reject(&admin);
    await_text(&cluster, "why queue jobs", "that user was revoked");
    assert_eq!(dead_letters(), 1);

    let intern = member_of(&["ops".into(), "interns".into()]);
    assert_eq!(intern.send("GET", "~/topics/dlq.jobs/partitions/0/records", "").status, 403);
    await_text(&cluster, "audit list --kind denial --principal User:carol", "as a member of Group:interns");
    await_text(&cluster, "audit list --kind access --principal User:carol", "as a member of Group:ops");
}

#[test]
fn a_new_user_does_not_inherit_the_groups_of_a_deleted_one() {
    let cluster = Cluster::start_secured(1);
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    run(&cluster, "acl allow Group:ops describe --cluster");
    assert_eq!(alice.send("POST", "/admin/v1/users/alice/groups", json!({ "add": ["ops"] })).status, 403);
    run(&cluster, "user add-group alice ops");
    admin.create_alice().get("/admin/v1/events");
    run(&cluster, "user delete alice --yes");
    assert_eq!(admin.create_alice().send("GET", "/admin/v1/events", "").status, 403);
}
