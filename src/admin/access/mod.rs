//! Decides who sends an HTTP request and whether it may run, before its body is read.
//!
//! | file | job |
//! |---|---|
//! | this one | the middleware: authenticate and authorize |
//! | `auditing` | what the audit log records for each route |
//! | `table` | the operation of each route |
//! | `reach` | the routes that a client gets on a Kafka listener |
//! | `freshness` | the metadata that each route needs |
//! | `client` | the client's connection and address, also behind a proxy |
//! | `login` | checks passwords, bearer tokens, certificates and cookies |
//! | `cookie` | signs and revokes session cookies |
//! | `group_digests` | fits many groups into a cookie |
//! | `operations` | what the caller may do with a resource |
//! | `oidc` | the routes of the login through an identity provider |
//! | `session` | the routes `login`, `logout` and `whoami`, and revocation |
//! | `tunnel` | runs the requests that arrive on a Kafka listener |
//!
//! # Invariants
//!
//! 1. No API route runs without a rule in `table`, even on a cluster without security.
//! 2. Authorization precedes validation and existence checks, so a denial reveals nothing.
//! 3. Wrong credentials never fall back to another identity.
//! 4. Until a node has caught up with the metadata, its ACLs and users may be outdated. It then
//!    serves only diagnostics, which an operator needs when there is no quorum.
//! 5. Until a node has caught up, no route says that something does not exist.
//! 6. Clients do not retry after 401. So a node that has not caught up rejects credentials with it
//!    only for diagnostics and sessions, and only if it has metadata. A cookie gets 401 there
//!    even without metadata, so that the console offers its login form to the node's own users.

pub mod auditing;
mod client;
mod cookie;
mod freshness;
mod group_digests;
mod login;
pub mod oidc;
mod operations;
pub mod reach;
pub mod session;
mod table;
#[cfg(test)]
mod tests;
pub mod tunnel;

pub use client::ClientConnection;
pub use freshness::Freshness;
pub use login::{Authenticator, Identity};
pub use operations::{authorized_operations, operations_on};

