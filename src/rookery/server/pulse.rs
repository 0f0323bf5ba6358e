//! Suspends a broker's heartbeats while the runtime that serves its clients is stalled.

use rookery_raft::control_runtime::until_tick;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Longer than a runtime that is merely busy takes to run a task.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs `work` on the current runtime, but does not poll it while the `watched` runtime is stalled.
pub async fn run_while_responsive<T>(watched: Handle, work: impl Future<Output = T>) -> T {
    tokio::pin!(work);
    loop {
        let mut probe = watched.spawn(async {});
        let has_run = async {
            let (probed, ()) = tokio::join!(timeout(STALL_TIMEOUT, &mut probe), sleep(until_tick(CHECK_INTERVAL)));
            probed.is_ok()
        };
        let has_run = tokio::select! {
            done = &mut work => return done,
            has_run = has_run => has_run,
        };
        if !has_run {
            tracing::error!("the request threads are stalled; this broker sends no heartbeats until they resume");
            let _ = probe.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test(start_paused = true)]
    async fn a_broker_that_cannot_serve_sends_no_heartbeats() {
        // This runtime runs no task until it is driven.
        let data = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut heartbeat = Box::pin(run_while_responsive(data.handle().clone(), sleep(STALL_TIMEOUT * 2)));
        assert!(timeout(STALL_TIMEOUT * 10, &mut heartbeat).await.is_err());
        let drive = || data.block_on(data.spawn(async {}));
        std::thread::scope(|scope| scope.spawn(drive).join().unwrap().unwrap());
        assert!(heartbeat.now_or_never().is_some());
        data.shutdown_background();
    }
}
