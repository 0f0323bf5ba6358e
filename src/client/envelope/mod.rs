//! Runs a Kafka request on a broker for a client that another component has authenticated.
//!
//! The HTTP API wraps each request and its [`Origin`] in an *envelope*, as in KIP-590, and sends it
//! to the broker's peer port, or calls the local broker. The broker dispatches it like a request
//! from a listener, so ACLs, quotas and the audit log apply. The broker trusts the origin: only
//! `peer.security=require` limits envelopes to the holders of the cluster secret.
//!
//! | file | job |
//! |---|---|
//! | this one | the format and the receiving end |
//! | `sender` | the sending end, which also enforces throttle times |
//!
//! # Invariants
//!
//! 1. No node sends an envelope to another before `metadata.version` 5 is finalized.
//! 2. A broker refuses envelopes until it serves its listeners, so its ACLs are current.
//! 3. A waiting request holds none of the peer port's memory for replication, which followers need
//!    to complete it. It counts against the listeners' request budget instead.

mod sender;

pub use sender::EnvelopeSender;

use bytes::{Buf, BufMut, Bytes};
use futures_util::future::BoxFuture;
use rookery_base::principal::Principal;
use rookery_peer::{PeerError, PeerIdentity, PeerService, ServiceFuture, message};
use rookery_protocol::codec::Segments;
use rookery_raft::record::UserGroups;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The listener name of HTTP clients in the audit log.
pub const HTTP_LISTENER: &str = "HTTP";

/// The client on whose behalf a request runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "RequestHeader", into = "RequestHeader")]
pub struct Origin {
    pub principal: Principal,
    pub address: IpAddr,
    /// Where the client connected, for the audit log.
    pub listener: Arc<str>,
}

/// The Kafka handlers of this node.
pub trait Dispatcher: Send + Sync {
    /// Runs a request for `origin`. `frame` has no length prefix. The request completes even if the
    /// future is dropped.
    fn dispatch(&self, origin: Origin, frame: Bytes) -> BoxFuture<'static, Result<DispatchedResponse, PeerError>>;
}

pub struct DispatchedResponse {
    /// With its length prefix.
    pub response: Segments,
    /// The memory reservation of the response.
    pub held: Option<Box<dyn Send>>,
    /// How long the client must wait before its next request.
    pub throttle: Duration,
}

#[derive(Serialize, Deserialize)]
struct RequestHeader {
    caller: WirePrincipal,
    /// The name of the user for whom a node acts. Older versions neither send nor read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    initiator: Option<String>,
    address: IpAddr,
    /// Absent for [`HTTP_LISTENER`]. Older versions neither send nor read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    listener: Option<String>,
    /// Those that the caller's token claims. Older versions neither send nor read them.
    #[serde(default, skip_serializing_if = "UserGroups::is_empty")]
    groups: UserGroups,
}

#[derive(Serialize, Deserialize)]
enum WirePrincipal {
    Node,
    User(String),
}

#[derive(Serialize, Deserialize)]
struct ResponseHeader {
    throttle: Duration,
}

impl From<&Origin> for RequestHeader {
    fn from(Origin { principal, address, listener }: &Origin) -> Self {
        let caller =
            if principal.is_node() { WirePrincipal::Node } else { WirePrincipal::User(principal.name().to_owned()) };
        Self {
            caller,
            initiator: principal.initiator().map(|user| user.name().to_owned()),
            address: *address,
            listener: (&**listener != HTTP_LISTENER).then(|| listener.to_string()),
            groups: principal.claimed_groups().clone(),
        }
    }
}

impl From<Origin> for RequestHeader {
    fn from(origin: Origin) -> Self {
        Self::from(&origin)
    }
}

impl From<RequestHeader> for Origin {
    fn from(header: RequestHeader) -> Self {
        let principal = match header.caller {
            WirePrincipal::Node => {
                header.initiator.as_deref().map(Principal::user).map_or_else(Principal::node, Principal::node_for)
            }
            WirePrincipal::User(name) => Principal::user(&name).claiming(header.groups),
        };
        Self {
            principal,
            address: header.address,
            listener: header.listener.as_deref().unwrap_or(HTTP_LISTENER).into(),
        }
    }
}

