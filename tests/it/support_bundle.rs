//! `rookery support-bundle`: the archive has no secret and no record, is collected despite failed
//! nodes, and is written privately. `authorization/marks` checks what each user sees in it.

use crate::harness::{Cluster, Role, free_ports};
use crate::http_security::Client;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

/// Every planted secret and record contains it.
const MARK: &str = "hush-hush";
/// A number that comes from a config provider.
const PROVIDED_NUMBER: &str = "7654321987001";

/// The files of an extracted archive, by their paths below its top directory.
pub struct Bundle(BTreeMap<String, String>);

impl Bundle {
    /// Runs the command against the Kafka port of node `i` alone.
    pub fn collect(cluster: &Cluster, i: usize) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let archive = directory.path().join("bundle.tar.gz");
        let bootstrap = format!("127.0.0.1:{}", cluster.nodes[i].kafka);
        let config = cluster.is_secured.then(|| cluster.security_file("client.properties"));
        let args = ["support-bundle", archive.to_str().unwrap(), "--bootstrap", &bootstrap];
        let output = crate::harness::run_as(config.as_deref(), &cluster.binary, &args, "");
        assert!(output.status.success(), "{output:?}");
        let bundle = Self::extract(&archive);
        let printed = String::from_utf8(output.stdout).unwrap();
        assert!(bundle.missing().keys().all(|path| printed.contains(&format!("missing {path}: "))), "{printed}");
        bundle
    }

    fn extract(archive: &Path) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut tar = Command::new("tar");
        let listing = tar.args(["--strip-components=1", "-xvzf"]).arg(archive).current_dir(&directory).output();
        let listing = listing.unwrap();
        assert!(listing.status.success(), "{listing:?}");
        let listing = String::from_utf8(listing.stdout).unwrap();
        let paths = listing.lines().map(|line| line.split_once('/').unwrap().1);
        Self(paths.map(|path| (path.to_owned(), fs::read_to_string(directory.path().join(path)).unwrap())).collect())
    }

    pub fn json(&self, path: &str) -> Value {
        serde_json::from_str(self.0.get(path).unwrap_or_else(|| panic!("no {path}: {:?}", self.missing()))).unwrap()
    }

    /// The manifest's reasons by path.
    pub fn missing(&self) -> BTreeMap<String, String> {
        let manifest: rookery_api::BundleManifest = serde_json::from_str(&self.0["manifest.json"]).unwrap();
        manifest.missing.into_iter().map(|part| (part.path, part.reason)).collect()
    }

    /// The lines that contain `secret`, as text or in base64 at any alignment.
    fn find(&self, secret: &str) -> Vec<String> {
        let tails = (0..3).map(|skipped| &secret[skipped..]);
        let encoded = tails.map(|tail| BASE64_STANDARD.encode(&tail[..tail.len() / 3 * 3]));
        let spellings = Vec::from_iter(encoded.chain([secret.to_owned()]));
        let lines = self.0.iter().flat_map(|(path, text)| text.lines().map(move |line| format!("{path}: {line}")));
        lines.filter(|line| spellings.iter().any(|spelling| line.contains(spelling))).collect()
    }
}

/// Starts an S3 server that denies every request, and quotes its session token. Returns its port.
fn start_echoing_bucket() -> u16 {
    let [port] = free_ports();
    let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            let token: String = lines.filter(|line| line.starts_with("x-amz-security-token")).collect();
            let body = format!("<Error><Code>InvalidToken</Code><Message>{token}</Message></Error>");
            let head = format!("HTTP/1.1 403 Forbidden\r\nconnection: close\r\ncontent-length: {}", body.len());
            let _ = stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes());
        }
    });
    port
}

