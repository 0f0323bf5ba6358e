//! Situations in which a node could delete or replace the last copy of a record on a wrong guess.
//!
//! The workloads' topics must lose nothing, so each fault has a topic of its own. Its [`Ledger`]
//! writes an [`Account`] of every acknowledged record into the history.

mod ledger;
mod tiered;

pub use ledger::{Account, Ledger};
pub use tiered::{OLD_BACKUP, restore_old_backups};

use super::{Active, Kind, Need, Target, World, damage, retry_on_nodes, shim, wiped};
use crate::cluster::{Cluster, address};
use crate::history::Offset;
use crate::nodes::{admin_url, operate};
use crate::reader::Leader;
use crate::run::NODES;
use anyhow::{Result, ensure};
use rand::RngExt;
use rookery_protocol::error::ErrorCode;
use rustix::process::Signal;
use std::fs::OpenOptions;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

/// The name of this fault group. Its faults need all other nodes healthy.
pub const GROUP: &str = "irreversible";
/// So small that the node does not move a fault's records out of the journal.
const RECORD_BYTES: usize = 100;
/// More index entries than a block of the index and a sector hold together.
const BLOCK_RECORDS: Offset = 170;
/// The damaged range to pass to [`Ledger::account`] if every record must survive.
pub const NO_DAMAGE: Range<Offset> = 0..0;
const HOUR_NANOS: i64 = 3_600_000_000_000;
/// Longer than the default `log.retention.check.interval.ms`.
const RETENTION_PASS: Duration = Duration::from_secs(12);

/// An active fault whose evidence is already known, and which a closure heals.
struct Situation<F> {
    detail: String,
    effect: Option<String>,
    heal: F,
}

fn situation(
    detail: String,
    effect: Option<String>,
    heal: impl FnOnce(&mut World) -> Result<()> + 'static,
) -> Box<dyn Active> {
    Box::new(Situation { detail, effect, heal })
}

impl<F: FnOnce(&mut World) -> Result<()>> Active for Situation<F> {
    fn detail(&self) -> String {
        self.detail.clone()
    }

    fn effect(&mut self, _: &mut World) -> Result<Option<String>> {
        Ok(self.effect.clone())
    }

    fn heal(self: Box<Self>, world: &mut World) -> Result<()> {
        (self.heal)(world)
    }
}

/// The last two need a bucket, so `all` omits them.
pub fn kinds() -> Vec<Kind> {
    let of = |name, about, need, inject: fn(&mut World, &str) -> Result<Box<dyn Active>>| Kind {
        name,
        group: GROUP,
        about,
        need,
        inject: Box::new(inject),
    };
    vec![
        of("pause-replaced", "a sole replica is paused, replaced by an empty one, and resumed", Need::Nothing, replace),
        of("last-copy", "one of two replicas dies, and the other has a zeroed sector", Need::Nothing, last_copy),
        of("clock-retention", "a leader's wall clock jumps beyond its topic's retention", Need::Clocks, wrong_clock),
        of("lost-object", "a segment is deleted from the bucket before local retention", Need::Bucket, tiered::lose),
        of(OLD_BACKUP, "a node returns from a backup older than the restore window", Need::Bucket, tiered::roll_back),
    ]
}

/// The victim, and the other two nodes.
fn draw_nodes(world: &mut World) -> Result<[i32; 3]> {
    let target = if world.random.random() { Target::Leader } else { Target::Controller };
    let victim = world.target(target)?;
    Ok([victim, victim % NODES + 1, (victim + 1) % NODES + 1])
}

/// Pauses a sole replica, elects an empty one uncleanly, and resumes the first when healed.
fn replace(world: &mut World, tag: &str) -> Result<Box<dyn Active>> {
    let [paused, successor, _] = draw_nodes(world)?;
    let detail = world.role(paused);
    let mut ledger = Ledger::create(world, tag, &[paused], &[])?;
    ledger.write(world, 50, RECORD_BYTES)?;
    let pause = super::pause::pause(world, vec![paused])?;
    ledger.until(world, "a fence", |p| p.leader_id < 0)?;
    ledger.reassign(world, &[successor])?;
    retry_on_nodes(&world.free(), &world.stop, |via| {
        let flags = [
            format!("--broker={successor}"),
            format!("--bootstrap={}", address(via)),
            format!("--http={}", admin_url(via)),
        ];
        let mut arguments = vec!["topic", "elect", &ledger.topic, "0", "--unclean", "--accept-data-loss"];
        arguments.extend(flags.iter().map(String::as_str));
        operate(&world.nodes.binary, &arguments)
    })?;
    ledger.until(world, "the replacement", |p| p.replica_nodes == [successor])?;
    ledger.write(world, 20, RECORD_BYTES)?;
    Ok(situation(detail, Some(format!("node {successor} became the only replica")), move |world| {
        pause.heal(world)?;
        ledger.account(world, NO_DAMAGE)?;
        ledger.delete(world)
    }))
}

