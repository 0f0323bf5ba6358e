//! Says what a topic's retention is, and how a group that is close to it can make it wait.
//!
//! A *hold* is the topic config that lists the groups for which retention waits. `config set`
//! replaces the whole list, so a command is suggested only to a caller who may see that list.

use crate::previews::words::meaning;
use rookery_raft::image::MetadataImage;
use rookery_raft::image::retention_hold::{self, HOLD_BYTES, HOLD_GROUPS};
use rookery_raft::shell;

/// The limits of a valid [`HOLD_GROUPS`].
const GROUPS_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 255;

/// The topic configs that a caller may see.
pub struct TopicConfigs<'a> {
    pub image: &'a MetadataImage,
    /// Whether the caller has DescribeConfigs on a topic.
    pub is_visible: &'a dyn Fn(&str) -> bool,
}

impl TopicConfigs<'_> {
    /// `None` if the caller may not see the retention, or it does not apply.
    pub fn retention(&self, topic: &str, group: &str) -> Option<String> {
        if !(self.is_visible)(topic) || !self.image.is_retention_bound(topic) {
            return None;
        }
        let config = |name: &str| {
            let value = self.image.topic_config(topic, name).unwrap_or_default();
            let words = meaning(name, value).map(|words| format!(" ({words})")).unwrap_or_default();
            format!("{name}={value}{words}")
        };
        let hold = match retention_hold::waits_for(self.image, topic, group) {
            true => format!("; it now waits for this group, up to {}", config(HOLD_BYTES)),
            false => String::new(),
        };
        Some(format!("topic {topic} has {} and {}{hold}", config("retention.ms"), config("retention.bytes")))
    }

    /// `None` if retention already waits for the group, or does not apply.
    pub fn remedy(&self, topic: &str, group: &str) -> Option<String> {
        if !self.image.is_retention_bound(topic) || retention_hold::waits_for(self.image, topic, group) {
            return None;
        }
        let held_groups =
            (self.is_visible)(topic).then(|| self.image.configs.topic(topic, HOLD_GROUPS).unwrap_or_default());
        Some(add_to_hold(topic, group, held_groups))
    }
}

/// `held_groups` is the current value of [`HOLD_GROUPS`], if the caller may see it.
fn add_to_hold(topic: &str, group: &str, held_groups: Option<&str>) -> String {
    let groups = Vec::from_iter(retention_hold::groups(held_groups.unwrap_or_default()).chain([group]));
    let is_valid = retention_hold::groups(group).eq([group])
        && group.len() <= NAME_BYTES_MAX
        && !group.contains(|c: char| c == '*' || c.is_control());
    if !is_valid || groups.len() > GROUPS_MAX {
        return format!("keep the retention of topic {topic} above the group's lag");
    }
    if held_groups.is_none() {
        return format!(
            "to make retention wait for the group, add it to the groups that {HOLD_GROUPS} of topic {topic} already \
             names, which needs DescribeConfigs and AlterConfigs on the topic"
        );
    }
    let set = shell::command("rookery config set topic {} {}={}", &[&topic, &HOLD_GROUPS, &groups.join(",")]);
    format!("`{set}` makes retention wait for the group from now on")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_advice_drops_a_group_from_a_hold_or_adds_another() {
        let kept = add_to_hold("t", "a b", Some("x,y"));
        assert!(kept.starts_with("`rookery config set topic t 'rookery.retention.hold.groups=x,y,a b'`"), "{kept}");
        let full = "x,".repeat(GROUPS_MAX);
        for (group, named) in [("g", None), ("a,b", Some("")), ("*", Some("")), ("g", Some(full.as_str()))] {
            assert!(!add_to_hold("t", group, named).contains('`'), "{group} {named:?}");
        }
    }
}
