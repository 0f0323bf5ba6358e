//! Ordering, back-pressure, memory and timeouts of a connection, with a handler that echoes frames.
//!
//! A large frame is read in *steps* of 1 MiB. The *pace* limits how long a transfer may take.

use super::super::pace::{REQUEST_TIME_PER_MIB, STEP_TIME};
use super::super::{Admission, BoundListener, ConnectionBounds, NetConfig};
use super::*;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_protocol::codec::Encoder;
use tokio::io::{BufWriter, DuplexStream};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;

/// Echoes each frame. Its first byte can select another behaviour:
///
/// - `p` parks until released, and holds no memory meanwhile.
/// - `k` parks too, but keeps its reservation.
/// - `n` has no response, `x` closes the connection, and `!` panics.
/// - `h` responds with more than a socket can buffer, and keeps its reservation until that is
///   written.
#[derive(Default)]
struct Echo {
    held: Arc<()>,
    parked: Mutex<Vec<oneshot::Sender<()>>>,
    order: Mutex<Vec<Bytes>>,
    opened: Mutex<usize>,
    closed: Mutex<usize>,
}

const HUGE: usize = 64 << 20;
/// A frame of three steps, which is more than its half of the budget.
const LARGE: usize = 3 << 20;
const LARGE_HALF: usize = 2 << 20;
// Far longer than any expected wait: a test that reaches it has failed.
const LONG: Duration = Duration::from_secs(60);

fn reply(body: &Bytes) -> Handled {
    let mut out = Encoder::new();
    out.i32(body.len() as i32);
    out.slice(body);
    Handled::Reply(Reply { frame: out.into_segments(), held: None })
}

impl RequestHandler for Echo {
    fn handle<'a>(
        &'a self,
        _: &'a Arc<ConnectionInfo>,
        frame: Bytes,
        held: MemoryReservation,
    ) -> BoxFuture<'a, Handled> {
        self.order.lock().push(frame.clone());
        async move {
            match frame.first() {
                Some(b'p' | b'k') => {
                    let held = (frame[0] == b'k').then_some(held);
                    let (release, released) = oneshot::channel();
                    self.parked.lock().push(release);
                    Handled::Later(
                        async move {
                            let _ = released.await;
                            drop(held);
                            reply(&frame)
                        }
                        .boxed(),
                    )
                }
                Some(b'h') => match reply(&vec![b'h'; HUGE].into()) {
                    Handled::Reply(Reply { frame, .. }) => {
                        Handled::Reply(Reply { frame, held: Some(Box::new((self.held.clone(), held))) })
                    }
                    other => other,
                },
                Some(b'n') => Handled::NoReply,
                Some(b'!') => panic!("planted"),
                Some(b'x') => Handled::Close("asked to".into()),
                _ => reply(&frame),
            }
        }
        .boxed()
    }

    fn connection_opened(&self, _: &ConnectionInfo) {
        *self.opened.lock() += 1;
    }

    fn connection_closed(&self, _: &ConnectionInfo) {
        *self.closed.lock() += 1;
    }
}

struct Fixture {
    echo: Arc<Echo>,
    address: std::net::SocketAddr,
    budget: RequestBudget,
    stop: CancellationToken,
    tracker: TaskTracker,
}

async fn start() -> Fixture {
    start_with(Duration::from_secs(86_400)).await
}

async fn start_with(idle_max: Duration) -> Fixture {
    let (echo, stop, tracker) = (Arc::new(Echo::default()), CancellationToken::new(), TaskTracker::new());
    let budget = RequestBudget::of_parts([TINY_BYTES, LARGE_HALF, 4 * FRAME_STEP_BYTES, LARGE_HALF]);
    let config = NetConfig {
        clients: Arc::default(),
        admission: Admission::new(Default::default(), ConnectionBounds { connections: 8, ..Default::default() }),
        budget: budget.clone(),
        backlog: Backlog::new(1 << 20),
        frame_bytes_max: LARGE,
        idle_max,
    };
    let bound = BoundListener::bind("T", ("127.0.0.1", 0)).await.unwrap();
    let address = bound.address();
    tracker.spawn(bound.serve(config, echo.clone(), tracker.clone(), stop.clone()).unwrap());
    Fixture { echo, address, budget, stop, tracker }
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), body: &[u8]) {
    stream.write_all(&(body.len() as u32).to_be_bytes()).await.unwrap();
    stream.write_all(body).await.unwrap();
}

