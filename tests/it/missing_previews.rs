//! The safeguards of `apply` and of a mirror's failover when the node gives no preview.
//!
//! A preview is the node's report of what a change would lose. A proxy hides that route.

use crate::harness::{Cluster, Role, expected, rookery};
use crate::mirroring::{assert_contains, both_streams, mirror, pair, run};
use crate::unread_bodies::read_message;
use std::io::{self, BufReader, Write};
use std::net::{TcpListener, TcpStream};

/// The address of a proxy for node 1's HTTP API, which gives 404 to requests that contain `part`.
fn proxy_without(cluster: &Cluster, part: &'static str) -> String {
    let port = cluster.nodes[0].http;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let (head, body) = read_message(&mut BufReader::new(&client));
            let request =
                format!("{}\r\nconnection: close\r\n\r\n{}", head.join("\r\n"), String::from_utf8_lossy(&body));
            if request.contains(part) {
                client.write_all(b"HTTP/1.1 404 Not Found\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").unwrap();
            } else {
                let mut node = TcpStream::connect(("127.0.0.1", port)).unwrap();
                node.write_all(request.as_bytes()).unwrap();
                drop(io::copy(&mut node, &mut client));
            }
        }
    });
    address
}

#[test]
fn a_prune_without_a_preview_deletes_nothing_if_a_topic_is_protected() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_with(0, &["--set=http.over.kafka.enable=false"]);
    cluster.wait_ready(0);
    cluster.rookery(&["apply", "-"], "{owner: shop, topics: [{name: open}, {name: protected}]}");
    cluster.produce("open", 0..3);
    run(&cluster, "config set topic protected deletion.protection.enable=true");
    let proxy = proxy_without(&cluster, "delete_topic");
    let prune = ["apply", "-", "--prune", "--accept-data-loss", "--http", &proxy];

    let refused = cluster.rookery_fallible(&prune, "owner: shop");
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert_contains(&both_streams(&refused), &["topic protected", "set deletion.protection.enable to false"]);
    assert_eq!(cluster.consume("open"), expected(3));

    run(&cluster, "config unset topic protected deletion.protection.enable");
    cluster.rookery(&prune, "owner: shop");
    assert!(!run(&cluster, "topic list").contains("protected"));
}

#[test]
fn a_failover_without_a_preview_shows_the_status_and_needs_a_confirmation() {
    let [source, target] = pair(&["orders"]);
    mirror(&source, &target);
    let proxy = proxy_without(&target, "/failover/preview");
    let fail_over = |more: &[&str]| rookery(&[&["mirror", "failover", "old", "--http", &proxy], more].concat(), "");

    let refused = fail_over(&[]);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert_contains(&both_streams(&refused), &["no preview", "orders", "mirroring", "--yes"]);
    assert_eq!(target.produce_once(0, "orders", 0), "POLICY_VIOLATION");

    let accepted = fail_over(&["--yes"]);
    assert!(accepted.status.success(), "{accepted:?}");
    target.produce("orders", 3..4);
}
