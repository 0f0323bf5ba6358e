//! Tests the decisions of a mirror's fetch [`Cursor`], against scripted responses.
//!
//! A cursor first *validates* that the local log is a prefix of the source's log, then copies. The
//! *first copy* lasts until the partition has caught up once since it was created or resynced.

use super::batches::{appendable_prefix, have_same_origin};
use super::cursor::*;
use rookery_protocol::batch::{RecordBatch, RecordBatchBuilder};
use rookery_raft::ids::LeaderEpoch;
use rookery_raft::mirror::{SourceEpoch, StopCause};
use rookery_storage::gap_batch;
use std::time::Duration;

const NOW: Duration = Duration::ZERO;
const EPOCHS: [SourceEpoch; 2] =
    [SourceEpoch { epoch: 5, start_offset: 0 }, SourceEpoch { epoch: 8, start_offset: 30 }];
const SOURCE: SourceLog = SourceLog { leader_epoch: 8, start: 0, end: 50, epoch_end: Some(30) };

/// A batch of two records.
fn batch(offset: i64, epoch: i32, value: &[u8]) -> RecordBatch {
    let mut builder = RecordBatchBuilder::new().place(offset, epoch).producer(1, 0, 0).transactional(true);
    builder.push(1, None, Some(value), &[]).push(2, None, Some(value), &[]);
    builder.build().unwrap()
}

fn response(batches: &[RecordBatch], high_watermark: i64) -> PartitionResponse {
    let records = batches.iter().flat_map(|batch| batch.bytes().to_vec()).collect();
    PartitionResponse { records, high_watermark, is_alone: true }
}

fn rules() -> Rules<'static> {
    Rules { epochs: &EPOCHS, ..Default::default() }
}

fn first_copy() -> Rules<'static> {
    Rules { is_first_copy: true, ..rules() }
}

fn local() -> LocalLog {
    LocalLog { end: 10, last_batch: Some(*batch(8, 0, b"a").header()) }
}

/// Returns a cursor that has passed validation and fetches from offset 10 next.
fn copying() -> Cursor {
    let mut cursor = Cursor::default();
    cursor.validate(local(), SOURCE, rules(), NOW).unwrap();
    assert_eq!(cursor.fetched(&response(&[batch(8, 5, b"a")], 50), rules(), NOW), Ok(Step::Nothing));
    assert_eq!(cursor.phase(), Phase::Copying(10));
    cursor
}

/// The third result within `time`. The first two must not stop the topic.
fn repeat<T>(time: Duration, mut attempt: impl FnMut(Duration) -> Result<T, CopyError>) -> Result<T, CopyError> {
    for now in [NOW, time / 2] {
        assert!(!matches!(attempt(now), Err(CopyError::Stop(..))));
    }
    attempt(time)
}

fn validate(source: SourceLog, rules: Rules<'_>, time: Duration) -> Result<Phase, CopyError> {
    let mut cursor = Cursor::default();
    repeat(time, |now| cursor.validate(local(), source, rules, now).map(|()| cursor.phase()))
}

#[test]
fn a_truncated_source_diverges_even_if_it_has_grown_or_its_start_has_moved() {
    let regrown = SourceLog { epoch_end: Some(8), ..SOURCE };
    for source in [regrown, SourceLog { start: 20, ..regrown }, SourceLog { end: 8, epoch_end: None, ..SOURCE }] {
        let result = validate(source, Rules { is_purged: true, ..rules() }, CONFIRM_AFTER);
        assert!(matches!(result, Err(CopyError::Stop(StopCause::Diverged, _))), "{source:?}");
    }
}

#[test]
fn a_restored_source_with_the_same_epochs_diverges_by_its_last_batch() {
    let mut cursor = Cursor::default();
    let result = repeat(CONFIRM_AFTER, |now| {
        cursor.validate(local(), SOURCE, rules(), now)?;
        cursor.fetched(&response(&[batch(8, 5, b"b")], 50), rules(), now)
    });
    assert!(matches!(result, Err(CopyError::Stop(StopCause::Diverged, _))));
    assert_eq!(cursor.source_end(), None);
}

#[test]
fn a_stale_or_new_leader_is_retried() {
    let stale = SourceLog { leader_epoch: 4, end: 6, epoch_end: None, ..SOURCE };
    assert!(matches!(validate(stale, rules(), CONFIRM_OLD_EPOCH_AFTER / 2), Err(CopyError::Source(_))));
    assert!(matches!(validate(stale, rules(), CONFIRM_OLD_EPOCH_AFTER), Err(CopyError::Stop(..))));
    let mut cursor = copying();
    let result = repeat(CONFIRM_OLD_EPOCH_AFTER, |now| cursor.fetched(&response(&[], 6), rules(), now));
    assert!(matches!(result, Err(CopyError::Source(_))));
}

#[test]
fn either_cleaner_may_rewrite_the_last_batch() {
    let original = batch(8, 5, b"a");
    for cleaned in [original.without_records(), original.clone().without_transaction()] {
        assert!(have_same_origin(original.header(), cleaned.header()));
        assert!(have_same_origin(cleaned.header(), original.header()));
        assert!(!have_same_origin(cleaned.header(), batch(9, 5, b"a").header()));
    }
}

#[test]
fn lost_records_stop_the_topic_unless_the_loss_is_expected() {
    let source = SourceLog { start: 20, ..SOURCE };
    let message = "the source deleted offsets 10 to 19 before they were copied".to_owned();
    assert_eq!(validate(source, rules(), CONFIRM_AFTER), Err(CopyError::Stop(StopCause::RecordsLost, message)));
    for rules in [Rules { resume_offset: 20, ..rules() }, Rules { is_purged: true, ..rules() }] {
        assert_eq!(validate(source, rules, CONFIRM_AFTER), Ok(Phase::Copying(20)));
    }
}

