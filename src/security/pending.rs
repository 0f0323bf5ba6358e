//! Bounds the connections that have not authenticated yet, in number, time and memory.
//!
//! A full table never refuses a new connection, because stalled logins would then lock out valid
//! clients. It evicts the oldest connection of the address that has the most.

use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

/// A frame of this size is part of its connection's own memory.
const SMALL_FRAME_BYTES: usize = 8 << 10;
/// For the larger frames of all logins together.
const LARGE_FRAMES_BYTES_MAX: usize = 4 << 20;

/// Why a login was cut short.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginCut {
    #[error("the client did not authenticate in time")]
    TimedOut,
    #[error("too many connections are waiting to authenticate")]
    Evicted,
}

/// The unauthenticated connections of a port, or of all Kafka listeners.
#[derive(Debug)]
pub struct PendingLogins {
    max: usize,
    limit: Duration,
    table: Mutex<Table>,
}

/// The logins of one address, by order of arrival.
type Logins = BTreeMap<u64, (Instant, CancellationToken)>;

#[derive(Debug, Default)]
struct Table {
    last_id: u64,
    count: usize,
    by_address: BTreeMap<IpAddr, Logins>,
    /// Each address with its number of logins and its oldest one. The last entry is evicted next.
    ranking: BTreeSet<(usize, Reverse<u64>, IpAddr)>,
    /// The size of each login's large frame.
    frames: BTreeMap<u64, (usize, CancellationToken)>,
}

impl Table {
    fn busiest(&self) -> Option<IpAddr> {
        self.ranking.last().map(|(_, _, address)| *address)
    }

    fn evict(&mut self, address: Option<IpAddr>) -> bool {
        let oldest = address.or(self.busiest()).and_then(|address| self.update(address, Logins::pop_first));
        oldest.inspect(|(_, (_, evicted))| evicted.cancel()).is_some()
    }

    /// Changes the logins of one address, and keeps `count` and `ranking` in step with them.
    fn update<T>(&mut self, address: IpAddr, change: impl FnOnce(&mut Logins) -> T) -> T {
        let rank = |logins: &Logins| logins.keys().next().map(|oldest| (logins.len(), Reverse(*oldest), address));
        let mut logins = self.by_address.remove(&address).unwrap_or_default();
        if let Some(rank) = rank(&logins) {
            self.count -= logins.len();
            self.ranking.remove(&rank);
        }
        let result = change(&mut logins);
        if let Some(rank) = rank(&logins) {
            self.count += logins.len();
            self.ranking.insert(rank);
            self.by_address.insert(address, logins);
        }
        result
    }
}

impl PendingLogins {
    /// Allows `max` connections at once, each for `limit`.
    pub fn new(max: usize, limit: Duration) -> Arc<Self> {
        Arc::new(Self { max, limit, table: Mutex::default() })
    }

    /// Evicts the oldest login of `address`, or of the address with the most. False if it has none.
    pub fn evict(&self, address: Option<IpAddr>) -> bool {
        self.table.lock().evict(address)
    }

    /// When the login that `evict(None)` would end was admitted.
    pub fn next_victim_began(&self) -> Option<Instant> {
        let table = self.table.lock();
        table.by_address.get(&table.busiest()?)?.values().next().map(|(began, _)| *began)
    }

    pub fn admit(self: &Arc<Self>, address: IpAddr) -> PendingLogin {
        let mut table = self.table.lock();
        if table.count >= self.max {
            table.evict(None);
        }
        table.last_id += 1;
        let id = table.last_id;
        let evicted = CancellationToken::new();
        table.update(address, |logins| logins.insert(id, (Instant::now(), evicted.clone())));
        PendingLogin { logins: self.clone(), address, id, evicted, deadline: Instant::now() + self.limit }
    }
}

/// Counts one connection until it is dropped.
#[derive(Debug)]
pub struct PendingLogin {
    logins: Arc<PendingLogins>,
    address: IpAddr,
    id: u64,
    evicted: CancellationToken,
    deadline: Instant,
}

impl PendingLogin {
    /// Resolves when the connection must be closed.
    pub async fn cut(&self) -> LoginCut {
        timeout_at(self.deadline, self.evicted.cancelled()).await.map_or(LoginCut::TimedOut, |()| LoginCut::Evicted)
    }

    /// Counts a frame in place of this login's previous one. If memory is short, the login with the
    /// largest frame is evicted, which may be this one. Waiting would let stalled logins block it.
    pub fn reserve(&self, bytes: usize) -> Result<(), LoginCut> {
        let frames = &mut self.logins.table.lock().frames;
        frames.remove(&self.id);
        if bytes > SMALL_FRAME_BYTES {
            frames.insert(self.id, (bytes.min(LARGE_FRAMES_BYTES_MAX), self.evicted.clone()));
            if frames.values().map(|(bytes, _)| bytes).sum::<usize>() > LARGE_FRAMES_BYTES_MAX
                && let Some((&largest, _)) = frames.iter().min_by_key(|(_, (bytes, _))| Reverse(*bytes))
                && let Some((_, evicted)) = frames.remove(&largest)
            {
                evicted.cancel();
            }
        }
        if self.evicted.is_cancelled() { Err(LoginCut::Evicted) } else { Ok(()) }
    }

    /// Runs one step of the login, unless the login times out or is evicted first.
    pub async fn bound<T>(&self, step: impl Future<Output = T>) -> Result<T, LoginCut> {
        tokio::select! {
            biased;
            cut = self.cut() => Err(cut),
            output = step => Ok(output),
        }
    }
}

impl Drop for PendingLogin {
    fn drop(&mut self) {
        let mut table = self.logins.table.lock();
        table.frames.remove(&self.id);
        table.update(self.address, |logins| logins.remove(&self.id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_frames_evict_each_other_and_not_a_smaller_one() {
        let logins = PendingLogins::new(1000, Duration::from_secs(10));
        let all: Vec<_> = (0..100).map(|_| logins.admit([127, 0, 0, 1].into())).collect();
        all[0].reserve(2 * SMALL_FRAME_BYTES).unwrap();
        all[1..].iter().for_each(|login| login.reserve(LARGE_FRAMES_BYTES_MAX / 4).unwrap());
        assert!((0..100).filter(|index| !all[*index].evicted.is_cancelled()).eq([0, 97, 98, 99]));
        assert_eq!(all[99].reserve(LARGE_FRAMES_BYTES_MAX), Err(LoginCut::Evicted));
        drop(all);
        assert!(logins.table.lock().frames.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_address_evicts_only_its_own_oldest_logins() {
        let logins = PendingLogins::new(4, Duration::from_secs(10));
        let quiet = logins.admit([127, 0, 0, 1].into());
        let busy: Vec<_> = (0..1000).map(|_| logins.admit([127, 0, 0, 2].into())).collect();
        assert_eq!(logins.table.lock().count, 4);
        assert_eq!(busy[996].bound(async {}).await, Err(LoginCut::Evicted));
        assert_eq!(busy[997].bound(async {}).await, Ok(()));
        assert_eq!(quiet.cut().await, LoginCut::TimedOut);
        drop((quiet, busy));
        let table = logins.table.lock();
        assert_eq!((table.count, table.by_address.len(), table.ranking.len()), (0, 0, 0));
    }
}
