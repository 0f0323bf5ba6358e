//! Turns a node's tiering status into metrics, and into the *stalls* (work that keeps failing) that
//! health and `rookery why` show.

use crate::ownership;
use crate::service::Tiering;
use rookery_api::BucketState;
use rookery_base::stalls::{Kind, Work};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);

pub async fn run(tiering: &Tiering) {
    let actions = ["write to the bucket", "publish a restore point", "delete expired objects from the bucket"];
    let mut stalls = actions.map(|action| tiering.pool.stalls().guard(Work::new(Kind::Storage, action)));
    let mut logged = BucketState::Starting;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let access = ownership::access(tiering);
        if std::mem::replace(&mut logged, access.state) != access.state {
            let cause = access.cause.as_deref();
            if has_failed(access.state) {
                tracing::warn!(state = ?access.state, cause, "cannot write to the bucket; uploads are paused");
            } else {
                tracing::info!(state = ?access.state, cause, "access to the bucket changed");
            }
        }
        let is_in_charge = tiering.is_controller() && access.state == BucketState::Writable;
        let causes = [
            access.cause.filter(|_| has_failed(access.state)),
            tiering.points.status().error.filter(|_| is_in_charge),
            tiering.sweep.status().error.filter(|_| is_in_charge),
        ];
        for (stall, cause) in stalls.iter_mut().zip(causes) {
            match cause {
                Some(cause) => stall.failed(cause),
                None => stall.succeeded(),
            }
        }
    }
}

/// Whether the state is a failure. A bucket that is read-only on purpose is none: during a trial
/// restore, or after this cluster has released its ownership.
fn has_failed(state: BucketState) -> bool {
    matches!(state, BucketState::Foreign | BucketState::Denied | BucketState::Unavailable)
}

impl Tiering {
    /// This node's gauges. They bypass the recorder, which would keep a former controller's.
    pub fn samples(&self) -> Vec<(&'static str, f64)> {
        let report = self.report(None);
        let node = report.node;
        let seconds = |ms: u64| ms as f64 / 1000.0;
        let mut samples = vec![
            ("rookery_tiering_bucket_failed", f64::from(has_failed(node.access.state))),
            ("rookery_tiering_bucket_writable", f64::from(node.access.state == BucketState::Writable)),
            ("rookery_tiering_cache_bytes", self.remote.cached_bytes() as f64),
            ("rookery_tiering_damaged_objects", node.damaged.count as f64),
            ("rookery_tiering_failed_uploads", node.failed_uploads.count as f64),
            ("rookery_tiering_local_bytes", node.usage.local_bytes as f64),
            ("rookery_tiering_paused_compactions", node.paused_compaction.count as f64),
            ("rookery_tiering_rebuilding_replicas", node.rebuilding.count as f64),
            ("rookery_tiering_remote_bytes", node.usage.remote_bytes as f64),
            ("rookery_tiering_upload_interval_seconds", self.settings.upload_interval.as_secs_f64()),
            ("rookery_tiering_upload_lag_bytes", node.usage.lag_bytes as f64),
            ("rookery_tiering_upload_lag_seconds", seconds(node.usage.lag_ms)),
        ];
        let age_ms = report.points.and_then(|points| points.age_ms);
        samples.extend(age_ms.map(|ms| ("rookery_tiering_restore_point_age_seconds", seconds(ms))));
        samples
    }
}
