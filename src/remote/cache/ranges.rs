//! The offset ranges of each log that are loading, cached or failed. They never overlap.
//!
//! A reader's *window* is the ranges that are prefetched for it. A *claim* makes its holder the one
//! task that downloads a range.
//!
//! | a range | becomes | when |
//! |---|---|---|
//! | absent | locating: it covers one offset | a reader needs it, or will soon (prefetch) |
//! | locating | loading: it has its real end | the index is read |
//! | loading | ready | the batches are verified |
//! | locating, loading | failed: it covers one offset | a request or a check fails |
//! | failed | locating | a reader needs it after the backoff |
//! | ready, failed | absent | it is idle, or evicted |
//!
//! **Sizes.** A reader's first range is small, and the next ones grow. The logs share the memory
//! equally, so with many logs prefetching stops and ranges shrink. Below a minimum size, downloads
//! wait for memory instead.
//!
//! **Eviction** spares what a reader is about to use: see [`Pressure`].

use super::chunk::Chunk;
use super::{BACKOFF_MIN, IDLE};
use crate::RemoteError;
use crate::reader::Download;
use rookery_base::backoff::Backoff;
use rookery_base::memory::MemoryReservation;
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use rookery_raft::tiering::ObjectId;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) const RANGE_MIN: usize = 128 << 10;
const RANGE_FIRST: usize = 256 << 10;
const RANGE_MAX: usize = 8 << 20;
const GROWTH: usize = 4;
/// The prefetch window, as a multiple of the size of the range that is being read.
const WINDOW_RANGES: usize = 8;
/// Limits the window over tiny segments.
const AHEAD_MAX: usize = 32;
/// Limits the downloads that run or wait for memory.
const DOWNLOADS_MAX: usize = 2048;
const BACKOFF: Backoff = Backoff::new(BACKOFF_MIN, Duration::from_secs(4));
/// A fetch that waits for more bytes may repeat a read within this time.
const REREAD: Duration = Duration::from_millis(500);
/// After this long without use, a range's reader is presumed to be gone.
const ABANDONED: Duration = Duration::from_secs(5);

/// A partition, and the last epoch of its pointer (the metadata's reference to its uploaded log).
/// Pointers that agree in both describe the log of one leader, so cached ranges stay valid across
/// uploads, merges and trims. A reader that needs one version of a compacted log adds the
/// manifest's id.
pub(crate) type LogKey = (TopicIdPartition, LeaderEpoch, Option<ObjectId>);

/// What may be evicted. Each level includes the previous ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pressure {
    /// Ranges that were read to their end, and abandoned prefetches.
    Normal,
    /// All abandoned ranges, because readers have freed no memory for a while.
    Stalled,
    /// Any range, because even that was not enough.
    Starved,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Prefetched,
    Requested,
    ReadToEnd,
    /// The reader has since requested a later offset.
    Passed,
}

enum Content {
    Locating(Download),
    Loading(Download),
    Ready(Arc<Chunk>, MemoryReservation),
    Failed { error: RemoteError, retry_at: Instant },
}

struct Slot {
    end: i64,
    content: Content,
    /// The size that was requested, and the real one.
    range_bytes: usize,
    bytes: usize,
    progress: Progress,
    used: Instant,
    failures: u32,
    /// `None` while it is only prefetched.
    needed_since: Option<Instant>,
}

#[derive(Default)]
struct CachedLog {
    /// By first offset.
    slots: BTreeMap<i64, Slot>,
    /// The end and requested size of the range last read to its end, which may be evicted.
    resume: Option<(i64, usize)>,
}

impl CachedLog {
    fn slot_at(&mut self, offset: i64) -> Option<&mut Slot> {
        self.slots.range_mut(..=offset).next_back().map(|(_, slot)| slot).filter(|slot| offset < slot.end)
    }
}

/// A range that the holder must download, and then pass to [`Ranges::finish`].
pub(crate) struct Claim {
    pub key: LogKey,
    pub start: i64,
    pub range_bytes: usize,
    pub is_prefetch: bool,
    needed_since: Option<Instant>,
    done: watch::Sender<()>,
}

impl Claim {
    /// Completes when the claim is dropped.
    pub fn download(&self) -> Download {
        Download { done: Some(self.done.subscribe()), needed_since: self.needed_since }
    }
}

pub(crate) enum Miss {
    Claimed(Claim),
    Pending(Download),
    Failed(RemoteError),
}

