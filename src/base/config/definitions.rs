//! The definitions of all node settings. `rookery server --help-settings` prints those that have an
//! effect.
//!
//! All of Kafka's broker configs are settings under Kafka's names, including those without effect
//! here ([`config_def`]). The table in this file has only Rookery's own settings.

use rookery_raft::image::config_def::ConfigType::{Boolean, Int, Long, OneOf, Password, Text};
use rookery_raft::image::config_def::{self, ConfigDef};
use rookery_raft::record::ConfigResourceType;

/// The settings that Kafka does not have.
pub const OWN: &[ConfigDef] = &[
    ConfigDef::setting(
        "peer.listener",
        Text,
        "127.0.0.1:9192",
        "HOST:PORT to listen on for other nodes (TCP) and for gossip (UDP)",
    ),
    ConfigDef::setting(
        "advertised.peer.listener",
        Text,
        "",
        "HOST:PORT that other nodes use to connect; defaults to `peer.listener`",
    ),
    ConfigDef::setting(
        "cluster.secret.file",
        Text,
        "",
        "file with the secret that nodes prove to each other; it is reloaded when it changes. Nodes that restrict \
         their clients need one, and a single node generates it",
    ),
    ConfigDef::setting(
        "cluster.secret",
        Password,
        "",
        "the content of `cluster.secret.file`, in place of the file: 32 random bytes in base64",
    ),
    ConfigDef::setting(
        "peer.security",
        Text,
        "",
        "use of the cluster secret for peer connections and gossip: `require` (the default), or `accept` and then \
         `send` while a running cluster is being secured",
    ),
    ConfigDef::setting(
        "ssl.key.location",
        Text,
        "",
        "PEM file with the private key, instead of a keystore; it is reloaded when it changes",
    ),
    ConfigDef::setting(
        "ssl.certificate.location",
        Text,
        "",
        "PEM file with the certificate chain for `ssl.key.location`; it is reloaded when it changes",
    ),
    ConfigDef::setting(
        "ssl.crl.location",
        Text,
        "",
        "PEM or DER file with revocation lists for client certificates; it is reloaded when it changes",
    ),
    ConfigDef::setting(
        "ssl.expiry.warning.days",
        Int(0, 36_500),
        "21",
        "health warns if a listener's certificate expires within this number of days",
    ),
    ConfigDef::setting(
        "http.ssl.enable",
        Boolean,
        "false",
        "serves the HTTP API over TLS with the `ssl.*` settings, which `http.ssl.*` overrides",
    ),
    ConfigDef::setting(
        "http.authentication",
        Text,
        "",
        "whether the HTTP API needs a login: `required`, `optional` or `none`; by default `required` if any \
         listener needs one, otherwise `optional` with TLS or an authorizer",
    ),
    ConfigDef::setting(
        "http.over.kafka.enable",
        Boolean,
        "true",
        "lets the commands of authenticated users reach the HTTP API over their Kafka connection",
    ),
    ConfigDef::setting(
        "http.session.timeout.ms",
        Int(1000, 2_000_000_000),
        "28800000",
        "lifetime of a session cookie of the HTTP API",
    ),
    ConfigDef::setting(
        "http.trusted.proxies",
        Text,
        "",
        "IP addresses or CIDR ranges whose X-Forwarded-For, -Host and -Proto headers count, comma-separated",
    ),
    ConfigDef::setting("http.oidc.issuer", Text, "", "URL of the OpenID Connect provider for the console's login"),
    ConfigDef::setting("http.oidc.client.id", Text, "", "the console's client id at the OpenID Connect provider"),
    ConfigDef::setting(
        "http.oidc.client.secret",
        Password,
        "",
        "the console's client secret, unless it is a public client",
    ),
    ConfigDef::setting("http.oidc.user.claim", Text, "sub", "claim of an ID token that holds the user name"),
    ConfigDef::setting(
        "http.oidc.groups.claim",
        Text,
        "",
        "claim of the console's login that holds the user's groups; by default, `sasl.oauthbearer.groups.claim.name`",
    ),
    ConfigDef::setting(
        "sasl.oauthbearer.groups.claim.name",
        Text,
        "",
        "claim of a bearer token that holds the user's groups, such as `groups`, `realm_access.roles` or `$.groups`",
    ),
    ConfigDef::setting(
        "sasl.oauthbearer.groups.claim.delimiter",
        Text,
        "",
        "what separates the groups in a claim that is one string, such as `,`; `space` stands for a space",
    ),
    ConfigDef::setting(
        "sasl.oauthbearer.groups.claim.optional",
        Boolean,
        "false",
        "whether a login without the groups claim has no groups; otherwise the Deny of every group applies to it",
    ),
    ConfigDef::setting("http.oidc.scopes", Text, "profile,email", "scopes that the console requests besides `openid`"),
    ConfigDef::setting(
        "http.oidc.ca.file",
        Text,
        "",
        "CA certificates of the OpenID Connect provider; by default the system's",
    ),
    ConfigDef::setting(
        "oauth.proxy.url",
        Password,
        "",
        "HTTP proxy for a node's HTTPS requests to a JWKS endpoint or an OpenID Connect provider",
    ),
    ConfigDef::setting("http.listener", Text, "127.0.0.1:8090", "HOST:PORT of the HTTP admin API; empty disables it"),
    ConfigDef::setting(
        "http.allowed.hosts",
        Text,
        "",
        "host names that the HTTP admin API accepts, comma-separated, in addition to localhost, IP addresses and the \
         hosts of the other listeners; `*` accepts any, which disables the protection against DNS rebinding",
    ),
    ConfigDef::setting(
        "metrics.listener",
        Text,
        "",
        "HOST:PORT of a further HTTP port that serves only /metrics and the health probes, with the TLS and logins of \
         http.listener; empty disables it",
    ),
    ConfigDef::setting(
        "schema.registry.listener",
        Text,
        "",
        "HOST:PORT of a further HTTP port that serves only the schema registry, with its own connection limit and the \
         TLS and logins of http.listener; empty disables it",
    ),
    ConfigDef::setting(
        "schema.registry.max.bytes",
        Text,
        "",
        "memory for the schemas that each node holds, such as 256MiB; new ones are refused beyond it (by default a \
         sixth of `memory.budget` beyond its first 64 MiB)",
    ),
    ConfigDef::setting(
        "remote.storage.url",
        Text,
        "",
        "the bucket for tiered storage and restore points, the same on every node: s3://BUCKET/PREFIX, \
         gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, or file:///DIRECTORY for a shared directory that exists",
    ),
    ConfigDef::setting(
        "remote.storage.endpoint",
        Text,
        "",
        "URL of a compatible object store, such as https://minio.example.com:9000; defaults to the provider's own",
    ),
    ConfigDef::setting(
        "remote.storage.region",
        Text,
        "",
        "region of an S3 bucket; defaults to `AWS_REGION` in the source of the credentials, then to us-east-1",
    ),
    ConfigDef::setting(
        "remote.storage.credentials",
        Text,
        "",
        "source of the bucket's credentials: `file` (implied by `remote.storage.credentials.file`), `environment` \
         (the provider's variables, including web identity) or `instance` (the metadata service of the machine or \
         container)",
    ),
    ConfigDef::setting(
        "remote.storage.credentials.file",
        Text,
        "",
        "file with the provider's variables as NAME=VALUE lines, or with a Google service account key; it is reloaded \
         when it changes",
    ),
    ConfigDef::setting(
        "remote.storage.ca.file",
        Text,
        "",
        "PEM file with further certificate authorities to trust for the bucket; it is reloaded when it changes",
    ),
    ConfigDef::setting(
        "remote.storage.encryption",
        Text,
        "",
        "server-side encryption in S3: `AES256`, `aws:kms` or `aws:kms:dsse`; defaults to that of the bucket",
    ),
    ConfigDef::setting("remote.storage.encryption.kms.key.id", Text, "", "the KMS key for `remote.storage.encryption`"),
    ConfigDef::setting(
        "remote.storage.restore.key",
        Password,
        "",
        "keys for restore points, comma-separated, each of at least 32 random characters; the first encrypts and all \
         decrypt. Keep a copy outside the cluster",
    ),
    ConfigDef::setting(
        "remote.storage.restore.key.file",
        Text,
        "",
        "file that holds `remote.storage.restore.key`; `rookery security secret` creates and rotates one",
    ),
    ConfigDef::setting(
        "remote.storage.restore.retention.ms",
        Long(0, i64::MAX),
        "86400000",
        "how far back a restore can go; deleted records stay in the bucket at least this long",
    ),
    ConfigDef::setting(
        "remote.storage.upload.interval.ms",
        Int(100, 86_400_000),
        "300000",
        "time between restore points, each of which uploads the new records of every tiered partition",
    ),
    ConfigDef::setting(
        "remote.storage.segment.bytes",
        Int(1024, 32 << 20),
        "33554432",
        "bytes of one partition's batches per object; less if `memory.budget` is small",
    ),
    ConfigDef::setting(
        "remote.storage.tier.new.topics",
        Boolean,
        "false",
        "create topics with `remote.storage.enable=true` unless the request sets that config",
    ),
    ConfigDef::setting(
        "mirror.sources",
        Text,
        "",
        "the HOST:PORT addresses that mirrors may contact, comma-separated, with `*` as a wildcard; must also cover \
         the brokers that a source advertises",
    ),
    ConfigDef::setting(
        "mirror.client.configs",
        Text,
        "",
        "Kafka client properties files with the TLS and SASL settings of sources, comma-separated; a mirror uses the \
         file whose `bootstrap.servers` lists all its addresses, and reads it again for new connections",
    ),
    ConfigDef::setting(
        "leader.imbalance.per.broker.percentage",
        Int(0, 100),
        "0",
        "leadership moves back to a broker only if more than this percentage of its preferred partitions have another \
         leader",
    ),
    ConfigDef::setting(
        "authorizer.mode",
        OneOf(&["enforce", "log"]),
        "enforce",
        "`log` allows every request, and logs those that the ACLs would deny",
    ),
    ConfigDef::setting("super.users", Text, "", "principals that no ACL restricts, such as `User:alice;User:bob`"),
    ConfigDef::setting(
        "allow.everyone.if.no.acl.found",
        Text,
        "false",
        "`true` allows everyone everything on a resource that no ACL matches",
    ),
    ConfigDef::setting(
        "controlled.shutdown.timeout.ms",
        Int(0, 600_000),
        "10000",
        "how long a controlled shutdown waits for leadership to move, in milliseconds",
    ),
    ConfigDef::setting(
        "quorum.heartbeat.interval.ms",
        Int(5, 10_000),
        "40",
        "interval between heartbeats of the metadata quorum's leader, in milliseconds",
    ),
    ConfigDef::setting(
        "quorum.election.timeout.min.ms",
        Int(20, 60_000),
        "250",
        "minimum election timeout of the metadata quorum, and the timeout of requests between voters, in milliseconds",
    ),
    ConfigDef::setting(
        "quorum.election.timeout.max.ms",
        Int(40, 120_000),
        "350",
        "maximum election timeout of the metadata quorum, and the length of the leader's lease, in milliseconds",
    ),
    ConfigDef::setting(
        "gossip.enable",
        Boolean,
        "true",
        "use gossip to detect failed nodes; if disabled, detection waits for missed heartbeats",
    ),
    ConfigDef::setting(
        "gossip.profile",
        OneOf(&["lan", "fast"]),
        "lan",
        "gossip timing: `lan` (probe interval 200 ms, suspicion timeout 300 ms) or `fast` (100 ms, 200 ms)",
    ),
    ConfigDef::setting(
        "memory.budget",
        Long(0, 1 << 45),
        "0",
        "memory for requests and caches, in bytes or with a unit (512MiB). 64 MiB are fixed overhead; the rest is \
         divided among buffers and caches, and requests wait or are rejected when their share is exhausted. \
         0 means 1,280 MiB or half of the available memory, whichever is less. The state of groups, producers, \
         transactions and queues has limits of its own, in addition (docs/operate/memory.md)",
    ),
    ConfigDef::setting(
        "queued.max.response.bytes",
        Long(1 << 20, u32::MAX as i64),
        "100663296",
        "memory for records in fetch responses that consumers have not read yet, in bytes; at the limit fetches wait \
         (the default is a share of `memory.budget`)",
    ),
    ConfigDef::setting(
        "log.cache.bytes",
        Long(0, 1 << 40),
        "268435456",
        "size of the cache of record batches, in bytes (the default is a share of `memory.budget`)",
    ),
    ConfigDef::setting(
        "log.dirs.allow.empty",
        Boolean,
        "true",
        "whether a node starts with an empty or missing log directory; unless it is set, the node refuses one below an \
         unmounted entry of /etc/fstab, and any once `log.dirs.marker.file` exists",
    ),
    ConfigDef::setting(
        "log.dirs.marker.file",
        Text,
        "",
        "file outside the log directories in which the node records its first start; the systemd unit sets it",
    ),
    ConfigDef::setting(
        "log.dirs.free.bytes.soft",
        Long(0, 1 << 50),
        "1073741824",
        "free disk space, in bytes, below which the broker rejects produce requests and its leadership moves away; \
         capped at a quarter of the disk; 0 disables the limit",
    ),
    ConfigDef::setting(
        "log.dirs.free.bytes.hard",
        Long(0, 1 << 50),
        "536870912",
        "free disk space, in bytes, below which the broker also stops replicating user topics, leaving the rest for \
         metadata, committed offsets and deletions; capped at an eighth of the disk; 0 disables the limit",
    ),
    ConfigDef::setting(
        "log.dirs.reserve.bytes",
        Long(0, 1 << 40),
        "335544320",
        "size in bytes of a reserve file that is released when the disk is completely full, so that the node can \
         still start and delete data; capped at an eighth of the disk; 0 disables it",
    ),
    ConfigDef::setting(
        "log.scrub.interval.ms",
        Long(0, 1 << 50),
        "604800000",
        "interval between scrubs, which read all stored records to detect corruption, in milliseconds; 0 scrubs only \
         on request",
    ),
    ConfigDef::setting(
        "log.scrub.io.max.bytes.per.second",
        Long(0, 1 << 50),
        "8388608",
        "maximum read rate of a scrub, in bytes per second; 0 for no limit",
    ),
    ConfigDef::setting(
        "log.format",
        OneOf(&["text", "json"]),
        "text",
        "format of the node's log output: `text` or `json`",
    ),
    ConfigDef::setting(
        "log.level",
        Text,
        "info,openraft=error",
        "tracing filter, such as `info` or `rookery::replica=debug,info`",
    ),
    ConfigDef::setting(
        "audit.log.enable",
        OneOf(&["auto", "true", "false"]),
        "auto",
        "record logins, denials and administrative changes; `auto` does so with a cluster secret",
    ),
    ConfigDef::setting(
        "audit.log.dir",
        Text,
        "",
        "directory of this node's audit log; defaults to `audit` in the data directory",
    ),
    ConfigDef::setting(
        "audit.log.file.bytes",
        Long(4096, 1 << 30),
        "16777216",
        "size after which the audit log starts a new file",
    ),
    ConfigDef::setting("audit.log.files", Int(2, 10_000), "32", "number of audit log files to keep"),
    ConfigDef::setting(
        "audit.log.data.access",
        Boolean,
        "false",
        "also record allowed reads and writes, once per connection and resource; needs an authorizer",
    ),
    ConfigDef::setting(
        "bootstrap.admin.user",
        Text,
        "",
        "user that is created with all permissions, once in the life of a cluster",
    ),
    ConfigDef::setting(
        "bootstrap.admin.password.file",
        Text,
        "",
        "file that holds the first password of `bootstrap.admin.user`",
    ),
    ConfigDef::setting(
        "bootstrap.scram.users",
        Password,
        "",
        "SCRAM credentials that an initial voter creates when the cluster forms, comma-separated, each as for \
         `kafka-storage format --add-scram`",
    ),
    ConfigDef::setting(
        "apply.files",
        Text,
        "",
        "files or directories for `rookery apply`, comma-separated; a starting broker applies each entry once",
    ),
];

