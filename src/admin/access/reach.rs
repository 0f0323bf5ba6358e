//! Decides which routes a client gets on a Kafka listener. Their ACLs apply too.
//!
//! An operator may rely on a closed HTTP port, above all on a cluster whose ACLs are not enforced.
//! So a route that does more than Kafka's protocol needs a greater [`Reach`]. That is the client's
//! tier, one of `Kafka` (what Kafka's protocol offers), `Granted` (also diagnostics, where ACLs are
//! enforced) and `Everything` (for administrators).

use super::table::{Need, Rule};
use crate::Problem;
use axum::http::StatusCode;
use rookery_raft::record::AclOperation::{Alter, Describe};
use rookery_security::tunnel::{ONLY_ON_HTTP_PORT, Reach};

/// The routes below `/admin/v1` that show the settings or the inner state of nodes, by their start.
const INTERNALS: [&str; 8] =
    ["security", "log/", "scrub", "support-bundle", "mirrors", "why/mirrors", "tiering", "why/tiering"];

/// The least reach that a route needs. `route` is the path with its placeholders.
pub fn required(method: &str, route: &str, rule: Rule) -> Reach {
    let admin_route = route.strip_prefix("/admin/v1/").unwrap_or_default();
    let (Rule::AsCaller(needs) | Rule::AsNode(needs)) = rule else {
        let is_for_browsers = method != "GET" || admin_route.starts_with("login");
        return if is_for_browsers { Reach::Everything } else { Reach::Kafka };
    };
    if route == "/metrics" || INTERNALS.iter().any(|start| admin_route.starts_with(start)) {
        return Reach::Everything;
    }
    // Kafka's protocol does not tell who uses a topic.
    if admin_route == "clients" {
        return Reach::Granted;
    }
    let reach = |need: &Need| match need {
        Need::Cluster(Alter) => Reach::Everything,
        Need::Topic(_) | Need::TopicOrCluster(_) | Need::Group(_) | Need::Transaction(_) => Reach::Kafka,
        // Records cannot be read without their schemas.
        Need::Subject(Describe) => Reach::Kafka,
        Need::Cluster(_) | Need::Subject(_) => Reach::Granted,
    };
    needs.iter().map(reach).max().unwrap_or(Reach::Kafka)
}

/// Fails if a client with `reach` does not get a route that needs `required`.
pub fn check(reach: Reach, required: Reach) -> Result<(), Problem> {
    let needs = match required {
        _ if reach >= required => return Ok(()),
        Reach::Everything => "a super user or an enforced ACL for Alter on the cluster",
        Reach::Kafka | Reach::Granted => "a super user, or enforced ACLs without allow.everyone.if.no.acl.found",
    };
    let status = StatusCode::from_u16(ONLY_ON_HTTP_PORT).expect("the status is valid");
    Err(Problem::new(status, format!("on a Kafka listener, this request needs {needs}, and no delegation token")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::table;

    fn reach_of(method: &str, route: &str) -> Reach {
        required(method, route, table::rule(method, route).unwrap())
    }

    #[test]
    fn a_route_that_exceeds_kafkas_protocol_needs_a_greater_reach() {
        for (method, route, expected) in [
            ("GET", "/health/ready", Reach::Kafka),
            ("GET", "/admin/v1/whoami", Reach::Kafka),
            ("GET", "/admin/v1/why/groups/{group}", Reach::Kafka),
            ("GET", "/schemas/ids/{id}", Reach::Kafka),
            ("GET", "/admin/v1/events", Reach::Granted),
            ("GET", "/admin/v1/clients", Reach::Granted),
            ("POST", "/subjects/{subject}/versions", Reach::Granted),
            ("GET", "/metrics", Reach::Everything),
            ("GET", "/admin/v1/security", Reach::Everything),
            ("GET", "/admin/v1/login/oidc", Reach::Everything),
            ("POST", "/admin/v1/logout", Reach::Everything),
            ("POST", "/admin/v1/user-imports", Reach::Everything),
        ] {
            assert_eq!(reach_of(method, route), expected, "{method} {route}");
        }
    }
}
