//! The stored form of a manifest's root and pages.
//!
//! A manifest lists a partition's uploaded segments as a tree, with *pages* below its root.
//!
//! ```text
//! root: "RMF" 01 | MessagePack of `Root` | CRC-32C of the object's key and all preceding bytes
//! page: "RPG" 01 | MessagePack of its entries
//! ```
//!
//! Structs are arrays, and the CRC is big-endian. It covers the key so that a root is invalid under
//! any other name. The entry that names a page has its fingerprint.

use crate::segment::{Fingerprint, SegmentEntry};
use bytes::Bytes;
use rookery_protocol::checksum::{crc32c, crc32c_append};
use rookery_raft::ids::LeaderEpoch;
use rookery_raft::tiering::ObjectId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const ROOT_TAG: &[u8] = b"RMF\x01";
const PAGE_TAG: &[u8] = b"RPG\x01";
pub(super) const OBJECT_BYTES_MAX: u64 = 1 << 20;
const LEVEL_MAX: u8 = 8;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Root {
    pub log_start: i64,
    pub end: i64,
    pub last_epoch: LeaderEpoch,
    pub entries: Vec<SegmentEntry>,
}

impl Root {
    pub fn encode(&self, key: &str) -> Bytes {
        let mut out = encode(ROOT_TAG, self);
        out.extend(root_crc(key, &out));
        out.into()
    }

    pub fn decode(key: &str, object: &[u8]) -> Result<Self, String> {
        let intact = object.split_last_chunk::<4>().filter(|(body, crc)| root_crc(key, body) == **crc);
        let root: Self = decode(ROOT_TAG, intact.ok_or("the manifest does not match its checksum")?.0)?;
        let is_covered = match root.entries.first().zip(root.entries.last()) {
            Some((first, last)) => {
                !first.is_page() && (first.start..first.end).contains(&root.log_start) && last.end == root.end
            }
            None => (0..=root.log_start).contains(&root.end),
        };
        if is_covered && is_contiguous(&root.entries) { Ok(root) } else { Err("the manifest has a hole".into()) }
    }
}

fn root_crc(key: &str, body: &[u8]) -> [u8; 4] {
    crc32c_append(crc32c(key.as_bytes()), body).to_be_bytes()
}

/// The summary and the bytes of a page. `entries` have one level, and there is at least one.
pub(super) fn encode_page(id: ObjectId, entries: &[SegmentEntry]) -> (SegmentEntry, Bytes) {
    let object = encode(PAGE_TAG, &entries);
    (summary(id, Fingerprint::of(&object), entries), object.into())
}

pub(super) fn decode_page(page: &SegmentEntry, object: &[u8]) -> Result<Vec<SegmentEntry>, String> {
    page.index.check(object, "page")?;
    let entries: Vec<SegmentEntry> = decode(PAGE_TAG, object)?;
    let is_valid = !entries.is_empty()
        && is_contiguous(&entries)
        && entries.iter().all(|entry| entry.level + 1 == page.level)
        && summary(page.id, page.index, &entries) == *page;
    if is_valid { Ok(entries) } else { Err("the page does not match its summary".into()) }
}

fn summary(id: ObjectId, index: Fingerprint, entries: &[SegmentEntry]) -> SegmentEntry {
    let last = entries[entries.len() - 1];
    SegmentEntry {
        id,
        start: entries[0].start,
        end: last.end,
        last_epoch: last.last_epoch,
        max_timestamp: entries.iter().map(|entry| entry.max_timestamp).fold(-1, i64::max),
        bytes: bytes_of(entries),
        level: last.level + 1,
        index,
        checkpoint: Fingerprint::default(),
    }
}

pub(super) fn bytes_of(entries: &[SegmentEntry]) -> u64 {
    entries.iter().map(|entry| entry.bytes).fold(0, u64::saturating_add)
}

fn is_contiguous(entries: &[SegmentEntry]) -> bool {
    entries.iter().all(|entry| entry.is_valid() && entry.level <= LEVEL_MAX)
        && entries.windows(2).all(|pair| pair[0].end == pair[1].start)
}

fn encode(tag: &[u8], value: &impl Serialize) -> Vec<u8> {
    let mut out = tag.to_vec();
    rmp_serde::encode::write(&mut out, value).expect("integers and arrays always serialize");
    out
}

fn decode<T: DeserializeOwned>(tag: &[u8], object: &[u8]) -> Result<T, String> {
    let body = object.strip_prefix(tag).ok_or("the manifest has an unsupported version")?;
    let mut decoder = rmp_serde::Deserializer::from_read_ref(body);
    decoder.set_max_depth(8);
    T::deserialize(&mut decoder).map_err(|error| error.to_string())
}
