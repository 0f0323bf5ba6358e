//! Suspends a broker's heartbeats while the runtime that serves its clients is stalled.

use rookery_raft::control_runtime::until_tick;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

const EVERY: Duration = Duration::from_millis(500);
/// Longer than a runtime that is merely busy takes to run a task.
const PATIENCE: Duration = Duration::from_secs(2);

/// Runs `work` on the current runtime, but does not poll it while the runtime `there` is stalled.
pub async fn while_it_beats<T>(there: Handle, work: impl Future<Output = T>) -> T {
    tokio::pin!(work);
    loop {
        let mut beat = there.spawn(async {});
        let is_felt = async { tokio::join!(timeout(PATIENCE, &mut beat), sleep(until_tick(EVERY))).0.is_ok() };
        let is_felt = tokio::select! {
            done = &mut work => return done,
            is_felt = is_felt => is_felt,
        };
        if !is_felt {
            tracing::error!("the request threads are stalled; this broker sends no heartbeats until they resume");
            let _ = beat.await;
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
        let mut heartbeat = Box::pin(while_it_beats(data.handle().clone(), sleep(PATIENCE * 2)));
        assert!(timeout(PATIENCE * 10, &mut heartbeat).await.is_err());
        let drive = || data.block_on(data.spawn(async {}));
        std::thread::scope(|scope| scope.spawn(drive).join().unwrap().unwrap());
        assert!(heartbeat.now_or_never().is_some());
        data.shutdown_background();
    }
}
