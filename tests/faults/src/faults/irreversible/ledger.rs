//! Tracks where the acknowledged records of a fault's own single-partition topic end up.

use crate::cluster::Cluster;
use crate::faults::{World, damage, retry_on_nodes};
use crate::history::{Clock, Journal, Offset, Op, Value};
use crate::nodes::{admin_url, operate, output_of};
use crate::reader::{self, Isolation, Leader, RECORD_BYTES_MAX};
use crate::run::{WAIT_TIMEOUT, create_topic};
use crate::wire::{ProduceResult, explain};
use anyhow::{Context, Result, bail, ensure};
use rookery_protocol::batch::{RecordBatchBuilder, RecordBatches};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::metadata::MetadataResponsePartition;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, UNIX_EPOCH};

/// Where the records of a topic were found.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Account {
    pub topic: String,
    /// The acknowledged records, except those that an operator has deleted or rolled back.
    pub acknowledged: Vec<(Offset, Value)>,
    pub readable: BTreeSet<(Offset, Value)>,
    /// The records in the saved tails of all nodes: files with what a node cut from its logs.
    pub saved: BTreeSet<(Offset, Value)>,
    /// The offsets that the injected damage may have hit.
    pub damaged: Range<Offset>,
    /// The offsets at which a fetch returned [`Ledger::damage_error`].
    pub reported: BTreeSet<Offset>,
    /// The error that ended the reads.
    pub error: Option<String>,
}

impl Account {
    /// Describes the records that are unaccounted for, if there are any.
    pub fn loss(&self) -> Option<String> {
        let mut lost = self.acknowledged.clone();
        lost.retain(|record| !self.readable.contains(record) && !self.saved.contains(record));
        lost.retain(|(offset, _)| !(self.damaged.contains(offset) && self.reported.contains(offset)));
        let (first, _) = lost.first()?;
        let error = self.error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
        Some(format!(
            "{} lacks {} of {} records, from offset {first}{error}",
            self.topic,
            lost.len(),
            self.acknowledged.len()
        ))
    }

    fn read_log(&mut self, nodes: &[i32], damage_error: ErrorCode) -> Result<()> {
        let mut leader = Leader::connect(nodes, &self.topic, 0)?;
        let Range { start: mut next, end } = leader.offsets()?;
        while next < end {
            let offset = next;
            let data = leader.fetch_unchecked(offset, Isolation::Uncommitted)?;
            if data.error_code == damage_error.code() {
                self.reported.insert(offset);
                next += 1;
            }
            for batch in RecordBatches::new(data.records.unwrap_or_default().into_bytes()).map_while(Result::ok) {
                batch.check()?;
                for record in batch.records(RECORD_BYTES_MAX)? {
                    let record = record?;
                    self.readable.insert((record.offset, reader::value(record.value.as_deref().unwrap_or_default())));
                }
                next = batch.next_offset();
            }
            ensure!(next > offset, "no records at offset {offset}: {}", explain(data.error_code));
        }
        Ok(())
    }

    fn read_saved_tails(&mut self, world: &World) -> Result<()> {
        for folder in world.nodes.data().iter().map(|data| data.join("saved-tails")).filter(|folder| folder.exists()) {
            for file in damage::paths(&folder, &["tail"])? {
                // The export of a damaged tail fails, and then its records do not count.
                let lines = output_of(&world.nodes.binary, &["saved-tails", "export", &file.to_string_lossy()]);
                for line in lines.unwrap_or_default().lines() {
                    let record: serde_json::Value = serde_json::from_str(line)?;
                    if record["topic"] == self.topic {
                        let value = reader::value(record["value"].as_str().unwrap_or_default().as_bytes());
                        self.saved.insert((record["offset"].as_i64().context("the record has no offset")?, value));
                    }
                }
            }
        }
        Ok(())
    }
}

/// A fault's own topic, and the records that it has acknowledged.
pub struct Ledger {
    pub topic: String,
    pub acknowledged: Vec<(Offset, Value)>,
    /// What a fetch must return for a record that the fault has damaged.
    pub damage_error: ErrorCode,
    /// For each acknowledged record, its batch's length and CRC. The batch's index entry ends with
    /// these bytes, so a search for them finds it.
    location_ends: Vec<Vec<u8>>,
    journal: Journal,
}

impl Ledger {
    pub fn create(world: &World, tag: &str, replicas: &[i32], configs: &[&str]) -> Result<Self> {
        let topic = format!("ledger-{tag}");
        create_topic(replicas, &topic, &[replicas.to_vec()], WAIT_TIMEOUT, &world.stop)?;
        for config in configs {
            retry_on_nodes(replicas, &world.stop, |_| world.nodes.configure(&topic, config))?;
        }
        let journal = Journal::create(&world.scratch, &topic)?;
        let damage_error = ErrorCode::CorruptMessage;
        Ok(Self { journal, topic, damage_error, acknowledged: Vec::new(), location_ends: Vec::new() })
    }

