//! The faults, one file per family. Each fault can inject itself, heal itself, and confirm that it
//! took effect.
//!
//! A fault changes the processes, network links, disks and files of a run's [`World`]. A mixture is
//! two faults at once, and the victim is the node that a fault hits.
//!
//! This module does not decide when faults happen ([`schedule`](crate::schedule)) or judge what
//! clients observe ([`checkers`](crate::checkers)).

mod bad_sector;
mod balancer;
mod clock;
mod clone;
mod conversion;
mod damage;
mod delay;
mod disk_full;
mod disk_hang;
mod disk_slow;
mod filler;
mod irreversible;
mod journal;
mod kill;
mod later;
mod log_dirs;
mod loss;
mod majority;
mod operator;
mod partition;
mod pause;
mod power;
mod reassign;
mod recycled;
mod rollback;
mod rolling;
mod shim;
mod sorting;
mod sync_error;
mod tiering;
mod voters;
mod wiped;

pub use clone::CLONE_HOST;
pub use delay::{Delay, Order, Pump};
pub use disk_slow::{end_repeated_marks, sweep as sweep_throttles};
pub use irreversible::{Account, OLD_BACKUP, restore_old_backups};
pub use later::LATER;
pub use rollback::remove_snapshots;
pub use shim::Shim;
pub use tiering::restore_cluster;

pub use operator::retry_on_nodes;
pub use partition::between;

use crate::bucket::Bucket;
use crate::disks::{self, Disk, Disks};
use crate::lab::{Lab, Stop};
use crate::nodes::Nodes;
use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

/// The cluster and the machinery that faults act on.
pub struct World {
    /// The network namespaces and their links.
    pub lab: Lab,
    pub nodes: Nodes,
    pub random: StdRng,
    /// Signals that the run must stop.
    pub stop: Stop,
    /// The nodes' own file systems. Dropped after `lab`, which ends the processes that use them.
    pub disks: Disks,
    /// The file systems of the nodes' second log directories.
    pub second_disks: Disks,
    /// The S3 server, which runs only if a fault needs it.
    pub bucket: Bucket,
    /// A released binary, which need not exist.
    pub old_binary: PathBuf,
    /// Wall clocks that can be set wrong.
    pub clocks: Shim,
    /// Syncs that can be made to fail.
    pub syncs: Shim,
    /// Sectors that can be made unreadable.
    pub sectors: Shim,
    /// The directory of the helper programs.
    pub programs: PathBuf,
    /// The directory for the faults' files.
    pub scratch: PathBuf,
    /// The nodes that an active fault has taken out of service.
    pub held: BTreeSet<i32>,
}

/// Selects a fault's victim by its role at the time of the injection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The node that leads the most partitions, apart from the active controller.
    Leader,
    /// The node that leads the fewest partitions, apart from the active controller.
    Follower,
    Controller,
}

/// What has to be set up before the nodes start, for a fault to be possible.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    Nothing,
    Pump,
    Clocks,
    Syncs,
    Sectors,
    Disks,
    /// [`World::disks`], and cgroups that can throttle writes.
    Throttle,
    /// [`World::disks`] with enough free space for nodes to recycle and sort journal segments.
    LargeDisks,
    /// [`World::disks`], [`World::second_disks`] and [`World::syncs`].
    SecondDisks,
    /// Large disks, with a cluster that [`World::old_binary`] has created.
    OldCluster,
    /// [`World::bucket`], and tiered topics.
    Bucket,
}

/// What a run of the `chosen` faults sets up. A combined run adds tiering and a second log
/// directory wherever all of its faults allow them.
pub fn needs(chosen: &[&Kind], is_combined: bool) -> Vec<Need> {
    let mut needs: Vec<Need> = chosen.iter().map(|kind| kind.need).collect();
    // The released binary has no tiered storage.
    if is_combined && !needs.contains(&Need::OldCluster) {
        needs.push(Need::Bucket);
    }
    // With two directories, sync errors would spare the first one, which has the metadata.
    if is_combined && !chosen.iter().any(|kind| kind.assumes_one_directory() || kind.need == Need::Syncs) {
        needs.push(Need::SecondDisks);
    }
    needs
}

