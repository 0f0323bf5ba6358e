//! What every measurement needs: the lab (network namespaces), topics with explicitly assigned
//! leaders, clients, and a check for lost records.

use crate::cluster::Cluster;
use crate::facts::Facts;
use crate::figures::{Figure, Figures, Goal, Unit};
use crate::history::{Clock, Header, History, Journal, Op, Time, load_lines, path};
use crate::lab::{Lab, Stop};
use crate::reader::PartitionContents;
use crate::run::{CommonArguments, create_topic};
use crate::workload::{Client, Library, Plan, RECORD_BYTES, Role, Target};
use crate::{reader, report};
use anyhow::{Result, bail};
use std::collections::HashSet;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// A running measurement.
pub struct Bench {
    /// The network namespaces and their links.
    pub lab: Lab,
    /// Signals that the measurement must stop.
    pub stop: Stop,
    /// This process's history file.
    pub journal: Journal,
    pub figures: Figures,
    pub dir: PathBuf,
    /// The paths of the programs, and their settings.
    pub common: CommonArguments,
    /// The number of topics created so far.
    topics: usize,
}

impl Bench {
    /// Creates a lab with `nodes` nodes and a directory for the measurement `name`.
    pub fn create(nodes: i32, common: &CommonArguments, stop: Stop, name: &str, versions: &[String]) -> Result<Bench> {
        let lab = Lab::create(nodes)?;
        let dir = common.directory_for(name)?;
        let clients = vec![Library::Librdkafka.name().to_owned()];
        let kernel = crate::run::kernel();
        History::write_header(&dir, &Header { version: versions.join(", "), clients, kernel, ..Default::default() })?;
        let (journal, figures) = (Journal::create(&dir, name)?, Figures::open(&dir)?);
        report::print_line(&format!("{} in {}", versions.join(", "), dir.display()));
        Ok(Bench { lab, stop, journal, figures, dir, common: common.clone(), topics: 0 })
    }

    /// Creates a topic with up to three replicas, and one partition for each entry of `leaders`.
    pub fn topic(&mut self, cluster: &dyn Cluster, name: &str, leaders: &[i32]) -> Result<Target> {
        self.topics += 1;
        let topic = format!("{name}-{}", self.topics);
        let brokers = cluster.brokers();
        let replicas = |first: &i32| {
            let at = brokers.iter().position(|id| id == first).unwrap_or_default();
            (0..brokers.len().min(3)).map(|n| brokers[(at + n) % brokers.len()]).collect()
        };
        let replicas: Vec<Vec<i32>> = leaders.iter().map(replicas).collect();
        create_topic(&brokers, &topic, &replicas, cluster.wait_timeout(), &self.stop)?;
        Ok(Target { bootstrap: cluster.bootstrap(), topic, partitions: i32::try_from(leaders.len())? })
    }

    pub fn client(&self, library: Library, role: Role, rate: f64, writer: i64, target: &Target) -> Result<Client> {
        let name = format!("{}-{}-{}", target.topic, library.name(), role.name());
        let group = format!("{}-{}", target.topic, library.name());
        let plan = Plan { name, library, role, writer, rate, record_bytes: RECORD_BYTES, group, options: Vec::new() };
        plan.start(&self.lab, &self.common.paths, &self.dir, target)
    }

    /// Waits until a producer has an acknowledgement from every partition, then for `longer`. A
    /// cold broker may take seconds to send the first one, and until then a fault has nothing to
    /// interrupt.
    pub fn await_acks(&self, producer: &mut Client, target: &Target, longer: Duration) -> Result<()> {
        let end = Instant::now() + CLIENT_TIMEOUT;
        loop {
            let lines = load_lines(&path(&self.dir, &producer.plan.name)).unwrap_or_default();
            let acked: HashSet<i32> = lines.iter().filter_map(|l| ack_of(&l.op)).collect();
            if (0..target.partitions).all(|p| acked.contains(&p)) {
                return self.stop.sleep(longer);
            }
            if let Some(gone) = producer.unexpected_exit() {
                bail!("{gone}");
            }
            if Instant::now() > end {
                let (name, timeout) = (&producer.plan.name, CLIENT_TIMEOUT.as_secs());
                bail!("{name} had acknowledgements of {} partitions after {timeout} s", acked.len());
            }
            self.stop.sleep(Duration::from_millis(100))?;
        }
    }

