//! One client of the [schema workload](super). It registers, deletes and reads schemas through the
//! registry's REST API, and records the results in the history.
//!
//! It changes *shared* subjects, in which all clients register, and a subject of its *own*, in
//! which it also deletes. A [`Number`] identifies a schema's text; it is not the registry's id.

use super::{Event, Number, Registered};
use crate::history::{Clock, Journal, Op, Time, WRITER_STEP};
use crate::run::NODES;
use crate::{http, nodes};
use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Shorter than the registry's own limits, so that requests are abandoned while they are in flight.
const TIMEOUT: Duration = Duration::from_secs(4);
/// Half of the reads are of this many newest versions, which a node is most likely to lack.
const NEWEST: usize = 4;
/// All clients move to a new shared subject after this many of their steps.
const SHARED_SUBJECT_STEPS: u32 = 100;

/// The acknowledged registrations, which all clients share.
#[derive(Default)]
pub struct Acknowledged {
    /// The versions, in the order of their first acknowledgement.
    pub versions: Vec<Registered>,
    /// When each node's newest acknowledged registration was sent.
    pub newest: BTreeMap<i32, Time>,
}

#[derive(Default, Clone)]
pub struct Shared(Arc<Mutex<Acknowledged>>);

impl Shared {
    /// Must not be held during a request.
    pub fn lock(&self) -> MutexGuard<'_, Acknowledged> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A client that sends its changes to one node.
pub struct Client {
    journal: Journal,
    node: i32,
    shared: Shared,
    steps: u32,
    /// It abandons its own subject after a failed request. That request may still take effect, and
    /// could delete a later version that reuses the version number.
    abandoned_subjects: usize,
}

/// The state in which a client leaves a new version of its own subject.
#[derive(Clone, Copy)]
enum FinalState {
    Live,
    SoftDeleted,
    PermanentlyDeleted,
}

#[derive(Deserialize)]
struct VersionBody {
    id: i32,
    version: i32,
}

impl Client {
    pub fn new(journal: Journal, node: i32, shared: Shared) -> Self {
        Self { journal, node, shared, steps: 0, abandoned_subjects: 0 }
    }

    /// Makes one change and two reads. The history notes the requests that fail.
    pub fn step(&mut self) -> Result<()> {
        self.steps += 1;
        // Each client has its own range of `WRITER_STEP` numbers, so every step has a new schema.
        let schema = Number::from(self.node) * WRITER_STEP + Number::from(self.steps);
        let changed = match self.steps % 4 {
            0 => self.change_own(schema, FinalState::PermanentlyDeleted),
            2 => self.change_own(schema, if rand::random() { FinalState::SoftDeleted } else { FinalState::Live }),
            _ => self.change_shared(schema),
        };
        let mut results = vec![changed];
        if let Some(version) = self.draw_version() {
            results.push(fetch(random_node(), &version).and_then(|event| self.record(event)));
            results.push(look_up(random_node(), &version).and_then(|event| self.record(event)));
        }
        for error in results.into_iter().filter_map(Result::err) {
            self.journal.write(Op::Trouble { error: format!("{error:#}") })?;
        }
        Ok(())
    }

    fn record(&self, event: Event) -> Result<()> {
        self.journal.write(Op::Schema(event)).map(drop)
    }

    fn draw_version(&self) -> Option<Registered> {
        let acknowledged = self.shared.lock();
        let last = acknowledged.versions.len().checked_sub(1)?;
        let first = if rand::random() { 0 } else { last.saturating_sub(NEWEST - 1) };
        Some(acknowledged.versions[rand::random_range(first..=last)].clone())
    }

    /// Repeats the registration through a random node, after a failure and sometimes without one.
    fn change_shared(&self, schema: Number) -> Result<()> {
        let subject = format!("faults-shared-{}", self.steps / SHARED_SUBJECT_STEPS);
        let first = self.register(self.node, &subject, schema);
        if first.is_err() || self.steps % 4 == 1 {
            self.register(random_node(), &subject, schema)?;
        }
        first.map(drop)
    }

