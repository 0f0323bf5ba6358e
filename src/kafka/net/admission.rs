//! Connection limits of a node, across all of its listeners. They can change at run time.
//!
//! | limit | when it is reached |
//! |---|---|
//! | `max.connections` | the node stops accepting; clients wait in the TCP backlog and cost it nothing |
//! | `max.connection.creation.rate` | the same, until the rate allows the next connection |
//! | `max.connections.per.ip`, with its overrides | a new connection from that address is closed at once |
//!
//! Lowering a limit closes no existing connection. It applies to new ones.
//!
//! Connections that have not authenticated cannot use up these limits. At `max.connections.per.ip`
//! a new connection evicts the oldest pending login of its address. At `max.connections` it evicts
//! the oldest login of the address with the most pending logins, once that login is [`LOGIN_GRACE`]
//! old.
//!
//! Nor can an address that leaks connections. The node is *crowded* when it has been full for
//! [`CROWDED_AFTER`] and one address has [`CROWD_MIN`] connections or more. It then accepts again.
//! A client whose address has under half as many connections as the busiest address replaces that
//! address's newest connection. Any other client is disconnected, so that it does not block the TCP
//! backlog.

use super::login::LOGIN_TIME_MAX;
use parking_lot::Mutex;
use rookery_base::stalls::Stalls;
use rookery_security::pending::{PendingLogin, PendingLogins};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

const PENDING_LOGINS_MAX: usize = 2048;
/// The age at which a pending login may be evicted at `max.connections`. It keeps clients that
/// compete for the last connection from evicting each other forever.
const LOGIN_GRACE: Duration = Duration::from_millis(500);
/// How long the node must be full to count as crowded. It lets a burst of connections wait in the
/// TCP backlog.
const CROWDED_AFTER: Duration = Duration::from_secs(5);
const CROWD_MIN: usize = 16;

/// The connection limits of a node. The default is unlimited.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionBounds {
    /// The most connections of the node (`max.connections`).
    pub connections: usize,
    /// The most connections from one address (`max.connections.per.ip`).
    pub per_address: usize,
    /// Limits that replace `per_address` for specific addresses.
    pub overrides: BTreeMap<IpAddr, usize>,
    /// The most connections accepted per second (`max.connection.creation.rate`). 0 counts as 1.
    pub per_second: u32,
}

impl Default for ConnectionBounds {
    fn default() -> Self {
        Self { connections: usize::MAX, per_address: usize::MAX, overrides: BTreeMap::new(), per_second: u32::MAX }
    }
}

impl ConnectionBounds {
    fn of(&self, address: IpAddr) -> usize {
        self.overrides.get(&address).copied().unwrap_or(self.per_address)
    }
}

/// Counts a node's connections and enforces its [`ConnectionBounds`].
#[derive(Debug)]
pub struct Admission {
    bounds: watch::Sender<ConnectionBounds>,
    open: watch::Sender<usize>,
    clients: Mutex<Clients>,
    /// The earliest time at which the rate limit allows the next connection.
    pace: Mutex<Instant>,
    logins: Arc<PendingLogins>,
    stalls: Stalls,
}

#[derive(Debug, Default)]
struct Clients {
    /// The tokens that close each address's connections, in order of arrival.
    by_address: BTreeMap<IpAddr, BTreeMap<u64, CancellationToken>>,
    last_id: u64,
    /// Reset only when a sixteenth of the connections is free, so that turnover hides no leak.
    full_since: Option<Instant>,
}

impl Clients {
    /// The address with the most connections, their number, and when the node becomes crowded.
    fn crowd(&self) -> Option<(IpAddr, usize, Instant)> {
        let from = self.full_since? + CROWDED_AFTER;
        let (address, connections) = self.by_address.iter().max_by_key(|(_, connections)| connections.len())?;
        (connections.len() >= CROWD_MIN).then_some((*address, connections.len(), from))
    }
}

/// Why a new connection is closed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ConnectionRefusal {
    #[error("the address has reached max.connections.per.ip")]
    AddressFull,
    #[error("the node has reached max.connections, and the address holds {0} connections")]
    NodeFull(usize),
}

impl Admission {
    /// Creates an instance with these initial limits. It reports repeated refusals to `stalls`.
    pub fn new(stalls: Stalls, bounds: ConnectionBounds) -> Arc<Self> {
        Arc::new(Self {
            bounds: watch::Sender::new(bounds),
            open: watch::Sender::new(0),
            clients: Mutex::default(),
            pace: Mutex::new(Instant::now()),
            logins: PendingLogins::new(PENDING_LOGINS_MAX, LOGIN_TIME_MAX),
            stalls,
        })
    }

    /// The node's registry of work that keeps failing.
    pub(crate) fn stalls(&self) -> &Stalls {
        &self.stalls
    }

