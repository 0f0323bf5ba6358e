//! [`MirrorService`]: the operations on mirrors, on any node.
//!
//! A *promotion* makes mirrored topics writable here once their copy is complete. A topic is
//! *switched* after that or a failover, and *returned* once the source has its new records too.

use crate::context::{MirrorContext, MirrorParts};
use crate::coordinator::{Coordinators, MirrorRun, listed, problem};
use crate::error::{MirrorError, printable};
use crate::fetcher::Fetchers;
use crate::monitor::{MirrorSample, Monitor};
use crate::rpc::{self, MirrorBroker, PreviewPromotion, ReadVerification, StartVerification};
use crate::sync::acl_marks;
use crate::sync::handover::{self, Handover};
use crate::verify::Verifications;
use crate::{attach, plan, status, way_back};
use futures_util::future::{BoxFuture, join_all, join3};
use rookery_api::{
    AttachMirror, CreateMirror, MirrorActionRequest, MirrorAttachPlan, MirrorFinding, MirrorPlan,
    MirrorPromotionPreview, MirrorSettings, MirrorStatus, MirrorVerification, MirroredAccess,
};
use rookery_base::principal::Principal;
use rookery_broker::Broker;
use rookery_client::{Dialer, check};
use rookery_coordinator::ReplicaLog;
use rookery_coordinator::group::GroupCoordinator;
use rookery_coordinator::group::mirrored::Selection;
use rookery_peer::PeerServices;
use rookery_raft::controller::{ControllerCommand, ControllerError};
use rookery_raft::mirror::{Adoption, MirrorAction, MirrorCommand, MirrorPhase, MirrorSpec, check_mirror};
use rookery_replica::ReplicaManager;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Runs an operator's requests. The caller authorizes and audits them. A change returns once this
/// node's image shows it.
pub struct MirrorService {
    context: Arc<MirrorContext>,
    monitor: Monitor,
}

impl MirrorService {
    pub fn new(parts: MirrorParts) -> Arc<Self> {
        Arc::new(Self { context: MirrorContext::new(parts), monitor: Monitor::default() })
    }

    pub fn peer_services(&self) -> PeerServices {
        rpc::services(&self.context)
    }

    /// Replaces TCP for all sources; `mirror.sources` still applies. Only the first call counts.
    pub fn set_dialer(&self, dialer: Dialer) {
        self.context.sources.dialer.get_or_init(|| dialer);
    }

    /// Fetches and coordinates on a registered broker until `stop`. Call it at most once.
    pub fn run(
        self: Arc<Self>,
        broker: Arc<Broker>,
        replicas: Arc<ReplicaManager>,
        groups: Arc<GroupCoordinator<ReplicaLog>>,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        let running = Arc::new(MirrorBroker {
            broker,
            groups,
            fetchers: Fetchers::new(self.context.clone(), replicas),
            coordinators: Coordinators::new(self.context.clone()),
            verifications: Verifications::default(),
        });
        self.context.broker.get_or_init(|| Arc::downgrade(&running));
        Box::pin(async move {
            let fetching = running.fetchers.clone().run(stop.clone());
            let coordinating = running.coordinators.clone().run(stop.clone());
            join3(fetching, coordinating, stop.run_until_cancelled(self.monitor.run(&self.context))).await;
            drop(running);
        })
    }

    /// The metrics of the mirrors that this node coordinates.
    pub fn samples(&self) -> Vec<MirrorSample> {
        self.monitor.samples(&self.context)
    }

