//! The steps of `rookery quorum recover` on the directory of a stopped controller: make it the only
//! voter, or let it join the recovered quorum. Every check precedes the first change.

use super::QuorumRecoverArguments;
use super::plan::{Plan, list};
use super::survey::Survey;
use crate::output::say;
use anyhow::{Context, Result, anyhow, bail, ensure};
use rookery_client::recovery::{self, MetadataState};
use rookery_raft::history::Ancestry;
use rookery_raft::ids::{NodeId, QuorumNodeId};
use rookery_raft::image::MetadataImage;
use rookery_raft::record::FeatureLevel;
use rookery_storage::DataDirectory;
use rookery_storage::quorum_recover::{self, RecoverError};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

const RECOVERED: &str = "\
is the only voter; its partition data is unchanged.
1. On each other controller that kept its disk, run `rookery quorum recover --join --data-dir DIR`.
2. Start or restart every node that kept its data, and this one last.
3. Start the replacement nodes, and run `rookery quorum add ID` for each controller.
4. Run `rookery quorum recover --finish --dry-run`, and then without --dry-run.";
const SALVAGED: &str = "\
has a new metadata log; its partition data is unchanged.
1. Start it, and restart any other broker.
2. Run `rookery quorum recover --finish --dry-run`, and then without --dry-run.";
const JOINED: &str = "\
has an empty metadata log; its partition data is unchanged.
Start it, with a current voter in controller.quorum.voters. `rookery quorum add ID` then restores its vote.";

/// Makes the node the only voter.
pub async fn recover(arguments: &QuorumRecoverArguments, path: &Path) -> Result<()> {
    let (mut directory, cluster_id) = quorum_recover::lock(path).map_err(without_source)?;
    if !arguments.dry_run && quorum_recover::resume(&mut directory).map_err(without_source)? {
        return report(arguments, &directory, RECOVERED);
    }
    let own_id = directory.voter_id();
    let mut stored = quorum_recover::read(&directory).map_err(without_source)?;
    // Without its formation, which is the cluster's first record, the log is empty.
    if stored.image.cluster.formation().is_none()
        && stored.skipped.is_none()
        && let Some(image) = quorum_recover::last_known(&directory)
    {
        say("the metadata log is empty; using the newest intact one that was moved aside");
        stored.image = image;
    }
    if let Some(other) = stored.image.cluster.cluster_id().filter(|id| *id != cluster_id) {
        bail!("{} belongs to cluster {cluster_id}, but its metadata log to cluster {other}", path.display());
    }
    let source = arguments.from.map_or(own_id.node_id, NodeId);
    // A repeated command: the log ends with a recovery that made this node the only voter.
    let is_unused = stored.image.cluster.history().recovery().is_some_and(|last| last.offset == stored.image.offset)
        && stored.image.cluster.voters().iter().all(|voter| voter.id == own_id);
    if is_unused && stored.skipped.is_none() && source == own_id.node_id && arguments.peer.is_none() {
        return report(arguments, &directory, RECOVERED);
    }

    let survey = Survey::take(arguments, cluster_id, &stored.image).await?;
    check_no_quorum(&survey, own_id, &stored.image)?;
    if source != own_id.node_id {
        stored.image = copy_image(&survey, source).await?;
        (stored.uncommitted, stored.skipped) = (0, None);
    } else if arguments.from.is_none() {
        check_newest(&survey, own_id.node_id, &stored.image)?;
    }
    let image = &stored.image;
    let has_lost_id = stored.skipped.is_some() && image.cluster.cluster_id().is_none();
    ensure!(
        has_lost_id || image.cluster.cluster_id() == Some(cluster_id),
        "node {source} has no metadata: run this command on a voter that kept its log, or name a running node with \
         --from and --nodes"
    );
    ensure!(
        arguments.finalize_upgrade || image.features.is_finalized(FeatureLevel::METADATA_7),
        "a recovery finalizes {}, and the cluster is at level {}: install this version on every node, then add \
         --finalize-upgrade",
        FeatureLevel::METADATA_7,
        image.features.level(FeatureLevel::METADATA_7.name)
    );
    let address = arguments.peer.clone().or_else(|| stored_address(image, own_id.node_id));
    let address = address.context("the metadata has no address for this node: pass --peer HOST:PORT")?;

    let plan = Plan::new(own_id.node_id, address.clone(), source, &stored, &survivors(&survey, &directory, image));
    if arguments.dry_run {
        return arguments.output.show(&plan, || plan.lines().join("\n"));
    }
    arguments.confirm.ask_for_name(plan.lines(), "recover")?;
    quorum_recover::rewrite(&mut directory, &stored, address, has_lost_id.then_some(cluster_id))
        .map_err(without_source)?;
    report(arguments, &directory, if stored.skipped.is_some() { SALVAGED } else { RECOVERED })
}

