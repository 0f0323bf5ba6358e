//! Tests the parsing of `rookery apply` files. `tests/it/declare.rs` applies them to clusters.
//!
//! Also tests how changes are split into batches, and the *marks* (`marks.rs`): the hashes by which
//! a cluster records which resources an *owner*, a named set of files, has applied.

use crate::admin::batches;
use crate::marks::{ConfigKey, Kind, Mark};
use crate::model::Password;
use crate::{Declarations, Export, Reader, change};
use serde_json::json;
use std::io::Read;
use std::path::Path;

fn read(bytes: impl AsRef<[u8]>) -> Result<Declarations, String> {
    let mut reader = Reader::new(None, Some("secrets".into()));
    reader.input("f.yaml", Path::new(""), bytes.as_ref());
    reader.finish().map_err(|error| error.problems().iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))
}

/// One line for each declaration, without its place.
fn summary(bytes: impl AsRef<[u8]>) -> Vec<String> {
    let found = read(bytes).unwrap();
    let mut lines = Vec::new();
    for (name, topic) in &found.topics {
        lines.push(format!("topic {name} {:?} {:?}", topic.value.partitions, topic.value.replicas));
    }
    for (resource, configs) in &found.configs {
        lines.extend(configs.iter().map(|(name, config)| format!("{} {name}={}", resource.name, config.value)));
    }
    for (name, user) in &found.users {
        let Some(Password::File(path)) = &user.value else { panic!("{name} has no password file") };
        lines.push(format!("user {name} {}", path.display()));
    }
    lines.extend(found.acls.keys().map(change::acl_name));
    for (entity, limits) in &found.quotas {
        lines.extend(
            limits.iter().map(|(name, limit)| format!("{} {name}={}", change::entity_name(entity), limit.value)),
        );
    }
    lines
}

const PLAIN: &str = "\
topics:
  - name: no
    partitions: 10
    config:
      retention.ms: 604800000
      preallocate: true
      cleanup.policy: compact,delete
acls:
  - {principal: 'User:ann', allow: [READ], topic: [no]}
";

