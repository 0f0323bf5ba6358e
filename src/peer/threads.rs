//! Threads that each run the connections to a few peers, together with the tasks that use them.
//!
//! A response then reaches its caller without a thread hand-off, and a caller that blocks for a
//! moment delays no client. A thread starts when it is first needed and ends with its pool.

use parking_lot::Mutex;
use rookery_raft::ids::NodeId;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::sync::mpsc;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// The number of threads is a prime, so that node ids such as 100, 200 and 300 get different ones.
const THREADS_MAX: i32 = 7;

#[derive(Default)]
pub(super) struct PeerThreads(Mutex<BTreeMap<i32, PeerThread>>);

struct PeerThread {
    runtime: Handle,
    _stop: oneshot::Sender<()>,
}

impl PeerThreads {
    /// The single-threaded runtime for `node`.
    pub fn runtime(&self, node: NodeId) -> io::Result<Handle> {
        let index = node.0.rem_euclid(THREADS_MAX);
        match self.0.lock().entry(index) {
            Entry::Occupied(thread) => Ok(thread.get().runtime.clone()),
            Entry::Vacant(entry) => Ok(entry.insert(PeerThread::start(format!("peer-{index}"))?).runtime.clone()),
        }
    }
}

impl PeerThread {
    /// Starts a thread, which builds its own runtime: dropping one in the caller's task would
    /// panic.
    fn start(name: String) -> io::Result<Self> {
        let (stop, stopped) = oneshot::channel();
        let (report, started) = mpsc::channel();
        std::thread::Builder::new().name(name).spawn(move || {
            match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    let _ = report.send(Ok(runtime.handle().clone()));
                    let _ = runtime.block_on(stopped);
                }
                Err(error) => drop(report.send(Err(error))),
            }
        })?;
        Ok(Self { runtime: started.recv().map_err(io::Error::other)??, _stop: stop })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn peers_share_a_bounded_number_of_threads_that_end_with_their_owner() {
        let threads = PeerThreads::default();
        let thread_of =
            async |id| threads.runtime(NodeId(id)).unwrap().spawn(async { std::thread::current().id() }).await.unwrap();
        assert_ne!(thread_of(1).await, thread_of(3).await);
        assert_eq!(thread_of(1).await, thread_of(1 + THREADS_MAX).await);

        let task = threads.runtime(NodeId(1)).unwrap().spawn(std::future::pending::<()>());
        drop(threads);
        assert!(task.await.unwrap_err().is_cancelled());
    }
}
