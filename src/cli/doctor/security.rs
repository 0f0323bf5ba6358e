//! The security checks of `rookery doctor`. They show whether a cluster that is being secured can
//! start to enforce logins and ACLs. A `Finding` is the result of one check.

use super::{Finding, Verdict};
use crate::confirm::abridged;
use crate::http::HttpAddress;
use rookery_api::{NodeSecurity, SecurityStatus};
use rookery_base::config::{PeerMode, ServerConfig};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn check(config: &ServerConfig, http: &HttpAddress) -> Vec<Finding> {
    match http.get::<SecurityStatus>("/admin/v1/security") {
        Ok(status) => {
            findings(&status).into_iter().chain(certificates(&status)).chain(peer_mode(config, &status)).collect()
        }
        Err(error) => vec![finding("security", false, format!("not checked: {error:#}"))],
    }
}

fn finding(what: &str, is_ok: bool, found: String) -> Finding {
    Finding { what: what.to_owned(), verdict: if is_ok { Verdict::Ok } else { Verdict::Warning }, found }
}

fn certificates(status: &SecurityStatus) -> Vec<Finding> {
    let problems: BTreeSet<_> = status.nodes.values().flat_map(|node| &node.certificate_problems).collect();
    abridged(problems.into_iter().cloned()).into_iter().map(|text| finding("client certificate", false, text)).collect()
}

/// Fails if a node with these settings could not talk to the running nodes. Settings without a
/// secret are compared only if they have a node id, because others may not be a node's.
fn peer_mode(config: &ServerConfig, status: &SecurityStatus) -> Option<Finding> {
    let own = config.settings.peer_mode().ok()?;
    if own == PeerMode::Off && !config.settings.is_set("node.id") {
        return None;
    }
    let distance = |mode: PeerMode| (mode as usize).abs_diff(own as usize);
    // This node's present mode matters only as evidence for the nodes that did not respond.
    let others = status.nodes.iter().filter(|(id, _)| **id != config.node_id.0 || !status.unchecked_nodes.is_empty());
    let modes = others.filter_map(|(id, node)| Some((id, PeerMode::from_name(&node.peer_security)?)));
    let (id, mode) = modes.max_by_key(|(_, mode)| distance(*mode)).filter(|(_, mode)| distance(*mode) > 1)?;
    let describe = |mode: PeerMode| match mode {
        PeerMode::Off => "no cluster secret".to_owned(),
        _ => format!("peer.security={}", mode.name()),
    };
    let remedy = if own == PeerMode::Off {
        "run doctor with the node's ROOKERY_CLUSTER_SECRET, or if it has none, set cluster.secret.file".to_owned()
    } else {
        let next = PeerMode::ALL[if mode < own { mode as usize + 1 } else { mode as usize - 1 }];
        format!("restart every node with {} first, or stop all nodes before you start any", describe(next))
    };
    let found = format!("with {}, this node could not talk to node {id}, which has {}", describe(own), describe(mode));
    // A node that runs with a secret may have it from an environment that this command lacks.
    let running = status.nodes.get(&config.node_id.0).and_then(|node| PeerMode::from_name(&node.peer_security));
    let verdict = if own == PeerMode::Off && running > Some(own) { Verdict::Warning } else { Verdict::Failed };
    Some(Finding { what: "peer.security".to_owned(), verdict, found: format!("{found}; {remedy}") })
}

fn modes(node: &NodeSecurity) -> [&str; 3] {
    [&node.peer_security, &node.http_authentication, &node.authorizer]
}

fn findings(status: &SecurityStatus) -> Vec<Finding> {
    let nodes = || status.nodes.values();
    if nodes().all(|node| modes(node) == ["off", "none", "off"]) {
        return vec![finding(
            "security",
            true,
            "off: every client has full access; see `rookery security init`".to_owned(),
        )];
    }
    let mut by_modes = BTreeMap::<_, Vec<i32>>::new();
    for (id, node) in &status.nodes {
        by_modes.entry(modes(node)).or_default().push(*id);
    }
    let is_enforced = by_modes.keys().all(|modes| *modes == ["require", "required", "enforce"]);
    let states = by_modes.iter().map(|([peers, http, acls], ids)| {
        format!("nodes {ids:?}: peer.security={peers}, http.authentication={http}, authorizer: {acls}")
    });
    let mut findings = vec![
        finding("security", is_enforced, states.collect::<Vec<_>>().join("; ")),
        expect_none(status, "anonymous clients", nodes().flat_map(|node| &node.anonymous_clients).collect()),
    ];
    let differences = status.authorizer_differences();
    if !differences.is_empty() {
        findings.push(finding("authorizer settings", false, format!("they differ: {}", differences.join("; "))));
    }
    if !status.unowned_dead_letters.is_empty() && nodes().any(|node| node.authorizer == "enforce") {
        let groups = abridged(status.unowned_dead_letters.iter().cloned()).join(", ");
        let remedy = "finalize any upgrade, then run `rookery queue configure QUEUE --dead-letter-topic TOPIC`";
        let risk = "they wait if a user may read them but not their source";
        findings.push(finding("dead letters", false, format!("no owner for {groups}, so {risk}: {remedy}")));
    }
    let logging: Vec<_> = nodes().filter(|node| node.authorizer == "log").collect();
    if !logging.is_empty() {
        findings.push(expect_none(status, "would-be denials", logging.iter().flat_map(|node| &node.denials).collect()));
    }
    findings
}

/// A check that passes only if `seen` is empty and every node has responded.
fn expect_none(status: &SecurityStatus, what: &str, seen: BTreeSet<&String>) -> Finding {
    let mut problems = abridged(seen.into_iter().cloned());
    if !status.unchecked_nodes.is_empty() {
        problems.push(format!("unknown on nodes {:?}", status.unchecked_nodes));
    }
    match problems.is_empty() {
        true => finding(what, true, "none in the last ten minutes".to_owned()),
        false => finding(what, false, problems.join("; ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_does_not_respond_is_not_reported_as_clean() {
        let results = |unchecked_nodes| {
            let [peer_security, http_authentication, authorizer] = ["send", "optional", "log"].map(String::from);
            let node = NodeSecurity {
                peer_security,
                http_authentication,
                authorizer,
                anonymous_clients: vec![],
                denials: vec![],
                authorizer_settings: None,
                certificate_problems: vec![],
            };
            findings(&SecurityStatus { nodes: [(1, node)].into(), unchecked_nodes, unowned_dead_letters: vec![] })
                .iter()
                .map(|finding| finding.verdict)
                .collect::<Vec<_>>()
        };
        assert_eq!(results(vec![]), [Verdict::Warning, Verdict::Ok, Verdict::Ok]);
        assert_eq!(results(vec![2]), [Verdict::Warning; 3]);
    }
}
