//! Released functions that the broker no longer calls. They keep working; add nothing that is new.

use crate::{LocalIdentity, PeerConfig, PeerEvents, PeerServer, PeerServices};
use std::io;
use std::net::SocketAddr;

impl PeerServer {
    /// [`Self::bind_secured`] without a cluster secret.
    #[deprecated(note = "the broker does not use this")]
    pub fn bind(
        address: SocketAddr,
        identity: LocalIdentity,
        services: PeerServices,
        config: PeerConfig,
        events: PeerEvents,
    ) -> io::Result<Self> {
        Self::bind_secured(address, identity, services, config, events, None)
    }
}
