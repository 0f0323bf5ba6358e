//! `/admin/v1/previews`: what a change would lose. The commands, `apply` and the console show the
//! response, and have no rules of their own.
//!
//! | file | job |
//! |---|---|
//! | this one | the route |
//! | `access` | whether a change of ACLs, users or memberships locks the administrators out |
//! | `configs` | compares the configs before and after a change |
//! | `rules` | which changes of a topic config lose data or weaken durability |
//! | `deletions` | the deletion of a topic or of its oldest records |
//! | `extent` | counts the affected records, and finds the groups that have not read them |
//!
//! `groups`, `moves`, `registry` and `transactions` preview their own changes, with the checks of
//! the routes that make them. A reassignment, a promotion and a failover have their own dry runs.
//!
//! # Invariants
//!
//! 1. A preview changes nothing.
//! 2. It shows only what Kafka's requests show to the caller, because every Kafka client may ask.
//!    Beyond that, an owner learns which other owners hold a resource that it can name, and a
//!    caller that may set passwords can compare them. A change that Kafka's protocol lacks, or that
//!    runs with the node's rights, is previewed only for a caller that may make it.
//! 3. `losses` is empty only on the evidence of current metadata. A count that fails removes no
//!    loss, and is reported in `details`.

mod access;
mod configs;
mod deletions;
mod extent;
mod rules;

pub(crate) use rookery_raft::image::config_def::words;

use crate::access::reach;
use crate::extract::{JsonBody, NoQuery};
use crate::routing::routes;
use crate::{Api, Caller, Problem, groups, moves, registry, transactions};
use axum::Json;
use axum::extract::State;
use rookery_api::{ChangePreview, ChangePreviews, PreviewRequest, ProposedAction, ProposedChange};
use rookery_raft::image::config_def::APPLY_GROUP_PREFIX;
use rookery_raft::record::AclOperation::{Alter, Describe, DescribeConfigs};
use rookery_security::acl::Action;
use rookery_security::tunnel::Reach;
use utoipa_axum::router::OpenApiRouter;

pub(super) const CONCURRENT_MAX: usize = 4;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(preview_changes))
}

/// Preview what changes would lose, and what would prevent them
///
/// Changes nothing. Needs DescribeConfigs on the resource of a config change, and Describe on the
/// topic and the group for an offset reset or the deletion of a topic, records or a group. Other
/// changes need the rights to make them. `owner` needs DescribeConfigs on the group
/// `__apply.OWNER.0`, and `passwords` Alter on the cluster.
#[utoipa::path(
    post,
    path = "/admin/v1/previews",
    request_body = PreviewRequest,
    responses((status = 200, body = ChangePreviews))
)]
async fn preview_changes(
    State(api): State<Api>,
    caller: Caller,
    _: NoQuery,
    JsonBody(PreviewRequest { changes, brief, owner, passwords }): JsonBody<PreviewRequest>,
) -> Result<Json<ChangePreviews>, Problem> {
    let needs_only_metadata =
        |change: &ProposedChange| matches!(change.action, ProposedAction::AlterConfigs | ProposedAction::DeleteTopic);
    let is_cheap = brief && changes.iter().all(needs_only_metadata);
    let limit = if is_cheap { PreviewRequest::BRIEF_CHANGES_MAX } else { PreviewRequest::CHANGES_MAX };
    if changes.len() > limit {
        return Err(Problem::bad_request(format!("changes: expected at most {limit}")));
    }
    if passwords.len() > PreviewRequest::BRIEF_CHANGES_MAX {
        return Err(Problem::bad_request(format!("passwords: expected at most {}", PreviewRequest::BRIEF_CHANGES_MAX)));
    }
    if let Some(owner) = &owner {
        caller.authorize(Action::group(DescribeConfigs, &format!("{APPLY_GROUP_PREFIX}{}.0", owner.name)))?;
    }
    if !passwords.is_empty() {
        caller.authorize(Action::cluster(Alter))?;
    }
    let is_empty = changes.is_empty() && owner.is_none() && passwords.is_empty();
    let _permit = api.previews.acquire().await.expect("the semaphore is never closed");
    if !is_empty && !caller.view().catch_up().await {
        return Err(Problem::unavailable("this node cannot confirm its metadata with an active controller"));
    }
    let mut previews = Vec::new();
    for change in &changes {
        previews.push(preview(&api, &caller, change, brief).await?);
        tokio::task::yield_now().await;
    }
    let image = caller.image();
    let may_describe = |group: &str| caller.may(Action::group(DescribeConfigs, group));
    let sees_cluster = [Describe, DescribeConfigs].into_iter().any(|operation| caller.may(Action::cluster(operation)));
    let owner = owner.map(|query| rookery_declare::other_owners(&image, &query, sees_cluster, may_describe));
    let passwords = passwords.iter().map(|query| rookery_declare::compare_password(&image, query)).collect();
    Ok(Json(ChangePreviews { previews, owner, passwords }))
}

