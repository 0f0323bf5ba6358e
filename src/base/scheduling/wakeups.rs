//! Wakes a task once for all partitions of a request, response or commit.
//!
//! A task that is woken for the first partition runs on another thread at once. It finds only that
//! partition, and needs another message for the others.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use tokio::sync::Notify;

thread_local! {
    static IS_COALESCING: Cell<bool> = const { Cell::new(false) };
    static DEFERRED: RefCell<Vec<Arc<Notify>>> = const { RefCell::new(Vec::new()) };
}

/// Delays each [`notify`] of this thread until `work` returns or unwinds. `work` must not wait for
/// the tasks that it notifies.
pub fn coalesce_wakeups<T>(work: impl FnOnce() -> T) -> T {
    let _scope = Scope { is_nested: IS_COALESCING.replace(true) };
    work()
}

/// [`Notify::notify_one`], now or at the end of [`coalesce_wakeups`].
pub fn notify(waiter: &Arc<Notify>) {
    if !IS_COALESCING.get() {
        return waiter.notify_one();
    }
    DEFERRED.with_borrow_mut(|deferred| {
        if !deferred.iter().any(|known| Arc::ptr_eq(known, waiter)) {
            deferred.push(waiter.clone());
        }
    });
}

struct Scope {
    is_nested: bool,
}

impl Drop for Scope {
    fn drop(&mut self) {
        if !self.is_nested {
            IS_COALESCING.set(false);
            let mut deferred = DEFERRED.take();
            deferred.drain(..).for_each(|waiter| waiter.notify_one());
            // Keeps the allocation.
            DEFERRED.set(deferred);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::panic::{AssertUnwindSafe, catch_unwind};

    #[test]
    fn a_waiter_is_notified_when_the_outermost_scope_ends_even_by_a_panic() {
        let waiter = Arc::new(Notify::new());
        let is_notified = || waiter.notified().now_or_never().is_some();
        coalesce_wakeups(|| {
            coalesce_wakeups(|| notify(&waiter));
            assert!(!is_notified());
        });
        assert!(is_notified());
        let panics = || {
            notify(&waiter);
            panic!("on purpose")
        };
        assert!(catch_unwind(AssertUnwindSafe(|| coalesce_wakeups::<()>(panics))).is_err() && is_notified());
        notify(&waiter);
        assert!(is_notified());
    }
}
