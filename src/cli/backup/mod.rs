//! `rookery backup` copies a node's data directory. `rookery restore` restores a node from such a
//! copy, or a cluster or topic from the tiered storage bucket. Only the restore of a topic uses a
//! node's API.

mod bucket;
mod damage;
mod origin;
mod report;
mod topic;

use super::confirm::Confirm;
use super::exit::WrongUsage;
use super::http::HttpAddress;
use super::output::{self, OutputArgument, counted, say};
use anyhow::{Result, ensure};
use clap::{ArgGroup, Args};
use indicatif::{BinaryBytes, ProgressBar};
use rookery_api::{parse_rfc3339, rfc3339};
use rookery_base::throttle::{Throttle, UNLIMITED};
use rookery_client::now_ms;
use rookery_raft::ids::ClusterId;
use rookery_raft::image::config_def::units;
use rookery_raft::shell;
use rookery_storage::backup::{self, BackupProgress, BackupSummary, NewCluster, RestoredNode};
use rookery_storage::open_files;
use serde_json::json;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The interval between progress lines if standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(10);
/// The time spent copying shortens the throttle's next pause, by up to this much.
const THROTTLE_CREDIT: Duration = Duration::from_secs(1);

/// Write a verified copy of a running or stopped node
#[derive(Args)]
#[command(after_help = "\
Run it on the node's machine, as the owner of the data directory. The backup holds every record and credential of \
that node. An interrupted run can be repeated.

  rookery backup --data-dir /var/lib/rookery --to /backups/monday")]
pub struct BackupArguments {
    /// The node's data directory
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// A new or empty directory for the backup
    #[arg(long, value_name = "BACKUP")]
    to: PathBuf,
    /// Keep the backup even if some records fail their checksums
    #[arg(long)]
    allow_damage: bool,
    #[command(flatten)]
    throttle: ThrottleArgument,
    #[command(flatten)]
    output: OutputArgument,
}

/// Restore a node from a backup, a cluster or topic from its bucket, or copies as a new cluster
#[derive(Args)]
#[command(group(ArgGroup::new("part").args(["peer", "join"])))]
#[command(after_help = "\
With backups, run it once for each node, as the user that runs the node. An interrupted run can be repeated.

  rookery restore --from /backups/monday --dry-run
  rookery restore --from /backups/monday --data-dir /var/lib/rookery --config /etc/rookery/rookery.toml

A copy that runs beside its original must be a new cluster. Begin with the controller that has the newest metadata. \
Without --from, this converts a volume snapshot or a plain copy in DIR, which cannot be undone.

  rookery restore --from BACKUP --data-dir DIR --new-cluster --peer 10.1.0.1:9192    prints the new cluster id
  rookery restore --from BACKUP --data-dir DIR --new-cluster --join ID               for each other node

From the bucket of tiered storage, restore only one controller, and start the other nodes empty. FILE has the \
remote.storage.* settings. If it is the node's whole config, it also supplies --data-dir, --node-id and --peer.

  rookery restore --from s3://logs/prod --config FILE --dry-run
  rookery restore --from s3://logs/prod --config FILE --data-dir DIR --node-id 1 --peer 10.1.0.1:9192
  rookery restore --from s3://logs/prod --config FILE --read-only --brokers 1    rehearse on one node
  rookery restore --topic orders --as orders-old --at 2h                         into the running cluster")]