    /// Marks an admitted connection as unauthenticated, until the result is dropped.
    pub(super) fn begin_login(&self, address: IpAddr) -> PendingLogin {
        self.logins.admit(address)
    }

    /// Replaces the limits. Existing connections stay open.
    pub fn bound(&self, bounds: ConnectionBounds) {
        self.bounds.send_if_modified(|current| {
            let changed = *current != bounds;
            *current = bounds;
            changed
        });
    }

    /// Counts an accepted connection. This never fails: if several listeners have waited for the
    /// last free slot, each gets one.
    pub fn open_slot(self: &Arc<Self>) -> ConnectionSlot {
        self.open.send_modify(|open| *open += 1);
        ConnectionSlot { admission: self.clone(), address: None }
    }

    /// Waits until the node is below `max.connections`, or may evict a connection for a new one.
    pub(crate) async fn wait_for_capacity(&self) {
        let (mut open, mut bounds) = (self.open.subscribe(), self.bounds.subscribe());
        loop {
            let count = *open.borrow_and_update();
            let max = bounds.borrow_and_update().connections;
            let crowded = {
                let mut clients = self.clients.lock();
                if count < max {
                    clients.full_since = clients.full_since.filter(|_| count >= max - max / 16);
                    return;
                }
                clients.full_since.get_or_insert_with(Instant::now);
                // Not `count - max`, which stays large after an operator lowers the bound.
                let closing = count.saturating_sub(clients.by_address.values().map(BTreeMap::len).sum());
                clients.crowd().map(|(_, _, from)| from).filter(|_| closing < CROWD_MIN)
            };
            // Above the limit, an evicted connection has yet to close. Pending logins are evicted
            // first: a flood of them must not get the valid clients of the same address refused.
            let evictable = match self.logins.next_victim_began() {
                Some(began) => (count == max).then_some(began + LOGIN_GRACE),
                None => crowded,
            };
            if evictable.is_some_and(|at| at <= Instant::now()) {
                return;
            }
            // Both senders live as long as this future. Neither signals the end of a login.
            tokio::select! {
                () = sleep_until(evictable.unwrap_or_else(|| Instant::now() + LOGIN_GRACE)) => {}
                _ = open.changed() => {}
                _ = bounds.changed() => {}
            }
        }
    }

    /// Waits until the rate limit allows the next connection. After a quiet second, a burst of one
    /// second's allowance passes at once.
    pub async fn wait_for_rate_limit(&self) {
        let at = {
            let per_second = self.bounds.borrow().per_second.max(1);
            let now = Instant::now();
            let mut next = self.pace.lock();
            let earliest = now.checked_sub(Duration::from_secs(1)).unwrap_or(now);
            let due = (*next).max(earliest);
            *next = due + Duration::from_secs(1) / per_second;
            due
        };
        sleep_until(at).await;
    }
}

/// One connection's slot. It counts against the limits until it is dropped.
pub struct ConnectionSlot {
    admission: Arc<Admission>,
    /// Its key in [`Clients::by_address`].
    address: Option<(IpAddr, u64)>,
}