/// A secured node with a secret in every kind of setting and file.
fn start_with_secrets() -> Cluster {
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.secure();
    let server = format!("127.0.0.1:{}", start_echoing_bucket());
    let [keys, source] = ["bucket.keys", "source.properties"].map(|name| cluster.security_file(name));
    let variables = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
    fs::write(&keys, variables.map(|name| format!("{name}={MARK}-{name}\n")).concat()).unwrap();
    let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=copier";
    fs::write(&source, format!("bootstrap.servers={server}\n{login}\nsasl.password={MARK}-mirror\n")).unwrap();
    let jaas = format!("org.apache.kafka.common.security.plain.PlainLoginModule required user_app=\"{MARK}-jaas\";");
    cluster.settings.extend([
        format!("listener.name.sasl_ssl.plain.sasl.jaas.config={jaas}"),
        format!("delegation.token.secret.key={MARK}-token-key"),
        format!("sasl.oauthbearer.token.endpoint.url=http://user:{MARK}@{server}/{MARK}-path?key={MARK}"),
        format!("listener.name.sasl_ssl.sasl.oauthbearer.scope={MARK}-prefixed"),
        format!("sasl.kerberos.kinit.cmd=kinit --password {MARK}-command"),
        format!("rsm.config.password={MARK}-plugin"),
        format!("mirror.sources={server},{MARK}-source.invalid:9092"),
        format!("mirror.client.configs={}", source.display()),
        format!("remote.storage.url=s3://bucket/{MARK}-prefix"),
        format!("remote.storage.endpoint=http://{server}"),
        format!("remote.storage.credentials.file={}", keys.display()),
        format!("remote.storage.restore.key={MARK}-0123456789abcdef0123456789abcdef"),
        "config.providers=env".to_owned(),
        "config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider".to_owned(),
        "remote.storage.region=${env:PROVIDED_TEXT}".to_owned(),
        "log.scrub.interval.ms=${env:PROVIDED_NUMBER}".to_owned(),
    ]);
    let environment = [
        ("PROVIDED_TEXT", "hush-hush-provided"),
        ("PROVIDED_NUMBER", PROVIDED_NUMBER),
        ("KAFKA_UNKNOWN_SETTING", "hush-hush-unknown"),
        ("ROOKERY_UNKNOWN_SETTING", "hush-hush-unknown"),
        ("KAFKA_HUSH___HUSH_NAME", "a secret in place of a name"),
        // One broker cannot hold three replicas, so a finding quotes this declaration.
        ("KAFKA_CREATE_TOPICS", "hush-hush-declared:1:3"),
    ];
    cluster.launch_in(0, &[], &environment);
    cluster.wait_ready(0);
    cluster
}

#[test]
fn planted_secrets_and_records_are_not_in_the_archive() {
    let cluster = start_with_secrets();
    let admin = Client::admin(&cluster, 0);
    cluster.rookery(&["user", "create", "alice"], &format!("{MARK}-password"));
    cluster.rookery(&["topic", "create", "orders", "--partitions", "1"], "");
    admin.ok("PUT", "~/topics/orders/configs/retention.ms", json!({ "value": "123456789" }));
    admin.ok("PUT", "~/groups/billing/configs/streams.rack.aware.assignment.tags", json!({ "value": MARK }));
    let text = |part: &str| json!({ "type": "STRING", "data": format!("{MARK}-{part}") });
    let headers = json!([{ "name": MARK, "value": BASE64_STANDARD.encode(MARK) }]);
    let record = json!({ "key": text("key"), "value": text("value"), "headers": headers });
    admin.ok("POST", "~/topics/orders/records", &record);
    // The schema registry reports the key of a record that it cannot read.
    admin.ok("POST", "/subjects/orders-value/versions", json!({ "schema": "\"int\"" }));
    admin.ok("POST", "/admin/v1/schemas/release", "{}");
    admin.ok("POST", "~/topics/_schemas/records", &record);
    admin.ok("POST", "/admin/v1/schemas/adopt", "{}");

    // The sources of the archive do quote them.
    assert!(admin.get("/admin/v1/events").to_string().contains(MARK));
    for quoted in ["declared", "key"].map(|part| format!("{MARK}-{part}")) {
        let has_it = || admin.get("/admin/v1/health").to_string().contains(&quoted).then_some(());
        cluster.until(&format!("health quotes {quoted}"), has_it);
    }
    // The bucket's response gets no further than its code.
    let health = cluster.until("health names the bucket's error", || {
        Some(admin.get("/admin/v1/health").to_string()).filter(|health| health.contains("403 Forbidden InvalidToken"))
    });
    let reported = health + &fs::read_to_string(cluster.log(0)).unwrap();
    assert!(!reported.contains(&format!("{MARK}-AWS_")), "{reported}");

    let bundle = Bundle::collect(&cluster, 0);
    let mut secrets = vec![MARK.to_owned(), PROVIDED_NUMBER.to_owned(), cluster.admin_password()];
    for file in fs::read_dir(cluster.security_file("")).unwrap().map(|entry| entry.unwrap().path()) {
        let is_key_material = |line: &&str| line.len() >= 32 && !line.contains([' ', '.']);
        secrets.extend(fs::read_to_string(file).unwrap_or_default().lines().filter(is_key_material).map(str::to_owned));
    }
    assert_eq!(Vec::from_iter(secrets.iter().flat_map(|secret| bundle.find(secret))), [""; 0]);

    assert_eq!(bundle.missing(), BTreeMap::new());
    let settings = bundle.json("nodes/1/settings.json");
    assert_eq!(settings["offsets.topic.num.partitions"]["value"], "3");
    assert_eq!(settings["listeners"]["value"], format!("SASL_SSL://{}", cluster.bootstrap()));
    assert_eq!(settings["remote.storage.restore.key"]["value"], "(hidden)");
    assert_eq!(bundle.json("configs.json")["topic orders"]["retention.ms"], "123456789");
    assert!(bundle.0["events.json"].contains("retention.ms of topic orders: (default) → 123456789"));
    assert!(bundle.0["health.json"].contains("apply_failed"));
    assert!(bundle.0["nodes/1/metrics.txt"].contains("rookery_build_info"));
}