pub struct RestoreArguments {
    /// A directory that `rookery backup` wrote, or the URL of a bucket
    #[arg(long, value_name = "BACKUP|URL", required_unless_present_any = ["new_cluster", "topic"])]
    from: Option<PathBuf>,
    /// The node's data directory; with --from it must be new or empty
    #[arg(long, value_name = "DIR", required_unless_present_any = ["from", "topic"])]
    data_dir: Option<PathBuf>,
    /// Only verify and describe the backup or restore point, and check --data-dir if it is given
    #[arg(long, conflicts_with_all = ["new_cluster", "join"])]
    dry_run: bool,
    /// The node's config file; a backup must match its node.id and running voters
    #[arg(long, value_name = "FILE", requires = "from")]
    config: Option<PathBuf>,
    /// Refuse a backup of any other node; with a URL, this node's id
    #[arg(long, value_name = "ID", requires = "from")]
    node_id: Option<i32>,
    /// Refuse a backup or restore point of any other cluster
    #[arg(long, value_name = "ID", requires = "from")]
    cluster_id: Option<ClusterId>,
    /// Assign a new cluster id, and drop the stored addresses
    #[arg(long, requires = "part")]
    new_cluster: bool,
    /// For the first node of the new cluster: its address in controller.quorum.voters
    #[arg(long, value_name = "HOST:PORT", value_parser = super::quorum_recover::peer_address)]
    peer: Option<String>,
    /// For each other node: the cluster id that the first restore printed
    #[arg(long, value_name = "ID", requires = "new_cluster")]
    join: Option<ClusterId>,
    /// With a URL or --topic: use the last restore point up to this RFC 3339 time, or of this age
    #[arg(long, value_name = "TIME", value_parser = past_time)]
    at: Option<i64>,
    /// With a URL: set any setting by name (repeatable)
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// With a URL: rehearse, so that neither the command nor the new cluster writes to the bucket
    #[arg(long)]
    read_only: bool,
    /// With a URL: place the replicas on these brokers, with lower replication factors if needed
    #[arg(long, value_name = "ID,...", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    brokers: Vec<i32>,
    /// With a URL: give up the records of missing and damaged objects, and serve the rest
    #[arg(long)]
    allow_damage: bool,
    /// Restore this topic from the bucket into the running cluster
    #[arg(long, value_name = "NAME")]
    #[arg(conflicts_with_all = ["from", "data_dir", "config", "node_id", "cluster_id", "new_cluster", "peer", "join"])]
    topic: Option<String>,
    /// With --topic: the name of the restored topic
    #[arg(long = "as", value_name = "NEW", requires = "topic", conflicts_with_all = ["from", "new_cluster"])]
    new_name: Option<String>,
    #[command(flatten)]
    address: HttpAddress,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    throttle: ThrottleArgument,
    #[command(flatten)]
    output: OutputArgument,
}

impl RestoreArguments {
    fn url(&self) -> Option<&str> {
        self.from.as_ref()?.to_str().filter(|from| from.contains("://"))
    }

    /// The rules that depend on whether `--from` is a URL.
    fn check(&self) -> Result<()> {
        let has_url = self.url().is_some();
        let is_local = !has_url && self.topic.is_none();
        let needs_url = self.read_only || self.allow_damage || !self.brokers.is_empty() || !self.set.is_empty();
        for (is_wrong, message) in [
            (needs_url && !has_url, "--read-only, --brokers, --set and --allow-damage need --from URL"),
            (is_local && self.at.is_some(), "--at needs --from URL or --topic"),
            (is_local && self.peer.is_some() && !self.new_cluster, "--peer needs --new-cluster or --from URL"),
            (is_local && self.data_dir.is_none() && !self.dry_run, "--data-dir is required without --dry-run"),
            (!is_local && self.throttle.throttle.is_some(), "--throttle applies only to a backup"),
            (has_url && self.join.is_some(), "restore only one node from a bucket, and start the others empty"),
        ] {
            ensure!(!is_wrong, WrongUsage(message.to_owned()));
        }
        Ok(())
    }
}

/// Parses an RFC 3339 time or an age into milliseconds since 1970.
fn past_time(text: &str) -> Result<i64, &'static str> {
    let by_age = || now_ms().checked_sub(units::duration(text)?.as_millis().try_into().ok()?);
    parse_rfc3339(text).or_else(by_age).ok_or("expected a time such as 2026-03-01T14:00:00Z, or an age such as 2h")
}

#[derive(Args)]
struct ThrottleArgument {
    /// Limit reading, in bytes per second, such as 50MB
    #[arg(long, value_name = "BYTES", value_parser = super::reassign::rate)]
    throttle: Option<u64>,
}

pub fn back_up(arguments: &BackupArguments) -> Result<()> {
    // RocksDB opens all tables. If the limit stays too low, its error says so.
    let _ = open_files::allow_most();
    let BackupArguments { data_dir, to, allow_damage, throttle, output } = arguments;
    let summary = backup::create(data_dir, to, *allow_damage, &mut progress_reporter(throttle.throttle))?;
    for other in rookery_storage::DataDirectory::other_paths(data_dir) {
        say(format_args!(
            "warning: this node also has log directory {}, which needs a backup of its own",
            other.display()
        ));
    }
    output.show(&summary, || format!("Wrote and verified {}.\n{}", to.display(), describe(&summary)))
}

