//! Passwords, cookies and certificates, and what a client without them can do.

use super::{Client, PASSWORD, secured_node};
use crate::harness::{Cluster, Role};
use serde_json::json;
use std::io::{Read, Write};
use std::net::TcpStream;

const WHOAMI: &str = "/admin/v1/whoami";

fn status(client: &Client) -> u16 {
    client.send("GET", WHOAMI, "").status
}

/// Logs in, and returns a client that has only the cookie.
fn session(client: &Client) -> Client {
    let response = client.send("POST", "/admin/v1/login", "");
    let cookie = response.headers["set-cookie"].to_str().unwrap();
    assert!(cookie.ends_with("; HttpOnly; SameSite=Strict; Secure"), "{cookie}");
    client.with("cookie", &format!("other=1; {}", cookie.split(';').next().unwrap()))
}

pub fn whoami_on(mut stream: impl Read + Write, headers: &str) -> String {
    write!(stream, "GET {WHOAMI} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn a_login_lasts_only_as_long_as_its_credential() {
    let cluster = secured_node(&["http.ssl.client.auth=requested", "log.level=info,rookery::admin=trace"]);
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    assert!(admin.anonymous().send("GET", WHOAMI, "").headers["www-authenticate"].as_bytes().starts_with(b"Basic"));
    let [wrong, unknown] = ["admin", "mallory\n"].map(|user| admin.basic(user, PASSWORD).send("GET", WHOAMI, ""));
    assert_eq!((wrong.status, wrong.text), (401, unknown.text));
    assert_eq!(status(&admin.with("authorization", &format!("Bearer {PASSWORD}"))), 401);

    let first = session(&alice);
    assert_eq!(first.get(WHOAMI)["principal"], "User:alice");
    assert_eq!(first.send("POST", "/admin/v1/login", "").status, 400, "a session cannot extend itself");
    first.ok("POST", "/admin/v1/logout", "");
    let second = session(&alice);
    assert_eq!([&first, &second].map(status), [401, 200]);
    admin.ok("PUT", "/admin/v1/users/alice", json!({ "password": "new" }));
    let third = session(&admin.basic("alice", "new"));
    assert_eq!([&alice, &second, &third].map(status), [401, 401, 200]);
    admin.ok("DELETE", "/admin/v1/users/alice", "");
    assert_eq!([&third, &admin.basic("alice", "new")].map(status), [401, 401]);

    let certified = |headers| whoami_on(cluster.connect_tls(cluster.nodes[0].http, Some("carol")), headers);
    assert!(certified("").contains("carol\",\"method\":\"certificate\""));
    assert!(certified("authorization: Basic !\r\n").starts_with("HTTP/1.1 401"), "no fallback to the certificate");

    assert!(!admin.send("PUT", "/admin/v1/users/bob", json!(PASSWORD)).text.contains(PASSWORD));
    admin.ok("POST", "/admin/v1/scrub", "");
    let audit = cluster.until("the change is audited", || {
        Some(admin.get("/admin/v1/audit").to_string()).filter(|audit| audit.contains("POST /admin/v1/scrub"))
    });
    let log = std::fs::read_to_string(cluster.log(0)).unwrap();
    assert_eq!(log.matches("mallory\\n").count(), 1, "{log}");
    assert!(audit.contains("mallory") && !(audit + &log).contains(PASSWORD));
}

#[test]
fn stalled_connections_do_not_lock_out_a_client() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    assert_eq!(status(&admin), 200);
    let _stalled: Vec<_> =
        (0..600).map(|_| TcpStream::connect(("127.0.0.1", cluster.nodes[0].http)).unwrap()).collect();
    assert_eq!(status(&Client { agent: cluster.anonymous_agent(), ..admin.clone() }), 200);
    assert_eq!(status(&admin), 200);
}

#[test]
fn behind_a_proxy_a_password_needs_https() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    let users =
        "--set=http.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_a=b;";
    cluster.launch_with(0, &["--set=http.authentication=optional", "--set=http.trusted.proxies=127.0.0.0/8", users]);
    cluster.wait_ready(0);
    let [plain, secure] = ["http", "https"].map(|scheme| {
        let headers =
            format!("authorization: Basic YTpi\r\nx-forwarded-for: 192.0.2.1\r\nx-forwarded-proto: {scheme}\r\n");
        whoami_on(TcpStream::connect(("127.0.0.1", cluster.nodes[0].http)).unwrap(), &headers)
    });
    assert!(plain.starts_with("HTTP/1.1 403") && plain.contains("needs HTTPS"), "{plain}");
    assert!(secure.contains("\"User:a\"") && secure.contains("192.0.2.1"), "{secure}");
}

