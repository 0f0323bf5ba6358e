//! The strictest authorizer settings of the cluster, for requests that reach beyond one broker.
//!
//! ACLs are metadata, but each node has its own settings. So a node that enforces ACLs publishes
//! its settings in the metadata (`server/security_tasks.rs`). Every node combines them for the HTTP
//! API, for Kafka's administrative APIs and for dead letters. That covers each call that such a
//! request makes to another node, and the metadata that the node has itself.
//!
//! # Invariants
//!
//! 1. The result allows nothing that this node, an unfenced broker or a controller-only voter would
//!    deny. Before `metadata.version` 7, it is this node's own authorizer.
//! 2. Fenced brokers count only if no other node enforces ACLs. So stopping a broker undoes its
//!    wrong `super.users`, and stopping all enforcing brokers opens nothing.

use super::denials::Denials;
use super::policy::Policy;
use super::{Authorizer, cache_memory};
use crate::audit::Audit;
use parking_lot::Mutex;
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use rookery_raft::record::{AuthorizerSettings, ResourceType};
use std::sync::Arc;

pub struct ClusterAuthorizer {
    node: NodeId,
    own: Option<Arc<Authorizer>>,
    denials: Arc<Denials>,
    audit: Audit,
    /// The last result that differed from `own`.
    combined: Mutex<Option<Arc<Authorizer>>>,
}

impl ClusterAuthorizer {
    pub fn new(node: NodeId, own: Option<Arc<Authorizer>>, audit: Audit) -> Arc<Self> {
        let denials = own.as_ref().map(|own| own.denials.clone()).unwrap_or_default();
        Arc::new(Self { node, own, denials, audit, combined: Mutex::default() })
    }

    /// What this node publishes. `None` unless it enforces ACLs.
    pub fn own_settings(&self) -> Option<&AuthorizerSettings> {
        self.own.as_ref().filter(|own| own.is_enforcing).map(|own| &own.policy.settings)
    }

    /// `None` if this node has no authorizer, and no other enforces ACLs.
    pub fn current(&self, image: &MetadataImage) -> Option<Arc<Authorizer>> {
        self.stricter(image).or_else(|| self.own.clone())
    }

    /// Like [`current`](Self::current), but `None` if this node's own settings are the strictest.
    pub fn stricter(&self, image: &MetadataImage) -> Option<Arc<Authorizer>> {
        let others = self.stricter_nodes(image);
        let mut settings = others.first()?.1.clone();
        for other in others.iter().map(|(_, other)| *other).chain(self.own_settings()) {
            settings.super_users.retain(|user| other.super_users.contains(user));
            settings.allows_without_acl &= other.allows_without_acl;
        }
        let mut combined = self.combined.lock();
        if combined.as_ref().is_none_or(|combined| combined.policy.settings != settings) {
            let earlier = combined.as_ref().or(self.own.as_ref());
            let cache_memory = earlier.map_or_else(cache_memory, |earlier| earlier.cache_memory.clone());
            *combined = Some(Arc::new(Authorizer {
                policy: Policy { settings },
                is_enforcing: true,
                denials: self.denials.clone(),
                audit: self.audit.clone(),
                cache_memory,
            }));
        }
        combined.clone()
    }

    /// The nodes that count, and deny something that this node allows.
    fn stricter_nodes<'i>(&self, image: &'i MetadataImage) -> Vec<(NodeId, &'i AuthorizerSettings)> {
        let own = self.own_settings();
        let is_stricter = |other: &AuthorizerSettings| {
            own.is_none_or(|own| {
                !own.super_users.is_subset(&other.super_users) || (own.allows_without_acl && !other.allows_without_acl)
            })
        };
        let stricter = image.cluster.authorizers().filter(|(node, other)| *node != self.node && is_stricter(other));
        let (fenced, running): (Vec<_>, Vec<_>) =
            stricter.partition(|(node, _)| image.cluster.broker(*node).is_some_and(|broker| broker.fenced));
        if running.is_empty() && own.is_none() { fenced } else { running }
    }

    /// The settings of this node that do not have their effect, for the health report.
    pub fn warnings(&self, image: &MetadataImage) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some((node, _)) = self.stricter_nodes(image).first() {
            warnings.push(format!(
                "node {node} enforces ACLs more strictly than this node: give all nodes the same \
                 authorizer.class.name, authorizer.mode, super.users and allow.everyone.if.no.acl.found"
            ));
        }
        // Only a wildcard matches this name.
        if self.own.as_ref().is_some_and(|own| own.policy.settings.allows_without_acl)
            && image.acls.covers(ResourceType::Topic, "\0")
        {
            let warning = "allow.everyone.if.no.acl.found opens no topic, because an ACL such as that of \
                bootstrap.admin.user matches `*`: replace those ACLs with super.users, or remove the setting";
            warnings.push(warning.to_owned());
        }
        warnings
    }
}