async fn receive(stream: &mut (impl AsyncRead + Unpin)) -> Vec<u8> {
    let mut body = vec![0; stream.read_u32().await.unwrap() as usize];
    stream.read_exact(&mut body).await.unwrap();
    body
}

#[tokio::test]
async fn responses_keep_their_order_and_a_parked_request_does_not_block_later_ones() {
    let f = start().await;
    let mut client = TcpStream::connect(f.address).await.unwrap();
    for body in [&b"p1"[..], b"a2", b"n3", b"a4"] {
        send(&mut client, body).await;
    }
    while f.echo.order.lock().len() < 4 {
        tokio::task::yield_now().await;
    }
    f.echo.parked.lock().pop().unwrap().send(()).unwrap();
    assert_eq!(receive(&mut client).await, b"p1");
    assert_eq!(receive(&mut client).await, b"a2");
    assert_eq!(receive(&mut client).await, b"a4");
}

#[tokio::test]
async fn the_handler_is_notified_once_however_a_connection_ends() {
    let f = start().await;
    for body in [b"a", b"x", b"!"] {
        let mut client = TcpStream::connect(f.address).await.unwrap();
        send(&mut client, body).await;
        client.shutdown().await.unwrap();
        let _ = client.read_to_end(&mut Vec::new()).await;
    }
    f.stop.cancel();
    f.tracker.close();
    f.tracker.wait().await;
    assert_eq!((*f.echo.opened.lock(), *f.echo.closed.lock()), (3, 3));
}

#[tokio::test]
async fn a_connection_is_not_read_while_its_backlog_is_full() {
    let f = start().await;
    let until_handled = async |count: usize| {
        while f.echo.order.lock().len() < count {
            tokio::task::yield_now().await;
        }
    };
    let release = || f.echo.parked.lock().remove(0).send(()).unwrap();
    // Two of these exceed the backlog's bound of 1 MiB.
    let large = vec![b'p'; 600 << 10];
    let mut client = TcpStream::connect(f.address).await.unwrap();
    for body in [&large[..], &large, b"p3", b"p4"] {
        send(&mut client, body).await;
    }
    until_handled(2).await;
    let mut other = TcpStream::connect(f.address).await.unwrap();
    for _ in 0..10 {
        send(&mut other, b"a").await;
        assert_eq!(receive(&mut other).await, b"a", "others are served");
    }
    assert_eq!(f.echo.parked.lock().len(), 2, "nothing is read behind the second");
    for _ in 0..2 {
        release();
        assert_eq!(receive(&mut client).await, large);
    }
    // The backlog is empty, so both remaining requests are read.
    timeout(LONG, until_handled(14)).await.unwrap();
}

#[tokio::test]
async fn a_client_that_leaves_while_it_is_muted_is_not_waited_for() {
    let f = start().await;
    let mut client = TcpStream::connect(f.address).await.unwrap();
    send(&mut client, &vec![b'p'; 2 << 20]).await;
    client.shutdown().await.unwrap();
    assert_eq!(timeout(LONG, client.read(&mut [0; 1])).await.unwrap().unwrap(), 0);
}

