//! `rookery restore --from URL`: makes one empty directory the first voter of a restored cluster.
//!
//! It uses a *restore point*: a copy of the cluster's metadata in the tiered storage bucket, which
//! refers to the uploaded records. The *owner* object names the cluster that may write there.
//!
//! | after the step | the bucket | a node in the directory | a repeated command |
//! |---|---|---|---|
//! | 1. check the target, the point and its objects; confirm | is unchanged | is empty | starts over |
//! | 2. probe the bucket, salvage damaged partitions, and stage the metadata log | keeps its owner | refuses to start | starts over |
//! | 3. take over | belongs to the new cluster | refuses to start | takes over again |
//! | 4. complete the directory | the same | is the only voter | is refused |
//!
//! A rehearsal (`--read-only`) skips the probe, the salvage and step 3. The sweep that deletes
//! expired objects first stores its *floor*, the oldest point that it keeps, in the owner. Step 3
//! replaces only an owner that keeps the points in use, so their objects stay.

use super::RestoreArguments;
use super::damage::DamageCheck;
use super::report::RestoreReport;
use crate::exit::WrongUsage;
use crate::output::{counted, joined, say};
use crate::server::ServerArguments;
use crate::tiering::time_and_age;
use crate::tries::NotThere;
use anyhow::{Context, Result, ensure};
use rookery_api::rfc3339;
use rookery_base::config::{ServerConfig, Source};
use rookery_raft::ids::{ClusterId, NodeId};
use rookery_raft::quorum::recovery::BucketRestore;
use rookery_remote::owner::{self, Owner, RecoveredOwner};
use rookery_remote::point::{self, PointKeys, PointName};
use rookery_remote::{Bucket, RemoteError, probe};
use rookery_storage::backup::{self, ClusterSeed, RestoredNode};
use serde_json::json;
use std::path::PathBuf;
use std::sync::{Arc, Once};
use std::time::Duration;

/// Any of these shows that the settings determine the node's peer address.
const PEER_SETTINGS: [&str; 4] =
    ["controller.quorum.voters", "controller.listener.names", "peer.listener", "advertised.peer.listener"];
/// How long one request is repeated.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);

struct FirstVoter {
    data_dir: PathBuf,
    node_id: NodeId,
    peer: String,
}

