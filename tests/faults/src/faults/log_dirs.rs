//! Nodes with two `log.dirs`: the second disk fails and returns, or replicas move between the two.
//!
//! Each fault begins and ends with the even partitions in the first directory, and the odd ones in
//! the second. So a disk that returns has to take replicas again. Each node leads both kinds, so
//! the final reads cover both directories.
//!
//! Evidence that the fault took effect: DescribeLogDirs shows the failed directory, or the moves.

use super::operator::{ChangeDirection, alternate, retry_on_nodes};
use super::{Active, Kind, Need, Target, World, kill, power, reassign, shim, wiped};
use crate::administration::PREFIX;
use crate::cluster::Cluster;
use crate::reader;
use crate::run::{PARTITIONS, TOPIC, WAIT_TIMEOUT};
use crate::wire::explain;
use anyhow::{Result, bail, ensure};
use rand::RngExt;
use rookery_protocol::messages::alter_replica_log_dirs::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use rookery_protocol::messages::describe_log_dirs::{DescribeLogDirsPartition, DescribeLogDirsResult};
use rookery_protocol::messages::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest};
use rustix::process::Signal;
use std::fs;
use std::time::{Duration, Instant};

pub const GROUP: &str = "log-dirs";
const DESCRIBE_LOG_DIRS_VERSION: i16 = 4;
const ALTER_REPLICA_LOG_DIRS_VERSION: i16 = 2;
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const LAYOUT_INTERVAL: Duration = Duration::from_millis(500);
const MOVE_TIMEOUT: Duration = Duration::from_secs(30);
/// With fewer unfinished moves, all of them might end before the node stops.
const UNFINISHED_MIN: usize = 3;

type Inject = fn(&mut World, i32) -> Result<Box<dyn Active>>;

/// Three disk failures, and three kinds of moves.
pub fn kinds() -> Vec<Kind> {
    let of = |name, about, inject: Inject| Kind {
        name,
        group: GROUP,
        about,
        need: Need::SecondDisks,
        inject: Box::new(move |world: &mut World, _: &str| {
            restore_layouts(world)?;
            let node = world.target(Target::Leader)?;
            world.nodes.mark(node, name);
            inject(world, node)
        }),
    };
    vec![
        of("dir-fsync-error", "every fsync on a leader's second disk fails; no restart", |world, node| {
            fail(world, node, Recovery::Reopened)
        }),
        of("dir-repaired", "a leader's second disk fails, and returns with its old logs", |world, node| {
            fail(world, node, Recovery::Repaired)
        }),
        of("dir-replaced", "a leader's second disk fails, and returns empty", |world, node| {
            fail(world, node, Recovery::Replaced)
        }),
        of("dir-move", "a leader's replicas move to its other disk and back, repeatedly", |world, node| {
            let topics = existing_topics(world)?;
            alternate(world, node, move |direction, _| check_layout(node, direction, &topics))
        }),
        of("dir-move-kill", "kill -9 of a leader during such moves", |world, node| {
            let evidence = await_move(world, node)?;
            // `kill` first requests the node's role, which takes too long.
            world.nodes.signal(node, Signal::KILL)?;
            Ok(Box::new(Interrupted { node, fault: kill::kill(world, vec![node])?, evidence }))
        }),
        of("dir-move-power", "power loss of a leader during such moves", |world, node| {
            let power_loss = power::PreparedPowerLoss::new(world, vec![node])?;
            let evidence = await_move(world, node)?;
            Ok(Box::new(Interrupted { node, fault: Box::new(power_loss.off(world)?), evidence }))
        }),
    ]
}

/// A node's two directories, without the topics that the administration workload changes.
fn describe(node: i32) -> Result<Vec<DescribeLogDirsResult>> {
    let request = DescribeLogDirsRequest { topics: None };
    let mut directories =
        reader::any(&[node], |wire, deadline| wire.request(&request, DESCRIBE_LOG_DIRS_VERSION, deadline))?.results;
    ensure!(directories.len() == 2, "node {node} has {} log directories", directories.len());
    for directory in &mut directories {
        directory.topics.retain(|topic| !topic.name.starts_with(PREFIX));
    }
    Ok(directories)
}

