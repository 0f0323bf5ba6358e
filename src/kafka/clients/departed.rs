//! Keeps the usage of closed connections, so that a client that connects only briefly still has a
//! row.
//!
//! Nothing is evicted for a newcomer, so a flood of names cannot erase another client's row.
//! Instead, new connections share ever coarser rows, whose `*` stands for what was left out:
//!
//! | a closed connection gets the row of | while |
//! |---|---|
//! | its client | its *family* (ids like `producer-*`) has under [`FAMILY_ROWS_MAX`] rows |
//! | its family | there are under [`ROWS_MAX`] rows |
//! | its user and address | there are under 1.25 times as many |
//! | its user, or without a login its address | there are under 1.5 times as many |
//! | all others | always |

use super::meter::Identity;
use super::usage::{RECENT_SECONDS, Usage};
use std::collections::HashMap;
use std::sync::Arc;

const FAMILY_ROWS_MAX: usize = 4;
pub const ROWS_MAX: usize = 1000;
const TOPICS_MAX: usize = 64;
/// How long a client that has used a topic is kept while there is space. It covers a daily job.
const TOPIC_USER_SECONDS: u32 = 25 * 3600;

#[derive(Default)]
pub struct DepartedClients {
    families: HashMap<Identity, Vec<(Identity, Usage)>>,
    rows: usize,
}

impl DepartedClients {
    pub fn add(&mut self, identity: &Identity, usage: &Usage, now: u32) {
        let identity = self.row_for(identity);
        let rows = self.families.entry(identity.of_family()).or_insert_with(|| Vec::with_capacity(1));
        let at = rows.iter().position(|(known, _)| *known == identity).unwrap_or(rows.len());
        if at == rows.len() {
            rows.push((identity, Usage::default()));
            self.rows += 1;
        }
        rows[at].1.merge(usage, now, TOPICS_MAX);
    }

    /// The most precise identity that has a row or may get one.
    fn row_for(&self, identity: &Identity) -> Identity {
        let rows_of = |identity: &Identity| self.families.get(&identity.of_family()).map_or(&[][..], Vec::as_slice);
        let fits = |identity: &Identity, rows_max| {
            self.rows < rows_max || rows_of(identity).iter().any(|(known, _)| known == identity)
        };
        // A full family gets a limit of 0, so only a client that already has a row fits.
        if fits(identity, if rows_of(identity).len() < FAMILY_ROWS_MAX { ROWS_MAX } else { 0 }) {
            return identity.clone();
        }
        let any = Arc::<str>::from("*");
        let host = Identity { client_id: any.clone(), family: any.clone(), software: any.clone(), ..identity.clone() };
        let others = Identity { user: any.clone(), address: None, ..host.clone() };
        let origin = match identity.is_logged_in {
            true => Identity { address: None, ..host.clone() },
            false => Identity { user: any, ..host.clone() },
        };
        let coarser = [(identity.of_family(), ROWS_MAX), (host, ROWS_MAX * 5 / 4), (origin, ROWS_MAX * 3 / 2)];
        let fitting = coarser.into_iter().find(|(identity, rows_max)| fits(identity, *rows_max));
        fitting.map_or(others, |(identity, _)| identity)
    }

    pub fn expire(&mut self, now: u32) {
        let has_space = self.rows < ROWS_MAX / 2;
        self.families.retain(|_, rows| {
            rows.retain_mut(|(_, usage)| {
                usage.forget_unused_topics(now);
                let kept = if has_space && !usage.topics.is_empty() { TOPIC_USER_SECONDS } else { RECENT_SECONDS };
                now.saturating_sub(usage.last_active) < kept
            });
            !rows.is_empty()
        });
        self.rows = self.families.values().map(Vec::len).sum();
    }

    pub fn rows(&self) -> impl Iterator<Item = &(Identity, Usage)> {
        self.families.values().flatten()
    }
}
