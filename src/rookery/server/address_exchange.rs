//! Detects that a node has moved to another address, and confirms with the voters which addresses
//! belong to this cluster and not to one that it was copied from (see `addresses`).
//!
//! `DIR/addresses.json` keeps the result across restarts. It is written in the background: until
//! then, a restart compares the same old file with the settings and detects the same move.

use super::addresses::{ADDRESS_BYTES_MAX, Addresses, Trust};
use super::context::NodeContext;
use super::error::StartError;
use super::voter_admission::VoterAdmission;
use futures_util::future::{join, join_all};
use rookery_base::config::ServerConfig;
use rookery_base::stalls::{Kind, Work};
use rookery_broker::{LocalMetadata, Metadata, MetadataCell};
use rookery_peer::rpc::Rpc;
use rookery_peer::{Lane, PeerPool, PeerServices, kind, message};
use rookery_raft::ids::NodeId;
use rookery_storage::{DataDirectory, blocking};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const ADDRESSES: Rpc<AddressRequest, AddressResponse> = Rpc::new(Lane::Controller, kind::ADDRESSES);
const RESPONSE_MAX: Duration = Duration::from_secs(3);
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// The longest pause while a voter responds and the metadata's addresses do not change.
const SETTLED_PAUSE_MAX: Duration = Duration::from_secs(30);

/// The content of `addresses.json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StoredAddresses {
    /// The node's advertised peer address.
    pub peer: String,
    /// The voters or bootstrap servers of its settings.
    controllers: BTreeSet<String>,
    /// The addresses of [`Trust::Only`].
    confirmed: Option<BTreeSet<String>>,
}

impl StoredAddresses {
    /// Reads the file, if there is one. A damaged file counts as a move from an unknown address.
    /// Blocks.
    pub fn read(directory: &DataDirectory) -> Result<Option<Self>, StartError> {
        let content = directory.read_addresses().map_err(|error| StartError::Directory(error.to_string()))?;
        Ok(content.map(|content| {
            serde_json::from_slice(&content).unwrap_or_else(|error| {
                tracing::warn!(%error, "addresses.json is damaged; assuming that this node has moved");
                Self::default()
            })
        }))
    }

    /// The trust of a node that starts with these settings on a directory that holds `stored`.
    fn trust_after(&self, stored: Option<&Self>) -> Trust {
        let Some(stored) = stored else {
            // A voter at its recorded address has not moved, even if its voter list is outdated.
            return Trust::Undecided(self.controllers.iter().chain([&self.peer]).cloned().collect());
        };
        if stored.peer != self.peer || stored.controllers.is_disjoint(&self.controllers) {
            tracing::info!(from = stored.peer, to = self.peer, "this node or its controllers have moved");
            return Trust::Only(self.controllers.clone());
        }
        stored.confirmed.as_ref().map_or(Trust::Metadata, |confirmed| Trust::Only(confirmed | &self.controllers))
    }
}

/// The configured voters or bootstrap servers. Call it before discovery fills in the voters.
pub fn controller_addresses(config: &ServerConfig) -> BTreeSet<String> {
    let voters = config.voters.iter().map(|voter| voter.address.clone());
    voters.chain(config.bootstrap_servers()).map(|address| address.to_string()).collect()
}

#[derive(Serialize, Deserialize)]
struct AddressRequest {
    /// The sender's advertised peer address.
    address: String,
}

#[derive(Serialize, Deserialize)]
struct AddressResponse {
    /// `None` if the responder trusts the metadata.
    confirmed: Option<Vec<String>>,
}

pub fn service(addresses: Arc<Addresses>, admission: Arc<VoterAdmission>) -> PeerServices {
    ADDRESSES.serve((addresses, admission), |(addresses, admission), from, request| async move {
        let AddressRequest { address } = request?;
        if address.len() > ADDRESS_BYTES_MAX {
            return Err(message::invalid("the address is too long"));
        }
        admission.note_move(&from, &address);
        addresses.confirm(vec![address]);
        Ok(AddressResponse { confirmed: addresses.confirmed() })
    })
}

/// The task that sends [`ADDRESSES`] and writes `addresses.json`.
pub struct AddressExchange {
    config: Arc<ServerConfig>,
    addresses: Arc<Addresses>,
    metadata: MetadataCell,
    pool: PeerPool,
    configured: StoredAddresses,
    stored: Option<StoredAddresses>,
}

impl AddressExchange {
    /// Creates the task. It sets the node's trust, so call it before the peer listener starts.
    pub fn new(node: &NodeContext, stored: Option<StoredAddresses>) -> Self {
        let config = node.config.clone();
        let peer = config.peer_advertised.to_string();
        let configured = StoredAddresses { peer, controllers: controller_addresses(&config), confirmed: None };
        node.addresses.set_trust(configured.trust_after(stored.as_ref()));
        Self {
            config,
            addresses: node.addresses.clone(),
            metadata: node.metadata.clone(),
            pool: node.pool.clone(),
            configured,
            stored,
        }
    }

    /// The peer address at which the directory last ran.
    pub fn stored_peer(&self) -> Option<&str> {
        self.stored.as_ref().map(|stored| stored.peer.as_str())
    }