    /// Creates a mirror, or only returns its plan. Nothing that the mirror inherits can lock out
    /// the `operator`.
    pub async fn create(&self, request: CreateMirror, operator: &Principal) -> Result<MirrorPlan, MirrorError> {
        let CreateMirror { name, settings, dry_run, adopt, inherit } = request;
        if inherit.is_some() && adopt.is_empty() {
            return Err(MirrorError::Invalid("inherit: only a request with `adopt` takes it".to_owned()));
        }
        let is_chosen = settings.acls.is_some();
        let default_acls = false;
        let mut spec = spec_of(&name, settings, default_acls)?;
        if !is_chosen {
            spec.acls = plan::copies_acls_by_default(&self.context, &spec).await?;
        }
        let command = |source_cluster_id, adopt| MirrorCommand::Create {
            mirror: name.clone(),
            spec: spec.clone(),
            source_cluster_id,
            adopt,
        };
        let draft = ControllerCommand::Mirror(command(String::new(), Vec::new()));
        draft.check_supported(&self.context.image()).map_err(MirrorError::Controller)?;
        let adopted: Vec<String> = adopt.keys().cloned().collect();
        let handover = Handover::new(&self.context, &name, &spec, &adopted, inherit.unwrap_or_default(), operator)?;
        let mut plan = plan::plan(&self.context, &name, &spec, &adopted, &handover).await?;
        if !dry_run {
            let adoptions = self.adoptions(&spec, &plan.source_cluster_id, adopt).await?;
            if let Ok(closed) = self.context.mirror(&name)
                && closed.phase == MirrorPhase::Closed
                && !adoptions.is_empty()
            {
                acl_marks::keep_revocations(&MirrorRun::new(self.context.clone(), &name, &closed)?).await?;
            }
            // First, so that no record arrives under revoked access.
            handover.apply(&self.context, &name, &spec, &plan.source_cluster_id).await?;
            self.context.command(command(plan.source_cluster_id.clone(), adoptions)).await?;
        } else if adopted.is_empty() && self.context.mirror(&name).is_ok() {
            plan.findings.insert(0, problem("source", &name, "a mirror with this name already exists"));
        }
        Ok(plan)
    }

    /// The ACLs, memberships and users that `reverse` hands over to the source
    /// (`sync/handover.rs`).
    pub fn access(&self, name: &str) -> Result<MirroredAccess, MirrorError> {
        Ok(handover::mirrored_access(&self.context.image(), name, &self.context.mirror(name)?.spec))
    }

    /// Completes the topics to adopt with their ids on the source.
    async fn adoptions(
        &self,
        spec: &MirrorSpec,
        cluster_id: &str,
        topics: BTreeMap<String, Vec<i64>>,
    ) -> Result<Vec<Adoption>, MirrorError> {
        let mut adoptions = Vec::new();
        if topics.is_empty() {
            return Ok(adoptions);
        }
        let names: Vec<String> = topics.keys().cloned().collect();
        let metadata = self.context.source(spec, Some(cluster_id))?.metadata(Some(&names)).await?;
        let by_name: BTreeMap<_, _> =
            metadata.topics.iter().filter_map(|topic| Some((topic.name.as_deref()?, topic))).collect();
        for (topic, switch_offsets) in topics {
            let failed = |why: &str| MirrorError::Invalid(printable(format!("topic {topic} on the source: {why}")));
            let found = by_name.get(topic.as_str()).ok_or_else(|| failed("the metadata omits it"))?;
            check(found.error_code, None).map_err(|error| failed(&error.to_string()))?;
            let source_topic_id = (!found.topic_id.is_nil()).then_some(found.topic_id);
            adoptions.push(Adoption { topic, source_topic_id, switch_offsets });
        }
        Ok(adoptions)
    }

    /// Changes a mirror's settings. Contacts the source only if its addresses change: they must
    /// lead to the same cluster.
    pub async fn alter(&self, name: &str, settings: MirrorSettings) -> Result<(), MirrorError> {
        let mirror = self.context.mirror(name)?;
        let spec = spec_of(name, settings, mirror.spec.acls)?;
        if spec.source != mirror.spec.source {
            self.context.source(&spec, Some(&mirror.source_cluster_id))?.metadata(Some(&[])).await?;
        }
        if spec.acls && !mirror.spec.acls {
            acl_marks::keep_revocations(&MirrorRun::new(self.context.clone(), name, &mirror)?).await?;
        }
        self.context.command(MirrorCommand::Alter { mirror: name.to_owned(), spec }).await.map(drop)
    }

    pub async fn delete(&self, name: &str) -> Result<(), MirrorError> {
        self.context.mirror(name)?;
        self.context.command(MirrorCommand::Delete { mirror: name.to_owned() }).await.map(drop)
    }

