//! Lists the names that scripts and clients depend on, and checks that no released one is gone.
//!
//! Each `interface.txt` in `tests/fixtures` is the same list, taken from a released binary. Each
//! line is `subject: name name ...`. Additions pass, and help texts are free to change.

use super::{api_versions, bucket, bucket_arguments, command, fixtures, path_from, planned, release_folder};
use crate::harness::{BINARY, Cluster, run};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

/// Commands whose JSON output is listed, run in this order on one node. `$DIR` is a temporary
/// directory, `$DATA` the data directory, `$FIXTURES` is `tests/fixtures`, and `$SOURCE` a cluster
/// with the topic `m`.
const SCRIPT: &[&str] = &[
    "topic create t --partitions 1 --bootstrap",
    "produce t --bootstrap",
    "consume t --from-beginning --exit-at-end --bootstrap",
    "topic list --bootstrap",
    "topic describe t --bootstrap",
    "topic elect t --bootstrap",
    "config set topic t retention.ms=-1 --bootstrap",
    "config get topic t --bootstrap",
    "config unset topic t retention.ms --bootstrap",
    "group reset g t --to earliest --bootstrap",
    "group describe g --http",
    "group list --http",
    "why group g --http",
    "why partition t 0 --http",
    "why broker 1 --http",
    "cluster --http",
    "health --http",
    "events --http",
    "quorum status --http",
    "broker list --http",
    "broker storage --http",
    "broker restore 1 --http",
    "reassign balance --dry-run --http",
    "reassign move t:0 --to 1 --http",
    "reassign status --http",
    "reassign wait --http",
    "reassign cancel --http",
    "bench end-to-end --records 10 --partitions 1 --replication-factor 1 --bootstrap",
    "group delete g --bootstrap",
    "topic grow t --partitions 2 --bootstrap",
    "topic delete t --bootstrap",
    "queue create q --partitions 1 --http",
    "queue configure q --max-deliveries 3 --http",
    "queue send q record --http",
    "queue redrive q --http",
    "balancer mode --http",
    "cluster finalize-upgrade --dry-run --http",
    "user create u --bootstrap",
    "user list --bootstrap",
    "user add-group u dev ops --bootstrap",
    "user groups --bootstrap",
    "user remove-group u dev --bootstrap",
    "user import $FIXTURES/kafka-metadata-dump.txt --bootstrap",
    "user delete u --bootstrap",
    "quota set --user u producer_byte_rate=1000 --bootstrap",
    "quota list --bootstrap",
    "quota delete --user u --bootstrap",
    "topic search q record --http",
    "queue receive q --wait 30s --http",
    "queue inspect q --http",
    "queue list --http",
    "queue purge q --http",
    "queue delete q --http",
    "schema register s $DIR/int.avsc --http",
    "schema check s $DIR/long.avsc --http",
    "schema register s $DIR/long.avsc --http",
    "schema get s --http",
    "schema diff s --http",
    "schema list --http",
    "schema config s --compatibility FULL --http",
    "schema status --http",
    "schema delete s --http",
    "schema release --http",
    "schema adopt --http",
    "schema skip-ids --http",
    "mirror create m --source $SOURCE --http",
    "mirror status m --wait --http",
    "mirror list --http",
    "mirror verify m --http",
    "mirror alter m --throttle 5MB --http",
    "mirror pause m --http",
    "mirror resume m --http",
    "mirror promote m --dry-run --http",
    "mirror failover m --http",
    "mirror attach m --discard --dry-run --http",
    "mirror delete m --http",
    "config set topic m remote.storage.enable=true --bootstrap",
    "tiering flush --http",
    "tiering points --http",
    "tiering status m --http",
    "restore --topic m --as copy --http",
    "backup --data-dir $DATA --to $DIR/backup",
    "restore --from $DIR/backup --dry-run",
    "restore --from $DIR/backup --data-dir $DIR/restored",
    "salvage --data-dir $DIR/restored --dry-run",
    "apply $DIR/declared.yaml --bootstrap",
    "export --bootstrap",
];

