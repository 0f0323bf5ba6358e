//! Subscriptions by regular expression.
//!
//! Matching runs off the event loop, for one pattern of a group at a time. The result is stored, so
//! that a failover revokes nothing. A pattern matches no topic until it is first resolved.
//!
//! With an authorizer, a pattern matches only the topics that one of its subscribers may describe.
//! It stays the same subscriber, so that members with different rights cause no rebalances.
//! Principals are not stored, so a loaded group resolves a pattern after a subscriber's heartbeat.

use super::group::ConsumerGroup;
use super::member::TopicNames;
use crate::group::modern::{GroupContext, GroupError};
use crate::group::re2::Pattern;
use crate::group::types::MemberId;
use rookery_raft::ids::MetadataOffset;
use rookery_raft::image::{AclsRevision, MetadataImage};
use rookery_raft::record::AclOperation;
use rookery_security::acl::{Access, Action};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The minimum time between two checks of one pattern.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// When each pattern was last compared with the topics. Not stored.
#[derive(Debug, Default)]
pub(super) struct PatternChecks {
    last: BTreeMap<Arc<str>, LastCheck>,
    subscribers: BTreeMap<Arc<str>, Subscriber>,
    is_running: bool,
}

/// The member with whose rights a pattern is resolved.
#[derive(Debug)]
struct Subscriber {
    id: MemberId,
    access: Option<Arc<Access>>,
}

#[derive(Debug)]
struct LastCheck {
    at: Duration,
    /// `None` if the result did not fit into memory.
    resolved_for: Option<TopicsVersion>,
}

#[derive(Debug, Clone)]
struct TopicsVersion {
    image: MetadataOffset,
    /// The sum of all topic ids. Most images differ only in leaders and ISRs.
    fingerprint: u128,
    acls: AclsRevision,
    access: Option<Arc<Access>>,
}

struct Resolution {
    pattern: Arc<str>,
    version: TopicsVersion,
    topics: Arc<TopicNames>,
}

fn resolve(
    pattern: Arc<str>,
    image: &MetadataImage,
    access: Option<Arc<Access>>,
    resolved_for: Option<TopicsVersion>,
    stored: Option<Arc<TopicNames>>,
) -> Resolution {
    let fingerprint = image.topics.iter().fold(0u128, |sum, topic| sum.wrapping_add(topic.id.0.as_u128()));
    let acls = image.acls.revision().clone();
    // Reuse the stored matches unless the topics, the ACLs or the principal have changed.
    let topics = match resolved_for.zip(stored.clone()) {
        Some((old, topics)) if old.fingerprint == fingerprint && old.acls == acls && old.access == access => topics,
        _ => {
            let regex = Pattern::for_topics(&pattern);
            if regex.is_err() {
                // Release 0.2.0 accepted some syntax beyond RE2's.
                tracing::warn!(?pattern, "a stored subscription is not valid in RE2, and gains no topics");
            }
            let names = image.topics.iter().map(|topic| &topic.name);
            let matching = names.filter(|name| match &regex {
                Ok(regex) => regex.is_match(name),
                Err(_) => stored.as_ref().is_some_and(|topics| topics.contains(*name)),
            });
            let visible = matching.filter(|name| {
                let describe = Action::topic(AclOperation::Describe, name);
                access.as_ref().is_none_or(|access| access.allows_silently(&image.acls, describe))
            });
            Arc::new(visible.cloned().collect())
        }
    };
    Resolution { pattern, version: TopicsVersion { image: image.offset, fingerprint, acls, access }, topics }
}

impl ConsumerGroup {
    /// Uses this member's rights for its pattern, unless another subscriber's are in use.
    pub(super) fn use_subscriber_rights(&mut self, id: &MemberId, access: Option<&Arc<Access>>) {
        let pattern_of = |id: &MemberId| self.roster.members().get(id)?.metadata.pattern.as_ref();
        let Some(pattern) = pattern_of(id) else { return };
        let subscribers = &mut self.pattern_checks.subscribers;
        if subscribers.get(pattern).is_none_or(|old| old.id == *id || pattern_of(&old.id) != Some(pattern)) {
            subscribers.insert(pattern.clone(), Subscriber { id: id.clone(), access: access.cloned() });
        }
    }

    /// Starts to resolve the pattern that has waited longest, if one may be outdated.
    pub(super) fn check_next_pattern(&mut self, cx: &mut GroupContext<'_>) {
        let checks = &mut self.pattern_checks;
        if checks.is_running {
            return;
        }
        let is_due = |last: &LastCheck, access: &Option<Arc<Access>>| {
            last.resolved_for
                .as_ref()
                .is_none_or(|version| version.image != cx.image.offset || version.access != *access)
                && cx.now.monotonic >= last.at + CHECK_INTERVAL
        };
        let patterns = self
            .roster
            .patterns()
            .filter_map(|pattern| Some((pattern, &checks.subscribers.get(pattern)?.access, checks.last.get(pattern))));
        let due = patterns.filter(|(_, access, last)| last.is_none_or(|last| is_due(last, access)));
        let Some((pattern, access, last)) = due.min_by_key(|(.., last)| last.map(|last| last.at)) else { return };
        let resolved_for = last.and_then(|last| last.resolved_for.clone());
        let stored = self.roster.matches().get(pattern).cloned();
        let pattern = pattern.clone();
        let access = access.clone();
        let image = cx.image.clone();
        checks.is_running = true;
        cx.offload(move || resolve(pattern, &image, access, resolved_for, stored), Self::pattern_resolved);
    }

    fn pattern_resolved(&mut self, cx: &mut GroupContext<'_>, resolution: Resolution) {
        self.pattern_checks.is_running = false;
        if self.roster.has_pattern(&resolution.pattern) {
            let resolved_for = self.apply_resolution(cx, &resolution).is_ok().then_some(resolution.version);
            self.pattern_checks.last.insert(resolution.pattern, LastCheck { at: cx.now.monotonic, resolved_for });
        }
        self.advance(cx);
    }

    fn apply_resolution(&mut self, cx: &mut GroupContext<'_>, resolution: &Resolution) -> Result<(), GroupError> {
        let Resolution { pattern, version, topics } = resolution;
        let old = self.roster.matches().get(pattern);
        if old != Some(topics) {
            let bytes = self.roster.pattern_bytes(pattern, topics) + self.assignment_growth(cx, topics);
            cx.admit(bytes.saturating_sub(old.map_or(0, |old| self.roster.pattern_bytes(pattern, old))))?;
            self.store_matches(cx, pattern, topics.clone(), version.image);
            self.progress.needs_new_epoch = true;
        }
        Ok(())
    }

    pub(super) fn drop_unused_patterns(&mut self, cx: &mut GroupContext<'_>) {
        self.pattern_checks.last.retain(|pattern, _| self.roster.has_pattern(pattern));
        self.pattern_checks.subscribers.retain(|pattern, _| self.roster.has_pattern(pattern));
        let unused = self.roster.matches().keys().filter(|pattern| !self.roster.has_pattern(pattern));
        for pattern in unused.cloned().collect::<Vec<_>>() {
            self.delete_matches(cx, &pattern);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::modern::fixture::Fixture;

    #[test]
    fn a_stored_pattern_that_is_not_valid_keeps_its_topics() {
        let image = Fixture::new(&[]).bench.image;
        let stored = Arc::new(TopicNames::from(["a".into()]));
        assert_eq!(resolve("(?=a)".into(), &image, None, None, Some(stored.clone())).topics, stored);
    }
}
