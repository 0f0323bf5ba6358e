//! Applies the ACLs to Kafka requests, with Kafka's operations, error codes and hidden fields.
//!
//! `table.rs` gives every API a rule, and does not compile without one. A rule runs before the
//! handler, so before any validation or existence check. It refuses the request, or removes the
//! entries that the caller may not use and amends the response: it adds their errors, and removes
//! what the caller may not see. Without an authorizer no rule runs.
//!
//! Some resources are known only to the handler: the partitions of a session, the topics of a page,
//! the topics to create. Those handlers call the checks in `in_handler.rs`.
//!
//! # Invariants
//!
//! 1. A denied entry has no effect, and its result does not show whether a named resource exists.
//! 2. A topic id is authorized by the topic's name. An id that is unknown at the check is refused,
//!    even if the topic appears a moment later.
//! 3. A fetch returns records only if the ACLs allow it after its wait.
//! 4. A broker with laxer settings admits no request that another node would deny.

mod caller;
mod cluster;
mod configs;
mod group_admin;
mod groups;
pub(super) mod in_handler;
mod offsets;
mod partitions;
mod table;
mod topics;
mod transactions;

use super::context::RequestContext;
use super::outcome::{Completion, Outcome};
use super::{Handlers, apis, auditing};
use crate::net::{ConnectionInfo, Session};
use caller::Caller;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{RequestKind, ResponseKind};
use rookery_security::acl::Access;
use std::sync::Arc;

const TOPIC_DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();
const GROUP_DENIED: i16 = ErrorCode::GroupAuthorizationFailed.code();
const CLUSTER_DENIED: i16 = ErrorCode::ClusterAuthorizationFailed.code();
const TRANSACTIONAL_ID_DENIED: i16 = ErrorCode::TransactionalIdAuthorizationFailed.code();

type Amendment<R> = Box<dyn FnOnce(&Caller<'_>, &mut R) + Send>;

/// The result of a rule for a request whose response is an `R`.
enum Ruling<R> {
    /// Run the handler.
    Proceed,
    /// Run the handler, then change its response.
    Amend(Amendment<R>),
    /// Send this response without running the handler.
    Refuse(R),
}

impl<R> Ruling<R> {
    fn require(is_allowed: bool, refusal: impl FnOnce() -> R) -> Self {
        if is_allowed { Self::Proceed } else { Self::Refuse(refusal()) }
    }

    fn amend(amendment: impl FnOnce(&Caller<'_>, &mut R) + Send + 'static) -> Self {
        Self::Amend(Box::new(amendment))
    }

    /// Adds the results of the denied entries to a list of the response.
    fn append<T: Send + 'static>(denied: Vec<T>, list: fn(&mut R) -> &mut Vec<T>) -> Self
    where
        R: 'static,
    {
        if denied.is_empty() { Self::Proceed } else { Self::amend(move |_, response| list(response).extend(denied)) }
    }
}

/// Gives the session the [`Access`] of its current principal under the cluster's current settings.
pub(super) fn attach(handlers: &Handlers, connection: &ConnectionInfo, session: &mut Arc<Session>) {
    let Some(authorizer) = handlers.authorizer() else {
        if session.access.is_some() {
            Arc::make_mut(session).access = None;
        }
        return;
    };
    let is_current =
        |access: &Access| *access.principal() == session.principal && Arc::ptr_eq(access.authorizer(), &authorizer);
    if !session.access.as_deref().is_some_and(is_current) {
        let principal = session.principal.clone();
        let access = Access::new(authorizer, principal, connection.peer.ip(), session.listener(connection).clone());
        Arc::make_mut(session).access = Some(Arc::new(access));
    }
}

/// Runs the request's handler on what the caller is authorized for.
pub(super) async fn call(handlers: &Handlers, context: &mut RequestContext, mut request: RequestKind) -> Outcome {
    let amendment = match with_caller(handlers, context, |caller| table::apply(caller, &mut request)) {
        None | Some(Ruling::Proceed) => None,
        Some(Ruling::Amend(amendment)) => Some(amendment),
        Some(Ruling::Refuse(response)) => return Outcome::Done(Completion::response(response)),
    };
    let audited = match auditing::begin(handlers, context, &request).await {
        Ok(audited) => audited,
        Err(error) => return Outcome::Done(Completion::Close(error.to_string())),
    };
    let outcome = apis::call(handlers, context, request).await;
    if let Some(audited) = audited {
        audited.finish(&outcome);
    }
    let Some(amendment) = amendment else { return outcome };
    let mut response: ResponseKind = match outcome {
        Outcome::Done(Completion::Response { body, .. }) => body,
        Outcome::Done(other) => return Outcome::Done(other),
        Outcome::Pending(body) => body.await,
    };
    with_caller(handlers, context, |caller| amendment(caller, &mut response));
    Outcome::Done(Completion::response(response))
}

/// Runs `check` against the current metadata. Returns `None` without an authorizer.
fn with_caller<T>(handlers: &Handlers, context: &RequestContext, check: impl FnOnce(&Caller<'_>) -> T) -> Option<T> {
    context.session.access.as_ref()?;
    Caller::new(context, &handlers.broker.image()).map(|caller| check(&caller))
}

/// Removes the entries for which `refusal` returns a result, and returns those results.
fn take_denied<E, T>(entries: &mut Vec<E>, mut refusal: impl FnMut(&E) -> Option<T>) -> Vec<T> {
    let mut denied = Vec::new();
    entries.retain(|entry| refusal(entry).map(|result| denied.push(result)).is_none());
    denied
}

/// Kafka's default message for an error.
fn message(error_code: i16) -> Option<SmolStr> {
    ErrorCode::from_code(error_code).map(|error| SmolStr::new_static(error.message()))
}