/// The file for `rookery apply`, which also gives `rookery export` its sections.
const DECLARED: &str = r#"
owner: shop
cluster: {config: {log.retention.ms: 14d}}
topics: [{name: orders, partitions: 1, config: {retention.ms: 30d}}]
queues: [{name: emails, partitions: 1}]
groups: [{name: app, config: {consumer.session.timeout.ms: 50s}}]
quotas: [{user: billing, consumer_byte_rate: 1MiB}]
schemas: [{subject: orders-value, file: long.avsc, compatibility: full}]
"#;

/// Each release's list, and the entries of it that this build lacks on purpose.
const RELEASES: &[(&str, &[&str])] = &[
    ("interface.txt", WITHDRAWN),
    ("2dd6ccb2/interface.txt", &[]),
    ("717520e3/interface.txt", &[]),
    ("607bdeed/interface.txt", WRONG_SCHEMA),
];

const WITHDRAWN: &[&str] = &[
    // Refused, so that a client with an unset plan does not rebalance the whole cluster.
    "schema MovesToBegin: .partitions:null",
    // The released schema allowed these, but no response contained them.
    "schema ProduceResponse: .message:null",
    "schema ProduceResponse: :null",
];

/// These named the schema of a consumer group's member, but the responses had a user's groups.
const WRONG_SCHEMA: &[&str] =
    &["route /admin/v1/users/{user}/groups POST: 200:GroupMember", "schema MemberPage: .users[]:GroupMember"];

/// Names by subject.
#[derive(Default)]
struct Interface(BTreeMap<String, BTreeSet<String>>);

impl Interface {
    /// The interface of a binary that was built from the checkout `source`.
    fn of(binary: &Path, source: &Path) -> Self {
        let mut cluster = planned(1);
        cluster.binary = binary.into();
        let mirrored = Cluster::start(1);
        command(&mirrored, "topic create m --partitions 1 --bootstrap");
        mirrored.produce("m", 0..1);
        fs::create_dir(bucket(&cluster)).unwrap();
        let [url, key] = bucket_arguments(&cluster);
        let sources = format!("--set=mirror.sources={}", mirrored.bootstrap());
        cluster.launch_with(0, &["--set=offsets.topic.num.partitions=1", &url, &key, &sources]);
        cluster.wait_ready(0);
        let mut interface = Self::default();
        interface.add_command(binary, &[]);
        interface.add_settings(&cluster);
        interface.add_routes(&cluster.get(0, "/openapi.json").unwrap());
        interface.add_metrics(source);
        interface.add_outputs(&cluster, &mirrored);
        interface.add_fields("output of doctor", "", &doctor(&cluster));
        // This route has no schema.
        let scrub = cluster.until("the scrub status", || cluster.get(0, "/admin/v1/scrub"));
        interface.add_fields("response of /admin/v1/scrub", "", &scrub);
        for api in api_versions(&cluster, 0).api_keys {
            interface.add(&format!("versions of Kafka API {:02}", api.api_key), api.min_version..=api.max_version);
        }
        interface
    }

    fn add(&mut self, subject: &str, names: impl IntoIterator<Item: ToString>) {
        self.0.entry(subject.into()).or_default().extend(names.into_iter().map(|name| name.to_string()));
    }

    /// Adds flags, their values and environment variables, and subcommands, all from the help.
    fn add_command(&mut self, binary: &Path, words: &[&str]) {
        let help = String::from_utf8(run(binary, &[words, &["-h"]].concat(), "").stdout).unwrap();
        let subject = [&["command rookery"], words].concat().join(" ");
        for (heading, section) in help.split("\n\n").filter_map(|section| section.split_once(":\n")) {
            // The top-level help lists its commands under several headings.
            let lists_commands =
                heading == "Commands" || (words.is_empty() && !["Options", "Exit codes"].contains(&heading));
            // Continuation lines are indented further than any entry.
            for (position, entry) in section.replace("\n       ", " ").lines().enumerate() {
                let entry: Vec<&str> = entry.split_whitespace().map(|word| word.trim_end_matches(',')).collect();
                if lists_commands && entry[0] != "help" {
                    self.add_command(binary, &[words, &entry[..1]].concat());
                } else if heading == "Arguments" {
                    self.add_argument(&subject, &format!("${}", position + 1), &entry.join(" "));
                }
                for flag in entry.iter().take_while(|word| word.starts_with('-')) {
                    self.add_argument(&subject, flag.split('[').next().unwrap(), &entry.join(" "));
                }
            }
        }
    }

