//! Finds the node and cluster that a backup must be of, from flags or else the node's settings.
//!
//! No setting holds the cluster id, so it comes from the voters that are running.

use super::RestoreArguments;
use crate::operator_pool::pool_with_secret;
use crate::output::say;
use crate::{DEFAULT_CONFIG_VARIABLE, block_on};
use anyhow::{Result, anyhow, ensure};
use futures_util::future::join_all;
use rookery_base::config::Settings;
use rookery_raft::ids::{ClusterId, NodeId};
use rookery_security::secret::ClusterSecret;
use rookery_storage::backup::ExpectedOrigin;
use std::ffi::OsString;
use std::path::{PathBuf, absolute};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(5);

pub fn expected(arguments: &RestoreArguments) -> Result<ExpectedOrigin> {
    let mut origin = ExpectedOrigin { node_id: arguments.node_id.map(NodeId), cluster_id: arguments.cluster_id };
    let Some(settings) = node_settings(arguments)? else { return Ok(origin) };
    if origin.node_id.is_none() {
        origin.node_id = settings.text("node.id").parse().ok().filter(|_| settings.is_set("node.id")).map(NodeId);
        if origin.node_id.is_none() {
            say("the settings have no literal node.id, so the backup's node id is not checked");
        }
    }
    if origin.cluster_id.is_none() && !arguments.new_cluster {
        origin.cluster_id = block_on(running_cluster(&settings))?;
        say(match origin.cluster_id {
            Some(id) => format!("the running voters belong to cluster {id}"),
            None => "no voter reports a cluster id, so the backup's cluster id is not checked".to_owned(),
        });
    }
    Ok(origin)
}

/// The settings of the node to restore, if they are known. Without `--config`, the environment
/// counts only if its `log.dirs` is the target: it may be that of another node.
fn node_settings(arguments: &RestoreArguments) -> Result<Option<Settings>> {
    let default_file = std::env::var_os(DEFAULT_CONFIG_VARIABLE).map(PathBuf::from).filter(|path| path.exists());
    let mut settings = Settings::default();
    if let Some(path) = arguments.config.as_ref().or(default_file.as_ref()) {
        settings.read_file(path)?;
    }
    let lossy = |text: OsString| text.to_string_lossy().into_owned();
    settings.read_environment(std::env::vars_os().map(|(name, value)| (lossy(name), lossy(value))));
    settings.apply_aliases();
    let mut configured = settings.text("log.dirs").split(',').map(|path| absolute(path.trim()).ok());
    let is_target =
        arguments.data_dir.as_ref().is_some_and(|target| configured.any(|path| path == absolute(target).ok()));
    Ok((arguments.from.is_some() && (arguments.config.is_some() || is_target)).then_some(settings))
}

async fn running_cluster(settings: &Settings) -> Result<Option<ClusterId>> {
    let secret = ClusterSecret::configured(settings).map_err(|_| {
        anyhow!("cannot load the cluster secret to contact the voters: repair it, or pass --cluster-id")
    })?;
    let pool = pool_with_secret(secret)?;
    let lists = [settings.text("controller.quorum.voters"), settings.text("controller.quorum.bootstrap.servers")];
    // An entry is `ID@HOST:PORT` or `HOST:PORT`.
    let addresses =
        lists.into_iter().flat_map(|list| list.split(',')).filter_map(|voter| voter.trim().rsplit('@').next());
    let polls = addresses.filter(|address| !address.is_empty()).map(|address| pool.identify(address, TIMEOUT));
    let mut ids: Vec<ClusterId> =
        join_all(polls).await.into_iter().flatten().filter_map(|node| node.cluster_id).collect();
    ids.dedup();
    ensure!(ids.len() <= 1, "the voters belong to clusters {} and {}: choose one with --cluster-id", ids[0], ids[1]);
    Ok(ids.pop())
}
