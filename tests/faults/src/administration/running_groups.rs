//! Pauses, resumes and rewinds the groups of the long-lived consumers, through the HTTP API.
//!
//! These operations cause a rebalance, which could repair a stalled consumer. So they are limited
//! to one group between two progress checks.

use super::{Consumer, Deck, Event, KEPT_PARTITION, Mode, PREFIX, PURGED, REWIND_OFFSET, ThreadContext};
use crate::history::Clock;
use crate::{http, nodes};
use anyhow::{Context, Result, ensure};
use rand::RngExt;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(3);
/// How long a failed request is assumed to be able to take effect. That outlasts every fault.
const DOUBT: Duration = Duration::from_secs(120);
/// The time between two operations. A member needs up to two heartbeats to follow one.
const INTERVAL_MS: std::ops::Range<u64> = 500..8000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Pause,
    Resume,
    Rewind,
}

enum Response {
    Done(Value),
    /// The request has changed nothing.
    Refused,
    Unknown,
}

impl Response {
    fn done(self) -> Option<Value> {
        if let Self::Done(body) = self { Some(body) } else { None }
    }
}

struct Group {
    consumer: Consumer,
    /// Whether a pause was requested after the last confirmed resumption.
    needs_resuming: bool,
    /// The operation of a pause whose member was not yet seen to release its partitions.
    pausing: Option<Value>,
    /// When a pause or a resumption last had an unknown outcome.
    failed: Option<Instant>,
}

impl Group {
    fn is_in_doubt(&self) -> bool {
        self.failed.is_some_and(|failed| failed.elapsed() < DOUBT)
    }
}

pub(super) struct Operator {
    tools: ThreadContext,
    deck: Deck<Action>,
    groups: Vec<Group>,
    /// The index of the group that gets the operations until the next progress check.
    chosen: Option<usize>,
    next_action: Instant,
}

impl Operator {
    pub fn new(tools: ThreadContext, consumers: &[Consumer]) -> Self {
        let group = |&consumer| Group { consumer, needs_resuming: false, pausing: None, failed: None };
        Self {
            tools,
            deck: Deck::new(&[Action::Pause, Action::Pause, Action::Rewind]),
            groups: consumers.iter().map(group).collect(),
            chosen: None,
            next_action: Instant::now(),
        }
    }

    /// Performs the next operation when it is due. In the other modes, it lets every group run.
    pub fn step(&mut self) -> Result<()> {
        if !self.tools.control.is(Mode::Administering) {
            self.chosen = None;
            return (0..self.groups.len()).try_for_each(|index| self.let_run(index));
        }
        let index = *self.chosen.get_or_insert_with(|| self.tools.random.random_range(0..self.groups.len()));
        self.observe_pause(index)?;
        if Instant::now() < self.next_action || self.groups[index].pausing.is_some() {
            return Ok(());
        }
        let dealt = self.deck.deal(&mut self.tools.random);
        let is_paused = self.groups[index].needs_resuming;
        let action = if dealt == Action::Pause && is_paused { Action::Resume } else { dealt };
        if self.perform(action, index)? {
            self.next_action = Instant::now() + Duration::from_millis(self.tools.random.random_range(INTERVAL_MS));
        } else {
            self.deck.retry(dealt, &mut self.tools.random);
        }
        Ok(())
    }

    /// Resumes the group if it may be paused, which includes a pause that arrived late.
    fn let_run(&mut self, index: usize) -> Result<()> {
        let is_paused = |status: Value| !status["paused_since_ms"].is_null();
        if self.groups[index].needs_resuming
            || (self.groups[index].is_in_doubt() && self.request(index, "control", None)?.done().is_some_and(is_paused))
        {
            self.perform(Action::Resume, index)?;
        }
        Ok(())
    }

    /// Returns whether the cluster has accepted the operation.
    fn perform(&mut self, action: Action, index: usize) -> Result<bool> {
        let consumer = self.groups[index].consumer.to_owned();
        let response = match action {
            Action::Pause => self.request(index, "pause", Some(json!({})))?,
            Action::Resume => {
                self.tools.record(Event::Resumption { consumer })?;
                self.request(index, "resume", Some(json!({})))?
            }
            Action::Rewind => {
                let since = Clock::now();
                let change = json!({ "topic": PURGED, "partition": KEPT_PARTITION, "new_offset": REWIND_OFFSET });
                let body = json!({ "changes": [change], "allow_running": true });
                let is_accepted = self.request(index, "reset", Some(body))?.done().is_some();
                if is_accepted {
                    self.tools.record(Event::Rewind { consumer, since })?;
                }
                return Ok(is_accepted);
            }
        };
        let (group, is_pause) = (&mut self.groups[index], action == Action::Pause);
        match &response {
            Response::Done(status) => {
                group.needs_resuming = is_pause;
                group.pausing = is_pause.then(|| status["operation"].clone());
            }
            Response::Refused => group.pausing = None,
            Response::Unknown => {
                group.needs_resuming |= is_pause;
                group.pausing = None;
                group.failed = Some(Instant::now());
            }
        }
        Ok(response.done().is_some())
    }

    /// Records a pause once the consumer has followed it, unless a late resumption could end it.
    fn observe_pause(&mut self, index: usize) -> Result<()> {
        let Some(operation) = self.groups[index].pausing.clone() else { return Ok(()) };
        let Response::Done(status) = self.request(index, "control", None)? else { return Ok(()) };
        let members = status["members"].as_array().map_or(&[][..], Vec::as_slice);
        let is_released = !members.is_empty() && members.iter().all(|member| member["progress"] == "released");
        if status["operation"] != operation || !is_released {
            return Ok(());
        }
        let group = &mut self.groups[index];
        group.pausing = None;
        if !group.is_in_doubt() {
            let (consumer, first) = (group.consumer.to_owned(), self.tools.control.next_value());
            self.tools.record(Event::Pause { consumer, first })?;
        }
        Ok(())
    }

    /// Posts `body` to a route of the group on a random node, or gets it.
    fn request(&mut self, index: usize, route: &str, body: Option<Value>) -> Result<Response> {
        let node = *self.tools.session.nodes().choose(&mut self.tools.random).context("there are no nodes")?;
        let path = format!("/admin/v1/groups/{PREFIX}{}/{route}", self.groups[index].consumer);
        let response = match body {
            Some(body) => http::post(nodes::admin(node), &path, &body.to_string(), TIMEOUT),
            None => http::get(nodes::admin(node), &path, TIMEOUT),
        };
        let is_refused = matches!(response, Ok((409, _)));
        let parsed = response.and_then(|(status, text)| {
            ensure!((200..300).contains(&status), "node {node}: {status} {text}");
            Ok(if status == 204 { Value::Null } else { serde_json::from_str(&text)? })
        });
        let failure = if is_refused { Response::Refused } else { Response::Unknown };
        Ok(self.tools.tolerate(route, parsed)?.map_or(failure, Response::Done))
    }
}
