//! What the fixture in `tiered` holds from `metadata.version` 8 on: declared resources with the
//! marks of their owners, topic rules, and the groups of users, tokens and dead letters.
//!
//! An owner is the name under which `rookery apply` declares resources. A mark records in the
//! metadata that an owner declared a resource, which lets `--prune` remove it.

use crate::authentication::{PASSWORD, authenticate, handshake, scram};
use crate::harness::{Cluster, call_on, free_ports};
use crate::http_security::bearer::{claiming, provider};
use crate::mirroring::{assert_contains, await_text, exits, run};
use crate::raw_clients::share::{REJECT, ShareConsumer};
use base64::prelude::{BASE64_STANDARD, Engine};
use rookery_base::clock;
use rookery_protocol::ErrorCode;
use rookery_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use rookery_protocol::messages::metadata::MetadataRequestTopic;
use rookery_protocol::messages::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, IncrementalAlterConfigsRequest, MetadataRequest,
};
use serde_json::json;
use std::fs;
use std::net::TcpStream;
use tempfile::NamedTempFile;

/// The resources of the first are in the metadata snapshot, and those of the second in the log
/// after it. Each is also the name of a user and of a group of users.
pub const OWNERS: [&str; 2] = ["early", "late"];
const GROUP_RESOURCE: i8 = 32;
/// Beyond the clock of the node that writes the fixture.
const BEARER_LIFETIME_S: i64 = 101 * 365 * 86_400;

/// The topic rule that an owner sets, its value, and a new topic that breaks only this rule.
fn rule(owner: &str) -> [&'static str; 3] {
    if owner == OWNERS[0] {
        ["topic.rules.max.partitions", "12", "wide --partitions 13"]
    } else {
        ["topic.rules.name.pattern", "[a-z].*", "Capital --partitions 1"]
    }
}

/// Applies an owner's file. It has a resource for each kind of mark, and the topic `OWNER-older`,
/// which the owner has not created.
fn apply(cluster: &Cluster, owner: &str) -> String {
    let password = cluster.log(0).with_extension("password");
    fs::write(&password, PASSWORD).unwrap();
    let [rule, value, _] = rule(owner);
    let group = format!("Group:{owner}");
    let file = json!({
        "owner": owner,
        "cluster": { "config": { rule: value } },
        "topics": [
            { "name": format!("{owner}-created"), "config": { "rookery.schema.validation.format": true } },
            { "name": format!("{owner}-older"), "config": { "segment.ms": "1h" } },
        ],
        "queues": [{ "name": format!("{owner}-jobs"), "partitions": 1 }],
        "groups": [{ "name": format!("{owner}-app"), "config": { "consumer.session.timeout.ms": "50s" } }],
        "users": [{ "name": owner, "password": { "file": password }, "groups": [owner] }],
        "acls": [
            { "principal": group, "allow": "all", "topic": format!("{owner}-"), "prefixed": true },
            { "principal": group, "allow": "all", "topic": format!("dlq.{owner}-jobs") },
            { "principal": group, "allow": "all", "group": format!("{owner}-jobs") },
        ],
        "quotas": [{ "user": owner, "consumer_byte_rate": "1MiB" }],
        // `schemas` has registered this schema, so it takes no new id.
        "schemas": [{ "subject": format!("{owner}-value"), "type": "avro", "schema": "\"int\"" }],
    });
    printed(cluster, &["apply", "-"], &file.to_string())
}

fn printed(cluster: &Cluster, arguments: &[&str], input: &str) -> String {
    String::from_utf8(cluster.rookery(arguments, input).stdout).unwrap()
}

/// A SASL listener for passwords, bearer tokens and delegation tokens.
pub struct SaslListener {
    port: u16,
    settings: Vec<String>,
    _provider_keys: NamedTempFile,
}

impl SaslListener {
    pub fn new() -> Self {
        let [port] = free_ports();
        let (keys, settings) = provider();
        Self { port, settings, _provider_keys: keys }
    }

    /// Server arguments. At its start, the node applies the topic `NAME-at-start` for each name.
    pub fn arguments(&self, cluster: &Cluster, names: &[&str]) -> Vec<String> {
        let file = cluster.log(0).with_extension("json");
        let topics = Vec::from_iter(names.iter().map(|name| json!({ "name": format!("{name}-at-start") })));
        fs::write(&file, json!({ "topics": topics }).to_string()).unwrap();
        let plaintext = cluster.nodes[0].kafka;
        let settings = [
            &format!("listeners=PLAINTEXT://127.0.0.1:{plaintext},SASL_PLAINTEXT://127.0.0.1:{}", self.port),
            &format!("apply.files={}", file.display()),
            "sasl.enabled.mechanisms=SCRAM-SHA-256,OAUTHBEARER",
            "sasl.oauthbearer.groups.claim.name=groups",
            "delegation.token.secret.key=fixture",
            "authorizer.class.name=standard",
            "super.users=User:ANONYMOUS",
            "http.authentication=none",
        ];
        let settings = settings.into_iter().chain(self.settings.iter().map(String::as_str));
        settings.map(|setting| format!("--set={setting}")).collect()
    }

    /// Logs in as `OWNER-bearer`, who has no ACL and no stored group.
    fn bearer(&self, owner: &str, groups: &[&str]) -> TcpStream {
        let claims = json!({ "groups": groups, "exp": clock::unix_ms() / 1000 + BEARER_LIFETIME_S });
        let token = claiming(&format!("{owner}-bearer"), claims);
        let mut stream = handshake(self.port, "OAUTHBEARER");
        assert_eq!(authenticate(&mut stream, format!("n,,\x01auth=Bearer {token}\x01\x01")).as_deref(), Some(""));
        stream
    }
}

