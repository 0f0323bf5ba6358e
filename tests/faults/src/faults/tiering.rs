//! The [bucket](crate::bucket) stops or hangs, or a node dies during an upload. Evidence that the
//! fault took effect: failed requests in the nodes' status, or an upload that waits in a socket of
//! the paused server.
//!
//! Every partition must grow during an outage, and a complete restore point must follow it.

use super::operator::require;
use super::{Active, Kind, Need, Target, World, kill, log_dirs, retry_on_nodes, wiped};
use crate::bucket::{self, URL};
use crate::cluster::Cluster;
use crate::history::Journal;
use crate::lab::Port;
use crate::nodes::{admin_url, change_voters, operate, peer};
use crate::reader::Leader;
use crate::run::{PARTITIONS, TOPIC};
use crate::security;
use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use std::fs;
use std::time::{Duration, Instant};

/// A leader uploads by itself after two upload intervals.
const UPLOADS_WITHIN: Duration = Duration::from_secs(8);

/// Two outages and two kills.
pub fn kinds() -> Vec<Kind> {
    let of = |name, about, inject: fn(&mut World, &str) -> Result<Box<dyn Active>>| Kind {
        name,
        group: "tiering",
        about,
        need: Need::Bucket,
        inject: Box::new(inject),
    };
    vec![
        of("bucket-stop", "kill -9 of the S3 server", |world, tag| outage(world, tag, false)),
        of("bucket-pause", "SIGSTOP of the S3 server", |world, tag| outage(world, tag, true)),
        of("upload-leader", "kill -9 of a leader during an upload", |world, _| kill_uploader(world, Target::Leader)),
        of("upload-controller", "the same for the active controller", |world, _| {
            kill_uploader(world, Target::Controller)
        }),
    ]
}

/// Kills another uploading node if the target has nothing to upload.
fn kill_uploader(world: &mut World, target: Target) -> Result<Box<dyn Active>> {
    let nodes = world.free();
    // After an earlier fault, the nodes may still lack write access.
    retry_on_nodes(&nodes, &world.stop, bucket::flush)?;
    let preferred = world.target(target)?;
    let started = Instant::now();
    // An upload reads the manifest before it writes, so the server runs for a moment at a time.
    let victim = loop {
        world.bucket.signal(Signal::STOP)?;
        world.stop.sleep(Duration::from_millis(30))?;
        let uploader = world.bucket.uploaders(nodes.clone())?.into_iter().max_by_key(|node| *node == preferred);
        if let Some(node) = uploader.filter(|node| *node == preferred || started.elapsed() > UPLOADS_WITHIN) {
            break node;
        }
        world.bucket.signal(Signal::CONT)?;
        ensure!(started.elapsed() < 3 * UPLOADS_WITHIN, "no node uploads");
        std::thread::sleep(Duration::from_millis(10));
    };
    let killed = kill::kill(world, vec![victim]);
    world.bucket.signal(Signal::CONT)?;
    killed
}

struct Outage {
    is_paused: bool,
    failed_before: u64,
    journal: Journal,
}

fn outage(world: &mut World, tag: &str, is_paused: bool) -> Result<Box<dyn Active>> {
    let failed_before = retry_on_nodes(&world.free(), &world.stop, failed_requests)?;
    match is_paused {
        true => world.bucket.signal(Signal::STOP)?,
        false => world.bucket.kill()?,
    }
    let journal = Journal::create(&world.scratch, &format!("bucket-{tag}"))?;
    Ok(Box::new(Outage { is_paused, failed_before, journal }))
}

fn failed_requests(node: i32) -> Result<u64> {
    Ok(bucket::sum(&bucket::status(node, TOPIC)?["nodes"], "/requests/failed"))
}

fn high_watermarks(node: i32) -> Result<Vec<i64>> {
    (0..PARTITIONS).map(|p| Ok(Leader::connect(&[node], TOPIC, p)?.offsets()?.end)).collect()
}

impl Active for Outage {
    fn detail(&self) -> String {
        "the S3 server".to_owned()
    }

    /// Prolongs a pause until requests time out.
    fn effect(&mut self, world: &mut World) -> Result<Option<String>> {
        let seen = retry_on_nodes(&world.free(), &world.stop, |node| {
            let failed = failed_requests(node)?.saturating_sub(self.failed_before);
            ensure!(failed > 0, "no request has failed");
            Ok(format!("{failed} requests to the bucket failed"))
        });
        Ok(seen.ok())
    }

    fn heal(self: Box<Self>, world: &mut World) -> Result<()> {
        let before = retry_on_nodes(&world.free(), &world.stop, high_watermarks)?;
        require(world, &self.journal, "every partition grows without the bucket", |node| {
            let now = high_watermarks(node)?;
            ensure!(before.iter().zip(&now).all(|(before, now)| before < now), "from {before:?} to {now:?}");
            Ok(())
        })?;
        match self.is_paused {
            true => world.bucket.signal(Signal::CONT)?,
            false => world.bucket.start(&world.lab, &world.stop)?,
        }
        require(world, &self.journal, "uploads resume", bucket::flush)
    }
}

/// Kills and wipes every node, and restores the cluster from the newest restore point.
pub fn restore_cluster(world: &mut World) -> Result<()> {
    let nodes = world.nodes.ids();
    let (&first, others) = nodes.split_first().context("there are no nodes")?;
    wiped::stop_together(world, &nodes)?;
    wiped::wipe(world, first)?;

    let mut settings = world.bucket.settings();
    if let Some(credentials) = security::credentials() {
        settings.push(fs::read_to_string(credentials.properties("server"))?);
    }
    let config = world.scratch.join("restore.properties");
    fs::write(&config, settings.join("\n"))?;
    let binary = world.nodes.binary.clone();
    let flags = [
        format!("--config={}", config.display()),
        format!("--data-dir={}", world.nodes.data_of(first).display()),
        format!("--node-id={first}"),
        format!("--peer={}", peer(Port::Node(first))),
    ];
    let mut arguments = vec!["restore", "--from", URL, "--yes"];
    arguments.extend(flags.iter().map(String::as_str));
    operate(&binary, &arguments)?;

    world.nodes.mark(first, "restored from the bucket");
    world.nodes.start(&world.lab, first)?;
    others.iter().try_for_each(|node| wiped::start_empty(world, *node))?;
    for node in others {
        retry_on_nodes(&[first], &world.stop, |via| change_voters(&binary, "add", *node, via))?;
    }
    // `--finish` ends the recovery's automatic leader elections, so wait for them first.
    world.nodes.await_healthy(&world.stop)?;
    retry_on_nodes(&[first], &world.stop, |via| {
        operate(&binary, &["quorum", "recover", "--finish", "--yes", "--http", &admin_url(via)])
    })?;
    log_dirs::restore_layouts(world)
}
