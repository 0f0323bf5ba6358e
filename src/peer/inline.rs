//! Requests that run in their connection's task, which saves a spawn and a hand-off to the writer.

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, poll_immediate};
use parking_lot::Mutex;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;

/// Maximum waiting inline requests per connection. They share one waker, so each wake-up polls them
/// all. A follower has only one fetch waiting at a time.
const WAITING_MAX: usize = 4;

/// The inline requests of one connection that wait. Only the connection's task takes the lock.
#[derive(Default)]
pub(super) struct InlineRequests(Mutex<Vec<BoxFuture<'static, ()>>>);

impl InlineRequests {
    pub fn is_full(&self) -> bool {
        self.0.lock().len() >= WAITING_MAX
    }

    /// Runs `request` until it first waits. Only the reader that [`run_with`](Self::run_with) polls
    /// may call this. As in a task, a panic ends only the request.
    pub fn start(&self, request: impl Future<Output = ()> + Send + 'static) -> impl Future<Output = ()> {
        let mut request = AssertUnwindSafe(request).catch_unwind().map(drop).boxed();
        async move {
            if poll_immediate(&mut request).await.is_none() {
                self.0.lock().push(request);
            }
        }
    }

    /// Runs the waiting requests and `reader`, until `reader` completes.
    pub fn run_with<F: Future + Unpin>(&self, mut reader: F) -> impl Future<Output = F::Output> + Unpin {
        poll_fn(move |cx| {
            self.0.lock().retain_mut(|request| request.poll_unpin(cx).is_pending());
            reader.poll_unpin(cx)
        })
    }

    /// Removes the unfinished requests.
    pub fn take(&self) -> Vec<BoxFuture<'static, ()>> {
        std::mem::take(&mut self.0.lock())
    }
}
