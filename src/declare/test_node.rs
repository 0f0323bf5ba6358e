//! Fits the files of a production cluster to an ephemeral node: a single broker for tests, whose
//! data is discarded. The files are those of `apply.files`, which declare topics, users and so on.

use crate::model::Declarations;
use rookery_raft::tiering::REMOTE_STORAGE_ENABLE;
use std::collections::BTreeSet;

const REPLICA_RULE: &str = "topic.rules.min.replication.factor";

/// What an ephemeral node has.
#[derive(Clone, Copy)]
pub struct TestNode {
    pub has_authorizer: bool,
    pub has_bucket: bool,
}

impl TestNode {
    /// Returns the warning, if anything had to change.
    pub(crate) fn fit(self, declared: &mut Declarations) -> Option<String> {
        let Declarations { topics, configs, users, members, acls, .. } = declared;
        let mut skipped = BTreeSet::new();
        for topic in topics.values_mut().filter(|topic| topic.value.replicas > Some(1)) {
            topic.value.replicas = Some(1);
            skipped.insert("replicas beyond the first");
        }
        for configs in configs.values_mut() {
            skipped.extend(configs.remove(REPLICA_RULE).map(|_| REPLICA_RULE));
            if !self.has_bucket && configs.get(REMOTE_STORAGE_ENABLE).is_some_and(|config| config.value == "true") {
                configs.retain(|name, _| !name.starts_with("remote.") && !name.starts_with("local.retention."));
                skipped.insert("tiered storage");
            }
        }
        if !self.has_authorizer && !std::mem::take(acls).is_empty() {
            skipped.insert("ACLs");
        }
        users.retain(|name, user| {
            // A user without a password is kept only if it has groups.
            let is_possible =
                user.value.as_ref().map_or(members.contains_key(name), |password| password.read().is_ok());
            skipped.extend((!is_possible).then_some("users whose passwords are missing"));
            is_possible
        });
        (!skipped.is_empty()).then(|| format!("this ephemeral node skips {}", Vec::from_iter(skipped).join(", ")))
    }
}