    /// Writes `count` batches of one record, whose value is a unique number padded to `bytes`.
    pub fn write(&mut self, world: &World, count: usize, bytes: usize) -> Result<()> {
        let mut remaining = count;
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while let Err(error) = self.write_to_leader(world, &mut remaining, bytes) {
            ensure!(Instant::now() < deadline, "cannot write to {}: {error:#}", self.topic);
            world.stop.sleep(Duration::from_millis(100))?;
        }
        Ok(())
    }

    fn write_to_leader(&mut self, world: &World, remaining: &mut usize, bytes: usize) -> Result<()> {
        let mut leader = Leader::connect(&world.free(), &self.topic, 0)?;
        while *remaining > 0 {
            let value = Value::try_from(Clock::now())?;
            let mut padded = value.to_string().into_bytes();
            padded.resize(bytes, b'.');
            let mut batch = RecordBatchBuilder::new();
            batch.push(i64::try_from(UNIX_EPOCH.elapsed()?.as_millis())?, None, Some(&padded), &[]);
            let batch = batch.build()?;
            let location_end = [u32::try_from(batch.size())?, batch.header().crc].map(u32::to_be_bytes).concat();
            match leader.produce(batch)? {
                ProduceResult::Written(offset) => self.acknowledged.push((offset, value)),
                ProduceResult::Refused(error) => bail!("{error}"),
            }
            self.location_ends.push(location_end);
            *remaining -= 1;
        }
        Ok(())
    }

    /// The newest file with this extension that has a record's value, and the value's position.
    pub fn locate(data: &Path, extension: &str, value: Value) -> Result<(PathBuf, u64)> {
        Self::find(data, extension, format!("{value}.").as_bytes())
    }

    /// The table and the position of the index entry for the acknowledged record with this number.
    pub fn locate_in_index(&self, data: &Path, number: usize) -> Result<(PathBuf, u64)> {
        Self::find(data, "sst", &self.location_ends[number])
    }

    fn find(data: &Path, extension: &str, pattern: &[u8]) -> Result<(PathBuf, u64)> {
        for file in damage::paths(&data.join("log"), &[extension])?.into_iter().rev() {
            let content = match std::fs::read(&file) {
                // A running node may have removed it.
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                content => content?,
            };
            if let Some(position) = content.windows(pattern.len()).position(|bytes| bytes == pattern) {
                return Ok((file, u64::try_from(position)?));
            }
        }
        bail!("no .{extension} file in {} has the record", data.display())
    }

    pub fn reassign(&self, world: &World, replicas: &[i32]) -> Result<()> {
        let to = replicas.iter().map(i32::to_string).collect::<Vec<_>>().join(",");
        retry_on_nodes(&world.free(), &world.stop, |via| {
            let arguments =
                ["reassign", "move", &self.topic, "--to", &to, "--no-wait", "--yes", "--http", &admin_url(via)];
            operate(&world.nodes.binary, &arguments)
        })
    }

    /// Waits until `holds` is true of the partition's metadata. `what` names the condition.
    pub fn until(&self, world: &World, what: &str, holds: impl Fn(&MetadataResponsePartition) -> bool) -> Result<()> {
        retry_on_nodes(&world.free(), &world.stop, |via| {
            let (_, topic) = reader::describe(&[via], &self.topic)?;
            ensure!(topic.partitions.first().is_some_and(&holds), "waiting for {what}: {:?}", topic.partitions);
            Ok(())
        })
    }

    /// Records in the history whether `check` succeeds in time.
    pub fn require(&self, world: &World, what: &str, check: impl Fn(i32) -> Result<()>) -> Result<()> {
        crate::faults::operator::require(world, &self.journal, what, check)
    }

    /// Searches until it has found every record or the time is up, and records the result.
    pub fn account(&self, world: &World, damaged: Range<Offset>) -> Result<Account> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let mut account = Account {
                topic: self.topic.clone(),
                acknowledged: self.acknowledged.clone(),
                damaged: damaged.clone(),
                ..Account::default()
            };
            account.error = account.read_log(&world.free(), self.damage_error).err().map(|error| format!("{error:#}"));
            if account.loss().is_some() {
                account.read_saved_tails(world)?;
            }
            if account.loss().is_none() || Instant::now() > deadline {
                self.journal.write(Op::Account(account.clone()))?;
                return Ok(account);
            }
            world.stop.sleep(Duration::from_secs(2))?;
        }
    }

    pub fn delete(self, world: &World) -> Result<()> {
        retry_on_nodes(&world.free(), &world.stop, |via| {
            reader::any(&[via], |wire, deadline| wire.delete_topic(&self.topic, deadline))
        })
    }
}