async fn preview(api: &Api, caller: &Caller, change: &ProposedChange, brief: bool) -> Result<ChangePreview, Problem> {
    let missing = |what: &str| Problem::bad_request(format!("changes: this action needs {what}"));
    let topic = || change.topic.as_deref().ok_or_else(|| missing("a topic"));
    let group = || change.group.as_deref().ok_or_else(|| missing("a group"));
    let broker = || change.broker.ok_or_else(|| missing("a broker"));
    match change.action {
        ProposedAction::AlterConfigs => configs::preview(api, caller, change, brief).await,
        ProposedAction::DeleteTopic => deletions::of_topic(api, caller, topic()?, brief).await,
        ProposedAction::DeleteRecords => deletions::of_records(api, caller, topic()?, &change.offsets).await,
        ProposedAction::AlterAccess => {
            access::preview(caller, change.access.clone().ok_or_else(|| missing("`access`"))?).await
        }
        ProposedAction::DeleteGroup => groups::preview_deletion(caller, group()?).await,
        ProposedAction::ResetOffsets => groups::preview_reset(api, caller, group()?, topic()?, &change.offsets).await,
        ProposedAction::PurgeQueue => groups::preview_purge(caller, group()?).await,
        ProposedAction::DeleteSchemas => {
            reach::check(caller.identity().reach, Reach::Granted)?;
            registry::preview_deletion(caller, change.schemas.as_ref().ok_or_else(|| missing("`schemas`"))?).await
        }
        ProposedAction::AbortTransaction => {
            let id = change.transactional_id.as_deref().ok_or_else(|| missing("a transactional id"))?;
            transactions::preview_abort(caller, id).await
        }
        ProposedAction::AbortHangingTransaction => {
            let node = as_node(caller)?;
            let &[first] = change.offsets.as_slice() else { return Err(missing("exactly one offset")) };
            transactions::preview_hanging_abort(&node, topic()?, first).await
        }
        ProposedAction::DrainBroker => moves::preview_drain(&as_node(caller)?, broker()?).await,
        ProposedAction::UnregisterBroker => moves::preview_unregistration(&as_node(caller)?, broker()?),
        ProposedAction::CancelReassignments => {
            let node = as_node(caller)?;
            let only = match (&change.topic, change.partition) {
                (None, None) => None,
                (Some(topic), Some(partition)) => Some((topic.as_str(), partition)),
                _ => return Err(missing("a topic and a partition, or neither")),
            };
            moves::preview_cancellation(&node, only).await
        }
    }
}

/// Authorizes the caller like a route that needs Alter on the cluster and has the node's rights.
fn as_node(caller: &Caller) -> Result<Caller, Problem> {
    caller.authorize(Action::cluster(Alter))?;
    reach::check(caller.identity().reach, Reach::Everything)?;
    Ok(caller.acting_as_node())
}
