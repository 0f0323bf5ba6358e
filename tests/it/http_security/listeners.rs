//! Nodes with Kafka's listener settings: what their admins can do, and what HTTP then demands.

use super::bearer::{key, token};
use super::login::whoami_on;
use super::{Client, PASSWORD};
use crate::harness::{Cluster, Role, rookery};
use aws_lc_rs::signature::KeyPair;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use serde_json::json;
use std::fs;
use std::net::TcpStream;

const CERTIFICATE: &str = "ssl.keystore.location=$DIR/root.pem";
const PLAIN: &str = "sasl.mechanism=PLAIN\nsasl.username=admin\nsasl.password=fixed";
/// Requires client certificates on the listener, which keeps the name PLAINTEXT under any protocol.
const MUTUAL: &str = "listener.name.plaintext.ssl.client.auth=required";
/// The headers of a proxy that forwards an HTTPS request from another host.
const REMOTE: &str = "x-forwarded-for: 192.0.2.1\r\nx-forwarded-proto: https\r\n";

/// A node whose super users are `admin` and `CN=root`. `$DIR` is the directory of its files.
struct Node {
    cluster: Cluster,
    protocol: &'static str,
}

impl Node {
    fn start(protocol: &'static str, more: &[&str]) -> Self {
        let mut node = Self { cluster: Cluster::planned(&[Role::Both]), protocol };
        node.cluster.security(&["init"], "", &[]);
        for name in ["root", "guest"] {
            node.cluster.security(&["certificate"], "", &[name]);
        }
        fs::write(node.cluster.security_file("jwks"), jwks()).unwrap();
        let settings = [
            &format!("listener.security.protocol.map=PLAINTEXT:{protocol}"),
            "ssl.keystore.location=$DIR/node.pem",
            "ssl.truststore.location=$DIR/ca.pem",
            "sasl.enabled.mechanisms=PLAIN",
            "listener.name.plaintext.plain.sasl.jaas.config=\
             org.apache.kafka.common.security.plain.PlainLoginModule required user_admin=fixed;",
            "authorizer.class.name=standard",
            "super.users=User:admin;User:CN=root",
        ];
        let args: Vec<_> =
            settings.iter().chain(more).map(|setting| format!("--set={}", node.expand(setting))).collect();
        node.cluster.launch_with(0, &args.iter().map(String::as_str).collect::<Vec<_>>());
        node
    }

    fn expand(&self, text: &str) -> String {
        text.replace("$DIR/", self.cluster.security_file("").to_str().unwrap())
    }

    /// The command's output, or its error.
    fn run(&self, login: &str, command: &str) -> Result<String, String> {
        let path = self.cluster.security_file("kafka.properties");
        let properties = format!("security.protocol={}\nssl.truststore.location=$DIR/ca.pem\n{login}", self.protocol);
        fs::write(&path, self.expand(&properties)).unwrap();
        let bootstrap = format!("127.0.0.1:{}", self.cluster.nodes[0].kafka);
        let flags = ["--bootstrap-server", &bootstrap, "--command-config", path.to_str().unwrap()];
        let output = rookery(&command.split(' ').chain(flags).collect::<Vec<_>>(), PASSWORD);
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    fn assert_commands_work(&self, login: &str) {
        self.cluster.until("the node serves", || self.run(login, "topic list").ok());
        for command in ["group list", "health --cluster", "events", "user create alice", "user revoke alice --yes"] {
            self.run(login, command).unwrap_or_else(|error| panic!("{command}: {error}"));
        }
    }

    fn whoami(&self, headers: &str) -> String {
        whoami_on(TcpStream::connect(("127.0.0.1", self.cluster.nodes[0].http)).unwrap(), headers)
    }
}

fn jwks() -> String {
    let x = BASE64_URL_SAFE_NO_PAD.encode(key(1).public_key());
    json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "kid": "1", "x": x }] }).to_string()
}

fn basic(user: &str, password: &str) -> String {
    format!("authorization: Basic {}\r\n", BASE64_STANDARD.encode(format!("{user}:{password}")))
}

fn status(response: &str) -> u16 {
    response[9..12].parse().unwrap()
}

