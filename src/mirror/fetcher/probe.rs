//! Requests the log starts, log ends and epoch ends of a mirror's source. They validate, for many
//! local logs at once, that each is a prefix of the source's.
//!
//! The requests use the fetch connection and carry the leader epoch, so that they describe the same
//! log as the fetches that follow.

use super::cursor::SourceLog;
use crate::error::MirrorError;
use crate::remote::REQUEST_TIMEOUT;
use rookery_client::{ClientError, Connection, EARLIEST, LATEST, Stream, check};
use rookery_protocol::SmolStr;
use rookery_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use rookery_protocol::messages::offset_for_leader_epoch::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use rookery_protocol::messages::{ListOffsetsRequest, OffsetForLeaderEpochRequest, Request};
use std::collections::BTreeMap;
use tokio::time::timeout;

/// From this version on, a consumer's permissions suffice for OffsetForLeaderEpoch.
const CONSUMER_EPOCHS_VERSION: i16 = 3;

/// One source partition to ask about.
#[derive(Clone)]
pub struct Probe {
    pub topic: SmolStr,
    pub partition: i32,
    pub leader_epoch: i32,
    /// The source's leader epoch of the last copied batch.
    pub copied_epoch: Option<i32>,
}

/// An error code and an offset, by topic and partition.
#[derive(Default)]
struct Offsets(BTreeMap<(SmolStr, i32), (i16, i64)>);

impl Offsets {
    fn of(&self, probe: &Probe) -> Result<Option<i64>, ClientError> {
        let Some(&(code, offset)) = self.0.get(&(probe.topic.clone(), probe.partition)) else { return Ok(None) };
        check(code, None).map(|()| (offset >= 0).then_some(offset))
    }
}

/// Sends a request with a timeout. After an error the connection must be dropped.
pub async fn send<R: Request>(
    connection: &mut Connection<Stream>,
    request: &R,
    version_max: i16,
) -> Result<R::Response, MirrorError> {
    match timeout(REQUEST_TIMEOUT, connection.call(request, version_max)).await {
        Ok(response) => Ok(response?),
        Err(_) => Err(MirrorError::Unavailable(format!("the {} request timed out", R::KEY.name()))),
    }
}

/// One result for each probe. The probes of a topic must be adjacent.
pub async fn source_logs(
    connection: &mut Connection<Stream>,
    probes: &[Probe],
) -> Result<Vec<Result<SourceLog, ClientError>>, MirrorError> {
    let starts = list_offsets(connection, probes, EARLIEST).await?;
    let copied_ends = epoch_ends(connection, probes, |probe| probe.copied_epoch).await?;
    // The end of the current epoch is the log end. ListOffsets gives only the high watermark.
    let mut ends = epoch_ends(connection, probes, |probe| Some(probe.leader_epoch)).await?;
    let without_epochs: Vec<Probe> = probes.iter().filter(|probe| ends.of(probe) == Ok(None)).cloned().collect();
    if !without_epochs.is_empty() {
        ends.0.extend(list_offsets(connection, &without_epochs, LATEST).await?.0);
    }
    let source_log = |probe: &Probe| -> Result<SourceLog, ClientError> {
        Ok(SourceLog {
            leader_epoch: probe.leader_epoch,
            start: starts.of(probe)?.ok_or_else(|| ClientError::omitted("the log start"))?,
            end: ends.of(probe)?.ok_or_else(|| ClientError::omitted("the log end"))?,
            epoch_end: copied_ends.of(probe)?,
        })
    };
    Ok(probes.iter().map(source_log).collect())
}

fn by_topic<T>(probes: &[Probe], entry: impl Fn(&Probe) -> Option<T>) -> Vec<(SmolStr, Vec<T>)> {
    let topics = probes.chunk_by(|a, b| a.topic == b.topic);
    let topics = topics.map(|probes| (probes[0].topic.clone(), probes.iter().filter_map(&entry).collect::<Vec<T>>()));
    topics.filter(|(_, partitions)| !partitions.is_empty()).collect()
}

async fn list_offsets(
    connection: &mut Connection<Stream>,
    probes: &[Probe],
    timestamp: i64,
) -> Result<Offsets, MirrorError> {
    let topics = by_topic(probes, |probe| {
        Some(ListOffsetsPartition {
            partition_index: probe.partition,
            current_leader_epoch: probe.leader_epoch,
            timestamp,
        })
    });
    let topics = topics.into_iter().map(|(name, partitions)| ListOffsetsTopic { name, partitions }).collect();
    let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let mut offsets = Offsets::default();
    for topic in send(connection, &request, i16::MAX).await?.topics {
        for found in topic.partitions {
            offsets.0.insert((topic.name.clone(), found.partition_index), (found.error_code, found.offset));
        }
    }
    Ok(offsets)
}

async fn epoch_ends(
    connection: &mut Connection<Stream>,
    probes: &[Probe],
    epoch: fn(&Probe) -> Option<i32>,
) -> Result<Offsets, MirrorError> {
    let topics = by_topic(probes, |probe| {
        let leader_epoch = epoch(probe).filter(|epoch| (0..=probe.leader_epoch).contains(epoch))?;
        Some(OffsetForLeaderPartition {
            partition: probe.partition,
            current_leader_epoch: probe.leader_epoch,
            leader_epoch,
        })
    });
    let mut offsets = Offsets::default();
    let version = connection.version::<OffsetForLeaderEpochRequest>(i16::MAX).unwrap_or(-1);
    if topics.is_empty() || version < CONSUMER_EPOCHS_VERSION {
        return Ok(offsets);
    }
    let topics = topics.into_iter().map(|(topic, partitions)| OffsetForLeaderTopic { topic, partitions }).collect();
    for topic in send(connection, &OffsetForLeaderEpochRequest { replica_id: -1, topics }, version).await?.topics {
        for found in topic.partitions {
            offsets.0.insert((topic.topic.clone(), found.partition), (found.error_code, found.end_offset));
        }
    }
    Ok(offsets)
}
