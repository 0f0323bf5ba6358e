//! Lists the dead letters of one share group that were not *redriven* (delivered again) yet.
//!
//! Each group has its own cursor in each partition of its dead-letter topic, which a redrive
//! advances. It ignores the dead letters of other groups.

use super::cursor::Cursors;
use super::{List, Page, RECORDS_MAX, Scope, authorize_read, existing_group, group_path};
use crate::blocking::off_runtime;
use crate::extract::Query;
use crate::positions::list_offsets;
use crate::queues::dead_letter_topic;
use crate::record_reader::{RecordReader, SHOWN_COST};
use crate::v3::schemas::{Decode, Decoder, Encoded, decoded_bytes};
use crate::{Api, Caller, Problem};
use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::future::try_join_all;
use rookery_api::{Data, DeadLetterData, DeadLetterSource, DecodedRecord, RecordHeaderData, rfc3339};
use rookery_client::{ClientError, EARLIEST, IsolationLevel, LATEST};
use rookery_protocol::batch::Record;
use rookery_raft::ids::{LeaderEpoch, TopicPartition};
use rookery_raft::image::TopicImage;
use rookery_share::dead_letter::Origin;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;

/// Fetches for one page, which may find only the dead letters of other groups.
const FETCHES_MAX: usize = 16;

/// The offsets from a group's cursor to the end of one partition of the dead-letter topic.
pub struct PendingRange {
    pub id: TopicPartition,
    pub offsets: Range<i64>,
    /// A leader epoch in which the log reached the start of `offsets`, once a redrive has read it.
    pub epoch: Option<LeaderEpoch>,
}

/// A record of the dead-letter topic.
pub struct Letter {
    /// Without the headers that describe the origin.
    pub record: Record,
    pub origin: Origin,
}

impl Letter {
    /// `None` if the record is not a dead letter of `group`.
    pub fn parse(mut record: Record, group: &str) -> Option<Self> {
        let headers = record.headers.iter().map(|header| (Bytes::from(header.key.to_string()), header.value.clone()));
        let origin = Origin::parse(&headers.collect::<Vec<_>>()).ok().filter(|origin| origin.group == group)?;
        record.headers.truncate(origin.own_headers);
        Some(Self { record, origin })
    }
}

/// One entry for each partition of `topic`, in order.
pub async fn pending(caller: &Caller, group: &str, topic: &TopicImage) -> Result<Vec<PendingRange>, Problem> {
    let node = caller.acting_as_node();
    let kafka = node.kafka();
    let ids: Vec<_> =
        topic.iter().map(|(partition, _)| TopicPartition { topic: topic.name.clone(), partition }).collect();
    let cursors = Cursors::read(caller, group).await?;
    let mut starts = list_offsets(kafka, ids.iter(), EARLIEST, IsolationLevel::ReadUncommitted).await?;
    let mut ends = list_offsets(kafka, ids.iter(), LATEST, IsolationLevel::ReadUncommitted).await?;
    let mut pending = Vec::new();
    for id in ids {
        let (start, end) = starts.remove(&id).zip(ends.remove(&id)).ok_or_else(|| ClientError::omitted(&id))?;
        let cursors = &cursors;
        pending.push(async move {
            let start = cursors.next_offset(&id, start?).await?;
            Ok::<_, Problem>(PendingRange { offsets: start..end?, id, epoch: None })
        });
    }
    try_join_all(pending).await
}

/// Where a page starts.
#[derive(Default)]
struct PageStart {
    partition: i32,
    offset: i64,
}

impl fmt::Display for PageStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.partition, self.offset)
    }
}

impl FromStr for PageStart {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (partition, offset) = text.split_once(':').ok_or(())?;
        Ok(Self { partition: partition.parse().map_err(drop)?, offset: offset.parse().map_err(drop)? })
    }
}

