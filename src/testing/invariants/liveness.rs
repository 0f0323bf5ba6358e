use super::Violation;

/// A liveness violation: the cluster makes no progress, although no fault prevents it.
pub fn stuck(what: String) -> Violation {
    Violation::new("liveness", what)
}
