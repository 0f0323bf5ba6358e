//! Clients that run during an upgrade. One producer writes throughout and must see no error. Each
//! offset commit goes to a group of its own, so that no later commit can hide its loss.

use crate::harness::{Cluster, Stream, run};
use crate::released::command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The topic that the groups commit offsets for.
pub const READ: &str = "read";
/// The number of its records.
pub const COMMITTABLE: usize = 1000;

#[derive(Default)]
pub struct Acknowledged {
    /// Each topic, with the number of its records.
    pub topics: Vec<(String, usize)>,
    /// The offsets of groups.
    pub commits: Vec<(String, i64)>,
}

pub struct Load {
    pub topic: String,
    producer: Stream,
    committer: Committer,
}

impl Load {
    /// Starts the clients of the cluster's current binary on a new topic.
    pub fn start(cluster: &Cluster, topic: &str) -> Self {
        command(cluster, &format!("topic create {topic} --partitions 6 --replication-factor 3 --bootstrap"));
        let producer = cluster.stream(topic);
        let committer = Committer::start(cluster, topic.into());
        Self { topic: topic.into(), producer, committer }
    }

    pub fn wait_for_progress(&mut self, cluster: &Cluster) {
        let records = self.producer.written() + 500;
        let commits = self.committer.count() + 3;
        cluster.until("the clients make progress", || {
            (self.producer.written() >= records && self.committer.count() >= commits).then_some(())
        });
    }

    pub fn finish(self, acknowledged: &mut Acknowledged) {
        acknowledged.topics.push((self.topic, self.producer.finish()));
        acknowledged.commits.extend(self.committer.finish());
    }
}

/// Commits offsets in a thread until it is finished or dropped.
struct Committer {
    running: mpsc::Sender<()>,
    thread: JoinHandle<()>,
    receiver: mpsc::Receiver<(String, i64)>,
    acknowledged: Vec<(String, i64)>,
}

impl Committer {
    fn start(cluster: &Cluster, prefix: String) -> Self {
        let binary = cluster.binary.clone();
        let bootstrap = cluster.bootstrap();
        // Release 0.1.0 asks for no confirmation, and refuses the flag.
        let help = run(&binary, &["group", "reset", "-h"], "").stdout;
        let yes = String::from_utf8_lossy(&help).contains("--yes").then_some("--yes");
        let (running, stopped) = mpsc::channel();
        let (sender, receiver) = mpsc::channel();
        let thread = thread::spawn(move || {
            let is_running = || stopped.recv_timeout(Duration::from_millis(100)) == Err(RecvTimeoutError::Timeout);
            for number in (0..).take_while(|_| is_running()) {
                let group = format!("{prefix}-{number}");
                let offset = number % COMMITTABLE as i64;
                let to = offset.to_string();
                let mut args = vec!["group", "reset", &group, READ, "--to", &to, "--bootstrap", &bootstrap];
                args.extend(yes);
                if run(&binary, &args, "").status.success() {
                    sender.send((group, offset)).unwrap();
                }
            }
        });
        Self { running, thread, receiver, acknowledged: Vec::new() }
    }

    fn count(&mut self) -> usize {
        self.acknowledged.extend(self.receiver.try_iter());
        self.acknowledged.len()
    }

    /// Returns the group and offset of every acknowledged commit.
    fn finish(self) -> Vec<(String, i64)> {
        drop(self.running);
        self.thread.join().unwrap();
        self.acknowledged.into_iter().chain(self.receiver).collect()
    }
}
