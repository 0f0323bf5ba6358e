//! Subscriptions by regular expression, in the syntax of RE2. A pattern must match a whole name.
//!
//! Matching takes time linear in the name and in the compiled size, which is bounded. It runs off
//! the event loop, for one pattern of a group at a time. The result is stored, so that a failover
//! revokes nothing. A pattern matches no topic until it is first resolved.

use super::group::ConsumerGroup;
use super::member::TopicNames;
use crate::coordinator::group::modern::{GroupContext, GroupError};
use regex_lite::{Regex, RegexBuilder};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::MetadataOffset;
use rookery_raft::image::MetadataImage;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const PATTERN_BYTES_MAX: usize = 4096;
const COMPILED_BYTES_MAX: usize = 256 << 10;
/// The matcher allocates memory for each pair of a capture group and a state.
const CAPTURE_GROUPS_MAX: usize = 64;
/// The minimum time between two checks of one pattern.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// When each pattern was last compared with the topics. Not stored.
#[derive(Debug, Default)]
pub(super) struct PatternChecks {
    last: BTreeMap<Arc<str>, LastCheck>,
    is_running: bool,
}

#[derive(Debug)]
struct LastCheck {
    at: Duration,
    /// `None` if the result did not fit into memory.
    resolved_for: Option<TopicsVersion>,
}

#[derive(Debug, Clone, Copy)]
struct TopicsVersion {
    image: MetadataOffset,
    /// The sum of all topic ids. Most images differ only in leaders and ISRs.
    fingerprint: u128,
}

struct Resolution {
    pattern: Arc<str>,
    version: TopicsVersion,
    topics: Arc<TopicNames>,
}

/// Fails with INVALID_REGULAR_EXPRESSION. ListTransactions uses the same syntax and limits.
pub(crate) fn compile(pattern: &str) -> Result<Regex, GroupError> {
    let invalid = |why: String| {
        let message = format!("SubscribedTopicRegex is not a valid regular expression: {why}.");
        GroupError::new(ErrorCode::InvalidRegularExpression, message)
    };
    let build = |text: &str| {
        RegexBuilder::new(text).size_limit(COMPILED_BYTES_MAX).build().map_err(|error| invalid(error.to_string()))
    };
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(invalid(format!("it is longer than {PATTERN_BYTES_MAX} bytes")));
    }
    let pattern = expand_quotes(pattern);
    // It must be valid by itself, or `a)|(b` would escape the anchors.
    if build(&pattern)?.captures_len() > CAPTURE_GROUPS_MAX + 1 {
        return Err(invalid(format!("it has more than {CAPTURE_GROUPS_MAX} capture groups; use (?:...)")));
    }
    build(&format!(r"\A(?:{pattern})\z"))
}

/// Escapes the text within `\Q` and `\E`, which Java's `Pattern.quote` writes.
fn expand_quotes(pattern: &str) -> String {
    let mut expanded = String::new();
    let mut rest = pattern;
    while let Some((before, escaped)) = rest.split_once('\\') {
        expanded.push_str(before);
        if let Some(quoted) = escaped.strip_prefix('Q') {
            let (literal, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            expanded.push_str(&regex_lite::escape(literal));
            rest = after;
        } else {
            let mut characters = escaped.chars();
            expanded.push('\\');
            expanded.extend(characters.next());
            rest = characters.as_str();
        }
    }
    expanded + rest
}

fn resolve(pattern: Arc<str>, image: &MetadataImage, previous: Option<(TopicsVersion, Arc<TopicNames>)>) -> Resolution {
    let fingerprint = image.topics.iter().fold(0u128, |sum, topic| sum.wrapping_add(topic.id.0.as_u128()));
    let topics = match previous {
        Some((version, topics)) if version.fingerprint == fingerprint => topics,
        _ => {
            let regex = compile(&pattern);
            let names = image.topics.iter().map(|topic| &topic.name);
            Arc::new(names.filter(|name| regex.as_ref().is_ok_and(|regex| regex.is_match(name))).cloned().collect())
        }
    };
    Resolution { pattern, version: TopicsVersion { image: image.offset, fingerprint }, topics }
}

impl ConsumerGroup {
    /// Starts to resolve the pattern that has waited longest, if one may be outdated.
    pub(super) fn check_next_pattern(&mut self, cx: &mut GroupContext<'_>) {
        let checks = &mut self.pattern_checks;
        if checks.is_running {
            return;
        }
        let is_due = |last: &LastCheck| {
            last.resolved_for.is_none_or(|version| version.image != cx.image.offset)
                && cx.now.monotonic >= last.at + CHECK_INTERVAL
        };
        let patterns = self.roster.patterns().map(|pattern| (pattern, checks.last.get(pattern)));
        let due = patterns.filter(|(_, last)| last.is_none_or(is_due));
        let Some((pattern, last)) = due.min_by_key(|(_, last)| last.map(|last| last.at)) else { return };
        let previous = last.and_then(|last| last.resolved_for).zip(self.roster.matches().get(pattern).cloned());
        let pattern = pattern.clone();
        let image = cx.image.clone();
        checks.is_running = true;
        cx.offload(move || resolve(pattern, &image, previous), Self::pattern_resolved);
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
        let unused = self.roster.matches().keys().filter(|pattern| !self.roster.has_pattern(pattern));
        for pattern in unused.cloned().collect::<Vec<_>>() {
            self.delete_matches(cx, &pattern);
        }
    }
}