    /// Applies `action` to the named topics, or to the whole mirror if `topics` is empty.
    pub async fn act(&self, name: &str, topics: Vec<String>, action: MirrorAction) -> Result<(), MirrorError> {
        let mirror = self.context.mirror(name)?;
        if matches!(action, MirrorAction::Return { .. }) {
            way_back::check_start(&MirrorRun::new(self.context.clone(), name, &mirror)?, &topics).await?;
        }
        self.context.command(MirrorCommand::Act { mirror: name.to_owned(), topics, action }).await.map(drop)
    }

    /// Makes switched and returned topics follow the source again, or only returns the plan.
    pub async fn attach(&self, name: &str, request: AttachMirror) -> Result<MirrorAttachPlan, MirrorError> {
        let run = MirrorRun::new(self.context.clone(), name, &self.context.mirror(name)?)?;
        attach::attach(&run, request).await
    }

    /// Begins a promotion, which then waits until it has no obstacle.
    pub async fn promote(&self, name: &str, request: MirrorActionRequest) -> Result<(), MirrorError> {
        if request.fence
            && let Some(refusal) = missing_fence(&self.preview_promotion(name, request.clone()).await?)
        {
            return Err(MirrorError::Controller(ControllerError::InvalidRequest(refusal.to_string())));
        }
        self.act(name, request.topics, MirrorAction::Promote { fence: !request.no_fence }).await
    }

    /// Lists the obstacles of a promotion without beginning it.
    pub async fn preview_promotion(
        &self,
        name: &str,
        request: MirrorActionRequest,
    ) -> Result<MirrorPromotionPreview, MirrorError> {
        let call = PreviewPromotion { mirror: name.to_owned(), topics: request.topics, fence: !request.no_fence };
        let mut preview = self.context.call_coordinator(name, call).await?;
        if let Some(refusal) = missing_fence(&preview).filter(|_| request.fence) {
            preview.findings.insert(0, refusal);
        }
        Ok(preview)
    }

    /// The status of every mirror, without partitions.
    pub async fn list(&self) -> Vec<MirrorStatus> {
        let names: Vec<String> = self.context.image().mirrors().iter().map(|(name, _)| name.to_owned()).collect();
        let with_partitions = false;
        let requests: Vec<_> = names.iter().map(|name| self.status(name, with_partitions)).collect();
        join_all(requests).await.into_iter().flatten().collect()
    }

    /// One mirror's status. Fails only if there is no such mirror.
    pub async fn status(&self, name: &str, with_partitions: bool) -> Result<MirrorStatus, MirrorError> {
        Ok(status::gather(&self.context, name).await?.status(with_partitions))
    }

    pub async fn start_verification(&self, name: &str, topics: Vec<String>) -> Result<MirrorVerification, MirrorError> {
        self.context.call_coordinator(name, StartVerification { mirror: name.to_owned(), topics }).await
    }

    pub async fn verification(&self, name: &str) -> Result<MirrorVerification, MirrorError> {
        self.context.call_coordinator(name, ReadVerification { mirror: name.to_owned() }).await
    }
}

fn missing_fence(preview: &MirrorPromotionPreview) -> Option<MirrorFinding> {
    let message = "cannot be fenced, which --fence requires; `promote --dry-run` names the cause";
    (!preview.unfenced.is_empty()).then(|| problem("topic", listed(&preview.unfenced), message))
}

fn spec_of(name: &str, settings: MirrorSettings, default_acls: bool) -> Result<MirrorSpec, MirrorError> {
    let spec = MirrorSpec {
        source: settings.source.iter().map(|address| address.trim().to_owned()).collect(),
        topics: settings.topics,
        exclude_topics: settings.exclude_topics,
        groups: settings.groups,
        exclude_groups: settings.exclude_groups,
        acls: settings.acls.unwrap_or(default_acls),
        quotas: settings.quotas,
        throttle: settings.throttle,
        local_retention: settings.local_retention,
        users: settings.users,
    };
    check_mirror(name, &spec).map_err(MirrorError::Invalid)?;
    Selection::new(&spec).map_err(MirrorError::invalid)?;
    Ok(spec)
}
