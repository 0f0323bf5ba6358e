//! Records what each client of this broker does, for `rookery clients`, metrics and findings.
//!
//! A *client* is the connections that agree in user, client id, address and software. A *family* is
//! the clients whose ids differ only in numbers and random words, such as `producer-*`.
//!
//! | file | job |
//! |---|---|
//! | `meter.rs` | counts the requests of one connection |
//! | `usage.rs` | the counts of the last minute, and the topics in use |
//! | `departed.rs` | keeps the usage of closed connections, in bounded memory |
//! | `problems.rs` | finds the clients that need an operator's attention |
//! | `report.rs` | builds the rows that a caller may see |
//!
//! # Invariants
//!
//! 1. A request locks only its own connection's meter, and reads no clock: time is a number of
//!    seconds that [`Clients::tick`] advances. It allocates only at a connection's first request
//!    and first use of a topic.
//! 2. The table is locked when a connection opens or closes, and for snapshots. A connection's
//!    usage moves to the departed clients under that lock, so a snapshot has it exactly once.
//! 3. Lock order: the table, then a meter.
//! 4. Clients choose their names, so the numbers of rows, topics and metric labels are limited. A
//!    name that was only claimed in a failed login never becomes a label, and is kept only if
//!    that user exists.

mod departed;
mod meter;
mod problems;
mod report;
#[cfg(test)]
mod tests;
mod usage;

pub use meter::Meter;

use departed::DepartedClients;
use meter::{Identity, Shared};
use metrics::Counter;
use parking_lot::Mutex;
use problems::ClientProblems;
use rookery_api::CloseConnections;
use rookery_base::findings::Finding;
use rookery_base::stalls::shorten;
use rookery_base::text::escape;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use usage::Usage;

/// The users with metric series of their own. Later ones share the empty label.
const LABELED_USERS_MAX: usize = 1000;
const LABEL_BYTES_MAX: usize = 256;
/// The seconds between two updates of the metrics and the findings.
const REVIEW_SECONDS: u32 = 5;

/// The clients of one broker.
pub struct Clients {
    started: Instant,
    /// The seconds from `started` to the last tick.
    now: Arc<AtomicU32>,
    table: Mutex<Table>,
    problems: Mutex<Arc<ClientProblems>>,
}

#[derive(Default)]
struct Table {
    last_id: u64,
    reviewed: u32,
    open: HashMap<u64, Arc<Shared>>,
    /// Apart, so that failed logins cannot crowd out the clients that have logged in.
    logged_in: DepartedClients,
    not_logged_in: DepartedClients,
    /// The received and the sent bytes of each user.
    counters: HashMap<Arc<str>, [Counter; 2]>,
}

/// Lists a connection as open until it is dropped.
pub struct OpenConnection {
    clients: Arc<Clients>,
    id: u64,
    shared: Arc<Shared>,
}

impl Default for Clients {
    fn default() -> Self {
        Self { started: Instant::now(), now: Arc::default(), table: Mutex::default(), problems: Mutex::default() }
    }
}

impl Clients {
    /// How often [`Self::tick`] must be called.
    pub const TICK: Duration = Duration::from_secs(1);

    /// Registers a connection that `stop` closes. Without `stop`, it stands for one request of the
    /// HTTP API, and does not count as a connection.
    pub fn open(self: &Arc<Self>, address: IpAddr, stop: Option<CancellationToken>) -> OpenConnection {
        let shared = Arc::new(Shared::new(address, stop, self.now.clone()));
        let mut table = self.table.lock();
        table.last_id += 1;
        let id = table.last_id;
        table.open.insert(id, shared.clone());
        OpenConnection { clients: self.clone(), id, shared }
    }

    /// Advances the time. Every few seconds it also visits all connections, to update the metrics
    /// and the findings.
    pub fn tick(&self) {
        let now = u32::try_from(self.started.elapsed().as_secs()).unwrap_or(u32::MAX);
        self.now.store(now, Ordering::Relaxed);
        let mut table = self.table.lock();
        if now - table.reviewed < REVIEW_SECONDS {
            return;
        }
        table.reviewed = now;
        table.logged_in.expire(now);
        table.not_logged_in.expire(now);
        let mut detector = problems::ProblemDetector::new(now);
        table.departed().for_each(|(identity, usage)| detector.add(identity, usage));
        let open = Vec::from_iter(table.open.values().cloned());
        drop(table);
        let mut traffic = Vec::new();
        for connection in open {
            let mut state = connection.state.lock();
            state.usage.forget_unused_topics(now);
            detector.add(&state.identity, &state.usage);
            traffic.extend(state.take_unreported());
        }
        let mut table = self.table.lock();
        traffic.into_iter().for_each(|(user, bytes)| table.count_bytes(user, bytes));
        drop(table);
        *self.problems.lock() = Arc::new(detector.finish());
    }

    /// The findings about clients, as of the last update.
    pub fn findings(&self) -> Vec<Finding> {
        self.problems.lock().findings.clone()
    }

    /// Stops the matching connections from reading requests, which closes them. Returns their
    /// number.
    pub fn close(&self, request: &CloseConnections) -> usize {
        let mut open = Vec::from_iter(self.table.lock().open.values().cloned());
        open.retain(|connection| {
            let identity = &connection.state.lock().identity;
            // Evidence: a completed login. The name alone is not enough: anyone can claim it.
            identity.is_logged_in
                && *identity.user == *request.user
                && request.client_id.as_deref().is_none_or(|id| *identity.client_id == *id)
                && request.address.is_none_or(|address| identity.address == Some(address.to_canonical()))
        });
        let stops = open.iter().filter_map(|connection| connection.stop.as_ref());
        let running: Vec<_> = stops.filter(|stop| !stop.is_cancelled()).collect();
        running.iter().for_each(|stop| stop.cancel());
        running.len()
    }
}

impl Table {
    fn departed(&self) -> impl Iterator<Item = &(Identity, Usage)> {
        self.logged_in.rows().chain(self.not_logged_in.rows())
    }

    fn count_bytes(&mut self, user: Arc<str>, [received, sent]: [u64; 2]) {
        let has_label = self.counters.len() < LABELED_USERS_MAX || self.counters.contains_key(&user);
        let counters = self.counters.entry(if has_label { user } else { Arc::default() }).or_insert_with_key(|user| {
            let label = shorten(escape(user).into_owned(), LABEL_BYTES_MAX);
            [
                metrics::counter!("rookery_user_received_bytes_total", "user" => label.clone()),
                metrics::counter!("rookery_user_sent_bytes_total", "user" => label),
            ]
        });
        counters[0].increment(received);
        counters[1].increment(sent);
    }
}

impl OpenConnection {
    /// The handle through which the connection's requests are counted.
    pub fn meter(&self) -> Meter {
        Meter(Some(self.shared.clone()))
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        let mut table = self.clients.table.lock();
        table.open.remove(&self.id);
        let mut state = self.shared.state.lock();
        if let Some((user, bytes)) = state.take_unreported() {
            table.count_bytes(user, bytes);
        }
        // A port probe is not a client.
        if state.has_requests || state.usage.last_fault.is_some() {
            let departed = if state.identity.is_logged_in { &mut table.logged_in } else { &mut table.not_logged_in };
            departed.add(&state.identity, &state.usage, self.shared.now());
        }
    }
}

impl std::fmt::Debug for Clients {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Clients").finish_non_exhaustive()
    }
}
