//! `promote --dry-run`: runs the checks of a promotion, and lists all that fail.
//!
//! A *promotion* makes mirrored topics writable here once their copy is complete. Its *fence* stops
//! writes on the source, whose log ends must then stay the same for a *quiet period*.

use super::fence::{self, Step};
use super::obstacles::{self, Obstacles, OlderTransactions, offsets_of};
use super::readiness::{QUIET_UNFENCED, still_written};
use super::task::MirrorTask;
use super::{LocalTopic, bounded, listed, names_of, notice, partitions_of, problem, transactional_ids, writable};
use crate::error::{MirrorError, printable};
use crate::remote::OffsetKind;
use rookery_api::MirrorPromotionPreview;
use rookery_raft::mirror::{MirrorAction, MirrorPhase, TopicState, check_promotion_size};
use rookery_raft::record::FeatureLevel;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::sleep;

const STAYS_WRITABLE: &str = "stays writable on the source, whose later records are not copied";

/// Previews the promotion of the named topics, or of the whole mirror if `names` is empty.
pub(super) async fn run(
    task: &MirrorTask,
    names: &[String],
    fence: bool,
) -> Result<MirrorPromotionPreview, MirrorError> {
    let run = &task.run;
    let mut topics = run.topics(|state| !names.is_empty() || state.is_mirrored());
    let ids: BTreeMap<_, _> = topics.iter().map(|topic| (&topic.name, topic.id)).collect();
    let unknown = |name| MirrorError::NotFound(format!("mirror {} has no topic {}", run.name, printable(name)));
    let named = names.iter().map(|name| ids.get(name).copied().ok_or_else(|| unknown(name)));
    let named = named.collect::<Result<BTreeSet<_>, _>>()?;
    let promoted_together = run.ctx.image().mirrors().promoted_with(&run.name, &named);
    topics.retain(|topic| names.is_empty() || named.contains(&topic.id) || promoted_together.contains(&topic.id));

    let mut findings = Vec::new();
    let mut switching = Vec::new();
    let mut checked = Vec::new();
    let mut unchecked = Vec::new();
    for mut topic in topics {
        let state = topic.mirrored.state.clone();
        switching.extend(state.is_mirrored().then(|| topic.name.clone()));
        let refusal = |why| problem("topic", &topic.name, format!("is {}: {why}", state.name()));
        match topic.mirrored.act(MirrorAction::Promote { fence }) {
            Err(why) => findings.push(refusal(why)),
            Ok(()) if state == TopicState::Paused => {
                findings.push(refusal("it can be checked only after `resume`"));
                unchecked.push(topic.name);
            }
            Ok(()) if state.is_fetching() => checked.push(topic),
            Ok(()) => {}
        }
    }
    findings.extend(check_promotion_size(switching.len()).err().map(|why| problem("source", &run.name, why)));
    // Whether the promotion covers the whole mirror.
    let is_whole = match run.ctx.mirror(&run.name)?.phase {
        MirrorPhase::Active | MirrorPhase::Paused => names.is_empty(),
        MirrorPhase::Promoting { .. } => true,
        MirrorPhase::Closed => false,
    };
    let mut steps = fence::Steps::new();
    if is_whole || !checked.is_empty() {
        findings.extend(check(task, &checked, is_whole, &mut steps).await.findings(&run.name));
        findings.extend(transactional_ids::notices(&run.source).await);
    }
    if !run.ctx.image().features.is_finalized(FeatureLevel::METADATA_8) {
        let message = "running clients cannot move here before the upgrade is finalized: restart them";
        findings.push(notice("source", &run.name, message));
    }
    findings.extend(writable::notices(&run.ctx.image(), &switching));
    let unfenced = unfenced(&checked, &steps);
    findings.extend(
        unfenced.iter().map(|(cause, names)| notice("topic", listed(names), format!("{STAYS_WRITABLE}: {cause}"))),
    );
    // Only a successful check shows that a fence can be set.
    let failed = checked.into_iter().filter(|topic| !matches!(steps.get(&topic.id), Some(Ok(_))));
    let unfenced = unfenced.into_values().flatten().chain(unchecked).chain(failed.map(|topic| topic.name)).collect();
    Ok(MirrorPromotionPreview { topics: switching, unfenced, findings: bounded(findings) })
}

/// The names of the topics that would get no fence, by cause.
fn unfenced(topics: &[LocalTopic], steps: &fence::Steps) -> BTreeMap<&'static str, Vec<String>> {
    let mut by_cause = BTreeMap::<_, Vec<_>>::new();
    for topic in topics {
        let cause = match steps.get(&topic.id) {
            Some(Ok(Step::Unfenceable(cause))) => *cause,
            Some(Ok(Step::Proceed(None))) => "the request declines the fence",
            _ => continue,
        };
        by_cause.entry(cause).or_default().push(topic.name.clone());
    }
    by_cause
}

/// Watches the source for one quiet period, to find its producers and lasting transactions. Fills
/// `steps` if the source responds.
async fn check(task: &MirrorTask, topics: &[LocalTopic], is_whole: bool, steps: &mut fence::Steps) -> Obstacles {
    let run = &task.run;
    let listing = match obstacles::list(run, Some(&names_of(topics))).await {
        Ok(listing) => listing,
        Err(unreachable) => return unreachable,
    };
    *steps = fence::steps(&run.source, &listing, topics).await;
    let partitions = partitions_of(topics);
    let mut transactions = OlderTransactions::default();
    transactions.check(run, topics).await;
    let before = run.source.offsets(&partitions, OffsetKind::LogEnd).await;
    sleep(QUIET_UNFENCED).await;
    let after = run.source.offsets(&partitions, OffsetKind::LogEnd).await;
    let written = Obstacles::of(topics, |topic| match steps.get(&topic.id) {
        Some(Ok(Step::Proceed(fence))) if offsets_of(topic, &before)? != offsets_of(topic, &after)? => {
            Err(still_written(*fence))
        }
        _ => Ok(()),
    });
    let others = obstacles::find(task, topics, steps, is_whole).await;
    obstacles::presence(&listing, topics).and(written).and(others).and(transactions.check(run, topics).await)
}
