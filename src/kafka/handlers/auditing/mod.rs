//! Records administrative requests in the audit log, with one entry for each resource.
//!
//! This runs after authorization, which records its own denials, so a client without permissions
//! cannot fill the queue. `requests.rs` copies selected fields and never prints a whole request,
//! which may hold passwords or tokens (CVE-2026-33558). `responses.rs` finds the results.
//!
//! `requests::decide` has no default, so an API with a handler and no decision does not compile.
//!
//! # Resets of offsets
//!
//! A reset is an OffsetCommit from outside the group, exactly like that of a consumer that assigns
//! its own partitions. Only a client's first such commits to a group are recorded. Its count starts
//! again when it describes the group, which tools do before a reset and consumers never do.

mod requests;
mod responses;

use super::context::RequestContext;
use super::outcome::{Completion, Outcome};
use super::{Handlers, delegation_tokens};
use requests::Decision;
use rookery_coordinator::transaction::TransactionState;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{ApiKey, RequestKind, ResponseKind};
use rookery_security::audit::{Actor, Audit, AuditUnavailable, Change, SeriesId};

/// The change of one resource.
struct Item {
    /// Identifies the item's results in the response.
    key: String,
    resource: String,
    detail: String,
}

impl Item {
    fn new(resource_type: &str, name: &str, detail: String) -> Self {
        Self { key: name.to_owned(), resource: format!("{resource_type}:{name}"), detail }
    }

    fn keyed(self, key: impl ToString) -> Self {
        Self { key: key.to_string(), ..self }
    }
}

/// A request that is running. If it is dropped, its outcome is recorded as unknown.
pub(super) struct AuditedRequest {
    change: Change,
    keys: Vec<String>,
}

/// Starts the audit of a request. `None` if it is not audited. After an error, the request must not
/// run.
pub(super) async fn begin(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: &RequestKind,
) -> Result<Option<AuditedRequest>, AuditUnavailable> {
    let Some(audit) = enabled(handlers) else { return Ok(None) };
    // The futures are boxed, so that they do not enlarge that of Produce.
    let items = match requests::decide(handlers, request) {
        Decision::NoChange => return Ok(None),
        Decision::Changes(items) => items,
        Decision::OffsetChange(item) => {
            // A node sends this request on behalf of an HTTP request, which was already paced.
            if !context.session.principal.is_node() {
                let bytes = item.resource.len() + item.detail.len();
                Box::pin(audit.pace(context.session.principal.as_str(), bytes)).await;
            }
            vec![item]
        }
        Decision::TokenChange { hmac, period_ms } => {
            let issuer = delegation_tokens::issuer(handlers, context);
            let id = match issuer {
                Ok(issuer) => Box::pin(delegation_tokens::find(handlers, issuer, hmac)).await.unwrap_or_default(),
                Err(_) => String::new(),
            };
            vec![Item::new("DelegationToken", &id, format!("period_ms={period_ms}"))]
        }
        Decision::MemberRemoval(item) => return Ok(Some(begin_client_change(audit, context, item, None))),
        Decision::Fencing(id) => {
            let aborted = Box::pin(open_transaction(handlers, id)).await;
            return Ok(aborted.map(|item| begin_client_change(audit, context, item, None)));
        }
        Decision::OutsideCommit(commit) => {
            let series = commit_series(context, &commit.group_id);
            let item = (!audit.is_routine(series)).then(|| requests::committed_offsets(handlers, commit));
            return Ok(item.map(|item| begin_client_change(audit, context, item, Some(series))));
        }
        Decision::GroupInspection(groups) => {
            groups.iter().for_each(|group| audit.restart_series(commit_series(context, group)));
            return Ok(None);
        }
    };
    if items.is_empty() {
        return Ok(None);
    }
    let change = begin_items(audit, context, &items)?;
    Ok(Some(AuditedRequest { change, keys: items.into_iter().map(|item| item.key).collect() }))
}

/// Identifies one client's commits to a group, so that only the first ones are recorded.
fn commit_series(context: &RequestContext, group: &str) -> SeriesId {
    SeriesId::of((actor(context), context.client_id.as_deref(), group))
}

async fn open_transaction(handlers: &Handlers, id: &str) -> Option<Item> {
    let detail = match handlers.transactions().ok()?.peek(id).await {
        Ok(open) if open.state == TransactionState::Ongoing => {
            format!("abort producer_id={} epoch={}", open.producer.id, open.producer.epoch)
        }
        Ok(_) | Err(ErrorCode::TransactionalIdNotFound | ErrorCode::NotCoordinator) => return None,
        // The coordinator may be ready when the handler runs.
        Err(_) => "abort if a transaction is open".to_owned(),
    };
    Some(Item::new("TransactionalId", id, detail))
}

fn begin_client_change(
    audit: &Audit,
    context: &RequestContext,
    item: Item,
    series: Option<SeriesId>,
) -> AuditedRequest {
    let action = context.api.map_or("", ApiKey::name);
    let change = audit.begin_client_change(actor(context), action, &item.resource, &item.detail, series);
    AuditedRequest { change, keys: vec![item.key] }
}

pub(super) fn begin_auto_creation(
    handlers: &Handlers,
    context: &RequestContext,
    topics: &[SmolStr],
) -> Result<Change, AuditUnavailable> {
    let Some(audit) = enabled(handlers) else { return Ok(Change::default()) };
    let items: Vec<_> = topics.iter().map(|name| Item::new("Topic", name, "automatic creation".to_owned())).collect();
    begin_items(audit, context, &items)
}

fn enabled(handlers: &Handlers) -> Option<&Audit> {
    handlers.security.as_ref().map(|security| &security.audit).filter(|audit| audit.is_enabled())
}

fn actor(context: &RequestContext) -> Actor<'_> {
    let principal = &context.session.principal;
    Actor {
        principal: principal.initiator().unwrap_or(principal).as_str(),
        address: context.connection.peer.ip(),
        listener: context.session.listener(&context.connection),
    }
}

fn begin_items(audit: &Audit, context: &RequestContext, items: &[Item]) -> Result<Change, AuditUnavailable> {
    let items = items.iter().map(|item| (item.resource.as_str(), item.detail.as_str()));
    audit.begin_changes(actor(context), context.api.map_or("", ApiKey::name), items)
}

impl AuditedRequest {
    pub fn finish(mut self, outcome: &Outcome) {
        let Outcome::Done(Completion::Response { body, .. }) = outcome else { return };
        let results = responses::Results::of(body);
        for (index, key) in self.keys.iter().enumerate() {
            let (outcome, error) = results.outcome(key);
            self.change.set_outcome(index, outcome, error);
        }
        match body {
            ResponseKind::CreateDelegationToken(response) => {
                self.change.add_detail(0, &format!("token_id={}", response.token_id));
            }
            ResponseKind::DeleteAcls(response) => {
                for (index, result) in response.filter_results.iter().enumerate() {
                    self.change.add_detail(index, &requests::deleted_acls(&result.matching_acls));
                }
            }
            _ => {}
        }
    }
}
