//! The tiered storage checks of `rookery doctor`. They probe the bucket with this node's
//! credentials, and decrypt the newest restore point (a backup of the cluster in the bucket) with
//! its key.

use super::{Finding, Verdict};
use crate::block_on;
use crate::http::HttpAddress;
use crate::tiering::{ROUTE, time_and_age};
use anyhow::Result;
use rookery_api::{BucketState, TieringStatus};
use rookery_base::config::remote::RemoteSettings;
use rookery_remote::point::{self, PointKeys};
use rookery_remote::{Bucket, owner, probe};

/// Returns the result of each check. `running` is a node of the cluster, if one responds.
pub(super) fn check(settings: &RemoteSettings, running: Option<&HttpAddress>) -> Vec<Finding> {
    let status = running.and_then(|http| http.get::<TieringStatus>(ROUTE).ok());
    let is_read_only = status.is_some_and(|it| it.nodes.iter().any(|node| node.access.state == BucketState::ReadOnly));
    let findings = block_on(async {
        let bucket = Bucket::open(settings)?;
        probe::read_only(&bucket).await?;
        Ok(vec![
            finding("bucket", access(&bucket, is_read_only).await),
            finding("restore key", restore_key(&bucket, settings).await),
        ])
    });
    findings.unwrap_or_else(|error| vec![finding("bucket", Err(error))])
}

async fn access(bucket: &Bucket, is_read_only: bool) -> Result<String> {
    let url = bucket.url();
    if is_read_only {
        return Ok(format!("{url} is readable; this cluster does not write to it"));
    }
    probe::read_write(bucket).await?;
    Ok(match owner::read(bucket).await? {
        Some(owner) => format!("{url} is writable, and only cluster {} may use it", owner.cluster_id),
        None => format!("{url} is writable, and has no owner yet"),
    })
}

async fn restore_key(bucket: &Bucket, settings: &RemoteSettings) -> Result<String> {
    let keys = PointKeys::new(&settings.restore_keys()?);
    // A directory without an owner cannot be listed.
    let newest = if owner::read(bucket).await?.is_some() { point::choose(bucket, None).await? } else { None };
    let Some(name) = newest else { return Ok("not checked: there is no restore point yet".to_owned()) };
    point::read(bucket, &keys, &name).await?;
    Ok(format!("decrypts the restore point of {}", time_and_age(name.time_ms)))
}

fn finding(what: &str, result: Result<String>) -> Finding {
    let verdict = if result.is_ok() { Verdict::Ok } else { Verdict::Failed };
    Finding { what: what.to_owned(), verdict, found: result.unwrap_or_else(|error| format!("{error:#}")) }
}
