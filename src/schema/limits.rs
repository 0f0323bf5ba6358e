//! Limits on schemas and payloads. `docs/develop/schemas.md` states them.

/// The text of one schema.
pub const SCHEMA_BYTES: usize = 1 << 20;
/// The texts of a schema and of all that it references, also indirectly.
pub const RESOLVED_BYTES: usize = 4 << 20;
/// Direct and indirect references of one schema.
pub const REFERENCES: usize = 500;
/// Nested brackets in the text of a schema.
pub const SCHEMA_DEPTH: usize = 100;
/// An Avro name, namespace or symbol.
pub const AVRO_NAME_BYTES: usize = 1024;
/// The digits of a number in Avro's JSON. A decimal type with more is treated as plain bytes.
pub const AVRO_DIGITS: usize = 1000;
/// Nested values in a payload.
pub const PAYLOAD_DEPTH: usize = 100;
/// The fields and items that an Avro payload of any size can have. Some take no bytes.
pub const AVRO_VALUES: u64 = 1024;
/// Further fields and items for each byte of an Avro payload.
pub const AVRO_VALUES_PER_BYTE: u64 = 16;
/// The keys and values in a JSON payload that is validated. Each takes memory.
pub const JSON_VALUES: usize = 1_000_000;
/// The JSON that a payload is decoded to, or encoded from.
pub const DECODED_BYTES: usize = 8 << 20;
/// Comparisons in one compatibility check. A check that needs more reports an incompatibility.
pub const CHECK_STEPS: usize = 1_000_000;
/// The incompatibilities that one check reports.
pub const INCOMPATIBILITIES: usize = 20;
