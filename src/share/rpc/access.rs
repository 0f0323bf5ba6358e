//! The partition leader's ACL checks, for records that no Kafka request reads.

use super::{LocalBroker, RpcError};
use crate::dead_letter::DeadLetters;
use parking_lot::Mutex;
use rookery_base::principal::Principal;
use rookery_client::envelope::Origin;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::{AclsRevision, MetadataImage};
use rookery_raft::record::AclOperation::{AlterConfigs, Read, Write};
use rookery_raft::record::{ConfigResource, ConfigResourceType, DeadLetterOwner, FeatureLevel};
use rookery_security::acl::{Access, Action, Authorizer, distinct_clients};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::OnceCell;

const READER_CHECKS_MAX: usize = 1024;

impl LocalBroker {
    fn authorizer(&self, image: &MetadataImage) -> Option<Arc<Authorizer>> {
        self.authorizer.as_ref()?.current(image)
    }

    /// Checks Read on the group and on the partitions' topics, because the sender's ACLs may be
    /// outdated.
    pub(super) fn authorize(
        &self,
        client: &Origin,
        request: &str,
        group: &str,
        partitions: impl IntoIterator<Item = TopicIdPartition>,
    ) -> Result<(), RpcError> {
        let image = self.broker.image();
        let Some(authorizer) = self.authorizer(&image) else { return Ok(()) };
        let access = Access::new(authorizer, client.principal.clone(), client.address, client.listener.clone());
        // The sending node has already logged an allowed request, so only a denial is logged here.
        let may = |action: Action<'_>| {
            access.allows_silently(&image.acls, action) || access.allows(&image.acls, action, request)
        };
        if !may(Action::group(Read, group)) {
            return Err(ErrorCode::GroupAuthorizationFailed.into());
        }
        for id in partitions.into_iter().map(|partition| partition.topic_id).collect::<BTreeSet<_>>() {
            if !may(Action::topic(Read, &image.topics.by_id(id).ok_or(ErrorCode::UnknownTopicId)?.name)) {
                return Err(ErrorCode::TopicAuthorizationFailed.into());
            }
        }
        Ok(())
    }

    /// Checks that the user who configured the dead letters ([`DeadLetterOwner`]) could copy the
    /// records itself. Without an owner, checks the readers of the dead-letter topic.
    pub(crate) async fn authorize_dead_letters(&self, letters: &DeadLetters, source: &str) -> Result<(), RpcError> {
        let image = self.broker.image();
        let Some(authorizer) = self.authorizer(&image).filter(|authorizer| authorizer.is_enforcing()) else {
            return Ok(());
        };
        // A new owner has not approved the configs that it replaced.
        let group = ConfigResource { kind: ConfigResourceType::Group, name: letters.group.to_string() };
        let config = |name: &str| Some(image.configs.of(&group)?.get(name)?.trim());
        if config(DeadLetterOwner::TOPIC_CONFIG) != Some(&*letters.topic)
            || (letters.copy_record && config(DeadLetterOwner::COPY_CONFIG) == Some("false"))
        {
            return Err(RpcError::new(ErrorCode::InvalidConfig, "the group's dead-letter configs have just changed"));
        }
        let Some(owner) = image.cluster.dead_letter_owner(&letters.group) else {
            return self.reader_checks.check(authorizer, &image, letters, source).await;
        };
        if owner.is_suspended() {
            let message = format!(
                "{} configured it, and another user turned copying on or that user was revoked; set {} again",
                owner.principal,
                DeadLetterOwner::TOPIC_CONFIG
            );
            return Err(RpcError::new(ErrorCode::TopicAuthorizationFailed, message));
        }
        let principal = Principal::parse(&owner.principal).map(|user| user.claiming(owner.groups.clone()));
        let client = principal.zip(owner.host.parse::<IpAddr>().ok());
        for (operation, topic) in [(Read, source), (Write, &*letters.topic)] {
            let is_allowed = client.as_ref().is_some_and(|(principal, host)| {
                authorizer.decide(&image.acls, principal, *host, Action::topic(operation, topic)).is_allowed()
            });
            if !is_allowed {
                let message = format!(
                    "{} configured it and lacks {operation:?} on topic `{topic}`; grant that, or set {} again",
                    owner.principal,
                    DeadLetterOwner::TOPIC_CONFIG
                );
                return Err(RpcError::new(ErrorCode::TopicAuthorizationFailed, message));
            }
        }
        Ok(())
    }
}

