//! Asks the cluster what the config changes and deletions of a plan would lose. Its response is a
//! *preview*.

use crate::Error;
use crate::admin::{self, Admin};
use crate::change::{Action, Change, Refusal, Step};
use crate::model::is_internal;
use crate::state::Metadata;
use rookery_api::{ChangePreview, PreviewRequest, ProposedAccess, ProposedAction, ProposedChange, UserMemberships};
use rookery_client::configs::of_group;
use rookery_raft::controller::topic_rules::DELETION_PROTECTION;
use rookery_raft::record::{ConfigResourceType, UserGroups};

/// Sets the `losses` of each change. One that may lose data and gets no preview counts as a loss.
/// Returns the obstacles to deleting topics, because DeleteTopics has no dry run.
///
/// With `counts`, the first losses also have their amounts and the groups that have not read them.
pub async fn preview(
    admin: &mut impl Admin,
    metadata: &Metadata,
    changes: &mut [Change],
    counts: bool,
) -> Result<Vec<Refusal>, Error> {
    let has_topics = metadata.topics.keys().any(|name| !is_internal(name));
    let may_lose_data = changes.iter_mut().filter_map(|change| Some((proposed(change, has_topics)?, change)));
    let (mut queues, mut others): (Vec<_>, Vec<_>) =
        may_lose_data.partition(|(proposed, _)| proposed.action == ProposedAction::DeleteGroup);
    let mut refusals = Vec::new();
    for batch in
        others.chunks_mut(PreviewRequest::BRIEF_CHANGES_MAX).chain(queues.chunks_mut(PreviewRequest::CHANGES_MAX))
    {
        let brief = true;
        let request = request(batch, brief);
        let response = admin::preview(admin, &request).await.map_err(Error::cannot("preview the changes"))?;
        let (previews, cause) = match response {
            Ok(response) => (response.previews, "the response omits it".to_owned()),
            Err(cause) => (Vec::new(), cause),
        };
        let mut previews = previews.into_iter();
        for (proposed, change) in batch {
            let preview = previews.next().unwrap_or_else(|| missing(change, &cause));
            change.losses = preview.losses;
            if proposed.action == ProposedAction::DeleteTopic {
                refusals.extend(preview.obstacles.iter().map(|obstacle| change.refusal(obstacle)));
            }
        }
    }
    others.retain(|(_, change)| !change.losses.is_empty());
    others.truncate(PreviewRequest::CHANGES_MAX);
    if counts && refusals.is_empty() && !others.is_empty() {
        add_amounts(admin, &mut others).await;
    }
    Ok(refusals)
}

/// A warning if the changes leave the cluster without a known administrator. Makes one attempt.
pub async fn lockout(admin: &mut impl Admin, changes: &[Change]) -> Option<String> {
    let mut access = ProposedAccess::default();
    for Change { name, action, step, .. } in changes {
        let member = |groups: &UserGroups| UserMemberships {
            name: name.clone(),
            groups: groups.names().map(str::to_owned).collect(),
        };
        match step {
            Step::CreateAcl(acl) if acl.resource_type == "CLUSTER" => access.create_acls.push(acl.clone()),
            Step::DeleteAcl(acl) if acl.resource_type == "CLUSTER" => access.delete_acls.push(acl.clone()),
            Step::Credentials(_) if *action == Action::Create => access.create_users.push(name.clone()),
            Step::Credentials(_) if *action == Action::Delete => access.delete_users.push(name.clone()),
            Step::JoinGroups(groups) => access.join_groups.push(member(groups)),
            Step::LeaveGroups(groups) => access.leave_groups.push(member(groups)),
            _ => {}
        }
    }
    let adds_deny = access.create_acls.iter().any(|acl| acl.permission == "DENY");
    let removes = access.delete_acls.len() + access.delete_users.len() > 0;
    if !adds_deny && !removes && access.join_groups.is_empty() && access.leave_groups.is_empty() {
        return None;
    }
    let request = PreviewRequest { changes: vec![ProposedChange::of_access(access)], ..Default::default() };
    let preview = admin.preview(&request).await.ok()?.previews.pop()?;
    (!preview.losses.is_empty()).then(|| [preview.warnings, preview.losses].concat().join("; "))
}

/// Stands in for a preview that the cluster did not give. It reports deletion protection itself,
/// because the controller would refuse the topic only after its queues and subjects are deleted.
fn missing(change: &Change, cause: &str) -> ChangePreview {
    let obstacle = change.is_protected.then(|| format!("set {DELETION_PROTECTION} to false before pruning it"));
    ChangePreview { obstacles: Vec::from_iter(obstacle), ..ChangePreview::missing(cause) }
}

/// Adds the amounts to the losses. Makes one attempt, because the losses are known without them.
async fn add_amounts(admin: &mut impl Admin, lossy: &mut [(ProposedChange, &mut Change)]) {
    let brief = false;
    let request = request(lossy, brief);
    let Ok(response) = admin.preview(&request).await else { return };
    for ((_, change), preview) in lossy.iter_mut().zip(response.previews) {
        if !preview.losses.is_empty() {
            change.losses = [preview.losses, preview.details].concat();
        }
    }
}

fn request(batch: &[(ProposedChange, &mut Change)], brief: bool) -> PreviewRequest {
    let changes = batch.iter().map(|(proposed, _)| proposed.clone()).collect();
    PreviewRequest { changes, brief, ..Default::default() }
}

/// The change in the form of a preview request; `None` if it cannot lose data.
fn proposed(change: &Change, has_topics: bool) -> Option<ProposedChange> {
    let proposed = match &change.step {
        Step::DeleteTopic(_) => return Some(ProposedChange::topic_deletion(&change.name)),
        Step::DeleteQueue { has_group: true, .. } => {
            let group = Some(change.name.clone());
            return Some(ProposedChange { group, ..ProposedChange::new(ProposedAction::DeleteGroup) });
        }
        _ if change.action != Action::Update => return None,
        Step::Configure(resource, _) if resource.kind == ConfigResourceType::Broker && !has_topics => return None,
        Step::Configure(resource, values) => {
            ProposedChange::of_configs(resource, values.iter().map(|(name, value)| (name.as_str(), value.as_deref())))
        }
        Step::SetUpQueue { configs, .. } => {
            let values = configs.iter().map(|(name, value)| (name.as_str(), Some(value.as_str())));
            ProposedChange::of_configs(&of_group(&change.name), values)
        }
        _ => return None,
    };
    Some(proposed).filter(ProposedChange::may_lose)
}
