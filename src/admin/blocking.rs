//! Runs a route's long computations outside the threads that serve clients.

use super::Problem;

/// Runs `work` on a blocking thread, to its end even if the client disconnects.
pub async fn off_runtime<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Problem> {
    tokio::task::spawn_blocking(work).await.map_err(|_| Problem::unavailable("the request was interrupted: retry"))
}
