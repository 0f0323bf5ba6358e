//! The owner of a prefix: the only cluster that may write and delete in it.
//!
//! The object with the highest number in `owner/` counts. A change creates the next number, so only
//! one of two changes to the same owner succeeds. A takeover thus cannot race with a new *floor*,
//! the oldest restore point that is kept. Old numbers are deleted and could be created again, so a
//! change also confirms with a list that its number is the highest.
//!
//! A damaged owner allows no write, because it may record a takeover. Only an operator's restore or
//! takeover [`recover`]s it.

use crate::point::{self, PointKeys, PointName};
use crate::{Bucket, RemoteError, keys};
use rookery_protocol::checksum::crc32c;
use uuid::Uuid;

const BYTES_MAX: u64 = 4096;
/// The owner objects that are kept, so that a reader that listed a few changes ago still finds its
/// own.
const VERSIONS_KEPT: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    pub sequence: u64,
    /// Chosen by the first owner, and never changed.
    pub bucket_id: Uuid,
    pub cluster_id: String,
    /// Lower restore points are retired: their objects may be deleted at any time.
    pub floor: Option<PointName>,
    /// The last restore point before the takeover. Higher ones of other clusters do not count.
    pub inherited: Option<PointName>,
}

impl Owner {
    /// The first owner of an empty prefix.
    pub fn first(bucket: &Bucket, cluster_id: &str) -> Self {
        let bucket_id = Uuid::from_u64_pair(bucket.unique(), bucket.unique());
        Self { sequence: 1, bucket_id, cluster_id: cluster_id.to_owned(), floor: None, inherited: None }
    }

    /// A copy with the next sequence number, to be changed and written.
    pub fn successor(&self) -> Self {
        Self { sequence: self.sequence.saturating_add(1), ..self.clone() }
    }

    /// Encodes the owner as text, so that an operator can read it without a cluster.
    fn encode(&self) -> String {
        let Self { sequence, bucket_id, cluster_id, .. } = self;
        let floor = self.floor.map(|name| name.to_string()).unwrap_or_default();
        let inherited = self.inherited.map(|name| name.to_string()).unwrap_or_default();
        let text = format!(
            "version=1\nsequence={sequence}\nbucket={bucket_id}\ncluster={cluster_id}\nfloor={floor}\n\
             inherited={inherited}\n"
        );
        format!("{text}crc32c={:08x}\n", crc32c(text.as_bytes()))
    }

    fn decode(sequence: u64, content: &[u8]) -> Option<Self> {
        let text = str::from_utf8(content).ok()?;
        let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
        let owner = Self {
            sequence,
            bucket_id: field("bucket=")?.parse().ok()?,
            cluster_id: field("cluster=").filter(|id| !id.contains(char::is_control))?.to_owned(),
            floor: field("floor=")?.parse().ok(),
            inherited: field("inherited=")?.parse().ok(),
        };
        (owner.encode() == text).then_some(owner)
    }
}

pub(crate) fn key(sequence: u64) -> String {
    format!("{}/{sequence:020}", keys::OWNER)
}

async fn sequences(bucket: &Bucket) -> Result<Vec<u64>, RemoteError> {
    let objects = bucket.list(keys::OWNER).await?;
    Ok(objects.iter().filter_map(|object| object.name().parse().ok().filter(|n| key(*n) == object.key)).collect())
}

/// The current owner, or `None` if the prefix was never claimed.
pub async fn read(bucket: &Bucket) -> Result<Option<Owner>, RemoteError> {
    let Some(sequence) = sequences(bucket).await?.pop() else { return Ok(None) };
    read_version(bucket, sequence).await.map(Some)
}

async fn read_version(bucket: &Bucket, sequence: u64) -> Result<Owner, RemoteError> {
    let key = key(sequence);
    let content = bucket.get(&key, BYTES_MAX).await?;
    Owner::decode(sequence, &content).ok_or_else(|| match has_newer_format(&content) {
        true => RemoteError::Refused(format!("object {key} has an unknown format: use a newer version")),
        false => RemoteError::damaged(key, "it does not match its checksum or its name"),
    })
}

fn has_newer_format(content: &[u8]) -> bool {
    str::from_utf8(content).ok().and_then(|text| text.rsplit_once("crc32c=")).is_some_and(|(text, checksum)| {
        !text.starts_with("version=1\n") && checksum == format!("{:08x}\n", crc32c(text.as_bytes()))
    })
}

/// The newest version that is not damaged. Its floor is at most the current one.
pub(crate) async fn last_intact(bucket: &Bucket) -> Result<Option<Owner>, RemoteError> {
    for sequence in sequences(bucket).await?.into_iter().rev() {
        match read_version(bucket, sequence).await {
            Err(RemoteError::Damaged { .. }) => {}
            result => return result.map(Some),
        }
    }
    Ok(None)
}

