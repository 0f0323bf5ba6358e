//! The HTTP routes of the balancer and of maintenance mode.
//!
//! Any node serves them, and forwards the call to the balancer on the active controller.
//!
//! | file | job |
//! |---|---|
//! | `status` | the state, its explanation, and the mode |
//! | `plans` | dry runs, and applying their result |
//! | `maintenance` | maintenance mode and `can-stop` |

mod maintenance;
mod plans;
mod status;

use super::{Api, Problem};
use rookery_balancer::BalancerError;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::NodeId;
use utoipa_axum::router::OpenApiRouter;

pub(super) fn routes() -> OpenApiRouter<Api> {
    status::routes().merge(plans::routes()).merge(maintenance::routes())
}

fn ids(brokers: &[NodeId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.0).collect()
}

impl From<BalancerError> for Problem {
    fn from(error: BalancerError) -> Self {
        let detail = error.to_string();
        match error {
            BalancerError::NotFinalized | BalancerError::Recovering | BalancerError::StalePlan(_) => {
                Self::conflict(detail)
            }
            BalancerError::UnknownBroker(_) => Self::not_found(detail).kafka(ErrorCode::BrokerIdNotRegistered),
            BalancerError::Invalid(_) => Self::bad_request(detail),
            BalancerError::Unavailable(_) => Self::unavailable(detail),
        }
    }
}
