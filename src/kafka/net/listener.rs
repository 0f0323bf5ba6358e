//! Accepts connections, within the node's limits, until it is stopped.

use super::admission::ConnectionSlot;
use super::connection::{self, ConnectionLimits};
use super::{Admission, Backlog, ConnectionInfo, RequestBudget, RequestHandler, secured};
use crate::clients::Clients;
use rookery_base::scheduling::chained;
use rookery_base::stalls::{Kind, Work};
use rookery_security::Security;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The limits of the Kafka listeners.
#[derive(Debug, Clone)]
pub struct NetConfig {
    /// The connection limits, shared by all listeners of the node.
    pub admission: Arc<Admission>,
    /// Lists the connections of all listeners, with what their clients do.
    pub clients: Arc<Clients>,
    /// The memory for all request frames (`queued.max.request.bytes`).
    pub budget: RequestBudget,
    /// Limits the bytes of all requests that await a response.
    pub backlog: Arc<Backlog>,
    /// The largest request, in bytes (`socket.request.max.bytes`).
    pub frame_bytes_max: usize,
    /// The longest time that a connection may be idle (`connections.max.idle.ms`).
    pub idle_max: Duration,
}

/// A listener that cannot be opened.
#[derive(Debug, Clone, thiserror::Error)]
#[error("cannot listen on {address}: {reason}")]
pub struct ListenerError {
    /// The listener's address, as configured.
    pub address: String,
    /// The cause, with a remedy if one is known.
    pub reason: String,
}

const TCP_BACKLOG: i32 = 1024;
/// The pause after a failed accept, for example without free file descriptors. Retrying at once
/// would spin.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// A listener that has bound its port but accepts no connections yet.
pub struct BoundListener {
    name: Arc<str>,
    socket: socket2::Socket,
    address: SocketAddr,
    security: Option<Arc<Security>>,
}

impl BoundListener {
    /// Binds the port. Until [`serve`](Self::serve) is called, connections are refused, so clients
    /// try another broker.
    pub async fn bind(name: &str, address: (&str, u16)) -> Result<BoundListener, ListenerError> {
        let failed =
            |e: io::Error| ListenerError { address: format!("{}:{}", address.0, address.1), reason: explain(&e) };
        let socket = bind(address).await.map_err(failed)?;
        let address = socket.local_addr().map_err(failed)?.as_socket();
        let address = address.expect("a socket bound to an internet address has one");
        Ok(BoundListener { name: name.into(), socket, address, security: None })
    }

    /// Applies the node's connection quotas, and its TLS and SASL settings for this listener.
    pub fn secured(self, security: Arc<Security>) -> Self {
        Self { security: Some(security), ..self }
    }

    /// The bound address, with the actual port if port 0 was configured.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Starts listening, and returns a future that accepts connections until `stop` is cancelled.
    /// Each connection runs in its own task of `tasks`, so a panic ends only that connection.
    pub fn serve(
        self,
        config: NetConfig,
        handler: Arc<dyn RequestHandler>,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> Result<impl Future<Output = ()> + Send + use<>, ListenerError> {
        let failed = |e: io::Error| ListenerError { address: self.address.to_string(), reason: explain(&e) };
        let listener = start_listening(self.socket).map_err(failed)?;
        Ok(async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = accept_all(listener, self.name, self.security, config, handler, tasks, stop.clone()) => {}
            }
        })
    }
}

fn start_listening(socket: socket2::Socket) -> io::Result<TcpListener> {
    // Accepted sockets inherit this option, so their TIME_WAIT does not keep the next process from
    // binding the port.
    socket.set_reuse_address(true)?;
    socket.listen(TCP_BACKLOG)?;
    TcpListener::from_std(socket.into())
}

/// Opens a TCP listener with Rookery's socket options. The error suggests a remedy if one is known.
pub async fn listen(address: (&str, u16)) -> Result<TcpListener, ListenerError> {
    bind(address)
        .await
        .and_then(start_listening)
        .map_err(|e| ListenerError { address: format!("{}:{}", address.0, address.1), reason: explain(&e) })
}

async fn bind(address: (&str, u16)) -> io::Result<socket2::Socket> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the host name has no address");
    let mut addresses: Vec<SocketAddr> = lookup_host(address).await?.collect();
    // Like Kafka, prefer the IPv4 address of a name that has both kinds, such as `localhost`.
    addresses.sort_by_key(SocketAddr::is_ipv6);
    for address in addresses {
        let bind = |reuse: bool| {
            let socket = socket2::Socket::new(socket2::Domain::for_address(address), socket2::Type::STREAM, None)?;
            if address.is_ipv6() {
                socket.set_only_v6(false)?;
            }
            socket.set_reuse_address(reuse)?;
            socket.set_nonblocking(true)?;
            socket.bind(&address.into())?;
            Ok(socket)
        };
        // With SO_REUSEADDR, other processes can bind the port too until one of them listens. So
        // set it only if the port is in use: a restarted node then need not wait for the TIME_WAIT
        // of its old connections.
        let bound = bind(false).or_else(|error: io::Error| match error.kind() {
            io::ErrorKind::AddrInUse => bind(true),
            _ => Err(error),
        });
        match bound {
            Ok(socket) => return Ok(socket),
            // Do not try the name's other address: two processes would then share the name.
            Err(e) if e.kind() == io::ErrorKind::AddrInUse => return Err(e),
            Err(e) => last = e,
        }
    }
    Err(last)
}

