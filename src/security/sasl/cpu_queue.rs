//! Runs the expensive part of logins on at most a quarter of the cores, off the async runtimes.
//!
//! A login passes three first-come, first-served queues: that of its user at its address, that of
//! its address, and that of the workers. So addresses take turns, the users of an address take
//! turns, and a thousand attempts for one user delay another user by one attempt. A login that is
//! dropped while it waits costs nothing.

use super::AuthError;
use std::hash::{BuildHasher, Hash, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::{Mutex, MutexGuard, Semaphore};

/// Keys share this many queues by a secret hash, so the memory does not depend on the clients.
const QUEUES: usize = 1024;

struct Queues {
    hasher: RandomState,
    queues: Vec<Mutex<()>>,
}

impl Queues {
    fn new() -> Self {
        Self { hasher: RandomState::new(), queues: (0..QUEUES).map(|_| Mutex::new(())).collect() }
    }

    fn of(&self, key: impl Hash) -> &Mutex<()> {
        &self.queues[self.hasher.hash_one(key) as usize % QUEUES]
    }
}

pub(super) struct CpuQueue {
    users: Queues,
    addresses: Queues,
    workers: Arc<Semaphore>,
}

/// Keeps a login first in the queues of its user and its address, until it is dropped.
pub(super) struct Turn<'a> {
    _heads: [MutexGuard<'a, ()>; 2],
    workers: &'a Arc<Semaphore>,
}

impl CpuQueue {
    pub fn new() -> Self {
        let workers = std::thread::available_parallelism().map_or(1, |cores| (cores.get() / 4).max(1));
        Self { users: Queues::new(), addresses: Queues::new(), workers: Arc::new(Semaphore::new(workers)) }
    }

    pub async fn turn(&self, from: IpAddr, user: &str) -> Turn<'_> {
        let user = self.users.of((from, user)).lock().await;
        let address = self.addresses.of(from).lock().await;
        Turn { _heads: [user, address], workers: &self.workers }
    }
}

impl Turn<'_> {
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, AuthError> {
        let worker = self.workers.clone().acquire_owned().await;
        let running = tokio::task::spawn_blocking(move || {
            // The work keeps its permit even if the client disconnects.
            let _worker = worker;
            work()
        });
        running.await.map_err(|_| "the verification was interrupted".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test]
    async fn many_attempts_for_one_user_do_not_delay_another_user_at_the_same_address() {
        let queue = &CpuQueue::new();
        let from = IpAddr::from([127, 0, 0, 1]);
        let collides = |user: &str| std::ptr::eq(queue.users.of((from, user)), queue.users.of((from, "busy")));
        let other = ["a", "b", "c", "d"].into_iter().find(|user| !collides(user)).unwrap();
        let served = &AtomicUsize::new(0);
        let attempts = ["busy"; 20].into_iter().chain([other]).map(|user| async move {
            let _turn = queue.turn(from, user).await;
            tokio::task::yield_now().await;
            served.fetch_add(1, Ordering::Relaxed)
        });
        assert_eq!(join_all(attempts).await.last(), Some(&1));
    }
}
