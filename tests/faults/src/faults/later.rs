//! Faults that are not implemented. The fault list shows them as such.

/// The name of each fault, and what it lacks.
pub const LATER: &[(&str, &str)] =
    &[("disk-cache", "a disk that loses synced writes: a loop device keeps every write")];
