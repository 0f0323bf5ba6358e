//! How far each node is secured, and which clients would fail if it enforced logins and ACLs.

use crate::admin::{Caller, Problem};
use crate::peer::{Lane, PeerIdentity, PeerService, ServiceFuture, message};
use crate::security::Security;
use crate::security::anonymous::RECENT;
use axum::Json;
use bytes::Bytes;
use futures_util::future::join_all;
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use rookery_raft::record::{DeadLetterOwner, FeatureLevel};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use utoipa::ToSchema;

/// On [`Lane::Replication`].
pub(crate) const KIND_SECURITY_STATUS: u16 = 0x401;
const TIMEOUT: Duration = Duration::from_secs(3);
const GROUPS_MAX: usize = 1000;

/// The security state of the cluster.
#[derive(Serialize, Deserialize, ToSchema)]
pub(crate) struct SecurityStatus {
    /// By node id.
    pub nodes: BTreeMap<i32, NodeSecurity>,
    /// The nodes that did not respond, or all others until the upgrade is finalized.
    pub unchecked_nodes: Vec<i32>,
    /// Up to 1000 share groups whose dead letters have no owner.
    #[serde(default)]
    pub unowned_dead_letters: Vec<String>,
}

impl SecurityStatus {
    /// One line for each set of nodes that enforce ACLs alike; empty if all do.
    pub fn authorizer_differences(&self) -> Vec<String> {
        let mut by_settings = BTreeMap::<&str, Vec<i32>>::new();
        for (id, node) in &self.nodes {
            let settings =
                if node.authorizer == "enforce" { node.authorizer_settings.as_deref() } else { Some("not enforced") };
            if let Some(settings) = settings {
                by_settings.entry(settings).or_default().push(*id);
            }
        }
        let lines = by_settings.iter().map(|(settings, ids)| format!("nodes {ids:?}: {settings}"));
        if by_settings.len() > 1 { lines.collect() } else { Vec::new() }
    }
}

/// The security state of one node.
#[derive(Serialize, Deserialize, ToSchema)]
pub(crate) struct NodeSecurity {
    /// `off`, `accept`, `send` or `require`.
    pub peer_security: String,
    /// `none`, `optional` or `required`.
    pub http_authentication: String,
    /// `off`, `log` or `enforce`.
    pub authorizer: String,
    /// `super.users` and `allow.everyone.if.no.acl.found`, if the node enforces ACLs.
    #[serde(default)]
    pub authorizer_settings: Option<String>,
    /// The anonymous clients of the last ten minutes, as `ADDRESS on LISTENER`.
    pub anonymous_clients: Vec<String>,
    /// The latest distinct denials, enforced or not; empty after ten minutes without one.
    pub denials: Vec<String>,
    /// Client certificates of the last ten minutes that were refused or that are CAs.
    #[serde(default)]
    pub certificate_problems: Vec<String>,
}

impl NodeSecurity {
    fn of(security: &Security) -> Self {
        let authorizer = security.authorizer.as_ref();
        let denying = authorizer.filter(|authorizer| authorizer.since_last_denial().is_some_and(|age| age < RECENT));
        Self {
            peer_security: format!("{:?}", security.peer_mode).to_lowercase(),
            http_authentication: format!("{:?}", security.http.authentication).to_lowercase(),
            authorizer: authorizer
                .map_or("off", |authorizer| if authorizer.is_enforcing() { "enforce" } else { "log" })
                .to_owned(),
            authorizer_settings: security.cluster_authorizer.own_settings().map(|own| {
                let users = own.super_users.iter().map(String::as_str).collect::<Vec<_>>().join(";");
                format!("super.users={users}, allow.everyone.if.no.acl.found={}", own.allows_without_acl)
            }),
            anonymous_clients: security.anonymous.recent(),
            certificate_problems: security.tls.iter().flat_map(|acceptor| acceptor.certificate_problems()).collect(),
            denials: denying.map(|authorizer| authorizer.recent_denials()).unwrap_or_default(),
        }
    }
}

/// Reports this node's state to the others.
pub(crate) struct SecurityStatusService(pub Arc<Security>);

impl PeerService for SecurityStatusService {
    fn call(&self, _: PeerIdentity, _: u16, _: Bytes) -> ServiceFuture<'_> {
        Box::pin(async { Ok(message::encode(&NodeSecurity::of(&self.0))) })
    }
}

/// Get each node's security modes, anonymous clients and recent denials
#[utoipa::path(get, path = "/admin/v1/security", responses((status = 200, body = SecurityStatus)))]
pub(super) async fn security_status(caller: Caller) -> Result<Json<SecurityStatus>, Problem> {
    let scene = caller.view().scene().await;
    let mut nodes = BTreeMap::from([(scene.node.0, NodeSecurity::of(caller.security()?))]);
    let mut others: BTreeSet<NodeId> = scene.image.cluster.brokers().map(|broker| broker.id()).collect();
    others.extend(scene.voters.keys());
    others.remove(&scene.node);
    if scene.image.features.is_finalized(FeatureLevel::METADATA_5) {
        let peers = caller.peers()?;
        // Only gossip knows a controller that does not vote.
        for (id, address) in caller.view().live_peers() {
            if others.insert(id) {
                peers.book().set_if_unknown(id, &address.to_string());
            }
        }
        let calls: Vec<_> = others
            .iter()
            .map(|id| peers.call(*id, Lane::Replication, KIND_SECURITY_STATUS, Vec::new(), TIMEOUT))
            .collect();
        let responses = join_all(calls).await.into_iter().zip(&others);
        nodes.extend(
            responses.filter_map(|(response, id)| Some((id.0, message::decode::<NodeSecurity>(&response.ok()?).ok()?))),
        );
    }
    let unchecked_nodes = others.iter().map(|id| id.0).filter(|id| !nodes.contains_key(id)).collect();
    Ok(Json(SecurityStatus { nodes, unchecked_nodes, unowned_dead_letters: unowned_dead_letters(&scene.image) }))
}

fn unowned_dead_letters(image: &MetadataImage) -> Vec<String> {
    let unowned = image.configs.iter().filter(|(group, configs)| {
        configs.get(DeadLetterOwner::TOPIC_CONFIG).is_some_and(|topic| !topic.trim().is_empty())
            && image.cluster.dead_letter_owner(&group.name).is_none()
    });
    unowned.map(|(group, _)| group.name).take(GROUPS_MAX).collect()
}
