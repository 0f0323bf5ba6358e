//! Share sessions (KIP-932): the partitions that a member fetches from this broker, and the epoch
//! that orders its requests. A session is keyed by group id and member id.
//!
//! | event | effect |
//! |---|---|
//! | ShareFetch with epoch 0 | opens a session; on the same connection, the member keeps its locks |
//! | either API with the expected epoch | advances the epoch; ShareFetch edits the partitions |
//! | either API with epoch -1 | ends the session, after the request's acknowledgements |
//! | the connection that opened it closes, or another sends epoch 0 | ends the session |
//!
//! # Invariants
//!
//! 1. The end of a session releases the member's records. That happens under the cache's lock, so
//!    it never releases the records of the member's next session.
//! 2. A session has at most one waiting fetch. The next fetch, or the session's end, interrupts it.
//! 3. Sessions are bounded in number and in bytes. None is evicted for another. A group that holds
//!    less than a whole limit has a [`margin`] above it, so the heaviest group is refused first.
//! 4. Only the principal that opened a session can use, replace or close it.

use parking_lot::Mutex;
use rookery_base::memory;
use rookery_base::principal::Principal;
use rookery_base::state_budget::{Holder, Ranking, margin};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicIdPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio_util::sync::{CancellationToken, DropGuard};

pub const INITIAL_EPOCH: i32 = 0;
pub const FINAL_EPOCH: i32 = -1;

/// The memory of a session, and of each of its partitions. Both include a waiting fetch.
const SESSION_BYTES: usize = 768;
const PARTITION_BYTES: usize = 128;

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionKey {
    pub group: SmolStr,
    pub member: SmolStr,
}

/// What a ShareFetch request says about its session.
pub struct SessionUpdate<'a> {
    pub connection: u64,
    pub principal: Principal,
    pub epoch: i32,
    pub added: &'a [TopicIdPartition],
    pub forgotten: &'a [TopicIdPartition],
}

/// What a ShareFetch request may fetch, and for how long.
#[derive(Debug, Default)]
pub struct SessionFetch {
    /// Sorted, without duplicates.
    pub partitions: Arc<[TopicIdPartition]>,
    pub interrupted: CancellationToken,
}

/// Releases a member's records. The flag says whether the member itself closed the session.
type Release = Box<dyn Fn(&SessionKey, bool) + Send + Sync>;

/// The share sessions of one broker.
pub struct ShareSessions {
    table: Mutex<SessionTable>,
    sessions_max: usize,
    bytes_max: usize,
    release: Release,
}

#[derive(Default)]
struct SessionTable {
    sessions: BTreeMap<SessionKey, ShareSession>,
    by_connection: BTreeSet<(u64, SessionKey)>,
    bytes: usize,
    sessions_by_holder: Ranking,
    bytes_by_holder: Ranking,
}

struct ShareSession {
    owner: Principal,
    connection: u64,
    next_epoch: i32,
    partitions: Arc<[TopicIdPartition]>,
    /// Interrupts the latest fetch when dropped.
    fetch: Option<DropGuard>,
    holder: Holder,
    bytes: usize,
}

impl ShareSessions {
    pub fn new(sessions_max: usize, memory_bytes: usize, release: Release) -> Self {
        Self { table: Mutex::default(), sessions_max, bytes_max: memory_bytes, release }
    }

