//! Runs disk I/O on tokio's blocking threads, so that it does not stall async tasks.

/// Runs `work` on a blocking thread. Returns `None` if the runtime shut down before it started.
///
/// # Panics
/// If `work` panics. The panic resumes in the caller, so that the bug is not hidden.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    #[cfg(any(test, feature = "testing"))]
    if inline::is_on() {
        return Some(work());
    }
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => Some(result),
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => None,
    }
}

/// Starts `work` on a blocking thread now. A spawned task that calls [`blocking`] would start it
/// only after the caller yields, because tokio keeps a new task for the worker that spawned it.
pub fn start_blocking(work: impl FnOnce() + Send + 'static) {
    #[cfg(any(test, feature = "testing"))]
    if inline::is_on() {
        tokio::spawn(async move { work() });
        return;
    }
    tokio::task::spawn_blocking(work);
}

/// Runs blocking work on the calling thread: a simulation has one thread, and no real disk.
#[cfg(any(test, feature = "testing"))]
pub mod inline {
    use std::cell::Cell;

    thread_local! {
        static INLINE: Cell<bool> = const { Cell::new(false) };
    }

    pub(crate) fn is_on() -> bool {
        INLINE.get()
    }

    /// Enables inline execution for the current thread.
    pub fn turn_on() {
        INLINE.set(true);
    }
}
