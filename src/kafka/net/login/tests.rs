//! Logins, re-authentication, revocation and pauses, over an in-memory stream in virtual time.
//!
//! A *pause* is a delay before the connection reads its next request.

use super::super::connection::{ConnectionLimits, run_secured};
use super::super::{Backlog, Handled, Reply};
use super::*;
use futures_util::future::BoxFuture;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_base::memory::MemoryReservation;
use rookery_protocol::codec::Encoder;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::header::read_response;
use rookery_protocol::messages::{
    ApiKey, Request, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, request_frame,
};
use rookery_security::pending::PendingLogins;
use rookery_security::sasl::Mechanism;
use rookery_security::sasl::client::{ClientCredentials, ClientExchange};
use rookery_security::sasl::testing::{FROM, Fixture, PASSWORD, damaged};
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

const IDLE_MAX: Duration = Duration::from_secs(600);
const REAUTH: (&str, &str) = ("connections.max.reauth.ms", "60000");

/// Responds with the name of the principal. Fetch never completes, and Produce begins a pause.
struct WhoAmI;

impl RequestHandler for WhoAmI {
    fn handle<'a>(&'a self, _: &'a Arc<ConnectionInfo>, _: Bytes, _: MemoryReservation) -> BoxFuture<'a, Handled> {
        unreachable!("connections have a session")
    }

    fn handle_in_session<'a>(
        &'a self,
        _: &'a Arc<ConnectionInfo>,
        session: &'a mut Arc<Session>,
        frame: Bytes,
        _: MemoryReservation,
    ) -> BoxFuture<'a, Handled> {
        let is = move |key: ApiKey| frame.starts_with(&(key as i16).to_be_bytes());
        assert!(session.login == LoginKind::Sasl || is(ApiKey::ApiVersions));
        let session = session.clone();
        Box::pin(std::future::ready(Handled::Later(Box::pin(async move {
            if is(ApiKey::Fetch) {
                std::future::pending::<()>().await;
            } else if is(ApiKey::Produce) {
                session.read_pause.extend(IDLE_MAX * 2);
            }
            let mut out = Encoder::new();
            out.i32(session.principal.name().len() as i32);
            out.slice(session.principal.name().as_bytes());
            Handled::Reply(Reply { frame: out.into_segments(), held: None })
        }))))
    }
}

struct TestClient {
    stream: DuplexStream,
    server: JoinHandle<()>,
}

fn connect(f: &Fixture) -> TestClient {
    let (stream, far) = tokio::io::duplex(1 << 16);
    let pending = PendingLogins::new(1, LOGIN_TIME_MAX).admit(FROM);
    let certificate = Some(Principal::user("CN=ignored"));
    let login = Login { pending, certificate, sasl: Some(f.server.clone()), audit: Audit::default() };
    let server = tokio::spawn(async move {
        let info =
            Arc::new(ConnectionInfo { id: 1, peer: (FROM, 1).into(), listener: "A".into(), meter: Default::default() });
        let limits = ConnectionLimits {
            frame_bytes_max: 1 << 20,
            idle_max: IDLE_MAX,
            backlog: Backlog::new(1 << 20),
            stalls: Default::default(),
        };
        let (input, output) = tokio::io::split(far);
        run_secured(input, output, &info, &WhoAmI, &RequestBudget::new(1 << 20), &limits, Default::default(), login)
            .await;
    });
    TestClient { stream, server }
}

fn frame<R: Request>(version: i16, request: &R) -> Bytes {
    request_frame(request, version, 7, None).unwrap().into_bytes()
}

impl TestClient {
    /// `None` if the server closes the connection.
    async fn send(&mut self, message: &[u8]) -> Option<Bytes> {
        self.stream.write_u32(message.len() as u32).await.ok()?;
        self.stream.write_all(message).await.ok()?;
        let mut response = vec![0; self.stream.read_u32().await.ok()? as usize];
        self.stream.read_exact(&mut response).await.ok()?;
        Some(response.into())
    }

    async fn request<R: Request>(&mut self, version: i16, request: R) -> R::Response {
        read_response::<R>(self.send(&frame(version, &request)[4..]).await.unwrap(), version).unwrap().1
    }

