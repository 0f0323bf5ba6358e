//! The S3 server of a run with tiered topics: SeaweedFS, in a client namespace of the lab.

use crate::http;
use crate::lab::{Lab, Port, Stop};
use crate::nodes::admin;
use crate::processes::Processes;
use crate::run::WAIT_TIMEOUT;
use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The nodes' `remote.storage.url`.
pub const URL: &str = "s3://faults/cluster";
/// Records leave the disks within most faults, so a node that returns needs the bucket.
pub const TOPIC_CONFIGS: [&str; 2] = ["remote.storage.enable=true", "local.retention.ms=3000"];

const SCRIPT: &str = "scripts/seaweedfs";
const HOST: Port = Port::Clients(2);
const SERVER: i32 = 1;
/// The size from which a request counts as an upload: more than any request without a body.
const UPLOAD_BYTES_MIN: u64 = 1500;

/// SeaweedFS names Unix sockets after its eight ports, and concurrent labs share those.
fn port() -> u32 {
    2000 + std::process::id() % 1000 * 8
}

/// The server, which ends with the lab.
pub struct Bucket {
    /// The directory with its objects and credentials.
    pub dir: PathBuf,
    process: Processes,
}

impl Bucket {
    /// Call it before [`Lab::create`], which cuts this process off from the network.
    pub fn install() -> Result<()> {
        let status = Command::new(SCRIPT).arg("install").stdout(Stdio::null()).status().context(SCRIPT)?;
        ensure!(status.success(), "the group `tiering` needs SeaweedFS");
        Ok(())
    }

    /// Prepares the server without starting it.
    pub fn new(run_dir: &Path) -> Self {
        Self { dir: run_dir.join("bucket"), process: Processes::new(run_dir, "bucket", SERVER) }
    }

    /// Node settings under which uploads, restore points and sweeps happen during every fault.
    pub fn settings(&self) -> Vec<String> {
        vec![
            format!("remote.storage.url={URL}"),
            format!("remote.storage.endpoint=http://{}:{}", HOST.address(), port()),
            format!("remote.storage.credentials.file={}/credentials", self.dir.display()),
            "remote.storage.region=us-east-1".to_owned(),
            "remote.storage.restore.key=only-for-tests-0123456789abcdef0123".to_owned(),
            "remote.storage.restore.retention.ms=30000".to_owned(),
            "remote.storage.upload.interval.ms=2000".to_owned(),
            "remote.storage.segment.bytes=262144".to_owned(),
            "log.retention.check.interval.ms=1000".to_owned(),
        ]
    }

    /// Returns once the bucket exists and accepts writes.
    pub fn start(&mut self, lab: &Lab, stop: &Stop) -> Result<()> {
        let mut command = lab.command(HOST, SCRIPT);
        command.env("S3_HOST", HOST.address().to_string()).arg("run").arg(&self.dir).arg(port().to_string());
        self.process.spawn(SERVER, command)?;
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let mut create = lab.command(HOST, SCRIPT);
        create.args(["create", "faults", &port().to_string()]).stderr(Stdio::null());
        while !create.status()?.success() {
            let is_starting = self.process.ended(SERVER)?.is_none() && Instant::now() < deadline;
            ensure!(is_starting, "SeaweedFS did not start: {}", self.process.last_line(SERVER));
            stop.sleep(Duration::from_millis(100))?;
        }
        Ok(())
    }

    /// Sends a signal to the server.
    pub fn signal(&mut self, signal: Signal) -> Result<()> {
        self.process.signal(SERVER, signal)
    }

    /// Sends SIGKILL to the server.
    pub fn kill(&mut self) -> Result<()> {
        self.signal(Signal::KILL)?;
        self.process.wait(SERVER).map(drop)
    }

    /// The `nodes` that have sent an upload which the server has not read.
    pub fn uploaders(&mut self, mut nodes: Vec<i32>) -> Result<Vec<i32>> {
        let sockets = std::fs::read_to_string(format!("/proc/{}/net/tcp", self.process.pid(SERVER)?.as_raw_nonzero()))?;
        nodes.retain(|node| sockets.lines().any(|line| unread_bytes(line, *node) >= Some(UPLOAD_BYTES_MIN)));
        Ok(nodes)
    }
}

/// `None` unless this line of `/proc/net/tcp` is a connection from `node` to the server.
fn unread_bytes(line: &str, node: i32) -> Option<u64> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [_, local, remote, _, queues, ..] = fields[..] else { return None };
    let address = u32::from_ne_bytes(Port::Node(node).address().octets());
    let is_match = local.ends_with(&format!(":{:04X}", port())) && remote.starts_with(&format!("{address:08X}:"));
    u64::from_str_radix(queues.split_once(':')?.1, 16).ok().filter(|_| is_match)
}

/// The first 1,000 keys in a folder of the cluster.
pub fn list(lab: &Lab, folder: &str) -> Result<Vec<String>> {
    let xml = request(lab, "GET", &format!("?prefix=cluster/{folder}/").replace('/', "%2F"))?;
    Ok(xml.split("<Key>").skip(1).filter_map(|rest| Some(rest.split_once("</Key>")?.0.to_owned())).collect())
}

/// Deletes an object that [`list`] has returned.
pub fn delete(lab: &Lab, key: &str) -> Result<()> {
    request(lab, "DELETE", &format!("/{key}")).map(drop)
}

fn request(lab: &Lab, method: &str, path: &str) -> Result<String> {
    let output = lab.command(HOST, SCRIPT).args([method, &format!("faults{path}"), &port().to_string()]).output()?;
    ensure!(output.status.success(), "{method} {path}: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8(output.stdout)?)
}

/// The status of tiered storage, with the partitions of `topic`.
pub fn status(node: i32, topic: &str) -> Result<Value> {
    json(http::get(admin(node), &format!("/admin/v1/tiering?topic={topic}"), WAIT_TIMEOUT)?)
}

/// The sum of an integer field, given as a JSON pointer, over an array.
pub fn sum(array: &Value, field: &str) -> u64 {
    array.as_array().into_iter().flatten().filter_map(|item| item.pointer(field)?.as_u64()).sum()
}

/// Publishes a restore point, and fails unless it has every record.
pub fn flush(node: i32) -> Result<()> {
    let point = json(http::post(admin(node), "/admin/v1/tiering/points", "{}", WAIT_TIMEOUT)?)?;
    ensure!(point["incomplete"] == 0, "the restore point is incomplete: {point}");
    Ok(())
}

fn json(response: (u16, String)) -> Result<Value> {
    let (status, body) = response;
    ensure!(status < 300, "{status}: {body}");
    Ok(serde_json::from_str(&body)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_nodes_connections_to_the_server_count() {
        let line = |port: u32| format!("  9: 66004D0A:{port:04X} 02004D0A:A1B2 01 00000001:00001000 00:00000000");
        assert_eq!([1, 2].map(|node| unread_bytes(&line(port()), node)), [None, Some(4096)]);
        assert_eq!(unread_bytes(&line(1), 2), None);
    }
}
