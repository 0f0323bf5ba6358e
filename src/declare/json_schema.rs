//! Generates `docs/apply.schema.json` from the reader's lists of keys and the table of configs.

use crate::model::definitions;
use crate::resources::*;
use crate::yaml::{self, Node};
use rookery_raft::image::config_def::{ConfigType, Effect};
use rookery_raft::record::ConfigResourceType;
use serde_json::{Map, Value, json};

const DOCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs");

fn object(keys: &[&str], required: &[&str], configs: &str) -> Value {
    let properties: Map<_, _> = keys.iter().map(|key| ((*key).to_owned(), property(key, configs))).collect();
    json!({ "type": "object", "properties": properties, "required": required, "additionalProperties": false })
}

fn one_or_many(item: Value) -> Value {
    json!({ "anyOf": [{ "type": "array", "items": item }, item] })
}

/// An enum of `words`, each also in lower case.
fn words(words: &[&str]) -> Value {
    json!({ "enum": Vec::from_iter(words.iter().flat_map(|word| [word.to_lowercase(), (*word).to_owned()])) })
}

/// The schema of one key. `configs` names the definition for the key `config`.
fn property(key: &str, configs: &str) -> Value {
    let text = json!({ "type": ["string", "number"] });
    let count = json!({ "type": ["integer", "string"], "minimum": 1 });
    let flag = json!({ "type": ["boolean", "string"] });
    let list = |keys: &[&str], required: &[&str], configs| json!({ "type": "array", "items": object(keys, required, configs) });
    let (mut schema, description) = match key {
        "$schema" => (text, "Where an editor finds this schema"),
        "owner" => (text, "The name under which the cluster records what these files declare; --prune needs it"),
        "cluster" if configs == "acl" => (flag, "Whether the ACL is for the cluster"),
        "cluster" => (object(CLUSTER, &[], "cluster"), "Dynamic settings for all brokers"),
        "topics" => (list(TOPIC, &["name"], "topic"), "Topics"),
        "queues" => (list(QUEUE, &["name"], "group"), "Share groups with a topic and a dead-letter topic"),
        "groups" if configs == "user" => (one_or_many(text), "Groups that it joins, for ACLs on Group:NAME"),
        "groups" => (list(GROUP, &["name"], "group"), "The configs of groups"),
        "users" => (list(USER, &["name"], "user"), "SCRAM users, and the groups of any user"),
        "acls" => {
            (list(&[ACL, ACL_RESOURCES].concat(), &["principal"], "acl"), "Each has allow or deny, and one resource")
        }
        "quotas" => (list(&quota_keys(), &[], ""), "Client quotas"),
        "schemas" => (list(SCHEMA, &["subject"], ""), "Each has a file or a schema"),
        "references" => (list(REFERENCE, &["name", "subject"], ""), "The schemas that this one uses"),
        "config" => return json!({ "$ref": format!("#/definitions/{configs}") }),
        "topic" | "group" | "transactional_id" | "delegation_token" | "user" if configs == "acl" => {
            (one_or_many(text), "Names, or * for all")
        }
        "name" | "subject" | "user" | "client_id" | "ip" => return text,
        "topic" => (text, "By default, the queue's name"),
        "partitions" => (count, "It can only grow"),
        "replicas" => (count, "The replication factor"),
        "version" => (count, "By default, the declared or else the latest one"),
        "password" => (object(PASSWORD, &[], ""), "Where the password is; only a new user gets it"),
        "file" => (text, "A path, relative to this file"),
        "env" => (text, "An environment variable"),
        "principal" => (text, "NAME, User:NAME or Group:NAME"),
        "allow" | "deny" => (one_or_many(text), "Operations, such as read, write, describe or all"),
        "prefixed" => (flag, "Whether the resource's name is a prefix"),
        "host" => (text, "An IP address or a CIDR range; by default, any"),
        "default_user" | "default_client_id" | "default_ip" => (flag, "Selects each one without a quota of its own"),
        "producer_byte_rate" | "consumer_byte_rate" => (text, "Bytes per second and broker, such as 10MiB"),
        "request_percentage" => (text, "Percent of one thread"),
        "controller_mutation_rate" => (text, "Partitions created or deleted per second"),
        "connection_creation_rate" => (text, "New connections per second"),
        "schema" => (text, "The schema's text"),
        "type" => (words(FORMATS), "By default, from the extension .avsc or .proto"),
        "compatibility" => (words(LEVELS), "The subject's compatibility level"),
        other => panic!("describe the key `{other}` here"),
    };
    schema["description"] = description.into();
    schema
}

fn configs(kind: ConfigResourceType) -> Value {
    let properties = definitions(kind).into_iter().map(|def| {
        let mut schema = json!({ "description": def.documentation() });
        if let (ConfigType::OneOf(words) | ConfigType::ListOf(words), Effect::Does(_)) = (def.kind, def.effect) {
            schema["examples"] = json!(words);
        }
        (def.name.to_owned(), schema)
    });
    json!({ "type": ["object", "null"], "properties": Map::from_iter(properties), "additionalProperties": false })
}

fn generate() -> Value {
    let mut schema = object(DOCUMENT, &[], "");
    schema["$schema"] = "http://json-schema.org/draft-07/schema#".into();
    schema["title"] = "A file for rookery apply".into();
    schema["patternProperties"] = json!({ "^x-": {} });
    schema["definitions"] = json!({
        "cluster": configs(ConfigResourceType::Broker),
        "topic": configs(ConfigResourceType::Topic),
        "group": configs(ConfigResourceType::Group),
    });
    schema
}

#[test]
fn the_json_schema_for_editors_is_current() {
    let path = format!("{DOCS}/apply.schema.json");
    let expected = format!("{:#}\n", generate());
    if std::env::var_os("ROOKERY_FIX_DOCS").is_some() {
        std::fs::write(&path, &expected).unwrap();
    }
    assert!(std::fs::read_to_string(&path).unwrap() == expected, "{path} is out of date: run `make fix`");
}

fn to_json(node: &Node) -> Value {
    match &node.value {
        yaml::Value::Flawed(problem) => panic!("{problem}"),
        yaml::Value::Null => Value::Null,
        yaml::Value::Text(text) => serde_json::from_str(text).unwrap_or_else(|_| json!(&**text)),
        yaml::Value::List(items) => items.iter().map(to_json).collect(),
        yaml::Value::Map(entries) => {
            Value::Object(entries.iter().map(|(key, node)| (key.to_string(), to_json(node))).collect())
        }
    }
}

#[test]
fn the_schema_accepts_the_manuals_example_and_refuses_a_typo() {
    let page = std::fs::read_to_string(format!("{DOCS}/operate/declare.md")).unwrap();
    let example = page.split("```").find_map(|block| block.strip_prefix("yaml\n")).unwrap();
    let validator = jsonschema::validator_for(&generate()).unwrap();
    let is_valid = |text: &str| validator.is_valid(&to_json(&yaml::parse(&"example".into(), text).unwrap().0[0]));
    assert!(is_valid(example));
    assert!(!is_valid(&example.replace("partitions", "partitons")));
    assert!(!is_valid(&example.replace("{retention.ms", "{retention")));
}
