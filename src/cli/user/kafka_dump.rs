//! Finds the SCRAM users in the output of `kafka-dump-log --cluster-metadata-decoder`.
//!
//! The result is the newest snapshot with the log records after it. A missing record could be the
//! deletion of a user, so a dump with a gap or a damaged part is refused. No error quotes a line.

use anyhow::{Context, Result, anyhow, bail, ensure};
use rookery_api::{SaltedKeys, UserCredentials};
use rookery_raft::record::ScramMechanism;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::ops::Range;

const EXPECTED: &str = "expected the output of `kafka-dump-log --cluster-metadata-decoder --files ...`, without \
                        --skip-record-metadata";

#[derive(Default)]
pub(super) struct KafkaDump {
    snapshots: Vec<Snapshot>,
    /// The records of the log that concern users, by offset.
    log: BTreeMap<u64, Record>,
    /// The offsets of all records of the log.
    covered: Vec<Range<u64>>,
}

#[derive(Default)]
struct Snapshot {
    end_offset: u64,
    records: Vec<Record>,
    has_footer: bool,
}

#[derive(PartialEq)]
enum Record {
    /// Sets a SCRAM credential, or removes it if `keys` is `None`.
    Credential {
        user: String,
        mechanism: ScramMechanism,
        keys: Option<SaltedKeys>,
    },
    /// `Begin`, `End` and `Abort` delimit a metadata transaction (KIP-868).
    Begin,
    End,
    Abort,
}

/// The kind of dumped file that the current line belongs to.
#[derive(Clone, Copy, Default, PartialEq)]
enum Section {
    #[default]
    None,
    Snapshot,
    Log,
}

#[derive(Default)]
struct Position {
    section: Section,
    /// The last offset of the current batch, until its record has been read.
    awaited: Option<u64>,
}

impl KafkaDump {
    /// Adds the output of one or more runs of `kafka-dump-log`.
    pub fn add(&mut self, text: &str) -> Result<()> {
        let mut position = Position::default();
        for (index, line) in text.lines().enumerate() {
            self.add_line(line.trim(), &mut position).with_context(|| format!("line {}", index + 1))?;
        }
        ensure!(position.section != Section::None, EXPECTED);
        ensure!(position.awaited.is_none(), "it ends inside a batch; {EXPECTED}");
        Ok(())
    }

    /// Skips the lines that the tool's logger prints.
    fn add_line(&mut self, line: &str, position: &mut Position) -> Result<()> {
        if let Some(record) = line.strip_prefix('|') {
            return self.add_record(record, position);
        }
        ensure!(
            !(line.starts_with("Found ") && line.contains(" invalid bytes at the end of ")),
            "the file is damaged, or was being written: dump it again, or dump the files of another controller"
        );
        let snapshot_end = match line {
            "KRaft bootstrap snapshot" => Some(0),
            _ => number_after(line, "Snapshot end offset: "),
        };
        let is_log = line.starts_with("Log starting offset: ") || line.starts_with("Starting offset: ");
        let is_batch = line.starts_with("baseOffset: ");
        ensure!(
            position.awaited.is_none() || !(is_log || is_batch || snapshot_end.is_some()),
            "the previous batch lacks records; {EXPECTED}"
        );
        if let Some(end_offset) = snapshot_end {
            self.snapshots.push(Snapshot { end_offset, ..Snapshot::default() });
            position.section = Section::Snapshot;
        } else if is_log {
            position.section = Section::Log;
        } else if is_batch {
            ensure!(!line.ends_with("isvalid: false"), "the batch is damaged: dump the files of another controller");
            position.awaited = Some(number_after(line, " lastOffset: ").context(EXPECTED)?);
        }
        Ok(())
    }

