//! A model of a transactional producer, with one request in flight.

use super::PARTITIONS;
use crate::transaction::{Producer, TransactionVersion};
use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::VecDeque;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Init,
    Add(i32),
    Produce(i32),
    End { commit: bool },
}

/// What the application knows of a transaction.
#[derive(Debug, Default)]
pub struct History {
    pub partitions: Vec<i32>,
    pub commit_sent: bool,
    pub commit_acknowledged: bool,
}

pub struct Client {
    pub id: &'static str,
    pub version: TransactionVersion,
    pub producer: Option<Producer>,
    /// An index into the histories.
    pub transaction: usize,
    /// The broker at the other end, and the connection's id.
    pub connection: Option<(usize, u64)>,
    /// The request whose response the client waits for.
    pub awaited: Option<u64>,
    /// When the client next sends or retries.
    pub wake_at: u64,
    plan: VecDeque<Action>,
}

impl Client {
    pub fn new(id: &'static str, version: TransactionVersion) -> Self {
        let plan = [Action::Init].into();
        Self { id, version, producer: None, transaction: 0, connection: None, awaited: None, wake_at: 0, plan }
    }

    pub fn next_action(&mut self, rng: &mut StdRng, histories: &mut Vec<History>) -> Action {
        if self.plan.is_empty() {
            let first = rng.random_range(0..PARTITIONS);
            let partitions: Vec<_> = (0..rng.random_range(1..=2)).map(|n| (first + n) % PARTITIONS).collect();
            for &partition in &partitions {
                self.plan.extend((self.version == TransactionVersion::V1).then_some(Action::Add(partition)));
                self.plan.push_back(Action::Produce(partition));
            }
            self.plan.push_back(Action::End { commit: rng.random_bool(0.6) });
            self.transaction = histories.len();
            histories.push(History { partitions, ..History::default() });
        }
        if self.plan[0] == (Action::End { commit: true }) {
            histories[self.transaction].commit_sent = true;
        }
        self.plan[0]
    }

    /// Whether the next request commits, if it is an EndTxn.
    pub fn ending(&self) -> Option<bool> {
        let Action::End { commit } = *self.plan.front()? else { return None };
        Some(commit)
    }

    pub fn succeeded(&mut self, producer: Producer, histories: &mut [History]) {
        self.producer = Some(producer);
        if self.plan.pop_front() == Some(Action::End { commit: true }) {
            histories[self.transaction].commit_acknowledged = true;
        }
    }

    /// Aborts. A write may still be in flight, so version 1 also bumps the epoch (KIP-360).
    pub fn abort(&mut self) {
        self.awaited = None;
        self.plan = [Action::End { commit: false }].into();
        self.plan.extend((self.version == TransactionVersion::V1).then_some(Action::Init));
    }

    /// After an error that a retry cannot fix: aborts, else recovers its epoch, else restarts.
    pub fn failed(&mut self) {
        match self.plan[0] {
            Action::Add(_) | Action::Produce(_) => self.abort(),
            Action::End { .. } => self.plan = [Action::Init].into(),
            Action::Init => self.producer = None,
        }
    }
}
