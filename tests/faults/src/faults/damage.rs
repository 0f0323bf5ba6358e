//! Damages the files on one node's disk: the node loses power, its files are edited, and it
//! restarts. Evidence that the fault took effect: the edit, and the node's own message where it
//! must report the damage.
//!
//! | damage | what the node does |
//! |---|---|
//! | garbage after the end of its journal and of its metadata log, as a torn write leaves it | starts, nothing is missing |
//! | the newest segment of the journal is truncated | reports that synced data is missing, fetches what it lost from others |
//! | a bit in it is flipped | corrects the bit and reports it; nothing is missing |
//! | bits flipped in a table, a sealed segment and all sorted files | never serves them; an operator replaces the node |
//! | the newest write-ahead log of the metadata log is truncated | sets that log aside, and rebuilds it from the other voters |
//!
//! The journal holds the record batches of all partitions, and RocksDB tables index it. The file
//! `sync.mark` names a synced commit of the journal, so that a node can detect lost data.

use super::{Active, Kind, Need, Target, World, journal, power, wiped};
use crate::cluster::Cluster;
use crate::history::{Journal, Op};
use crate::reader;
use crate::run::{PARTITIONS, TOPIC};
use anyhow::{Context, Result, bail};
use rand::RngExt;
use rand::rngs::StdRng;
use rustix::process::Signal;
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The group of all faults that may lose a disk's data permanently.
pub const GROUP: &str = "damage";
/// How long a node may take to log the damage.
const LOGS_WITHIN: Duration = Duration::from_secs(60);
/// How long to wait for a damaged node to lead partitions again, so that reads reach it.
const LEADS_WITHIN: Duration = Duration::from_secs(20);

/// The wait for a synced commit in the newest segment.
const SYNC_MARK_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The size of a RocksDB table block in bytes.
const BLOCK: u64 = 4096;

/// How the node is expected to react to the damage.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reaction {
    /// Nothing is missing.
    Starts,
    /// It logs this text, and repairs itself.
    Logs(&'static str),
    /// It logs this text, and rebuilds its metadata log once the other voters have a majority.
    Rebuilds(&'static str),
    /// It may detect the damage at any time. The harness reads from the node, and then replaces it.
    NeedsReplacement,
}

struct Damaged {
    node: i32,
    off: power::PowerLoss,
    edit: String,
    then: Reaction,
    log_line: Option<String>,
}

type Edit = fn(&Path, &mut StdRng) -> Result<String>;

/// Torn writes, truncated files and flipped bits.
pub fn kinds() -> Vec<Kind> {
    let of = |name, about, then, edit: Edit| Kind {
        name,
        group: GROUP,
        about,
        need: Need::Disks,
        inject: Box::new(move |world: &mut World, tag: &str| {
            let node = world.target(Target::Leader)?;
            if then == Reaction::NeedsReplacement {
                flush_to_tables(world, node)?;
            }
            let power_loss = power::PreparedPowerLoss::new(world, vec![node])?;
            if matches!(then, Reaction::Logs(_)) {
                pause_with_marked_segment(world, node)?;
            }
            let off = power_loss.off(world)?;
            let edit = match edit(&world.disks.of(node)?.data(), &mut world.random) {
                Ok(edit) => edit,
                Err(error) => {
                    Box::new(off).heal(world)?;
                    return Err(error);
                }
            };
            world.nodes.mark(node, &edit);
            let before = world.nodes.log_length(node)?;
            world.nodes.start(&world.lab, node)?;
            let mut damaged = Damaged { node, off, edit, then, log_line: None };
            match then {
                Reaction::Starts => {}
                Reaction::Logs(what) | Reaction::Rebuilds(what) => {
                    damaged.log_line = await_log_line(world, node, before, what)?
                }
                Reaction::NeedsReplacement => damaged.log_line = read_from(world, node, tag, before)?,
            }
            Ok(Box::new(damaged) as Box<dyn Active>)
        }),
    };
    vec![
        of(
            "torn-write",
            "power loss, and half a write behind the end of the journal and of the metadata log",
            Reaction::Starts,
            |data, random| {
                let (one, other) = (newest_journal(&data.join("log"))?, newest_wal(&data.join("quorum/log"))?);
                Ok(format!("{}; {}", tear(&one, random)?, tear(&other, random)?))
            },
        ),
        of(
            "cut-log",
            "power loss, and the newest segment of the journal has lost at least its second half",
            Reaction::Logs("synced data is missing"),
            |data, _| cut(&newest_journal(&data.join("log"))?, marked_position(data)?),
        ),
        of(
            "flip-log",
            "power loss, and a bit flipped in the newest segment of the journal",
            Reaction::Logs("corrected a flipped bit"),
            |data, random| flip(&newest_journal(&data.join("log"))?, random),
        ),
        of(
            "flip-table",
            "power loss, and a bit flipped in each block of a table, a sealed segment and all sorted files; \
             repaired by an operator: directory moved away",
            Reaction::NeedsReplacement,
            |data, random| {
                let mut sealed = files(&data.join("log"), &["journal"])?;
                sealed.pop();
                // The sorter may have emptied any segment, so its files are all damaged.
                let moved = files(&data.join("log"), &["moved"])?.into_iter().map(|(path, _)| path);
                let segment = sealed.into_iter().max_by_key(|(_, length)| *length).map(|(path, _)| path);
                let hit = [largest_table(&data.join("log"))?].into_iter().chain(segment).chain(moved);
                Ok(hit.map(|file| flip_blocks(&file, random)).collect::<Result<Vec<_>>>()?.join("; "))
            },
        ),
        of(
            "cut-metadata",
            "power loss, and the newest write-ahead log of the metadata log has lost its second half",
            Reaction::Rebuilds("rebuilds its metadata log"),
            |data, _| cut(&newest_wal(&data.join("quorum/log"))?, u64::MAX),
        ),
    ]
}

/// The files with one of these extensions, oldest first.
pub fn paths(database: &Path, extensions: &[&str]) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(database).with_context(|| database.display().to_string())? {
        let path = entry?.path();
        if path.extension().is_some_and(|e| extensions.iter().any(|x| e == *x)) {
            found.push(path);
        }
    }
    // Their names are numbers of one width.
    found.sort();
    Ok(found)
}

