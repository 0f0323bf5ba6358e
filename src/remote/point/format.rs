//! The bytes of a restore point.
//!
//! ```text
//! object  := "RKRP" version:u8 salt:32 key_check:16 AES-256-GCM(zstd(content)) crc32c:u32be
//! content := index:MessagePack page* metadata_snapshot
//! ```
//!
//! HKDF-SHA256 derives the key and the key check from the secret and the random salt. A key thus
//! encrypts one object, and the nonce is zero. The associated data is the header and the name.
//! The checksum covers all that precedes it, so damage is never reported as a wrong key.

use super::{PointName, RestorePoint, SavedGroups};
use crate::RemoteError;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::hkdf;
use bytes::Bytes;
use rookery_base::secret::Secret;
use rookery_protocol::checksum::crc32c;
use rookery_raft::ids::{ClusterId, TopicIdPartition};
use rookery_raft::image::{read_snapshot, write_snapshot};
use rookery_raft::tiering::RemotePointer;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::ops::Range;
use std::sync::Arc;

/// The maximum size of a stored restore point.
pub(super) const BYTES_MAX: u64 = 1 << 30;
const CONTENT_BYTES_MAX: u64 = 16 << 30;
const MAGIC: &[u8; 4] = b"RKRP";
const VERSION: u8 = 1;
const SALT: Range<usize> = 5..37;
const KEY_CHECK: Range<usize> = 37..HEADER_BYTES;
const HEADER_BYTES: usize = 53;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The secrets of `remote.storage.restore.key`. The first encrypts, and any of them decrypts.
#[derive(Clone, Debug)]
pub struct PointKeys(Arc<[Secret]>);

impl PointKeys {
    pub fn new(secrets: &[Secret]) -> Self {
        Self(secrets.into())
    }

    /// Identifies the encrypting key within one cluster. It reveals less than a point's header.
    pub fn fingerprint(&self, cluster_id: ClusterId) -> Option<String> {
        let key = ObjectKey::derive(self.0.first()?, cluster_id.0.as_bytes()).ok()?;
        Some(format!("{:08x}", u32::from_be_bytes(*key.check.first_chunk()?)))
    }
}

#[derive(Serialize, Deserialize)]
struct Index {
    incomplete: BTreeSet<TopicIdPartition>,
    groups: Vec<GroupsEntry>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    later_schemas: Option<RemotePointer>,
}

#[derive(Serialize, Deserialize)]
struct GroupsEntry {
    partition: i32,
    is_stale: bool,
    offsets: u64,
    queue_partitions: u64,
    page_bytes: Vec<u64>,
}

struct ObjectKey {
    cipher: LessSafeKey,
    check: Vec<u8>,
}

