//! `/admin/v1/audit`: lists and verifies the audit logs of all nodes.

pub mod rpc;

use super::{Api, Caller, Problem};
use crate::extract::Query;
use crate::routing::routes;
use axum::Json;
use futures_util::future::join_all;
use rookery_api::{
    AuditPage, AuditVerification, ListedAuditEntry, UnavailableAuditLog, VerifiedAuditLog, rfc3339, variant_name,
};
use rookery_raft::controller::security_control::AuditAnchor;
use rookery_raft::ids::NodeId;
use rookery_security::audit::{AuditEntry, AuditEvent, AuditKind, AuditOutcome, AuditQuery, AuditReport, SearchResult};
use rpc::NodeAudit;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

const DISABLED: &str = "the audit log is off: see audit.log.enable, and cluster.secret or cluster.secret.file";
const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1000;
/// The entries that one request collects from all nodes together.
const COLLECTED_MAX: usize = 5000;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(list_audit_entries)).routes(routes!(verify_audit_logs))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ListQuery {
    /// Only this node's entries.
    node: Option<i32>,
    /// Only this kind.
    #[param(value_type = Option<String>)]
    kind: Option<AuditKind>,
    /// Only this outcome.
    #[param(value_type = Option<String>)]
    outcome: Option<AuditOutcome>,
    /// Only this principal, such as `alice` or `User:alice`, in any case. `Group:ops` selects what
    /// the ACLs of that group have decided.
    principal: Option<String>,
    /// Only resources that contain this text, in any case.
    resource: Option<String>,
    /// Only entries with this text in any field, in any case.
    search: Option<String>,
    /// The `next` value of the previous page.
    after: Option<String>,
    /// The maximum number of entries: 1 to 1000 (default 100).
    limit: Option<usize>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct VerifyQuery {
    /// Only this node's log.
    node: Option<i32>,
}

/// For each node, the sequence number below which the next page continues.
type Cursor = BTreeMap<i32, u64>;

/// List recent logins, denials and administrative changes of all nodes
#[utoipa::path(get, path = "/admin/v1/audit", params(ListQuery), responses((status = 200, body = AuditPage)))]
async fn list_audit_entries(caller: Caller, Query(query): Query<ListQuery>) -> Result<Json<AuditPage>, Problem> {
    let ListQuery { node, kind, outcome, principal, resource, search, after, limit } = query;
    let limit = limit.unwrap_or(LIMIT_DEFAULT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(Problem::bad_request(format!("`limit` must be from 1 to {LIMIT_MAX}")));
    }
    let cursor = after.as_deref().map_or(Some(Cursor::new()), parse_cursor);
    let cursor = cursor.ok_or_else(|| Problem::bad_request("`after` must be the `next` value of a page"))?;
    let logs = logs(&caller, node)?;
    let per_node = limit.min(COLLECTED_MAX.div_ceil(logs.len()));
    let query = AuditQuery { kind, outcome, principal, resource, search, before: None, limit: per_node };
    let mut searches = Vec::new();
    for (node, log) in logs {
        let query = AuditQuery { before: cursor.get(&node.0).copied(), ..query.clone() };
        searches.push(async move { (node, log.search(query).await) });
    }
    let (found, unavailable) = split(join_all(searches).await);
    Ok(Json(AuditPage { unavailable, ..merge(found, &query, cursor, limit) }))
}

/// Check the audit logs of all nodes for tampering; each node reads all its audit files
#[utoipa::path(post, path = "/admin/v1/audit/verify", params(VerifyQuery), responses((status = 200, body = AuditVerification)))]
async fn verify_audit_logs(
    caller: Caller,
    Query(query): Query<VerifyQuery>,
) -> Result<Json<AuditVerification>, Problem> {
    let mut checks = Vec::new();
    for (node, log) in logs(&caller, query.node)? {
        // The anchor is the last entry of that log that the metadata knows.
        let anchor = AuditAnchor::get(&caller.image(), node);
        let anchored = anchor.as_ref().map(|anchor| anchor.sequence);
        checks.push(async move { (node, log.verify(anchor).await.map(|report| verified_log(report, anchored))) });
    }
    let (logs, unavailable) = split(join_all(checks).await);
    Ok(Json(AuditVerification::new(logs, unavailable)))
}

/// The logs of all brokers and voters, or of the selected one. Never empty.
fn logs(caller: &Caller, selected: Option<i32>) -> Result<Vec<(NodeId, NodeAudit<'_>)>, Problem> {
    let audit = &caller.security()?.audit;
    let Some(local) = audit.log().map(|log| log.node()) else {
        return Err(Problem::conflict(DISABLED));
    };
    let image = caller.image();
    let voters = image.cluster.voters().iter().map(|voter| voter.id.node_id);
    let mut nodes: BTreeSet<NodeId> = image.cluster.brokers().map(|b| b.id()).chain(voters).chain([local]).collect();
    nodes.retain(|node| selected.is_none_or(|selected| node.0 == selected));
    if nodes.is_empty() {
        return Err(Problem::not_found("the cluster has no such node"));
    }
    let peers = caller.peers()?;
    let log = |node| if node == local { NodeAudit::Local(audit) } else { NodeAudit::Remote(peers, node) };
    Ok(nodes.into_iter().map(|node| (node, log(node))).collect())
}

fn split<T>(results: Vec<(NodeId, Result<T, String>)>) -> (Vec<T>, Vec<UnavailableAuditLog>) {
    let mut unavailable = Vec::new();
    let values = results.into_iter().filter_map(|(node, result)| {
        result.map_err(|error| unavailable.push(UnavailableAuditLog { node: node.0, error })).ok()
    });
    (values.collect(), unavailable)
}

fn parse_cursor(text: &str) -> Option<Cursor> {
    let position = |part: &str| {
        let (node, sequence) = part.split_once('.')?;
        node.parse().ok().zip(sequence.parse().ok())
    };
    text.split('_').map(position).collect()
}

/// Interleaves the nodes' entries by time, and keeps each node's order even if its clock went back.
fn merge(mut found: Vec<SearchResult>, query: &AuditQuery, mut cursor: Cursor, limit: usize) -> AuditPage {
    for of_node in &mut found {
        of_node.entries.reverse();
        cursor.extend(of_node.entries.last().map(|newest| (newest.node, newest.sequence.saturating_add(1))));
    }
    let mut entries = Vec::new();
    // The next entry of a node that returned only a part could be the newest.
    while entries.len() < limit && !found.iter().any(|of_node| of_node.entries.is_empty() && of_node.has_more) {
        let newest = found.iter_mut().max_by_key(|of_node| of_node.entries.last().map(|entry| entry.time_ms));
        let Some(entry) = newest.and_then(|of_node| of_node.entries.pop()) else { break };
        cursor.insert(entry.node, entry.sequence);
        // An older node ignores the filters that it does not know.
        if query.matches(&entry) {
            entries.push(listed_entry(entry));
        }
    }
    let has_more = found.iter().any(|of_node| of_node.has_more || !of_node.entries.is_empty());
    let positions: Vec<String> = cursor.iter().map(|(node, sequence)| format!("{node}.{sequence}")).collect();
    AuditPage { entries, next: has_more.then(|| positions.join("_")), unavailable: Vec::new() }
}

fn listed_entry(entry: AuditEntry) -> ListedAuditEntry {
    let AuditEntry { node, sequence, time_ms, event, count } = entry;
    let AuditEvent { kind, outcome, action, principal, address, listener, resource, detail, error, group } = event;
    let time = rfc3339(time_ms);
    ListedAuditEntry {
        time,
        node,
        sequence,
        kind: variant_name(kind),
        outcome: variant_name(outcome),
        action,
        principal,
        address,
        listener,
        resource,
        detail,
        error,
        group,
        count,
    }
}

fn verified_log(report: AuditReport, anchored_sequence: Option<u64>) -> VerifiedAuditLog {
    let AuditReport { node, first_sequence, last_sequence, problems } = report;
    VerifiedAuditLog { node, first_sequence, last_sequence, anchored_sequence, problems }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_security::audit::AuditEntry;

    #[test]
    fn pages_list_every_entry_once_in_order_of_time() {
        let times = [vec![1, 2, 7, 8, 9], vec![3, 4, 5, 6], vec![]];
        let mut listed = Vec::new();
        let mut next = Some(Cursor::new());
        while let Some(cursor) = next {
            let found = (1..).zip(&times).map(|(node, times)| {
                let entry = |&time_ms| AuditEntry {
                    node,
                    sequence: time_ms as u64,
                    time_ms,
                    event: Default::default(),
                    count: 1,
                };
                let before = cursor.get(&node).copied().unwrap_or(u64::MAX);
                let mut older = times.iter().rev().map(entry).filter(|entry| entry.sequence < before);
                SearchResult { entries: older.by_ref().take(2).collect(), has_more: older.next().is_some() }
            });
            let page = merge(found.collect(), &AuditQuery::default(), cursor.clone(), 3);
            listed.extend(page.entries.iter().map(|listed| listed.sequence));
            next = page.next.map(|text| parse_cursor(&text).unwrap());
        }
        assert_eq!(listed, [9, 8, 7, 6, 5, 4, 3, 2, 1]);
    }
}
