//! Threads and memory for decompression: to validate produced batches, to search by time, and to
//! show records over HTTP.
//!
//! A few kilobytes may decompress to gigabytes and occupy a core meanwhile, so this work runs on
//! blocking threads, within one part of `memory.budget`. That part is divided into **seats**, one
//! per core (4 to 16). Work first runs with one seat. The rare batch that needs more memory, or
//! that decompresses to more than [`SEAT_PLAIN_BYTES`], runs again as **large work**.
//!
//! Invariants:
//! - The limits of all running work add up to at most the memory of this part.
//! - Large work runs one at a time. A large stream leaves one seat free, so that decompression
//!   bombs delay each other and not ordinary batches.
//! - Work that holds a seat waits for no other memory.

use rookery_protocol::compression::DecompressionLimits;
use rookery_storage::blocking;
use std::sync::Arc;
use std::thread::available_parallelism;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// The most that one batch may decompress to. It bounds the time that a decompression bomb takes.
pub const PLAIN_BYTES_MAX: usize = 1 << 30;
/// The most that a stream may decompress to with one seat.
const SEAT_PLAIN_BYTES: usize = 16 << 20;
/// Bytes of memory per byte decompressed into memory: itself, and the codec's window or the result.
const COST: usize = 2;
pub(super) const SEATS_MIN: usize = 4;
const SEATS_MAX: usize = 16;

/// A node's threads and memory for decompression. Clones share them.
#[derive(Clone, Debug)]
pub struct Decompressors {
    free: Arc<Semaphore>,
    large_work: Arc<Semaphore>,
    seats: u32,
    seat_bytes: usize,
}

impl Default for Decompressors {
    fn default() -> Self {
        Self::new(128 << 20)
    }
}

impl Decompressors {
    /// Divides `bytes` of memory into seats.
    pub fn new(bytes: usize) -> Self {
        let seats = available_parallelism().map_or(1, usize::from).clamp(SEATS_MIN, SEATS_MAX);
        Self {
            free: Arc::new(Semaphore::new(seats)),
            large_work: Arc::new(Semaphore::new(1)),
            seats: seats as u32,
            seat_bytes: bytes / COST / seats,
        }
    }

    /// How many pieces of ordinary work can run at once.
    pub(super) fn seats(&self) -> usize {
        self.seats as usize
    }

    /// Runs `work` that decompresses into memory, passing it the most bytes it may decompress. If
    /// its error `needs_more`, runs it again with all seats. `None` means that the process is
    /// ending.
    pub async fn run<T: Send + 'static, E: Send + 'static>(
        &self,
        work: impl FnOnce(usize) -> Result<T, E> + Clone + Send + 'static,
        needs_more: fn(&E) -> bool,
    ) -> Option<Result<T, E>> {
        self.with_retry(None, self.seats, move |bytes, _| work(bytes), needs_more).await
    }

    /// Like [`run`](Self::run), for `work` that decompresses as a stream. The second attempt may
    /// decompress [`PLAIN_BYTES_MAX`], with all seats but one. `first_attempt` is released before
    /// that, so that large work does not delay the others who wait for the caller's semaphore.
    pub async fn stream<T: Send + 'static, E: Send + 'static>(
        &self,
        first_attempt: Option<SemaphorePermit<'_>>,
        work: impl FnOnce(DecompressionLimits) -> Result<T, E> + Clone + Send + 'static,
        needs_more: fn(&E) -> bool,
    ) -> Option<Result<T, E>> {
        let limited = move |bytes: usize, is_large| {
            let plain_bytes = if is_large { PLAIN_BYTES_MAX } else { SEAT_PLAIN_BYTES };
            work(DecompressionLimits { memory_bytes: bytes * COST, ..DecompressionLimits::of(plain_bytes) })
        };
        self.with_retry(first_attempt, self.seats - 1, limited, needs_more).await
    }

    /// Like [`stream`](Self::stream), for `work` that keeps some of the records. A third attempt
    /// has all seats, so that the codec has as much memory as on produce. It may decompress only
    /// about as much as their memory, because all other work waits for it.
    pub async fn read<T: Send + 'static, E: Send + 'static>(
        &self,
        work: impl FnOnce(DecompressionLimits) -> Result<T, E> + Clone + Send + 'static,
        needs_more: fn(&E) -> bool,
    ) -> Option<Result<T, E>> {
        match self.stream(None, work.clone(), needs_more).await? {
            Err(error) if needs_more(&error) => {
                let turn = self.large_work.clone().acquire_owned().await.ok()?;
                let limited = move |bytes: usize, _| {
                    let memory_bytes = bytes * COST;
                    work(DecompressionLimits {
                        memory_bytes,
                        ..DecompressionLimits::of(memory_bytes.max(SEAT_PLAIN_BYTES))
                    })
                };
                self.with_seats(self.seats, Some(turn), limited).await
            }
            done => Some(done),
        }
    }

