//! HTTP connections whose request is refused before its body has arrived.

use crate::harness::{Cluster, WAIT_TIMEOUT};
use crate::http::Api;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Reads a message with `Content-Length` or without a body. Returns its head and its body.
pub fn read_message(stream: &mut impl BufRead) -> (Vec<String>, Vec<u8>) {
    let head: Vec<_> = stream.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut body).unwrap();
    (head, body)
}

/// Sends `body` late, if at all. Returns whether the connection has served another request.
fn is_kept(cluster: &Cluster, path: &str, framing: &str, body: Option<&str>) -> bool {
    let mut stream = TcpStream::connect(("127.0.0.1", cluster.nodes[0].http)).unwrap();
    stream.set_nodelay(true).unwrap();
    let head =
        format!("POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n{framing}\r\n\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    // A node that does not wait for the body responds in this time.
    stream.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
    drop(stream.peek(&mut [0]));
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    stream.write_all(body.unwrap_or_default().as_bytes()).unwrap();
    let mut reader = BufReader::new(&stream);
    let (response, _) = read_message(&mut reader);
    assert_eq!(response[0], "HTTP/1.1 404 Not Found", "{head}");
    if response.iter().any(|line| line == "connection: close") {
        return false;
    }
    assert!(body.is_some(), "the response does not announce the end of the connection: {head}");
    (&stream).write_all(b"GET /health/live HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
    assert_eq!(read_message(&mut reader).0.first().map(String::as_str), Some("HTTP/1.1 200 OK"), "{head}");
    true
}

#[test]
fn a_connection_with_an_unread_body_stays_open_unless_its_response_says_otherwise() {
    let cluster = Cluster::start(1);
    let missing_topic = format!("/v3/clusters/{}/topics/missing/records", Api::of(&cluster, 0).cluster_id());
    // A handler refuses the first, and access control the second.
    for path in [missing_topic.as_str(), "/admin/v1/missing"] {
        for (framing, body) in [("content-length: 2", "{}"), ("transfer-encoding: chunked", "2\r\n{}\r\n0\r\n\r\n")] {
            // On a busy machine, the body can be too late.
            cluster.until("the connection is kept", || is_kept(&cluster, path, framing, Some(body)).then_some(()));
            assert!(!is_kept(&cluster, path, framing, None));
        }
        assert!(!is_kept(&cluster, path, "content-length: 2\r\nexpect: 100-continue", None));
    }
}