fn logs(directories: &[DescribeLogDirsResult]) -> Vec<(&str, &DescribeLogDirsPartition)> {
    let topics = directories.iter().flat_map(|directory| &directory.topics);
    topics.flat_map(|topic| topic.partitions.iter().map(move |log| (topic.name.as_str(), log))).collect()
}

/// Requests the usual layout, or its opposite for [`ChangeDirection::Away`]. Returns the topic of
/// each log that is in the wrong directory, future ones included.
fn request_layout(node: i32, direction: ChangeDirection) -> Result<Vec<String>> {
    let directories = describe(node)?;
    let open = logs(&directories).iter().filter(|(topic, log)| *topic == TOPIC && !log.is_future_key).count();
    ensure!(open == usize::try_from(PARTITIONS)?, "node {node} has {open} replicas of {TOPIC} online");
    let mut dirs = Vec::new();
    for (index, directory) in directories.iter().enumerate() {
        for (topic, log) in logs(std::slice::from_ref(directory)) {
            let target = usize::try_from(log.partition_index + i32::from(direction == ChangeDirection::Away))? % 2;
            if target != index {
                let topics =
                    vec![AlterReplicaLogDirTopic { name: topic.into(), partitions: vec![log.partition_index] }];
                dirs.push(AlterReplicaLogDir { path: directories[target].log_dir.clone(), topics });
            }
        }
    }
    let request = AlterReplicaLogDirsRequest { dirs };
    let response =
        reader::any(&[node], |wire, deadline| wire.request(&request, ALTER_REPLICA_LOG_DIRS_VERSION, deadline))?;
    for result in response.results.iter().flat_map(|topic| &topic.partitions) {
        ensure!(result.error_code == 0, "moving a replica of node {node}: {}", explain(result.error_code));
    }
    Ok(request.dirs.iter().flat_map(|dir| &dir.topics).map(|topic| topic.name.to_string()).collect())
}

/// A client keeps creating topics, so a wait that included later ones might never end.
fn existing_topics(world: &World) -> Result<Vec<String>> {
    retry_on_nodes(&world.nodes.ids(), &world.stop, |node| reader::topics(&[node]))
}

/// Requests a layout, and waits until the node has it for `topics`. A node moves one replica at a
/// time, so the limit is on the time between two moves.
fn check_layout(node: i32, direction: ChangeDirection, topics: &[String]) -> Result<String> {
    let (mut fewest, mut moved) = (usize::MAX, Instant::now());
    loop {
        let mut misplaced = request_layout(node, direction)?;
        misplaced.retain(|topic| topics.contains(topic));
        if misplaced.is_empty() {
            return Ok("all replicas moved to the other directory".to_owned());
        }
        if misplaced.len() < fewest {
            (fewest, moved) = (misplaced.len(), Instant::now());
        }
        ensure!(moved.elapsed() < MOVE_TIMEOUT, "replicas of {misplaced:?} on node {node} have not moved");
        std::thread::sleep(LAYOUT_INTERVAL);
    }
}

fn restore_layout(world: &World, node: i32) -> Result<()> {
    let topics = existing_topics(world)?;
    retry_on_nodes(&[node], &world.stop, |node| check_layout(node, ChangeDirection::Back, &topics)).map(drop)
}

/// Spreads the replicas of every node that has two directories over both.
pub fn restore_layouts(world: &World) -> Result<()> {
    world.nodes.second_directories.iter().try_for_each(|(node, _)| restore_layout(world, *node))
}