/// The non-empty files with one of these extensions, with their lengths.
fn files(database: &Path, extensions: &[&str]) -> Result<Vec<(PathBuf, u64)>> {
    let mut found = Vec::new();
    for path in paths(database, extensions)? {
        let length = fs::metadata(&path)?.len();
        found.extend((length > 0).then_some((path, length)));
    }
    Ok(found)
}

fn newest_wal(database: &Path) -> Result<PathBuf> {
    let found = files(database, &["log"])?.pop();
    Ok(found.with_context(|| format!("{} has nothing in its write-ahead log", database.display()))?.0)
}

fn newest_journal(database: &Path) -> Result<PathBuf> {
    let found = files(database, &["journal"])?.pop();
    Ok(found.with_context(|| format!("{} has nothing in its journal", database.display()))?.0)
}

/// A position inside the commit that `sync.mark` names, if that is in the newest segment.
fn marked_position(data: &Path) -> Result<u64> {
    let marked = journal::marked_commit(data)?;
    let newest = paths(&data.join("log"), &["journal"])?.pop().context("the journal has no segment")?;
    let commit = journal::commits(&File::open(newest)?, 0).into_iter().find(|commit| commit.number == marked);
    Ok(commit.context("the newest segment lacks the commit in sync.mark")?.changes.start)
}

/// Pauses the node at a time when it can detect damage to its newest segment. One that has just
/// begun may be empty, hold only recycled records, or be ahead of `sync.mark`.
fn pause_with_marked_segment(world: &mut World, node: i32) -> Result<()> {
    let data = world.nodes.data_of(node);
    let end = Instant::now() + SYNC_MARK_TIMEOUT;
    while Instant::now() < end {
        let is_marked = marked_position(&data).is_ok();
        // Lets the node sync a mark that it has just written.
        world.stop.sleep(POLL_INTERVAL)?;
        if is_marked {
            world.nodes.signal(node, Signal::STOP)?;
            world.stop.sleep(POLL_INTERVAL)?;
            if marked_position(&data).is_ok() {
                return Ok(());
            }
            world.nodes.signal(node, Signal::CONT)?;
        }
    }
    bail!("node {node} marked no commit of its newest segment within {} s", SYNC_MARK_TIMEOUT.as_secs())
}

fn largest_table(database: &Path) -> Result<PathBuf> {
    let found = files(database, &["sst"])?.into_iter().max_by_key(|(_, length)| *length);
    Ok(found.with_context(|| format!("{} has no table yet", database.display()))?.0)
}