    fn add_record(&mut self, line: &str, position: &mut Position) -> Result<()> {
        let offset = line.trim_start().starts_with("offset: ").then(|| number_after(line, "offset: "));
        let offset = offset.flatten().filter(|_| position.section != Section::None).context(EXPECTED)?;
        position.awaited.take_if(|last| *last == offset);
        let (head, payload) = line.split_once(" payload: ").map_or((line, None), |(head, json)| (head, Some(json)));
        // Only a control record has a key, and no payload.
        ensure!(payload.is_some() || !head.contains("keySize: -1"), "the record has no payload; {EXPECTED}");
        let record = payload.map(parse).transpose()?.flatten();
        if let Some(snapshot) = self.snapshots.last_mut().filter(|_| position.section == Section::Snapshot) {
            snapshot.has_footer |= head.contains("SnapshotFooter") || head.contains("SNAPSHOT_FOOTER");
            snapshot.records.extend(record);
            return Ok(());
        }
        match self.covered.last_mut() {
            Some(range) if range.end == offset => range.end = offset.saturating_add(1),
            _ => self.covered.push(offset..offset.saturating_add(1)),
        }
        if let Some(record) = record {
            let is_consistent = self.log.get(&offset).is_none_or(|known| *known == record);
            ensure!(is_consistent, "offset {offset} has two different records: dump the files of one controller");
            self.log.insert(offset, record);
        }
        Ok(())
    }

    /// The users by name, and the offset of the first record that the dump lacks.
    pub fn into_users(mut self) -> Result<(Vec<UserCredentials>, u64)> {
        // The first snapshot may be empty, next to a bootstrap snapshot with the same offset.
        let newest = self.snapshots.into_iter().max_by_key(|it| (it.end_offset, it.has_footer, it.records.len()));
        let Snapshot { end_offset: start, records, has_footer } =
            newest.unwrap_or(Snapshot { has_footer: true, ..Snapshot::default() });
        ensure!(has_footer, "the snapshot at offset {start} is incomplete");
        self.covered.sort_by_key(|range| range.start);
        let mut end = start;
        for range in &self.covered {
            ensure!(
                range.start <= end,
                "the dump lacks the offsets {end} to {}: include the newest snapshot and every later log segment",
                range.start - 1
            );
            end = end.max(range.end);
        }
        let mut users = BTreeMap::new();
        for record in committed(records.into_iter().chain(self.log.split_off(&start).into_values())) {
            if let Record::Credential { user, mechanism, keys } = record {
                *users.entry(user).or_insert_with_key(|name| UserCredentials::new(name)).keys_mut(mechanism) = keys;
            }
        }
        users.retain(|_, user| user.scram_sha_256.is_some() || user.scram_sha_512.is_some());
        Ok((users.into_values().collect(), end))
    }
}

/// Leaves out the records of aborted and unfinished transactions.
fn committed(records: impl Iterator<Item = Record>) -> Vec<Record> {
    let mut kept = Vec::new();
    let mut open_at = None;
    for record in records {
        match record {
            Record::Begin => open_at = Some(kept.len()),
            Record::End => open_at = None,
            Record::Abort => kept.truncate(open_at.take().unwrap_or(usize::MAX)),
            Record::Credential { .. } => kept.push(record),
        }
    }
    kept.truncate(open_at.unwrap_or(usize::MAX));
    kept
}

/// `None` for a record that does not concern users.
fn parse(payload: &str) -> Result<Option<Record>> {
    #[derive(Deserialize)]
    struct Payload {
        r#type: String,
        data: Value,
    }
    let Ok(Payload { r#type, data }) = serde_json::from_str(payload) else {
        bail!("the record is cut off or was not decoded; {EXPECTED}, from tools as new as the cluster");
    };
    let invalid = || anyhow!("the SCRAM record lacks a field, or has an unknown mechanism");
    let keys = match r#type.as_str() {
        "BEGIN_TRANSACTION_RECORD" => return Ok(Some(Record::Begin)),
        "END_TRANSACTION_RECORD" => return Ok(Some(Record::End)),
        "ABORT_TRANSACTION_RECORD" => return Ok(Some(Record::Abort)),
        "USER_SCRAM_CREDENTIAL_RECORD" => Some(SaltedKeys::deserialize(&data).map_err(|_| invalid())?),
        "REMOVE_USER_SCRAM_CREDENTIAL_RECORD" => None,
        _ => return Ok(None),
    };
    let user = data["name"].as_str().ok_or_else(invalid)?.to_owned();
    let mechanism = data["mechanism"].as_u64().and_then(|id| ScramMechanism::from_id(u8::try_from(id).ok()?));
    Ok(Some(Record::Credential { user, mechanism: mechanism.ok_or_else(invalid)?, keys }))
}