/// Moves replicas until some moves are complete, and another has copied records.
fn await_move(world: &mut World, node: i32) -> Result<String> {
    let end = Instant::now() + WAIT_TIMEOUT;
    for direction in
        [ChangeDirection::Away, ChangeDirection::Back].into_iter().cycle().take_while(|_| Instant::now() < end)
    {
        let requested = retry_on_nodes(&[node], &world.stop, |node| request_layout(node, direction))?.len();
        // Interrupt at a random point in the first half of the moves.
        let below = world.random.random_range(requested / 2..=requested);
        while Instant::now() < end {
            world.stop.sleep(POLL_INTERVAL)?;
            let directories = describe(node)?;
            let mut futures = logs(&directories);
            futures.retain(|(_, log)| log.is_future_key);
            let left = futures.len();
            if left == 0 {
                break;
            }
            let copied: i64 = futures.iter().map(|(_, log)| log.partition_size).sum();
            if copied > 0 && (UNFINISHED_MIN..below).contains(&left) {
                return Ok(format!("{left} of {requested} moves were unfinished, with {copied} bytes copied"));
            }
        }
    }
    bail!("node {node} showed no move in progress within {} s", WAIT_TIMEOUT.as_secs())
}

struct Interrupted {
    node: i32,
    fault: Box<dyn Active>,
    evidence: String,
}

impl Active for Interrupted {
    fn detail(&self) -> String {
        self.fault.detail()
    }

    fn effect(&mut self, world: &mut World) -> Result<Option<String>> {
        Ok(self.fault.effect(world)?.map(|effect| format!("{effect}; {}", self.evidence)))
    }

    fn heal(self: Box<Self>, world: &mut World) -> Result<()> {
        self.fault.heal(world)?;
        restore_layout(world, self.node)
    }
}

/// How a failed disk returns.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Recovery {
    /// Its syncs work again, and the node keeps running.
    Reopened,
    /// The node restarts with the disk's old logs.
    Repaired,
    /// The node restarts with an empty disk.
    Replaced,
}

struct Failed {
    node: i32,
    detail: String,
    recovery: Recovery,
}

fn fail(world: &World, node: i32, recovery: Recovery) -> Result<Box<dyn Active>> {
    let detail = world.role(node);
    match recovery {
        // Command 1 makes the preloaded library fail the syncs, and 0 ends that.
        Recovery::Reopened => shim::command(&world.syncs.file(node)?, 1)?,
        Recovery::Repaired | Recovery::Replaced => world.second_disks.of(node)?.fail()?,
    }
    Ok(Box::new(Failed { node, detail, recovery }))
}

fn check_rebuilt(node: i32) -> Result<String> {
    let directories = describe(node)?;
    ensure!(directories[1].error_code != 0, "the failed directory is online");
    let logs = logs(&directories);
    for topic in reader::any(&[node], reassign::movable_topics)? {
        let name = topic.name.unwrap_or_default();
        for partition in topic.partitions.iter().filter(|partition| partition.replica_nodes.contains(&node)) {
            let index = partition.partition_index;
            let has_log = logs.iter().any(|(topic, log)| *topic == name.as_str() && log.partition_index == index);
            ensure!(has_log && partition.isr_nodes.contains(&node), "{name}-{index} is not rebuilt");
        }
    }
    Ok(format!("the disk is offline, and all {} replicas are in sync on the other", logs.len()))
}

impl Active for Failed {
    fn detail(&self) -> String {
        self.detail.clone()
    }

    fn effect(&mut self, world: &mut World) -> Result<Option<String>> {
        retry_on_nodes(&[self.node], &world.stop, |node| world.nodes.ready(node).and_then(|()| check_rebuilt(node)))
            .map(Some)
    }

    fn heal(self: Box<Self>, world: &mut World) -> Result<()> {
        if self.recovery == Recovery::Reopened {
            shim::command(&world.syncs.file(self.node)?, 0)?;
        } else {
            wiped::stop(world, self.node)?;
            let disk = world.second_disks.of(self.node)?;
            disk.repair()?;
            if self.recovery == Recovery::Replaced {
                fs::remove_dir_all(disk.data())?;
                fs::create_dir(disk.data())?;
                fs::write(disk.data().join(".replaced"), "")?;
            }
            world.nodes.start(&world.lab, self.node)?;
        }
        restore_layout(world, self.node)
    }
}
