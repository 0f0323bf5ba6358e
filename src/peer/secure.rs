//! Authenticates a peer connection with the cluster secret, and encrypts it.
//!
//! ```text
//! client → server   hello with auth kind 1 · HMAC("hello", hello) · TLS ClientHello
//! client ← server   TLS 1.3 handshake
//! client → server   TLS Finished · encrypted HMAC("client", channel binding, hello)
//! client ← server   encrypted HMAC("server", channel binding, hello) · encrypted reply
//! ```
//!
//! This takes one round trip more than a plain handshake. The first HMAC can be replayed; it only
//! keeps a client without the secret from causing a key exchange on the control runtime. The other
//! two are the proofs. They cover the channel binding, so they are valid on no other connection,
//! and a relay that terminates TLS cannot forward them.
//!
//! # Invariants
//!
//! 1. Before a proof has verified, the connection causes no event, holds no connection permit, and
//!    yields no identity. So it is no evidence for the failure watcher.
//! 2. A client never falls back to a plain connection.
//! 3. A connection closes when the key of the other end's proof leaves the secret file.

use super::hello::{self, Hello, HelloError, HelloReply};
use rookery_security::PeerMode;
use rookery_security::audit::{Actor, Audit};
use rookery_security::secret::{ClusterSecret, Purpose, TAG_BYTES};
use rookery_security::tls::{TlsStream, UnverifiedTls};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

/// The hello's auth kind for this protocol.
pub(super) const AUTH_SECRET: u16 = 1;
/// The auth kind of a plain connection.
pub(super) const AUTH_NONE: u16 = 0;
const HELLO: &[u8] = b"hello";
const CLIENT: &[u8] = b"client";
const SERVER: &[u8] = b"server";

/// What a node with a cluster secret needs at both ends of its peer connections.
#[derive(Clone)]
pub struct PeerSecurity {
    secret: Arc<ClusterSecret>,
    pub(super) mode: PeerMode,
    tls: UnverifiedTls,
    audit: Audit,
}

impl PeerSecurity {
    pub fn new(secret: Arc<ClusterSecret>, mode: PeerMode) -> io::Result<Self> {
        let tls =
            UnverifiedTls::new().map_err(|error| io::Error::other(format!("cannot set up TLS for peers: {error}")))?;
        Ok(Self { secret, mode, tls, audit: Audit::default() })
    }

    /// Records refused connections in `audit`.
    pub fn audited(self, audit: Audit) -> Self {
        Self { audit, ..self }
    }

    pub(super) fn record_refusal(&self, address: IpAddr, error: &HelloError) {
        self.audit.login(Actor { principal: "", address, listener: "peer" }, "PEER", Some(&error.to_string()));
    }

    /// The client's whole handshake. The caller limits the time.
    pub(super) async fn greet(
        &self,
        mut tcp: TcpStream,
        hello: &Hello,
    ) -> Result<(PeerStream, HelloReply), HelloError> {
        let hello = Hello { auth_kind: AUTH_SECRET, ..*hello }.encode();
        let tag = self.secret.sign(Purpose::Peer, &[HELLO, &hello]);
        tcp.write_all(&[&hello::message(&hello)[..], &tag].concat()).await?;
        let mut tls = self.tls.connect(tcp).await.map_err(|error| match error.kind() {
            // A plain refusal arrived instead of the server's TLS handshake.
            io::ErrorKind::InvalidData => HelloError::Unauthenticated,
            _ => error.into(),
        })?;
        self.prove(&mut tls, CLIENT, &hello).await?;
        let proof = self.check(&mut tls, SERVER, &hello).await?;
        let reply = hello::read_reply(&mut tls).await?;
        Ok((PeerStream::Secured(tls, proof), reply))
    }

    /// Reads and checks the HMAC that follows the payload `hello`.
    pub(super) async fn verify_hello(&self, tcp: &mut TcpStream, hello: &[u8]) -> io::Result<bool> {
        Ok(self.secret.verify(Purpose::Peer, &[HELLO, hello], &read_tag(tcp).await?))
    }

    /// The server's handshake from TLS up to its reply.
    pub(super) async fn accept(&self, tcp: TcpStream, hello: &[u8]) -> Result<PeerStream, HelloError> {
        let mut tls = self.tls.accept(tcp).await?;
        let proof = self.check(&mut tls, CLIENT, hello).await?;
        self.prove(&mut tls, SERVER, hello).await?;
        Ok(PeerStream::Secured(tls, proof))
    }

    async fn prove(&self, tls: &mut TlsStream, role: &[u8], hello: &[u8]) -> io::Result<()> {
        let tag = self.secret.sign(Purpose::Peer, &[role, &tls.channel_binding()?, hello]);
        tls.write_all(&tag).await?;
        tls.flush().await
    }

    async fn check(&self, tls: &mut TlsStream, role: &'static [u8], hello: &[u8]) -> Result<Proof, HelloError> {
        let tag = read_tag(tls).await?;
        let proof =
            Proof { secret: self.secret.clone(), role, binding: tls.channel_binding()?, hello: hello.into(), tag };
        if self.secret.verify(Purpose::Peer, &proof.parts(), &tag) {
            Ok(proof)
        } else {
            Err(HelloError::Unauthenticated)
        }
    }
}

async fn read_tag(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<[u8; TAG_BYTES]> {
    let mut tag = [0; TAG_BYTES];
    stream.read_exact(&mut tag).await?;
    Ok(tag)
}

/// The other end's proof, which is verified again whenever the secret changes.
#[derive(Clone)]
pub(super) struct Proof {
    secret: Arc<ClusterSecret>,
    role: &'static [u8],
    binding: [u8; 32],
    hello: Arc<[u8]>,
    tag: [u8; TAG_BYTES],
}

impl Proof {
    fn parts(&self) -> [&[u8]; 3] {
        [self.role, &self.binding, &self.hello]
    }
}

/// A peer connection's bytes.
pub(super) enum PeerStream {
    Plain(TcpStream),
    Secured(TlsStream, Proof),
}

impl PeerStream {
    /// Splits the stream into a reading and a writing half. The writing half must be flushed.
    pub fn split(&mut self) -> (Box<dyn AsyncRead + Send + Unpin + '_>, Box<dyn AsyncWrite + Send + Unpin + '_>) {
        match self {
            Self::Plain(tcp) => {
                let (read, write) = tcp.split();
                (Box::new(read), Box::new(write))
            }
            Self::Secured(tls, _) => {
                let (read, write) = tokio::io::split(tls);
                (Box::new(read), Box::new(write))
            }
        }
    }

    /// Resolves when the key that authenticated the other end is removed.
    pub fn revoked(&self) -> impl Future<Output = ()> + use<> {
        let proof = if let Self::Secured(_, proof) = self { Some(proof.clone()) } else { None };
        async move {
            match proof {
                Some(proof) => proof.secret.revoked(Purpose::Peer, &proof.parts(), &proof.tag).await,
                None => std::future::pending().await,
            }
        }
    }
}
