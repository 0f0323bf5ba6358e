//! How far each node is secured, and which clients would fail if it enforced logins and ACLs.

use crate::{Caller, Problem};
use axum::Json;
use futures_util::future::join_all;
use rookery_api::{NodeSecurity, SecurityStatus};
use rookery_peer::rpc::{NO_BODY, Raw, Rpc};
use rookery_peer::{Lane, PeerServices, kind};
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use rookery_raft::record::DeadLetterOwner;
use rookery_security::Security;
use rookery_security::anonymous::RECENT;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const STATUS: Rpc<Raw, NodeSecurity> = Rpc::new(Lane::Replication, kind::SECURITY_STATUS);
const TIMEOUT: Duration = Duration::from_secs(3);
const GROUPS_MAX: usize = 1000;

fn node_security(security: &Security) -> NodeSecurity {
    let authorizer = security.authorizer.as_ref();
    let denying = authorizer.filter(|authorizer| authorizer.since_last_denial().is_some_and(|age| age < RECENT));
    NodeSecurity {
        peer_security: security.peer_mode.name().to_owned(),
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

/// Reports this node's state to the others.
pub fn service(security: Arc<Security>) -> PeerServices {
    STATUS.serve(security, |security, _, _| async move { Ok(node_security(&security)) })
}

/// Get each node's security modes, anonymous clients and recent denials
#[utoipa::path(get, path = "/admin/v1/security", responses((status = 200, body = SecurityStatus)))]
pub(super) async fn security_status(caller: Caller) -> Result<Json<SecurityStatus>, Problem> {
    let scene = caller.view().scene().await;
    let mut nodes = BTreeMap::from([(scene.node.0, node_security(caller.security()?))]);
    let mut others: BTreeSet<NodeId> = scene.image.cluster.brokers().map(|broker| broker.id()).collect();
    others.extend(scene.voters.keys());
    others.remove(&scene.node);
    let peers = caller.peers()?;
    // Only gossip knows a controller that does not vote.
    for (id, address) in caller.view().live_peers() {
        if others.insert(id) {
            peers.book().set_if_unknown(id, &address.to_string());
        }
    }
    let calls: Vec<_> = others.iter().map(|id| STATUS.call(peers, *id, &NO_BODY, TIMEOUT)).collect();
    let responses = join_all(calls).await.into_iter().zip(&others);
    nodes.extend(responses.filter_map(|(response, id)| Some((id.0, response.ok()?))));
    let unchecked_nodes = others.iter().map(|id| id.0).filter(|id| !nodes.contains_key(id)).collect();
    Ok(Json(SecurityStatus { nodes, unchecked_nodes, unowned_dead_letters: unowned_dead_letters(&scene.image) }))
}

/// The groups that have a dead-letter topic, but no recorded owner of their dead letters.
fn unowned_dead_letters(image: &MetadataImage) -> Vec<String> {
    let unowned = image.configs.iter().filter(|(group, configs)| {
        configs.get(DeadLetterOwner::TOPIC_CONFIG).is_some_and(|topic| !topic.trim().is_empty())
            && image.cluster.dead_letter_owner(&group.name).is_none()
    });
    unowned.map(|(group, _)| group.name).take(GROUPS_MAX).collect()
}