#[test]
fn every_way_to_save_a_file_declares_the_same() {
    let expected = summary(PLAIN);
    assert_eq!(expected.len(), 5);
    let utf16: Vec<u8> = format!("\u{feff}{PLAIN}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(summary(utf16), expected);
    let json = "{\n\t\"topics\": [{\"name\": \"no\",\n\t\t\"partitions\":10.0,\t\"config\": {\"retention.ms\": 6.048e+08,\n\
                \t\t\"preallocate\": \"true\", \"cleanup.policy\": [\"compact\", \"delete\"]}}],\n\
                \t\"acls\": {\"principal\": \"ann\", \"allow\": \"read\", \"topic\": \"no\"}\n}";
    let anchored = "x-base: &base {retention.ms: 1s, preallocate: on}\n".to_owned()
        + &PLAIN.replace("preallocate: true", "<<: *base");
    for text in [
        format!("\u{feff}{}", PLAIN.replace('\n', "\r\n")),
        format!("---\n# nothing\n---\n{}...\n", PLAIN.replace("acls:", "---\nacls:")),
        PLAIN.replace("604800000", "7d").replace("true", "yes").replace(": 10", ":\t\"010\"\t# ten"),
        PLAIN.replace("604800000", "'7 days'").replace("true", "\"True\""),
        json.to_owned(),
        anchored,
    ] {
        assert_eq!(summary(&text), expected, "{text}");
    }
}

#[test]
fn an_error_names_the_file_the_line_and_the_cause() {
    for (text, expected) in [
        ("topic: []", "f.yaml:1: unknown key `topic`; did you mean `topics`?"),
        ("topics:\n- name: a\n  partitons: 1", "f.yaml:3: unknown key `partitons`; did you mean `partitions`?"),
        ("topics:\n- name: a\n  replication_factor: 1", "did you mean `replicas`?"),
        ("topics:\n- name: a\n  name: b", "f.yaml:3: the key `name` is repeated; merge it with the one on line 2"),
        ("topics:\n- name: a\n---\ntopics:\n- name: a", "f.yaml:5: topic a is already declared at f.yaml:2"),
        ("topics:\n- name: a.b\n- name: a_b", "f.yaml:3: topic a_b collides with a.b"),
        ("topics:\n- name: a b", "f.yaml:2: name: `a b` is not a valid topic name"),
        ("topics:\n- partitions: 1", "f.yaml:2: the key `name` is missing"),
        ("topics:\n- name: a\n  partitions: 1.000", "f.yaml:3: partitions: expected a whole number"),
        ("topics:\n- name: a\n  config:\n    retention_ms: 1", "f.yaml:4: unknown config `retention_ms`; did you mean"),
        ("topics:\n- name: a\n  config:\n    retention.ms: 1M", "f.yaml:4: Invalid value 1M"),
        ("topics:\n- name: a\n  partitons:", "f.yaml:3: unknown key `partitons`"),
        ("acls:\n- topic: *\n  allow: read", "write the wildcard in quotes"),
        ("topics:\n\t- name: a", "indent YAML with spaces, not tabs"),
        ("topics:\n- name: \"a\n", "f.yaml:2: "),
        ("topics: []\n\0acls: []", "line 2 has a zero byte"),
        ("topics:\n- name: !env A", "f.yaml:2: YAML tags are not supported"),
        ("cluster:\n  config: {node.id: 1}", "f.yaml:2: "),
        ("groups:\n- {name: __apply.a.0}", "the prefix `__apply.` is reserved"),
        ("acls:\n- {principal: a, allow: reed, topic: t}", "f.yaml:2: operation: expected one of"),
        ("acls:\n- {principal: a, allow: read, topic: t, group: g}", "f.yaml:2: expected exactly one of"),
        ("acls:\n- {principal: a, deny: all, topic: t, host: db1}", "the host `db1` is not"),
        ("acls:\n- {principal: a, allow: all, cluster: no}", "the ACL has no resource"),
        ("quotas:\n- {user: a, producer_byte_rate: 0}", "expected a positive limit"),
        ("schemas:\n- {subject: s, schema: '{}'}", "the key `type` is missing"),
        ("owner: a\n---\nowner: b", "f.yaml:3: the owner is b here and a at f.yaml:1"),
        ("kind: KafkaTopc", "did you mean `KafkaTopic`?"),
        ("# nothing\n---\n", "the files are empty"),
    ] {
        let error = read(text).err().unwrap_or_else(|| panic!("accepted: {text}"));
        assert!(error.contains(expected), "{text}\n{error}");
    }
    assert_eq!(read("topics: [{nme: a}, {name: b}, {name: 'c/'}]\nuser: []").err().unwrap().lines().count(), 3);
}

#[test]
fn an_inline_password_is_refused_and_not_shown() {
    for password in ["hunter2", "{hunter2}", "[hunter2]", "{value: hunter2}"] {
        let error = read(format!("users:\n- name: a\n  password: {password}")).err().unwrap();
        assert!(error.starts_with("f.yaml:3: password: expected a reference") && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn size_nesting_and_aliases_are_limited() {
    let levels = |count: usize| format!("x-a: {}{}", "[".repeat(count - 1), "]".repeat(count - 1));
    assert!(read(levels(32)).is_ok());
    assert!(read(levels(33)).err().unwrap().contains("nested more than 32 levels"));
    assert!(read(levels(100_000)).is_err());

    let chain = |first: &str, count: usize, width: usize| {
        let link = |i: usize| format!("x-{i}: &a{i} [{}]\n", vec![format!("*a{}", i - 1); width].join(","));
        format!("x-0: &a0 {first}\n{}", (1..count).map(link).collect::<String>())
    };
    assert!(read(chain("a", 40, 1)).err().unwrap().contains("nested more than 32 levels"));
    assert!(read(chain("a", 7, 10)).is_ok());
    assert!(read(chain("a", 20, 10)).err().unwrap().contains("f.yaml:8: with its aliases expanded"));
    assert!(read(chain(&"a".repeat(10_000), 5, 10)).err().unwrap().contains("with its aliases expanded"));
    assert!(read("x-a: &a [*a]").is_err());

    let mut reader = Reader::new(None, None);
    reader.input("endless", Path::new(""), std::io::repeat(b' ').take(u64::MAX));
    assert_eq!(reader.finish().err().unwrap().problems()[0].to_string(), "endless: it is larger than 64 MiB");
}

#[test]
fn strimzi_resources_are_translated() {
    let text = "
apiVersion: v1
kind: List
items:
- apiVersion: kafka.strimzi.io/v1beta2
  kind: KafkaTopic
  metadata: {name: pay, uid: x, labels: {strimzi.io/cluster: one}}
  spec: {topicName: Pay_In, partitions: 2, replicas: 3, config: {retention.ms: '1000'}}
  status: {topicId: x}
- {apiVersion: kafka.strimzi.io/v1, kind: KafkaTopic, metadata: {name: o}, spec: {topicName: __consumer_offsets}}
- {apiVersion: kafka.strimzi.io/v1, kind: KafkaTopic, metadata: {name: u, annotations: {strimzi.io/managed: 'false'}}}
- {apiVersion: kafka.strimzi.io/v1, kind: KafkaNodePool}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata: {name: till}
spec:
  authentication: {type: tls}
  quotas: {producerByteRate: 1024}
  authorization:
    type: simple
    acls:
    - {resource: {type: transactionalId, name: t-, patternType: prefix}, operations: [Write]}
    - {resource: {type: cluster}, operation: IdempotentWrite, type: deny, host: 192.0.2.1}
---
apiVersion: kafka.strimzi.io/v1
kind: KafkaUser
metadata: {name: audit}
spec: {authentication: {type: scram-sha-512, password: {valueFrom: {secretKeyRef: {name: s, key: k}}}}}
";
    let expected = [
        "topic Pay_In Some(2) Some(3)",
        "Pay_In retention.ms=1000",
        "user audit secrets/s/k",
        "deny User:CN=till idempotent_write on cluster kafka-cluster from 192.0.2.1",
        "allow User:CN=till write on transactional_id prefix t-",
        "user CN=till producer_byte_rate=1024",
    ];
    assert_eq!(summary(text), expected);
    assert_eq!(read(text).unwrap().warnings.len(), 3);
    assert!(read(text.replace("name: s,", "name: ..,")).err().unwrap().contains("cannot be paths"));
    let other = text.replace("{name: till}", "{name: till, labels: {strimzi.io/cluster: two}}");
    assert!(read(other).err().unwrap().contains("names another cluster"));
}

#[test]
fn a_skipped_document_refuses_nothing_and_an_empty_key_is_absent() {
    let topic =
        "{apiVersion: kafka.strimzi.io/v1, kind: KafkaTopic, metadata: {name: t, labels: }, spec: {replicas: }}";
    for other in [
        "{apiVersion: cert-manager.io/v1, kind: Certificate, spec: {duration: 1h, duration: 1h}}",
        "{apiVersion: v1, kind: ConfigMap, data: {? [a]: b, c: !env C}}",
        "{apiVersion: v1, kind: List, items: [{apiVersion: v1, kind: Secret, data: 1, data: 2}]}",
        "{apiVersion: example.com/v1, kind: KafkaCluster}",
        "{apiVersion: v2, name: chart}",
        "{apiVersion: kafka.strimzi.io/v1, kind: KafkaUser, metadata: {name: u}, spec: {authorization: , quotas: }}",
        "{owner: , topics: , cluster: {config: {log.retention.ms: }}}",
    ] {
        assert_eq!(summary(format!("{other}\n---\n{topic}")), ["topic t None None"], "{other}");
    }
    assert!(read(topic.replace("replicas: ", "replicas: 1, replicas: 2")).err().unwrap().contains("is repeated"));
}

#[test]
fn one_limit_covers_expanded_acls_and_schema_files() {
    let names = Vec::from_iter((0..10_000).map(|i| format!("t{i}"))).join(",");
    let acls =
        |principal: &str| format!("acls: {{principal: {principal}, allow: [read, write], topic: [{names}]}}\n---\n");
    assert_eq!(read(acls("a")).unwrap().acls.len(), 20_000);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("large.avsc");
    std::fs::write(&path, "a".repeat(4 << 20)).unwrap();
    let schemas = Vec::from_iter((0..2000).map(|i| json!({ "subject": i.to_string(), "file": path })));
    for text in [acls(&"a".repeat(1000)).repeat(4), json!({ "schemas": schemas }).to_string()] {
        let error = read(text).err().unwrap();
        assert!(
            error.ends_with("the files have more than 64 MiB; split them") && error.lines().count() == 1,
            "{error}"
        );
    }
}

#[test]
fn any_name_survives_an_export() {
    for name in [
        "null",
        "~",
        "No",
        "007",
        "*",
        "a: b",
        "a:",
        "- a",
        "a #b",
        " a ",
        "'\"",
        "<<",
        "\\n",
        "é😀",
        "a\n\u{feff}\t\u{1b}\u{85}\u{2028}",
    ] {
        let acl = json!({ "principal": "User:a", "allow": ["read"], "group": name });
        let export = Export { document: [("acls".to_owned(), json!([acl]))].into_iter().collect(), warnings: vec![] };
        assert_eq!(summary(export.yaml()), [format!("allow User:a read on group {name}")], "{}", export.yaml());
    }
}

#[test]
fn a_directory_is_read_without_its_hidden_and_other_files() {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in [
        ("a.yml", "topics: {name: a}"),
        ("b.JSON", "{}"),
        (".c.yaml", "?"),
        ("d.md", "?"),
        ("kustomization.yaml", "resources: []"),
    ] {
        std::fs::write(directory.path().join(name), text).unwrap();
    }
    let mut reader = Reader::new(None, None);
    reader.path(directory.path());
    assert_eq!(Vec::from_iter(reader.finish().unwrap().topics.into_keys()), ["a"]);
}

/// Each item is its own weight, and a batch may weigh 5 in all. A heavier item is alone.
#[test]
fn batches_stay_within_their_weight() {
    assert_eq!(batches(&[2, 3, 9, 1, 4, 1], 5, |item| *item), [&[2, 3][..], &[9], &[1, 4], &[1]]);
}

/// Clusters store marks, so another hash would make every owner lose its resources.
#[test]
fn marks_do_not_change() {
    let marks = [Mark::named(Kind::User, "a"), Mark::named(Kind::GroupConfig, "a").config(ConfigKey::of("b"))];
    assert_eq!(format!("{marks:?}"), "[Mark(8336610399835635423), Mark(6914539486589011381)]");
    // A queue that its owner declares but did not create, and a file's entry that a broker's start
    // has since replaced or removed.
    let later = [Mark::named(Kind::Queue, "a").adopted(), Mark::entry("a", "b", "c").with_kind(Kind::Past)];
    assert_eq!(format!("{later:?}"), "[Mark(14101217922869870299), Mark(15260963631151090436)]");
}