#[test]
fn one_node_collects_the_others_and_names_those_that_are_down_or_hung() {
    let mut cluster = Cluster::start_secured(3);
    cluster.rookery(&["topic", "create", "orders", "--partitions", "3"], "");
    let bundle = Bundle::collect(&cluster, 0);
    for node in 1..=3 {
        assert_eq!(bundle.json("manifest.json")["versions"][node.to_string()], env!("CARGO_PKG_VERSION"));
        assert_eq!(bundle.json(&format!("nodes/{node}/settings.json"))["node.id"]["value"], node.to_string());
        assert_eq!(bundle.json(&format!("nodes/{node}/status.json"))["cluster"]["node_id"], node);
    }

    cluster.kill(1);
    cluster.pause(2);
    cluster.until("there is no controller", || cluster.not_ready(0));
    let bundle = Bundle::collect(&cluster, 0);
    let missing = bundle.missing();
    assert!(missing["nodes/2"].contains("cannot connect") && missing["nodes/3"].contains("node 3"), "{missing:?}");
    assert!(missing.contains_key("quorum.json"), "{missing:?}");
    assert_eq!(bundle.json("health.json")["status"], "unavailable");
    assert_ne!(bundle.json("nodes/1/status.json")["not_ready"], json!([]));
    assert!(bundle.0["events.json"].contains("created orders") && bundle.0.contains_key("history/cluster.json"));
}

#[test]
fn the_file_is_private_and_replaces_another_only_on_request() {
    let cluster = Cluster::start(1);
    let directory = tempfile::tempdir().unwrap();
    let [taken, link, unwritable] = ["taken", "link", "none/bundle"].map(|name| directory.path().join(name));
    fs::write(&taken, "earlier").unwrap();
    std::os::unix::fs::symlink(&taken, &link).unwrap();
    for (path, flags, error) in [
        (&taken, &[][..], "pass --replace"),
        (&link, &["--replace"][..], "not a regular file"),
        (&unwritable, &[][..], "cannot write"),
    ] {
        let output = cluster.rookery_fallible(&[&["support-bundle", path.to_str().unwrap()], flags].concat(), "");
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(error), "{output:?}");
    }
    assert_eq!(fs::read_to_string(&taken).unwrap(), "earlier");

    let output = cluster.rookery(&["support-bundle", taken.to_str().unwrap(), "--replace", "--output", "json"], "");
    let printed: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(printed["manifest"], Bundle::extract(&taken).json("manifest.json"));
    assert_eq!(taken.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(directory.path().read_dir().unwrap().count(), 2);

    fs::write(&taken, cluster.rookery(&["support-bundle", "-"], "").stdout).unwrap();
    assert_eq!(Bundle::extract(&taken).json("manifest.json")["collected_by"], 1);
}
