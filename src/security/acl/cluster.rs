//! The strictest authorizer settings of the cluster, with which every node decides.
//!
//! ACLs are metadata, but each node has its own settings. So a node that enforces ACLs publishes
//! its settings in the metadata (`rookery/server/security_tasks.rs`). Every node combines them for
//! all Kafka and HTTP requests and for dead letters. A node never publishes the combination, so a
//! rolling restart adds a restriction with its first node and removes one with its last.
//!
//! # Invariants
//!
//! 1. The result allows nothing that this node, an unfenced broker or a controller-only voter would
//!    deny. Before `metadata.version` 7, it has this node's own settings.
//! 2. Fenced brokers count only if no other node enforces ACLs. So stopping a broker undoes its
//!    wrong `super.users`, and stopping all enforcing brokers opens nothing.
//! 3. The result is a new authorizer when ACLs for user groups begin to apply (`metadata.version`
//!    8), so that no cached decision outlives that change.

use super::denials::Denials;
use super::policy::Policy;
use super::{Authorizer, cache_memory};
use crate::audit::Audit;
use arc_swap::ArcSwapOption;
use rookery_base::findings::{Code, Finding};
use rookery_base::memory::Pool;
use rookery_raft::ids::{MetadataOffset, NodeId};
use rookery_raft::image::MetadataImage;
use rookery_raft::record::{AuthorizerSettings, FeatureLevel, ResourceType};
use std::sync::Arc;

pub struct ClusterAuthorizer {
    node: NodeId,
    own: Option<Arc<Authorizer>>,
    denials: Arc<Denials>,
    audit: Audit,
    cache_memory: Pool,
    last: ArcSwapOption<CombinedAuthorizer>,
}

/// The result for one image, so that a request does not compare the settings of all nodes.
struct CombinedAuthorizer {
    offset: MetadataOffset,
    authorizer: Option<Arc<Authorizer>>,
}

impl ClusterAuthorizer {
    pub fn new(node: NodeId, own: Option<Arc<Authorizer>>, audit: Audit) -> Arc<Self> {
        let denials = own.as_ref().map(|own| own.denials.clone()).unwrap_or_default();
        let cache_memory = own.as_ref().map_or_else(cache_memory, |own| own.cache_memory.clone());
        Arc::new(Self { node, own, denials, audit, cache_memory, last: ArcSwapOption::empty() })
    }

    /// What this node publishes. `None` unless it enforces ACLs.
    pub fn own_settings(&self) -> Option<&AuthorizerSettings> {
        self.own.as_ref().filter(|own| own.is_enforcing).map(|own| &own.policy.settings)
    }

    /// The authorizer to use with `image`. `None` if this node has no authorizer, and no other
    /// enforces ACLs.
    pub fn current(&self, image: &MetadataImage) -> Option<Arc<Authorizer>> {
        let last = self.last.load();
        let earlier = last.as_deref().and_then(|last| last.authorizer.clone());
        if last.as_deref().is_some_and(|last| last.offset == image.offset) {
            return earlier;
        }
        let authorizer = self.combine(image, earlier);
        self.last.store(Some(Arc::new(CombinedAuthorizer { offset: image.offset, authorizer: authorizer.clone() })));
        authorizer
    }

    /// Builds the authorizer for `image`. Returns `earlier` if it still applies, so that
    /// connections keep their cached decisions.
    fn combine(&self, image: &MetadataImage, earlier: Option<Arc<Authorizer>>) -> Option<Arc<Authorizer>> {
        let (settings, is_enforcing) = match self.stricter(image) {
            Some(settings) => (settings, true),
            None => self.own.as_ref().map(|own| (own.policy.settings.clone(), own.is_enforcing))?,
        };
        let matches_groups = image.features.is_finalized(FeatureLevel::METADATA_8);
        let policy = Policy { settings, matches_groups };
        let mut known = earlier.into_iter().chain(self.own.clone());
        if let Some(same) = known.find(|known| known.is_enforcing == is_enforcing && known.policy == policy) {
            return Some(same);
        }
        Some(Arc::new(Authorizer {
            policy,
            is_enforcing,
            denials: self.denials.clone(),
            audit: self.audit.clone(),
            cache_memory: self.cache_memory.clone(),
        }))
    }

    /// The combined settings of this node and the stricter ones. `None` if this node's own settings
    /// are the strictest.
    fn stricter(&self, image: &MetadataImage) -> Option<AuthorizerSettings> {
        let others = self.stricter_nodes(image);
        let mut settings = others.first()?.1.clone();
        for other in others.iter().map(|(_, other)| *other).chain(self.own_settings()) {
            settings.super_users.retain(|user| other.super_users.contains(user));
            settings.allows_without_acl &= other.allows_without_acl;
        }
        Some(settings)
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
        // Invariant 2.
        if running.is_empty() && own.is_none() { fenced } else { running }
    }

    /// Reports this node's authorizer settings that are overridden or ineffective.
    pub fn findings(&self, image: &MetadataImage) -> Vec<Finding> {
        let mut findings = Vec::new();
        if let Some((node, _)) = self.stricter_nodes(image).first() {
            let cause = format!("node {node} enforces ACLs more strictly than this node");
            findings.push(Finding::new(Code::AuthorizersDiffer, cause).about(format_args!("node {node}")));
        }
        // Only a wildcard matches this name.
        if self.own.as_ref().is_some_and(|own| own.policy.settings.allows_without_acl)
            && image.acls.covers(ResourceType::Topic, "\0")
        {
            let cause = "allow.everyone.if.no.acl.found opens no topic, because an ACL such as that of \
                bootstrap.admin.user matches `*`";
            findings.push(Finding::new(Code::AllowEveryoneIneffective, cause));
        }
        findings
    }
}
