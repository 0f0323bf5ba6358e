//! Chooses the batches that `rewrite` puts into *extents*: consecutive batches of one log that lie
//! together in a file, under one index entry. A *run* is a range of one log in one file, and a
//! *chunk* is what one rewrite holds in memory.
//!
//! **Sorting** takes the small batches of the oldest sealed segments, or those in the index. It
//! waits until they fill a chunk or make long runs, until they are [`WAIT_MAX`] old, or for a
//! *flush* (`schedule`). Logs that are kept for at most an hour always wait for that age. Batches
//! that already lie together become an extent in place.
//!
//! With many logs, a chunk holds little of each. **Merging** rewrites up to [`MERGED_MAX`] files
//! whose runs are short and of similar length.
//!
//! Batches of 64 KiB or more become extents only when they are relocated. Those in the index stay
//! there until their log has 64 KiB of them.
//!
//! # Invariants
//!
//! 1. **The work ends.** A sorted batch is not sorted again, and a merge at least halves its runs.
//! 2. **Neither causes a refused write.** Both pause below twice the watermark, and skip files with
//!    another hard link, whose space would not return.
//!
//! With chunks of 64 MiB, small batches are copied once for up to about 300 busy logs, twice for
//! 2,500 and three times for 20,000. A chunk gets two thirds of the directory's write buffers.

use super::rewrite::{CHUNK_BYTES_PER_KEY, Entry, Rewrite};
use super::runs::{self, Run, Usage};
use super::selection::{AGE_MIN, File};
use super::{MIB, Pass};
use crate::error::StorageError;
use crate::journal::{LARGE_BATCH, SegmentId, extent};
use crate::log_class::LogClass;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

pub(super) const WAIT_MAX: Duration = Duration::from_secs(600);
/// Fewer unsorted bytes of a class are left alone. Tests sort their few batches.
pub(super) const SORTED_MIN: u64 = if cfg!(test) { 1 } else { 256 << 10 };
/// Health warns of this many unsorted bytes in files that are [`LATE_AFTER`] old.
const LATE_MIN: u64 = 1024 * SORTED_MIN;
const LATE_AFTER: Duration = Duration::from_secs(3600);
/// Runs of this size are read at a disk's full bandwidth, with their index blocks.
const LONG_RUN: u64 = 192 << 10;
const MERGED_MAX: usize = 64;
/// Bounds the memory of a merge's plan.
const MERGED_RUNS_MAX: u64 = 256 << 10;
/// A merge that does not reach [`LONG_RUN`] makes runs this many times as long, unless there are
/// too many logs for such a plan.
const MERGE_FACTOR: u64 = 8;

/// A class, and whether the batches are in the index.
pub(super) type Group = (LogClass, bool);
/// A class, and the logarithm of the mean length of a file's runs.
type Tier = (LogClass, u32);

/// The merge that is under way. A restart abandons it.
#[derive(Default)]
pub(super) struct Merge {
    pub sources: BTreeSet<SegmentId>,
    /// In the order of logs and offsets.
    remaining: VecDeque<Run>,
    /// Whether the last merge was planned during a flush, which accepts shorter runs.
    declined_in_flush: bool,
    /// Merging and sorting take turns.
    goes_first: bool,
    /// The files that were last found not to be worth a merge.
    declined: BTreeMap<Tier, BTreeSet<SegmentId>>,
}

/// The batches of one class in one file, or in the index.
#[derive(Clone, Copy)]
struct Candidate {
    segment: SegmentId,
    class: LogClass,
    usage: Usage,
    age: Duration,
}

pub(super) enum SortingTurn {
    /// The pass's usages are now outdated.
    Worked,
    /// Nothing was sorted. The value is how soon there may be work.
    Idle(Option<Duration>),
}