    async fn call(&mut self, key: ApiKey) -> Option<Bytes> {
        self.send(&[0, key as u8, 0, 0, 0, 0, 0, 7, 0, 0]).await
    }

    async fn handshake(&mut self, version: i16, mechanism: &str) -> i16 {
        let response = self.request(version, SaslHandshakeRequest { mechanism: mechanism.into() }).await;
        assert_eq!(response.mechanisms, ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]);
        response.error_code
    }

    async fn plain(&mut self, version: i16, user: &str, password: &str) -> SaslAuthenticateResponse {
        assert_eq!(self.handshake(1, "PLAIN").await, 0);
        self.request(version, SaslAuthenticateRequest { auth_bytes: format!("\0{user}\0{password}").into() }).await
    }

    async fn assert_closed(mut self) {
        assert_eq!(self.call(ApiKey::Metadata).await, None);
        self.server.await.unwrap();
    }
}

async fn logged_in(f: &Fixture) -> TestClient {
    let mut client = connect(f);
    assert_eq!(client.plain(2, "user", PASSWORD).await.error_code, 0);
    client
}

#[tokio::test(start_paused = true)]
async fn every_version_of_the_handshake_authenticates() {
    let f = Fixture::new(&[REAUTH]).unwrap();
    for version in 0..=2 {
        let mut client = connect(&f);
        client.plain(version, "user", PASSWORD).await;
        assert_eq!(client.call(ApiKey::Metadata).await.unwrap(), "user");
    }
    for mechanism in [Mechanism::Plain, Mechanism::ScramSha256] {
        let mut client = connect(&f);
        assert_eq!(client.handshake(0, mechanism.name()).await, 0);
        let (mut exchange, mut message) =
            ClientExchange::start(&ClientCredentials::password(mechanism, "user", PASSWORD));
        while let Some(next) = exchange.step(&client.send(&message).await.unwrap()).unwrap() {
            message = next;
        }
        assert_eq!(client.call(ApiKey::Metadata).await.unwrap(), "user");
    }
}

