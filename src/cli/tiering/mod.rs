//! `rookery tiering`: the state of tiered storage, its restore points, and the bucket's owner. A
//! restore point is a state in the bucket from which `rookery restore` rebuilds a cluster.

mod status;

use super::confirm::Confirm;
use super::http::{CHANGE_MAX, HttpAddress, Typed};
use super::output::{OutputArgument, counted, row, table};
use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use indicatif::HumanDuration;
use rookery_api::{RestorePointInfo, RestorePointList, TieringStatus, rfc3339};
use rookery_client::now_ms;
use serde_json::json;
use std::time::Duration;

pub const ROUTE: &str = "/admin/v1/tiering";
/// The timeout of requests that wait for the bucket. It is above the node's own limits for them.
pub const SLOW_RESPONSE_MAX: Duration = Duration::from_secs(300);

/// Show and manage tiered storage and its restore points
#[derive(Args)]
#[command(after_help = "\
Needs remote.storage.url on all nodes. `rookery restore` restores a cluster or a topic from the bucket.

  rookery tiering status           show sizes, upload lag and the newest restore point
  rookery tiering status orders    show the offsets of each partition in both tiers
  rookery tiering flush            upload now, and publish a restore point
  rookery tiering points           list the times for `rookery restore --at`")]
pub struct TieringArguments {
    #[command(subcommand)]
    command: TieringCommand,
    #[command(flatten)]
    address: HttpAddress,
    #[command(flatten)]
    output: OutputArgument,
}

#[derive(Subcommand)]
enum TieringCommand {
    /// Show the bucket, the nodes and the tiered topics
    Status {
        /// Show the partitions of this topic
        topic: Option<String>,
    },
    /// List the restore points, oldest first
    Points,
    /// Upload all committed records and publish a restore point; exits with 1 if it is incomplete
    Flush,
    /// Make this cluster the bucket's owner, which also ends a rehearsal
    TakeOver {
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Stop using the bucket, once no topic is tiered
    Release {
        #[command(flatten)]
        confirm: Confirm,
    },
}

pub fn run(arguments: &TieringArguments) -> Result<()> {
    let TieringArguments { command, address, output } = arguments;
    let post = |action: &str| address.post(&format!("{ROUTE}/{action}"), &json!({}), SLOW_RESPONSE_MAX);
    let points = || address.get_within::<RestorePointList>(&format!("{ROUTE}/points"), &[], CHANGE_MAX);
    match command {
        TieringCommand::Status { topic } => {
            let parameters: Vec<_> = topic.iter().map(|topic| ("topic", topic.clone())).collect();
            let found = address.get_with::<TieringStatus>(ROUTE, &parameters)?;
            output.show(&found, || match topic {
                Some(topic) => status::of_topic(&found, topic),
                None => status::of_cluster(&found),
            })
        }
        TieringCommand::Points => {
            let list = points()?;
            output.show(&list, || {
                let mut table = table(["time", "cluster"]);
                for point in &list.points {
                    table.add_row(row(&[&time_and_age(point.time_ms), &point.cluster_id]));
                }
                table.to_string()
            })
        }
        TieringCommand::Flush => {
            let point = Typed::<RestorePointInfo>::parse(post("points")?)?;
            let shown = output.show(&point, || format!("published the restore point of {}", rfc3339(point.time_ms)));
            expect_complete(&point).and(shown)
        }
        TieringCommand::TakeOver { confirm } => {
            let newest = points()?.points.last().map(|point| {
                format!(
                    "cluster {} published the newest restore point at {}",
                    point.cluster_id,
                    time_and_age(point.time_ms)
                )
            });
            let loss = "the present owner stops uploading, and the objects that only it needs are deleted later";
            confirm.ask_for_name(newest.into_iter().chain([loss.to_owned()]), "take over")?;
            post("take-over")?;
            output.show(&json!({ "status": "owner" }), || "this cluster owns the bucket".to_owned())
        }
        TieringCommand::Release { confirm } => {
            let loss = "the cluster stops publishing restore points, and leaves all objects in the bucket";
            confirm.ask_on_terminal([loss], "Release the bucket?")?;
            post("release")?;
            output.show(&json!({ "status": "released" }), || "released the bucket".to_owned())
        }
    }
}

fn expect_complete(point: &RestorePointInfo) -> Result<()> {
    let deferred = point.deferred.unwrap_or_default();
    let causes = [
        (
            point.incomplete.unwrap_or_default().saturating_sub(deferred),
            "with late uploads (see `rookery why tiering`)",
        ),
        (deferred, "of topics that have remote.log.copy.disable or were tiered during the flush"),
        (point.stale_coordinators.unwrap_or_default(), "of __consumer_offsets without an available coordinator"),
    ];
    let causes = causes.into_iter().filter(|(count, _)| *count > 0);
    let causes: Vec<_> = causes.map(|(count, cause)| format!("{} {cause}", counted(count, "partition"))).collect();
    ensure!(causes.is_empty(), "the restore point is incomplete for {}", causes.join(", and "));
    Ok(())
}

/// Such as `2026-03-01T14:00:00.250Z (5 minutes ago)`.
pub fn time_and_age(time_ms: i64) -> String {
    let age = Duration::from_millis(now_ms().saturating_sub(time_ms).max(0).cast_unsigned());
    format!("{} ({} ago)", rfc3339(time_ms), HumanDuration(age))
}
