//! `rookery user recover`: regains access to a cluster whose administrators are locked out.
//!
//! The command proves the cluster secret at a broker's peer port and sends ordinary Kafka requests
//! in envelopes (as in KIP-590), as a node does. So the broker validates and audits them like any
//! other change.

use super::NewPassword;
use crate::client::CLIENT_ID;
use crate::confirm::{Confirm, abridged};
use crate::operator_pool::{OPERATOR, operator_pool};
use crate::output::{OutputArgument, say};
use anyhow::Result;
use clap::Args;
use rookery_api::AclBinding;
use rookery_base::principal::Principal;
use rookery_client::acls::{self, Filter, RESOURCE_TYPES};
use rookery_client::envelope::{EnvelopeSender, HTTP_LISTENER, Origin};
use rookery_client::{ClientConfig, ClientError, Connections, users};
use rookery_protocol::error::ErrorCode;
use rookery_raft::controller::security_control::CLUSTER_RESOURCE_NAME;
use rookery_raft::record::ResourceType;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args)]
#[command(after_help = "\
Sets the user's password and allows it every operation on every resource. Deletes the ACLs that deny it, or `User:*`,
Alter or Describe on the cluster. The audit log shows these changes under Node:internal.")]
pub struct RecoverArguments {
    #[command(flatten)]
    user: NewPassword,
    /// The cluster secret (cluster.secret.file)
    #[arg(long, value_name = "FILE")]
    secret_file: PathBuf,
    /// Peer address of a broker (peer.listener)
    #[arg(long, value_name = "HOST:PORT")]
    peer: String,
    #[command(flatten)]
    confirm: Confirm,
}

pub async fn run(
    RecoverArguments { user, secret_file, peer, confirm }: RecoverArguments,
    output: OutputArgument,
) -> Result<()> {
    let broker = connect(&peer, &secret_file).await?;
    let (password, request) = user.prepare()?;
    let principal = Principal::user(&user.name);
    let denies = blocking_denies(&broker, &peer, &principal).await?;
    let deleted = denies.as_ref().filter(|denies| !denies.is_empty());
    if let Some(denies) = deleted {
        let losses = denies.iter().map(|acl| {
            format!(
                "deleting the ACL that denies {} on the cluster to {} from {}",
                acl.operation, acl.principal, acl.host
            )
        });
        confirm.ask_on_terminal(abridged(losses), "Delete these ACLs?")?;
    }
    // The password is set before the ACLs, so that the old password never has the new rights.
    match users::altered(&broker.send(&peer, &request, i16::MAX).await?) {
        Err(error) if users::refuses_pair(&error) => {
            for request in users::one_by_one(&request) {
                users::altered(&broker.send(&peer, &request, i16::MAX).await?)?;
            }
        }
        result => result?,
    }
    if let Some(denies) = deleted {
        acls::deleted(broker.send(&peer, &acls::delete(denies.iter().map(Filter::exact))?, i16::MAX).await?)?;
    }
    if denies.is_some() {
        acls::created(&broker.send(&peer, &acls::create(&full_access(&principal))?, i16::MAX).await?)?;
    }
    user.report(&password, output)
}

async fn connect(peer: &str, secret_file: &Path) -> Result<Connections> {
    let pool = operator_pool(Some(secret_file))?;
    // The audit log records the local address of a connection to the broker.
    let tcp = timeout(CONNECT_TIMEOUT, TcpStream::connect(peer)).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    let local = tcp
        .and_then(|tcp| tcp.local_addr())
        .map_err(|error| ClientError::Unreachable(format!("cannot connect to {peer}: {error}")))?;
    let Some(node) = pool.identify(peer, CONNECT_TIMEOUT).await else {
        anyhow::bail!("{peer} is not a peer port, or does not have this cluster secret");
    };
    pool.book().set(node.node_id, peer, None);
    let origin = Origin { principal: Principal::node(), address: local.ip(), listener: HTTP_LISTENER.into() };
    let relay = EnvelopeSender::new(OPERATOR, Arc::default(), &pool).relay(origin, node.node_id, node.broker_epoch);
    let config =
        ClientConfig { client_id: CLIENT_ID, request_timeout: REQUEST_TIMEOUT, connections_max: 1, silence: None };
    Ok(Connections::relayed(config, relay))
}

/// The ACLs that would keep the principal from managing ACLs; `None` without an authorizer.
async fn blocking_denies(broker: &Connections, peer: &str, principal: &Principal) -> Result<Option<Vec<AclBinding>>> {
    let request = acls::describe(Filter {
        resource_type: Some("CLUSTER"),
        resource_name: Some(CLUSTER_RESOURCE_NAME),
        pattern_type: Some("MATCH"),
        principal: None,
        host: None,
        operation: None,
        permission: Some("DENY"),
    })?;
    let mut denies = match acls::described(&broker.send(peer, &request, i16::MAX).await?) {
        Err(error) if error.kafka() == Some(ErrorCode::SecurityDisabled) => return Ok(None),
        denies => denies?,
    };
    denies.retain(|acl| ["ALL", "ALTER", "DESCRIBE"].contains(&&*acl.operation));
    // A group's Deny ACL stays, because deleting it would also unblock the other members.
    for acl in denies.iter().filter(|acl| acl.principal.starts_with("Group:")) {
        say(format!(
            "warning: {} stays denied {} on the cluster; if this user is a member, recover a new name instead",
            acl.principal, acl.operation
        ));
    }
    denies.retain(|acl| [principal.as_str(), "User:*"].contains(&&*acl.principal));
    Ok(Some(denies))
}

fn full_access(principal: &Principal) -> Vec<AclBinding> {
    let acls = (0..=u8::MAX).filter_map(ResourceType::from_id).map(|kind| AclBinding {
        resource_type: RESOURCE_TYPES.name(kind as i8),
        resource_name: if kind == ResourceType::Cluster { CLUSTER_RESOURCE_NAME } else { "*" }.to_owned(),
        pattern_type: "LITERAL".to_owned(),
        principal: principal.to_string(),
        host: "*".to_owned(),
        operation: "ALL".to_owned(),
        permission: "ALLOW".to_owned(),
    });
    acls.collect()
}