/// Whether a connection has the rights of the owner's group.
fn is_member(stream: &mut TcpStream, owner: &str) -> bool {
    let topic = MetadataRequestTopic { name: Some(format!("{owner}-older").into()), ..Default::default() };
    let response = call_on(stream, 12, &MetadataRequest { topics: Some(vec![topic]), ..Default::default() });
    response.topics[0].error_code != ErrorCode::TopicAuthorizationFailed.code()
}

pub fn write(cluster: &Cluster, listener: &SaslListener, owner: &str) {
    run(cluster, &format!("topic delete {owner}-at-start --yes"));
    run(cluster, &format!("topic create {owner}-older --config deletion.protection.enable=true"));
    apply(cluster, owner);
    run(cluster, &format!("user add-group {owner}-undeclared {owner} ops"));

    let mut bearer = listener.bearer(owner, &[owner]);
    let request = CreateDelegationTokenRequest { max_lifetime_ms: -1, ..Default::default() };
    assert_eq!(call_on(&mut bearer, 3, &request).error_code, 0);
    let configs = vec![AlterableConfig {
        name: "errors.deadletterqueue.topic.name".into(),
        value: Some(format!("dlq.{owner}-jobs").into()),
        ..Default::default()
    }];
    let resource_name = format!("{owner}-jobs").into();
    let resources = vec![AlterConfigsResource { resource_type: GROUP_RESOURCE, resource_name, configs }];
    let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
    assert_eq!(call_on(&mut bearer, 1, &request).responses[0].error_code, 0);
}

/// Each delegation token has the group that its owner claimed when it created the token.
pub fn check_tokens(listener: &SaslListener) {
    for owner in OWNERS {
        let mut bearer = listener.bearer(owner, &[]);
        assert!(!is_member(&mut bearer, owner));
        let tokens = call_on(&mut bearer, 3, &DescribeDelegationTokenRequest { owners: None }).tokens;
        let [token] = &tokens[..] else { panic!("{owner} has {} tokens", tokens.len()) };
        let password = BASE64_STANDARD.encode(&token.hmac);
        let mut holder = scram(listener.port, &token.token_id, &password, ",tokenauth=true").unwrap();
        assert_eq!(OWNERS.map(|group| is_member(&mut holder, group)), OWNERS.map(|group| group == owner));
    }
}

/// Checks all but the tokens, and prunes the resources. The node must have started with the topics
/// of [`OWNERS`] and of `new`.
pub fn check(cluster: &Cluster, listener: &SaslListener) {
    await_text(cluster, "topic list", "new-at-start");
    assert_eq!(run(cluster, "topic list").matches("-at-start").count(), 1, "an entry was applied again");
    for owner in OWNERS {
        assert_eq!(apply(cluster, owner), "no changes\n");
        let [rule, _, topic] = rule(owner);
        assert_contains(&exits(1, cluster, &format!("topic create {topic}")), &[rule]);
        assert_contains(&exits(1, cluster, &format!("topic delete {owner}-older --yes")), &["deletion.protection"]);
        assert_contains(&run(cluster, &format!("user groups {owner}-undeclared")), &[&format!("{owner}, ops")]);
        let mut user = scram(listener.port, owner, PASSWORD, "").unwrap();
        assert_eq!(OWNERS.map(|group| is_member(&mut user, group)), OWNERS.map(|group| group == owner));
        check_dead_letters(cluster, owner);
        check_pruning(cluster, owner);
    }
}

/// Checks that a dead letter is written. The user who configured the dead-letter topic has the
/// rights for that only through a group in its bearer token, so that group must have been stored.
fn check_dead_letters(cluster: &Cluster, owner: &str) {
    let queue = format!("{owner}-jobs");
    cluster.produce(&queue, 0..1);
    let mut consumer = ShareConsumer::join(cluster, &queue, "checker", &queue);
    consumer.take(1);
    consumer.acknowledge(&[(0, REJECT)]);
    cluster.until("the dead letter", || (cluster.consume(&format!("dlq.{queue}")).len() == 1).then_some(()));
    assert_eq!(consumer.heartbeat(cluster, -1), ErrorCode::None);
}

/// Prunes the owner's resources. Each line of the output depends on one stored mark.
fn check_pruning(cluster: &Cluster, owner: &str) {
    let pruned = printed(cluster, &["apply", "-", "--prune", "--accept-data-loss"], &format!("owner: {owner}"));
    let [rule, value, _] = rule(owner);
    let expected = format!(
        "~ cluster: {rule} {value} -> default
- quota user {owner}: consumer_byte_rate 1048576 -> none
~ topic {owner}-older: segment.ms 3600000 -> default
~ group {owner}-app: consumer.session.timeout.ms 50000 -> default
- queue {owner}-jobs
- subject {owner}-value
- topic {owner}-created
- topic {owner}-jobs
- user {owner}
- acl allow Group:{owner} all on group {owner}-jobs
- acl allow Group:{owner} all on topic dlq.{owner}-jobs
- acl allow Group:{owner} all on topic prefix {owner}-
- member {owner}: leaves {owner}
made 13 changes
"
    );
    assert_eq!(pruned, expected);
}
