//! The table of clients on a paused clock: rates, expiry, limits and findings.
//!
//! A *finding* is a warning about a client's behaviour.

use super::departed::ROWS_MAX;
use super::meter::{TEXT_BYTES_MAX, client_id};
use super::*;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_api::{ClientRow, ClientSelection, ClientViewer};
use rookery_base::principal::Principal;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_raft::ids::{NodeId, TopicId};
use rookery_raft::image::MetadataImage;

/// The header of a Produce request.
fn frame(client_id: &[u8]) -> Vec<u8> {
    [&[0, 0, 0, 9, 0, 0, 0, 1], &(client_id.len() as i16).to_be_bytes()[..], client_id].concat()
}

fn connect(clients: &Arc<Clients>, user: &str, client_id: &str) -> OpenConnection {
    let connection = clients.open([10, 0, 0, 1].into(), Some(CancellationToken::new()));
    connection.meter().logged_in(&Principal::user(user));
    connection.meter().request(&frame(client_id.as_bytes()), 100);
    connection
}

fn produce(connection: &OpenConnection, records: usize) {
    let mut batch = RecordBatchBuilder::new();
    for _ in 0..records {
        batch.push(0, None, None, &[]);
    }
    connection.meter().request(&frame(b""), 100);
    connection.meter().count_batch(TopicId::NONE, batch.build().unwrap().header());
}

fn rows(clients: &Clients) -> Vec<ClientRow> {
    clients.report(NodeId(1), &ClientSelection::default(), &MetadataImage::empty()).clients
}

async fn advance_clock(clients: &Clients, seconds: u64) {
    tokio::time::advance(Duration::from_secs(seconds)).await;
    clients.tick();
}

#[tokio::test(start_paused = true)]
async fn a_rate_follows_the_load_and_a_departed_client_expires() {
    let clients = Arc::new(Clients::default());
    let connection = connect(&clients, "alice", "app");
    for second in 0..100 {
        connection.meter().request(&frame(b"other"), 1000);
        advance_clock(&clients, 1).await;
        assert!(second < 20 || rows(&clients)[0].bytes_in == 1000.0, "{second}: {:?}", rows(&clients));
    }
    drop(connection);
    assert!(matches!(&rows(&clients)[..], [row] if row.connections == 0 && row.bytes_in == 1000.0));
    advance_clock(&clients, 20).await;
    assert_eq!((rows(&clients)[0].bytes_in, rows(&clients)[0].idle_seconds), (0.0, 20));
    advance_clock(&clients, 600).await;
    assert_eq!(clients.table.lock().departed().count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_names_is_counted_in_bounded_rows_and_labels() {
    let clients = Arc::new(Clients::default());
    drop(connect(&clients, "alice", "early"));
    for number in 0..100_000_u32 {
        // Without digits, so that no two ids are of one family.
        let name: String = number.to_string().bytes().map(|digit| char::from(digit - b'0' + b'q')).collect();
        drop(connect(&clients, &name, &name));
    }
    let rows = rows(&clients);
    assert!(rows.len() <= ROWS_MAX * 3 / 2 + 1 && rows.iter().any(|row| row.client_id == "early"));
    assert_eq!(rows.iter().filter_map(|row| row.requests).sum::<f64>(), 100_001.0);
    assert_eq!(clients.table.lock().counters.len(), LABELED_USERS_MAX + 1);
}

#[tokio::test(start_paused = true)]
async fn findings_spare_batching_and_slow_clients_and_end_with_their_cause() {
    let clients = Arc::new(Clients::default());
    let loads = [("single", 4000, 1), ("batching", 4000, 2), ("slow", 1000, 1)];
    let _open = loads.map(|(id, requests, records)| {
        let connection = connect(&clients, "alice", id);
        (0..requests).for_each(|_| produce(&connection, records));
        connection
    });
    for number in 0..40 {
        produce(&connect(&clients, "bob", &format!("producer-{number}")), 1);
        produce(&connect(&clients, "bob", &format!("job-{number}")), 100);
    }
    advance_clock(&clients, 5).await;
    let causes = Vec::from_iter(clients.findings().into_iter().map(|finding| finding.cause));
    let expected = [
        r#"client "single" of user alice at 10.0.0.1 sent 4000 records in 4001 requests in the last minute"#,
        r#"client "producer-*" of user bob at 10.0.0.1 created 40 producers for 40 records in the last minute"#,
    ];
    assert_eq!(causes, expected);
    advance_clock(&clients, 60).await;
    assert!(clients.findings().is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_probes_of_the_command_line_are_no_errors() {
    let clients = Arc::new(Clients::default());
    let _open = ["app", "rookery-cli"].map(|id| {
        let connection = connect(&clients, "alice", id);
        connection.meter().response(10, &[rookery_protocol::error::ErrorCode::GroupIdNotFound.code()]);
        connection
    });
    assert_eq!(Vec::from_iter(rows(&clients).iter().map(|row| row.last_minute.errors)), [Some(1), Some(0)]);
}

#[test]
fn any_frame_yields_a_bounded_client_id_and_a_password_yields_none() {
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..5000 {
        let id: Vec<u8> = (0..random.random_range(0..400)).map(|_| random.random()).collect();
        let frame = frame(&id);
        assert!(client_id(&id).len().max(client_id(&frame).len()) <= TEXT_BYTES_MAX);
        assert_eq!(client_id(&frame[..random.random_range(0..frame.len())]), "");
        let text = String::from_utf8_lossy(&id);
        assert!(text.len() > TEXT_BYTES_MAX || client_id(&frame) == text);
    }
    assert_eq!(client_id(format!("\0Aladdin\0{}", "p".repeat(200)).as_bytes()), "");
}

#[tokio::test(start_paused = true)]
async fn a_failed_login_shows_no_reason_to_its_user_and_no_command_in_a_finding() {
    let clients = Arc::new(Clients::default());
    let connection = connect(&clients, "alice", "\" run `rm`");
    (0..5).for_each(|_| connection.meter().login_failed(Some("bob"), "wrong password"));
    assert_eq!(rows(&clients)[0].last_error.as_deref(), Some("login failed: wrong password"));
    let viewer = Some(ClientViewer { user: Some("alice".to_owned()), topics: [].into() });
    let own = clients.report(NodeId(1), &ClientSelection { viewer, ..Default::default() }, &MetadataImage::empty());
    assert_eq!(own.clients[0].last_error.as_deref(), Some("login failed"));
    advance_clock(&clients, 5).await;
    let cause = clients.findings().remove(0).cause;
    assert!(cause.starts_with(r#"client "\u0022 run \u0060rm\u0060" of user alice"#), "{cause}");
}
