//! Accepts and serves the HTTP API's connections, within their [`Bounds`].
//!
//! A connection is a pending login during its TLS handshake and, if the node requires a login,
//! until its first authenticated request. Pending logins get at most half of the connections, and
//! a new one evicts an old one, so clients without credentials cannot lock out the others.

use super::access::ClientConnection;
use super::bounds::{Bounds, only_probes};
use super::registry::connections::RegistryShare;
use super::registry::dialect;
use super::unread_body::UnreadBody;
use axum::Router;
use axum::middleware::from_fn;
use axum::serve::Listener;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use hyper_util::service::TowerToHyperService;
use rookery_base::fairness::Slots;
use rookery_client::envelope::HTTP_LISTENER;
use rookery_security::Security;
use rookery_security::audit::Actor;
use rookery_security::http::HttpAuthentication;
use rookery_security::pending::{LoginCut, PendingLogin, PendingLogins};
use rookery_security::tls::Accepted;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// The grace period at shutdown. A probe would not wait longer for its response anyway.
const DRAIN_MAX: Duration = Duration::from_secs(2);
/// The time limit for a probe's request head. A probe sends it as soon as it connects, and a silent
/// client would block the next probe.
const PROBE_HEAD_TIME: Duration = Duration::from_secs(1);
/// The size of a connection's read buffer, which limits the head of a request.
pub(super) const BUFFER_BYTES: usize = 32 << 10;
pub(super) const LOGIN_TIME: Duration = Duration::from_secs(10);

/// Serves until `stop` is cancelled. Requests in progress then get a short grace period.
pub async fn serve(
    mut listener: TcpListener,
    app: Router,
    bounds: Bounds,
    security: Option<Arc<Security>>,
    stop: CancellationToken,
) {
    let permits = Arc::new(Semaphore::new(bounds.connections + bounds.connections_for_probes));
    let slots = Slots::new(bounds.connections, bounds.connections_per_address());
    let registry = RegistryShare::new(bounds.registry_keep_alives());
    let probes = app.clone().layer(from_fn(only_probes)).layer(from_fn(dialect::translate));
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(bounds.head_time).max_buf_size(BUFFER_BYTES);
    let mut probe_http = http.clone();
    probe_http.header_read_timeout(PROBE_HEAD_TIME).keep_alive(false);
    let connections = GracefulShutdown::new();
    let logins = PendingLogins::new(bounds.connections.div_ceil(2), LOGIN_TIME);
    let has_logins =
        security.as_deref().is_some_and(|security| security.tls.http().is_some() || requires_login(security));
    while let Some((permit, stream, address)) = stop.run_until_cancelled(accept(&permits, &mut listener)).await {
        let slot = slots.try_take(address);
        let (http, app) = if slot.is_none() { (&probe_http, &probes) } else { (&http, &app) };
        // The kernel times out an unread response: only it knows what the client has received.
        #[cfg(target_os = "linux")]
        if let Err(error) = socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(bounds.unread_time)) {
            tracing::debug!(%error, "cannot set the TCP timeout of a new HTTP connection; closing it");
            continue;
        }
        let server = Server {
            http: http.clone(),
            app: app.clone(),
            watcher: connections.watcher(),
            security: security.clone(),
            registry: registry.clone(),
        };
        let pending = has_logins.then(|| logins.admit(address));
        let open = OpenConnection::begin(permit);
        tokio::spawn(async move {
            let _open = open;
            // Released first, so that the connection that gets the permit also finds the slot.
            let _slot = slot;
            let client = ClientConnection::plaintext(address);
            let admitted = client.admitted.clone();
            tokio::select! {
                () = server.run(stream, client) => {}
                Some(reason) = login_cut(pending, admitted) => tracing::debug!(%address, %reason, "HTTP connection closed"),
            }
        });
        // Lets an evicted connection release its permit.
        tokio::task::yield_now().await;
    }
    drop(listener);
    // Connections that are still open after this time are abandoned.
    let _ = timeout(DRAIN_MAX, connections.shutdown()).await;
}

pub(super) fn requires_login(security: &Security) -> bool {
    security.http.authentication == HttpAuthentication::Required
}

/// Waits until a pending login is cut off. Returns `None` once the connection is admitted.
async fn login_cut(pending: Option<PendingLogin>, admitted: CancellationToken) -> Option<LoginCut> {
    admitted.run_until_cancelled(pending?.cut()).await
}

/// Serves one connection.
struct Server {
    http: http1::Builder,
    app: Router,
    watcher: Watcher,
    registry: RegistryShare,
    security: Option<Arc<Security>>,
}

