//! Spawns a node's background tasks on its two runtimes, and stops them.
//!
//! The futures are boxed, because tokio compiles its task code once for each type of future.

use super::vital::VitalTasks;
use futures_util::FutureExt;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long one step of a shutdown may take.
pub const CLOSE_MAX: Duration = Duration::from_secs(5);

/// Tasks that stop together.
#[derive(Default)]
pub struct TaskGroup {
    pub stop: CancellationToken,
    pub tracker: TaskTracker,
}

impl TaskGroup {
    /// Signals the tasks to stop, and waits up to `limit` for them.
    pub async fn shut_down(&self, limit: Duration) {
        self.stop.cancel();
        self.tracker.close();
        let _ = timeout(limit, self.tracker.wait()).await;
    }
}

/// The tasks that serve clients or work in the background.
pub struct Tasks {
    /// The runtime for gossip, heartbeats and the metadata quorum.
    pub control: Handle,
    pub vital: VitalTasks,
    pub group: TaskGroup,
}

impl Tasks {
    pub fn new(control: Handle) -> Self {
        Self { control, vital: VitalTasks::new(), group: TaskGroup::default() }
    }

    /// The token that is cancelled when the tasks must stop.
    pub fn stop_token(&self) -> CancellationToken {
        self.group.stop.clone()
    }

    /// Spawns a task that may end at any time. Shutdown drops it.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.group.tracker.spawn(self.stop_token().run_until_cancelled_owned(task.boxed()));
    }

    /// Like [`Self::spawn`], on the control runtime.
    pub fn spawn_on_control(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.group.tracker.spawn_on(self.stop_token().run_until_cancelled_owned(task.boxed()), &self.control);
    }

    /// Spawns a task that runs until [`Self::stop_token`] is cancelled. An earlier end stops the
    /// node.
    pub fn spawn_vital(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.group.tracker.spawn(self.vital.task(name, task));
    }

    /// Like [`Self::spawn_vital`], for a task that never returns. Shutdown drops it.
    pub fn spawn_endless(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_vital(name, self.stop_token().run_until_cancelled_owned(task.boxed()).map(drop));
    }

    /// Like [`Self::spawn_vital`], on the control runtime.
    pub fn spawn_vital_on_control(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.group.tracker.spawn_on(self.vital.task(name, task), &self.control);
    }
}