    /// The history of a client that has exited.
    pub fn lines_of(&self, client: &str) -> Result<History> {
        let lines = load_lines(&path(&self.dir, client))?;
        Ok(History { by: vec![(client.to_owned(), lines)], ..Default::default() })
    }

    /// Reads a whole partition. Retries, because leadership may move back to the preferred replica
    /// during the read.
    pub fn read_partition(&self, brokers: &[i32], target: &Target, p: i32) -> Result<PartitionContents> {
        let end = Instant::now() + READ_MAX;
        loop {
            match reader::read_partition(brokers, &target.topic, p) {
                Err(_) if Instant::now() < end => self.stop.sleep(Duration::from_millis(200))?,
                read => return read,
            }
        }
    }

    /// Counts the acknowledged records that are missing from the topic.
    pub fn lost(&self, cluster: &dyn Cluster, target: &Target, facts: &Facts<'_>) -> Result<usize> {
        let mut lost = 0;
        for p in 0..target.partitions {
            let whole = self.read_partition(&cluster.brokers(), target, p)?;
            let stored: HashSet<i64> = whole.rows.iter().map(|(_, v)| *v).collect();
            let gone = facts.acks.iter().filter(|a| a.p == p && !stored.contains(&a.v)).count();
            if gone > 0 {
                report::print_line(&format!(
                    "{}, partition {p}: {gone} acknowledged records are not there",
                    target.topic
                ));
                lost += gone;
            }
        }
        Ok(lost)
    }

    /// Adds a timestamped note to the history.
    pub fn note(&self, text: String) -> Result<()> {
        self.journal.write_at(Clock::now(), Op::Trouble { error: text })
    }

    /// Stores one result of a repetition.
    pub fn store(
        &mut self,
        of: &Case<'_>,
        figure: &str,
        unit: Unit,
        goal: Option<Goal>,
        values: Vec<f64>,
    ) -> Result<()> {
        let (case, broker, figure) = (of.case.to_owned(), of.broker.to_owned(), figure.to_owned());
        self.figures.add(&Figure { case, broker, figure, unit, n: of.n, goal, values })
    }

    /// Prints the results. Deletes the nodes' data unless `keep` is set or a goal was missed.
    pub fn end(self, data: &[PathBuf]) -> Result<ExitCode> {
        let met = self.figures.show()?;
        let (dir, keep) = (self.dir.clone(), self.common.keep);
        // Dropping the lab ends any process that is still running.
        drop(self);
        if met && !keep {
            data.iter().filter(|data| data.exists()).try_for_each(std::fs::remove_dir_all)?;
        }
        report::print_line(&format!("the table again: make faults-table RUN={}", dir.display()));
        Ok(if met { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

/// The errors that clients reported to the application since `since`: records that failed or may
/// have failed, and consumer errors. Errors that a library recovers from by itself are notices and
/// do not count.
pub fn errors_since(history: &History, since: Time) -> Vec<&str> {
    history.lines().filter(|(_, line)| line.t >= since).filter_map(|(_, line)| error_of(&line.op)).collect()
}

fn error_of(op: &Op) -> Option<&str> {
    match op {
        Op::Fail { error, .. } | Op::Unknown { error, .. } | Op::Trouble { error } => Some(error),
        _ => None,
    }
}

fn ack_of(op: &Op) -> Option<i32> {
    match op {
        Op::Ack { p, .. } => Some(*p),
        _ => None,
    }
}

/// One repetition of a measured scenario.
#[derive(Clone, Copy)]
pub struct Case<'c> {
    /// The scenario, such as `kill leader`.
    pub case: &'c str,
    pub broker: &'c str,
    /// The repetition, from 1.
    pub n: usize,
}

pub fn milliseconds(time: Time) -> f64 {
    time as f64 / 1e6
}

/// How long a partition may have no leader, or a leader other than the reported one, after the
/// cluster is healthy.
const READ_MAX: Duration = Duration::from_secs(10);
/// How long to wait for a client. Records in flight may take a producer's whole delivery timeout.
pub const CLIENT_TIMEOUT: Duration = Duration::from_secs(150);
