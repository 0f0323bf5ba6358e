//! The partition leader's ACL checks, for records that no Kafka request reads.

use super::{LocalBroker, RpcError};
use crate::dead_letter::DeadLetters;
use rookery_base::principal::Principal;
use rookery_client::envelope::Origin;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::MetadataImage;
use rookery_raft::record::AclOperation::{AlterConfigs, Read, Write};
use rookery_raft::record::{ConfigResource, ConfigResourceType, DeadLetterOwner, FeatureLevel};
use rookery_security::acl::{Access, Action, Authorizer, distinct_clients};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

impl LocalBroker {
    fn authorizer(&self, image: &MetadataImage) -> Option<Arc<Authorizer>> {
        self.authorizer.as_ref()?.current(image)
    }

    /// Checks Read on the group and on the partitions' topics, because the sender's ACLs may be
    /// outdated. A node of an earlier release names no client.
    pub(super) fn authorize(
        &self,
        client: Option<&Origin>,
        request: &str,
        group: &str,
        partitions: impl IntoIterator<Item = TopicIdPartition>,
    ) -> Result<(), RpcError> {
        let image = self.broker.image();
        let Some((client, authorizer)) = client.zip(self.authorizer(&image)) else { return Ok(()) };
        let access = Access::new(authorizer, client.principal.clone(), client.address, client.listener.clone());
        // The sender records what is allowed.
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

    /// Checks that the group's [`DeadLetterOwner`] could copy the records itself. Without an owner,
    /// checks the readers of the dead-letter topic.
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
            // This takes one decision per user and address range that the ACLs name.
            let (image, letters, source) = (image.clone(), letters.clone(), source.to_owned());
            let checked = rookery_storage::blocking(move || check_readers(&authorizer, &image, &letters, &source));
            return checked.await.ok_or(ErrorCode::NotLeaderOrFollower)?;
        };
        if owner.is_suspended() {
            let message = format!(
                "{} configured it, and another user turned copying on; set {} again",
                owner.principal,
                DeadLetterOwner::TOPIC_CONFIG
            );
            return Err(RpcError::new(ErrorCode::TopicAuthorizationFailed, message));
        }
        let client = Principal::parse(&owner.principal).zip(owner.host.parse::<IpAddr>().ok());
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

/// Fails if a client could read the dead letters but not their source. Before `metadata.version` 7
/// an admin cannot approve such a reader, so only one that may configure the group counts.
fn check_readers(
    authorizer: &Authorizer,
    image: &MetadataImage,
    letters: &DeadLetters,
    source: &str,
) -> Result<(), RpcError> {
    let stores_owners = image.features.is_finalized(FeatureLevel::METADATA_7);
    for (principal, address) in distinct_clients(&image.acls, [&*letters.topic, source]) {
        let may = |action: Action<'_>| authorizer.decide(&image.acls, &principal, address, action).is_allowed();
        if may(Action::topic(Read, &letters.topic))
            && !may(Action::topic(Read, source))
            && (stores_owners || may(Action::group(AlterConfigs, &letters.group)))
        {
            let message = format!(
                "it has no owner, and {principal} may read it but not topic `{source}`; change those ACLs, or \
                 finalize any upgrade and set {} again",
                DeadLetterOwner::TOPIC_CONFIG
            );
            return Err(RpcError::new(ErrorCode::TopicAuthorizationFailed, message));
        }
    }
    Ok(())
}