    fn change_own(&mut self, schema: Number, final_state: FinalState) -> Result<()> {
        let subject = format!("faults-own-{}-{}", self.node, self.abandoned_subjects);
        let result = self.register(self.node, &subject, schema).and_then(|registered| match final_state {
            FinalState::Live => Ok(()),
            FinalState::SoftDeleted => self.delete(&registered, false),
            FinalState::PermanentlyDeleted => {
                self.delete(&registered, false).and_then(|()| self.delete(&registered, true))
            }
        });
        self.abandoned_subjects += usize::from(result.is_err());
        result
    }

    fn register(&self, node: i32, subject: &str, schema: Number) -> Result<Registered> {
        let sent_at = Clock::now();
        let registered = post(node, "/versions", subject, schema).and_then(|found| found.context("status 404"));
        let registered = registered.context("register")?;
        self.record(Event::Register { node, registered: registered.clone() })?;
        let mut acknowledged = self.shared.lock();
        let newest = acknowledged.newest.entry(node).or_default();
        *newest = sent_at.max(*newest);
        if !acknowledged.versions.contains(&registered) {
            acknowledged.versions.push(registered.clone());
        }
        Ok(registered)
    }

    fn delete(&self, registered: &Registered, is_permanent: bool) -> Result<()> {
        let Registered { schema, subject, version, .. } = registered;
        let path = format!("/subjects/{subject}/versions/{version}?permanent={is_permanent}");
        let sent_at = Clock::now();
        let result = http::delete(nodes::admin(self.node), &path, TIMEOUT).and_then(body_if_found);
        let result = result.and_then(|found| found.context("status 404"));
        self.record(Event::Delete { schema: *schema, since: sent_at, is_permanent, is_confirmed: result.is_ok() })?;
        result.map(drop).context("delete")
    }
}

/// Requests the schema of a version's id.
pub fn fetch(node: i32, version: &Registered) -> Result<Event> {
    let id = version.id;
    let sent_at = Clock::now();
    let response = http::get(nodes::admin(node), &format!("/schemas/ids/{id}"), TIMEOUT);
    let body = response.and_then(body_if_found).context("fetch")?;
    Ok(Event::Fetch { node, since: sent_at, id, found: body.map(|body| number_in(&body).unwrap_or(-1)) })
}

/// Looks a version's schema up in its subject.
pub fn look_up(node: i32, version: &Registered) -> Result<Event> {
    let sent_at = Clock::now();
    let found = post(node, "", &version.subject, version.schema).context("look up")?;
    Ok(Event::Lookup { node, since: sent_at, schema: version.schema, found })
}

fn random_node() -> i32 {
    rand::random_range(1..=NODES)
}

fn post(node: i32, suffix: &str, subject: &str, schema: Number) -> Result<Option<Registered>> {
    let request = json!({ "schema": avro(schema).to_string() }).to_string();
    let response = http::post(nodes::admin(node), &format!("/subjects/{subject}{suffix}"), &request, TIMEOUT)?;
    let Some(body) = body_if_found(response)? else { return Ok(None) };
    let VersionBody { id, version } = serde_json::from_str(&body)?;
    Ok(Some(Registered { schema, subject: subject.to_owned(), version, id }))
}

fn body_if_found(response: (u16, String)) -> Result<Option<String>> {
    let (status, body) = response;
    ensure!(matches!(status, 200 | 404), "status {status}: {body}");
    Ok((status == 200).then_some(body))
}

/// Each of these schemas is compatible with every other.
fn avro(schema: Number) -> serde_json::Value {
    json!({ "type": "record", "name": "R", "fields": [{ "name": format!("f{schema}"), "type": "int", "default": 0 }] })
}

/// `None` unless the response has exactly one of those schemas.
fn number_in(response: &str) -> Option<Number> {
    let response: serde_json::Value = serde_json::from_str(response).ok()?;
    let served: serde_json::Value = serde_json::from_str(response["schema"].as_str()?).ok()?;
    let schema = served["fields"][0]["name"].as_str()?.strip_prefix('f')?.parse().ok()?;
    (served == avro(schema)).then_some(schema)
}
