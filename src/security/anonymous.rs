//! Tracks the addresses of anonymous clients, so that an operator can find them before requiring a
//! login (`rookery doctor`).

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a client that has left, or a denial, is still reported.
pub const RECENT: Duration = Duration::from_secs(600);
/// Further addresses share one entry per listener.
const ADDRESSES_MAX: usize = 64;

/// A listener's name, and a client address unless the table was full.
type Source = (Arc<str>, Option<IpAddr>);

#[derive(Default)]
pub struct AnonymousClients(Mutex<BTreeMap<Source, Presence>>);

struct Presence {
    connections: usize,
    last_seen: Instant,
}

impl Presence {
    fn is_recent(&self, now: Instant) -> bool {
        self.connections > 0 || now - self.last_seen < RECENT
    }
}

/// Counts a connection until it is dropped.
pub struct AnonymousConnection<'a> {
    clients: &'a AnonymousClients,
    source: Source,
}

impl AnonymousClients {
    pub fn enter(&self, listener: Arc<str>, address: IpAddr) -> AnonymousConnection<'_> {
        let now = Instant::now();
        let mut source = (listener, Some(address));
        let mut clients = self.0.lock();
        if !clients.contains_key(&source) {
            clients.retain(|_, presence| presence.is_recent(now));
            // A full table drops the address, so that the client counts under "other addresses".
            source.1.take_if(|_| clients.len() >= ADDRESSES_MAX);
        }
        clients.entry(source.clone()).or_insert(Presence { connections: 0, last_seen: now }).connections += 1;
        AnonymousConnection { clients: self, source }
    }

    /// The connected and the recent clients, as `ADDRESS on LISTENER`.
    pub fn recent(&self) -> Vec<String> {
        let now = Instant::now();
        let describe = |(listener, address): &Source| match address {
            Some(address) => format!("{address} on {listener}"),
            None => format!("other addresses on {listener}"),
        };
        self.0
            .lock()
            .iter()
            .filter(|(_, presence)| presence.is_recent(now))
            .map(|(source, _)| describe(source))
            .collect()
    }
}

impl Drop for AnonymousConnection<'_> {
    fn drop(&mut self) {
        if let Some(presence) = self.clients.0.lock().get_mut(&self.source) {
            presence.connections -= 1;
            presence.last_seen = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_connected_client_is_reported_even_if_the_table_was_full() {
        let clients = AnonymousClients::default();
        let enter = |host| clients.enter("OLD".into(), [10, 0, 0, host].into());
        let _first = enter(0);
        (1..200).for_each(|host| drop(enter(host)));
        let _last = enter(200);
        assert_eq!(clients.recent().len(), ADDRESSES_MAX + 1);
        tokio::time::advance(RECENT).await;
        assert_eq!(clients.recent(), ["other addresses on OLD", "10.0.0.0 on OLD"]);
    }
}
