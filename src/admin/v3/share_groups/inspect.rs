//! The records that a share group has not finished (acknowledged or archived): counted by
//! partition, and listed. Nothing is locked.

use super::{List, Page, RECORDS_MAX, Scope, existing_group, group_path};
use crate::extract::Query;
use crate::pages::PartitionKey;
use crate::queues::{self, Report, describe_stall, holder_name, unread};
use crate::record_reader::{RecordReader, SHOWN_COST};
use crate::v3::schemas::{Decode, Decoder, Encoded};
use crate::{Api, Problem};
use axum::Json;
use axum::extract::State;
use rookery_api::{
    Data, SharePartitionData, UnfinishedCounts, UnfinishedRecord, UnfinishedState, rfc3339, variant_name,
};
use rookery_client::share_groups::WITHOUT_LAG;
use rookery_protocol::batch::Record;
use rookery_raft::ids::TopicPartition;
use rookery_share::manager::{PartitionReport, RecordQuery};
use rookery_share::partition::{Counts, RecordState, RecordSummary};
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;

/// Bytes of a key or value in a list.
const PREVIEW_BYTES: usize = 1024;

/// The leader's name for each state. It does not track unread records.
const STATES: [(UnfinishedState, RecordState); 6] = [
    (UnfinishedState::Available, RecordState::Available),
    (UnfinishedState::Locked, RecordState::Acquired),
    (UnfinishedState::Delayed, RecordState::Delayed),
    (UnfinishedState::BackingOff, RecordState::BackingOff),
    (UnfinishedState::Blocked, RecordState::Blocked),
    (UnfinishedState::DeadLettering, RecordState::Archiving),
];

/// Selects unfinished records.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct StateFilter {
    /// Only records in this state.
    state: Option<UnfinishedState>,
}

/// List a share group's partitions, with their unfinished records counted by state
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/share-groups/{share_group_id}/partitions",
    params(Page),
    responses((status = 200, body = List<SharePartitionData>))
)]
pub async fn list_share_partitions(scope: Scope, page: Page) -> Result<Json<List<SharePartitionData>>, Problem> {
    let group = existing_group(&scope).await?;
    let ids = scope.caller.kafka().share_offsets(group.id(), WITHOUT_LAG).await?.into_keys();
    let path = format!("{}/partitions", group_path(group.id()));
    let key = |id: &TopicPartition| PartitionKey::new(&id.topic, id.partition);
    let List { kind, metadata, data } = page.list(&scope, ("RookerySharePartition", &path), ids, key, |id| id)?;
    let reports = queues::reports(&scope.caller, group.id(), data).await;
    let data = reports.into_iter().map(|(id, report)| shown_partition(&scope, group.id(), &id, report)).collect();
    Ok(Json(List { kind, metadata, data }))
}

fn records_path(group: &str, id: &TopicPartition) -> String {
    format!("{}/topics/{}/partitions/{}/records", group_path(group), id.topic, id.partition)
}

fn shown_partition(scope: &Scope, group: &str, id: &TopicPartition, result: Report) -> SharePartitionData {
    let report = result.as_ref().ok().and_then(Option::as_ref);
    SharePartitionData {
        topic_name: id.topic.to_string(),
        partition_id: id.partition,
        start_offset: report.map(|report| report.inspection.start_offset),
        log_end_offset: report.map(|report| report.log_end),
        counts: report.map(counts),
        stall: report.and_then(|report| report.inspection.stall).map(|stall| describe_stall(stall).to_owned()),
        dead_letter_error: report.and_then(|report| report.dead_letter_error.clone()),
        read_error: report.and_then(|report| report.read_error.clone()),
        error: result.err().map(Into::into),
        records: scope.link(records_path(group, id)),
    }
}

fn counts(report: &PartitionReport) -> UnfinishedCounts {
    let Counts { available, acquired: locked, delayed, backing_off, blocked, archiving } = report.inspection.counts;
    UnfinishedCounts {
        unread: unread(report),
        available,
        locked,
        delayed,
        backing_off,
        blocked,
        dead_lettering: archiving,
    }
}

