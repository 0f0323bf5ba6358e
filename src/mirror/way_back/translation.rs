//! Translates local group offsets to the source's at the end of a *return*, which produces local
//! records back to a mirror's source at other offsets.
//!
//! Searches run as tasks, so that other topics keep returning. Each round reads the groups again,
//! and a partition's search starts over if they have changed.
//!
//! A search reads part of a group's lag from both clusters: about a quarter at most, if the lag is
//! large, because `checkpoint` spaces its *anchors* (offsets of known translation) by that
//! fraction.

use super::checkpoint::{Checkpoint, Lookup, Span, Translation};
use super::offsets::LocalGroups;
use super::search::{FINGERPRINT_BYTES, Search};
use crate::comparison::Side;
use crate::reader::Readers;
use rookery_raft::ids::TopicPartition;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_util::task::AbortOnDropHandle;

/// By partition and local offset.
pub(super) type Translations = BTreeMap<TopicPartition, BTreeMap<i64, Translation>>;
type SearchResult = Result<BTreeMap<i64, Translation>, String>;

#[derive(Default)]
pub(super) struct Translator {
    searches: BTreeMap<TopicPartition, PartitionSearch>,
}

#[derive(Default)]
struct PartitionSearch {
    spans: Vec<Span>,
    task: Option<AbortOnDropHandle<SearchResult>>,
    found: BTreeMap<i64, Translation>,
}

impl Translator {
    /// Starts the searches, and returns all translations; `None` while a search runs. The next call
    /// repeats a search that has failed.
    pub async fn poll(
        &mut self,
        readers: &Arc<Readers>,
        producer_id: i64,
        checkpoints: &BTreeMap<TopicPartition, Checkpoint>,
        groups: &LocalGroups,
    ) -> Result<Option<Translations>, String> {
        let mut translations = Translations::new();
        let mut failure = None;
        for (partition, checkpoint) in checkpoints {
            let known = translations.entry(partition.clone()).or_default();
            let mut spans = Vec::new();
            for local in groups.offsets(partition) {
                match checkpoint.look_up(local) {
                    Lookup::Known(offset) => known.extend([(local, Translation { offset, is_exact: true })]),
                    Lookup::Between(span) => spans.push(span),
                }
            }
            let state = self.searches.entry(partition.clone()).or_default();
            if state.spans != spans {
                let start = || tokio::spawn(search(readers.clone(), partition.clone(), producer_id, spans.clone()));
                let task = (!spans.is_empty()).then(start).map(AbortOnDropHandle::new);
                *state = PartitionSearch { spans, task, found: BTreeMap::new() };
            }
            if let Some(task) = state.task.take_if(|task| task.is_finished()) {
                match task.await.unwrap_or_else(|error| Err(error.to_string())) {
                    Ok(found) => state.found = found,
                    Err(error) => {
                        state.spans.clear();
                        failure = Some(format!("cannot translate the group offsets of {partition}: {error}"));
                    }
                }
            }
            known.extend(&state.found);
        }
        let is_complete = self.searches.values().all(|state| state.task.is_none());
        failure.map_or(Ok(is_complete.then_some(translations)), Err)
    }
}

async fn search(readers: Arc<Readers>, partition: TopicPartition, producer_id: i64, spans: Vec<Span>) -> SearchResult {
    let is_large = false;
    let reservation = readers.reserve(is_large).await;
    let search = Search {
        local: &readers.log(Side::Local, &partition),
        source: &readers.log(Side::Source, &partition),
        decompressors: &readers.run.ctx.decompressors,
        producer_id,
        fingerprints_max: reservation.spare_bytes() / FINGERPRINT_BYTES,
    };
    search.translate(&spans).await
}