pub async fn restore(arguments: &RestoreArguments, url: &str) -> Result<()> {
    let config = node_config(arguments, url)?;
    let voter = (!arguments.dry_run).then(|| first_voter(arguments, &config)).transpose()?;
    if let Some(data_dir) = voter.as_ref().map(|voter| &voter.data_dir).or(arguments.data_dir.as_ref()) {
        backup::check_seed_target(data_dir)?;
    }
    let settings = config.remote().context("--from names no bucket")?;
    let keys = PointKeys::new(&settings.restore_keys()?);
    let bucket = Bucket::open(&settings)?;
    let RecoveredOwner { owner, damage } = read_owner(&bucket, &keys).await?;
    if let Some(damage) = damage {
        say(format_args!("warning: {damage}; the restore points show cluster {} as the owner", owner.cluster_id));
    }
    // Only now, so that a wrong URL fails at once.
    let reported = Once::new();
    let bucket =
        bucket.retrying(RETRY_TIMEOUT, move |error| reported.call_once(|| say(format_args!("{error}; retrying"))));
    let names = point::kept(&bucket).await?;
    let name = choose(arguments, &names)?;
    let newest = *names.last().unwrap_or(&name);
    let point = point::read(&bucket, &keys, &name).await;
    let point = point.with_context(|| format!("cannot read the restore point of {}", rfc3339(name.time_ms)))?;
    let is_of_bucket = point.image.bucket_claim().is_some_and(|claim| claim.id == owner.bucket_id);
    ensure!(is_of_bucket, "the restore point and the owner object are from different buckets");

    let mut restore = BucketRestore {
        point: name.to_string(),
        rehearsal: arguments.read_only,
        brokers: arguments.brokers.iter().copied().map(NodeId).collect(),
        newest: None,
    };
    let check = DamageCheck { bucket: &bucket, image: &point.image, allows_damage: arguments.allow_damage };
    let mut damaged = check.run().await?;
    // The point itself has an earlier manifest of `_schemas` if it has later schemas.
    let earlier = &names[..names.partition_point(|other| *other <= name)];
    let oldest_used = check.use_earlier_manifests(&mut damaged, &keys, earlier).await?.unwrap_or(name);
    if arguments.read_only && !damaged.is_empty() {
        say("warning: a rehearsal cannot skip lost offsets, so a partition that lacks objects may serve nothing");
    }
    let mut report = RestoreReport::new(&name, &point, restore.needed_brokers(&point.image), damaged);
    let is_intact = if arguments.allow_damage { Ok(()) } else { report.expect_intact() };
    let Some(voter) = voter else {
        return is_intact.and(arguments.output.show(&report, || report.describe()));
    };
    report.summary().into_iter().for_each(say);
    is_intact?;
    if newest != name {
        match point::read(&bucket, &keys, &newest).await {
            Ok(newest) => restore.newest = Some(newest.image),
            Err(error @ RemoteError::Unavailable(_)) => return Err(error.into()),
            // Not fatal, because a damaged newest point may be why the user passed --at.
            Err(error) => say(format_args!("warning: cannot read the newest restore point: {error}")),
        }
    }
    let mut image = point.image;
    if !arguments.read_only {
        arguments.confirm.ask_for_name(takeover_effects(&owner, &newest), "take over")?;
        probe::read_write(&bucket).await?;
        for partition in &mut report.damaged {
            partition.salvage(&bucket, Arc::make_mut(&mut image)).await?;
        }
    }
    let cluster_id = ClusterId::random();
    let node = RestoredNode { node_id: voter.node_id, cluster_id };
    let seed = ClusterSeed { node, peer: voter.peer.clone(), image, restore };
    let complete = backup::stage_seed(&voter.data_dir, seed)?;
    if !arguments.read_only {
        take_over(&bucket, &keys, &owner, &oldest_used, cluster_id).await?;
    }
    complete().context("the restore is unfinished, so run it again")?;

    let result = json!({
        "node_id": voter.node_id,
        "cluster_id": cluster_id.to_string(),
        "read_only": arguments.read_only,
        "plan": report,
    });
    arguments.output.show(&result, || {
        let steps = next_steps(&voter, &report, url, arguments.read_only);
        format!("Restored node {} of cluster {cluster_id} in {}.\n{steps}", voter.node_id, voter.data_dir.display())
    })
}

fn node_config(arguments: &RestoreArguments, url: &str) -> Result<ServerConfig> {
    let mut settings = ServerArguments::settings_of(arguments.config.clone(), arguments.set.clone())?;
    settings.set("remote.storage.url", url, Source::Flag("--from".to_owned()))?;
    if let Some(node_id) = arguments.node_id {
        settings.set("node.id", node_id.to_string(), Source::Flag("--node-id".to_owned()))?;
    }
    Ok(ServerConfig::new(settings)?)
}

/// The directory, id and address of the restored node. Takes no defaults, because the node may get
/// these values from its own flags.
fn first_voter(arguments: &RestoreArguments, config: &ServerConfig) -> Result<FirstVoter> {
    let ServerConfig { settings, node_id, .. } = config;
    let missing = |flag: &str, name: &str| WrongUsage(format!("pass {flag}, or a --config file that sets {name}"));
    ensure!(config.is_controller, WrongUsage("run the restore on a node with the `controller` role".to_owned()));
    ensure!(settings.is_set("node.id"), missing("--node-id", "node.id"));
    let data_dir = arguments.data_dir.clone().or_else(|| settings.is_set("log.dirs").then(|| config.data_dir.clone()));
    let listed = config.voters.iter().find(|voter| voter.node_id == *node_id);
    ensure!(
        listed.is_some() || config.voters.is_empty(),
        WrongUsage(format!("controller.quorum.voters must list node {node_id}, or the others form another cluster"))
    );
    let address = listed.map_or(&config.peer_advertised, |voter| &voter.address);
    let configured = PEER_SETTINGS.into_iter().any(|name| settings.is_set(name)).then(|| address.to_string());
    Ok(FirstVoter {
        data_dir: data_dir.ok_or_else(|| missing("--data-dir", "log.dirs"))?,
        node_id: *node_id,
        peer: arguments.peer.clone().or(configured).ok_or_else(|| missing("--peer", "controller.quorum.voters"))?,
    })
}

