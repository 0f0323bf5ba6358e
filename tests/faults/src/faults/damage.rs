//! Damage to what lies on one node's disk: after a power loss of the node its files are edited, then it is started. Seen by: the
//! edit, and the node's own message where it has to say something.
//!
//! | damage | what the node does |
//! |---|---|
//! | garbage behind the end of its journal and of its metadata log, as a torn write leaves it | starts, nothing is missing |
//! | the newest segment of the journal is cut | says that synced data is missing, fetches what it lost from others |
//! | a bit in it is flipped | corrects the bit and says so; nothing is missing |
//! | bits flipped in a table and a sealed segment | serves them to nobody; an operator replaces the node |
//! | the newest write-ahead log of the metadata log is cut | keeps that log aside, and rebuilds it from the other voters |

use super::{Active, Kind, Need, Target, World, power, wiped};
use crate::cluster::Cluster;
use crate::history::{Journal, Op};
use crate::reader;
use crate::run::{PARTITIONS, TOPIC};
use anyhow::{Context, Result};
use rand::RngExt;
use rand::rngs::StdRng;
use rustix::process::Signal;
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The name of all faults together by which a disk may be lost for ever.
pub const GROUP: &str = "damage";
/// In which a node has to say what is wrong with its files.
const SAYS_WITHIN: Duration = Duration::from_secs(60);
/// In which a damaged node should lead something again, so that it can be read from there.
const LEADS_WITHIN: Duration = Duration::from_secs(20);

/// Bytes of a table's block.
const BLOCK: u64 = 4096;

