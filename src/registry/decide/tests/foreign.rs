//! Tests the replay of `_schemas` logs that other schema registries have written.

use super::*;

impl Fixture {
    /// Appends a record as another registry implementation would write it.
    fn foreign(&mut self, key: Value, value: Value) {
        self.append(Record { key: key.to_string().into(), value: Some(value.to_string().into()) });
    }

    /// `key` has the fields that are specific to the registry.
    fn foreign_version(&mut self, mut key: Value, body: SchemaBody) {
        key["keytype"] = json!("SCHEMA");
        key["subject"] = json!(body.subject);
        key["version"] = json!(body.version);
        self.foreign(key, json!(body));
    }
}

#[test]
fn no_spelling_of_a_deleted_key_returns() {
    let mut registry = Fixture::new();
    registry.foreign_version(json!({ "magic": 1 }), entry("a", 1, 1, avro(1)));
    registry.foreign_version(json!({ "seq": 1, "node": 0 }), entry("a", 1, 1, avro(1)));
    registry.foreign_version(json!({ "seq": 1, "node": 2 }), entry("a", 1, 2, avro(2)));
    registry.foreign(json!({ "keytype": "CONFIG", "subject": "a", "seq": 3 }), json!({ "compatibilityLevel": "FULL" }));
    assert_eq!(registry.by_id(2, ""), None, "that write lost its race");
    assert_eq!(registry.catalog.read().level(&Subject::parse("a")).name(), "FULL");
    registry.purge("a");
    registry.compact_and_restart();
    assert!(registry.log.iter().all(|record| record.key.starts_with(br#"{"keytype":"NOOP""#)), "{:?}", registry.log);
}

#[test]
fn subject_deletions_affect_only_earlier_records() {
    let mut registry = Fixture::new();
    for (subject, id) in [("a", 1), ("b", 2)] {
        registry.foreign_version(json!({}), entry(subject, 1, id, avro(id)));
        registry.foreign(json!({ "keytype": "DELETE_SUBJECT", "subject": subject }), json!({ "version": 1 }));
    }
    registry.foreign(json!({ "keytype": "CLEAR_SUBJECT", "subject": "b" }), json!({ "subject": "b" }));
    assert_eq!(registry.register("b", avro(3)), Ok((3, 1)));
    registry.compact_and_restart();
    let state = registry.catalog.read();
    for (deleted, name) in [(Deleted::Only, "a"), (Deleted::Exclude, "b")] {
        assert_eq!(state.subjects("", deleted).map(Subject::name).collect::<Vec<_>>(), [name]);
    }
}

#[test]
fn a_second_schema_for_an_id_is_reported_and_not_served() {
    let mut registry = Fixture::new();
    registry.foreign_version(json!({}), entry("a", 1, 1, avro(1)));
    registry.log[0].key = crate::records::Key::Schema(Subject::parse("a"), 1).encode();
    registry.foreign_version(json!({}), entry("b", 1, 1, avro(2)));
    assert_eq!(registry.catalog.read().status().id_conflicts, 1);
    registry.delete("a", false).unwrap();
    registry.compact_and_restart();
    assert_eq!(registry.by_id(1, "").unwrap().schema, avro(1).schema);
    assert_eq!(registry.register("b", avro(2)), Ok((2, 2)));
}

#[test]
fn invalid_records_are_skipped_and_invalid_references_fail_when_used() {
    let mut registry = Fixture::new();
    registry.foreign(json!("text"), json!({}));
    registry.foreign(json!({ "keytype": "FUTURE" }), json!({}));
    registry.foreign_version(json!({}), entry("a", 1, -1, avro(1)));
    assert_eq!(registry.catalog.read().status().skipped_records, 3);
    registry.foreign_version(json!({}), entry("loop", 1, 1000, referencing("loop", -1)));
    for number in 1..=600 {
        registry.foreign_version(json!({}), entry("chain", number, number, referencing("chain", number + 1)));
    }
    let error = |registry: &Fixture, id: i32| {
        let schema = registry.catalog.read().find_schema(id, None).unwrap().clone();
        registry.catalog.parsed(&schema).err()
    };
    for (id, problem) in [(1000, "cycle"), (1, "exceeds"), (600, "not found")] {
        assert!(error(&registry, id).unwrap().message.contains(problem), "{id}");
    }
    registry.foreign_version(json!({}), entry("chain", 601, 601, avro(1)));
    assert_eq!(error(&registry, 600), None);
    registry.purge("loop");
    registry.purge("chain");
}

#[test]
fn stored_digests_never_change() {
    let schema = crate::StoredSchema::new(".", text(r#""int""#)).unwrap();
    assert_eq!(schema.guid().simple().to_string(), "ef524ea1b91e73173d938ade36c1db32");
    assert_eq!(schema.digest.simple().to_string(), "0cb5a56120796316a9272e796fbb8639");
}

#[test]
fn a_cycle_of_subjects_can_be_deleted_after_its_other_referrers() {
    let mut registry = Fixture::new();
    for (id, subject, target) in [(1, "a", "b"), (2, "b", "c"), (3, "c", "a"), (4, "outside", "a")] {
        registry.foreign_version(json!({}), entry(subject, 1, id, referencing(target, 1)));
    }
    for permanent in [false, true] {
        assert_eq!(registry.delete("a", permanent), Err(Code::ReferenceExists));
        for subject in ["outside", "a", "b", "c"] {
            registry.delete(subject, permanent).unwrap();
        }
    }
}

#[test]
fn markers_and_pins_have_keys_that_karapace_treats_as_canonical() {
    let mut registry = Fixture::new();
    registry.register("a", avro(1)).unwrap();
    registry.purge("a");
    registry.compact_and_restart();
    let keys: Vec<_> = registry.log.iter().map(|record| String::from_utf8_lossy(&record.key).into_owned()).collect();
    let key = |subject: &str| format!(r#"{{"keytype":"NOOP","subject":"{subject}","magic":0}}"#);
    assert_eq!(keys, ["__rookery_marker", "__rookery_pin:1:."].map(key));
}

#[test]
fn a_text_that_another_registry_has_reordered_keeps_its_id() {
    for (format, sent, stored) in [
        ("AVRO", r#"{"type":"int","unit":"s","owner":"a"}"#, r#"{"owner":"a","type":"int","unit":"s"}"#),
        ("JSON", r#"{"type":"string","title":"T"}"#, r#"{"title":"T","type":"string"}"#),
        (
            "PROTOBUF",
            r#"syntax = "proto3"; message M { oneof o { bool a = 1; } bool b = 2; }"#,
            r#"syntax = "proto3"; message M { bool b = 2; oneof o { bool a = 1; } }"#,
        ),
    ] {
        let [sent, stored] =
            [sent, stored].map(|schema| SchemaBody { schema_type: Some(format.to_owned()), ..text(schema) });
        let mut adopted = Fixture::new();
        adopted.foreign_version(json!({}), entry("a", 1, 7, stored.clone()));
        adopted.conditions.id_epoch = Uuid::from_u128(1);
        let mut imported = Fixture::new();
        imported.import(&[entry("a", 1, 7, stored.clone())]).unwrap();
        for mut registry in [adopted, imported] {
            let found = registry.catalog.lookup(&Subject::parse("a"), &sent, false, Deleted::Exclude).unwrap();
            assert_eq!(found.schema.id, 7, "{format}");
            registry.register("b", avro(1)).unwrap();
            assert_eq!(registry.register("a", sent.clone()), Ok((7, 1)), "{format}");
        }
        let mut own = Fixture::new();
        own.register("a", stored).unwrap();
        assert_eq!(own.register("a", sent), Ok((2, 2)), "{format}");
    }
}

#[test]
fn protobuf_that_does_not_compile_can_be_copied_but_not_registered() {
    let source = r#"syntax = "proto3"; message M { bool a = 1 [(undeclared) = true]; }"#;
    let body = SchemaBody { schema_type: Some("PROTOBUF".to_owned()), ..text(source) };
    let mut registry = Fixture::new();
    registry.import(&[entry("a", 1, 7, body.clone())]).unwrap();
    assert_eq!(registry.by_id(7, "").unwrap().schema, source);
    assert_eq!(registry.register("a", body.clone()), Ok((7, 1)));
    assert_eq!(registry.register("b", body.clone()), Err(Code::InvalidSchema));
    registry.set_mode("b", Mode::Import, true).unwrap();
    assert_eq!(registry.register("b", entry("b", 1, 8, body)), Err(Code::InvalidSchema));
}