/// List a share group's unfinished records in one partition, by offset
///
/// A page has at most 500 records, and may be empty: continue until `metadata.next` is null.
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/share-groups/{share_group_id}/topics/{topic_name}/partitions/{partition_id}/records",
    params(Page, StateFilter, Decode),
    responses((status = 200, body = List<UnfinishedRecord>))
)]
pub async fn list_unfinished_records(
    State(api): State<Api>,
    scope: Scope,
    page: Page,
    Query(StateFilter { state }): Query<StateFilter>,
    Query(Decode { decode }): Query<Decode>,
) -> Result<Json<List<UnfinishedRecord>>, Problem> {
    let from = page.after::<i64>()?.unwrap_or(0).max(0);
    let (topic, partition, _) = scope.partition()?;
    let id = TopicPartition { topic: topic.name.clone(), partition };
    let group = existing_group(&scope).await?;
    let size = page.size().min(RECORDS_MAX);
    let query = RecordQuery {
        from,
        limit: if state == Some(UnfinishedState::Unread) { 0 } else { size },
        state: STATES.iter().find(|(shown, _)| Some(*shown) == state).map(|(_, tracked)| *tracked),
    };
    // Unread records are listed without a filter, or with the filter `unread`.
    let with_unread = query.state.is_none();
    let report = queues::report(&scope.caller, group.id(), &id, query).await?;
    let report = report.ok_or_else(|| Problem::not_found(format!("group `{}` has not started in {id}", group.id())))?;

    let mut reader = RecordReader::new(&api, scope.caller.kafka());
    let decoder = Decoder::new(&scope.caller, decode);
    let previews = if decoder.is_some() { 2 * size } else { size };
    reader.reserve(previews * PREVIEW_BYTES * SHOWN_COST)?;
    let mut data = Vec::new();
    for summary in &report.records {
        let record = reader.record(&id, summary.offset).await?;
        let shown = shown_record(&scope, &id, summary.offset, Some(summary), record);
        data.push(with_decoded(shown, decoder.as_ref(), record).await?);
    }
    let mut next = if with_unread { from.max(report.inspection.end_offset) } else { report.log_end };
    // The leader does not track unread records, so they come from the log.
    if data.len() < size && next < report.log_end {
        let unread = reader.page(&id, next).await?;
        let unread_count =
            unread.records.partition_point(|record| record.offset < report.log_end).min(size - data.len());
        for record in &unread.records[..unread_count] {
            let shown = shown_record(&scope, &id, record.offset, None, Some(record));
            data.push(with_decoded(shown, decoder.as_ref(), Some(record)).await?);
        }
        next = unread.offsets.end;
    }
    let next = data.get(size - 1).map_or(next, |last| last.offset + 1);
    let token = (next < report.log_end).then_some(next);
    let mut list = page.with_token(&scope, ("RookeryUnfinishedRecord", &records_path(group.id(), &id)), data, token);
    if let (Some(url), Some(state)) = (&mut list.metadata.next, serde_json::json!(state).as_str()) {
        url.extend(["&state=", state]);
    }
    if let (Some(url), Some(true)) = (&mut list.metadata.next, decode) {
        url.push_str("&decode=true");
    }
    Ok(Json(list))
}

/// Adds the decoded keys and values, one record at a time, because each keeps its whole batch in
/// memory.
async fn with_decoded(
    mut shown: UnfinishedRecord,
    decoder: Option<&Arc<Decoder>>,
    record: Option<&Record>,
) -> Result<UnfinishedRecord, Problem> {
    if let Some((decoder, record)) = decoder.zip(record) {
        let encoded: Arc<[Encoded]> = Arc::new([Encoded::of(&shown.topic_name, record)]);
        shown.decoded = decoder.page(encoded, PREVIEW_BYTES).await?.pop().flatten();
    }
    Ok(shown)
}

/// A record as the list shows it. An unread one has no `summary`, and a deleted one no `record`.
fn shown_record(
    scope: &Scope,
    id: &TopicPartition,
    offset: i64,
    summary: Option<&RecordSummary>,
    record: Option<&Record>,
) -> UnfinishedRecord {
    let state = summary.and_then(|summary| STATES.iter().find(|(_, tracked)| *tracked == summary.state));
    UnfinishedRecord {
        topic_name: id.topic.to_string(),
        partition_id: id.partition,
        offset,
        state: variant_name(state.map_or(UnfinishedState::Unread, |(shown, _)| *shown)),
        delivery_count: summary.map_or(0, |summary| summary.delivery_count),
        consumer: summary.and_then(|summary| summary.holder.as_ref()).map(|holder| holder_name(holder).to_owned()),
        locked_for_ms: summary.and_then(|summary| summary.held_ms),
        remaining_ms: summary.and_then(|summary| summary.remaining_ms),
        blocked_by: summary.and_then(|summary| summary.blocked_by),
        timestamp: record.filter(|record| record.timestamp >= 0).map(|record| rfc3339(record.timestamp)),
        key: record.and_then(|record| record.key.as_deref()).map(preview),
        value: record.and_then(|record| record.value.as_deref()).map(preview),
        decoded: None,
        record: scope
            .link(format_args!("topics/{}/partitions/{}/records?offset={offset}&limit=1", id.topic, id.partition)),
    }
}

fn preview(bytes: &[u8]) -> Data {
    let Some(start) = bytes.get(..PREVIEW_BYTES) else { return Data::of(bytes) };
    match std::str::from_utf8(start) {
        // The cut went through a character.
        Err(error) if error.error_len().is_none() => Data::of(&start[..error.valid_up_to()]),
        _ => Data::of(start),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortened_text_stays_text() {
        assert_eq!(preview("€".repeat(500).as_bytes()), Data::of("€".repeat(341).as_bytes()));
        assert_eq!(preview(&[0xff; 2000]), Data::of(&[0xff; PREVIEW_BYTES]));
    }
}