/// Replaces the node's metadata log with an empty one.
pub async fn join(arguments: &QuorumRecoverArguments, path: &Path) -> Result<()> {
    let (mut directory, cluster_id) = quorum_recover::lock(path).map_err(without_source)?;
    let own_id = directory.voter_id();
    let image = quorum_recover::last_known(&directory).unwrap_or_default();
    let survey = Survey::take(arguments, cluster_id, &image).await?;
    // The recovered node need not run: all survivors should be ready for the first elections.
    let is_current_voter = match survey.states().find(|(_, state)| state.is_active_controller) {
        Some((id, MetadataState { recovered_at: None, .. })) => {
            bail!("node {id} is the active controller of a quorum that was not recovered: there is nothing to join")
        }
        Some((_, state)) => state.voters.iter().any(|voter| voter.id == own_id),
        None if running_voters(&survey, &image).len() * 2 > image.cluster.voters().len() => {
            bail!("a majority of this node's own quorum is running: there is nothing to join")
        }
        None => matches!(image.cluster.voters(), [only] if only.id == own_id),
    };
    ensure!(
        !is_current_voter,
        "node {} is a current voter, so it must keep its metadata log. If you recovered another node too, start only \
         that one, and repeat this command with --nodes and its peer address",
        own_id.node_id
    );
    let loss = format!(
        "node {} gives up its metadata, which ends at offset {}; another controller must have been recovered",
        own_id.node_id, image.offset
    );
    if arguments.dry_run {
        let plan = json!({ "node_id": own_id.node_id, "metadata_offset": image.offset });
        return arguments.output.show(&plan, || loss);
    }
    arguments.confirm.ask([loss], "Join the recovered cluster?")?;
    quorum_recover::admit(&mut directory, cluster_id).map_err(without_source)?;
    report(arguments, &directory, JOINED)
}

fn check_no_quorum(survey: &Survey, own_id: QuorumNodeId, image: &MetadataImage) -> Result<()> {
    if let Some((id, state)) = survey.states().find(|(_, state)| state.is_active_controller) {
        let instead = match state.recovered_at > Some(image.offset) {
            true => "It was already recovered, so add --join",
            false => "To replace its metadata, stop all voters first",
        };
        bail!("the quorum is alive: node {id} is the active controller. {instead}");
    }
    let voters = image.cluster.voters();
    let is_voter = voters.iter().any(|voter| voter.id == own_id);
    let running = running_voters(survey, image);
    ensure!(
        running.is_empty() || (running.len() + usize::from(is_voter)) * 2 <= voters.len(),
        "the quorum is alive, or will be when this node starts; running voters: {}. To replace its metadata, stop \
         all voters first",
        list(&running)
    );
    Ok(())
}

fn running_voters(survey: &Survey, image: &MetadataImage) -> Vec<NodeId> {
    let runs = |id: &QuorumNodeId| survey.running.get(&id.node_id).is_some_and(|node| node.id == *id);
    image.cluster.voters().iter().map(|voter| voter.id).filter(runs).map(|id| id.node_id).collect()
}

/// Fails if a running node has metadata that `image` lacks, judged by its *stamp*, which identifies
/// its last controller decision and the log before it. A broker keeps its metadata only in memory,
/// so this is the last chance to use it.
fn check_newest(survey: &Survey, own_id: NodeId, image: &MetadataImage) -> Result<()> {
    let is_missing = |state: &MetadataState| match state.stamp {
        Some(stamp) => matches!(image.cluster.history().ancestry(stamp), Ancestry::Ahead | Ancestry::Diverged),
        None => state.offset > image.offset,
    };
    match survey.states().filter(|(_, state)| is_missing(state)).max_by_key(|(_, state)| state.offset) {
        Some((id, state)) => bail!(
            "node {id} has metadata that this node lacks (it ends at offset {}, and here at {}): keep it with --from \
             {id}, or discard it with --from {own_id}",
            state.offset,
            image.offset
        ),
        None => Ok(()),
    }
}

async fn copy_image(survey: &Survey, node: NodeId) -> Result<Arc<MetadataImage>> {
    let running = survey.running.get(&node);
    let running = running.with_context(|| format!("node {node} does not respond; --nodes adds its peer address"))?;
    let image = recovery::image(&survey.pool, node, running.state.offset).await;
    image.map(Arc::new).with_context(|| format!("cannot copy the metadata of node {node}"))
}

/// The node's peer address in the metadata. A broker registers its current address, while a voter's
/// may be from before a move.
fn stored_address(image: &MetadataImage, node: NodeId) -> Option<String> {
    let registered = image.cluster.broker(node).map(|broker| broker.record.peer_address.to_string());
    registered.or_else(|| Some(image.cluster.voters().iter().find(|voter| voter.id.node_id == node)?.address.clone()))
}

/// This node and the running ones, unless the metadata knows them by another disk.
fn survivors(survey: &Survey, directory: &DataDirectory, image: &MetadataImage) -> BTreeSet<NodeId> {
    let own_id = QuorumNodeId { directory_id: directory.directory_id(), ..directory.voter_id() };
    let has_its_disk = |id: &QuorumNodeId| {
        image.cluster.broker(id.node_id).is_some_and(|broker| broker.directory_state(id.directory_id).is_some())
            || image.cluster.voters().iter().any(|voter| voter.id == *id)
    };
    survey.running.values().map(|node| node.id).chain([own_id]).filter(has_its_disk).map(|id| id.node_id).collect()
}

fn report(arguments: &QuorumRecoverArguments, directory: &DataDirectory, outcome: &str) -> Result<()> {
    let QuorumNodeId { node_id, directory_id } = directory.voter_id();
    let old_logs: Vec<_> = quorum_recover::old_logs(directory).iter().map(|path| path.display().to_string()).collect();
    let result = json!({ "node_id": node_id, "directory_id": directory_id.to_string(), "old_logs": old_logs });
    arguments.output.show(&result, || {
        format!(
            "Node {node_id} {outcome}\nOnce the recovery is finished, delete the old logs:\n  {}",
            old_logs.join("\n  ")
        )
    })
}

/// Keeps only the error's message. That includes its cause; as a source it would be printed twice.
fn without_source(error: RecoverError) -> anyhow::Error {
    anyhow!("{error}")
}
