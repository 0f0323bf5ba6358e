//! Stops a node that is started in a running cluster of a release before 0.4.0.
//!
//! The connections refuse such peers anyway. This check gives the operator a one-line error before
//! the node opens its logs. A minority of older voters does not stop the node.

use super::context::NodeContext;
use super::error::StartError;
use futures_util::future::join_all;
use rookery_peer::UPGRADE_PATHS;
use std::time::Duration;

/// The longest that an unresponsive voter delays the start.
const RESPONSE_MAX: Duration = Duration::from_millis(500);

/// Fails if the listed voters have no majority without those of an older release.
pub async fn check(node: &NodeContext) -> Result<(), StartError> {
    let config = &node.config;
    let servers = config.bootstrap_servers();
    let listed = config.voters.len() + servers.len();
    let others = config.voters.iter().filter(|voter| voter.node_id != config.node_id).map(|voter| &voter.address);
    let checks = others.chain(&servers).map(|address| async move {
        let address = address.to_string();
        node.pool.finds_older_release(&address, RESPONSE_MAX).await.then_some(address)
    });
    let older: Vec<String> = join_all(checks).await.into_iter().flatten().collect();
    if older.is_empty() || older.len() * 2 < listed {
        return Ok(());
    }
    let older = older.join(", ");
    Err(StartError::Refused(format!("the voters at {older} run a release before 0.4.0: {UPGRADE_PATHS}")))
}