/// The result of [`recover`].
pub struct RecoveredOwner {
    pub owner: Owner,
    /// If there is any, `owner` is a reconstruction.
    pub damage: Option<RemoteError>,
}

/// Like [`read`], but reconstructs a damaged owner. Writes nothing.
///
/// Evidence: the damaged version has either raised the floor or recorded a takeover, and the points
/// show both. A sweep deletes the points below its floor before any object, and a new owner deletes
/// nothing before it has published a point.
pub async fn recover(bucket: &Bucket, point_keys: &PointKeys) -> Result<Option<RecoveredOwner>, RemoteError> {
    let Some(sequence) = sequences(bucket).await?.pop() else { return Ok(None) };
    let damage = match read_version(bucket, sequence).await {
        Err(damage @ RemoteError::Damaged { .. }) => damage,
        result => return result.map(|owner| Some(RecoveredOwner { owner, damage: None })),
    };
    let names = point::kept(bucket).await?;
    let Some(&newest) = names.last() else { return Err(damage) };
    let bucket_id = match last_intact(bucket).await? {
        Some(earlier) => Some(earlier.bucket_id),
        None => point::read(bucket, point_keys, &newest).await?.image.bucket_claim().map(|claim| claim.id),
    };
    let Some(bucket_id) = bucket_id else { return Err(damage) };
    let cluster_id = newest.cluster_id.to_string();
    let owner = Owner { sequence, bucket_id, cluster_id, floor: names.first().copied(), inherited: Some(newest) };
    Ok(Some(RecoveredOwner { owner, damage: Some(damage) }))
}

/// Makes `owner` current. Fails if its predecessor is no longer current. After any failure the
/// change may still have been applied.
pub async fn write(bucket: &Bucket, owner: &Owner) -> Result<(), RemoteError> {
    let is_current = match bucket.create(&key(owner.sequence), owner.encode().into()).await {
        Ok(()) => sequences(bucket).await?.pop() == Some(owner.sequence),
        Err(RemoteError::Exists { .. }) => false,
        Err(error) => return Err(error),
    };
    if !is_current {
        return Err(RemoteError::Refused("the bucket's owner object changed concurrently; try again".to_owned()));
    }
    Ok(())
}

/// Transfers the prefix to `cluster_id`, unless the owner or its floor changed since `seen`.
pub async fn take_over(bucket: &Bucket, seen: &Owner, cluster_id: &str) -> Result<Owner, RemoteError> {
    let inherited = point::kept(bucket).await?.pop();
    let owner = Owner { cluster_id: cluster_id.to_owned(), inherited, ..seen.successor() };
    write(bucket, &owner).await?;
    Ok(owner)
}

/// Deletes all but the latest versions.
pub async fn prune(bucket: &Bucket) -> Result<(), RemoteError> {
    let old: Vec<String> = sequences(bucket).await?.into_iter().rev().skip(VERSIONS_KEPT).map(key).collect();
    bucket.delete(old).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::FaultyBucket;

    #[test]
    fn the_format_is_pinned_and_checked() {
        let text = "version=1\nsequence=7\nbucket=00000000-0000-0000-0000-000000000001\ncluster=a\nfloor=\n\
                    inherited=\ncrc32c=12349163\n";
        assert_eq!(Owner::decode(7, text.as_bytes()).unwrap().cluster_id, "a");
        assert_eq!(Owner::decode(8, text.as_bytes()), None);
        for position in 0..text.len() {
            let mut damaged = text.as_bytes().to_vec();
            damaged[position] ^= 1;
            assert_eq!(Owner::decode(7, &damaged), None, "{position}");
            assert!(!has_newer_format(&damaged), "{position}");
        }
        assert!(has_newer_format(format!("version=2\ncrc32c={:08x}\n", crc32c(b"version=2\n")).as_bytes()));
    }

    #[tokio::test]
    async fn a_former_owner_cannot_write_even_after_its_next_number_is_pruned() {
        let bucket = FaultyBucket::new(0).bucket();
        let former = Owner::first(&bucket, "a");
        write(&bucket, &former).await.unwrap();
        let mut current = take_over(&bucket, &former, "b").await.unwrap();
        for _ in 0..2 * VERSIONS_KEPT {
            assert!(write(&bucket, &former.successor()).await.is_err());
            assert_eq!(read(&bucket).await.unwrap().as_ref(), Some(&current));
            current = current.successor();
            write(&bucket, &current).await.unwrap();
            prune(&bucket).await.unwrap();
        }
        assert_eq!(sequences(&bucket).await.unwrap().len(), VERSIONS_KEPT);
    }
}
