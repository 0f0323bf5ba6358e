//! Matches the names of new topics against the operator's name pattern (`topic_rules`) before a
//! request reaches the controller.
//!
//! A match takes time in proportion to the name's length times the pattern's compiled size, which
//! can be seconds for the names of one request. The controller decides one request at a time, and
//! heartbeats wait behind it.
//!
//! # Invariants
//!
//! 1. An image shares the compiled pattern with the next one, until the rule changes.
//! 2. A request's names are matched before it is queued. The controller matches them itself only if
//!    the rule changes while the request is in the queue.
//! 3. A result counts only for the pattern that produced it. So it changes no decision.

use super::mirror_control::command::{CoordinatorChange, MirrorCommand};
use super::{ControllerCommand, ControllerRequest, check_name};
use crate::image::MetadataImage;
use crate::name_pattern::NamePattern;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Names per blocking job. If a request's client leaves, matching stops after the current job.
const NAMES_PER_JOB: usize = 256;

/// Which names of one request match a pattern.
#[derive(Default)]
pub(crate) struct MatchedNames {
    pattern: Option<Arc<NamePattern>>,
    results: BTreeMap<String, bool>,
}

impl MatchedNames {
    /// Matches the topics that `request` creates. `image` returns the current image.
    pub(crate) async fn of_request(request: &ControllerRequest, image: impl Fn() -> Arc<MetadataImage>) -> Self {
        let ControllerRequest::CreateTopics(request) = request else { return Self::default() };
        let names = request.topics.iter().map(|topic| topic.name.as_str()).collect();
        Self::of(names, image).await
    }

    /// [`Self::of_request`] for a command.
    pub(crate) async fn of_command(command: &ControllerCommand, image: impl Fn() -> Arc<MetadataImage>) -> Self {
        let ControllerCommand::Mirror(MirrorCommand::Coordinator { changes, .. }) = command else {
            return Self::default();
        };
        let mut names = Vec::new();
        for change in changes {
            if let CoordinatorChange::CreateTopic { name, .. } = change {
                names.push(name.as_str());
            }
        }
        Self::of(names, image).await
    }

    /// Matches `names` on the blocking pool. Returns without waiting if there is no rule.
    async fn of(mut names: Vec<&str>, image: impl Fn() -> Arc<MetadataImage>) -> Self {
        names.retain(|name| check_name(name).is_ok());
        let mut matched = Self::default();
        loop {
            let current = image().configs.name_pattern().cloned();
            let Some(pattern) = current.filter(|current| matched.pattern.as_ref() != Some(current)) else {
                return matched;
            };
            matched = Self { pattern: Some(pattern.clone()), results: BTreeMap::new() };
            for names in names.chunks(NAMES_PER_JOB) {
                let job = job(pattern.clone(), names);
                // The job fails only while the runtime stops.
                let results = tokio::task::spawn_blocking(job).await.unwrap_or_default();
                matched.results.extend(results);
            }
        }
    }

    /// Whether the whole of `name` matches `pattern`.
    pub(crate) fn matches(&self, pattern: &NamePattern, name: &str) -> bool {
        let known = self.results.get(name).filter(|_| self.pattern.as_deref() == Some(pattern));
        known.copied().unwrap_or_else(|| pattern.matches(name))
    }
}

fn job(pattern: Arc<NamePattern>, names: &[&str]) -> impl FnOnce() -> Vec<(String, bool)> + Send + use<> {
    let mut results: Vec<_> = names.iter().map(|name| ((*name).to_owned(), false)).collect();
    move || {
        for (name, is_match) in &mut results {
            *is_match = pattern.matches(name);
        }
        results
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::topic_rules::{MAX_PARTITIONS, NAME_PATTERN};
    use crate::record::ConfigResource;
    use std::cell::RefCell;

    fn with(image: &MetadataImage, configs: &[(&str, &str)]) -> Arc<MetadataImage> {
        let mut image = image.clone();
        let configs = configs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        image.configs.replace(&ConfigResource::cluster(), configs);
        Arc::new(image)
    }

    #[test]
    fn images_share_the_compiled_pattern_until_the_rule_changes() {
        let first = with(&MetadataImage::default(), &[(NAME_PATTERN, "a+")]);
        assert!(first.configs.name_pattern().unwrap().matches("aa"));
        let second = with(&first, &[(NAME_PATTERN, "a+"), (MAX_PARTITIONS, "3")]);
        assert!(second.configs.name_pattern().unwrap().is_compiled());
        let third = with(&second, &[(NAME_PATTERN, "b+")]);
        assert!(!third.configs.name_pattern().unwrap().matches("aa"));
        assert!(with(&third, &[(NAME_PATTERN, "")]).configs.name_pattern().is_none());
        assert!(with(&third, &[]).configs.name_pattern().is_none());
    }

    #[tokio::test]
    async fn names_are_matched_ahead_with_the_latest_rule_and_count_only_for_it() {
        let old = with(&MetadataImage::default(), &[(NAME_PATTERN, "a+")]);
        let new = with(&old, &[(NAME_PATTERN, "b+")]);
        let image = RefCell::new(old.clone());
        let matched = MatchedNames::of(vec!["aa", "bb"], || image.replace(new.clone())).await;
        let unused = NamePattern::new("b+");
        assert!(matched.matches(&unused, "bb") && !matched.matches(&unused, "aa"));
        assert!(!unused.is_compiled(), "the results are used");
        assert!(matched.matches(&unused, "b"));
        assert!(matched.matches(old.configs.name_pattern().unwrap(), "aa"));
    }
}