/// Restarts the node cleanly, so that it writes its index into tables and seals its segment.
fn flush_to_tables(world: &mut World, node: i32) -> Result<()> {
    world.nodes.mark(node, "SIGTERM");
    world.nodes.signal(node, Signal::TERM)?;
    world.nodes.wait(node)?;
    world.nodes.start(&world.lab, node)?;
    // Under a second, concurrent fault there may be no majority.
    world.nodes.wait_ready(node, LEADS_WITHIN, &world.stop)?;
    Ok(())
}

/// A file's path relative to the node's data directory.
pub fn named(file: &Path) -> String {
    let parts: Vec<_> = file.iter().rev().take(2).map(|p| p.to_string_lossy()).collect();
    parts.into_iter().rev().collect::<Vec<_>>().join("/")
}

/// A file's length, without the zeros or the recycled content at the end of a journal segment.
fn written(file: &Path) -> Result<u64> {
    if file.extension().is_some_and(|end| end == "journal") {
        return Ok(journal::commits(&File::open(file)?, 0).last().map_or(0, |commit| commit.changes.end));
    }
    Ok(fs::metadata(file)?.len())
}

fn tear(file: &Path, random: &mut StdRng) -> Result<String> {
    let garbage: Vec<u8> = (0..random.random_range(1..5000)).map(|_| random.random()).collect();
    let length = written(file)?;
    OpenOptions::new().write(true).open(file)?.write_all_at(&garbage, length)?;
    Ok(format!("{} bytes behind the {length} of {}", garbage.len(), named(file)))
}

fn cut(file: &Path, kept_max: u64) -> Result<String> {
    let length = written(file)?;
    let kept = kept_max.min(length / 2);
    OpenOptions::new().write(true).open(file)?.set_len(kept)?;
    Ok(format!("{} cut from {length} bytes to {kept}", named(file)))
}

/// Flips a bit in the second to last record of a journal segment: a checkpoint hardly ever covers
/// it, and the power loss has not torn it.
fn flip(file: &Path, random: &mut StdRng) -> Result<String> {
    let commits = journal::commits(&File::open(file)?, 0);
    let commit = commits.iter().rev().take(2).next_back().context("the segment has no record")?;
    let at = random.random_range(commit.begin..commit.changes.end);
    let bit = random.random_range(0..8);
    flip_bit(&OpenOptions::new().read(true).write(true).open(file)?, at, bit)?;
    Ok(format!("bit {bit} of byte {at} in {} flipped", named(file)))
}

/// Flips one bit in each block, except in the file's head and index.
fn flip_blocks(file: &Path, random: &mut StdRng) -> Result<String> {
    let length = fs::metadata(file)?.len();
    let open = OpenOptions::new().read(true).write(true).open(file)?;
    let (mut at, mut flipped) = (length / 8 + random.random_range(0..(length / 2).clamp(1, BLOCK)), 0);
    while at < length / 4 * 3 {
        flip_bit(&open, at, random.random_range(0..8))?;
        (at, flipped) = (at + BLOCK, flipped + 1);
    }
    Ok(format!("{flipped} bits of the {length} bytes of {} flipped", named(file)))
}

fn flip_bit(file: &File, at: u64, bit: u8) -> Result<()> {
    let mut byte = [0];
    file.read_exact_at(&mut byte, at)?;
    file.write_all_at(&[byte[0] ^ (1 << bit)], at)?;
    Ok(())
}

/// Waits for a log line that contains `what`, after position `before`. `None` after a timeout.
fn await_log_line(world: &mut World, node: i32, before: u64, what: &str) -> Result<Option<String>> {
    let end = Instant::now() + LOGS_WITHIN;
    loop {
        let log_line = world.nodes.log_since(node, before)?;
        if let Some(line) = log_line.lines().find(|line| line.contains(what)) {
            return Ok(Some(line.to_owned()));
        }
        if Instant::now() > end {
            return Ok(None);
        }
        world.stop.sleep(POLL_INTERVAL)?;
    }
}

