//! The list of all kinds of findings, the problems on a node that need an operator. It generates
//! the second half of `docs/operate/troubleshooting.md`. A released name never changes.

use super::Severity::{self, AtRisk, Degraded, Notice};

/// What all findings of one [`Code`] have in common.
#[derive(Debug, Clone, Copy)]
pub struct Entry {
    /// The name in metrics, in JSON and between nodes.
    pub name: &'static str,
    pub severity: Severity,
    /// Whole sentences, for the troubleshooting page.
    pub meaning: &'static str,
    /// Follows a finding's cause, after a semicolon.
    pub remedy: &'static str,
    /// The rule of `docs/alerts.yml` that covers it; `None` for a notice.
    pub alert: Option<&'static str>,
    /// The section with the details, relative to `docs/operate`.
    pub page: &'static str,
}

/// Covers each code that has no rule with a threshold of its own.
pub(super) const GENERAL_ALERT: &str = "RookeryFinding";

const REBUILD_INDEX: &str = "if all its partitions have other in-sync replicas, the node rebuilds the index after ten \
    minutes; otherwise stop it and run `rookery salvage`";

macro_rules! catalogue {
    ($($code:ident { $($fields:tt)* })*) => {
        /// The kind of a finding.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Code {
            $($code,)*
        }

        impl Code {
            pub const ALL: &[Self] = &[$(Self::$code,)*];

            pub fn entry(self) -> &'static Entry {
                match self {
                    $(Self::$code => &Entry { $($fields)* },)*
                }
            }
        }
    };
}