    fn add_argument(&mut self, subject: &str, name: &str, help: &str) {
        let between = |start, end| Some(help.split_once(start)?.1.split_once(end)?.0);
        let values = between("[possible values: ", ']').unwrap_or_default().split_whitespace();
        self.add(subject, [name]);
        self.add(subject, values.map(|value| format!("{name}={value}")));
        self.add(subject, between("[env: ", '='));
    }

    fn add_outputs(&mut self, cluster: &Cluster, mirrored: &Cluster) {
        let directory = tempfile::tempdir().unwrap();
        for schema in ["int", "long"] {
            fs::write(directory.path().join(format!("{schema}.avsc")), format!("\"{schema}\"")).unwrap();
        }
        fs::write(directory.path().join("declared.yaml"), DECLARED).unwrap();
        for line in SCRIPT {
            // The releases' lists name these commands without the flag.
            let loses_data = ["config unset", "queue purge", "mirror failover"].iter().any(|it| line.starts_with(it));
            let confirmed = if loses_data { line.replace(" --", " --yes --") } else { line.to_string() };
            let expanded = confirmed
                .replace("$FIXTURES", fixtures().to_str().unwrap())
                .replace("$DIR", directory.path().to_str().unwrap())
                .replace("$DATA", cluster.data_dir(0).to_str().unwrap())
                .replace("$SOURCE", &mirrored.bootstrap());
            self.add_fields(&format!("output of {line}"), "", &command(cluster, &expanded));
        }
    }

    fn add_settings(&mut self, cluster: &Cluster) {
        let help = String::from_utf8(run(&cluster.binary, &["server", "--help-settings"], "").stdout).unwrap();
        self.add("settings", help.lines().filter(|line| !line.is_empty() && !line.contains(' ')));
        command(cluster, "topic create configured --bootstrap");
        for owner in ["topic configured", "broker 1", "group configured"] {
            let configs = command(cluster, &format!("config get {owner} --all --bootstrap"));
            let names = configs.as_array().unwrap().iter().map(|config| config["name"].as_str().unwrap());
            self.add(&format!("configs of {owner}"), names);
        }
    }

    fn add_routes(&mut self, openapi: &Value) {
        for (path, methods) in members(&openapi["paths"]) {
            for (method, operation) in members(methods).filter(|(key, _)| *key != "parameters") {
                let subject = format!("route {path} {}", method.to_uppercase());
                self.add(&subject, operation["operationId"].as_str());
                for parameter in elements(&operation["parameters"]) {
                    self.add_schema(openapi, &subject, parameter["name"].as_str().unwrap(), &parameter["schema"]);
                }
                for (name, body) in members(&operation["responses"]).chain([("request", &operation["requestBody"])]) {
                    self.add(&subject, body.is_object().then_some(name));
                    for (_, content) in members(&body["content"]) {
                        self.add_schema(openapi, &subject, name, &content["schema"]);
                    }
                }
            }
        }
        for (name, schema) in members(&openapi["components"]["schemas"]) {
            self.add_schema(openapi, &format!("schema {name}"), "", schema);
        }
    }

