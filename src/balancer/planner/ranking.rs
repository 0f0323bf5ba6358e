//! Finds the least loaded brokers that can receive a replica. It keeps them in the order of their
//! load, grouped by rack. Brokers and racks are indexes into the planner's model.
//!
//! A search skips an unsuitable rack in one step, however many brokers it has.

use super::model::Model;
use std::collections::BTreeSet;

pub(super) struct Ranking {
    rack_of: Vec<usize>,
    load_of: Vec<Option<i64>>,
    /// The `(load, broker)` pairs of each rack.
    racks: Vec<BTreeSet<(i64, usize)>>,
    /// The first pair of each rack.
    heads: BTreeSet<(i64, usize)>,
    len: usize,
}

impl Ranking {
    /// Ranks the receivers for which `load` returns a value.
    pub(super) fn new(model: &Model<'_>, load: impl Fn(usize) -> Option<i64>) -> Self {
        let mut ranking = Self {
            rack_of: model.brokers.iter().map(|broker| broker.rack).collect(),
            load_of: vec![None; model.brokers.len()],
            racks: vec![BTreeSet::new(); model.brokers.len() + 1],
            heads: BTreeSet::new(),
            len: 0,
        };
        model.receivers().for_each(|broker| ranking.set(broker, load(broker)));
        ranking
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn load_of(&self, broker: usize) -> Option<i64> {
        self.load_of[broker]
    }

    /// Changes a broker's load; `None` removes the broker.
    pub(super) fn set(&mut self, broker: usize, load: Option<i64>) {
        let rack = &mut self.racks[self.rack_of[broker]];
        if let Some(head) = rack.first() {
            self.heads.remove(head);
        }
        self.len -= rack.len();
        if let Some(old) = std::mem::replace(&mut self.load_of[broker], load) {
            rack.remove(&(old, broker));
        }
        rack.extend(load.map(|load| (load, broker)));
        self.len += rack.len();
        self.heads.extend(rack.first());
    }

    /// Up to `per_rack` brokers of each rack that `suits`, beginning with the least loaded broker.
    pub(super) fn candidates(&self, per_rack: usize, suits: impl Fn(usize) -> bool) -> impl Iterator<Item = usize> {
        let racks = self.heads.iter().map(|(_, broker)| self.rack_of[*broker]).filter(move |rack| suits(*rack));
        racks.flat_map(move |rack| self.racks[rack].iter().take(per_rack).map(|(_, broker)| *broker))
    }
}