impl Server {
    async fn run(self, tcp: TcpStream, mut client: ClientConnection) {
        let Some(security) = self.security.clone() else { return self.serve_requests(tcp, client).await };
        let address = client.address;
        if !security.quotas.admit_connection(address).await {
            return;
        }
        let Some(acceptor) = security.tls.http() else { return self.serve_requests(tcp, client).await };
        // Otherwise the last record of a response can wait for a delayed acknowledgement.
        let _ = tcp.set_nodelay(true);
        match acceptor.accept(tcp).await {
            Ok(Accepted { stream, principal }) => {
                client.is_tls = true;
                client.certificate = principal;
                self.serve_requests(stream, client).await;
            }
            Err(error) if error.is_refusal() => {
                let reason = error.to_string();
                tracing::warn!(peer = %address, listener = HTTP_LISTENER, reason, "authentication failed");
                security.audit.login(Actor { principal: "", address, listener: HTTP_LISTENER }, "SSL", Some(&reason));
            }
            Err(error) => tracing::debug!(%error, "HTTP connection closed during the TLS handshake"),
        }
    }

    async fn serve_requests(
        self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        client: ClientConnection,
    ) {
        if !self.security.as_deref().is_some_and(requires_login) {
            client.admitted.cancel();
        }
        let client = Arc::new(client);
        let registry = self.registry.connection();
        let app = TowerToHyperService::new(self.app);
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(client.clone());
            request.extensions_mut().insert(registry.clone());
            super::segment::restore_dots(request.uri_mut());
            dialect::normalize_path(&mut request);
            let (request, unread) = UnreadBody::watch(request);
            let response = app.call(request);
            async move {
                let Ok(mut response) = response.await;
                unread.discard(response.headers_mut()).await;
                Ok::<_, Infallible>(response)
            }
        });
        if let Err(error) = self.watcher.watch(self.http.serve_connection(TokioIo::new(stream), service)).await {
            tracing::debug!(%error, "HTTP connection closed with an error");
        }
    }
}

async fn accept(permits: &Arc<Semaphore>, listener: &mut TcpListener) -> (OwnedSemaphorePermit, TcpStream, IpAddr) {
    // Take the permit before accepting, so that excess clients wait in the backlog at no cost.
    let permit = permits.clone().acquire_owned().await.expect("the semaphore is never closed");
    let (stream, peer) = Listener::accept(listener).await;
    (permit, stream, peer.ip().to_canonical())
}

/// Holds a connection's permit and counts it in the gauge, until its task ends.
struct OpenConnection {
    _permit: OwnedSemaphorePermit,
}

