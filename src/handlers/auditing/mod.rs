//! Records administrative requests in the audit log, with one entry for each resource.
//!
//! This runs after authorization, which records its own denials, so a client without permissions
//! cannot fill the queue. `requests.rs` copies selected fields and never prints a whole request,
//! which may hold passwords or tokens (CVE-2026-33558). `responses.rs` finds the results.

mod requests;
mod responses;

use super::Handlers;
use super::context::RequestContext;
use super::outcome::{Completion, Outcome};
use crate::security::audit::{Actor, Audit, AuditUnavailable, Change};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::{ApiKey, RequestKind, ResponseKind};

/// The change of one resource.
struct Item {
    /// Identifies its results in the response.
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

/// `None` if the request is not audited. After an error it must not run.
pub(super) fn begin(
    handlers: &Handlers,
    context: &RequestContext,
    request: &RequestKind,
) -> Result<Option<AuditedRequest>, AuditUnavailable> {
    let Some(audit) = enabled(handlers) else { return Ok(None) };
    let items = requests::items(handlers, request);
    if items.is_empty() {
        return Ok(None);
    }
    let change = begin_items(audit, context, &items)?;
    Ok(Some(AuditedRequest { change, keys: items.into_iter().map(|item| item.key).collect() }))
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

fn begin_items(audit: &Audit, context: &RequestContext, items: &[Item]) -> Result<Change, AuditUnavailable> {
    let principal = &context.session.principal;
    let actor = Actor {
        principal: principal.initiator().unwrap_or(principal).as_str(),
        address: context.connection.peer.ip(),
        listener: &context.connection.listener,
    };
    let items = items.iter().map(|item| (item.resource.as_str(), item.detail.as_str()));
    audit.begin_changes(actor, context.api.map_or("", ApiKey::name), items)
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
                    self.change.add_detail(index, &format!("deleted={}", result.matching_acls.len()));
                }
            }
            _ => {}
        }
    }
}