    /// `work` gets its memory limit and whether it runs as large work.
    async fn with_retry<T: Send + 'static, E: Send + 'static>(
        &self,
        first_attempt: Option<SemaphorePermit<'_>>,
        large_seats: u32,
        work: impl FnOnce(usize, bool) -> Result<T, E> + Clone + Send + 'static,
        needs_more: fn(&E) -> bool,
    ) -> Option<Result<T, E>> {
        match self.with_seats(1, None, work.clone()).await? {
            Err(error) if needs_more(&error) => {
                drop(first_attempt);
                let turn = self.large_work.clone().acquire_owned().await.ok()?;
                self.with_seats(large_seats, Some(turn), work).await
            }
            done => Some(done),
        }
    }

    async fn with_seats<T: Send + 'static>(
        &self,
        seats: u32,
        large_turn: Option<OwnedSemaphorePermit>,
        work: impl FnOnce(usize, bool) -> T + Send + 'static,
    ) -> Option<T> {
        let taken = self.free.clone().acquire_many_owned(seats).await.ok()?;
        let limit = self.seat_bytes * seats as usize;
        blocking(move || {
            // If the caller is cancelled, the work still keeps its permits until it is done.
            let _taken = taken;
            work(limit, large_turn.is_some())
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test]
    async fn together_they_never_may_unpack_more_than_there_is_and_one_alone_gets_all_of_it() {
        const MOST: usize = 720_720; // every number of seats divides it
        let (decompressors, allowed) = (Decompressors::new(MOST * COST), Arc::new(AtomicUsize::new(0)));
        let unpack = |bytes: usize| {
            let allowed = allowed.clone();
            let work = move |limit| {
                assert!(allowed.fetch_add(limit, Ordering::SeqCst) + limit <= MOST);
                std::thread::sleep(std::time::Duration::from_millis(1));
                allowed.fetch_sub(limit, Ordering::SeqCst);
                if bytes <= limit { Ok(bytes) } else { Err(limit) }
            };
            decompressors.run(work, |_| true)
        };
        let done = join_all([1, MOST, MOST + 1].repeat(30).into_iter().map(unpack)).await;
        assert_eq!(done, [Some(Ok(1)), Some(Ok(MOST)), Some(Err(MOST))].repeat(30));
    }

    #[tokio::test]
    async fn an_ordinary_batch_passes_any_number_of_bombs() {
        let decompressors = Decompressors::default();
        let (started, mut starts) = tokio::sync::mpsc::unbounded_channel();
        let gate = Arc::new(parking_lot::RwLock::new(()));
        let closed = gate.clone();
        let (open, opened) = std::sync::mpsc::channel::<()>();
        let (locked, is_locked) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || {
            let _guard = closed.write();
            locked.send(()).unwrap();
            let _ = opened.recv();
        });
        is_locked.await.unwrap();
        let bomb = move |limits: DecompressionLimits| {
            if limits.plain_bytes == PLAIN_BYTES_MAX {
                started.send(()).unwrap();
                drop(gate.read());
            }
            Err::<(), _>(limits.plain_bytes)
        };
        let for_bombs = decompressors.clone();
        static TURNS: Semaphore = Semaphore::const_new(1);
        let bombs = tokio::spawn(async move {
            let run = async |bomb| for_bombs.stream(TURNS.acquire().await.ok(), bomb, |_| true).await;
            join_all(vec![bomb; 40].into_iter().map(run)).await
        });
        starts.recv().await.unwrap();
        let ordinary = async {
            decompressors.stream(TURNS.acquire().await.ok(), |limits| Ok::<_, ()>(limits.plain_bytes), |_| true).await
        };
        let ordinary = tokio::time::timeout(std::time::Duration::from_secs(60), ordinary).await;
        drop(open);
        assert_eq!(ordinary, Ok(Some(Ok(SEAT_PLAIN_BYTES))));
        assert_eq!(bombs.await.unwrap(), [Some(Err(PLAIN_BYTES_MAX)); 40]);
    }
}