#[test]
fn a_node_that_restarts_without_a_quorum_serves_only_diagnostics() {
    let mut cluster = Cluster::start_secured(2);
    let admin = Client::admin(&cluster, 0);
    let elsewhere = Client { url: Client::admin(&cluster, 1).url, ..session(&admin) };
    assert_eq!(status(&elsewhere), 200, "every node accepts the cookie");
    cluster.kill(0);
    cluster.kill(1);
    cluster.launch(0);
    cluster.until("the node reports its state", || cluster.view(0));
    let admin = Client { agent: cluster.anonymous_agent(), ..admin };
    assert_eq!(admin.send("GET", "~/topics", "").status, 503);
    assert_eq!(admin.send("PUT", "/admin/v1/log/level", json!({ "level": "off" })).status, 503);
    assert_eq!(admin.anonymous().send("GET", "/health/ready", "").text, r#"{"status":"not ready"}"#);
    assert!(admin.send("GET", "/health/ready", "").text.contains("reasons"));
    let newer_user = admin.basic("bob", PASSWORD);
    assert_eq!(newer_user.send("GET", "~/topics", "").status, 503);
    assert_eq!(status(&newer_user), 401, "the console must still offer its login form");
}

#[test]
fn a_node_without_metadata_does_not_call_valid_credentials_invalid() {
    let mut cluster = Cluster::start_secured(2);
    let alice = Client::admin(&cluster, 0).create_alice();
    cluster.until("the node knows the user", || (status(&alice) == 200).then_some(()));
    let cookie = session(&alice);
    (0..2).for_each(|i| cluster.kill(i));
    std::fs::remove_dir_all(cluster.data_dir(0)).unwrap();
    cluster.launch(0);
    cluster.until("the node listens", || TcpStream::connect(("127.0.0.1", cluster.nodes[0].http)).ok());
    // The console offers its login form after a 401.
    for (client, of_diagnostics) in [(alice, 503), (cookie, 401)] {
        let client = Client { agent: cluster.anonymous_agent(), ..client };
        for (path, expected) in [("~/topics", 503), ("/admin/v1/cluster", of_diagnostics), (WHOAMI, of_diagnostics)] {
            assert_eq!(client.send("GET", path, "").status, expected, "{path}");
        }
        assert_eq!(status(&client.anonymous()), 401);
    }
}

#[test]
fn logout_and_revocation_hold_on_every_node_and_after_a_restart() {
    let mut cluster = Cluster::start_secured(2);
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    let ended = session(&alice);
    let other_user = session(&admin);
    let everywhere = |cluster: &Cluster, client: &Client, expected: u16| {
        for i in 0..2 {
            let client = Client { header: client.header.clone(), ..Client::admin(cluster, i) };
            cluster.until("the node applies the change", || (status(&client) == expected).then_some(()));
        }
    };
    everywhere(&cluster, &ended, 200);
    ended.ok("POST", "/admin/v1/logout", "");
    let later = session(&alice);
    everywhere(&cluster, &ended, 401);

    (0..2).for_each(|i| cluster.kill(i));
    cluster.launch_all();
    everywhere(&cluster, &later, 200);
    everywhere(&cluster, &ended, 401);
    Client::admin(&cluster, 1).ok("DELETE", "/admin/v1/users/alice/sessions", "");
    everywhere(&cluster, &later, 401);
    everywhere(&cluster, &other_user, 200);
}

#[test]
fn a_queued_logout_reaches_every_node_after_its_client_disconnects() {
    let cluster = Cluster::start_secured(2);
    let admin = Client::admin(&cluster, 0);
    let log_in = |number: i32| {
        admin.ok("PUT", &format!("/admin/v1/users/u{number}"), json!({ "password": PASSWORD }));
        session(&admin.basic(&format!("u{number}"), PASSWORD))
    };
    let sessions: Vec<_> = (0..20).map(log_in).collect();
    let expect_all = |node: usize, expected: u16| {
        for session in &sessions {
            let client = Client { url: cluster.url(node, ""), ..session.clone() };
            cluster.until("the node applies the change", || (status(&client) == expected).then_some(()));
        }
    };
    expect_all(1, 200);
    let log_out = |session: &Client| {
        let mut stream = cluster.connect_tls(cluster.nodes[0].http, None);
        let cookie = &session.header.as_ref().unwrap().1;
        let headers = format!("host: localhost\r\ncontent-type: application/json\r\ncookie: {cookie}");
        write!(stream, "POST /admin/v1/logout HTTP/1.1\r\n{headers}\r\n\r\n").unwrap();
        stream
    };
    let connections: Vec<_> = sessions.iter().map(log_out).collect();
    cluster.until("the last logout is queued", || (status(&sessions[19]) == 401).then_some(()));
    drop(connections);
    expect_all(1, 401);
    assert!(admin.get("/admin/v1/audit?principal=User:u19").to_string().contains("logout"));
}