impl Pass<'_> {
    fn unsorted_bytes(&self) -> u64 {
        self.usages.iter().flatten().map(|(_, usage)| usage.unsorted_bytes).sum()
    }

    /// Updates the metric and the health warning.
    pub(super) fn report_backlog(&self, files: &[File]) {
        self.reclaimer.unsorted_bytes.set(self.unsorted_bytes() as f64);
        let late = self.candidates(files).into_iter().filter(|one| one.age >= LATE_AFTER);
        let late_bytes: u64 = late.map(|one| one.usage.unsorted_bytes).sum();
        *self.reclaimer.sorting_problem.lock() = if self.engine.has_extents() && !self.can_have_runs() {
            Some("sorting has stopped because the index is damaged".into())
        } else if self.engine.has_extents() && !self.damaged_classes.is_empty() {
            let families = Vec::from_iter(self.damaged_classes.iter().map(|class| class.column_family())).join(", ");
            Some(format!("sorting has stopped for the topics in {families} because their index is damaged"))
        } else {
            (late_bytes >= LATE_MIN)
                .then(|| format!("{} MiB of small batches have waited for over an hour to be sorted", late_bytes / MIB))
        };
    }

    /// Sorts and merges the files: one chunk, or more if the pass's other steps `took` long.
    pub(super) fn take_sorting_turn(&mut self, files: &[File], took: Duration) -> Result<SortingTurn, StorageError> {
        if self.usages.is_none() {
            return Ok(SortingTurn::Idle(None));
        }
        let mut candidates = self.candidates(files);
        let deadline = Instant::now() + AGE_MIN.min(2 * took);
        let mut has_worked = false;
        let mut next = (self.unsorted_bytes() >= SORTED_MIN).then_some(WAIT_MAX);
        while !has_worked || Instant::now() < deadline {
            if self.reclaimer.sort_schedule(|schedule| schedule.yields()) {
                next = Some(AGE_MIN);
                break;
            }
            let had_work = self.sort_chunk(&mut candidates)?;
            has_worked |= had_work;
            self.reclaimer.sort_schedule(|schedule| schedule.end_turn(has_worked));
            if !had_work {
                break;
            }
        }
        Ok(if has_worked { SortingTurn::Worked } else { SortingTurn::Idle(next) })
    }

    /// Removes the chunk's sources from the candidates. Returns whether there was any work.
    fn sort_chunk(&mut self, candidates: &mut Vec<Candidate>) -> Result<bool, StorageError> {
        let budget = self.spare()? / 4;
        let bytes_max = self.chunk_bytes().min(budget);
        if bytes_max < MIB {
            self.history.merge = Merge::default();
            return Ok(false);
        }
        for is_merge in [self.history.merge.goes_first, !self.history.merge.goes_first] {
            let runs = match is_merge {
                true => self.merged_runs(candidates, bytes_max, budget)?,
                false => self.unsorted_runs(candidates, bytes_max)?,
            };
            let Some(class) = runs.first().map(|run| run.range.log.class) else { continue };
            let sources: BTreeSet<SegmentId> = runs.iter().map(|run| run.segment).collect();
            candidates.retain(|one| one.class != class || !sources.contains(&one.segment));
            self.history.merge.goes_first = !is_merge;
            return self.rewrite_runs(runs, bytes_max, is_merge).map(|()| true);
        }
        Ok(false)
    }

    fn rewrite_runs(&mut self, runs: Vec<Run>, bytes_max: u64, is_merge: bool) -> Result<(), StorageError> {
        self.watch()?;
        let sources: BTreeSet<SegmentId> = runs.iter().map(|run| run.segment).collect();
        let ranges = runs.into_iter().map(|run| run.range).collect();
        let mut entries = self.gather(ranges, bytes_max / 2, |batches| {
            sources.contains(&batches[0].location.segment) && (is_merge || extent::bytes_of(batches) < LARGE_BATCH)
        })?;
        if !is_merge {
            self.swap(&take_contiguous(&mut entries.list))?;
        }
        let is_urgent = false;
        let mut rewrite = Rewrite::new(bytes_max, is_urgent);
        self.rewrite(entries, &mut rewrite)?;
        metrics::counter!("rookery_storage_sorted_bytes_total").increment(rewrite.copied_bytes);
        Ok(())
    }

    /// The batches that may be sorted or merged, ascending by segment id.
    fn candidates(&self, files: &[File]) -> Vec<Candidate> {
        let mut ages: BTreeMap<SegmentId, Duration> = files.iter().map(|file| (file.id, file.age)).collect();
        ages.insert(SegmentId::INDEX, Duration::ZERO);
        let usages = self.usages.iter().flatten().filter(|((_, class), _)| !self.damaged_classes.contains(class));
        usages
            .filter_map(|(&(segment, class), &usage)| {
                Some(Candidate { segment, class, usage, age: *ages.get(&segment)? })
            })
            .collect()
    }

    /// The next chunk to sort, from the class with the largest backlog.
    fn unsorted_runs(&mut self, candidates: &[Candidate], bytes_max: u64) -> Result<Vec<Run>, StorageError> {
        let mut groups = BTreeMap::<Group, Vec<Candidate>>::new();
        for one in candidates.iter().filter(|one| one.usage.unsorted_bytes > 0) {
            let is_inline = one.segment == SegmentId::INDEX;
            if is_inline || one.class != LogClass::Hours1 || one.age >= WAIT_MAX {
                groups.entry((one.class, is_inline)).or_default().push(*one);
            }
        }
        let backlog = |group: &[Candidate]| group.iter().map(|one| one.usage.unsorted_bytes).sum::<u64>();
        let is_ready = |(key, group): &(Group, Vec<Candidate>)| {
            let runs = group.iter().map(|one| one.usage.runs).max().unwrap_or(0);
            let is_overdue =
                (self.flushes && !self.history.flushed.contains(key)) || group.iter().any(|one| one.age >= WAIT_MAX);
            backlog(group)
                >= if is_overdue { SORTED_MIN } else { (runs * LONG_RUN).clamp(bytes_max / 4, bytes_max / 4 * 3) }
        };
        let Some((key, group)) = groups.into_iter().filter(is_ready).max_by_key(|(_, group)| backlog(group)) else {
            return Ok(Vec::new());
        };
        // New batches in the index would keep a flush going for ever.
        if backlog(&group) < bytes_max / 4 {
            self.history.flushed.insert(key);
        }

        let mut chosen = Vec::new();
        let mut bytes = 0;
        for one in group {
            // A segment that is split between two chunks is read twice.
            if bytes > 0 && bytes + one.usage.unsorted_bytes > bytes_max {
                break;
            }
            let runs = runs::of_segment(self.engine.index.current()?, one.segment, Some(one.class), |run| {
                let has_capacity = bytes < bytes_max;
                // A batch from the index is in memory twice, beside its entry.
                let copied = run.unsorted_bytes() * if run.segment == SegmentId::INDEX { 4 } else { 1 };
                bytes += if copied > 0 { copied.max(run.keys * CHUNK_BYTES_PER_KEY) } else { 0 };
                has_capacity
            })?;
            chosen.extend(runs.into_iter().filter(|run| run.unsorted_bytes() > 0));
        }
        Ok(chosen)
    }

    /// The next chunk of the running merge, or of a new one of at most `total_max` bytes.
    fn merged_runs(
        &mut self,
        candidates: &[Candidate],
        bytes_max: u64,
        total_max: u64,
    ) -> Result<Vec<Run>, StorageError> {
        let next = self.history.merge.remaining.front();
        if next.is_none_or(|run| self.damaged_classes.contains(&run.range.log.class)) {
            self.history.merge.remaining.clear();
            self.plan_merge(candidates, total_max)?;
        }
        let remaining = &mut self.history.merge.remaining;
        let mut bytes = 0;
        let fits = |run: &&Run| {
            bytes += run.bytes;
            bytes <= bytes_max
        };
        let count = remaining.iter().take_while(fits).count().max(1).min(remaining.len());
        Ok(remaining.drain(..count).collect())
    }

    /// Chooses the files of the next merge, if any is worthwhile, beginning with the shortest runs.
    fn plan_merge(&mut self, candidates: &[Candidate], total_max: u64) -> Result<(), StorageError> {
        let mut tiers = BTreeMap::<Tier, Vec<Candidate>>::new();
        for one in candidates.iter().filter(|one| !one.segment.is_journal() && one.usage.unsorted_bytes == 0) {
            // A file's tier is how many merges its runs are short of `LONG_RUN`. Long ones have
            // none.
            if let Some(tier) = (LONG_RUN * one.usage.runs)
                .checked_div(one.usage.bytes)
                .and_then(|shortfall| shortfall.checked_ilog(MERGE_FACTOR))
            {
                tiers.entry((one.class, tier)).or_default().push(*one);
            }
        }
        let merge = &mut self.history.merge;
        merge.sources.clear();
        if !std::mem::replace(&mut merge.declined_in_flush, self.flushes) && self.flushes {
            // Only the newest files, because old ones have seen earlier flushes.
            merge.declined.values_mut().for_each(|declined| _ = declined.pop_last());
        }
        for (tier, files) in tiers.into_iter().rev() {
            // Old files that never found a partner must not hide the others.
            let starts = (0..files.len()).step_by(MERGED_MAX / 2);
            let all: BTreeSet<SegmentId> = files.iter().map(|one| one.segment).collect();
            for start in starts {
                let mut total = Usage::default();
                let fits = |one: &&Candidate| {
                    total.bytes += one.usage.bytes;
                    total.runs += one.usage.runs;
                    total.bytes <= total_max && total.runs <= MERGED_RUNS_MAX
                };
                let sources: BTreeSet<SegmentId> =
                    files[start..].iter().take(MERGED_MAX).take_while(fits).map(|one| one.segment).collect();
                if sources.len() < 2 || merge.declined.get(&tier).is_some_and(|declined| sources.is_subset(declined)) {
                    continue;
                }
                let mut runs = Vec::new();
                for &segment in &sources {
                    runs.extend(runs::of_segment(self.engine.index.current()?, segment, Some(tier.0), |_| true)?);
                }
                runs.sort_unstable_by_key(|run| (run.range.log, run.range.offsets.start));
                // While more is coming, waiting gives longer runs for the same copy.
                if is_worth_merging(&runs, if self.flushes { LONG_RUN } else { 2 * LONG_RUN }) {
                    merge.sources = sources;
                    merge.remaining = runs.into();
                    return Ok(());
                }
            }
            merge.declined.insert(tier, all);
        }
        Ok(())
    }
}