    /// Adds `path:type` for each field of a JSON schema, and `path=value` for enumerated values.
    fn add_schema(&mut self, openapi: &Value, subject: &str, path: &str, schema: &Value) {
        if let Some(reference) = schema["$ref"].as_str() {
            let target = openapi.pointer(&reference[1..]).unwrap();
            if path.is_empty() {
                // A flattened schema: only its fields are visible.
                return self.add_schema(openapi, subject, path, target);
            }
            // A schema also counts as each schema that it extends.
            let bases = elements(&target["allOf"]).filter_map(|base| base["$ref"].as_str());
            self.add(
                subject,
                bases.chain([reference]).map(|name| format!("{path}:{}", name.rsplit('/').next().unwrap())),
            );
        }
        let types = elements(&schema["type"]).chain([&schema["type"]]).filter_map(Value::as_str);
        self.add(subject, types.map(|name| format!("{path}:{name}")));
        self.add(subject, elements(&schema["enum"]).map(|value| format!("{path}={value}").replace(' ', "%20")));
        for (name, field) in members(&schema["properties"]) {
            self.add(subject, field.get("type").is_none().then(|| format!("{path}.{name}")));
            self.add_schema(openapi, subject, &format!("{path}.{name}"), field);
        }
        for part in ["allOf", "anyOf", "oneOf"].iter().flat_map(|key| elements(&schema[key])) {
            self.add_schema(openapi, subject, path, part);
        }
        for item in ["items", "additionalProperties"].iter().filter_map(|key| schema.get(key)) {
            self.add_schema(openapi, subject, &format!("{path}[]"), item);
        }
    }

    /// Adds each metric's kind and labels. A node exports many only after some event, so they come
    /// from the generated page, which the tests of `telemetry::catalogue` compare with the code.
    fn add_metrics(&mut self, source: &Path) {
        let page = fs::read_to_string(source.join("docs/reference/metrics.md")).unwrap();
        for row in page.lines().filter(|line| line.starts_with("| `rookery_")) {
            let cells: Vec<&str> = row.split('|').map(|cell| cell.trim_matches([' ', '`'])).collect();
            self.add(&format!("metric {}", cells[1]), cells[3].split_terminator(", ").chain([cells[2]]));
        }
    }

    /// Adds the path of each field of a JSON value.
    fn add_fields(&mut self, subject: &str, path: &str, value: &Value) {
        for (name, field) in members(value) {
            self.add(subject, [format!("{path}.{name}")]);
            self.add_fields(subject, &format!("{path}.{name}"), field);
        }
        elements(value).for_each(|element| self.add_fields(subject, &format!("{path}[]"), element));
    }
}

/// The output of `rookery doctor`, whose exit code depends on the machine.
fn doctor(cluster: &Cluster) -> Value {
    let http = format!("--http=127.0.0.1:{}", cluster.nodes[0].http);
    let data = format!("--data-dir={}", cluster.data_dir(0).display());
    serde_json::from_slice(&run(&cluster.binary, &["doctor", &http, &data, "--output=json"], "").stdout).unwrap()
}

fn members(object: &Value) -> impl Iterator<Item = (&str, &Value)> {
    object.as_object().into_iter().flatten().map(|(name, value)| (name.as_str(), value))
}

fn elements(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

#[test]
fn every_released_name_still_exists() {
    let Interface(current) = Interface::of(Path::new(BINARY), Path::new(env!("CARGO_MANIFEST_DIR")));
    for (file, withdrawn) in RELEASES {
        let mut missing = Vec::new();
        for line in fs::read_to_string(fixtures().join(file)).unwrap().lines().skip(1) {
            let (subject, names) = line.split_once(": ").unwrap();
            let exists = |name: &str| current.get(subject).is_some_and(|names| names.contains(name));
            missing.extend(names.split(' ').filter(|name| !exists(name)).map(|name| format!("{subject}: {name}")));
        }
        assert_eq!(missing, *withdrawn, "listed in {file}, but missing from this build");
    }
}

#[test]
#[ignore = "writes a fixture"]
fn generate() {
    let mut text = "# @generated from a released commit. Do not edit: see README.md.\n".to_owned();
    for (subject, names) in Interface::of(&path_from("FIXTURE_BINARY"), &path_from("FIXTURE_SOURCE")).0 {
        writeln!(text, "{subject}: {}", Vec::from_iter(names).join(" ")).unwrap();
    }
    fs::write(release_folder().join("interface.txt"), text).unwrap();
}