#[test]
fn a_certificate_runs_admin_commands_only_with_alter_on_the_cluster() {
    let node = Node::start("SSL", &[MUTUAL]);
    node.assert_commands_work(CERTIFICATE);
    assert_eq!(status(&node.whoami(&basic("alice", PASSWORD))), 403, "no listener takes a password");

    let guest = "ssl.keystore.location=$DIR/guest.pem";
    node.run(CERTIFICATE, "acl allow CN=guest describe,describe-configs --cluster").unwrap();
    node.run(guest, "cluster").unwrap();
    assert!(node.run(guest, "mirror list").unwrap_err().contains("http.ssl.client.auth"));
    node.run(CERTIFICATE, "acl allow CN=guest alter --cluster").unwrap();
    node.run(guest, "mirror list").unwrap();
    assert!(node.run(guest, "why group g").unwrap_err().contains("User:CN=guest lacks Describe"));
}

#[test]
fn a_fixed_user_runs_admin_commands_and_uses_http_only_from_loopback() {
    let node = Node::start("SASL_SSL", &["http.trusted.proxies=127.0.0.1"]);
    node.assert_commands_work(PLAIN);
    let logins = [basic("admin", "fixed"), basic("admin", "wrong"), basic("admin", "fixed") + REMOTE];
    assert_eq!(logins.map(|headers| status(&node.whoami(&headers))), [200, 401, 401]);
    node.run(PLAIN, "user create admin").unwrap();
    for command in ["user set-password admin", "user delete admin --yes"] {
        let refusal = node.run(&format!("{PLAIN}\nclient.id=mine"), command).unwrap_err();
        assert!(refusal.contains("fixed PLAIN password"), "{command}");
    }
}

#[test]
fn a_bearer_token_runs_admin_commands_and_http_takes_no_password() {
    let node = Node::start(
        "SASL_SSL",
        &[
            "listener.name.plaintext.sasl.enabled.mechanisms=OAUTHBEARER",
            "listener.name.plaintext.sasl.oauthbearer.jwks.endpoint.url=file://$DIR/jwks",
            "listener.name.plaintext.sasl.oauthbearer.expected.issuer=provider",
            "listener.name.plaintext.sasl.oauthbearer.expected.audience=kafka",
            "http.trusted.proxies=127.0.0.1",
        ],
    );
    fs::write(node.cluster.security_file("token"), token(1, 600)).unwrap();
    node.assert_commands_work("sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file://$DIR/token");
    let bearer = |seed| format!("authorization: Bearer {}\r\n", token(seed, 600));
    let logins = [bearer(1), bearer(2), bearer(1) + REMOTE, basic("alice", PASSWORD)];
    assert_eq!(logins.map(|headers| status(&node.whoami(&headers))), [200, 401, 401, 401]);
}

#[test]
fn http_needs_certificate_and_password_if_the_listener_does() {
    let start = |settings: &[&str]| {
        let node = Node::start("SASL_SSL", settings);
        node.assert_commands_work(&format!("{CERTIFICATE}\n{PLAIN}"));
        node
    };
    let password = basic("alice", PASSWORD);
    let refused = start(&[MUTUAL]).whoami(&password);
    assert!(status(&refused) == 403 && refused.contains("http.ssl.client.auth"), "{refused}");
    assert_eq!(status(&start(&[MUTUAL, "http.ssl.client.auth=none"]).whoami(&password)), 200);

    let own = start(&[
        MUTUAL,
        "http.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_a=b;",
    ]);
    let logins = [basic("a", "b"), basic("admin", "fixed"), password.clone()];
    assert_eq!(logins.map(|headers| status(&own.whoami(&headers))), [200, 401, 401]);
    let tokens_only = start(&["http.sasl.enabled.mechanisms=OAUTHBEARER"]);
    assert_eq!(status(&tokens_only.whoami(&basic("admin", "fixed"))), 401);

    let Node { cluster, .. } = start(&[MUTUAL, "http.ssl.enable=true", "http.ssl.client.auth=required"]);
    let certified = |headers| status(&whoami_on(cluster.connect_tls(cluster.nodes[0].http, Some("carol")), headers));
    assert_eq!(["", &password].map(certified), [401, 200]);
}