async fn read_owner(bucket: &Bucket, keys: &PointKeys) -> Result<RecoveredOwner> {
    let unused = || NotThere(format!("no cluster has used {}: check the URL and its prefix", bucket.url()));
    Ok(owner::recover(bucket, keys).await?.ok_or_else(unused)?)
}

fn choose(arguments: &RestoreArguments, names: &[PointName]) -> Result<PointName> {
    let chosen = names.iter().rfind(|name| arguments.at.is_none_or(|at_ms| name.time_ms <= at_ms));
    let chosen = chosen.ok_or_else(|| {
        NotThere(match names.iter().map(|name| name.time_ms).min() {
            Some(oldest) => format!("no restore point is that old: the oldest is of {}", time_and_age(oldest)),
            None => "the bucket has no restore point".to_owned(),
        })
    })?;
    if let Some(expected) = arguments.cluster_id {
        let found = chosen.cluster_id;
        ensure!(found == expected, "the restore point is of cluster {found}, not of {expected}");
    }
    Ok(*chosen)
}

fn takeover_effects(owner: &Owner, newest: &PointName) -> Vec<String> {
    let id = &owner.cluster_id;
    let mut lines = vec![
        format!("the newest restore point is of {}", time_and_age(newest.time_ms)),
        format!("cluster {id} loses the bucket: if it still runs, its uploads stop (--read-only avoids that)"),
    ];
    if newest.cluster_id.to_string() != *id {
        lines.push("that cluster is from an earlier restore, which this one replaces: restore only one node".into());
    }
    lines
}

/// Makes the new cluster the owner. Reads the owner again, because its floor may have advanced
/// during the prompt.
async fn take_over(
    bucket: &Bucket,
    keys: &PointKeys,
    confirmed: &Owner,
    name: &PointName,
    cluster_id: ClusterId,
) -> Result<()> {
    let seen = read_owner(bucket, keys).await?.owner;
    ensure!(seen.cluster_id == confirmed.cluster_id, "cluster {} has just taken over the bucket", seen.cluster_id);
    ensure!(point::is_kept(&seen, name), "the restore point has just expired: choose a later one");
    let taken = owner::take_over(bucket, &seen, &cluster_id.to_string()).await;
    taken.map(drop).context("the takeover may or may not have been applied, so run the restore again")
}

fn next_steps(voter: &FirstVoter, report: &RestoreReport, url: &str, is_rehearsal: bool) -> String {
    let mut steps = format!(
        "1. Start this node, and all others with empty data directories. The replicas are on {}: {}.\n   \
         Each node needs remote.storage.url={url}, the restore key, and a voter list with {}@{}.\n\
         2. For each other controller, run `rookery quorum add ID`.\n\
         3. When all partitions have leaders, run `rookery quorum recover --finish`.\n   \
         Retention, compaction, the balancer and deletions in the bucket wait until then.\n   \
         To keep the records that are past retention.ms by now, raise it first.",
        counted(report.brokers.len(), "broker"),
        joined(&report.brokers, ", "),
        voter.node_id,
        voter.peer
    );
    if is_rehearsal {
        steps += "\nThis rehearsal never writes to the bucket. Its reads can fail once the restore point expires.";
    }
    steps
}