impl World {
    /// Sets up what these faults need, where this machine can. Call it before the nodes start.
    pub fn prepare(&mut self, needs: &[Need]) -> Result<()> {
        let needs_any = |required: &[Need]| required.iter().any(|need| needs.contains(need));
        if needs.contains(&Need::Clocks) {
            self.clocks = Shim::set_up(self, "clock");
        }
        if needs.contains(&Need::Sectors) {
            self.sectors = Shim::set_up(self, "sectors");
        }
        if needs.contains(&Need::Bucket) {
            self.bucket.start(&self.lab, &self.stop)?;
        }
        let is_large = needs_any(&[Need::LargeDisks, Need::SecondDisks, Need::OldCluster]);
        if is_large || needs_any(&[Need::Disks, Need::Throttle]) {
            let bytes = if is_large { disks::LARGE } else { disks::SMALL };
            self.disks = Disks::set_up(&self.scratch, &self.nodes.ids(), bytes);
            self.nodes.place(self.disks.data());
        }
        if needs_any(&[Need::Syncs, Need::SecondDisks]) {
            self.syncs = Shim::set_up(self, "sync");
        }
        if needs.contains(&Need::SecondDisks) {
            let directory = self.scratch.join("second");
            std::fs::create_dir_all(&directory)?;
            self.second_disks = Disks::set_up(&directory, &self.nodes.ids(), disks::LARGE);
        }
        if needs.contains(&Need::OldCluster) && self.missing(Need::OldCluster).is_none() {
            return conversion::create_old_cluster(self);
        }
        self.nodes.second_directories = self.second_disks.data();
        Ok(())
    }

    /// The one or two disks of a node.
    pub fn disks_of(&self, id: i32) -> Result<Vec<&Disk>> {
        Ok([self.disks.of(id)?].into_iter().chain(self.second_disks.of(id).ok()).collect())
    }

    /// The reason why this machine cannot provide what a fault needs, or `None` if it can.
    pub fn missing(&self, need: Need) -> Option<String> {
        match need {
            Need::Nothing | Need::Bucket => None,
            Need::Pump => {
                let python = Command::new("python3").arg("--version").output();
                python.is_err().then(|| "not available here: needs python3 for the packet pump".to_owned())
            }
            Need::Clocks => self.clocks.missing(),
            Need::Syncs => self.syncs.missing(),
            Need::Sectors => self.sectors.missing(),
            Need::Disks | Need::LargeDisks => self.disks.missing(),
            Need::SecondDisks => self.disks.missing().or(self.second_disks.missing()).or(self.syncs.missing()),
            Need::OldCluster => self.disks.missing().or_else(|| {
                let why = "not available here: run `make test-upgrade RELEASE=2dd6ccb2`, or set ROOKERY_OLD to 0.2.0";
                (!self.old_binary.is_file()).then(|| why.to_owned())
            }),
            Need::Throttle => self.disks.missing().or_else(|| {
                let why = "not available here: needs control groups with blkio (version 1) or io (version 2)";
                disk_slow::Throttle::find().is_none().then(|| why.to_owned())
            }),
        }
    }

    /// Nodes that no fault holds.
    pub fn free(&self) -> Vec<i32> {
        self.nodes.ids().into_iter().filter(|id| !self.held.contains(id)).collect()
    }

    /// The node with this role, or a random free node if no free one has it.
    pub fn target(&mut self, target: Target) -> Result<i32> {
        let view = self.nodes.view()?;
        let controller = view.quorum.controller.as_ref().map(|c| c.node_id);
        let leads = |id: i32| view.brokers.iter().find(|b| b.node_id == id && !b.fenced).map_or(0, |b| b.leads);
        let free = self.free();
        let others = || free.iter().copied().filter(|id| Some(*id) != controller);
        let meant = match target {
            Target::Controller => controller.filter(|id| free.contains(id)),
            Target::Leader => others().max_by_key(|id| leads(*id)),
            Target::Follower => others().min_by_key(|id| leads(*id)),
        };
        meant.or_else(|| free.choose(&mut self.random).copied()).context("every node is broken already")
    }

    /// Describes a node's current role, for the report.
    pub fn role(&self, id: i32) -> String {
        let Ok(view) = self.nodes.view() else { return format!("node {id}") };
        let controller = view.quorum.controller.is_some_and(|c| c.node_id == id);
        let leads = view.brokers.iter().find(|b| b.node_id == id).map_or(0, |b| b.leads);
        format!("node {id} (leads {leads}{})", if controller { ", active controller" } else { "" })
    }
}

type Inject = Box<dyn Fn(&mut World, &str) -> Result<Box<dyn Active>>>;

/// A fault that can be injected.
pub struct Kind {
    /// `FAULTS=` selects a fault by this name or by that of its group.
    pub name: &'static str,
    pub group: &'static str,
    /// A description for the fault list.
    pub about: &'static str,
    /// The setup that it requires.
    pub need: Need,
    /// Injects it. The string is a tag that distinguishes this injection from other active ones.
    pub inject: Inject,
}

