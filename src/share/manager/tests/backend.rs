//! A group coordinator and a dead-letter topic in memory, for the share manager's tests.

use super::*;
use crate::dead_letter::DeadLetters;
use crate::manager::backend::{Reply, StateBackend};
use rookery_coordinator::group::share::{
    FencingToken, LoadState, LoadedState, SharePartitionKey, StateEnd, StateMemory, StateRange, Unfinished, WriteState,
};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Backend(pub Mutex<Stored>);

#[derive(Default)]
pub(super) struct Stored {
    pub states: BTreeMap<SharePartitionKey, State>,
    pub loads: u64,
    pub writes: usize,
    pub checks: usize,
    pub dead_letters: Vec<i64>,
    /// Requests apply, but their responses are lost.
    pub loses_responses: bool,
    /// Every check passes, as on a deposed coordinator within its lease.
    pub has_stale_reads: bool,
    pub refuses_dead_letters: bool,
    pub memory: StateMemory,
    pub latency: Duration,
}

pub(super) struct State {
    token: FencingToken,
    sequence: u64,
    end: StateEnd,
    unfinished: BTreeMap<i64, Unfinished>,
}

impl Backend {
    fn reply<T: Send + 'static>(
        &self,
        apply: impl FnOnce(&mut Stored) -> Result<T, ErrorCode> + Send + 'static,
    ) -> Reply<'_, T> {
        Box::pin(async move {
            let latency = self.0.lock().latency;
            if !latency.is_zero() {
                sleep(latency).await;
            }
            let mut stored = self.0.lock();
            let result = apply(&mut stored);
            if stored.loses_responses { Err(ErrorCode::CoordinatorNotAvailable.into()) } else { Ok(result?) }
        })
    }

    pub fn unfinished(&self) -> Vec<i64> {
        self.0.lock().states.values().flat_map(|state| state.unfinished.keys().copied()).collect()
    }
}

impl Stored {
    fn current(&mut self, key: &SharePartitionKey, token: FencingToken) -> Result<&mut State, ErrorCode> {
        self.states.get_mut(key).filter(|state| state.token == token).ok_or(ErrorCode::FencedStateEpoch)
    }
}

impl StateBackend for Backend {
    fn load(&self, request: LoadState) -> Reply<'_, LoadedState> {
        self.reply(move |stored| {
            stored.loads += 1;
            let token = FencingToken(stored.loads);
            let (end, unfinished) = match stored.states.remove(&request.key) {
                Some(state) => (state.end, state.unfinished),
                None => (request.initial.ok_or(ErrorCode::GroupIdNotFound)?, BTreeMap::new()),
            };
            let ranges =
                unfinished.iter().map(|(&first, &state)| StateRange { first, last: first, state: Some(state) });
            let loaded = LoadedState { token, end, unfinished: ranges.collect() };
            stored.states.insert(request.key, State { token, sequence: 0, end, unfinished });
            Ok(loaded)
        })
    }

    fn write(&self, request: WriteState) -> Reply<'_, StateMemory> {
        self.reply(move |stored| {
            let state = stored.current(&request.key, request.token)?;
            if request.sequence == state.sequence {
                return Ok(stored.memory);
            }
            state.sequence += 1;
            assert_eq!(request.sequence, state.sequence);
            state
                .unfinished
                .extend((state.end.offset..request.end.offset).map(|offset| (offset, Unfinished::default())));
            state.unfinished.retain(|offset, _| *offset < request.end.offset);
            state.end = request.end;
            for range in request.changes {
                for offset in range.first..=range.last {
                    state.unfinished.remove(&offset);
                    state.unfinished.extend(range.state.map(|record| (offset, record)));
                }
            }
            stored.writes += 1;
            Ok(stored.memory)
        })
    }

    fn check(
        &self,
        group: Arc<str>,
        tokens: Vec<(TopicIdPartition, FencingToken)>,
    ) -> Reply<'_, Vec<Option<StateMemory>>> {
        self.reply(move |stored| {
            stored.checks += 1;
            let check = |(partition, token)| {
                let is_current =
                    stored.current(&SharePartitionKey { group_id: group.clone(), partition }, token).is_ok();
                (is_current || stored.has_stale_reads).then_some(stored.memory)
            };
            Ok(tokens.into_iter().map(check).collect())
        })
    }

    /// Writes only the first record.
    fn dead_letter(&self, letters: DeadLetters) -> Reply<'_, usize> {
        self.reply(move |stored| {
            if stored.refuses_dead_letters {
                return Err(ErrorCode::UnknownTopicOrPartition);
            }
            stored.dead_letters.push(letters.records[0].offset);
            Ok(1)
        })
    }
}