catalogue! {
    MetadataStalled {
        name: "metadata_stalled",
        severity: AtRisk,
        meaning: "A request to the controller, or the replication of the metadata log, keeps failing.",
        remedy: "check the voters with `rookery quorum status`, and the network to them",
        alert: Some("RookeryStalled"),
        page: "operations.md#lost-quorum",
    }
    PeerStalled {
        name: "peer_stalled",
        severity: AtRisk,
        meaning: "Connections between nodes keep failing.",
        remedy: "check the peer port, its address and the cluster secret on both nodes",
        alert: Some("RookeryStalled"),
        page: "network.md#partial-network-failures",
    }
    StorageStalled {
        name: "storage_stalled",
        severity: AtRisk,
        meaning: "Work on logs, files or the bucket keeps failing, such as retention, reclaiming space or a \
            repair. Or expiry is paused by a wrong clock, or one of several disks is offline or nearly full.",
        remedy: "remove the cause; the node retries by itself",
        alert: Some("RookeryStalled"),
        page: "operations.md#disk-trouble",
    }
    ReplicaDiverged {
        name: "replica_diverged",
        severity: Degraded,
        meaning: "A replica has committed records that its leader lacks, so it keeps its log and copies nothing.",
        remedy: "choose the records to keep; `rookery why partition` shows both commands",
        alert: Some("RookeryStalled"),
        page: "divergence.md#choosing-a-side",
    }
    ReplicationStalled {
        name: "replication_stalled",
        severity: AtRisk,
        meaning: "A follower cannot reach its leader, is refused, or cannot apply the response. Or an ISR change \
            is refused.",
        remedy: "check the network and the disks of the leader and the follower",
        alert: Some("RookeryStalled"),
        page: "operations.md#a-replica-or-a-reassignment-is-stalled",
    }
    CoordinatorStalled {
        name: "coordinator_stalled",
        severity: AtRisk,
        meaning: "The node cannot load or write the state of groups or transactions, or cannot write transaction \
            markers.",
        remedy: "restore the replicas of the partition; `rookery why partition` shows their state",
        alert: Some("RookeryStalled"),
        page: "health.md#stalls",
    }
    ClientStalled {
        name: "client_stalled",
        severity: AtRisk,
        meaning: "Connections or requests are refused again and again, or a client keeps abandoning large \
            requests.",
        remedy: "change the client, or raise the limit that refuses it",
        alert: Some("RookeryStalled"),
        page: "memory.md#large-requests",
    }
    CatchUpStalled {
        name: "catch_up_stalled",
        severity: AtRisk,
        meaning: "A replica on a running broker stays outside the ISR, and its leader sees no progress.",
        remedy: "check the follower with `rookery why broker`, and its replication throttle",
        alert: Some("RookeryStalled"),
        page: "operations.md#a-replica-or-a-reassignment-is-stalled",
    }
    BatchesDamaged {
        name: "batches_damaged",
        severity: AtRisk,
        meaning: "Stored batches have wrong checksums. The node copies them from other replicas, and consumers \
            retry meanwhile.",
        remedy: "check the disk",
        alert: Some(GENERAL_ALERT),
        page: "operations.md#disk-trouble",
    }
    BatchesLost {
        name: "batches_lost",
        severity: AtRisk,
        meaning: "No in-sync replica has an intact copy of some batches. Consumers get CORRUPT_MESSAGE there.",
        remedy: "start any stopped replica; otherwise look for a backup, or skip them with `rookery group reset \
            --partition` or `rookery salvage`",
        alert: Some("RookeryRecordsLost"),
        page: "operations.md#disk-trouble",
    }
    LogsDamaged {
        name: "logs_damaged",
        severity: AtRisk,
        meaning: "Logs are too damaged to serve, and are offline on this broker.",
        remedy: "check the disk, and keep the other replicas running; for a last copy, run `rookery salvage`",
        alert: Some(GENERAL_ALERT),
        page: "divergence.md#damaged-logs",
    }
    IndexDamaged {
        name: "index_damaged",
        severity: AtRisk,
        meaning: "A table of the index is damaged, so the node cannot free the files that it may point to.",
        remedy: REBUILD_INDEX,
        alert: Some(GENERAL_ALERT),
        page: "operations.md#disk-trouble",
    }
    SortingBehind {
        name: "sorting_behind",
        severity: Notice,
        meaning: "Small batches are not sorted in time. Replays and moves are slower, but no write is refused.",
        remedy: "after an upgrade, wait while it falls; otherwise use a faster disk or larger producer batches, \
            remove hard-linked backups, and keep over twice log.dirs.free.bytes.soft free",
        alert: None,
        page: "health.md#sorting",
    }
    SortingStopped {
        name: "sorting_stopped",
        severity: Notice,
        meaning: "Small batches are not sorted, because the index is damaged.",
        remedy: REBUILD_INDEX,
        alert: None,
        page: "health.md#sorting",
    }
    CompactionFailed {
        name: "compaction_failed",
        severity: AtRisk,
        meaning: "The cleaner cannot compact some logs, so they grow.",
        remedy: "docs/develop/compaction.md has the remedy for each error",
        alert: Some("RookeryCompactionBlocked"),
        page: "../develop/compaction.md#monitoring",
    }
    CompactionHeldBack {
        name: "compaction_held_back",
        severity: AtRisk,
        meaning: "Tombstones and transaction markers stay, because another replica has not compacted past them.",
        remedy: "start that broker, check its cleaner, or reassign the replicas",
        alert: Some("RookeryCompactionBlocked"),
        page: "../develop/compaction.md#replicas-that-are-away",
    }
    RetentionHeld {
        name: "retention_held",
        severity: Notice,
        meaning: "A topic keeps expired records, because a group in its rookery.retention.hold.groups has not read \
            them.",
        remedy: "let the group catch up, or remove it from rookery.retention.hold.groups",
        alert: None,
        page: "../develop/retention.md#holding-records-for-a-group",
    }
    RetentionHoldOverridden {
        name: "retention_hold_overridden",
        severity: AtRisk,
        meaning: "In the last hour, retention has deleted records that a topic held for a group, because of the \
            hold's cap, a topic rule or a lack of disk space.",
        remedy: "let the group catch up, and raise rookery.retention.hold.bytes or free disk space",
        alert: Some(GENERAL_ALERT),
        page: "../develop/retention.md#holding-records-for-a-group",
    }
    QueueStalled {
        name: "queue_stalled",
        severity: AtRisk,
        meaning: "A share-partition delivers no further records.",
        remedy: "`rookery why queue` shows the next step",
        alert: Some("RookeryQueueStalled"),
        page: "../develop/queues.md#a-stalled-queue",
    }
    StateNearLimit {
        name: "state_near_limit",
        severity: AtRisk,
        meaning: "Groups, producers, transactional ids or share-partitions are near their memory limit. At the \
            limit, the broker refuses new ones.",
        remedy: "change that application, or run `rookery config set broker all SETTING=SIZE`",
        alert: Some("RookeryStateNearLimit"),
        page: "memory.md#limits-on-state",
    }
    VotersOutdated {
        name: "voters_outdated",
        severity: AtRisk,
        meaning: "The node's controller.quorum.voters lists none of the other current voters.",
        remedy: "correct the setting before the node's next start",
        alert: Some(GENERAL_ALERT),
        page: "operations.md#replace-a-dead-node",
    }
    ApplyFailed {
        name: "apply_failed",
        severity: AtRisk,
        meaning: "The broker cannot apply the files of apply.files, or a topic of KAFKA_CREATE_TOPICS.",
        remedy: "correct them and restart the broker, or make the change with `rookery apply`",
        alert: Some(GENERAL_ALERT),
        page: "declare.md#when-a-broker-starts",
    }
    PeerPortOpen {
        name: "peer_port_open",
        severity: AtRisk,
        meaning: "Clients use TLS, but the traffic between nodes is not encrypted or authenticated.",
        remedy: "set cluster.secret.file; in a running cluster, move peer.security through accept and send to \
            require",
        alert: Some(GENERAL_ALERT),
        page: "../secure/security.md#secure-a-running-cluster",
    }
    PeerSecurityIncomplete {
        name: "peer_security_incomplete",
        severity: AtRisk,
        meaning: "The node has a cluster secret, but still admits nodes without it.",
        remedy: "complete the move to peer.security=require",
        alert: Some(GENERAL_ALERT),
        page: "../secure/security.md#secure-a-running-cluster",
    }
    CertificateExpires {
        name: "certificate_expires",
        severity: AtRisk,
        meaning: "A listener's certificate has expired, or expires within ssl.expiry.warning.days.",
        remedy: "replace its keystore, which needs no restart",
        alert: Some("RookeryCertificateExpires"),
        page: "../secure/security.md#renewal",
    }
    ReloadFailed {
        name: "reload_failed",
        severity: AtRisk,
        meaning: "A changed keystore, truststore, revocation list or cluster secret cannot be loaded.",
        remedy: "fix the file, or the node's next start fails",
        alert: Some("RookerySecurityReloadFailed"),
        page: "../secure/security.md#renewal",
    }
    RevocationListInvalid {
        name: "revocation_list_invalid",
        severity: AtRisk,
        meaning: "A revocation list is outdated, or is not signed by the trusted CA of its name.",
        remedy: "replace the list",
        alert: Some(GENERAL_ALERT),
        page: "../secure/security.md#revocation",
    }
    JwksUnavailable {
        name: "jwks_unavailable",
        severity: AtRisk,
        meaning: "The node cannot load the keys with which it verifies tokens.",
        remedy: "check the identity provider and the network to it",
        alert: Some(GENERAL_ALERT),
        page: "../secure/authentication.md#oauth-and-openid-connect",
    }
    GroupsUnknown {
        name: "groups_unknown",
        severity: Notice,
        meaning: "Tokens lack the groups claim, or have it as a string that may hold several groups.",
        remedy: "make the provider send the claim with every token, and set sasl.oauthbearer.groups.claim.delimiter \
            if it sends one string",
        alert: None,
        page: "../secure/identity-providers.md#unknown-groups",
    }
    FixedPasswordsRemain {
        name: "fixed_passwords_remain",
        severity: AtRisk,
        meaning: "Users have both a SCRAM password and a fixed PLAIN password, which `rookery user` does not end.",
        remedy: "remove them from the JAAS config or KAFKA_CLIENT_USERS",
        alert: Some(GENERAL_ALERT),
        page: "../secure/authentication.md#passwords",
    }
    AuditLogFailing {
        name: "audit_log_failing",
        severity: AtRisk,
        meaning: "The node cannot write its audit log.",
        remedy: "free space on its disk, or repair the directory's permissions",
        alert: Some(GENERAL_ALERT),
        page: "../secure/audit.md#limits",
    }
    AclsNotEnforced {
        name: "acls_not_enforced",
        severity: AtRisk,
        meaning: "The authorizer only logs what it would deny.",
        remedy: "review the users, the ACLs and the denials that `rookery doctor` lists, then set \
            authorizer.mode=enforce",
        alert: Some(GENERAL_ALERT),
        page: "../secure/authorization.md#find-out-why-a-client-is-denied",
    }
    AuthorizersDiffer {
        name: "authorizers_differ",
        severity: AtRisk,
        meaning: "Another node enforces ACLs more strictly.",
        remedy: "give all nodes the same authorizer.class.name, authorizer.mode, super.users and \
            allow.everyone.if.no.acl.found",
        alert: Some(GENERAL_ALERT),
        page: "../secure/authorization.md#nodes-with-different-settings",
    }
    AllowEveryoneIneffective {
        name: "allow_everyone_ineffective",
        severity: AtRisk,
        meaning: "allow.everyone.if.no.acl.found is set, but an ACL for `*` covers every topic.",
        remedy: "put the admin in super.users and remove the ACLs for `*`, or remove the setting",
        alert: Some(GENERAL_ALERT),
        page: "../secure/authorization.md#turn-it-on",
    }
    ClientUnbatched {
        name: "client_unbatched",
        severity: Notice,
        meaning: "A client sends about one record per request, in at least 3,000 requests a minute to one broker.",
        remedy: "raise the producer's linger.ms, and do not flush or wait after each record",
        alert: None,
        page: "applications.md#findings",
    }
    ClientProducerChurn {
        name: "client_producer_churn",
        severity: Notice,
        meaning: "A client creates at least 30 producers a minute, and writes at most two records with each.",
        remedy: "create one producer when the application starts, and reuse it",
        alert: None,
        page: "applications.md#findings",
    }
    ClientLoginsFail {
        name: "client_logins_fail",
        severity: Notice,
        meaning: "A client has failed to log in at least 5 times in a minute on one broker.",
        remedy: "correct the client's credentials and security settings, or stop it",
        alert: None,
        page: "applications.md#findings",
    }
    ClientVersionUnsupported {
        name: "client_version_unsupported",
        severity: Notice,
        meaning: "A client was disconnected in the last 10 minutes, because it sent a request in a removed or \
            unknown version.",
        remedy: "upgrade the client's library, or correct the broker version in its settings",
        alert: None,
        page: "applications.md#findings",
    }
}
