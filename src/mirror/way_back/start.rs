//! Refuses a *return* (producing local records back to a mirror's source) that would duplicate
//! records, or expose them to users who lost their access.

use crate::attach::{MIRRORED_BACK, check_direction};
use crate::coordinator::{MirrorRun, listed};
use crate::error::MirrorError;
use crate::sync::handover::check_revoked_on_source;
use rookery_raft::controller::ControllerError;
use rookery_raft::mirror::{READ_ONLY, TopicState};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::timeout;

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Checks that the `named` topics, or all if it is empty, may return. Duplicates refuse it only on
/// evidence, because a return may start while the source is down, and needs no Alter on its topics.
pub async fn check_start(run: &MirrorRun, named: &[String]) -> Result<(), MirrorError> {
    let named: BTreeSet<&String> = named.iter().collect();
    let switched = run.topics(|state| matches!(state, TopicState::Switched(_))).into_iter().map(|topic| topic.name);
    let names: Vec<String> = switched.filter(|name| named.is_empty() || named.contains(name)).collect();
    let image = run.ctx.image();
    let moved: Vec<String> =
        names.iter().filter(|name| image.configs.topic(name, READ_ONLY) == Some("true")).cloned().collect();
    let why = "has read.only here, as after a move back to the source; if you set that config yourself, delete it";
    refuse(&moved, why)?;
    let findings = timeout(PROBE_TIMEOUT, check_direction(run, &names)).await.unwrap_or_default();
    let mirrored = findings.into_iter().filter(|finding| finding.message.starts_with(MIRRORED_BACK));
    let mirrored: Vec<String> = mirrored.map(|finding| finding.subject).collect();
    refuse(&mirrored, "is mirrored by the source; promote it there instead")?;
    let returning = run.topics(|state| !state.is_mirrored()).into_iter().map(|topic| topic.name);
    check_revoked_on_source(run, &Vec::from_iter(returning.filter(|name| named.is_empty() || named.contains(name))))
        .await
}

fn refuse(topics: &[String], why: &str) -> Result<(), MirrorError> {
    if topics.is_empty() {
        return Ok(());
    }
    let message = format!("a return would duplicate records: topic {} {why}", listed(topics));
    Err(MirrorError::Controller(ControllerError::InvalidRequest(message)))
}