pub fn restore(arguments: &RestoreArguments) -> Result<()> {
    arguments.check()?;
    match (&arguments.topic, arguments.url()) {
        (Some(name), _) => topic::restore(arguments, name),
        (None, Some(url)) => super::block_on(bucket::restore(arguments, url)),
        (None, None) => restore_node(arguments),
    }
}

fn restore_node(arguments: &RestoreArguments) -> Result<()> {
    let RestoreArguments { from, throttle, output, .. } = arguments;
    let origin = origin::expected(arguments)?;
    if arguments.dry_run {
        let from = from.as_ref().expect("--dry-run requires --from");
        let summary =
            backup::verify(from, arguments.data_dir.as_deref(), origin, &mut progress_reporter(throttle.throttle))?;
        return output.show(&summary, || format!("Verified {}.\n{}", from.display(), describe(&summary)));
    }
    let data_dir = arguments.data_dir.as_ref().expect("it is required without --dry-run");
    let founder = arguments.peer.clone().map(|peer| NewCluster::Found { peer });
    let new_cluster = founder.or(arguments.join.map(NewCluster::Join));
    let RestoredNode { node_id, cluster_id } = match from {
        Some(from) => {
            backup::restore(from, data_dir, origin, new_cluster.as_ref(), &mut progress_reporter(throttle.throttle))?
        }
        None => {
            let loss = format!("{} leaves its cluster for good: make sure that it is a copy", data_dir.display());
            arguments.confirm.ask_for_name([loss], "convert")?;
            backup::make_new_cluster(data_dir, new_cluster.as_ref().expect("it is required without --from"))?
        }
    };
    let next_steps = match new_cluster {
        None => "Start it. If you restore the whole cluster, it waits until all nodes are running.\n\
                 Before you start producers, end what `rookery transaction blocking` lists as hanging."
            .to_owned(),
        Some(NewCluster::Found { .. }) => format!(
            "Restore each other node with `{}`, and start all nodes.\n\
             When all partitions have leaders, run `rookery quorum recover --finish`.",
            shell::command("--new-cluster --join {}", &[&cluster_id])
        ),
        Some(NewCluster::Join(_)) => {
            format!("Start it. If it is a controller, then run `rookery quorum add {node_id}`.")
        }
    };
    output.show(&json!({ "node_id": node_id, "cluster_id": cluster_id.to_string() }), || {
        format!("Restored node {node_id} of cluster {cluster_id} in {}.\n{next_steps}", data_dir.display())
    })
}

fn describe(summary: &BackupSummary) -> String {
    let BackupSummary { node_id, cluster_id, damaged, .. } = summary;
    let metadata =
        summary.metadata_offset.map_or("no metadata log".to_owned(), |offset| format!("metadata offset {offset}"));
    let damage = if *damaged > 0 { format!("\nDamaged batches or tables: {damaged}") } else { String::new() };
    format!(
        "Node {node_id} of cluster {cluster_id} at {}: {}, {}, {metadata}{damage}",
        rfc3339(summary.created_ms),
        counted(summary.replicas, "replica"),
        BinaryBytes(summary.bytes)
    )
}

/// Shows the progress of one step: as a bar on a terminal, and as lines elsewhere.
struct Meter {
    step: &'static str,
    bar: ProgressBar,
    next_line: Instant,
    /// The bytes of this step that the throttle has counted.
    counted: u64,
}

/// Returns a callback that shows progress and limits it to `rate` bytes per second.
pub fn progress_reporter(rate: Option<u64>) -> impl FnMut(BackupProgress) {
    let mut current: Option<Meter> = None;
    let began = Instant::now();
    let throttle = Throttle::with_credit(THROTTLE_CREDIT);
    throttle.set_rate(rate.map_or(UNLIMITED, |rate| rate.max(1)));
    move |BackupProgress { step, done, total }| {
        current.take_if(|meter| meter.step != step);
        let meter = current.get_or_insert_with(|| Meter {
            step,
            bar: output::progress(total >> 20, format!("MiB, {step}")),
            next_line: Instant::now(),
            counted: 0,
        });
        meter.bar.set_position(done >> 20);
        if meter.bar.is_hidden() && meter.next_line <= Instant::now() {
            output::say(format!("{step}: {} of {}", BinaryBytes(done), BinaryBytes(total)));
            meter.next_line = Instant::now() + LINE_INTERVAL;
        }
        let bytes = done.saturating_sub(std::mem::replace(&mut meter.counted, done));
        std::thread::sleep(throttle.pause_after(bytes as usize, began.elapsed()));
    }
}