#[test]
fn a_first_copy_begins_at_the_batch_that_contains_the_log_start() {
    let mut cursor = Cursor::default();
    cursor.validate(LocalLog::default(), SourceLog { start: 21, ..SOURCE }, first_copy(), NOW).unwrap();
    assert_eq!(cursor.fetched(&response(&[], 21), rules(), NOW), Ok(Step::Skip(21)));
    let fetched = response(&[batch(20, 5, b"a")], 50);
    assert_eq!(cursor.fetched(&fetched, rules(), NOW), Ok(Step::Skip(20)));
    cursor.advanced(20);
    assert_eq!(cursor.phase(), Phase::Copying(21));
    assert!(matches!(cursor.fetched(&fetched, rules(), NOW), Ok(Step::Append(_))));
}

#[test]
fn a_log_that_caught_up_while_empty_reports_lost_records() {
    let mut cursor = Cursor::default();
    let source = SourceLog { start: 20, ..SOURCE };
    let result = repeat(CONFIRM_AFTER, |now| cursor.validate(LocalLog::default(), source, rules(), now));
    assert!(matches!(result, Err(CopyError::Stop(StopCause::RecordsLost, _))));
}

#[test]
fn a_first_copy_follows_a_log_start_that_overtakes_it() {
    let source = SourceLog { start: 20, ..SOURCE };
    assert_eq!(validate(source, first_copy(), CONFIRM_AFTER), Ok(Phase::Copying(20)));
    let result = validate(source, Rules { local_retention: true, ..first_copy() }, CONFIRM_AFTER);
    assert!(matches!(result, Err(CopyError::Stop(StopCause::RecordsLost, _))));
}

#[test]
fn an_invalid_batch_stops_the_topic_although_each_retry_validates_again() {
    let mut cursor = Cursor::default();
    let result = repeat(NOW, |now| {
        cursor.validate(local(), SOURCE, rules(), now)?;
        cursor.fetched(&response(&[batch(8, 5, b"a")], 50), rules(), now)?;
        cursor.fetched(&response(&[batch(99, 5, b"a")], 50), rules(), now)
    });
    assert!(matches!(result, Err(CopyError::Stop(StopCause::InvalidBatch, _))));
}

#[test]
fn only_rising_epochs_wait_for_a_report_of_at_most_eight() {
    assert_eq!(local().source_epoch(&EPOCHS), Some(5));
    let epochs = [5, 2, -1].into_iter().chain(6..20);
    let batches: Vec<_> = epochs.zip(5..).map(|(epoch, index)| batch(index * 2, epoch, b"a")).collect();
    let prefix = appendable_prefix(&response(&batches, 50).records, 50, &EPOCHS);
    assert_eq!((prefix.bytes, prefix.new_epochs.len()), (3 * batches[0].size(), 8));
    assert_eq!(prefix.new_epochs[0], SourceEpoch { epoch: 6, start_offset: 16 });
}

#[test]
fn a_partial_batch_is_invalid_only_where_a_whole_one_is_due() {
    let size = batch(10, 5, b"a").size();
    let mut fetched = response(&[batch(10, 5, b"a"), batch(12, 5, b"a")], 50);
    for length in size..2 * size {
        assert_eq!(appendable_prefix(&fetched.records[..length], 50, &EPOCHS).bytes, size);
    }
    fetched.records.truncate(size - 1);
    let mut cursor = copying();
    let result = repeat(NOW, |now| cursor.fetched(&fetched, rules(), now));
    assert!(matches!(result, Err(CopyError::Stop(StopCause::InvalidBatch, _))));
    assert_eq!(cursor.fetched(&PartitionResponse { is_alone: false, ..fetched }, rules(), NOW), Ok(Step::Nothing));
}

#[test]
fn only_a_confirmed_gap_in_a_compacted_topic_is_filled() {
    let result = |is_alone, is_compacted, time| {
        let mut cursor = copying();
        let fetched = PartitionResponse { is_alone, ..response(&[], 50) };
        repeat(time, |now| cursor.fetched(&fetched, Rules { is_compacted, ..rules() }, now))
    };
    assert_eq!(result(true, true, CONFIRM_AFTER), Ok(Step::Fill(50)));
    assert_eq!(result(true, true, NOW), Ok(Step::Nothing));
    assert_eq!(result(false, true, CONFIRM_AFTER), Ok(Step::Nothing));
    assert!(matches!(result(true, false, CONFIRM_AFTER), Err(CopyError::Source(_))));
    let filler = gap_batch(10..50, LeaderEpoch(0)).unwrap();
    assert_eq!(LocalLog { end: 50, last_batch: Some(*filler.header()) }.source_epoch(&EPOCHS), None);
}

#[test]
fn only_a_missing_offset_may_have_been_a_tombstone() {
    let passes_gap = |batches: &[RecordBatch]| {
        let fetched = response(batches, 50);
        copying().fetched(&fetched, rules(), NOW).unwrap().passes_gap(&fetched, 10)
    };
    let at = |offset| batch(offset, 5, b"a");
    assert!(!passes_gap(&[]));
    assert!(!passes_gap(&[at(10), at(12)]));
    assert!(passes_gap(&[at(11)]));
    assert!(passes_gap(&[at(10), at(13)]));
    assert!(passes_gap(&[at(10), gap_batch(12..14, LeaderEpoch(5)).unwrap()]));
    assert!(Step::Fill(50).passes_gap(&response(&[], 50), 10));
}