/// What a node does with its damage.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Then {
    /// Nothing is missing.
    Goes,
    /// It says this, and heals by itself.
    Says(&'static str),
    /// It says this, and rebuilds its metadata log once the other voters have a majority.
    Rebuilds(&'static str),
    /// It may find it at any time: an operator replaces it, after it was read from.
    Hides,
}

struct Damaged {
    node: i32,
    off: power::Off,
    edit: String,
    then: Then,
    said: Option<String>,
}

type Edit = fn(&Path, &mut StdRng) -> Result<String>;

/// Torn, cut, flipped.
pub fn kinds() -> Vec<Kind> {
    let of = |name, about, then, edit: Edit| Kind {
        name,
        group: GROUP,
        about,
        need: Need::Disks,
        inject: Box::new(move |world: &mut World, tag: &str| {
            let node = world.target(Target::Leader)?;
            if then == Then::Hides {
                with_a_table(world, node)?;
            }
            let off = power::off(world, vec![node])?;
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
            let mut damaged = Damaged { node, off, edit, then, said: None };
            match then {
                Then::Goes => {}
                Then::Says(what) | Then::Rebuilds(what) => damaged.said = listen(world, node, before, what)?,
                Then::Hides => damaged.said = read_from(world, node, tag)?,
            }
            Ok(Box::new(damaged) as Box<dyn Active>)
        }),
    };
    vec![
        of(
            "torn-write",
            "power loss, and half a write behind the end of the journal and of the metadata log",
            Then::Goes,
            |data, random| {
                let (one, other) = (newest_journal(&data.join("log"))?, newest_wal(&data.join("quorum/log"))?);
                Ok(format!("{}; {}", tear(&one, random)?, tear(&other, random)?))
            },
        ),
        of(
            "cut-log",
            "power loss, and the newest segment of the journal has lost its second half",
            Then::Says("synced data is missing"),
            |data, _| cut(&newest_journal(&data.join("log"))?),
        ),
        of(
            "flip-log",
            "power loss, and a bit flipped in the newest segment of the journal",
            Then::Says("corrected a flipped bit"),
            |data, random| flip(&newest_journal(&data.join("log"))?, random),
        ),
        of(
            "flip-table",
            "power loss, and a bit flipped in each block of a table and of a sealed segment of the partition logs; \
             mended by an operator: directory moved away",
            Then::Hides,
            |data, random| {
                let mut sealed = files(&data.join("log"), &["journal"])?;
                sealed.pop();
                sealed.extend(files(&data.join("log"), &["moved"])?);
                let segment = sealed.into_iter().max_by_key(|(_, length)| *length).map(|(path, _)| path);
                let hit = [largest_table(&data.join("log"))?].into_iter().chain(segment);
                Ok(hit.map(|file| flip_blocks(&file, random)).collect::<Result<Vec<_>>>()?.join("; "))
            },
        ),
        of(
            "cut-metadata",
            "power loss, and the newest write-ahead log of the metadata log has lost its second half",
            Then::Rebuilds("rebuilds its metadata log"),
            |data, _| cut(&newest_wal(&data.join("quorum/log"))?),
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

/// Those that are not empty, with their lengths.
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

fn largest_table(database: &Path) -> Result<PathBuf> {
    let found = files(database, &["sst"])?.into_iter().max_by_key(|(_, length)| *length);
    Ok(found.with_context(|| format!("{} has no table yet", database.display()))?.0)
}

/// A node that is shut down writes its index into tables, and seals its segment.
fn with_a_table(world: &mut World, node: i32) -> Result<()> {
    world.nodes.mark(node, "SIGTERM");
    world.nodes.signal(node, Signal::TERM)?;
    world.nodes.wait(node)?;
    world.nodes.start(&world.lab, node)?;
    // In a mixture there may be no majority.
    world.nodes.wait_ready(node, LEADS_WITHIN, &world.stop)?;
    Ok(())
}

/// Where a file lies below the node's data.
pub fn named(file: &Path) -> String {
    let parts: Vec<_> = file.iter().rev().take(2).map(|p| p.to_string_lossy()).collect();
    parts.into_iter().rev().collect::<Vec<_>>().join("/")
}

/// Its length without the zeros that a journal has ahead. A few stay: a record may end with some.
fn written(file: &Path) -> Result<u64> {
    let content = fs::read(file)?;
    let is_journal = file.extension().is_some_and(|end| end == "journal");
    let zeros = content.iter().rev().take_while(|byte| is_journal && **byte == 0).count();
    Ok((content.len() - zeros.saturating_sub(64)) as u64)
}

fn tear(file: &Path, random: &mut StdRng) -> Result<String> {
    let garbage: Vec<u8> = (0..random.random_range(1..5000)).map(|_| random.random()).collect();
    let length = written(file)?;
    OpenOptions::new().write(true).open(file)?.write_all_at(&garbage, length)?;
    Ok(format!("{} bytes behind the {length} of {}", garbage.len(), named(file)))
}

fn cut(file: &Path) -> Result<String> {
    let length = written(file)?;
    OpenOptions::new().write(true).open(file)?.set_len(length / 2)?;
    Ok(format!("{} cut from {length} bytes to {}", named(file), length / 2))
}

/// In the last record of a journal segment but one: a checkpoint hardly ever covers it, and the
/// power loss has not torn it. `src/storage/journal/record.rs` describes a record's header.
fn flip(file: &Path, random: &mut StdRng) -> Result<String> {
    const HEADER: usize = 40;
    let content = fs::read(file)?;
    let number = |bytes: &[u8]| bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
    // Every header begins with the salt of the first. A recycled segment has older ones behind.
    let headers = (0..).zip(content.windows(HEADER)).filter(|(_, header)| header[..8] == content[..8]);
    let mut records: Vec<(u64, &[u8])> = headers.collect();
    records.sort_by_key(|(_, header)| number(&header[8..16]));
    let &(begin, header) = records.iter().rev().take(2).next_back().context("the segment has no record")?;
    let end = begin + HEADER as u64 + number(&header[24..28]) + number(&header[28..32]);
    let (at, bit, length) = (random.random_range(begin..end), random.random_range(0..8), content.len());
    flip_bit(&OpenOptions::new().read(true).write(true).open(file)?, at, bit)?;
    Ok(format!("bit {bit} of byte {at} of {length} in {} flipped", named(file)))
}

/// One bit of each block, but in the file's head and index.
fn flip_blocks(file: &Path, random: &mut StdRng) -> Result<String> {
    let length = fs::metadata(file)?.len();
    let open = OpenOptions::new().read(true).write(true).open(file)?;
    let (mut at, mut flipped) = (length / 8 + random.random_range(0..BLOCK), 0);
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

/// What the node says of it, once it does.
fn listen(world: &mut World, node: i32, before: u64, what: &str) -> Result<Option<String>> {
    let end = Instant::now() + SAYS_WITHIN;
    loop {
        let said = world.nodes.log_since(node, before)?;
        if let Some(line) = said.lines().find(|line| line.contains(what)) {
            return Ok(Some(line.to_owned()));
        }
        if Instant::now() > end {
            return Ok(None);
        }
        world.stop.sleep(Duration::from_millis(50))?;
    }
}

/// Read every partition that the node leads from it: what it serves is kept with the history, and checkers look at it. What it
/// refuses to serve is what it has noticed.
fn read_from(world: &mut World, node: i32, tag: &str) -> Result<Option<String>> {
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
            match reader::whole(&[node], TOPIC, p) {
                Ok(whole) if whole.leader == node => {
                    read.push(p);
                    journal.write(Op::Poll { p, rows: whole.rows })?;
                }
                Ok(_) => {}
                // Leaders change; only what it says of its files counts.
                Err(error) if format!("{error:#}").contains("STORAGE") => refused = Some(format!("{error:#}")),
                Err(_) => {}
            }
        }
    }
    Ok(Some(match refused {
        Some(refused) => format!("noticed: {refused}"),
        None => format!("{} partitions read from it", read.len()),
    }))
}

impl Active for Damaged {
    fn detail(&self) -> String {
        format!("{}: {}", self.off.detail(), self.edit)
    }

    fn needs_the_others(&self) -> bool {
        matches!(self.then, Then::Rebuilds(_) | Then::Hides)
    }

    fn effect(&mut self, _: &mut World) -> Result<Option<String>> {
        let Some(seen) = self.off.seen() else { return Ok(None) };
        Ok(match (self.then, &self.said) {
            (Then::Goes, _) => Some(format!("{seen}; {}", self.edit)),
            (_, Some(said)) => Some(format!("{seen}; {}; {said}", self.edit)),
            (_, None) => None,
        })
    }

    fn heal(self: Box<Self>, world: &mut World) -> Result<()> {
        match self.then {
            Then::Goes | Then::Says(_) => {
                world.held.remove(&self.node);
                Ok(())
            }
            Then::Hides => {
                wiped::stop(world, self.node)?;
                wiped::replace(world, self.node)
            }
            Then::Rebuilds(_) => {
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
    fn an_edit_changes_what_it_says_and_nothing_else() {
        let temp = tempfile::tempdir().unwrap();
        let random = &mut StdRng::seed_from_u64(1);
        fs::write(temp.path().join("000007.log"), [0; 100]).unwrap();
        fs::write(temp.path().join("000009.log"), []).unwrap();
        fs::write(temp.path().join("000008.sst"), [0; 300]).unwrap();
        let wal = newest_wal(temp.path()).unwrap();
        assert!(wal.ends_with("000007.log"), "an empty one holds nothing to damage");
        let bits = |file: &Path| fs::read(file).unwrap().iter().map(|b| b.count_ones()).sum::<u32>();
        flip(&wal, random).unwrap();
        assert_eq!((bits(&wal), fs::read(&wal).unwrap().len()), (1, 100));
        tear(&wal, random).unwrap();
        let torn = fs::read(&wal).unwrap();
        assert!(torn.len() > 100 && torn[..100].iter().map(|b| b.count_ones()).sum::<u32>() == 1);
        fs::write(&wal, [0; 100]).unwrap();
        assert!(cut(&wal).unwrap().contains("from 100 bytes to 50"));
        assert_eq!(fs::read(&wal).unwrap(), [0; 50]);
        let journal = temp.path().join("0000000002.journal");
        fs::write(&journal, [[1; 136].as_slice(), &[0; 1000]].concat()).unwrap();
        assert!(cut(&journal).unwrap().contains("from 200 bytes to 100"), "not in the zeros ahead");
        let table = largest_table(temp.path()).unwrap();
        assert!(table.ends_with("000008.sst"));
        fs::write(&table, vec![0; 100_000]).unwrap();
        flip_blocks(&table, random).unwrap();
        assert!((14..=16).contains(&bits(&table)) && fs::read(&table).unwrap().len() == 100_000);
    }
}