impl Kind {
    /// Whether all guarantees still hold while both faults are active.
    pub fn goes_with(&self, other: &Kind) -> bool {
        // With two voters, the loss of one disk would end the quorum permanently.
        let costs_a_vote = |kind: &Kind| [damage::GROUP, voters::GROUP].contains(&kind.group);
        let needs_health = |kind: &Kind| [rollback::GROUP, irreversible::GROUP].contains(&kind.group);
        let comes_alone = [self, other].iter().any(|kind| needs_health(kind) || !kind.is_default());
        self.group != other.group && !comes_alone && !(costs_a_vote(self) && costs_a_vote(other))
    }

    /// Whether `all` includes it. The others need a cluster that is set up differently.
    pub fn is_default(&self) -> bool {
        ![Need::SecondDisks, Need::OldCluster, Need::Bucket].contains(&self.need)
    }

    /// Whether it works only on nodes with one log directory.
    pub fn assumes_one_directory(&self) -> bool {
        let uses_disk = [Need::Disks, Need::Throttle, Need::LargeDisks].contains(&self.need);
        (uses_disk && self.group != "power")
            || [damage::GROUP, rollback::GROUP, irreversible::GROUP].contains(&self.group)
    }

    /// Whether `mix` may choose it. It excludes faults that need a healthy cluster for long, and
    /// those that leave no node for the second fault.
    pub fn mixes(&self) -> bool {
        !["rolling", recycled::GROUP, sorting::GROUP].contains(&self.group) && !self.name.ends_with("-all")
    }

    /// Whether it must begin before `other` in a mixture. An [operator] needs a healthy cluster,
    /// and `bad-sector` needs every node to create its topic.
    pub fn precedes(&self, other: &Kind) -> bool {
        let is_operator = |kind: &Kind| [voters::GROUP, reassign::GROUP, balancer::GROUP].contains(&kind.group);
        is_operator(self) || (self.need == Need::Sectors && !is_operator(other))
    }
}

/// A fault that is injected and not yet healed.
pub trait Active {
    /// Describes the affected nodes and the fault's parameters.
    fn detail(&self) -> String;
    /// Evidence that the fault took effect, or `None`. Called just before the fault is healed.
    fn effect(&mut self, world: &mut World) -> Result<Option<String>>;
    /// Whether the other nodes must be healthy before this fault can be healed.
    fn needs_the_others(&self) -> bool {
        false
    }
    /// Undoes the fault.
    fn heal(self: Box<Self>, world: &mut World) -> Result<()>;
}

pub fn catalogue() -> Vec<Kind> {
    [
        kill::kinds(),
        pause::kinds(),
        rolling::kinds(),
        partition::kinds(),
        loss::kinds(),
        delay::kinds(),
        clock::kinds(),
        power::kinds(),
        recycled::kinds(),
        sorting::kinds(),
        conversion::kinds(),
        log_dirs::kinds(),
        disk_full::kinds(),
        disk_slow::kinds(),
        disk_hang::kinds(),
        sync_error::kinds(),
        damage::kinds(),
        bad_sector::kinds(),
        wiped::kinds(),
        voters::kinds(),
        reassign::kinds(),
        balancer::kinds(),
        rollback::kinds(),
        clone::kinds(),
        majority::kinds(),
        tiering::kinds(),
        irreversible::kinds(),
    ]
    .into_iter()
    .flatten()
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_combined_run_adds_what_its_faults_allow() {
        let all = catalogue();
        let added = |group: &str, is_combined| {
            let chosen: Vec<&Kind> = all.iter().filter(|kind| kind.group == group).collect();
            needs(&chosen, is_combined).split_off(chosen.len())
        };
        assert_eq!(added("kill", false), []);
        assert_eq!(added("kill", true), [Need::Bucket, Need::SecondDisks]);
        assert_eq!(added("power", true), [Need::Bucket, Need::SecondDisks]);
        assert_eq!(added("damage", true), [Need::Bucket]);
        assert_eq!(added("fsync-error", true), [Need::Bucket]);
        assert_eq!(added("conversion", true), [Need::SecondDisks]);
    }

    #[test]
    fn all_faults_that_lose_a_disk_share_one_group() {
        let all = catalogue();
        let group = |name: &str| all.iter().find(|k| k.name == name).unwrap().group;
        let losing = ["cut-log", "flip-log", "flip-table", "cut-metadata", "wiped-leader", "wiped-controller"];
        assert!(losing.iter().all(|name| group(name) == group(losing[0])));
    }
}