impl ObjectKey {
    fn derive(secret: &Secret, salt: &[u8]) -> Result<Self, Unspecified> {
        let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(secret.expose().as_bytes());
        let mut check = vec![0; 32];
        extracted.expand(&[b"rookery restore point check"], hkdf::HKDF_SHA256)?.fill(&mut check)?;
        check.truncate(KEY_CHECK.len());
        let key = UnboundKey::from(extracted.expand(&[b"rookery restore point key"], &AES_256_GCM)?);
        Ok(Self { cipher: LessSafeKey::new(key), check })
    }
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

fn associated_data(header: &[u8], name: &PointName) -> Aad<Vec<u8>> {
    Aad::from([header, name.to_string().as_bytes()].concat())
}

pub(super) fn seal(keys: &PointKeys, name: &PointName, point: &RestorePoint) -> Result<Vec<u8>, Failure> {
    let mut encoder = zstd::Encoder::new(vec![0u8; HEADER_BYTES], zstd::DEFAULT_COMPRESSION_LEVEL)?;
    write_content(point, &mut encoder)?;
    let mut object = encoder.finish()?;
    let (header, body) = object.split_at_mut(HEADER_BYTES);
    header[..MAGIC.len()].copy_from_slice(MAGIC);
    header[MAGIC.len()] = VERSION;
    aws_lc_rs::rand::fill(&mut header[SALT])?;
    let key = ObjectKey::derive(keys.0.first().ok_or("remote.storage.restore.key is not set")?, &header[SALT])?;
    header[KEY_CHECK].copy_from_slice(&key.check);
    let tag = key.cipher.seal_in_place_separate_tag(nonce(), associated_data(header, name), body)?;
    object.extend_from_slice(tag.as_ref());
    let checksum = crc32c(&object);
    object.extend(checksum.to_be_bytes());
    if object.len() as u64 > BYTES_MAX {
        return Err(format!("it exceeds {BYTES_MAX} bytes").into());
    }
    Ok(object)
}

pub(super) fn open(keys: &PointKeys, name: &PointName, mut object: Vec<u8>) -> Result<RestorePoint, RemoteError> {
    let damaged = |reason: &str| RemoteError::damaged(name.key(), reason);
    let (checked, checksum) = object.split_last_chunk_mut::<4>().ok_or_else(|| damaged("it is truncated"))?;
    if crc32c(checked) != u32::from_be_bytes(*checksum) {
        return Err(damaged("checksum mismatch"));
    }
    if checked.len() < HEADER_BYTES || !checked.starts_with(MAGIC) {
        return Err(damaged("it is not a restore point"));
    }
    let (header, body) = checked.split_at_mut(HEADER_BYTES);
    let version = header[MAGIC.len()];
    if version != VERSION {
        return Err(RemoteError::Refused(format!("restore point {name} has format {version}: use a newer version")));
    }
    let mut derived = keys.0.iter().filter_map(|secret| ObjectKey::derive(secret, &header[SALT]).ok());
    let key = derived.find(|key| key.check == header[KEY_CHECK]).ok_or(RemoteError::WrongKey)?;
    let compressed = key.cipher.open_in_place(nonce(), associated_data(header, name), body);
    let compressed = compressed.map_err(|_| damaged("it was altered or renamed"))?;
    read_content(name, compressed).map_err(|error| damaged(&error.to_string()))
}

fn write_content(point: &RestorePoint, out: &mut impl Write) -> Result<(), Failure> {
    let groups = point.groups.iter().map(|(&partition, saved)| GroupsEntry {
        partition,
        is_stale: saved.is_stale,
        offsets: saved.offsets,
        queue_partitions: saved.queue_partitions,
        page_bytes: saved.pages.iter().map(|page| page.len() as u64).collect(),
    });
    let index =
        Index { incomplete: point.incomplete.clone(), groups: groups.collect(), later_schemas: point.later_schemas };
    out.write_all(&rmp_serde::to_vec(&index)?)?;
    for page in point.groups.values().flat_map(|saved| &saved.pages) {
        out.write_all(page)?;
    }
    Ok(write_snapshot(&point.image, out)?)
}

fn read_content(name: &PointName, compressed: &[u8]) -> Result<RestorePoint, Failure> {
    let mut input = zstd::Decoder::with_buffer(compressed)?.take(CONTENT_BYTES_MAX);
    let Index { incomplete, groups: entries, later_schemas } = rmp_serde::from_read(&mut input)?;
    let mut groups = BTreeMap::new();
    for GroupsEntry { partition, is_stale, offsets, queue_partitions, page_bytes } in entries {
        let mut pages = Vec::new();
        for bytes in page_bytes {
            // After a short page, reading the snapshot fails.
            let mut page = Vec::new();
            input.by_ref().take(bytes).read_to_end(&mut page)?;
            pages.push(Bytes::from(page.into_boxed_slice()));
        }
        groups.insert(partition, SavedGroups { is_stale, offsets, queue_partitions, pages });
    }
    let image = Arc::new(read_snapshot(input)?);
    Ok(RestorePoint { time_ms: name.time_ms, image, groups, incomplete, later_schemas })
}