fn number_after(line: &str, label: &str) -> Option<u64> {
    line.split_once(label)?.1.split([' ', ',']).next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn record(kind: &str, data: &Value) -> String {
        format!("keySize: -1 payload: {}", json!({ "type": kind, "version": 0, "data": data }))
    }

    fn set(user: &str, salt: &str) -> String {
        let data = json!({
            "name": user, "mechanism": 1, "salt": salt, "storedKey": "secret", "serverKey": "secret", "iterations": 1
        });
        record("USER_SCRAM_CREDENTIAL_RECORD", &data)
    }

    fn remove(user: &str) -> String {
        record("REMOVE_USER_SCRAM_CREDENTIAL_RECORD", &json!({ "name": user, "mechanism": 1 }))
    }

    fn batch(first: usize, records: &[String]) -> String {
        let lines = (first..).zip(records).map(|(offset, record)| format!("| offset: {offset} {record}\n"));
        let last = first + records.len() - 1;
        format!("baseOffset: {first} lastOffset: {last} isvalid: true\n{}", lines.collect::<String>())
    }

    fn log(first: usize, records: &[String]) -> String {
        format!("Log starting offset: {first}\n{}", batch(first, records))
    }

    fn snapshot(end: usize, records: &[String]) -> String {
        let footer = batch(records.len(), &["keySize: 4 SnapshotFooter {}".to_owned()]);
        format!("Snapshot end offset: {end}, epoch: 1\n{}{footer}", batch(0, records))
    }

    /// Each user with its salt.
    fn read(text: &str) -> Result<Vec<String>> {
        let mut dump = KafkaDump::default();
        dump.add(text)?;
        let users = dump.into_users()?.0.into_iter();
        Ok(users.map(|user| format!("{}={}", user.name, user.scram_sha_256.unwrap().salt)).collect())
    }

    #[test]
    fn the_newest_snapshot_and_the_later_records_count_in_any_order() {
        let mut parts = [
            snapshot(2, &[set("gone", "1")]),
            snapshot(6, &[set("a", "1"), set("b", "1"), set("c", "2")]),
            log(5, &[set("c", "1"), set("a", "2")]),
            log(7, &[remove("b"), set("d", "1")]),
        ];
        for _ in 0..parts.len() {
            parts.rotate_left(1);
            assert_eq!(read(&parts.concat()).unwrap(), ["a=2", "c=2", "d=1"]);
        }
    }

    #[test]
    fn only_finished_transactions_count() {
        let [begin, end, abort] =
            ["BEGIN", "END", "ABORT"].map(|step| move || record(&format!("{step}_TRANSACTION_RECORD"), &json!({})));
        let records = [begin(), set("a", "1"), end(), begin(), remove("a"), abort(), begin(), set("b", "1")];
        assert_eq!(read(&log(0, &records)).unwrap(), ["a=1"]);
    }

    #[test]
    fn an_incomplete_dump_is_refused_without_quoting_it() {
        let whole = log(0, &[set("a", "1"), remove("a")]);
        for (text, cause) in [
            ("secret".to_owned(), "expected the output"),
            (log(3, &[set("a", "1")]), "offsets 0 to 2"),
            (whole.clone() + &log(4, &[set("b", "1")]), "offsets 2 to 3"),
            (whole.clone() + &log(0, &[set("a", "2")]), "two different records"),
            (whole[..whole.len() - 5].to_owned(), "cut off"),
            (whole[..whole.rfind('|').unwrap()].to_owned(), "ends inside a batch"),
            (whole.clone() + "\nFound 12 invalid bytes at the end of 00000000000000000000.log\n", "damaged"),
            (whole.replace("isvalid: true", "isvalid: false"), "damaged"),
            (whole.replace("offset: 1 keySize: -1 ", ""), "--skip-record-metadata"),
            (whole.replace("\"iterations\":1", "\"iterations\":\"secret\""), "lacks a field"),
            (snapshot(6, &[set("a", "1")]).replace("SnapshotFooter", "Other"), "incomplete"),
        ] {
            let error = format!("{:#}", read(&text).unwrap_err());
            assert!(error.contains(cause) && !error.contains("secret"), "{cause}: {error}");
        }
    }
}