/// Nothing else is decoded either (CVE-2022-34917).
#[tokio::test(start_paused = true)]
async fn only_a_few_api_versions_requests_reach_the_handler_before_the_login() {
    let f = Fixture::new(&[]).unwrap();
    for key in ApiKey::ALL.iter().copied() {
        let mut client = connect(&f);
        for sent in 0..4 {
            assert_eq!(client.call(key).await.is_some(), key == ApiKey::ApiVersions && sent < 3);
        }
        client.assert_closed().await;
        let mut client = connect(&f);
        client.handshake(1, "PLAIN").await;
        assert_eq!(client.call(key).await, None);
        client.assert_closed().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_login_gets_one_delayed_error_and_is_closed() {
    let f = Fixture::new(&[("connection.failed.authentication.delay.ms", "700")]).unwrap();
    let mut responses = Vec::new();
    for user in ["user", "unknown"] {
        let mut client = connect(&f);
        let began = Instant::now();
        responses.push(client.plain(2, user, "wrong").await);
        assert_eq!(began.elapsed().as_millis(), 700);
        client.assert_closed().await;
    }
    assert_eq!(responses[0], responses[1]);
    assert_eq!(responses[0].error_code, ErrorCode::SaslAuthenticationFailed.code());
    let mut client = connect(&f);
    assert_eq!(client.handshake(1, "OAUTHBEARER").await, ErrorCode::UnsupportedSaslMechanism.code());
    client.assert_closed().await;
}

#[tokio::test(start_paused = true)]
async fn a_client_with_little_cpu_can_log_in() {
    let f = Fixture::new(&[]).unwrap();
    let mut client = connect(&f);
    sleep(Duration::from_secs(30)).await;
    assert_eq!(client.plain(2, "user", PASSWORD).await.error_code, 0);
}

#[tokio::test(start_paused = true)]
async fn a_login_has_bounded_time_and_bytes() {
    let f = Fixture::new(&[("sasl.server.max.receive.size", "1000")]).unwrap();
    for (length, lifetime) in [(1000, LOGIN_TIME_MAX), (1001, Duration::ZERO), (u32::MAX, Duration::ZERO)] {
        let TestClient { mut stream, server } = connect(&f);
        let began = Instant::now();
        stream.write_u32(length).await.unwrap();
        tokio::spawn(async move {
            while stream.write_u8(0).await.is_ok() {
                sleep(Duration::from_secs(1)).await;
            }
        });
        server.await.unwrap();
        assert_eq!(began.elapsed(), lifetime);
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_expires_unless_the_client_authenticates_again() {
    let mut client = logged_in(&Fixture::new(&[REAUTH]).unwrap()).await;
    sleep(Duration::from_secs(100)).await;
    assert_eq!(client.plain(1, "user", PASSWORD).await.session_lifetime_ms, 60_000);
    sleep(Duration::from_secs(59)).await;
    assert_eq!(client.call(ApiKey::Metadata).await.unwrap(), "user");
    sleep(Duration::from_secs(1)).await;
    client.assert_closed().await;
}

#[tokio::test(start_paused = true)]
async fn reauthentication_must_complete_with_the_same_principal_and_mechanism() {
    let mut f = Fixture::new(&[REAUTH]).unwrap();
    f.set_password("other", PASSWORD);
    for (user, password) in [("other", PASSWORD), ("user", "wrong")] {
        let mut client = logged_in(&f).await;
        assert_eq!(client.plain(2, user, password).await.error_code, ErrorCode::SaslAuthenticationFailed.code());
        client.assert_closed().await;
    }
    for (mechanism, error) in [("SCRAM-SHA-256", ErrorCode::IllegalSaslState), ("PLAIN", ErrorCode::None)] {
        let mut client = logged_in(&f).await;
        assert_eq!(client.handshake(1, mechanism).await, error.code());
        client.assert_closed().await;
    }
}

#[tokio::test(start_paused = true)]
async fn deleting_a_credential_ends_a_long_poll_and_changing_it_does_not() {
    let mut f = Fixture::new(&[]).unwrap();
    let mut client = logged_in(&f).await;
    let poll = tokio::spawn(async move { client.call(ApiKey::Fetch).await });
    f.set_password("user", "pen");
    sleep(Duration::from_secs(1)).await;
    assert!(!poll.is_finished());
    f.delete("user");
    assert_eq!(tokio::time::timeout(Duration::from_millis(1), poll).await.unwrap().unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_pause_delays_the_next_request_and_is_not_idle_time() {
    let mut client = logged_in(&Fixture::new(&[]).unwrap()).await;
    let began = Instant::now();
    client.call(ApiKey::Produce).await.unwrap();
    sleep(IDLE_MAX * 3 / 2).await;
    client.call(ApiKey::Metadata).await.unwrap();
    assert_eq!(began.elapsed(), IDLE_MAX * 2);
}

#[tokio::test(start_paused = true)]
async fn no_sequence_of_damaged_frames_authenticates() {
    let f = Fixture::new(&[]).unwrap();
    let frames = [
        frame(1, &SaslHandshakeRequest { mechanism: "SCRAM-SHA-256".into() }),
        frame(2, &SaslAuthenticateRequest { auth_bytes: "n,,n=user,r=1".into() }),
        frame(0, &SaslAuthenticateRequest { auth_bytes: "c=biws,r=1,p=".into() }),
        frame(0, &SaslHandshakeRequest { mechanism: "PLAIN".into() }),
    ];
    for seed in 0..1000 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut client = connect(&f);
        for step in 0..frames.len() {
            let valid = &frames[if rng.random_bool(0.8) { step } else { rng.random_range(0..frames.len()) }][4..];
            client.send(&if rng.random_bool(0.7) { valid.to_vec() } else { damaged(valid, rng) }).await;
        }
        client.assert_closed().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_client_reads_the_reason_before_its_connection_closes() {
    let f = Fixture::new(&[]).unwrap();
    let mut client = connect(&f);
    assert_eq!(client.plain(2, "user", "wrong").await.error_code, ErrorCode::SaslAuthenticationFailed.code());
    let refused_at = Instant::now();
    assert!(client.stream.read_u8().await.is_err());
    assert_eq!(refused_at.elapsed(), CLOSE_DELAY);
}
