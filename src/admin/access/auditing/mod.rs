//! Records HTTP requests in the audit log, as `table` decides.
//!
//! The middleware runs after authorization, once the whole body has arrived.
//!
//! # Invariants
//!
//! 1. No route other than a GET runs without a row in `table`, even if the audit log is off.
//! 2. A change is recorded under its caller, or refused. A dry run is not a change.
//! 3. Of a JSON object, an entry shows only the fields that `table` lists.
//! 4. An entry shows an address only if it is `HOST:PORT`.

mod addresses;
mod table;
#[cfg(test)]
mod tests;

use crate::{Caller, Problem};
use axum::RequestPartsExt;
use axum::body::{Body, to_bytes};
use axum::extract::{RawPathParams, Request};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use rookery_security::audit::{Audit, AuditOutcome, CHANGE_TEXT_BYTES_MAX, Change};
use serde::Deserializer;
use serde::de::{MapAccess, Visitor};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt;
use table::{Fields, Recording};

/// The middleware. Runs the request, and writes the audit entries that its route needs.
pub async fn record(caller: Caller, request: Request, next: Next) -> Result<Response, Problem> {
    let recording = caller.route().split_once(' ').and_then(|(method, route)| table::recording(method, route));
    let recording = recording.ok_or_else(|| Problem::new(StatusCode::FORBIDDEN, "this route has no audit rule"))?;
    let audit = caller.security().ok().map(|security| &security.audit).filter(|audit| audit.is_enabled());
    match (audit, recording) {
        (Some(audit), Recording::Change(fields)) => run_change(audit, &caller, fields, request, next).await,
        // Not recorded as a change, because a full queue must not prevent it.
        (Some(audit), Recording::Logout) => {
            let failure = Some("the client disconnected before the result was known".to_owned());
            let mut entry = LogoutEntry { audit, caller: &caller, failure };
            let response = next.run(request).await;
            entry.failure = (!response.status().is_success()).then(|| response.status().to_string());
            drop(entry);
            Ok(response)
        }
        (None, _) | (_, Recording::NoChange | Recording::ByBroker | Recording::InHandler) => {
            Ok(next.run(request).await)
        }
    }
}

/// Recorded when it is dropped, because a logout outlives its request.
struct LogoutEntry<'a> {
    audit: &'a Audit,
    caller: &'a Caller,
    failure: Option<String>,
}

impl Drop for LogoutEntry<'_> {
    fn drop(&mut self) {
        self.audit.login(self.caller.identity().actor(), "logout", self.failure.as_deref());
    }
}

async fn run_change(
    audit: &Audit,
    caller: &Caller,
    fields: Fields,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let (mut head, body) = request.into_parts();
    let body = to_bytes(body, usize::MAX).await.map_err(unavailable)?;
    let parameters = head.extract::<RawPathParams>().await.map_err(unavailable)?;
    let subject = Subject::of(fields.request, parameters.iter(), &body);
    let request = Request::from_parts(head, Body::from(body));
    let Some(Subject { resource, detail }) = subject else { return Ok(next.run(request).await) };
    let resource = resource.unwrap_or_else(|| request.uri().path().to_owned());
    audit.pace(caller.identity().principal.as_str(), resource.len() + detail.len()).await;
    let change = audit.begin_changes(caller.identity().actor(), caller.route(), [(&*resource, &*detail)]);
    finish(change.map_err(unavailable)?, fields, next.run(request).await).await
}

async fn finish(mut change: Change, fields: Fields, response: Response) -> Result<Response, Problem> {
    let status = response.status();
    if !status.is_success() {
        // After a server error, such as a timeout, the change may have been applied.
        let outcome = if status.is_server_error() { AuditOutcome::Unknown } else { AuditOutcome::Failure };
        change.set_outcome(0, outcome, &status.to_string());
        return Ok(response);
    }
    let (head, body) = response.into_parts();
    let body = to_bytes(body, usize::MAX).await.map_err(unavailable)?;
    let done = select(fields.done, &body);
    change.add_detail(0, &pairs(fields.done, &done));
    match select(fields.refused.as_slice(), &body).into_values().find(|value| value != "[]") {
        None => change.set_outcome(0, AuditOutcome::Success, ""),
        Some(refused) => {
            let did_nothing = done.values().all(|value| value == "0" || value == "[]");
            change.set_outcome(0, if did_nothing { AuditOutcome::Failure } else { AuditOutcome::Partial }, &refused);
        }
    }
    Ok(Response::from_parts(head, Body::from(body)))
}

fn unavailable(error: impl fmt::Display) -> Problem {
    Problem::unavailable(error.to_string())
}

/// What a request changes.
struct Subject {
    resource: Option<String>,
    detail: String,
}

impl Subject {
    /// Extracts the fields in `names` from the path and the body. `None` for a dry run.
    fn of<'a>(names: &[&str], parameters: impl Iterator<Item = (&'a str, &'a str)>, body: &[u8]) -> Option<Self> {
        let rewritten = addresses::without_credentials(names, body);
        let body = rewritten.as_deref().unwrap_or(body);
        let mut values = select(names, body);
        if values.remove("dry_run").is_some_and(|value| value == "true") {
            return None;
        }
        values.extend(parameters.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let resource =
            names.first().and_then(|name| Some(format!("{}:{}", table::resource_type(name)?, values.remove(*name)?)));
        let mut detail = pairs(names, &values);
        // Serde also reads a struct from an array of its fields.
        if !names.is_empty() && body.trim_ascii_start().starts_with(b"[") {
            detail = format!("{detail} body={}", compact(&String::from_utf8_lossy(body))).trim_start().to_owned();
        }
        Some(Self { resource, detail })
    }
}

type Values = BTreeMap<String, String>;

fn pairs(names: &[&str], values: &Values) -> String {
    let pairs = names.iter().filter_map(|name| Some(format!("{name}={}", values.get(*name)?)));
    pairs.collect::<Vec<_>>().join(" ")
}

/// The named fields of a JSON object that are not null. It accepts every object that a route
/// accepts, and builds no tree, which would take many times the body's memory.
fn select(names: &[&str], json: &[u8]) -> Values {
    let json = String::from_utf8_lossy(json);
    serde_json::Deserializer::from_str(&json).deserialize_map(Selection(names)).unwrap_or_default()
}

struct Selection<'a>(&'a [&'a str]);

impl<'de> Visitor<'de> for Selection<'_> {
    type Value = Values;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Values, A::Error> {
        let mut values = Values::new();
        while let Some((name, value)) = map.next_entry::<String, &RawValue>()? {
            if self.0.contains(&name.as_str()) && value.get() != "null" {
                values.insert(name, serde_json::from_str(value.get()).unwrap_or_else(|_| compact(value.get())));
            }
        }
        Ok(values)
    }
}

/// Collapses white space, with which a client could push the content out of an entry.
fn compact(json: &str) -> String {
    json.split_ascii_whitespace().take(CHANGE_TEXT_BYTES_MAX).collect::<Vec<_>>().join(" ")
}