pub(crate) struct Ranges {
    logs: BTreeMap<LogKey, CachedLog>,
    /// The bytes that the windows of all logs share.
    budget: usize,
    /// Logs whose ranges were all abandoned at the last expiry. They get no share.
    abandoned_logs: usize,
    downloads: usize,
}

impl Ranges {
    pub fn new(budget: usize) -> Self {
        Self { logs: BTreeMap::new(), budget, abandoned_logs: 0, downloads: 0 }
    }

    /// The bytes for one log's window.
    fn share(&self) -> usize {
        self.budget / (self.logs.len() - self.abandoned_logs).max(1)
    }

    /// The largest range at present. A single log can have several in flight.
    pub fn range_limit(&self) -> usize {
        self.share().min(self.budget / 4).clamp(RANGE_MIN, RANGE_MAX)
    }

    /// The chunk that covers `offset`, if it is ready.
    pub fn ready(&mut self, key: LogKey, offset: i64) -> Option<Arc<Chunk>> {
        let slot = self.logs.get_mut(&key)?.slot_at(offset)?;
        slot.used = Instant::now();
        slot.progress = Progress::Requested;
        if let Content::Ready(chunk, _) = &slot.content { Some(chunk.clone()) } else { None }
    }

    /// Like [`ready`](Self::ready), for a reader that cannot continue without the chunk.
    pub fn demand(&mut self, key: LogKey, offset: i64) -> Result<Arc<Chunk>, Miss> {
        if let Some(chunk) = self.ready(key, offset) {
            return Ok(chunk);
        }
        let mut range_bytes = RANGE_FIRST;
        if let Some(log) = self.logs.get_mut(&key) {
            match log.slot_at(offset).map(|slot| (*slot.needed_since.get_or_insert(slot.used), &slot.content)) {
                Some((since, Content::Locating(download) | Content::Loading(download))) => {
                    return Err(Miss::Pending(Download { needed_since: Some(since), ..download.clone() }));
                }
                Some((_, Content::Failed { error, retry_at })) if Instant::now() < *retry_at => {
                    return Err(Miss::Failed(error.clone()));
                }
                _ => {}
            }
            if let Some((_, previous_bytes)) = log.resume.take_if(|(end, _)| *end == offset) {
                range_bytes = previous_bytes * GROWTH;
            }
        }
        let claim = self.claim(key, offset, range_bytes, Progress::Requested);
        Err(claim.map_or(Miss::Pending(Download::default()), Miss::Claimed))
    }

    /// Claims the first absent range in the window of a reader that just read `requested.start`.
    pub fn prefetch(&mut self, key: LogKey, requested: &Range<i64>) -> Option<Claim> {
        let range_limit = self.range_limit();
        let share = self.share();
        let log = self.logs.get_mut(&key)?;
        let current = log.slot_at(requested.start)?;
        // A reader of a few records causes no second request.
        if current.range_bytes <= RANGE_FIRST && current.progress == Progress::Requested {
            return None;
        }
        let range_bytes = (current.range_bytes * GROWTH).min(range_limit);
        let mut window = (current.range_bytes * WINDOW_RANGES).min(share).checked_sub(current.bytes)?;
        let mut next = current.end;
        let now = Instant::now();
        for _ in 0..AHEAD_MAX {
            let Some(slot) = log.slots.get_mut(&next) else {
                (next < requested.end && range_bytes <= window).then_some(())?;
                return self.claim(key, next, range_bytes, Progress::Prefetched);
            };
            matches!(slot.content, Content::Loading(_) | Content::Ready(..)).then_some(())?;
            window = window.checked_sub(slot.bytes)?;
            slot.used = now;
            next = slot.end;
        }
        None
    }

    fn claim(&mut self, key: LogKey, start: i64, range_bytes: usize, progress: Progress) -> Option<Claim> {
        (self.downloads < DOWNLOADS_MAX).then_some(())?;
        self.downloads += 1;
        let range_bytes = range_bytes.min(self.range_limit());
        let is_prefetch = progress == Progress::Prefetched;
        let slots = &mut self.logs.entry(key).or_default().slots;
        let failures = slots.get(&start).map_or(0, |failed| failed.failures.saturating_add(1));
        let used = Instant::now();
        let needed_since = slots.get(&start).map_or((!is_prefetch).then_some(used), |failed| failed.needed_since);
        let claim = Claim { key, start, range_bytes, is_prefetch, needed_since, done: watch::Sender::new(()) };
        let content = Content::Locating(claim.download());
        let slot = Slot { end: start + 1, content, range_bytes, bytes: 0, progress, used, failures, needed_since };
        slots.insert(start, slot);
        Some(claim)
    }

