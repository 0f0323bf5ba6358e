//! Keeps a node that has just started from passing off missing or old metadata as the truth.
//!
//! Until it has caught up with the controller, a node has no metadata, or only what it stored
//! before its start. An empty list or "does not exist" would then mislead the caller.

use crate::{NodeView, Problem};
use axum::http::StatusCode;

/// The metadata that a route needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// The route describes this node, or is forwarded to the controller.
    Any,
    /// The route helps to diagnose a lost quorum, so the stored metadata will do.
    Stored,
    /// The node must have caught up since its start. This is the default for a new route.
    CaughtUp,
}

impl Freshness {
    /// The metadata that a route needs. `route` is the path with its placeholders. Probes and
    /// sessions do not pass this check.
    pub fn of(route: &str) -> Self {
        match route.strip_prefix("/admin/v1/").unwrap_or(route) {
            "/metrics" | "health" | "cluster" | "scrub" | "log/level" | "support-bundle" => Self::Any,
            "quorum" | "quorum/add" | "quorum/remove" | "quorum/transfer" => Self::Any,
            "brokers" | "events" | "live" | "history" | "security" | "audit" | "audit/verify" => Self::Stored,
            route if route.starts_with("why/") => Self::Stored,
            _ => Self::CaughtUp,
        }
    }

    /// Fails with 503 if the node lacks what the route needs. Otherwise returns whether the route
    /// will read metadata that may be outdated.
    pub fn check(self, view: &dyn NodeView) -> Result<bool, Problem> {
        match self {
            Self::Any => Ok(false),
            _ if view.has_caught_up() => Ok(false),
            // The cluster's first record, its formation, shows that this node has some metadata.
            Self::Stored if view.image().cluster.formation().is_some() => Ok(true),
            Self::Stored | Self::CaughtUp => Err(not_caught_up()),
        }
    }
}

/// Turns a 404 into a 503: outdated metadata cannot prove that something does not exist.
pub fn check_outdated_response(status: StatusCode) -> Result<(), Problem> {
    if status == StatusCode::NOT_FOUND { Err(not_caught_up()) } else { Ok(()) }
}

fn not_caught_up() -> Problem {
    Problem::unavailable(
        "this node has not caught up with the cluster's metadata since its start: see `rookery health`",
    )
}
