//! A cluster in the lab, independent of the broker it runs: the operations that a measurement needs
//! to inject faults and to detect recovery. [`nodes`](crate::nodes) implements it for Rookery and
//! [`kafka`](crate::kafka) for Apache Kafka.
//!
//! The [lab](crate::lab) is the set of network namespaces in which nodes and clients run.

use crate::history::Clock;
use crate::lab::{Lab, Port, Stop};
use crate::processes::Processes;
use anyhow::{Result, bail};
use rustix::process::Signal;
use std::net::SocketAddr;
use std::ops::DerefMut;
use std::path::PathBuf;
use std::time::{Duration, Instant};

pub const KAFKA_PORT: u16 = 9092;

/// The address of a node's Kafka listener.
pub fn address(id: i32) -> SocketAddr {
    (Port::Node(id).address(), KAFKA_PORT).into()
}

/// A cluster's processes, and the state that it reports.
pub trait Cluster: DerefMut<Target = Processes> {
    /// The broker's name in tables.
    fn name(&self) -> &'static str;
    fn version(&self) -> String;
    fn wait_timeout(&self) -> Duration;
    fn start(&mut self, lab: &Lab, id: i32) -> Result<()>;
    /// Fails, with the reason, while the node does not serve clients.
    fn ready(&self, id: i32) -> Result<()>;
    /// The active controller.
    fn controller(&self) -> Result<i32>;
    /// The reasons why the cluster is unhealthy. Empty if it is healthy.
    fn problems(&self) -> Vec<String>;
    /// Where the nodes keep their data.
    fn data(&self) -> Vec<PathBuf>;

    /// The ids of the nodes that serve clients.
    fn brokers(&self) -> Vec<i32> {
        self.ids()
    }

    /// `HOST:PORT,…` for clients.
    fn bootstrap(&self) -> String {
        self.brokers().into_iter().map(|id| address(id).to_string()).collect::<Vec<_>>().join(",")
    }

    /// Waits until a node reports that it is ready.
    fn wait_ready(&mut self, id: i32, timeout: Duration, stop: &Stop) -> Result<()> {
        let end = Instant::now() + timeout;
        loop {
            stop.check()?;
            let why = match self.ready(id) {
                Ok(()) => return Ok(()),
                Err(error) => format!("{error:#}"),
            };
            if let Some(status) = self.ended(id)? {
                bail!("node {id} ended ({status}): {}", self.last_line(id));
            }
            if Instant::now() > end {
                bail!("node {id} is not ready after {} s: {why}", timeout.as_secs());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Waits until the cluster is healthy, and returns that time.
    fn await_healthy(&mut self, stop: &Stop) -> Result<crate::history::Time> {
        let (timeout, end) = (self.wait_timeout(), Instant::now() + self.wait_timeout());
        loop {
            let trouble = self.problems();
            if trouble.is_empty() {
                return Ok(Clock::now());
            }
            let gone = self.unexpected_exits();
            if Instant::now() > end || !gone.is_empty() {
                bail!("not healthy after {} s: {}", timeout.as_secs(), [gone, trouble].concat().join("; "));
            }
            stop.sleep(Duration::from_millis(50))?;
        }
    }

    /// Starts all nodes and waits until the cluster is healthy.
    fn start_all(&mut self, lab: &Lab, stop: &Stop) -> Result<()> {
        for id in self.ids() {
            self.start(lab, id)?;
        }
        for id in self.ids() {
            self.wait_ready(id, self.wait_timeout(), stop)?;
        }
        if let Some(credentials) = crate::security::credentials() {
            crate::faults::retry_on_nodes(&self.brokers(), stop, |broker| credentials.create_user(broker))?;
        }
        self.await_healthy(stop).map(drop)
    }

    /// Sends SIGTERM to all running nodes, and waits until they exit.
    fn stop_all(&mut self) -> Result<()> {
        let running: Vec<i32> = self.ids().into_iter().filter(|id| self.runs(*id)).collect();
        for id in &running {
            self.signal(*id, Signal::TERM)?;
        }
        running.iter().try_for_each(|id| self.wait(*id).map(drop))
    }
}
