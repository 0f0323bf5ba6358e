//! An openraft runtime whose randomness a simulation can seed. Every build uses it, so that tests
//! and releases have the same types.

#[cfg(any(test, feature = "testing"))]
use super::seeded_runtime::{lateness, next_seed};
use openraft::async_runtime::{Select2, Select3, Select4};
use openraft::{AsyncRuntime, OptionalSend};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use std::io;
use std::time::Duration;

/// Delegates to `Rt`. On a thread that a simulation has seeded, random numbers, and with them the
/// election timeouts, come from that seed. With `LATE`, a simulation can also delay timers.
#[derive(Debug)]
pub struct Seedable<Rt, const LATE: bool = false>(Rt);

impl<Rt: AsyncRuntime, const LATE: bool> AsyncRuntime for Seedable<Rt, LATE> {
    type JoinError = Rt::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = Rt::JoinHandle<T>;
    type Sleep = Rt::Sleep;
    type Instant = Rt::Instant;
    type TimeoutError = Rt::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Rt::Timeout<R, T>;
    type ThreadLocalRng = SmallRng;
    type Mpsc = Rt::Mpsc;
    type Watch = Rt::Watch;
    type Oneshot = Rt::Oneshot;
    type Mutex<T: OptionalSend + 'static> = Rt::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        Rt::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        #[cfg(any(test, feature = "testing"))]
        let duration = if LATE { duration.saturating_add(lateness()) } else { duration };
        Rt::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        #[cfg(any(test, feature = "testing"))]
        let deadline = if LATE { deadline + lateness() } else { deadline };
        Rt::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        Rt::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        Rt::timeout_at(deadline, future)
    }

    fn select2<A, B>(a: A, b: B) -> impl Future<Output = Select2<A::Output, B::Output>> + OptionalSend
    where
        A: Future + OptionalSend,
        B: Future + OptionalSend,
    {
        Rt::select2(a, b)
    }

    fn select3<A, B, C>(
        a: A,
        b: B,
        c: C,
    ) -> impl Future<Output = Select3<A::Output, B::Output, C::Output>> + OptionalSend
    where
        A: Future + OptionalSend,
        B: Future + OptionalSend,
        C: Future + OptionalSend,
    {
        Rt::select3(a, b, c)
    }

    fn select4<A, B, C, D>(
        a: A,
        b: B,
        c: C,
        d: D,
    ) -> impl Future<Output = Select4<A::Output, B::Output, C::Output, D::Output>> + OptionalSend
    where
        A: Future + OptionalSend,
        B: Future + OptionalSend,
        C: Future + OptionalSend,
        D: Future + OptionalSend,
    {
        Rt::select4(a, b, c, d)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        Rt::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        #[cfg(any(test, feature = "testing"))]
        if let Some(seed) = next_seed() {
            return SmallRng::seed_from_u64(seed);
        }
        SmallRng::from_rng(&mut Rt::thread_rng())
    }

    fn new(threads: usize) -> Self {
        Self(Rt::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }

    fn spawn_blocking<F, T>(f: F) -> impl Future<Output = Result<T, io::Error>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        Rt::spawn_blocking(f)
    }
}
