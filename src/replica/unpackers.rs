//! Where batches are unpacked: for a search by time, for a compacted topic's keys, for another codec, for a reader over HTTP.
//!
//! A few kilobytes may unpack to gigabytes, and take a core meanwhile. So it is done on threads for such work, within one part of `memory.budget`, which has a
//! **seat** for each core (4 to 16). Work is first tried with what one seat allows; the rare batch that needs more is tried again with all of them. First come, first
//! served, and who has a seat waits for no other memory.

use crate::storage::blocking;
use std::sync::Arc;
use std::thread::available_parallelism;
use tokio::sync::Semaphore;

/// Bytes of memory for each that is unpacked: itself, and the codec's window or what is made of it.
const COST: usize = 2;
pub(super) const SEATS_MIN: usize = 4;
const SEATS_MAX: usize = 16;

/// Of one node; cloning shares it.
#[derive(Clone, Debug)]
pub struct Unpackers {
    free: Arc<Semaphore>,
    seats: u32,
    plain_bytes_max: usize,
}

impl Default for Unpackers {
    fn default() -> Self {
        Self::new(128 << 20)
    }
}

impl Unpackers {
    /// With so many bytes of memory.
    pub fn new(bytes: usize) -> Self {
        let seats = available_parallelism().map_or(1, usize::from).clamp(SEATS_MIN, SEATS_MAX);
        Self { free: Arc::new(Semaphore::new(seats)), seats: seats as u32, plain_bytes_max: bytes / COST }
    }

    /// Runs `work`, which is told how many bytes it may unpack; once more with the most there is, if its error says that it `needs_more`. `None`: the process is ending.
    pub async fn run<T: Send + 'static, E: Send + 'static>(
        &self,
        work: impl FnOnce(usize) -> Result<T, E> + Clone + Send + 'static,
        needs_more: fn(&E) -> bool,
    ) -> Option<Result<T, E>> {
        match self.with_seats(1, work.clone()).await? {
            Err(error) if needs_more(&error) => self.with_seats(self.seats, work).await,
            done => Some(done),
        }
    }

    async fn with_seats<T: Send + 'static>(
        &self,
        seats: u32,
        work: impl FnOnce(usize) -> T + Send + 'static,
    ) -> Option<T> {
        let taken = self.free.clone().acquire_many_owned(seats).await.ok()?;
        let limit = self.plain_bytes_max / self.seats as usize * seats as usize;
        blocking(move || {
            // Whoever has asked may have gone: the work goes on, and keeps its seats until it is done.
            let _taken = taken;
            work(limit)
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
        let (unpackers, allowed) = (Unpackers::new(MOST * COST), Arc::new(AtomicUsize::new(0)));
        let unpack = |bytes: usize| {
            let allowed = allowed.clone();
            let work = move |limit| {
                assert!(allowed.fetch_add(limit, Ordering::SeqCst) + limit <= MOST);
                std::thread::sleep(std::time::Duration::from_millis(1));
                allowed.fetch_sub(limit, Ordering::SeqCst);
                if bytes <= limit { Ok(bytes) } else { Err(limit) }
            };
            unpackers.run(work, |_| true)
        };
        let done = join_all([1, MOST, MOST + 1].repeat(30).into_iter().map(unpack)).await;
        assert_eq!(done, [Some(Ok(1)), Some(Ok(MOST)), Some(Err(MOST))].repeat(30));
    }
}