    /// Extends a claimed range to `end`, or to the next range if that is nearer. Returns its end.
    pub fn extend(&mut self, claim: &Claim, end: i64, bytes: usize) -> i64 {
        let slots = &mut self.logs.entry(claim.key).or_default().slots;
        let end = slots.range(claim.start + 1..).next().map_or(end, |(next, _)| end.min(*next));
        if let Some(slot) = slots.get_mut(&claim.start) {
            slot.end = end;
            slot.bytes = bytes;
            slot.content = Content::Loading(claim.download());
        }
        end
    }

    /// Stores the outcome of a claim. `Ok(None)` withdraws it.
    pub fn finish(&mut self, claim: &Claim, outcome: Result<Option<(Chunk, MemoryReservation)>, RemoteError>) {
        self.downloads -= 1;
        let slots = &mut self.logs.entry(claim.key).or_default().slots;
        let Some(slot) = slots.remove(&claim.start) else { return };
        let used = Instant::now();
        let (end, content) = match outcome {
            Ok(Some((chunk, memory))) => (chunk.offsets.end, Content::Ready(Arc::new(chunk), memory)),
            Ok(None) => return,
            Err(error) => {
                (claim.start + 1, Content::Failed { error, retry_at: used + BACKOFF.delay_after(slot.failures) })
            }
        };
        slots.insert(claim.start, Slot { end, content, used, ..slot });
    }

    /// Records that a reader requested `served.start`, and got all batches below `served.end`.
    pub fn advance(&mut self, key: LogKey, served: Range<i64>) {
        let Some(CachedLog { slots, resume }) = self.logs.get_mut(&key) else { return };
        let mut behind = slots.range_mut(..served.end).rev().filter(|(_, slot)| slot.end <= served.end).peekable();
        if let Some((_, last)) = behind.peek().filter(|(_, last)| last.end > served.start) {
            *resume = Some((last.end, last.range_bytes));
        }
        for (_, slot) in behind {
            slot.progress = match slot.progress {
                _ if slot.end > served.start => Progress::ReadToEnd,
                Progress::ReadToEnd => Progress::Passed,
                _ => break,
            };
        }
    }

    /// Allows the eviction of the range that covers `offset`, until it is read again.
    pub fn release(&mut self, key: LogKey, offset: i64) {
        if let Some(slot) = self.logs.get_mut(&key).and_then(|log| log.slot_at(offset)) {
            slot.progress = Progress::Passed;
        }
    }

    /// Frees about `bytes`, as far as `pressure` allows.
    pub fn evict(&mut self, mut bytes: usize, pressure: Pressure) {
        let now = Instant::now();
        let mut victims = Vec::new();
        for (key, log) in &self.logs {
            for (start, slot) in &log.slots {
                let Content::Ready(_, memory) = &slot.content else { continue };
                let idle = now - slot.used;
                let needed = match slot.progress {
                    Progress::Passed => Pressure::Normal,
                    Progress::ReadToEnd if idle >= REREAD => Pressure::Normal,
                    Progress::Prefetched if idle >= ABANDONED => Pressure::Normal,
                    Progress::Requested if idle >= ABANDONED => Pressure::Stalled,
                    _ => Pressure::Starved,
                };
                if needed <= pressure {
                    victims.push((needed, slot.used, *key, *start, memory.bytes()));
                }
            }
        }
        victims.sort_unstable();
        for (_, _, key, start, freed) in victims {
            if bytes == 0 {
                break;
            }
            self.logs.entry(key).or_default().slots.remove(&start);
            bytes = bytes.saturating_sub(freed);
        }
    }

    /// Releases idle ranges.
    pub fn expire(&mut self) {
        let now = Instant::now();
        self.logs.retain(|_, log| {
            log.slots.retain(|_, slot| match (&slot.content, slot.progress) {
                (Content::Locating(_) | Content::Loading(_), _) => true,
                (_, Progress::ReadToEnd | Progress::Passed) => now - slot.used < ABANDONED,
                _ => now - slot.used < IDLE,
            });
            !log.slots.is_empty()
        });
        let is_abandoned = |slot: &Slot| now - slot.used >= ABANDONED && !matches!(slot.content, Content::Locating(_));
        self.abandoned_logs = self.logs.values().filter(|log| log.slots.values().all(is_abandoned)).count();
    }
}