#[test]
fn anonymous_clients_need_https_if_all_listeners_use_tls() {
    for (setting, expected) in [("http.authentication=", 403), ("http.authentication=optional", 200)] {
        let mut node = Node::start("SSL", &["http.trusted.proxies=127.0.0.1", setting]);
        node.cluster.wait_ready(0);
        let clients = ["", REMOTE, "x-forwarded-for: 192.0.2.1\r\n"];
        assert_eq!(clients.map(|headers| status(&node.whoami(headers))), [200, 200, expected]);
    }
}

#[test]
fn only_super_users_reach_the_diagnostics_on_a_listener_that_allows_everything() {
    let guest = "ssl.keystore.location=$DIR/guest.pem";
    for setting in ["authorizer.class.name=", "allow.everyone.if.no.acl.found=true", "authorizer.mode=log"] {
        let node = Node::start("SSL", &[MUTUAL, setting]);
        node.assert_commands_work(CERTIFICATE);
        node.run(guest, "group list").unwrap();
        if setting.ends_with("log") {
            node.run(guest, "acl allow CN=guest alter --cluster").unwrap();
        }
        assert!(node.run(guest, "events").is_err_and(|error| error.contains("403")), "{setting}");
    }
}

#[test]
fn the_operator_can_keep_the_admin_api_off_the_kafka_listeners() {
    let mut node = Node::start("SSL", &[MUTUAL, "http.over.kafka.enable=false"]);
    node.cluster.wait_ready(0);
    node.cluster.until("the node serves", || node.run(CERTIFICATE, "topic list").ok());
    let error = node.run(CERTIFICATE, "group list").unwrap_err();
    assert!(error.contains("403"), "{error}");
}

/// Alice's client for a controller-only node, whose broker then restarts with `settings`.
fn controller_of_broker_with(settings: &[&str]) -> (Cluster, Client) {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker]);
    cluster.secure();
    cluster.launch_all();
    let alice = Client { url: cluster.url(0, ""), ..Client::admin(&cluster, 1).create_alice() };
    await_login(&cluster, &alice, 200);
    cluster.terminate(1);
    cluster.launch_with(1, &settings.iter().flat_map(|setting| ["--set", setting]).collect::<Vec<_>>());
    (cluster, alice)
}

fn await_login(cluster: &Cluster, client: &Client, status: u16) {
    cluster.until(&format!("a login gets {status}"), || {
        TcpStream::connect(("127.0.0.1", cluster.nodes[0].http)).ok()?;
        (client.send("GET", "/admin/v1/whoami", "").status == status).then_some(())
    });
}

#[test]
fn a_controller_needs_certificate_and_password_if_the_brokers_do() {
    let (mut cluster, alice) = controller_of_broker_with(&["listener.name.sasl_ssl.ssl.client.auth=required"]);
    await_login(&cluster, &alice, 403);
    cluster.kill(0);
    cluster.launch_with(0, &["--set=http.ssl.client.auth=none"]);
    await_login(&cluster, &alice, 200);

    cluster.kill(0);
    cluster.launch_with(0, &["--set=http.ssl.client.auth=required"]);
    let port = cluster.nodes[0].http;
    let password = basic("alice", PASSWORD);
    cluster.until("a certificate counts only with a password", || {
        TcpStream::connect(("127.0.0.1", port)).ok()?;
        let certified = |headers: &str| status(&whoami_on(cluster.connect_tls(port, Some("carol")), headers));
        (certified(&password) == 200 && certified("") == 401).then_some(())
    });
}

#[test]
fn a_controller_takes_no_password_while_the_brokers_take_only_tokens() {
    let keys = tempfile::NamedTempFile::new().unwrap();
    fs::write(keys.path(), jwks()).unwrap();
    let (mut cluster, alice) = controller_of_broker_with(&[
        "sasl.enabled.mechanisms=OAUTHBEARER",
        &format!("sasl.oauthbearer.jwks.endpoint.url=file://{}", keys.path().display()),
        "sasl.oauthbearer.expected.issuer=provider",
        "sasl.oauthbearer.expected.audience=kafka",
    ]);
    await_login(&cluster, &alice, 401);
    await_login(&cluster, &alice.basic("admin", &cluster.admin_password()), 200);
    cluster.terminate(1);
    assert_eq!(alice.send("GET", "/admin/v1/whoami", "").status, 401, "a stopped broker counts");
    cluster.launch(1);
    await_login(&cluster, &alice, 200);
}