fn explain(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            "the port is in use by another process; choose another port, or stop that process".to_owned()
        }
        io::ErrorKind::PermissionDenied => "permission denied; ports below 1024 need privileges".to_owned(),
        io::ErrorKind::AddrNotAvailable => "this machine has no such address".to_owned(),
        _ => error.to_string(),
    }
}

async fn accept_all(
    listener: TcpListener,
    name: Arc<str>,
    security: Option<Arc<Security>>,
    config: NetConfig,
    handler: Arc<dyn RequestHandler>,
    tasks: TaskTracker,
    stop: CancellationToken,
) {
    static NEXT_ID: AtomicU64 = AtomicU64::new(1);
    let limits = ConnectionLimits {
        frame_bytes_max: config.frame_bytes_max,
        idle_max: config.idle_max,
        backlog: config.backlog,
        stalls: config.admission.stalls().clone(),
    };
    loop {
        // Wait before accepting: at the limit, new clients stay in the TCP backlog and cost
        // nothing.
        config.admission.wait_for_capacity().await;
        config.admission.wait_for_rate_limit().await;
        let (mut stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(listener = %name, %error, "cannot accept a connection");
                config
                    .admission
                    .stalls()
                    .failed(Work::new(Kind::Client, format!("accept connections on {name}")), error);
                tokio::time::sleep(ACCEPT_RETRY).await;
                continue;
            }
        };
        // A dual-stack socket reports an IPv4 client as ::ffff:a.b.c.d.
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        let mut slot = config.admission.open_slot();
        let stop = stop.child_token();
        if let Err(refusal) = slot.take(peer.ip(), stop.clone()) {
            tracing::debug!(%peer, "connection refused: {refusal}");
            metrics::counter!("rookery_net_connections_refused_total").increment(1);
            let work = Work::new(Kind::Client, format!("accept connections from {}", peer.ip()));
            config.admission.stalls().failed(work, refusal);
            continue;
        }
        if let Err(error) = set_socket_options(&stream) {
            tracing::debug!(%peer, %error, "connection closed during setup");
            continue;
        }
        let listed = config.clients.open(peer.ip(), Some(stop.clone()));
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        let info = Arc::new(ConnectionInfo { id, peer, listener: name.clone(), meter: listed.meter() });
        let (handler, budget, limits) = (handler.clone(), config.budget.clone(), limits.clone());
        let security = security.clone();
        let login = security.as_ref().filter(|security| secured::is_secured(security, &name));
        let login = login.map(|security| secured::login(security, &name, config.admission.begin_login(peer.ip())));
        tasks.spawn(chained(async move {
            let _open = OpenConnection::begin(slot);
            let _listed = listed;
            if let Some(security) = &security
                && !security.quotas.admit_connection(peer.ip()).await
            {
                return;
            }
            let handler = handler.as_ref();
            let (input, output) = stream.split();
            let count_anonymous = || Some(security.as_ref()?.anonymous.enter(info.listener.clone(), peer.ip()));
            let Some(mut login) = login else {
                let _anonymous = count_anonymous();
                return connection::run(input, output, &info, handler, &budget, &limits, stop).await;
            };
            let Some(acceptor) = security.as_ref().and_then(|security| security.tls.listener(&info.listener)) else {
                return connection::run_secured(input, output, &info, handler, &budget, &limits, stop, login).await;
            };
            let handshake = Box::pin(secured::handshake(acceptor, stream, &info, &mut login));
            let Some(stream) = stop.run_until_cancelled(handshake).await.flatten() else { return };
            let _anonymous = (login.sasl.is_none() && login.certificate.is_none()).then(count_anonymous);
            let (input, output) = tokio::io::split(stream);
            connection::run_secured(input, output, &info, handler, &budget, &limits, stop, login).await;
        }));
    }
}

/// Counts an open connection until its task ends, even by a panic or an abort.
struct OpenConnection {
    _slot: ConnectionSlot,
}

impl OpenConnection {
    fn begin(slot: ConnectionSlot) -> Self {
        metrics::gauge!("rookery_net_connections").increment(1);
        Self { _slot: slot }
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        metrics::gauge!("rookery_net_connections").decrement(1);
    }
}

fn set_socket_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    socket2::SockRef::from(stream).set_keepalive(true)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use crate::net::Handled;
    use futures_util::future::BoxFuture;
    use rookery_base::memory::MemoryReservation;

    struct Unused;

    impl RequestHandler for Unused {
        fn handle<'a>(
            &'a self,
            _: &'a Arc<ConnectionInfo>,
            _: bytes::Bytes,
            _: MemoryReservation,
        ) -> BoxFuture<'a, Handled> {
            unreachable!("no connection is accepted")
        }
    }

    #[tokio::test(start_paused = true)]
    async fn accept_errors_are_a_stall_while_they_recur() {
        let listener = listen(("127.0.0.1", 0)).await.unwrap();
        // On Linux, every accept now fails with EINVAL.
        socket2::SockRef::from(&listener).shutdown(std::net::Shutdown::Read).unwrap();
        let config = NetConfig {
            clients: Arc::default(),
            admission: Admission::new(Default::default(), Default::default()),
            budget: RequestBudget::new(8 << 20),
            backlog: Backlog::new(1 << 20),
            frame_bytes_max: 1,
            idle_max: Duration::ZERO,
        };
        let stalls = config.admission.stalls().clone();
        let stop = CancellationToken::new();
        let task =
            tokio::spawn(accept_all(listener, "L".into(), None, config, Arc::new(Unused), TaskTracker::new(), stop));
        stalls.until_listed(&["accept connections on L: Invalid argument"]).await;
        task.abort();
        stalls.until_listed(&[]).await;
    }
}