use super::Problem;
use super::caller::{Caller, Callers};
use axum::RequestPartsExt;
use axum::extract::{MatchedPath, RawPathParams, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use rookery_security::acl::Action;
use std::sync::Arc;
use table::{Need, Rule};

/// The middleware. It attaches a [`Caller`] to each request that it passes on.
pub async fn control(State(callers): State<Arc<Callers>>, request: Request, next: Next) -> Response {
    let (mut head, body) = request.into_parts();
    let connection = head.extensions.get::<Arc<ClientConnection>>().cloned();
    let mut response = match admit(&callers, &mut head).await {
        Ok(caller) => run(caller, Request::from_parts(head, body), next).await.into_response(),
        Err(problem) => refuse(problem, &head),
    };
    if callers.authenticator().is_some() {
        response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    // Closes a connection that has not logged in. Its login deadline would otherwise end it in the
    // middle of a later request.
    if connection.is_some_and(|connection| !connection.admitted.is_cancelled()) {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

async fn admit(callers: &Arc<Callers>, head: &mut Parts) -> Result<Caller, Problem> {
    let method = if head.method == Method::HEAD { Method::GET } else { head.method.clone() };
    let route = head.extensions.get::<MatchedPath>().cloned();
    let route = route.ok_or_else(|| Problem::not_found("no such resource: see /openapi.json"))?;
    let rule = table::rule(method.as_str(), route.as_str()).ok_or_else(|| undeclared(route.as_str()))?;
    let is_diagnostic = [table::DIAGNOSTIC, table::TOPIC_DIAGNOSTIC].contains(&rule);
    let needs_current_access = matches!(rule, Rule::AsCaller(_) | Rule::AsNode(_)) && !is_diagnostic;
    if needs_current_access && callers.may_have_outdated_access() {
        return Err(outdated_access());
    }
    let identity = login::identify(callers, head, rule == Rule::Public).await?;
    let caller = callers.caller(identity, &format!("{method} {}", route.as_str()));
    if rule == table::TOPIC_DIAGNOSTIC && !caller.may_diagnose() && callers.may_have_outdated_access() {
        return Err(outdated_access());
    }
    // A denial by an ACL takes precedence, so that it is audited.
    let in_reach = reach::check(caller.identity().reach, reach::required(method.as_str(), route.as_str(), rule));
    let (Rule::AsCaller(needs) | Rule::AsNode(needs)) = rule else { return in_reach.map(|()| caller) };
    let is_as_node = matches!(rule, Rule::AsNode(_));
    let parameters = head.extract::<RawPathParams>().await.map_err(|error| Problem::bad_request(error.to_string()))?;
    for need in needs.iter().filter(|need| !matches!(need, Need::Subject(_))) {
        caller.authorize(action(&caller, *need, &parameters).ok_or_else(no_rule)?)?;
    }
    in_reach?;
    if Freshness::of(route.as_str()).check(caller.view())? {
        head.extensions.insert(OutdatedMetadata);
    }
    Ok(if is_as_node { caller.acting_as_node() } else { caller })
}

fn outdated_access() -> Problem {
    Problem::unavailable("this node has not caught up with the cluster's users and ACLs: see /health/ready")
}

/// Marks a request whose route reads metadata from before this node's start.
#[derive(Clone)]
struct OutdatedMetadata;

async fn run(caller: Caller, mut request: Request, next: Next) -> Result<Response, Problem> {
    let is_outdated = request.extensions().get::<OutdatedMetadata>().is_some();
    request.extensions_mut().insert(caller);
    let response = next.run(request).await;
    if is_outdated {
        freshness::check_outdated_response(response.status())?;
    }
    Ok(response)
}

fn action<'a>(caller: &Caller, need: Need, parameters: &'a RawPathParams) -> Option<Action<'a>> {
    let named = |names: &[&str]| parameters.iter().find(|(name, _)| names.contains(name)).map(|(_, value)| value);
    Some(match need {
        Need::Cluster(operation) => Action::cluster(operation),
        Need::Topic(operation) => Action::topic(operation, named(&["topic_name"])?),
        Need::TopicOrCluster(operation) if caller.may_diagnose() && caller.is_granted(Action::cluster(operation)) => {
            Action::cluster(operation)
        }
        Need::TopicOrCluster(operation) => Action::topic(operation, named(&["topic"])?),
        Need::Group(operation) => {
            Action::group(operation, named(&["group", "group_id", "consumer_group_id", "share_group_id"])?)
        }
        Need::Transaction(operation) => Action::transactional_id(operation, named(&["transactional_id"])?),
        Need::Subject(_) => return None,
    })
}

fn undeclared(route: &str) -> Problem {
    if ["GET", "POST", "PUT", "PATCH", "DELETE"].iter().all(|method| table::rule(method, route).is_none()) {
        return no_rule();
    }
    Problem::new(StatusCode::METHOD_NOT_ALLOWED, "this resource does not support the method: see /openapi.json")
}

fn no_rule() -> Problem {
    Problem::new(StatusCode::FORBIDDEN, "this route has no access rule")
}

fn refuse(problem: Problem, head: &Parts) -> Response {
    // For a Basic challenge, a browser would open its own login dialog over the calling page.
    // It sends `Sec-Fetch-Mode` only over HTTPS and to localhost.
    let is_from_script = head.headers.contains_key("x-requested-with")
        || head.headers.get("sec-fetch-mode").is_some_and(|mode| mode != "navigate");
    let challenge =
        if is_from_script { "Bearer realm=\"rookery\"" } else { "Basic realm=\"rookery\", charset=\"UTF-8\"" };
    let challenge = (problem.status == StatusCode::UNAUTHORIZED).then_some([(header::WWW_AUTHENTICATE, challenge)]);
    (challenge, problem).into_response()
}

/// The ACLs that a route's rule names, as a sentence for `/openapi.json`.
pub fn describe(method: &str, route: &str) -> Option<String> {
    let (Rule::AsCaller(needs @ [_, ..]) | Rule::AsNode(needs)) = table::rule(method, route)? else { return None };
    let needs = needs.iter().map(|need| match need {
        Need::Cluster(operation) => format!("{operation:?} on the cluster"),
        Need::Topic(operation) => format!("{operation:?} on the topic"),
        Need::TopicOrCluster(operation) => format!("{operation:?} on the topic or the cluster"),
        Need::Group(operation) => format!("{operation:?} on the group"),
        Need::Transaction(operation) => format!("{operation:?} on the transactional id"),
        Need::Subject(operation) => format!("{operation:?} on the topic of the subject"),
    });
    Some(format!("Needs {}.", needs.collect::<Vec<_>>().join(" and ")))
}
