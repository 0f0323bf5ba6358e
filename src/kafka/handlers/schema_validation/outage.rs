//! Fails quickly during an outage of the registry, because a waiting request holds its memory and
//! delays the other topics of its connection.

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// How long a request waits for a registry that has failed within `PERIOD`.
const TIMEOUT: Duration = Duration::from_millis(50);
const PERIOD: Duration = Duration::from_secs(30);

pub(super) struct Outage<E> {
    /// The last failure, unless a success has followed it.
    failure: Arc<Mutex<Option<(Instant, E)>>>,
    probe: Arc<Semaphore>,
}

impl<E: Clone + Send + 'static> Outage<E> {
    pub fn new() -> Self {
        Self { failure: Arc::default(), probe: Arc::new(Semaphore::new(1)) }
    }

    /// Runs `attempt`. After a recent failure, it waits only for `TIMEOUT` and then returns that
    /// failure. One such attempt at a time continues in the background, so that a slow success ends
    /// the outage.
    pub async fn attempt<T: Send + 'static>(
        &self,
        attempt: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> Result<T, E> {
        let recent = self.failure.lock().clone().filter(|(at, _)| at.elapsed() < PERIOD);
        let failure = self.failure.clone();
        let mut attempt = Box::pin(async move {
            let result = attempt.await;
            *failure.lock() = result.as_ref().err().map(|error| (Instant::now(), error.clone()));
            result
        });
        let Some((_, error)) = recent else { return attempt.await };
        if let Ok(result) = timeout(TIMEOUT, &mut attempt).await {
            return result;
        }
        if let Ok(permit) = self.probe.clone().try_acquire_owned() {
            tokio::spawn(async move {
                let _permit = permit;
                let _ = attempt.await;
            });
        }
        Err(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn a_success_that_is_slower_than_the_timeout_ends_the_outage() {
        let outage = Outage::new();
        let slow = |result: Result<(), &'static str>| async move {
            sleep(4 * TIMEOUT).await;
            result
        };
        assert_eq!(outage.attempt(slow(Err("down"))).await, Err("down"));
        let began = Instant::now();
        assert_eq!(outage.attempt(slow(Ok(()))).await, Err("down"));
        assert_eq!(began.elapsed(), TIMEOUT);
        sleep(4 * TIMEOUT).await;
        assert_eq!(outage.attempt(slow(Ok(()))).await, Ok(()));
    }
}