/// Reads every partition that the node leads from that node. The records it serves go into the
/// history for the checkers. A refusal shows that it has detected the damage.
fn read_from(world: &mut World, node: i32, tag: &str, before: u64) -> Result<Option<String>> {
    let end = Instant::now() + LEADS_WITHIN;
    let journal = Journal::create(&world.scratch, &format!("reader-{tag}"))?;
    let mut read: Vec<i32> = Vec::new();
    let mut refused = None;
    while Instant::now() < end && i32::try_from(read.len())? < PARTITIONS / 3 && refused.is_none() {
        world.stop.sleep(Duration::from_millis(200))?;
        let Ok((_, described)) = reader::describe(&[node], TOPIC) else { continue };
        for p in described.partitions.iter().filter(|p| p.leader_id == node).map(|p| p.partition_index) {
            if read.contains(&p) {
                continue;
            }
            match reader::read_partition(&[node], TOPIC, p) {
                Ok(whole) if whole.leader == node => {
                    read.push(p);
                    journal.write(Op::Poll { p, rows: whole.rows })?;
                }
                Ok(_) => {}
                // Other errors may come from leader changes, so only storage errors count.
                Err(error) if format!("{error:#}").contains("STORAGE") => refused = Some(format!("{error:#}")),
                Err(_) => {}
            }
        }
    }
    // A node that finds the damage by itself may never lead.
    let log = world.nodes.log_since(node, before)?;
    let logged = log.lines().find(|line| line.contains("damaged") || line.to_lowercase().contains("corrupt"));
    Ok(match refused.as_deref().or(logged) {
        Some(noticed) => Some(format!("noticed: {noticed}")),
        None => (!read.is_empty()).then(|| format!("{} partitions read from it", read.len())),
    })
}

impl Active for Damaged {
    fn detail(&self) -> String {
        format!("{}: {}", self.off.detail(), self.edit)
    }

    fn needs_the_others(&self) -> bool {
        matches!(self.then, Reaction::Rebuilds(_) | Reaction::NeedsReplacement)
    }

    fn effect(&mut self, _: &mut World) -> Result<Option<String>> {
        let Some(seen) = self.off.evidence() else { return Ok(None) };
        Ok(match (self.then, &self.log_line) {
            (Reaction::Starts, _) => Some(format!("{seen}; {}", self.edit)),
            (_, Some(log_line)) => Some(format!("{seen}; {}; {log_line}", self.edit)),
            (_, None) => None,
        })
    }

    fn heal(self: Box<Self>, world: &mut World) -> Result<()> {
        match self.then {
            Reaction::Starts | Reaction::Logs(_) => {
                world.held.remove(&self.node);
                Ok(())
            }
            Reaction::NeedsReplacement => {
                wiped::stop(world, self.node)?;
                wiped::replace(world, self.node)
            }
            Reaction::Rebuilds(_) => {
                // It exits if a second fault silences the other voters for long.
                if world.nodes.ended(self.node)?.is_some() {
                    world.nodes.start(&world.lab, self.node)?;
                }
                wiped::await_vote(world, self.node)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;

    #[test]
    fn each_edit_damages_only_the_intended_bytes() {
        let temp = tempfile::tempdir().unwrap();
        let random = &mut StdRng::seed_from_u64(1);
        fs::write(temp.path().join("000007.log"), [0; 100]).unwrap();
        fs::write(temp.path().join("000009.log"), []).unwrap();
        fs::write(temp.path().join("000008.sst"), [0; 300]).unwrap();
        let wal = newest_wal(temp.path()).unwrap();
        assert!(wal.ends_with("000007.log"), "an empty one holds nothing to damage");
        let bits = |file: &Path| fs::read(file).unwrap().iter().map(|b| b.count_ones()).sum::<u32>();
        tear(&wal, random).unwrap();
        let torn = fs::read(&wal).unwrap();
        assert!(torn.len() > 100 && torn[..100] == [0; 100]);
        fs::write(&wal, [0; 100]).unwrap();
        assert!(cut(&wal, u64::MAX).unwrap().contains("from 100 bytes to 50"));
        assert_eq!(fs::read(&wal).unwrap(), [0; 50]);
        let journal = temp.path().join("0000000002.journal");
        // Two commits of 100 bytes, and two of the file's earlier use.
        let mut content = vec![0; 4 * 4096];
        for (sector, number) in content.chunks_mut(4096).zip([8, 9, 3, 4]) {
            sector[15] = number;
            sector[31] = 60;
        }
        fs::write(&journal, &content).unwrap();
        let before = bits(&journal);
        flip(&journal, random).unwrap();
        assert_eq!(bits(&journal).abs_diff(before), 1);
        assert!(fs::read(&journal).unwrap().ends_with(&content[100..]));
        fs::write(&journal, &content).unwrap();
        assert!(cut(&journal, u64::MAX).unwrap().contains("from 4196 bytes to 2098"));
        let table = largest_table(temp.path()).unwrap();
        assert!(table.ends_with("000008.sst"));
        fs::write(&table, vec![0; 100_000]).unwrap();
        flip_blocks(&table, random).unwrap();
        assert!((14..=16).contains(&bits(&table)) && fs::read(&table).unwrap().len() == 100_000);
    }
}
