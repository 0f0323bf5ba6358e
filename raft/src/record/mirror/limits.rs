//! The size limits of mirrors, which copy topics from another cluster (the *source*). With these
//! limits, any change of one topic fits into one metadata log entry.

use super::MirrorSpec;

pub(crate) const MIRRORS_MAX: usize = 64;
/// The length of a mirror's name, and of its source's cluster id.
pub(crate) const NAME_BYTES_MAX: usize = 128;
/// The size of a mirror's addresses and patterns together, and of the configs of one topic.
pub(crate) const SETTINGS_BYTES_MAX: usize = 256 << 10;
/// A longer message of a stopped topic is truncated.
pub(crate) const MESSAGE_BYTES_MAX: usize = 1024;
/// The changes or reports in one command.
pub(crate) const ITEMS_MAX: usize = 100_000;
/// The entries (ACLs, quotas, users and the like) that one mirror marks as copied.
pub(crate) const COPIED_ENTRIES_MAX: usize = 100_000;
/// The users of a source. They are copied entries, and must leave capacity for the ACLs.
pub const USERS_MAX: usize = COPIED_ENTRIES_MAX / 2;
pub(crate) const COPIED_KEY_BYTES_MAX: usize = 4096;

/// The partitions of one mirrored topic.
pub const PARTITIONS_MAX: usize = 10_000;
/// How often a partition can become mirrored.
pub(crate) const EPOCH_RANGES_MAX: usize = 32;
/// The truncations of one partition. None is ever dropped, because a replica that has been offline
/// must still apply it.
pub(crate) const TRUNCATIONS_MAX: usize = 40;
/// The ranges of leader epochs that one partition has skipped, to stay above the source's.
pub(crate) const RESERVED_RANGES_MAX: usize = 4;
/// The source's latest leader epochs that one partition remembers.
pub(crate) const SOURCE_EPOCHS_KEPT: usize = 16;
/// The source epochs in one report. They lie ahead of the log end, and must not displace its epoch.
pub const REPORTED_EPOCHS_MAX: usize = SOURCE_EPOCHS_KEPT / 2;

/// The topics that one `promote` makes writable together. That change must fit into one command,
/// and into one log entry.
pub(crate) const PROMOTED_TOPICS_MAX: usize = 25_000;

pub fn check_promotion_size(topics: usize) -> Result<(), String> {
    if topics > PROMOTED_TOPICS_MAX {
        return Err(format!("a promotion can have at most {PROMOTED_TOPICS_MAX} topics: name fewer at a time"));
    }
    Ok(())
}

/// Checks a mirror's name and the size of its settings. Does not parse addresses or patterns.
pub fn check_mirror(name: &str, spec: &MirrorSpec) -> Result<(), String> {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if name.len() > NAME_BYTES_MAX || !name.starts_with(char::is_alphanumeric) || !name.chars().all(is_legal) {
        return Err(format!(
            "a mirror's name has 1 to {NAME_BYTES_MAX} ASCII letters, digits, '.', '_' and '-', and starts with a \
             letter or digit"
        ));
    }
    if spec.source.is_empty() {
        return Err("a mirror needs a source address".into());
    }
    if spec.throttle == Some(0) {
        return Err("the throttle must be above 0: use `rookery mirror pause` to stop copying".into());
    }
    let lists = [&spec.source, &spec.topics, &spec.exclude_topics, &spec.groups, &spec.exclude_groups];
    if lists.into_iter().flatten().map(|text| text.len() + 1).sum::<usize>() > SETTINGS_BYTES_MAX {
        return Err(format!("a mirror's addresses and patterns may have at most {SETTINGS_BYTES_MAX} bytes in total"));
    }
    Ok(())
}