    /// Admits a ShareFetch request. A session that outgrows the memory ends.
    pub fn begin_fetch(&self, key: &SessionKey, update: &SessionUpdate<'_>) -> Result<SessionFetch, ErrorCode> {
        let mut table = self.table.lock();
        table.check_owner(key, &update.principal)?;
        if update.epoch == INITIAL_EPOCH {
            // The client has lost that connection, perhaps with a response that held records.
            if table.sessions.get(key).is_some_and(|old| old.connection != update.connection) {
                let orderly = false;
                self.end(&mut table, key, orderly);
            }
            table.remove(key);
            // A holder stands for all groups whose ids differ only in numbers or random words.
            let holder = Holder::of_id(&key.group);
            let held = table.sessions_by_holder.of(&holder);
            if table.sessions.len() >= self.sessions_max.saturating_add(margin(self.sessions_max, held)) {
                return Err(ErrorCode::ShareSessionLimitReached);
            }
            table.insert(key, update, holder);
        }
        let session = table.advance(key, update.epoch)?;
        if update.epoch == FINAL_EPOCH {
            return Ok(SessionFetch::default());
        }
        session.edit_partitions(update);
        let bytes = SESSION_BYTES + key.group.len() + session.partitions.len() * PARTITION_BYTES;
        let interrupted = CancellationToken::new();
        session.fetch.replace(interrupted.clone().drop_guard());
        let fetch = SessionFetch { partitions: session.partitions.clone(), interrupted };
        let old_bytes = std::mem::replace(&mut session.bytes, bytes);
        if bytes == old_bytes {
            return Ok(fetch);
        }
        let holder = session.holder.clone();
        let held = table.resize(&holder, old_bytes, bytes);
        let is_full = table.bytes > self.bytes_max.saturating_add(margin(self.bytes_max, held));
        // One session must leave memory for the others.
        if bytes > self.bytes_max / 2 || bytes > old_bytes && is_full {
            memory::was_spent("share_groups");
            let orderly = false;
            self.end(&mut table, key, orderly);
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        Ok(fetch)
    }

    /// Admits a ShareAcknowledge request.
    pub fn begin_acknowledge(&self, key: &SessionKey, principal: &Principal, epoch: i32) -> Result<(), ErrorCode> {
        if epoch == INITIAL_EPOCH {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        let mut table = self.table.lock();
        table.check_owner(key, principal)?;
        table.advance(key, epoch).map(|_| ())
    }

    /// Ends a session at its member's request.
    pub fn close(&self, key: &SessionKey) {
        let orderly = true;
        self.end(&mut self.table.lock(), key, orderly);
    }

    /// Ends the sessions that the connection opened.
    pub fn connection_closed(&self, connection: u64) {
        let mut table = self.table.lock();
        let following = table.by_connection.range((connection, SessionKey::default())..);
        let keys: Vec<_> = following.take_while(|(id, _)| *id == connection).map(|(_, key)| key.clone()).collect();
        for key in keys {
            let orderly = false;
            self.end(&mut table, &key, orderly);
        }
    }

    fn end(&self, table: &mut SessionTable, key: &SessionKey, orderly: bool) {
        table.remove(key);
        (self.release)(key, orderly);
    }
}

impl SessionTable {
    fn insert(&mut self, key: &SessionKey, update: &SessionUpdate<'_>, holder: Holder) {
        self.sessions_by_holder.replace(&holder, 0, 1);
        let connection = update.connection;
        let session = ShareSession {
            owner: update.principal.clone(),
            connection,
            next_epoch: INITIAL_EPOCH,
            partitions: Arc::default(),
            fetch: None,
            holder,
            bytes: 0,
        };
        self.sessions.insert(key.clone(), session);
        self.by_connection.insert((connection, key.clone()));
        self.report();
    }

    fn remove(&mut self, key: &SessionKey) {
        if let Some(session) = self.sessions.remove(key) {
            self.by_connection.remove(&(session.connection, key.clone()));
            self.resize(&session.holder, session.bytes, 0);
            self.sessions_by_holder.replace(&session.holder, 1, 0);
            self.report();
        }
    }

    /// Counts the new size of a session, and returns the bytes of all sessions of its `holder`: the
    /// groups whose ids differ only in numbers or random words.
    fn resize(&mut self, holder: &Holder, old_bytes: usize, new_bytes: usize) -> usize {
        self.bytes = self.bytes - old_bytes + new_bytes;
        self.bytes_by_holder.replace(holder, old_bytes, new_bytes);
        self.bytes_by_holder.of(holder)
    }

    fn check_owner(&self, key: &SessionKey, principal: &Principal) -> Result<(), ErrorCode> {
        let is_foreign = self.sessions.get(key).is_some_and(|session| session.owner != *principal);
        if is_foreign { Err(ErrorCode::ShareSessionNotFound) } else { Ok(()) }
    }

    fn report(&self) {
        metrics::gauge!("rookery_share_sessions").set(self.sessions.len() as f64);
    }

    fn advance(&mut self, key: &SessionKey, epoch: i32) -> Result<&mut ShareSession, ErrorCode> {
        let session = self.sessions.get_mut(key).ok_or(ErrorCode::ShareSessionNotFound)?;
        if epoch == session.next_epoch {
            session.next_epoch = epoch.checked_add(1).unwrap_or(1);
        } else if epoch != FINAL_EPOCH {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        Ok(session)
    }
}

impl ShareSession {
    fn edit_partitions(&mut self, update: &SessionUpdate<'_>) {
        // A request also names each partition that it acknowledges, which rarely adds one.
        if update.forgotten.is_empty() && update.added.iter().all(|id| self.partitions.binary_search(id).is_ok()) {
            return;
        }
        let mut partitions: BTreeSet<_> = self.partitions.iter().chain(update.added).copied().collect();
        for id in update.forgotten {
            partitions.remove(id);
        }
        self.partitions = partitions.into_iter().collect();
    }
}

#[cfg(test)]
mod tests;
