//! Limits on schemas and payloads. `docs/develop/schemas.md` states them.

/// The text of one schema.
pub const SCHEMA_BYTES: usize = 1 << 20;
/// The texts of a schema and of all that it references, also indirectly.
pub const RESOLVED_BYTES: usize = 4 << 20;
/// Direct and indirect references of one schema.
pub const REFERENCES: usize = 500;
/// Nested brackets in the text of a schema.
pub const SCHEMA_DEPTH: usize = 100;
/// Nested values in a payload.
pub const PAYLOAD_DEPTH: usize = 100;
/// The JSON that a payload is decoded to, or encoded from.
pub const DECODED_BYTES: usize = 8 << 20;
/// Comparisons in one compatibility check. A check that needs more reports an incompatibility.
pub const CHECK_STEPS: usize = 1_000_000;
/// The incompatibilities that one check reports.
pub const INCOMPATIBILITIES: usize = 20;
