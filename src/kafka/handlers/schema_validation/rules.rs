//! What a topic's configs require of the schemas of its records.

use rookery_raft::image::MetadataImage;
use rookery_raft::schemas::{
    FORMAT_VALIDATION, KEY_STRATEGY, KEY_VALIDATION, PAYLOAD_VALIDATION, VALUE_STRATEGY, VALUE_VALIDATION,
};
use rookery_schema::StringFormats;

/// The subject name strategy: whether a subject is named after the topic, the record type or both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Strategy {
    Topic,
    Record,
    TopicAndRecord,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// Refuses invalid ids, and reads no payload.
    Ids,
    /// Refuses nothing, and logs what `Enforce` would refuse.
    Trial,
    /// Refuses invalid ids, and logs invalid payloads.
    LogPayloads,
    Enforce,
}

#[derive(Clone, Copy, Debug)]
pub struct SchemaRules {
    /// For the key and the value. `None` if that part is not validated.
    pub(super) strategies: [Option<Strategy>; 2],
    pub(super) mode: Mode,
    pub(super) formats: StringFormats,
}

impl SchemaRules {
    pub fn of(image: &MetadataImage, topic: &str) -> Option<Self> {
        let config = |name: &str| image.configs.topic(topic, name).unwrap_or_default();
        let strategy = |name: &str| match config(name).rsplit('.').next() {
            Some("RecordNameStrategy") => Strategy::Record,
            Some("TopicRecordNameStrategy") => Strategy::TopicAndRecord,
            _ => Strategy::Topic,
        };
        let keys = config(KEY_VALIDATION) == "true";
        let values = config(VALUE_VALIDATION) == "true";
        let mode = match (config(PAYLOAD_VALIDATION), keys || values) {
            ("enforce", _) => Mode::Enforce,
            ("log", true) => Mode::LogPayloads,
            ("log", false) => Mode::Trial,
            (_, true) => Mode::Ids,
            (_, false) => return None,
        };
        // If only payload validation is set, it applies to the values.
        let strategies = [keys.then(|| strategy(KEY_STRATEGY)), (values || !keys).then(|| strategy(VALUE_STRATEGY))];
        let formats =
            if config(FORMAT_VALIDATION) == "true" { StringFormats::Checked } else { StringFormats::Unchecked };
        Some(Self { strategies, mode, formats })
    }
}