/// List a share group's dead letters that were not redriven
///
/// A page has at most 500 records, and may be empty: continue until `metadata.next` is null. Also
/// needs Read on the dead-letter topic.
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/share-groups/{share_group_id}/dead-letters",
    params(Page, Decode),
    responses((status = 200, body = List<DeadLetterData>))
)]
pub async fn list_dead_letters(
    State(api): State<Api>,
    scope: Scope,
    page: Page,
    Query(Decode { decode }): Query<Decode>,
) -> Result<Response, Problem> {
    let from: PageStart = page.after()?.unwrap_or_default();
    let group = existing_group(&scope).await?;
    let kafka = scope.caller.kafka();
    let topic = dead_letter_topic(&scope.image, group.id());
    topic.map(|name| authorize_read(&scope.caller, name)).transpose()?;
    let mut partitions = match topic.and_then(|name| scope.image.topics.by_name(name)) {
        Some(topic) => pending(&scope.caller, group.id(), topic).await?,
        None => Vec::new(),
    };
    partitions.retain(|pending| pending.id.partition >= from.partition);
    if let Some(first) = partitions.first_mut() {
        first.offsets.start = first.offsets.start.max(from.offset);
    }
    let size = page.size().min(RECORDS_MAX);
    let mut data = Vec::new();
    let mut reader = RecordReader::new(&api, kafka);
    for _ in 0..FETCHES_MAX {
        let Some(PendingRange { id, offsets, .. }) = partitions.iter_mut().find(|pending| !pending.offsets.is_empty())
        else {
            break;
        };
        // Releases the previous page, which had no dead letter of this group.
        reader = RecordReader::new(&api, kafka);
        let read = reader.page(id, offsets.start).await?;
        let mut letters: Vec<_> =
            read.records.into_iter().filter_map(|record| Letter::parse(record, group.id())).take(size).collect();
        offsets.start = letters.get(size - 1).map_or(read.offsets.end, |last| last.record.offset + 1);
        let mut decoded = Vec::new();
        if let Some(decoder) = Decoder::new(&scope.caller, decode) {
            let encoded = letters.iter().map(|letter| Encoded::of(&letter.origin.topic, &letter.record)).collect();
            decoded = decoder.page(encoded, usize::MAX).await?;
            reader.reserve(decoded.iter().map(decoded_bytes).sum::<usize>() * SHOWN_COST)?;
            offsets.start = letters.get(decoded.len()).map_or(offsets.start, |letter| letter.record.offset);
            letters.truncate(decoded.len());
        }
        let mut decoded = decoded.into_iter();
        data.extend(letters.into_iter().map(|letter| shown(id, letter, decoded.next().flatten())));
        if !data.is_empty() {
            break;
        }
    }
    let next = partitions.iter().find(|pending| !pending.offsets.is_empty());
    let next = next.map(|pending| PageStart { partition: pending.id.partition, offset: pending.offsets.start });
    let path = format!("{}/dead-letters", group_path(group.id()));
    let mut list = page.with_token(&scope, ("RookeryDeadLetter", &path), data, next);
    if let (Some(url), Some(true)) = (&mut list.metadata.next, decode) {
        url.push_str("&decode=true");
    }
    let response = off_runtime(move || Json(list).into_response()).await?;
    drop(reader);
    Ok(response)
}

fn shown(
    id: &TopicPartition,
    Letter { record, origin }: Letter,
    decoded: Option<Box<DecodedRecord>>,
) -> DeadLetterData {
    DeadLetterData {
        topic_name: id.topic.to_string(),
        partition_id: id.partition,
        offset: record.offset,
        timestamp: (record.timestamp >= 0).then(|| rfc3339(record.timestamp)),
        source: DeadLetterSource { topic_name: origin.topic, partition_id: origin.partition, offset: origin.offset },
        delivery_count: origin.delivery_count,
        cause: origin.cause,
        is_copy: origin.is_copy,
        headers: record.headers.iter().map(RecordHeaderData::of).collect(),
        key: record.key.as_deref().map(Data::of),
        value: record.value.as_deref().map(Data::of),
        decoded,
    }
}
