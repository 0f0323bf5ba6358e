//! Polls only those futures of a task that were woken.

use futures_util::FutureExt;
use futures_util::future::Either;
use futures_util::task::AtomicWaker;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// Polls a future once, and then only after it was woken. It allocates, so it suits long-lived
/// futures: each poll of `cancelled()`, for example, takes locks that all connections share.
pub struct Gated<F> {
    future: F,
    signal: Arc<Signal>,
    /// Wakes `signal`.
    waker: Waker,
}

struct Signal {
    is_woken: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake();
    }
}

impl<F> Gated<F> {
    pub fn new(future: F) -> Self {
        let signal = Arc::new(Signal { is_woken: AtomicBool::new(true), task: AtomicWaker::new() });
        Self { future, waker: signal.clone().into(), signal }
    }
}

impl<F: Future + Unpin> Gated<F> {
    fn poll_if_woken(&mut self) -> Poll<F::Output> {
        if self.signal.is_woken.swap(false, Ordering::AcqRel) {
            self.future.poll_unpin(&mut Context::from_waker(&self.waker))
        } else {
            Poll::Pending
        }
    }
}

impl<F: Future + Unpin> Future for Gated<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.signal.task.register(cx.waker());
        self.poll_if_woken()
    }
}

/// Runs both futures until one completes. When `reader` wakes `writer`, the writer runs in the same
/// poll and the task is not woken.
///
/// A writer that is already woken runs first, so a reader that always spends the cooperative budget
/// cannot starve it. The writer must run out of work without the reader.
pub fn pipeline<R: Future + Unpin, W: Future + Unpin>(
    reader: R,
    writer: W,
) -> impl Future<Output = Either<R::Output, W::Output>> {
    let mut reader = Gated::new(reader);
    let mut writer = Gated::new(writer);
    poll_fn(move |cx| {
        // Each is polled below, which registers the task again and notices any wake-up until then.
        reader.signal.task.take();
        writer.signal.task.take();
        if let Poll::Ready(output) = writer.poll_if_woken() {
            return Poll::Ready(Either::Right(output));
        }
        if let Poll::Ready(output) = reader.poll_unpin(cx) {
            return Poll::Ready(Either::Left(output));
        }
        writer.poll_unpin(cx).map(Either::Right)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::pin::pin;
    use tokio::sync::{mpsc, oneshot};
    use tokio::task::coop::consume_budget;

    #[test]
    fn a_gated_future_is_polled_again_only_after_a_wake_up() {
        let (send, mut receive) = oneshot::channel();
        let polls = Cell::new(0);
        let mut gated = Gated::new(poll_fn(|cx| {
            polls.set(polls.get() + 1);
            receive.poll_unpin(cx)
        }));
        for _ in 0..3 {
            assert!((&mut gated).now_or_never().is_none());
        }
        send.send(7).unwrap();
        assert_eq!((gated.now_or_never(), polls.get()), (Some(Ok(7)), 2));
    }

    #[test]
    fn the_writer_runs_in_the_readers_poll_without_waking_the_task() {
        let (socket, mut requests) = mpsc::unbounded_channel();
        let (queue, mut responses) = mpsc::unbounded_channel();
        let written = Cell::new(0);
        let reader = pin!(async {
            while let Some(request) = requests.recv().await {
                queue.send(request).unwrap();
            }
        });
        let writer = pin!(async {
            while let Some(response) = responses.recv().await {
                written.set(response);
            }
        });
        let mut task = Gated::new(pipeline(reader, writer));
        // Other tasks may also queue responses.
        for (number, sender) in [(1, &socket), (2, &socket), (3, &queue), (4, &socket)] {
            sender.send(number).unwrap();
            assert!(task.poll_if_woken().is_pending());
            assert_eq!(written.get(), number);
            assert!(!task.signal.is_woken.load(Ordering::Acquire));
        }
    }

    #[tokio::test]
    async fn a_reader_that_never_waits_does_not_starve_the_writer() {
        let work = async |steps| {
            for _ in 0..steps {
                consume_budget().await;
            }
        };
        assert!(matches!(pipeline(pin!(work(10_000)), pin!(work(1000))).await, Either::Right(())));
    }
}