#[tokio::test]
async fn a_response_releases_its_memory_when_it_is_read_or_the_client_disconnects() {
    let f = start().await;
    for reads in [true, false] {
        let mut client = TcpStream::connect(f.address).await.unwrap();
        send(&mut client, b"h").await;
        // The response has begun to arrive, but most of it cannot have been written yet.
        assert_eq!(client.read_u32().await.unwrap() as usize, HUGE);
        assert_eq!(Arc::strong_count(&f.echo.held), 2);
        if reads {
            client.read_exact(&mut vec![0; HUGE]).await.unwrap();
        } else {
            drop(client);
        }
        while Arc::strong_count(&f.echo.held) > 1 {
            tokio::task::yield_now().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_is_disconnected_only_when_its_memory_is_awaited() {
    let f = start().await;
    let mut client = TcpStream::connect(f.address).await.unwrap();
    send(&mut client, &vec![b'h'; LARGE]).await;
    until(|| Arc::strong_count(&f.echo.held) == 2).await;
    let mut little = vec![0; WRITE_STEP_BYTES / 64];
    for _ in 0..30 {
        tokio::time::sleep(STEP_TIME / 3).await;
        client.read_exact(&mut little).await.unwrap();
    }
    assert_eq!(Arc::strong_count(&f.echo.held), 2, "the response is still being written");
    timeout(2 * STEP_TIME, f.budget.take(LARGE)).await.expect("the slow reader releases its memory");
    assert_eq!(Arc::strong_count(&f.echo.held), 1);
}

#[tokio::test]
async fn hostile_lengths_close_only_their_connection_and_reserve_nothing() {
    let f = start().await;
    for prefix in [i32::MAX, -1, i32::MIN, (3 << 20) + 1] {
        let mut client = TcpStream::connect(f.address).await.unwrap();
        client.write_all(&prefix.to_be_bytes()).await.unwrap();
        assert_eq!(client.read(&mut [0; 1]).await.unwrap(), 0, "{prefix}");
    }
    assert_eq!(f.budget.in_use(), 0);
    let mut client = TcpStream::connect(f.address).await.unwrap();
    let large = vec![b'l'; 3 << 20];
    send(&mut client, &large).await;
    assert_eq!(receive(&mut client).await, large);
}

#[tokio::test]
async fn an_announced_frame_holds_only_what_arrived_and_gives_it_back() {
    let f = start().await;
    let mut client = TcpStream::connect(f.address).await.unwrap();
    client.write_all(&(3u32 << 20).to_be_bytes()).await.unwrap();
    client.write_all(b"only this").await.unwrap();
    while f.budget.in_use() == 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(f.budget.in_use(), FRAME_STEP_BYTES);
    drop(client);
    while f.budget.in_use() != 0 {
        tokio::task::yield_now().await;
    }
}

/// Waits for a condition. It uses real time, because the test's clock may be paused.
async fn until(condition: impl Fn() -> bool) {
    let began = std::time::Instant::now();
    while !condition() {
        assert!(began.elapsed() < LONG, "the condition never held");
        tokio::task::yield_now().await;
    }
}

/// Connects a client that sends only the first step of a large frame. Only the first such client
/// gets memory for the rest.
async fn begin_large(f: &Fixture) -> TcpStream {
    let mut client = TcpStream::connect(f.address).await.unwrap();
    let before = f.budget.in_use();
    client.write_all(&(LARGE as u32).to_be_bytes()).await.unwrap();
    until(|| f.budget.in_use() == before + FRAME_STEP_BYTES).await;
    let waiting = f.budget.waiting();
    client.write_all(&[b'l'; FRAME_STEP_BYTES]).await.unwrap();
    until(|| if before == 0 { f.budget.in_use() == LARGE_HALF } else { f.budget.waiting() > waiting }).await;
    client
}

#[tokio::test]
async fn slow_large_frames_do_not_block_small_requests_of_other_clients() {
    let f = start().await;
    let mut clients = Vec::new();
    for _ in 0..4 {
        clients.push(begin_large(&f).await);
    }
    for client in &mut clients {
        client.write_all(b"l").await.unwrap();
    }
    let mut other = TcpStream::connect(f.address).await.unwrap();
    for small in [vec![b'a'; 9], vec![b'b'; FRAME_STEP_BYTES]] {
        send(&mut other, &small).await;
        assert_eq!(receive(&mut other).await, small);
    }
    assert_eq!(f.budget.in_use(), LARGE_HALF + 3 * FRAME_STEP_BYTES, "the large frames have not advanced");
    for client in &mut clients {
        client.write_all(&vec![b'l'; LARGE - FRAME_STEP_BYTES - 1]).await.unwrap();
        assert_eq!(receive(client).await, vec![b'l'; LARGE], "each large frame completes in turn");
    }
    until(|| f.budget.in_use() == 0).await;
}

#[tokio::test]
async fn a_parked_request_uses_the_budget_only_if_its_handler_keeps_the_reservation() {
    let f = start().await;
    let mut clients = Vec::new();
    for (body, held) in [(&b"p"[..], 0), (b"keep", 4), (&[b'p'; 1000], 4)] {
        let mut client = TcpStream::connect(f.address).await.unwrap();
        send(&mut client, body).await;
        clients.push((client, body));
        until(|| f.echo.parked.lock().len() == clients.len()).await;
        assert_eq!(f.budget.in_use(), held, "while it waits");
    }
    f.echo.parked.lock().drain(..).for_each(|release| release.send(()).unwrap());
    for (client, body) in &mut clients {
        assert_eq!(receive(client).await, *body);
    }
    until(|| f.budget.in_use() == 0).await;
}

/// Sends `bytes` bytes one at a time, three in each [`STEP_TIME`].
async fn trickle(client: &mut TcpStream, bytes: usize) {
    for _ in 0..bytes {
        tokio::time::sleep(STEP_TIME / 3).await;
        client.write_all(b"l").await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_sender_is_disconnected_only_when_its_memory_is_awaited() {
    let f = start().await;
    let mut large = begin_large(&f).await;
    let mut small = TcpStream::connect(f.address).await.unwrap();
    small.write_all(&30u32.to_be_bytes()).await.unwrap();
    tokio::join!(trickle(&mut large, 20), trickle(&mut small, 20));
    assert_eq!(f.budget.in_use(), LARGE_HALF + 30);
    timeout(STEP_TIME, f.budget.take(LARGE)).await.expect("the large frame releases its memory");
    assert_eq!(large.read(&mut [0; 1]).await.unwrap_or(0), 0);
    trickle(&mut small, 10).await;
    assert_eq!(receive(&mut small).await, [b'l'; 30], "its pool had no waiter");
}

#[tokio::test(start_paused = true)]
async fn time_spent_waiting_for_memory_does_not_count_against_a_slow_client() {
    let f = start().await;
    for waits in [Duration::ZERO, MEMORY_WAIT_MAX / 2] {
        let mut holder = TcpStream::connect(f.address).await.unwrap();
        send(&mut holder, &[b'k'; LARGE]).await;
        until(|| f.echo.parked.lock().len() == 1).await;
        let mut slow = TcpStream::connect(f.address).await.unwrap();
        slow.write_all(&(LARGE as u32).to_be_bytes()).await.unwrap();
        until(|| f.budget.in_use() == LARGE_HALF + FRAME_STEP_BYTES).await;
        tokio::time::sleep(STEP_TIME - REQUEST_TIME_PER_MIB / 2).await;
        slow.write_all(&[b's'; FRAME_STEP_BYTES]).await.unwrap();
        until(|| f.budget.waiting() == 1).await;
        tokio::time::sleep(waits).await;
        f.echo.parked.lock().pop().unwrap().send(()).unwrap();
        receive(&mut holder).await;
        until(|| f.budget.in_use() == LARGE_HALF).await;
        // With a waiter, falling behind the pace would end the connection.
        let mut waiter = Box::pin(f.budget.take(LARGE));
        assert!(futures_util::poll!(&mut waiter).is_pending());
        for _ in 1..LARGE / FRAME_STEP_BYTES {
            tokio::time::sleep(REQUEST_TIME_PER_MIB).await;
            slow.write_all(&[b's'; FRAME_STEP_BYTES]).await.unwrap();
        }
        assert_eq!(receive(&mut slow).await, vec![b's'; LARGE]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_frame_that_gets_no_memory_closes_its_connection() {
    let f = start().await;
    let mut holder = TcpStream::connect(f.address).await.unwrap();
    send(&mut holder, &[b'k'; LARGE]).await;
    until(|| f.echo.parked.lock().len() == 1).await;
    let mut other = begin_large(&f).await;
    assert_eq!(other.read(&mut [0; 1]).await.unwrap_or(0), 0);
    assert_eq!(f.budget.in_use(), LARGE_HALF);
    f.echo.parked.lock().pop().unwrap().send(()).unwrap();
    assert_eq!(receive(&mut holder).await, vec![b'k'; LARGE]);
}

#[tokio::test]
async fn a_connection_is_not_idle_while_its_response_is_being_written() {
    let idle_max = Duration::from_millis(100);
    let f = start_with(idle_max).await;
    let mut client = TcpStream::connect(f.address).await.unwrap();
    send(&mut client, b"p").await;
    while f.echo.order.lock().is_empty() {
        tokio::task::yield_now().await;
    }
    tokio::time::sleep(idle_max * 5).await;
    f.echo.parked.lock().pop().unwrap().send(()).unwrap();
    assert_eq!(receive(&mut client).await, b"p");
    assert_eq!(client.read(&mut [0; 1]).await.unwrap(), 0, "and then it is idle");
}

#[tokio::test]
async fn a_panic_in_one_connection_ends_that_one_and_gives_back_its_slot() {
    let f = start().await;
    let mut other = TcpStream::connect(f.address).await.unwrap();
    // More connections than the limit allows at once.
    for _ in 0..20 {
        let mut client = TcpStream::connect(f.address).await.unwrap();
        send(&mut client, b"!").await;
        assert_eq!(client.read(&mut [0; 1]).await.unwrap_or(0), 0);
    }
    send(&mut other, b"a").await;
    assert_eq!(receive(&mut other).await, b"a");
    while f.budget.in_use() != 0 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_refused_request_closes_the_connection_and_a_stop_ends_all() {
    let f = start().await;
    let mut client = TcpStream::connect(f.address).await.unwrap();
    send(&mut client, b"x").await;
    assert_eq!(client.read(&mut [0; 1]).await.unwrap(), 0);
    let mut other = TcpStream::connect(f.address).await.unwrap();
    send(&mut other, b"a").await;
    assert_eq!(receive(&mut other).await, b"a");
    f.stop.cancel();
    f.tracker.close();
    f.tracker.wait().await;
    assert_eq!(other.read(&mut [0; 1]).await.unwrap(), 0);
}

/// Bytes that the in-memory stream carries before the client has to read.
const PIPE_BYTES: usize = 1 << 10;

/// Serves an in-memory stream that, like a TLS stream, keeps written bytes until it is flushed.
fn serve_buffering_stream() -> (DuplexStream, JoinHandle<()>) {
    let (client, server) = tokio::io::duplex(PIPE_BYTES);
    let task = tokio::spawn(async move {
        let (input, output) = tokio::io::split(BufWriter::with_capacity(16 * PIPE_BYTES, server));
        let info = Arc::new(ConnectionInfo {
            id: 1,
            peer: ([127, 0, 0, 1], 1).into(),
            listener: "T".into(),
            meter: Default::default(),
        });
        let limits = ConnectionLimits {
            frame_bytes_max: LARGE,
            idle_max: LONG,
            backlog: Backlog::new(1 << 20),
            stalls: Default::default(),
        };
        let budget = RequestBudget::new(16 << 20);
        run(input, output, &info, &Echo::default(), &budget, &limits, CancellationToken::new()).await;
    });
    (client, task)
}

#[tokio::test(start_paused = true)]
async fn every_response_is_flushed_through_a_buffering_stream() {
    let (mut client, task) = serve_buffering_stream();
    for length in [1, 4 * PIPE_BYTES, LARGE] {
        let body = vec![b'a'; length];
        send(&mut client, &body).await;
        assert_eq!(timeout(LONG / 2, receive(&mut client)).await.expect("flushed"), body);
    }
    drop(client);
    timeout(LONG / 2, task).await.expect("the connection ends with its stream").unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_client_that_blocks_flush_and_shutdown_is_disconnected() {
    let (mut client, task) = serve_buffering_stream();
    let began = Instant::now();
    send(&mut client, &[b'a'; 4 * PIPE_BYTES]).await;
    timeout(2 * LONG, task).await.expect("both waits are bounded").unwrap();
    assert!(began.elapsed() >= LONG, "a client that delays no other has until the idle limit");
}

/// The stalls after a client has sent the same `start` of a request twice, and left after 30 s.
async fn stalls_after_two_attempts(budget: &RequestBudget, start: &[u8]) -> Vec<String> {
    let info = Arc::new(ConnectionInfo {
        id: 1,
        peer: ([127, 0, 0, 1], 1).into(),
        listener: "T".into(),
        meter: Default::default(),
    });
    let stalls = Stalls::default();
    let limits = ConnectionLimits { frame_bytes_max: LARGE, idle_max: LONG, backlog: Backlog::new(1 << 20), stalls };
    let echo = Echo::default();
    for _ in 0..2 {
        let (mut client, server) = tokio::io::duplex(PIPE_BYTES);
        let attempt = async move {
            client.write_u32(LARGE as u32).await.unwrap();
            client.write_all(start).await.unwrap();
            sleep(STEP_TIME).await;
        };
        tokio::join!(attempt, run(server, tokio::io::sink(), &info, &echo, budget, &limits, CancellationToken::new()));
    }
    // The stall must last until the next attempt fails.
    sleep(STEP_TIME).await;
    limits.stalls.list().into_iter().map(|stall| stall.cause).collect()
}

#[tokio::test(start_paused = true)]
async fn a_client_that_repeatedly_gets_no_memory_is_a_stall() {
    let budget = RequestBudget::new(1 << 20);
    let _held = budget.take_first_step().await;
    let causes = stalls_after_two_attempts(&budget, b"a").await;
    assert!(matches!(&causes[..], [cause] if cause.contains("for memory")), "{causes:?}");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_repeatedly_abandons_a_produce_in_parts_is_a_stall() {
    let budget = RequestBudget::new(1 << 20).with_frame_max(LARGE - 1);
    let produce_v9 = [0, 0, 0, 9, 0, 0, 0, 1];
    let causes = stalls_after_two_attempts(&budget, &produce_v9).await;
    assert!(matches!(&causes[..], [cause] if cause.contains("in parts")), "{causes:?}");
}
