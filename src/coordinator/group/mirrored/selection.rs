//! Which of the source's topics and groups a mirror copies.

use regex_lite::{Regex, RegexBuilder};
use rookery_protocol::topics::{is_legal_topic_name, is_reserved};
use rookery_raft::image::config_def::APPLY_GROUP_PREFIX;
use rookery_raft::mirror::MirrorSpec;

/// The groups that store the progress of a *return*, which produces local records back to the
/// source.
pub const OWN_GROUP_PREFIX: &str = "rookery-mirror-";
/// Kafka's tiered storage does not mark this topic as internal.
const REMOTE_LOG_METADATA_TOPIC: &str = "__remote_log_metadata";
const COMPILED_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Debug)]
pub struct Selection {
    topics: Vec<Regex>,
    exclude_topics: Vec<Regex>,
    groups: Vec<Regex>,
    exclude_groups: Vec<Regex>,
    has_groups: bool,
}

impl Selection {
    /// Compiles the mirror's patterns. The error quotes an invalid one unescaped.
    pub fn new(spec: &MirrorSpec) -> Result<Self, String> {
        let all = |patterns: &[String]| patterns.iter().map(|pattern| compile(pattern)).collect::<Result<Vec<_>, _>>();
        Ok(Self {
            topics: all(&spec.topics)?,
            exclude_topics: all(&spec.exclude_topics)?,
            groups: all(&spec.groups)?,
            exclude_groups: all(&spec.exclude_groups)?,
            has_groups: !spec.groups.is_empty() && !spec.exclude_groups.iter().any(|pattern| pattern == ".*"),
        })
    }

    /// Like [`Self::new`], without the work for the topic patterns. It selects no topic.
    pub(super) fn of_groups(spec: &MirrorSpec) -> Result<Self, String> {
        let MirrorSpec { groups, exclude_groups, .. } = spec;
        Self::new(&MirrorSpec { groups: groups.clone(), exclude_groups: exclude_groups.clone(), ..Default::default() })
    }

    /// Whether the topic is selected. An internal one never is.
    pub fn topic(&self, name: &str) -> bool {
        let is_ordinary = is_legal_topic_name(name) && !is_reserved(name) && name != REMOTE_LOG_METADATA_TOPIC;
        is_ordinary && matches(&self.topics, name) && !matches(&self.exclude_topics, name)
    }

    /// False if the patterns obviously select no group, so that none needs to be read.
    pub fn has_groups(&self) -> bool {
        self.has_groups
    }

    pub fn group(&self, name: &str) -> bool {
        // The ownership records of `rookery apply` describe the source, so they are not copied.
        let is_local = name.starts_with(OWN_GROUP_PREFIX) || name.starts_with(APPLY_GROUP_PREFIX);
        !is_local && matches(&self.groups, name) && !matches(&self.exclude_groups, name)
    }
}

/// The valid patterns that match none of the names.
pub fn unmatched_patterns<'a>(patterns: &'a [String], names: &[String]) -> Vec<&'a String> {
    let is_unmatched = |regex: Regex| !names.iter().any(|name| regex.is_match(name));
    patterns.iter().filter(|pattern| compile(pattern).is_ok_and(is_unmatched)).collect()
}

fn matches(patterns: &[Regex], name: &str) -> bool {
    patterns.iter().any(|pattern| pattern.is_match(name))
}

fn compile(pattern: &str) -> Result<Regex, String> {
    let build = |text: &str| RegexBuilder::new(text).dot_matches_new_line(true).size_limit(COMPILED_BYTES_MAX).build();
    // Checked alone first, because `a)|(b` would escape the anchors.
    build(pattern)
        .and_then(|_| build(&format!(r"\A(?:{pattern})\z")))
        .map_err(|error| format!("`{pattern:.200}` is not a regular expression ({error}); `.*` matches every name"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(pattern: &str) -> Result<Selection, String> {
        let patterns = vec![pattern.to_owned()];
        let exclude_topics = vec!["tmp-.*".to_owned()];
        Selection::new(&MirrorSpec { topics: patterns.clone(), groups: patterns, exclude_topics, ..Default::default() })
    }

    #[test]
    fn a_pattern_must_match_the_whole_name() {
        let selection = select("a|ab").unwrap();
        assert_eq!(["a", "ab", "abc", "cab"].map(|name| selection.topic(name)), [true, true, false, false]);
        assert!(select("a)|(b").is_err());
        assert!(select("*").is_err());
    }

    #[test]
    fn internal_and_excluded_names_are_never_selected() {
        let selection = select(".*").unwrap();
        assert!(selection.topic("_schemas"));
        for name in ["__consumer_offsets", "__share_group_state", "__remote_log_metadata", "tmp-1", "../a"] {
            assert!(!selection.topic(name), "{name}");
        }
        assert!(selection.group("two\nlines"));
        assert!(!selection.group("rookery-mirror-old"));
        assert!(!selection.group("__apply.shop.0"));
    }
}