/// Whether a merge of these runs is worth its I/O. The runs are in the order of logs and offsets.
fn is_worth_merging(runs: &[Run], long_run: u64) -> bool {
    let merged = runs.chunk_by(|one, next| one.range.is_followed_by(&next.range)).count() as u64;
    let become_long = runs.iter().map(|run| run.bytes).sum::<u64>() > merged * long_run;
    merged > 0
        && runs.len() as u64
            >= merged * if become_long || merged * MERGE_FACTOR > MERGED_RUNS_MAX / 2 { 2 } else { MERGE_FACTOR }
}

/// Removes and returns the entries that form long runs with almost nothing between them.
fn take_contiguous(entries: &mut Vec<Entry>) -> Vec<Entry> {
    let is_adjacent = |one: &Entry, next: &Entry| {
        let gap = next.batches[0].location.range().start.checked_sub(one.last().location.range().end);
        next.follows(one) && next.segment() == one.segment() && gap.is_some_and(|gap| gap < LARGE_BATCH)
    };
    let mut stay = Vec::with_capacity(entries.len());
    for run in entries.chunk_by(is_adjacent) {
        let bytes: u64 = run.iter().map(Entry::bytes).sum();
        let span = run[run.len() - 1].last().location.range().end - run[0].batches[0].location.range().start;
        let stays = run[0].segment() != SegmentId::INDEX && bytes >= LONG_RUN && bytes >= span / 8 * 7;
        stay.extend(std::iter::repeat_n(stays, run.len()));
    }
    let mut stay = stay.into_iter();
    entries.extract_if(.., |_| stay.next() == Some(true)).collect()
}
