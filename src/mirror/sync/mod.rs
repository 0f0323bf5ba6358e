//! Copies the metadata of a mirror's source, except for consumer groups and share groups.
//!
//! | file | job |
//! |---|---|
//! | `listing` | reads the source's topics, and recognizes deleted and recreated ones |
//! | `topics` | creates and updates the local topics |
//! | `hidden_schemas` | reports that the source hides `_schemas` |
//! | `configs` | decides which topic configs carry over |
//! | `acls`, `quotas` | copy entries, and change or remove only those that the mirror created |
//! | `users` | copies SCRAM users, or reports those that this cluster lacks |
//! | `members` | copies the members of the groups that ACLs name |
//! | `acl_marks` | records which local ACLs the source has, so that their deletion is refused |
//! | `protection` | holds a topic, or its newer records, until its ACLs are here |
//! | `handover` | carries revocations to the old source when the clients go back |
//!
//! Each step compares both clusters and applies the difference, so it can be repeated after a
//! crash. An unchanged source causes no write.

pub mod acl_marks;
pub mod acls;
pub mod configs;
pub mod handover;
pub mod hidden_schemas;
pub mod listing;
pub mod members;
pub mod protection;
pub mod quotas;
pub mod topics;
pub mod users;

use crate::coordinator::{MirrorRun, names_of, problem};
use crate::error::MirrorError;
use listing::{Listing, Presence};
use rookery_api::MirrorFinding;
use rookery_raft::mirror::{MirrorPhase, MirrorSpec};
use std::collections::BTreeSet;

/// The spec, while the mirror copies new topics, users, ACLs and quotas.
fn followed_spec(run: &MirrorRun) -> Option<MirrorSpec> {
    let mirror = run.mirror()?;
    matches!(mirror.phase, MirrorPhase::Active | MirrorPhase::Promoting { .. }).then_some(mirror.spec)
}

/// Compares the partition counts and configs of the named topics, and the ACLs and quotas. Leaves
/// out what the mirror never copies, or no longer does.
pub async fn differences(run: &MirrorRun, names: &[String]) -> Result<Vec<MirrorFinding>, MirrorError> {
    let names: BTreeSet<&String> = names.iter().collect();
    let mut topics = run.topics(|state| state.is_mirrored());
    topics.retain(|topic| names.contains(&topic.name));
    let mut found = Vec::new();
    for chunk in topics.chunks(configs::TOPICS_PER_READ) {
        let listing = Listing::read(&run.source, Some(&names_of(chunk))).await?;
        let mut desired = configs::read(&run.ctx, &run.source, &names_of(chunk)).await;
        let image = run.ctx.image();
        for topic in chunk {
            match listing.presence(topic) {
                Presence::Same => {}
                Presence::Unknown(error) => return Err(error),
                other => {
                    found.push(problem("topic", &topic.name, other));
                    continue;
                }
            }
            let Some(desired) = desired.remove(&topic.name).transpose()? else { continue };
            for (name, value) in desired.changes(&image, &topic.name) {
                let local_value = run.ctx.config.topic_configs.text(&image, &topic.name, &name);
                let source_value = value.as_deref().unwrap_or_else(|| configs::local_default(&run.ctx, &image, &name));
                if local_value != source_value {
                    found.push(problem(
                        "config",
                        &topic.name,
                        format!("{name} is {source_value} on the source, {local_value} here"),
                    ));
                }
            }
        }
    }
    let Some(mirror) = run.mirror().filter(|mirror| mirror.phase != MirrorPhase::Closed) else { return Ok(found) };
    if mirror.spec.acls {
        found.extend(acls::differences(run).await?);
    }
    if mirror.spec.quotas {
        found.extend(quotas::differences(run).await?);
    }
    Ok(found)
}