impl ConnectionSlot {
    /// Assigns the slot to a client at `address`, unless the limits refuse it. `close` is cancelled
    /// if the connection is evicted for another.
    pub(super) fn take(&mut self, address: IpAddr, close: CancellationToken) -> Result<(), ConnectionRefusal> {
        // An IPv4 client of an IPv6 socket is the same client.
        let address = address.to_canonical();
        let max = self.admission.bounds.borrow().of(address);
        let open = *self.admission.open.borrow();
        let is_node_full = open > self.admission.bounds.borrow().connections;
        let clients = &mut *self.admission.clients.lock();
        let count = clients.by_address.get(&address).map_or(0, BTreeMap::len);
        let logins = &self.admission.logins;
        if count >= max {
            if max == 0 || !logins.evict(Some(address)) {
                return Err(ConnectionRefusal::AddressFull);
            }
        } else if is_node_full {
            let crowd = clients.crowd().filter(|(_, _, from)| *from <= Instant::now());
            // A pending login is evicted in preference to a connection of the busiest address.
            match crowd.filter(|_| logins.next_victim_began().is_none()) {
                Some((_, most, _)) if 2 * count >= most => return Err(ConnectionRefusal::NodeFull(count)),
                Some((busiest, _, _)) => {
                    if let Some((_, newest)) = clients.by_address.get_mut(&busiest).and_then(BTreeMap::pop_last) {
                        newest.cancel();
                    }
                }
                None => _ = logins.evict(None),
            }
        }
        clients.last_id += 1;
        clients.by_address.entry(address).or_default().insert(clients.last_id, close);
        self.address = Some((address, clients.last_id));
        Ok(())
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        if let Some((address, id)) = self.address {
            let by_address = &mut self.admission.clients.lock().by_address;
            if let Some(connections) = by_address.get_mut(&address) {
                connections.remove(&id);
                if connections.is_empty() {
                    by_address.remove(&address);
                }
            }
        }
        self.admission.open.send_modify(|open| *open -= 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test]
    async fn a_place_is_free_when_one_is_given_back_or_the_bound_is_raised() {
        let bounds = |connections| ConnectionBounds { connections, ..Default::default() };
        let admission = Admission::new(Default::default(), bounds(1));
        admission.wait_for_capacity().await;
        let first = admission.open_slot();
        let mut waiting = Box::pin(admission.wait_for_capacity());
        assert!(waiting.as_mut().now_or_never().is_none());
        admission.bound(bounds(2));
        waiting.await;
        let second = admission.open_slot();
        let mut waiting = Box::pin(admission.wait_for_capacity());
        assert!(waiting.as_mut().now_or_never().is_none());
        admission.bound(bounds(1));
        drop(first);
        assert!(waiting.as_mut().now_or_never().is_none(), "one is what there may be now");
        drop(second);
        waiting.await;
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_logins_give_way_at_both_bounds_and_authenticated_connections_do_not() {
        let address = IpAddr::from([127, 0, 0, 1]);
        for (connections, per_address, wait) in [(1, 9, LOGIN_GRACE), (9, 1, Duration::ZERO)] {
            let admission =
                Admission::new(Default::default(), ConnectionBounds { connections, per_address, ..Default::default() });
            let connect = async || {
                tokio::time::timeout(LOGIN_TIME_MAX, admission.wait_for_capacity()).await.ok()?;
                let mut slot = admission.open_slot();
                slot.take(address, CancellationToken::new()).is_ok().then(|| (slot, admission.begin_login(address)))
            };
            let began = Instant::now();
            let stalled = connect().await.unwrap();
            let (_slot, valid) = connect().await.unwrap();
            stalled.1.cut().await;
            assert_eq!(began.elapsed(), wait);
            assert_eq!(valid.cut().now_or_never(), None);
            drop((stalled, valid));
            assert!(connect().await.is_none());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_that_holds_every_connection_makes_way_for_another() {
        let admission = Admission::new(Default::default(), ConnectionBounds { connections: 20, ..Default::default() });
        let connect = async |host: u8| {
            tokio::time::timeout(2 * CROWDED_AFTER, admission.wait_for_capacity())
                .await
                .expect("the client waits for ever");
            let (mut slot, close) = (admission.open_slot(), CancellationToken::new());
            slot.take([10, 0, 0, host].into(), close.clone()).map(|()| (slot, close))
        };
        let mut leaked = Vec::new();
        for _ in 0..20 {
            leaked.push(connect(1).await.unwrap());
        }
        let began = Instant::now();
        assert_eq!(connect(1).await.err(), Some(ConnectionRefusal::NodeFull(20)));
        let other = connect(2).await.unwrap();
        assert!(leaked.pop().unwrap().1.is_cancelled());
        assert_eq!(connect(1).await.err(), Some(ConnectionRefusal::NodeFull(19)));
        assert!(leaked.iter().chain([&other]).all(|(_, close)| !close.is_cancelled()));
        assert_eq!(began.elapsed(), CROWDED_AFTER);

        // Also far above a lowered bound, and after a login that ends without closing.
        admission.bound(ConnectionBounds { connections: 2, ..Default::default() });
        let login = admission.begin_login([10, 0, 0, 2].into());
        let mut third = Box::pin(connect(3));
        assert!(third.as_mut().now_or_never().is_none());
        drop(login);
        third.await.unwrap();
        assert!(leaked.pop().unwrap().1.is_cancelled() && began.elapsed() <= CROWDED_AFTER + LOGIN_GRACE);
    }

    #[tokio::test]
    async fn an_address_has_its_share() {
        let [plain, other]: [IpAddr; 2] = ["10.0.0.1", "10.0.0.2"].map(|a| a.parse().unwrap());
        let admission = Admission::new(
            Default::default(),
            ConnectionBounds { per_address: 1, overrides: [(other, 0)].into(), ..Default::default() },
        );
        let mut first = admission.open_slot();
        let admits = |address| admission.open_slot().take(address, CancellationToken::new()).is_ok();
        assert!(first.take(plain, CancellationToken::new()).is_ok());
        assert!(!admits(plain) && !admits(other));
        drop(first);
        assert!(admits(plain));
        assert_eq!((*admission.open.borrow(), admission.clients.lock().by_address.len()), (0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn connections_come_at_their_rate() {
        let admission = Admission::new(Default::default(), ConnectionBounds { per_second: 10, ..Default::default() });
        let began = Instant::now();
        for _ in 0..31 {
            admission.wait_for_rate_limit().await;
        }
        assert_eq!(began.elapsed().as_millis(), 3_000);
    }
}
