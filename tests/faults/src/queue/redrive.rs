//! Redrives the dead letters of [`COMMITTED`] over HTTP: the group delivers their records again.

use super::http::GroupApi;
use super::{COMMITTED, Event, PARTITIONS, Redrive, dead_letter_topic};
use crate::history::{Clock, Offset, Op};
use crate::reader::Leader;
use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::json;

/// The most dead letters of one partition in a request. A request for a growing backlog would never
/// be confirmed as complete, least of all if its records are in the bucket.
const LETTERS_MAX: Offset = 20;

#[derive(Deserialize)]
struct Response {
    done: bool,
    /// The end offsets of the redrive, by partition and separated by commas.
    until: String,
    blocked: Option<serde_json::Value>,
}

pub(super) struct Redriver {
    api: GroupApi,
    /// For each partition of the dead-letter topic, the end of the last confirmed redrive.
    cursors: Vec<Offset>,
}

impl Redriver {
    pub fn new(api: GroupApi) -> Self {
        Self { api, cursors: vec![0; PARTITIONS as usize] }
    }

    /// Sends one request for the next dead letters.
    pub fn step(&mut self) -> Result<()> {
        let topic = dead_letter_topic(COMMITTED);
        // A partition without a leader waits for a later step.
        let end = |(p, cursor): (i32, Offset)| {
            let offsets = Leader::connect(&self.api.nodes, &topic, p).and_then(|mut leader| leader.offsets());
            offsets.map_or(cursor, |offsets| offsets.end.min(cursor + LETTERS_MAX))
        };
        let mut ends: Vec<Offset> = (0..).zip(self.cursors.iter().copied()).map(end).collect();
        if ends == self.cursors {
            return Ok(());
        }
        let until = ends.iter().map(Offset::to_string).collect::<Vec<_>>().join(",");
        let since = Clock::now();
        let mut confirmed = None;
        match self.api.post("redrive", &json!({ "until": until }))? {
            Some(Response { blocked: Some(problem), .. }) => {
                self.api.journal.write(Op::Trouble { error: format!("redrive is blocked: {problem}") })?;
            }
            Some(Response { done: true, until, .. }) => {
                confirmed = Some(Clock::now());
                ends = until.split(',').map(str::parse).collect::<Result<_, _>>().context("a redrive's `until`")?;
            }
            _ => {}
        }
        let offsets: Vec<_> = self.cursors.iter().zip(ends).map(|(cursor, end)| *cursor..end.max(*cursor)).collect();
        if confirmed.is_some() {
            self.cursors = offsets.iter().map(|offsets| offsets.end).collect();
        }
        self.api.journal.write(Op::Queue(Event::Redrive(Redrive { since, confirmed, offsets }))).map(drop)
    }
}
