//! Faults after which the bucket differs from a node's record of it.
//!
//! The bucket is the object store of tiered storage. A periodic sweep deletes a superseded
//! manifest, a partition's list of segments, once it is older than the restore window.
//!
//! Each fault has a topic of its own, and a ledger that remembers the acknowledged records.

use super::ledger::Ledger;
use super::{NO_DAMAGE, RECORD_BYTES, draw_nodes, situation};
use crate::cluster::Cluster;
use crate::faults::{Active, World, retry_on_nodes, wiped};
use crate::nodes::operate;
use crate::{bucket, reader};
use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use rand::seq::IndexedRandom;

/// A run with this fault ends with [`restore_old_backups`].
pub const OLD_BACKUP: &str = "old-backup";

/// Deletes an uploaded segment from the bucket while the nodes still have its records.
pub(super) fn lose(world: &mut World, tag: &str) -> Result<Box<dyn Active>> {
    let nodes = draw_nodes(world)?;
    // Many sweeps pass within the local retention.
    let mut ledger = Ledger::create(world, tag, &nodes, &["remote.storage.enable=true", "local.retention.ms=60000"])?;
    for _ in 0..3 {
        ledger.write(world, 5, RECORD_BYTES)?;
        retry_on_nodes(&nodes, &world.stop, bucket::flush)?;
    }
    let segments = objects(world, &ledger, ".segment")?;
    let key = segments.choose(&mut world.random).context("no segment was uploaded")?;
    bucket::delete(&world.lab, key)?;
    let is_gone = !objects(world, &ledger, ".segment")?.contains(key);
    let effect = is_gone.then(|| format!("one of {} segments is no longer listed", segments.len()));
    Ok(situation(key.clone(), effect, move |world| finish(world, ledger)))
}

/// Restores one node from an old backup. The topic has no other replica.
pub(super) fn roll_back(world: &mut World, tag: &str) -> Result<Box<dyn Active>> {
    let [node, ..] = draw_nodes(world)?;
    let detail = world.role(node);
    let ledger = back_up_and_restore(world, tag, &[node])?;
    let effect = "the sweep had deleted the manifests from the time of the backup".to_owned();
    Ok(situation(detail, Some(effect), move |world| resume(world, ledger, &[node])))
}

/// Returns all nodes, and so the metadata, to old backups. The clients must have ended.
pub fn restore_old_backups(world: &mut World) -> Result<()> {
    let nodes = world.nodes.ids();
    let ledger = back_up_and_restore(world, "cluster", &nodes)?;
    resume(world, ledger, &nodes)
}

/// Leaves `nodes` stopped. The first has the only replica of the topic.
fn back_up_and_restore(world: &mut World, tag: &str, nodes: &[i32]) -> Result<Ledger> {
    let mut ledger = Ledger::create(world, tag, &nodes[..1], &bucket::TOPIC_CONFIGS)?;
    ledger.write(world, 20, RECORD_BYTES)?;
    await_offload(world, &ledger)?;
    let backups = world.scratch.join("backups");
    std::fs::create_dir_all(&backups)?;
    let copy = |world: &World, command: &str, direction: &str, node: i32| {
        let backup = format!("{direction}={}/{node}", backups.display());
        operate(&world.nodes.binary, &[command, &backup, "--data-dir", &world.nodes.data_of(node).to_string_lossy()])
    };
    nodes.iter().try_for_each(|node| copy(world, "backup", "--to", *node))?;
    let backed_up = ledger.acknowledged.len();
    let manifests = objects(world, &ledger, ".manifest")?;
    ensure!(!manifests.is_empty(), "no manifest was uploaded");

    // The restored nodes would use the leader epochs of this restart again.
    wiped::stop_together(world, nodes)?;
    start(world, nodes)?;
    ledger.write(world, 10, RECORD_BYTES)?;
    await_offload(world, &ledger)?;
    retry_on_nodes(nodes, &world.stop, |_| {
        let remaining = objects(world, &ledger, ".manifest")?;
        ensure!(!remaining.iter().any(|key| manifests.contains(key)), "the restore window has not passed");
        Ok(())
    })?;

    world.nodes.await_healthy(&world.stop)?;
    wiped::stop_together(world, nodes)?;
    for node in nodes {
        wiped::wipe(world, *node)?;
        copy(world, "restore", "--from", *node)?;
        world.nodes.mark(*node, "restored from an old backup");
    }
    std::fs::remove_dir_all(&backups)?;
    // An operator who restores the metadata too accepts the loss of later records.
    if nodes == world.nodes.ids() {
        ledger.acknowledged.truncate(backed_up);
    }
    Ok(ledger)
}

fn start(world: &mut World, nodes: &[i32]) -> Result<()> {
    nodes.iter().try_for_each(|node| world.nodes.start(&world.lab, *node))
}

/// Writes beyond the end of the history that followed the backup.
fn resume(world: &mut World, mut ledger: Ledger, nodes: &[i32]) -> Result<()> {
    start(world, nodes)?;
    ledger.write(world, 20, RECORD_BYTES)?;
    finish(world, ledger)
}

fn finish(world: &World, ledger: Ledger) -> Result<()> {
    await_offload(world, &ledger)?;
    ledger.account(world, NO_DAMAGE)?;
    ledger.delete(world)
}

fn await_offload(world: &World, ledger: &Ledger) -> Result<()> {
    ledger.require(world, &format!("only the bucket has the records of {}", ledger.topic), |via| {
        let partition = &bucket::status(via, &ledger.topic)?["partitions"][0];
        ensure!(partition["local_start"].as_i64() > ledger.acknowledged.last().map(|(last, _)| *last), "{partition}");
        Ok(())
    })
}

fn objects(world: &World, ledger: &Ledger, extension: &str) -> Result<Vec<String>> {
    let (_, topic) = retry_on_nodes(&world.free(), &world.stop, |via| reader::describe(&[via], &ledger.topic))?;
    let folder = format!("topics/{}/0", BASE64_URL_SAFE_NO_PAD.encode(topic.topic_id.as_bytes()));
    Ok(bucket::list(&world.lab, &folder)?.into_iter().filter(|key| key.ends_with(extension)).collect())
}
