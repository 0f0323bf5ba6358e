//! Which changes of a topic config, or of its default, lose data or weaken durability.
//!
//! The values are effective and normalized. An invalid one has no effect, because it is refused.
//! The `HOLD_` configs make retention wait for named consumer groups, up to a cap in bytes.

use super::extent::Cutoff;
use super::words::{duration, size};
use rookery_raft::image::MetadataImage;
use rookery_raft::image::config_def::{DURABILITY, DURABILITY_OS, MIN_INSYNC_REPLICAS, UNCLEAN_LEADER_ELECTION_ENABLE};
use rookery_raft::image::retention_defaults::limit;
use rookery_raft::image::retention_hold::{HOLD_BYTES, HOLD_GROUPS, HoldConfig, groups};

pub struct Loss {
    /// What is lost, worded to follow "deletes" in a sentence.
    pub what: String,
    pub cutoff: Cutoff,
}

/// The new limit, if it is lower.
fn lowered(old: &str, new: &str) -> Option<u64> {
    limit(new).filter(|new| *new < limit(old).unwrap_or(u64::MAX))
}

pub fn loss(name: &str, old: &str, new: &str) -> Option<Loss> {
    let lists = |policy: &str, word: &str| policy.split(',').any(|item| item.trim() == word);
    let gains = |word: &str| lists(new, word) && !lists(old, word);
    let what = match name {
        "retention.ms" => {
            let age = lowered(old, new)?;
            let what = format!("records older than {}", duration(age));
            return Some(Loss { what, cutoff: Cutoff::OlderThan(age) });
        }
        "retention.bytes" => format!("the oldest records beyond {} in each partition", size(lowered(old, new)?)),
        "delete.retention.ms" => {
            format!("tombstones after {}, so a slower consumer misses deletions", duration(lowered(old, new)?))
        }
        "min.compaction.lag.ms" | "max.compaction.lag.ms" | "segment.ms" => {
            format!("superseded records after {}", duration(lowered(old, new)?))
        }
        "segment.bytes" => {
            format!("superseded records beyond the newest {} of each partition", size(lowered(old, new)?))
        }
        "cleanup.policy" if gains("compact") => "all but the latest record of each key".to_owned(),
        "cleanup.policy" if gains("delete") => {
            "records beyond the retention limits, even the latest of a key".to_owned()
        }
        HOLD_BYTES => format!("the oldest held records beyond {} in each partition", size(lowered(old, new)?)),
        HOLD_GROUPS => {
            let removed = Vec::from_iter(groups(old).filter(|group| !groups(new).any(|kept| kept == *group)));
            (!removed.is_empty()).then(|| format!("the expired records that are held for {}", removed.join(", ")))?
        }
        "remote.storage.enable" if old == "true" && new == "false" => "the uploaded records".to_owned(),
        _ => return None,
    };
    Some(Loss { what, cutoff: Cutoff::Unknown })
}

/// Whether the topic's `cleanup.policy` gives the config any effect.
pub fn takes_effect(name: &str, image: &MetadataImage, topic: &str) -> bool {
    match name {
        "retention.ms" | "retention.bytes" | HOLD_GROUPS => image.is_retention_bound(topic),
        HOLD_BYTES => HoldConfig::of(image, topic).is_some(),
        "delete.retention.ms" | "min.compaction.lag.ms" | "max.compaction.lag.ms" | "segment.ms" | "segment.bytes" => {
            image.is_compacted(topic)
        }
        _ => true,
    }
}

pub fn warning(name: &str, old: &str, new: &str) -> Option<&'static str> {
    let becomes = |value: &str| new == value && old != value;
    Some(match name {
        UNCLEAN_LEADER_ELECTION_ENABLE if becomes("true") => {
            "an out-of-sync replica may become leader, which loses acknowledged records"
        }
        DURABILITY if becomes(DURABILITY_OS) => {
            "records are acknowledged before they reach the disk, so a power failure can lose them"
        }
        MIN_INSYNC_REPLICAS if lowered(old, new).is_some() => {
            "records are acknowledged with fewer copies, so fewer disk failures can lose them"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_api::ProposedChange;
    use rookery_raft::record::ConfigResource;

    #[test]
    fn only_changes_that_keep_less_are_losses() {
        for (name, old, new, is_loss) in [
            ("retention.ms", "7200000", "3600000", true),
            ("retention.ms", "-1", "3600000", true),
            ("retention.ms", "3600000", "3600000", false),
            ("retention.ms", "1000", "-1", false),
            ("retention.ms", "1000", "soon", false),
            ("retention.bytes", "-1", "1024", true),
            ("delete.retention.ms", "2000", "1000", true),
            ("min.compaction.lag.ms", "2000", "0", true),
            ("min.compaction.lag.ms", "0", "2000", false),
            ("cleanup.policy", "compact", "compact, delete", true),
            ("cleanup.policy", "delete", "compact", true),
            ("cleanup.policy", "compact,delete", "compact", false),
            ("remote.storage.enable", "true", "false", true),
            ("remote.storage.enable", "false", "true", false),
            ("segment.ms", "2000", "1000", true),
            ("segment.ms", "1000", "2000", false),
            ("segment.bytes", "2097152", "1048576", true),
            ("max.compaction.lag.ms", "9223372036854775807", "1000", true),
            (HOLD_GROUPS, "a,b", "b", true),
            (HOLD_GROUPS, "a", "b, a", false),
            (HOLD_BYTES, "2000", "1000", true),
            ("flush.ms", "2000", "1000", false),
        ] {
            assert_eq!(loss(name, old, new).is_some(), is_loss, "{name}: {old} to {new}");
            let change = ProposedChange::of_configs(&ConfigResource::topic("t"), [(name, Some(new))]);
            assert!(change.may_lose() || !is_loss, "a client would not ask about {name}={new}");
        }
    }
}
