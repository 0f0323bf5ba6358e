//! [`VitalTasks`]: stops a node when a task that it cannot run without ends.
//!
//! If the broker lifecycle, the replica manager, the commit thread, the controller or a similar
//! task ends, by a panic or otherwise, the node is only half alive: it serves some requests, leaves
//! others waiting, and is not fenced. So it shuts down, as cleanly as it can, with a one-line error
//! and a non-zero exit code. Its supervisor restarts it, and other brokers lead its partitions
//! meanwhile.
//!
//! Each such task runs inside [`VitalTasks::task`]. A module that spawns its own task instead
//! returns a future that resolves when the task ends, which goes into [`VitalTasks::task`] or
//! [`VitalTasks::failure`]. A guard reports the end when it is dropped with the task, so a panic is
//! detected too. The panic's own message is printed where it happens.
//!
//! These are not vital: a client or peer connection (a panic closes that connection), one HTTP or
//! peer request, one coordinator partition (the coordinator reloads it), and the updates of the
//! `sync.mark` file.

use super::StartError;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Watches a node's vital tasks. Cheap to clone.
#[derive(Clone)]
pub struct VitalTasks {
    first_end: Arc<watch::Sender<Option<StartError>>>,
    /// Cancelled when the node begins to shut down, after which tasks may end.
    stopping: CancellationToken,
}

impl VitalTasks {
    pub fn new() -> Self {
        Self { first_end: Arc::new(watch::Sender::new(None)), stopping: CancellationToken::new() }
    }

    /// Wraps a task that may end only when the node stops.
    pub fn task(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) -> BoxFuture<'static, ()> {
        let guard = Guard { name, vital: self.clone() };
        Box::pin(async move {
            let _guard = guard;
            task.await;
        })
    }

    /// Stops the node if `failure` resolves. Its output is the cause.
    pub fn failure(
        &self,
        name: &'static str,
        failure: impl Future<Output = String> + Send + 'static,
    ) -> BoxFuture<'static, ()> {
        let vital = self.clone();
        Box::pin(async move { vital.report(name, failure.await) })
    }

    /// Resolves when a vital task has ended, or [`Self::end`] has been called.
    pub async fn ended(&self) -> StartError {
        let mut first_end = self.first_end.subscribe();
        let ended = first_end.wait_for(Option::is_some).await;
        ended.ok().and_then(|end| end.clone()).expect("the sender is held by `self`")
    }

    /// What [`Self::ended`] resolves to, if it is known yet.
    #[cfg(test)]
    pub fn first_end(&self) -> Option<StartError> {
        self.first_end.borrow().clone()
    }

    /// Stops the node with this error, unless it is already stopping or has an earlier error.
    pub fn end(&self, reason: StartError) {
        if self.stopping.is_cancelled() {
            return;
        }
        self.first_end.send_if_modified(|first| {
            let is_first = first.is_none();
            first.get_or_insert(reason);
            is_first
        });
    }

    /// Marks the node as stopping, so that vital tasks may end without an error.
    pub fn begin_shutdown(&self) {
        self.stopping.cancel();
    }

    fn report(&self, name: &'static str, why: String) {
        self.end(StartError::Vital { task: name, why });
    }
}

struct Guard {
    name: &'static str,
    vital: VitalTasks,
}

impl Drop for Guard {
    fn drop(&mut self) {
        let why = if std::thread::panicking() { "it panicked" } else { "it exited unexpectedly" };
        self.vital.report(self.name, why.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_node_stops_when_a_vital_task_panics_or_ends() {
        let vital = VitalTasks::new();
        let panics = tokio::spawn(vital.task("the panicking one", async { panic!("planted") }));
        assert!(panics.await.unwrap_err().is_panic(), "nothing is swallowed");
        assert_eq!(vital.ended().await.to_string(), "the panicking one: it panicked; the node cannot run without it");

        let vital = VitalTasks::new();
        tokio::spawn(vital.task("the ending one", async {}));
        assert_eq!(
            vital.ended().await.to_string(),
            "the ending one: it exited unexpectedly; the node cannot run without it"
        );

        let vital = VitalTasks::new();
        tokio::spawn(vital.failure("the log", async { "the disk is full".to_owned() }));
        assert_eq!(vital.ended().await.to_string(), "the log: the disk is full; the node cannot run without it");
    }

    #[tokio::test]
    async fn tasks_that_end_when_the_node_stops_are_no_failure() {
        let vital = VitalTasks::new();
        vital.begin_shutdown();
        tokio::spawn(vital.task("one", async {})).await.unwrap();
        assert!(vital.first_end.borrow().is_none());
    }
}