    pub async fn run(mut self) {
        let mut write_stall = self.pool.stalls().guard(Work::new(Kind::Storage, "write addresses.json"));
        let mut voters_stall = self.pool.stalls().guard(Work::new(Kind::Peer, "find the other voters"));
        let mut has_warned = false;
        let mut pause = PAUSE_MIN;
        loop {
            let has_moved = self.is_registered_elsewhere();
            if let Some(LocalMetadata::Voter { candidates, .. }) = self.metadata.get() {
                candidates.set_moved(has_moved);
            }
            // The address book is restricted while this node uses only confirmed addresses.
            let has_response = (has_moved || self.pool.book().is_restricted()) && self.exchange().await;
            let unusable_voters = self.unusable_voters();
            match &unusable_voters {
                Some(unusable_voters) => voters_stall.failed(unusable_voters),
                None => voters_stall.succeeded(),
            }
            if let Some(unusable_voters) = unusable_voters.as_ref().filter(|_| pause >= PAUSE_MAX && !has_warned) {
                tracing::warn!("{unusable_voters}");
                has_warned = true;
            }
            let is_settled = has_response && !has_moved && unusable_voters.is_none();
            let pause_max = if is_settled { SETTLED_PAUSE_MAX } else { PAUSE_MAX };
            match self.store().await {
                Ok(()) => write_stall.succeeded(),
                Err(error) => write_stall.failed(error),
            }
            sleep(PAUSE_MIN).await;
            let has_changed = timeout(pause, self.addresses.changed.notified()).await.is_ok();
            pause = if has_changed { PAUSE_MIN } else { pause_max.min(pause * 2) };
        }
    }

    /// A message that names the voters for which this node has no address that it may use.
    fn unusable_voters(&self) -> Option<String> {
        let unknown = self.addresses.voters().into_iter().filter(|voter| self.pool.book().get(*voter).is_none());
        let unknown: Vec<String> = unknown.map(|voter| voter.to_string()).collect();
        (!unknown.is_empty()).then(|| {
            format!(
                "this node or its controllers have moved, so it does not use the stored address of voter {}: list \
                 every voter in controller.quorum.voters",
                unknown.join(", ")
            )
        })
    }

    /// Whether this controller's broker is registered at another address. Such a voter must
    /// announce its address before it can register (`voter_admission`).
    fn is_registered_elsewhere(&self) -> bool {
        let image = self.metadata.image();
        let broker = image.cluster.broker(self.config.node_id).filter(|_| self.config.is_controller);
        broker.is_some_and(|broker| broker.record.peer_address.to_string() != self.configured.peer)
    }

    /// Exchanges addresses with the voters, and returns whether one responded.
    async fn exchange(&self) -> bool {
        let probes = self.addresses.candidates().into_iter().map(|(address, caller)| async move {
            if self.pool.identify(&address, RESPONSE_MAX).await.is_some_and(|found| found.incarnation == caller) {
                self.addresses.confirm(vec![address]);
            }
        });
        let requests = self.addresses.voters().into_iter().map(|voter| self.exchange_with(voter));
        let (_, responded) = join(join_all(probes), join_all(requests)).await;
        responded.contains(&true)
    }

    async fn exchange_with(&self, voter: NodeId) -> bool {
        let request = AddressRequest { address: self.configured.peer.clone() };
        match ADDRESSES.call(&self.pool, voter, &request, RESPONSE_MAX).await {
            Ok(AddressResponse { confirmed: Some(addresses) }) => self.addresses.confirm(addresses),
            Ok(AddressResponse { confirmed: None }) => self.addresses.set_trust(Trust::Metadata),
            Err(error) => {
                tracing::debug!(%error, "cannot confirm addresses with a voter");
                return false;
            }
        }
        true
    }

    async fn store(&mut self) -> std::io::Result<()> {
        let confirmed = match self.addresses.trust() {
            Trust::Undecided(_) => return Ok(()),
            Trust::Metadata => None,
            Trust::Only(confirmed) => Some(confirmed),
        };
        let current = StoredAddresses { confirmed, ..self.configured.clone() };
        if self.stored.as_ref() != Some(&current) {
            let path = self.config.data_dir.clone();
            let content = serde_json::to_vec_pretty(&current)?;
            blocking(move || DataDirectory::write_addresses(&path, &content)).await.transpose()?;
            self.stored = Some(current);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_drops_the_confirmed_addresses_and_a_restart_keeps_them() {
        let set = |names: &str| names.chars().map(String::from).collect::<BTreeSet<_>>();
        let at = |peer: &str, controllers| StoredAddresses {
            peer: peer.into(),
            controllers: set(controllers),
            confirmed: None,
        };
        let original = at("a", "bc");
        let moved = StoredAddresses { confirmed: Some(set("bcd")), ..original.clone() };
        assert_eq!(at("a", "bx").trust_after(Some(&original)), Trust::Metadata);
        assert_eq!(at("a", "bx").trust_after(Some(&moved)), Trust::Only(set("bcdx")));
        assert_eq!(original.trust_after(None), Trust::Undecided(set("abc")));
        for stored in [original, moved, StoredAddresses::default()] {
            assert_eq!(at("x", "bc").trust_after(Some(&stored)), Trust::Only(set("bc")));
            assert_eq!(at("a", "xy").trust_after(Some(&stored)), Trust::Only(set("xy")));
        }
    }
}
