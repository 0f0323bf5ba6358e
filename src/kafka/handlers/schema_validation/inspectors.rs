//! The two passes over a batch's records: one collects the schema ids, and one checks each record.

use super::rules::{Mode, SchemaRules};
use rookery_protocol::batch::{RecordInspector, RecordRef};
use rookery_schema::Schema;
use rookery_schema::wire::{Framed, Part, SchemaId};
use rookery_storage::process::CpuDeadline;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

/// The order of the items in every per-part array.
pub(super) const PARTS: [Part; 2] = [Part::Key, Part::Value];
/// The most distinct schema ids among a batch's keys, and likewise among its values.
const IDS_MAX: usize = 256;
/// The check of a batch ends at this many refused records.
const REFUSED_MAX: usize = 100;
const MESSAGE_CHARS_MAX: usize = 2000;

/// Calls `visit` with the position in [`PARTS`] of each validated part that is not null.
#[inline(always)]
fn for_each_part<'a>(rules: SchemaRules, record: &RecordRef<'a>, mut visit: impl FnMut(usize, Option<Framed<'a>>)) {
    if let (Some(_), Some(key)) = (rules.strategies[0], record.key) {
        visit(0, Framed::read(key, record.headers.last_value(Part::Key.header())));
    }
    if let (Some(_), Some(value)) = (rules.strategies[1], record.value) {
        visit(1, Framed::read(value, record.headers.last_value(Part::Value.header())));
    }
}

#[inline(always)]
fn largest_part(record: &RecordRef<'_>) -> usize {
    record.key.map_or(0, <[u8]>::len).max(record.value.map_or(0, <[u8]>::len))
}

/// The first pass, which collects the distinct schema ids.
#[derive(Clone)]
pub(super) struct UsedIds {
    rules: SchemaRules,
    last: [Option<SchemaId>; 2],
    pub ids: [BTreeSet<SchemaId>; 2],
    /// Whether each validated part has one of `ids`.
    pub is_complete: bool,
    /// The size of the largest key or value.
    pub payload_bytes_max: usize,
}

impl UsedIds {
    pub fn new(rules: SchemaRules) -> Self {
        Self { rules, last: [None; 2], ids: Default::default(), is_complete: true, payload_bytes_max: 0 }
    }

    #[inline(never)]
    fn add(&mut self, part: usize, id: SchemaId) {
        self.last[part] = Some(id);
        if self.ids[part].len() < IDS_MAX {
            self.ids[part].insert(id);
        } else {
            self.is_complete &= self.ids[part].contains(&id);
        }
    }
}

impl RecordInspector for UsedIds {
    #[inline(always)]
    fn inspect(&mut self, _: usize, record: &RecordRef<'_>) {
        self.payload_bytes_max = self.payload_bytes_max.max(largest_part(record));
        for_each_part(self.rules, record, |part, framed| match framed {
            Some(framed) if self.last[part] == Some(framed.id) => {}
            Some(framed) => self.add(part, framed.id),
            None => self.is_complete = false,
        });
    }
}

/// What the registry has for one schema id.
#[derive(Clone)]
pub(super) enum Resolution {
    /// The id is valid, and payloads are not checked.
    Valid,
    /// The id is valid. The error says why its schema cannot check a payload.
    Parsed(Result<Arc<Schema>, String>),
    Invalid(String),
}

pub(super) type Resolutions = [BTreeMap<SchemaId, Resolution>; 2];

/// The second pass, which checks payloads and names the invalid records.
#[derive(Clone)]
pub(super) struct RecordCheck {
    pub rules: SchemaRules,
    pub resolutions: Resolutions,
    /// No payload is checked after this deadline.
    pub deadline: CpuDeadline,
    pub findings: Findings,
}

#[derive(Clone, Default)]
pub(super) struct Findings {
    /// The index and message of each refused record, at most once per record.
    pub refused: Vec<(usize, String)>,
    /// The invalid keys and values that the topic accepts.
    pub logged: u64,
    pub first_logged: Option<String>,
    /// The first record that came after the deadline.
    pub timed_out_at: Option<usize>,
}

impl Findings {
    fn add(&mut self, index: usize, part: Part, refuses: bool, problem: &dyn Display) {
        let message = || -> String {
            format!("record {index}, {}: {problem}", part.name()).chars().take(MESSAGE_CHARS_MAX).collect()
        };
        if !refuses {
            self.logged += 1;
            self.first_logged.get_or_insert_with(message);
        } else if self.refused.last().is_none_or(|(last, _)| *last != index) {
            self.refused.push((index, message()));
        }
    }
}

impl RecordInspector for RecordCheck {
    fn inspect(&mut self, index: usize, record: &RecordRef<'_>) {
        let Self { rules, resolutions, deadline, findings } = self;
        if findings.refused.len() == REFUSED_MAX {
            return;
        }
        // Reading the clock costs as much as checking a small record.
        let reads_clock = rules.mode != Mode::Ids && (largest_part(record) > 1024 || index.is_multiple_of(16));
        if reads_clock && findings.timed_out_at.is_none() && deadline.has_passed() {
            findings.timed_out_at = Some(index);
        }
        let timed_out = findings.timed_out_at.is_some();
        let refuses_ids = rules.mode != Mode::Trial;
        let refuses_payloads = rules.mode == Mode::Enforce;
        for_each_part(*rules, record, |part, framed| {
            let mut fail = |refuses: bool, problem: &dyn Display| findings.add(index, PARTS[part], refuses, problem);
            let Some(framed) = framed else {
                return fail(refuses_ids, &"it has no schema id; use a schema registry serializer");
            };
            match resolutions[part].get(&framed.id) {
                Some(Resolution::Valid) => {}
                Some(Resolution::Parsed(_)) if timed_out => {}
                Some(Resolution::Parsed(Ok(schema))) => {
                    let body = framed.body(schema.format());
                    let result = body.and_then(|body| schema.validate(&body.message, body.payload, rules.formats));
                    if let Err(error) = result {
                        fail(refuses_payloads, &format_args!("it does not match schema {}: {error}", framed.id));
                    }
                }
                Some(Resolution::Parsed(Err(why))) => fail(refuses_payloads, why),
                Some(Resolution::Invalid(why)) => fail(refuses_ids, why),
                None => fail(refuses_ids, &format_args!("the batch has over {IDS_MAX} schema ids; send smaller ones")),
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::super::rules::Strategy;
    use super::*;
    use rookery_protocol::batch::RecordBatchBuilder;
    use rookery_protocol::compression::DecompressionLimits;
    use std::time::Duration;

    #[test]
    fn after_the_deadline_only_ids_are_checked() {
        let mut batch = RecordBatchBuilder::new();
        batch.push(0, None, Some(&[0, 0, 0, 0, 1]), &[]);
        batch.push(0, None, Some(b"text"), &[]);
        let values = BTreeMap::from([(SchemaId::Number(1), Resolution::Parsed(Err(String::new())))]);
        let mut check = RecordCheck {
            rules: SchemaRules {
                strategies: [None, Some(Strategy::Topic)],
                mode: Mode::LogPayloads,
                formats: rookery_schema::StringFormats::Unchecked,
            },
            resolutions: [BTreeMap::new(), values],
            deadline: CpuDeadline::after(Duration::ZERO),
            findings: Findings::default(),
        };
        batch.build().unwrap().inspect_records(DecompressionLimits::of(1 << 20), &mut check).unwrap();
        let Findings { timed_out_at, logged, refused, .. } = check.findings;
        assert_eq!((timed_out_at, logged, refused.len()), (Some(0), 0, 1));
    }
}
