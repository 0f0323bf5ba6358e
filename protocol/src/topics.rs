//! Topic names: which are legal, and which are internal.

/// Holds committed offsets and group metadata.
pub const GROUP_METADATA_TOPIC: &str = "__consumer_offsets";

/// Holds the state of transactional ids.
pub const TRANSACTION_STATE_TOPIC: &str = "__transaction_state";

/// The name by which clients refer to the metadata log. It is not a real topic.
pub const CLUSTER_METADATA_TOPIC: &str = "__cluster_metadata";

/// Whether `topic` is an internal topic.
pub fn is_internal(topic: &str) -> bool {
    matches!(topic, GROUP_METADATA_TOPIC | TRANSACTION_STATE_TOPIC | "__share_group_state")
}

/// Whether the name belongs to an internal topic or to the metadata log.
pub fn is_reserved(topic: &str) -> bool {
    is_internal(topic) || topic == CLUSTER_METADATA_TOPIC
}

/// Kafka's rule: 1 to 249 characters out of letters, digits, `.`, `_`, `-`; not `.` or `..`.
pub fn is_legal_topic_name(name: &str) -> bool {
    let legal = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-');
    !matches!(name, "" | "." | "..") && name.len() <= 249 && name.bytes().all(legal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_names_follow_kafkas_rule() {
        for legal in ["a", "A.b_c-9", "...", &"x".repeat(249)] {
            assert!(is_legal_topic_name(legal), "{legal}");
        }
        for illegal in ["", ".", "..", "a b", "ä", "a/b", &"x".repeat(250)] {
            assert!(!is_legal_topic_name(illegal), "{illegal}");
        }
    }
}
