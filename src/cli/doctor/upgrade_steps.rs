//! The check of `rookery doctor` that tells which upgrade steps of the release notes apply to this
//! node and its cluster. It uses only the routes and fields that the previous release has.

use super::{Finding, Verdict};
use crate::http::HttpAddress;
use anyhow::{Context, Result};
use rookery_api::{ClusterView, SecurityStatus, UpgradeStatus};
use rookery_base::config::ServerConfig;
use serde_json::Value;

/// The `metadata.version` of a cluster that has finished this upgrade.
const LEVEL: i16 = 9;
const TOPICS_PER_PAGE: usize = 10_000;

/// What the steps depend on.
struct Node<'a> {
    config: &'a ServerConfig,
    http: &'a HttpAddress,
    view: &'a ClusterView,
}

/// One section of "Upgrade steps" in `docs/changelog.md`.
struct Step {
    heading: &'static str,
    /// Why the step applies, and what to do.
    advice: &'static str,
    applies: fn(&Node<'_>) -> Result<bool>,
}

const STEPS: [Step; 14] = [
    Step {
        heading: "Cluster secret",
        advice: "this node still accepts peers without it; end with peer.security=require",
        applies: |node| Ok(matches!(node.text("peer.security"), "accept" | "send")),
    },
    Step {
        heading: "Access over Kafka listeners",
        advice: "ACLs now also open schemas, clients and health there; review them with `rookery acl list`",
        applies: |node| Ok(node.has("authorizer.class.name") && !node.config.settings.is_set("http.over.kafka.enable")),
    },
    Step {
        heading: "Groups claim",
        advice: "every group's Deny now applies to a login without the claim; check that your provider sends it",
        applies: |node| {
            let reads_claim = node.has("sasl.oauthbearer.groups.claim.name") || node.has("http.oidc.groups.claim");
            Ok(reads_claim && !node.config.settings.is_set("sasl.oauthbearer.groups.claim.optional"))
        },
    },
    Step {
        heading: "Scraping",
        advice: "/metrics now checks the host name; add the name that Prometheus uses to http.allowed.hosts",
        applies: |node| {
            let security = node.http.get::<SecurityStatus>("/admin/v1/security")?;
            let is_open = security.nodes.values().any(|node| node.http_authentication != "required");
            Ok(is_open && !node.has("http.allowed.hosts"))
        },
    },
    Step {
        heading: "Replication factor",
        advice: "default.replication.factor exceeds the number of brokers, and is no longer capped; remove it",
        applies: |node| {
            let factor = node.config.topics.replication_factor.and_then(|factor| usize::try_from(factor).ok());
            Ok(factor.is_some_and(|factor| factor > node.view.brokers.len()))
        },
    },
    Step {
        heading: "Cluster-wide settings",
        advice: "this node sets min.insync.replicas, unclean.leader.election.enable or log.cleanup.policy; compare \
                 the value with `rookery config get broker all`",
        applies: |node| {
            let names = ["min.insync.replicas", "unclean.leader.election.enable", "log.cleanup.policy"];
            Ok(names.into_iter().any(|name| node.config.settings.is_set(name)))
        },
    },
    Step {
        heading: "Cache",
        advice: "a busy node now keeps its cache full; review alerts on memory, or set log.cache.bytes",
        applies: |node| Ok(node.config.is_broker && !node.config.settings.is_set("log.cache.bytes")),
    },
    Step {
        heading: "Limits on state",
        advice: "this machine is small for memory.budget, so the default limits are lower; set those that you need",
        applies: |node| Ok(node.config.is_broker && node.config.limits.memory.has_lowered_state_limits()),
    },
    Step {
        heading: "Compacted topics",
        advice: "each compacted partition can take segment.bytes more disk; check the free space",
        applies: has_compacted_topic,
    },
    Step {
        heading: "Mirrors",
        advice: "the cluster has a mirror; copy its ACLs with `rookery mirror alter NAME --acls`",
        applies: |node| node.lists_any("/admin/v1/mirrors", "mirrors"),
    },
    Step {
        heading: "Queues",
        advice: "the cluster has a queue; repeat `rookery queue create` for each, and delete those that are unused",
        applies: |node| node.lists_any("/admin/v1/groups?type=SHARE&limit=1", "groups"),
    },
    Step {
        heading: "Schemas",
        advice: "the registry has a subject, and now refuses more changes; test pending versions first",
        applies: |node| node.lists_any("/admin/v1/schemas/subjects?limit=1", "subjects"),
    },
    Step {
        heading: "Declared files",
        advice: "a start now removes what you remove from apply.files; upgrade with unchanged files",
        applies: |node| Ok(node.has("apply.files")),
    },
    Step {
        heading: "Scripts",
        advice: "commands that lose data now need --yes, and `apply --prune` removes more; review your scripts",
        applies: |_| Ok(true),
    },
];

/// `status` is `None` if the cluster did not report it. Then the steps are listed too.
pub(super) fn check(
    config: &ServerConfig,
    http: &HttpAddress,
    view: &ClusterView,
    status: Option<&UpgradeStatus>,
) -> Vec<Finding> {
    let mut features = status.into_iter().flat_map(|status| &status.features);
    if features.any(|feature| feature.name == "metadata.version" && feature.finalized >= LEVEL) {
        return Vec::new();
    }
    let node = Node { config, http, view };
    let finding = |step: &Step| {
        let advice = match (step.applies)(&node) {
            Ok(false) => return None,
            Ok(true) => step.advice.to_owned(),
            Err(error) => format!("not checked: {error:#}"),
        };
        let found = format!("\"{}\" in the release notes: {advice}", step.heading);
        Some(Finding { what: "upgrade step".to_owned(), verdict: Verdict::Warning, found })
    };
    STEPS.iter().filter_map(finding).collect()
}

impl Node<'_> {
    fn text(&self, setting: &str) -> &str {
        self.config.settings.text(setting).trim()
    }

    fn has(&self, setting: &str) -> bool {
        !self.text(setting).is_empty()
    }

    /// The array `field` of the response to `path`.
    fn items(&self, path: &str, field: &str) -> Result<Vec<Value>> {
        let response = self.http.get::<Value>(path)?.json;
        response[field].as_array().cloned().context("unexpected response from the node")
    }

    fn lists_any(&self, path: &str, field: &str) -> Result<bool> {
        Ok(!self.items(path, field)?.is_empty())
    }
}

fn has_compacted_topic(node: &Node<'_>) -> Result<bool> {
    let mut offset = 0;
    loop {
        let topics = node.items(&format!("/admin/v1/topics?offset={offset}&limit={TOPICS_PER_PAGE}"), "topics")?;
        // The field is null if the caller may not read the topic's configs.
        let is_found = topics.iter().any(|topic| topic["is_compacted"] != false);
        if is_found || topics.len() < TOPICS_PER_PAGE {
            return Ok(is_found);
        }
        offset += TOPICS_PER_PAGE;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_release_notes_have_every_step() {
        let notes = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/changelog.md")).unwrap();
        for step in STEPS {
            assert!(notes.contains(&format!("\n#### {}\n", step.heading)), "{}", step.heading);
        }
    }
}