/// Every setting.
pub fn all() -> impl Iterator<Item = &'static ConfigDef> {
    OWN.iter().chain(config_def::broker_configs())
}

/// The definition of the setting `name`, if there is one.
pub fn find(name: &str) -> Option<&'static ConfigDef> {
    OWN.iter().find(|d| d.name == name).or_else(|| config_def::definition(ConfigResourceType::Broker, name))
}

/// The known name that is closest to `name`, if the difference is small enough to be a typo.
pub fn nearest(name: &str) -> Option<&'static str> {
    similar(name).into_iter().find(|known| !replaces_a_word(name, known))
}

/// The known names that differ little from `name`, the closest first.
pub(super) fn similar(name: &str) -> Vec<&'static str> {
    let distances = all().map(|d| (edit_distance(name, d.name), d.name));
    let mut found: Vec<_> = distances.filter(|(distance, _)| *distance <= 2 + name.len() / 5).collect();
    found.sort_unstable();
    found.into_iter().map(|(_, known)| known).collect()
}

/// Whether the names have different words in one place, as `expected.scope` and `expected.issuer`
/// do. A word that is misspelled, shortened, added or left out does not count.
fn replaces_a_word(name: &str, known: &str) -> bool {
    let [mut left, mut right] = [name, known].map(|name| name.split('.').collect::<Vec<_>>());
    while !left.is_empty() && left.last() == right.last() {
        left.pop();
        right.pop();
    }
    let common = left.iter().zip(&right).take_while(|(a, b)| a == b).count();
    let [left, right] = [left, right].map(|words| words[common..].join("."));
    !left.starts_with(&right) && !right.starts_with(&left) && edit_distance(&left, &right) > 2 + left.len() / 5
}

