//! The layout of a bucket. Keys are relative to the prefix of `remote.storage.url`.
//!
//! | key | content |
//! |---|---|
//! | `owner/SEQUENCE` | [`crate::owner`] |
//! | `points/NAME` | [`crate::point`] |
//! | `topics/TOPIC_ID/PARTITION/GENERATION-UNIQUE.KIND` | segments, manifests and their pages |
//! | `probe/UNIQUE` | exists during a [`crate::probe`] |
//!
//! An object's id is a generation, which comes from the metadata, and a random number. Generations
//! have a fixed width, so keys sort like ids. Only the exact spelling parses.

use rookery_raft::ids::TopicIdPartition;
use rookery_raft::tiering::ObjectId;

pub const OWNER: &str = "owner";
pub const POINTS: &str = "points";
pub const TOPICS: &str = "topics";
pub const PROBE: &str = "probe";
/// The folders with the cluster's records and metadata.
pub const DATA: [&str; 2] = [TOPICS, POINTS];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ObjectKind {
    Segment,
    Page,
    Manifest,
}

pub fn folder(partition: TopicIdPartition) -> String {
    format!("{TOPICS}/{}/{}", partition.topic_id, partition.partition)
}

pub fn object(partition: TopicIdPartition, id: ObjectId, kind: ObjectKind) -> String {
    let extension = match kind {
        ObjectKind::Segment => "segment",
        ObjectKind::Page => "page",
        ObjectKind::Manifest => "manifest",
    };
    format!("{}/{:020}-{:016x}.{extension}", folder(partition), id.generation, id.unique)
}

/// The inverse of [`folder`].
pub fn parse_folder(key: &str) -> Option<TopicIdPartition> {
    let mut parts = key.split('/').skip(1);
    let partition = TopicIdPartition { topic_id: parts.next()?.parse().ok()?, partition: parts.next()?.parse().ok()? };
    (folder(partition) == key).then_some(partition)
}

/// The inverse of [`object`].
pub fn parse_object(key: &str) -> Option<(ObjectId, ObjectKind)> {
    let (folder, name) = key.rsplit_once('/')?;
    let partition = parse_folder(folder)?;
    let (generation, unique) = name.split_once('.')?.0.split_once('-')?;
    let id = ObjectId { generation: generation.parse().ok()?, unique: u64::from_str_radix(unique, 16).ok()? };
    let mut kinds = [ObjectKind::Segment, ObjectKind::Manifest, ObjectKind::Page].into_iter();
    Some((id, kinds.find(|kind| object(partition, id, *kind) == key)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_pinned_spelling_parses() {
        let key = "topics/AAAAAAAAAAAAAAAAAAAAAQ/3/00000000000000000012-00000000000000ff.page";
        assert_eq!(parse_object(key), Some((ObjectId { generation: 12, unique: 255 }, ObjectKind::Page)));
        for (from, to) in [(".page", ".page.old"), ("/3/", "/03/"), ("/3/", "/3/saved/"), ("ff", "FF"), ("012", "12")] {
            assert_eq!(parse_object(&key.replace(from, to)), None, "{to}");
        }
    }
}