/// A MessagePack header and a Kafka frame, each after its 32-bit length. It is one segment, so the
/// peer frame's checksum covers all of it.
fn seal(header: &impl Serialize, frame: &Segments) -> Vec<u8> {
    let header = message::to_bytes(header);
    let mut envelope = Vec::with_capacity(4 + header.len() + frame.len());
    envelope.put_u32(header.len() as u32);
    envelope.put_slice(&header);
    for part in frame.parts() {
        envelope.put_slice(part);
    }
    envelope
}

fn unseal<H: DeserializeOwned>(mut envelope: Bytes) -> Result<(H, Bytes), PeerError> {
    let mut next = || {
        let length =
            envelope.try_get_u32().ok().map(|length| length as usize).filter(|length| *length <= envelope.len());
        length.map(|length| envelope.split_to(length)).ok_or_else(|| message::invalid("truncated envelope"))
    };
    Ok((message::decode(&next()?)?, next()?))
}

/// The receiving end. It stays closed on a dedicated controller.
#[derive(Default)]
pub struct EnvelopeService(OnceLock<Box<dyn Dispatcher>>);

/// Keeps a response's reservation until its bytes are dropped.
struct ReservedEnvelope {
    envelope: Vec<u8>,
    _held: Option<Box<dyn Send>>,
}

impl AsRef<[u8]> for ReservedEnvelope {
    fn as_ref(&self) -> &[u8] {
        &self.envelope
    }
}

impl EnvelopeService {
    pub fn open(&self, dispatcher: impl Dispatcher + 'static) {
        self.0.get_or_init(|| Box::new(dispatcher));
    }

    pub fn is_open(&self) -> bool {
        self.0.get().is_some()
    }

    async fn serve(&self, envelope: Bytes) -> Result<ReservedEnvelope, PeerError> {
        let (header, frame) = unseal::<RequestHeader>(envelope)?;
        let dispatcher = self.0.get().ok_or(PeerError::ShuttingDown)?;
        let DispatchedResponse { response, held, throttle } = dispatcher.dispatch(header.into(), frame).await?;
        Ok(ReservedEnvelope { envelope: seal(&ResponseHeader { throttle }, &response), _held: held })
    }
}

impl PeerService for EnvelopeService {
    fn call(&self, _: PeerIdentity, _: u16, body: Bytes) -> ServiceFuture<'_> {
        Box::pin(async move { Ok(vec![Bytes::from_owner(self.serve(body).await?)]) })
    }

    fn keeps_requests(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_protocol::messages::{MetadataRequest, request_frame};

    fn sealed(principal: Principal) -> (Origin, Bytes) {
        let origin = Origin { principal, address: [10, 0, 0, 1].into(), listener: "SSL".into() };
        let frame = request_frame(&MetadataRequest::default(), 9, 0, None).unwrap();
        let envelope = seal(&RequestHeader::from(&origin), &frame);
        (origin, envelope.into())
    }

    #[test]
    fn no_user_name_becomes_the_node_principal() {
        let users = ["alice", "Node", Principal::node().as_str(), ""].map(Principal::user);
        for principal in users.into_iter().chain([Principal::node(), Principal::node_for(Principal::user("alice"))]) {
            let (origin, envelope) = sealed(principal);
            assert_eq!(Origin::from(unseal::<RequestHeader>(envelope).unwrap().0), origin);
        }
    }

    #[test]
    fn an_envelope_carries_the_claimed_groups_up_to_their_limit() {
        let received = |count: usize| {
            let groups = UserGroups::stored((0..count).map(|number| number.to_string()));
            let (header, _) = unseal::<RequestHeader>(sealed(Principal::user("alice").claiming(groups)).1).ok()?;
            Some(Origin::from(header).principal.claimed_groups().len())
        };
        assert_eq!([0, 200, 1001].map(received), [Some(0), Some(200), None]);
    }

    #[test]
    fn a_truncated_envelope_is_refused() {
        let (_, envelope) = sealed(Principal::user("alice"));
        assert!((0..envelope.len()).all(|length| unseal::<RequestHeader>(envelope.slice(..length)).is_err()));
    }

    #[tokio::test]
    async fn a_broker_that_is_not_serving_refuses_envelopes() {
        let refused = EnvelopeService::default().serve(sealed(Principal::node()).1).await;
        assert_eq!(refused.err(), Some(PeerError::ShuttingDown));
    }
}