/// A note in parentheses for a setting that is the default of a topic config; otherwise empty.
pub fn remark(name: &str) -> String {
    match config_def::topic_config_of_broker_config(name) {
        None => String::new(),
        Some(_) if config_def::is_cluster_wide(name) => " (cluster-wide; give all nodes the same value)".to_owned(),
        Some(topic) if topic.name == name => " (topics can override it)".to_owned(),
        Some(topic) => format!(" (topics can override it with `{}`)", topic.name),
    }
}

fn edit_distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, ca) in a.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, cb) in b.iter().enumerate() {
            let substituted = diagonal + usize::from(ca != *cb);
            diagonal = row[j + 1];
            row[j + 1] = substituted.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[b.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique() {
        let names: std::collections::BTreeSet<_> = all().map(|d| d.name).collect();
        assert_eq!(names.len(), all().count());
    }

    #[test]
    fn a_slip_of_the_pen_is_recognised() {
        assert_eq!(nearest("node-id"), Some("node.id"));
        assert_eq!(nearest("min.insync.replica"), Some("min.insync.replicas"));
        assert_eq!(nearest("colour"), None);
        assert_eq!(nearest("offsets.replication.factor"), Some("offsets.topic.replication.factor"));
        assert_eq!(nearest("sasl.oauthbearer.expected.aud"), Some("sasl.oauthbearer.expected.audience"));
        assert_eq!(nearest("sasl.oauthbearer.expected.scope"), None);
    }
}