impl OpenConnection {
    fn begin(permit: OwnedSemaphorePermit) -> Self {
        metrics::gauge!("rookery_admin_connections").increment(1);
        Self { _permit: permit }
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        metrics::gauge!("rookery_admin_connections").decrement(1);
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{Fake, get_of, post_of};
    use super::super::{router, tests::config};
    use super::*;
    use axum::routing::post;
    use futures_util::FutureExt;
    use rookery_testing::scenario::Scenario;
    use std::net::SocketAddr;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::sleep;
    use tokio_util::sync::DropGuard;

    const SOON: Duration = Duration::from_millis(200);
    /// Only an operation that hangs reaches this timeout.
    const NEVER: Duration = Duration::from_secs(10);

    fn served(bounds: Bounds) -> (SocketAddr, String, DropGuard) {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        let mut scenario = Scenario::with_brokers(1);
        scenario.create("orders", &[1]);
        let topic = format!("/v3/clusters/{}/topics/orders", scenario.image.cluster.cluster_id().unwrap());
        let fake = Arc::new(Fake { image: scenario.image, ..Fake::default() });
        let (app, stop) = (router(config(1), bounds, fake.clone(), fake, None), CancellationToken::new());
        tokio::spawn(serve(TcpListener::from_std(listener).unwrap(), app, bounds, None, stop.clone()));
        (address, topic, stop.drop_guard())
    }

    async fn answer_on(mut stream: TcpStream) -> String {
        let mut answer = String::new();
        timeout(NEVER, stream.read_to_string(&mut answer)).await.expect("the connection ends").unwrap();
        answer
    }

    async fn ask(address: SocketAddr, request: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        answer_on(stream).await
    }

    #[tokio::test]
    async fn a_request_under_way_is_answered_after_the_stop() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let echo = Router::new().route("/", post(|body: String| async move { body }));
        let stop = CancellationToken::new();
        let mut serving = Box::pin(serve(listener, echo, Bounds::default(), None, stop.clone()));
        let request = post_of("/", "expect: 100-continue\r\n", "late").replace("close", "keep-alive");
        stream.write_all(request.strip_suffix("late").unwrap().as_bytes()).await.unwrap();
        // It is under way once its body is asked for.
        let mut asked = [0; 25];
        tokio::select! {
            () = &mut serving => panic!("nobody has stopped it"),
            read = timeout(NEVER, stream.read_exact(&mut asked)) => read.unwrap().unwrap(),
        };
        assert_eq!(&asked, b"HTTP/1.1 100 Continue\r\n\r\n");
        stop.cancel();
        assert!(serving.as_mut().now_or_never().is_none(), "it waits for the request");
        stream.write_all(b"late").await.unwrap();
        let answer = answer_on(stream).await;
        assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("late"), "{answer}");
        timeout(NEVER, serving).await.expect("it ends");
    }

    #[tokio::test]
    async fn a_probe_is_answered_when_others_have_all_connections() {
        let (address, _, _stop) = served(Bounds { connections: 2, connections_for_probes: 1, ..Bounds::default() });
        let _idle = TcpStream::connect(address).await.unwrap();
        let other = TcpStream::connect(address).await.unwrap();
        let refused = ask(address, &get_of("/admin/v1/cluster").replace("close", "keep-alive")).await;
        assert!(refused.starts_with("HTTP/1.1 503") && refused.contains("HTTP connection limit"), "{refused}");
        let refused = ask(address, &get_of("/subjects")).await;
        assert!(refused.contains(r#"{"error_code":503,"message":"this node has reached"#), "{refused}");
        assert!(ask(address, &get_of("/health/live")).await.starts_with("HTTP/1.1 200"));
        drop(other);
        let served = async {
            while !ask(address, &get_of("/admin/v1/cluster")).await.starts_with("HTTP/1.1 200") {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(NEVER, served).await.expect("the place is free again");
    }

    #[tokio::test]
    #[cfg(target_os = "linux")]
    async fn one_address_cannot_take_all_connections() {
        let (address, _, _stop) = served(Bounds { connections: 8, ..Bounds::default() });
        let mut leaked = Vec::new();
        for _ in 0..12 {
            leaked.push(TcpStream::connect(address).await.unwrap());
        }
        let request = get_of("/admin/v1/cluster");
        assert!(ask(address, &request).await.starts_with("HTTP/1.1 503"));
        let other = tokio::net::TcpSocket::new_v4().unwrap();
        other.bind(([127, 0, 0, 2], 0).into()).unwrap();
        let mut other = other.connect(address).await.unwrap();
        other.write_all(request.as_bytes()).await.unwrap();
        assert!(answer_on(other).await.starts_with("HTTP/1.1 200"));
        drop(leaked);
    }

    #[tokio::test]
    async fn a_client_that_never_ends_its_request_does_not_keep_the_connection() {
        let (address, topic, _stop) = served(Bounds { head_time: SOON, body_time: SOON, ..Bounds::default() });
        assert_eq!(ask(address, "").await, "");
        let json = "content-type: application/json\r\n";
        let of_body = |path: &str| post_of(path, json, &" ".repeat(1 << 20)).trim_end().to_owned() + "\r\n\r\n";
        for (request, status) in [
            ("GET / HTTP/1.1\r\nx: ".to_owned(), None),
            // The connection stays open after a response, but not forever.
            (get_of("/health/live").replace("close", "keep-alive"), Some(200)),
            (of_body("/admin/v1/quorum/transfer"), Some(408)),
            (of_body(&format!("{topic}/records")), Some(408)),
        ] {
            let (mut reader, mut writer) = TcpStream::connect(address).await.unwrap().into_split();
            writer.write_all(request.as_bytes()).await.unwrap();
            // Something comes all the time.
            let is_whole = status == Some(200);
            let trickle = tokio::spawn(async move {
                while is_whole || writer.write_all(b" ").await.is_ok() {
                    sleep(SOON / 10).await;
                }
            });
            let mut answer = Vec::new();
            // An end is an end, also when the last bytes cross it.
            let _ = timeout(NEVER, reader.read_to_end(&mut answer)).await.expect("the connection ends");
            trickle.abort();
            let answer = String::from_utf8(answer).unwrap();
            let expected = status.map(|status| format!("HTTP/1.1 {status}")).unwrap_or_default();
            assert!(answer.starts_with(&expected), "{request}\n{answer}");
        }
    }

    #[tokio::test]
    #[cfg(target_os = "linux")]
    async fn a_client_that_reads_nothing_does_not_keep_the_connection() {
        let bounds = Bounds { connections: 1, connections_for_probes: 0, unread_time: SOON, ..Bounds::default() };
        let (address, _, _stop) = served(bounds);
        let mut deaf = TcpStream::connect(address).await.unwrap();
        // More than all buffers between the two hold.
        let requests = get_of("/openapi.json").replace("close", "keep-alive").repeat(200);
        deaf.write_all(requests.as_bytes()).await.unwrap();
        assert!(ask(address, &get_of("/health/live")).await.starts_with("HTTP/1.1 200"));
    }
}
