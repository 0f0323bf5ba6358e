//! Power loss while a node writes into a recycled journal segment, where records of the file's
//! earlier use lie behind the new ones and a sync changes no file length.
//!
//! A node recycles only while it fills and frees segments quickly, with over 4 GiB free. So a
//! [filler](super::filler) writes and purges one partition on each victim, until the victim's
//! newest segment is a file that was seen under an earlier number. The clients' records go into the
//! same segment.
//!
//! Evidence that the fault took effect: a [power loss](super::power), after which each disk has
//! such a newest segment.

use super::filler::{self, Filler};
use super::{Active, Kind, Need, Target, World, damage, power};
use anyhow::{Result, bail};
use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

pub const GROUP: &str = "power-recycled";
/// One record fills a segment. The administration workload causes a reclaim pass every two seconds,
/// which would seal a partly filled one.
const FILL_BYTES: usize = 64 << 20;
const PACE: Duration = Duration::from_millis(2500);
/// Records written into a recycled segment: small enough to leave most of its old content.
const CHECK_BYTES: usize = 3000;
/// How many of those each victim acknowledges before the power loss.
const CHECKS: usize = 8;
/// Segments are freed 20 to 30 s after they were written.
const RECYCLES_WITHIN: Duration = Duration::from_secs(180);
/// A segment may be sealed between the last check and the power loss.
const ATTEMPTS: usize = 5;

/// Power loss of a leader or of all nodes.
pub fn kinds() -> Vec<Kind> {
    let of = |name, about, choose: fn(&mut World) -> Result<Vec<i32>>| Kind {
        name,
        group: GROUP,
        about,
        need: Need::LargeDisks,
        inject: Box::new(move |world: &mut World, tag: &str| {
            let nodes = choose(world)?;
            let config = format!("max.message.bytes={}", FILL_BYTES + CHECK_BYTES);
            filler::with_topic(world, &nodes, tag, 1, &[&config], |world, fillers| inject(world, &nodes, fillers))
        }),
    };
    vec![
        of("recycled-leader", "power loss of a leader that writes into a recycled journal segment", |world| {
            Ok(vec![world.target(Target::Leader)?])
        }),
        of("recycled-all", "the same with all nodes at once", |world| Ok(world.free())),
    ]
}

fn inject(world: &mut World, nodes: &[i32], fillers: Vec<Filler>) -> Result<Box<dyn Active>> {
    let mut victims = Vec::new();
    for filler in fillers {
        let segments = Segments::of(world.disks.of(filler.node)?.data().join("log"));
        victims.push(Victim { filler, segments, checks: 0 });
    }
    for _ in 0..ATTEMPTS {
        let power_loss = power::PreparedPowerLoss::new(world, nodes.to_vec())?;
        fill_until_recycled(world, &mut victims)?;
        let off = power_loss.off(world)?;
        let evidence = victims.iter_mut().map(|victim| {
            let recycled = victim.segments.recycled()?;
            Ok(recycled.map(|recycled| format!("node {}: {recycled}", victim.filler.node)))
        });
        if let Some(evidence) = evidence.collect::<Result<Option<Vec<String>>>>()? {
            let fillers = victims.into_iter().map(|victim| victim.filler).collect();
            return Ok(Box::new(Recycled { off, fillers, evidence: evidence.join(", ") }));
        }
        Box::new(off).heal(world)?;
    }
    bail!("in {ATTEMPTS} power losses a recycled segment had just been sealed")
}

fn fill_until_recycled(world: &World, victims: &mut [Victim]) -> Result<()> {
    let end = Instant::now() + RECYCLES_WITHIN;
    let mut last_error = String::new();
    while Instant::now() < end {
        let next = Instant::now() + PACE;
        std::thread::scope(|scope| {
            let steps: Vec<_> =
                victims.iter_mut().map(|victim| (victim.filler.node, scope.spawn(|| victim.step()))).collect();
            for (node, step) in steps {
                if let Err(error) = step.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
                    last_error = format!("; last error, of node {node}: {error:#}");
                }
            }
        });
        if victims.iter().all(|victim| victim.checks >= CHECKS) {
            return Ok(());
        }
        // A node that relocates records seals its segment every two seconds, so all nodes may be on
        // recycled segments for less than a second. The checks have to fit into that time.
        if victims.iter().any(|victim| victim.checks == 0) {
            world.stop.sleep(next.saturating_duration_since(Instant::now()))?;
        }
    }
    let seconds = RECYCLES_WITHIN.as_secs();
    let records = victims.iter().map(|victim| victim.filler.sent).min().unwrap_or_default();
    bail!("not every node wrote into a recycled segment within {seconds} s and {records} records{last_error}")
}

struct Victim {
    filler: Filler,
    segments: Segments,
    /// Records acknowledged since the newest segment became a recycled one.
    checks: usize,
}

impl Victim {
    /// Fills the newest segment unless it is recycled, and writes a small record.
    fn step(&mut self) -> Result<()> {
        let mut checks = std::mem::take(&mut self.checks);
        if self.segments.recycled()?.is_none() {
            checks = 0;
            self.filler.purge()?;
            self.filler.pad(FILL_BYTES)?;
        }
        self.filler.write(CHECK_BYTES)?;
        self.checks = if self.segments.recycled()?.is_some() { checks + 1 } else { 0 };
        Ok(())
    }
}

/// Follows the journal files of one store through renames.
struct Segments {
    directory: PathBuf,
    /// The first name of each file, by inode and creation time: a new file may reuse an inode.
    first_names: HashMap<(u64, SystemTime), PathBuf>,
}

impl Segments {
    fn of(directory: PathBuf) -> Self {
        Self { directory, first_names: HashMap::new() }
    }

    /// Describes the newest segment if its file had another name at an earlier call.
    fn recycled(&mut self) -> Result<Option<String>> {
        let mut newest = None;
        for path in damage::paths(&self.directory, &["journal"])? {
            // The node may have removed it since the listing.
            let Ok(file) = fs::metadata(&path) else { continue };
            let first = self.first_names.entry((file.ino(), file.created()?)).or_insert_with(|| path.clone());
            newest = (*first != path).then(|| format!("{} was {}", name(&path), name(first)));
        }
        Ok(newest)
    }
}

fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

struct Recycled {
    off: power::PowerLoss,
    fillers: Vec<Filler>,
    evidence: String,
}

impl Active for Recycled {
    fn detail(&self) -> String {
        format!("{}: {}", self.off.detail(), self.evidence)
    }

    fn effect(&mut self, world: &mut World) -> Result<Option<String>> {
        Ok(self.off.effect(world)?.map(|off| format!("{off}; {}", self.evidence)))
    }

    fn heal(self: Box<Self>, world: &mut World) -> Result<()> {
        Box::new(self.off).heal(world)?;
        filler::check_and_delete(world, &self.fillers, |_| Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_newest_segment_that_had_another_number_counts_as_recycled() {
        let temp = tempfile::tempdir().unwrap();
        let path = |number: u32| temp.path().join(format!("{number:02}.journal"));
        let mut segments = Segments::of(temp.path().to_owned());
        fs::write(path(0), "old").unwrap();
        fs::write(path(2), "old").unwrap();
        assert_eq!(segments.recycled().unwrap(), None);
        fs::rename(path(0), path(4)).unwrap();
        assert_eq!(segments.recycled().unwrap().as_deref(), Some("04.journal was 00.journal"));
        fs::write(path(6), "").unwrap();
        assert_eq!(segments.recycled().unwrap(), None);
    }
}
