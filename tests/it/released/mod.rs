//! Compatibility with the released commits: f83a2cd (0.1.0), 2dd6ccb2 (0.2.0), 717520e3 (0.3.0) and
//! 607bdeed (0.4.0).
//!
//! | file | what it checks |
//! |---|---|
//! | `data` | directories, backups and buckets open with all their contents and accept writes |
//! | `interface` | commands, flags, settings, routes, JSON fields, metrics and API versions exist |
//! | `upgrade` | upgrades of three nodes under load lose nothing (only in `make test-upgrade`) |
//!
//! The others read `tests/fixtures`, and need neither git history nor the released binary. The
//! ignored tests named `generate` write the fixtures: see `tests/fixtures/README.md`.

mod data;
mod interface;
mod upgrade;

use crate::harness::{Cluster, Role, call, run};
use rookery_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;

fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures")
}

/// Nodes that are broker and controller, with the defaults that users get.
fn planned(count: usize) -> Cluster {
    Cluster::planned(&vec![Role::Both; count]).with_real_defaults()
}

fn extract_to(archive: &Path, directory: &Path) {
    std::fs::create_dir(directory).unwrap();
    assert!(Command::new("tar").arg("-xzf").arg(archive).current_dir(directory).status().unwrap().success());
}

/// The path in a required environment variable.
fn path_from(variable: &str) -> PathBuf {
    std::env::var_os(variable).unwrap_or_else(|| panic!("set {variable}: see tests/fixtures/README.md")).into()
}

/// Creates the folder of the release that is being recorded.
fn release_folder() -> PathBuf {
    let folder = fixtures().join(path_from("FIXTURE_RELEASE"));
    std::fs::create_dir_all(&folder).unwrap();
    folder
}

/// The directory that serves as a cluster's bucket.
fn bucket(cluster: &Cluster) -> PathBuf {
    cluster.data_dir(0).with_file_name("bucket")
}

/// Server arguments for [`bucket`]. The stored restore points are encrypted with this key.
fn bucket_arguments(cluster: &Cluster) -> [String; 2] {
    [
        format!("--set=remote.storage.url=file://{}", bucket(cluster).display()),
        "--set=remote.storage.restore.key=only-for-tests-0123456789abcdef0123".into(),
    ]
}

/// Runs a command with `--output json` and returns its first value, or its error message.
/// `--http` and `--bootstrap` get the cluster's addresses. Standard input is one record.
fn try_command(cluster: &Cluster, line: &str) -> Result<Value, String> {
    try_command_at(cluster, 0, line)
}

/// Like [`try_command`], with the HTTP address of node `i`.
fn try_command_at(cluster: &Cluster, i: usize, line: &str) -> Result<Value, String> {
    let line = line
        .replace("--http", &format!("--http 127.0.0.1:{}", cluster.nodes[i].http))
        .replace("--bootstrap", &format!("--bootstrap {}", cluster.bootstrap()));
    let args: Vec<&str> = line.split(' ').chain(["--output", "json"]).collect();
    let output = run(&cluster.binary, &args, "record\n");
    match serde_json::Deserializer::from_slice(&output.stdout).into_iter().next() {
        Some(Ok(value)) if output.status.success() => Ok(value),
        _ => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

/// Like [`try_command`], for a command that must succeed.
fn command(cluster: &Cluster, line: &str) -> Value {
    try_command(cluster, line).unwrap_or_else(|error| panic!("rookery {line}: {error}\n{}", cluster.tails()))
}

/// A group's committed offset in the one partition that it has read.
fn committed_offset(cluster: &Cluster, group: &str) -> i64 {
    cluster.until(&format!("group {group} has a committed offset"), || {
        try_command(cluster, &format!("group describe {group} --http")).ok()?["lags"][0]["current_offset"].as_i64()
    })
}

/// Deletes a new topic, which starts a reclaim pass (the store frees the space of deleted records)
/// on each node that had a replica of it.
fn start_reclaim_pass(cluster: &Cluster) {
    command(cluster, "topic create reclaimed --partitions 1 --bootstrap");
    cluster.produce("reclaimed", 0..1);
    command(cluster, "topic delete reclaimed --yes --bootstrap");
}

fn api_versions(cluster: &Cluster, i: usize) -> ApiVersionsResponse {
    let request = ApiVersionsRequest {
        client_software_name: "test".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    call(cluster.nodes[i].kafka, 3, &request)
}

/// The finalized `metadata.version` that a node reports.
fn metadata_version(cluster: &Cluster, i: usize) -> i16 {
    let features = api_versions(cluster, i).finalized_features;
    features.iter().find(|feature| feature.name == "metadata.version").unwrap().max_version_level
}
