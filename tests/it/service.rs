//! What a service manager relies on: notifications, SIGHUP, and readiness for rolling restarts.

use crate::harness::{Cluster, PATIENCE, Role, expected};
use std::os::unix::net::UnixDatagram;
use std::process::Command;

#[test]
fn systemd_is_notified_before_the_quorum_forms_and_at_shutdown() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let receive = || {
        let mut message = [0; 64];
        let length = socket.recv(&mut message).unwrap();
        String::from_utf8_lossy(&message[..length]).into_owned()
    };
    let mut cluster = Cluster::planned(&[Role::Both; 3]);
    cluster.launch_in(0, &[], &[("NOTIFY_SOCKET", path.to_str().unwrap())]);
    assert_eq!(receive(), "READY=1\n");
    assert!(cluster.get(0, "/health/live").is_some());
    assert!(cluster.terminate(0).success());
    assert_eq!(receive(), "STOPPING=1\n");
}

#[test]
fn a_node_survives_sighup() {
    let mut cluster = Cluster::start(1);
    cluster.signal(0, "HUP");
    let log = || std::fs::read_to_string(cluster.log(0)).unwrap();
    cluster.until("the signal is logged", || log().contains("ignoring SIGHUP").then_some(()));
    cluster.rookery(&["topic", "create", "t"], "");
    cluster.produce("t", 0..10);
    assert_eq!(cluster.consume("t"), expected(10));
    assert!(cluster.terminate(0).success());
}

/// After a real hangup, every write to the terminal fails.
#[test]
fn a_node_survives_failing_log_writes() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    let mut command = Command::new("sh");
    command.args(["-c", r#"exec "$0" "$@" 2>/dev/full"#, env!("CARGO_BIN_EXE_rookery")]);
    cluster.launch_by(0, &[], command);
    cluster.wait_ready(0);
    assert!(cluster.terminate(0).success());
}