/// Kills one of two replicas, damages the other, and adds a replica that copies from it.
fn last_copy(world: &mut World, tag: &str) -> Result<Box<dyn Active>> {
    let [survivor, dead, third] = draw_nodes(world)?;
    // No workload has this retention class, so the damaged table holds only this topic.
    let mut ledger = Ledger::create(world, tag, &[survivor, dead], &["retention.ms=3000000000"])?;
    ledger.write(world, 600, RECORD_BYTES)?;
    // A start reads the end of the log, so the damage must lie before it.
    ledger.write(world, 3, 100_000)?;
    world.nodes.await_healthy(&world.stop)?;
    wiped::stop(world, dead)?;
    world.held.insert(dead);
    ledger.until(world, "one replica in sync", |p| p.isr_nodes == [survivor])?;
    // A shutdown writes the index into tables, and leaves no cached block to hide the damage.
    world.nodes.signal(survivor, Signal::TERM)?;
    world.nodes.wait(survivor)?;
    let number = world.random.random_range(280..320);
    let (offset, value) = ledger.acknowledged[number];
    let data = world.nodes.data_of(survivor);
    // A batch that was moved is part of an extent, so nothing reads its old index entry.
    let moved = Ledger::locate(&data, "moved", value);
    if moved.is_ok() {
        // Consumers retry a damaged batch while the dead replica may have a copy.
        ledger.damage_error = ErrorCode::KafkaStorageError;
    }
    let (file, position) = moved.or_else(|_| ledger.locate_in_index(&data, number))?;
    let detail = format!("node {dead} is dead; on node {survivor}, {}", zero_sector(&file, position)?);
    world.nodes.mark(survivor, &detail);
    world.nodes.start(&world.lab, survivor)?;
    ledger.reassign(world, &[survivor, third])?;
    // The new replica must meet the damage, and the survivor react to it, before the reads.
    world.stop.sleep(Duration::from_secs(5))?;
    let reported = ledger.account(world, offset - BLOCK_RECORDS..offset + BLOCK_RECORDS)?.reported.len();
    Ok(situation(
        detail,
        (reported > 0).then(|| format!("{reported} records were reported as damaged")),
        move |world| {
            world.nodes.start(&world.lab, dead)?;
            world.held.remove(&dead);
            ledger.account(world, NO_DAMAGE)?;
            ledger.delete(world)?;
            // The survivor drops the damaged table with the topic.
            world.nodes.await_healthy(&world.stop)?;
            Ok(())
        },
    ))
}

fn zero_sector(file: &Path, position: u64) -> Result<String> {
    OpenOptions::new().write(true).open(file)?.write_all_at(&[0; 512], position)?;
    Ok(format!("{} is zeroed at byte {position}", damage::named(file)))
}

fn wrong_clock(world: &mut World, tag: &str) -> Result<Box<dyn Active>> {
    let nodes @ [leader, ..] = draw_nodes(world)?;
    let mut ledger = Ledger::create(world, tag, &nodes, &["retention.ms=3600000"])?;
    ledger.write(world, 50, RECORD_BYTES)?;
    // Up to twice the retention of the workloads' topics.
    let hours = world.random.random_range(2..=14 * 24);
    let detail = format!("{hours} hours at {}", world.role(leader));
    let file = world.clocks.file(leader)?;
    let before = shim::count(&file)?;
    world.nodes.mark(leader, "its clock jumps");
    shim::command(&file, hours * HOUR_NANOS)?;
    world.stop.sleep(RETENTION_PASS)?;
    let reads = shim::count(&file)? - before;
    Ok(situation(detail, (reads > 0).then(|| format!("the wrong clock was read {reads} times")), move |world| {
        shim::command(&file, 0)?;
        ledger.account(world, NO_DAMAGE)?;
        retry_on_nodes(&nodes, &world.stop, |_| world.nodes.configure(&ledger.topic, "retention.ms=1000"))?;
        ledger.require(world, "retention resumes once the clock is right", |via| {
            let offsets = Leader::connect(&[via], &ledger.topic, 0)?.offsets()?;
            ensure!(offsets.is_empty(), "offsets {offsets:?} remain");
            Ok(())
        })?;
        ledger.delete(world)
    }))
}
