//! Bounds the connections that have not authenticated yet, in number and in time.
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

/// Why a login was cut short.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LoginCut {
    #[error("the client did not authenticate in time")]
    TimedOut,
    #[error("too many connections are waiting to authenticate")]
    Evicted,
}

/// The unauthenticated connections of a port, or of all Kafka listeners.
#[derive(Debug)]
pub(crate) struct PendingLogins {
    max: usize,
    limit: Duration,
    table: Mutex<Table>,
}

/// The logins of one address, by order of arrival.
type Logins = BTreeMap<u64, CancellationToken>;

#[derive(Debug, Default)]
struct Table {
    last_id: u64,
    count: usize,
    by_address: BTreeMap<IpAddr, Logins>,
    /// Each address with its number of logins and its oldest one. The last entry is evicted next.
    ranking: BTreeSet<(usize, Reverse<u64>, IpAddr)>,
}

impl Table {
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

    pub fn admit(self: &Arc<Self>, address: IpAddr) -> PendingLogin {
        let mut table = self.table.lock();
        if table.count >= self.max
            && let Some(&(_, _, busiest)) = table.ranking.last()
            && let Some((_, oldest)) = table.update(busiest, Logins::pop_first)
        {
            oldest.cancel();
        }
        table.last_id += 1;
        let id = table.last_id;
        let evicted = CancellationToken::new();
        table.update(address, |logins| logins.insert(id, evicted.clone()));
        PendingLogin { logins: self.clone(), address, id, evicted, deadline: Instant::now() + self.limit }
    }
}

/// Counts one connection until it is dropped.
#[derive(Debug)]
pub(crate) struct PendingLogin {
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

    /// Runs one step of the login.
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
        self.logins.table.lock().update(self.address, |logins| logins.remove(&self.id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
