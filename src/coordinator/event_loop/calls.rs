//! Runs closures on a shard, the state machine of one partition: calls with a result type of their
//! own, and the results of effects (work that the shard has handed to the runtime).

use super::{EventLoop, Waiter};
use crate::effects::{Completion, Effect};
use crate::{CoordinatorError, CoordinatorShard, Now, ShardOutput};
use rookery_base::mutation::mutation;
use tokio::sync::oneshot;

/// When a call's result may be returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// At once, unless the operation calls [`Output::await_commit`](crate::Output::await_commit).
    Read,
    /// Once every record written so far is committed.
    StableRead,
    /// As `StableRead`. The call is refused unless there is memory for `bytes` of records.
    Write { bytes: usize },
    /// As `Write`, but a read-only shard runs it too. There it may write only a member's leave. Any
    /// other result is returned at once, and must not reveal state that may be uncommitted.
    Heartbeat,
}

impl<S: CoordinatorShard> EventLoop<S> {
    /// Runs `operation` as one event, and sends its result to `reply` when `access` allows.
    pub(crate) fn call<T: Send + 'static>(
        &mut self,
        now: Now,
        access: Access,
        operation: impl FnOnce(&mut S, Now, &mut ShardOutput<S>) -> T,
        reply: oneshot::Sender<Result<T, CoordinatorError>>,
    ) {
        let bytes = match access {
            Access::Read | Access::StableRead => None,
            Access::Write { bytes } => Some(bytes),
            Access::Heartbeat => (!self.is_read_only()).then_some(0),
        };
        if let Err(error) = self.admit(bytes) {
            let _ = reply.send(Err(error));
            return;
        }
        let before = self.next_sequence;
        let (result, awaits_commit, prefixes) = self.run(now, |shard, out| {
            (operation(shard, now, out), out.awaits_commit, std::mem::take(&mut out.read_prefixes))
        });
        // Evidence: this log has every committed record, so a key without an uncommitted record has
        // the value that was acknowledged last.
        let awaits_commit = awaits_commit || prefixes.iter().any(|prefix| self.has_uncommitted(prefix));
        let is_immediate = match access {
            Access::Read => !awaits_commit,
            Access::Heartbeat => self.is_read_only(),
            Access::StableRead | Access::Write { .. } => false,
        };
        // A call that writes waits for the followers, which refuse a deposed leader.
        let wrote = self.next_sequence > before;
        if !wrote && !self.is_confirmed() {
            let _ = reply.send(Err(CoordinatorError::NotCoordinator));
        } else if !wrote && is_immediate {
            let _ = reply.send(Ok(result));
        } else if awaits_commit && self.is_read_only() {
            let _ = reply.send(Err(CoordinatorError::CoordinatorLoadInProgress));
        } else {
            self.reply_when_committed(now, result, reply);
        }
    }

    fn has_uncommitted(&self, key_prefix: &[u8]) -> bool {
        let written = self.in_flight.iter().chain(&self.appending).flat_map(|batch| &batch.keys);
        written.chain(self.unwritten.iter().map(|it| &it.record.key)).any(|key| key.starts_with(key_prefix))
    }

    pub(super) fn reply_when_committed<T: Send + 'static>(
        &mut self,
        now: Now,
        result: T,
        reply: oneshot::Sender<Result<T, CoordinatorError>>,
    ) {
        let finish = move |outcome: Result<(), CoordinatorError>| {
            // The caller is gone if its connection has closed.
            let _ = reply.send(outcome.map(|()| result));
        };
        self.defer(now, Waiter::Call(Box::new(finish)));
    }

    /// Moves the effects that the last event requested into the queues.
    pub(super) fn queue_effects(&mut self) {
        let Some(effects) = self.shard.effects() else { return };
        for effect in effects.drain() {
            match effect {
                Effect::Compute(_) => self.computations.push(effect),
                Effect::Io(_) => self.after_commit.push_back((self.next_sequence, effect)),
            }
        }
    }

    /// The effects that may start now. Their results go to [`complete`](Self::complete).
    pub(crate) fn take_effects(&mut self) -> Vec<Effect<S>> {
        let is_due = |sequence: u64| self.is_settled() && sequence <= self.committed_sequence;
        let due = self.after_commit.partition_point(|(sequence, _)| is_due(*sequence) || mutation!(EffectBeforeCommit));
        let due = self.after_commit.drain(..due).map(|(_, effect)| effect);
        self.computations.drain(..).chain(due).collect()
    }

    /// Delivers the result of an effect.
    pub(crate) fn complete(&mut self, now: Now, completion: Completion<S>) {
        self.run(now, |shard, out| completion(shard, now, out));
    }

    /// Runs effects until none may start. Panics if a future is not ready at once.
    #[cfg(test)]
    pub(crate) fn run_effects(&mut self, now: Now) {
        use futures_util::FutureExt;
        loop {
            let effects = self.take_effects();
            if effects.is_empty() {
                return;
            }
            for effect in effects {
                let completion = match effect {
                    Effect::Compute(work) => work(),
                    Effect::Io(work) => work.now_or_never().expect("the effect is ready"),
                };
                self.complete(now, completion);
            }
        }
    }
}