/// The results for dead letters without an owner, until the ACLs or the authorizer change.
#[derive(Default)]
pub(super) struct ReaderChecks(Mutex<BTreeMap<CopyPath, ReaderCheck>>);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct CopyPath {
    source: String,
    topic: Arc<str>,
    /// Only readers that may configure this group count. Set before `metadata.version` 7, when an
    /// admin cannot approve a reader.
    group: Option<Arc<str>>,
}

#[derive(Clone)]
struct ReaderCheck {
    authorizer: Arc<Authorizer>,
    acls: AclsRevision,
    /// The partitions of a topic share one search.
    reader: Arc<OnceCell<Option<Principal>>>,
}

impl ReaderChecks {
    /// Fails if a client could read the dead letters but not their source.
    async fn check(
        &self,
        authorizer: Arc<Authorizer>,
        image: &Arc<MetadataImage>,
        letters: &DeadLetters,
        source: &str,
    ) -> Result<(), RpcError> {
        let group = (!image.features.is_finalized(FeatureLevel::METADATA_7)).then(|| letters.group.clone());
        let path = CopyPath { source: source.to_owned(), topic: letters.topic.clone(), group };
        let reader = self.entry(&authorizer, image.acls.revision(), &path);
        let image = image.clone();
        let search = move || outside_reader(&authorizer, &image, &path.topic, &path.source, path.group.as_deref());
        let search = || async { rookery_storage::blocking(search).await.ok_or(ErrorCode::NotLeaderOrFollower) };
        let Some(principal) = reader.get_or_try_init(search).await? else { return Ok(()) };
        let groups: String = principal.claimed_groups().principals().take(3).flat_map(|it| [" in ", it]).collect();
        let message = format!(
            "it has no owner, and {principal}{groups} may read it but not topic `{source}`; change those ACLs, or finalize \
             any upgrade and set {} again",
            DeadLetterOwner::TOPIC_CONFIG
        );
        Err(RpcError::new(ErrorCode::TopicAuthorizationFailed, message))
    }

    fn entry(
        &self,
        authorizer: &Arc<Authorizer>,
        acls: &AclsRevision,
        path: &CopyPath,
    ) -> Arc<OnceCell<Option<Principal>>> {
        let mut checks = self.0.lock();
        let known = checks.get(path).filter(|check| Arc::ptr_eq(&check.authorizer, authorizer) && check.acls == *acls);
        if let Some(check) = known {
            return check.reader.clone();
        }
        if checks.len() >= READER_CHECKS_MAX {
            checks.pop_first();
        }
        let check = ReaderCheck { authorizer: authorizer.clone(), acls: acls.clone(), reader: Arc::default() };
        checks.insert(path.clone(), check.clone());
        check.reader
    }
}

/// A client that may read `topic` but not `source` and, with `group`, may configure that group.
/// **Blocks:** it takes a decision or two per user, group and address range that the ACLs name.
fn outside_reader(
    authorizer: &Authorizer,
    image: &MetadataImage,
    topic: &str,
    source: &str,
    group: Option<&str>,
) -> Option<Principal> {
    for (principal, address) in distinct_clients(&image.acls, [topic, source]) {
        let may = |action: Action<'_>| authorizer.decide(&image.acls, &principal, address, action).is_allowed();
        if may(Action::topic(Read, topic))
            && !may(Action::topic(Read, source))
            && group.is_none_or(|group| may(Action::group(AlterConfigs, group)))
        {
            return Some(principal);
        }
    }
    None
}
