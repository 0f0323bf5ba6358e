//! Reports a stalled balancer.

use super::{HealthCheck, HealthStatus};
use crate::Caller;
use rookery_balancer::State;

const NAME: &str = "balancer";

/// The `balancer` check. `None` if the balancer is not running; the other checks report a missing
/// controller.
pub async fn check(caller: &Caller) -> Option<HealthCheck> {
    let status = caller.balancer().ok()?.status().await.ok()?;
    let found = format!("{} in mode {}", status.state.as_str(), status.mode.as_str());
    if status.state != State::Stalled {
        return Some(HealthCheck::new(NAME, HealthStatus::Healthy, found));
    }
    let check = HealthCheck::new(NAME, HealthStatus::AtRisk, format!("{found}: {}", status.reason));
    Some(check.with_repair("`rookery why balancer`"))
}
