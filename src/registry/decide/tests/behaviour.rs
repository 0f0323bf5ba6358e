//! Tests the schema registry's rules for registration, deletion, configs and modes.

use super::*;

#[test]
fn ids_are_shared_within_a_context_and_found_across_contexts() {
    let mut registry = Fixture::new();
    for (subject, schema, id) in [("a", 1, 1), ("b", 1, 1), (":.:a", 1, 1), (":.x:c", 2, 1), (":.x:c", 3, 2)] {
        assert_eq!(registry.register(subject, avro(schema)).unwrap().0, id, "{subject}");
    }
    for (id, hint, doc) in [(1, "", '1'), (1, "other", '1'), (1, "c", '2'), (1, ":.x:", '2'), (2, "", '3')] {
        assert!(registry.by_id(id, hint).unwrap().schema.contains(doc), "{id} {hint}");
    }
    registry.purge("a");
    registry.purge("b");
    for (id, hint) in [(1, ""), (1, ":.y:c"), (2, "a")] {
        assert_eq!(registry.by_id(id, hint), None, "{id} {hint}");
    }
}

#[test]
fn a_soft_deleted_schema_keeps_its_id_and_a_hard_deleted_id_is_retired() {
    let mut registry = Fixture::new();
    registry.register("a", avro(1)).unwrap();
    let stored = registry.by_id(1, "").unwrap();
    assert_eq!(registry.delete("a", true), Err(Code::SubjectNotSoftDeleted));
    for (number, permanent, error) in [
        (2, false, Some(Code::VersionNotFound)),
        (1, true, Some(Code::VersionNotSoftDeleted)),
        (1, false, None),
        (1, false, Some(Code::VersionSoftDeleted)),
    ] {
        let change =
            Change::DeleteVersion { subject: Subject::parse("a"), version: Version::Number(number), permanent };
        assert_eq!(registry.change(change).err(), error);
    }
    assert_eq!(registry.delete("a", false), Err(Code::SubjectSoftDeleted));
    assert_eq!(registry.register("a", avro(1)), Ok((1, 2)));
    registry.purge("a");
    registry.compact_and_restart();
    assert_eq!(registry.register("a", avro(1)), Ok((2, 1)));
    assert_eq!(registry.import(&[entry("b", 1, 1, avro(2))]), Err(Code::NotPermitted));
    assert_eq!(registry.import(&[entry("b", 1, 1, stored)]), Ok(()));
}

#[test]
fn a_reference_keeps_its_target() {
    let mut registry = Fixture::new();
    assert_eq!(registry.register("outer", referencing("inner", -1)), Err(Code::InvalidSchema));
    registry.register("inner", avro(1)).unwrap();
    registry.register("outer", referencing("inner", -1)).unwrap();
    let outer = registry.by_id(2, "").unwrap();
    assert_eq!(outer.references[0].version, 1);
    for permanent in [false, true] {
        assert_eq!(registry.delete("inner", permanent), Err(Code::ReferenceExists));
        registry.delete("outer", permanent).unwrap();
        registry.delete("inner", permanent).unwrap();
    }
    registry.register("inner", avro(2)).unwrap();
    assert_eq!(registry.import(&[entry("outer", 1, 2, outer.clone())]), Err(Code::NotPermitted));
    assert_eq!(registry.register("outer", referencing("inner", 1)), Ok((4, 1)));
    assert_ne!(registry.by_id(4, "").unwrap().guid, outer.guid);
}

#[test]
fn the_narrowest_level_selects_directions_and_versions() {
    let primitive = |name: &str| text(&json!(name).to_string());
    for (level, accepted) in [
        ("NONE", "int long double"),
        ("BACKWARD", "long double"),
        ("BACKWARD_TRANSITIVE", "double"),
        ("FORWARD", "int long"),
        ("FORWARD_TRANSITIVE", "int"),
        ("FULL", "long"),
        ("FULL_TRANSITIVE", ""),
    ] {
        let mut registry = Fixture::new();
        registry.configure("", json!({ "compatibility": "none" }));
        for name in ["int", "double", "long"] {
            registry.register(":.x:a", primitive(name)).unwrap();
        }
        registry.configure(":.x:", json!({ "compatibility": level }));
        registry.configure(":.x:a", json!({ "normalize": true }));
        for name in ["int", "long", "double"] {
            let problems = registry.catalog.check(&Subject::parse(":.x:a"), None, &primitive(name), false).unwrap();
            assert_eq!(problems.is_empty(), accepted.contains(name), "{level} {name}: {problems:?}");
        }
    }
}

#[test]
fn metadata_is_inherited_merged_and_numbered() {
    let metadata = |properties: Value| Some(json!({ "properties": properties }));
    let mut registry = Fixture::new();
    registry.configure("", json!({ "defaultMetadata": metadata(json!({ "major": "0", "team": "a" })), "future": 1 }));
    registry.configure("a", json!({ "compatibilityGroup": "major" }));
    let first = SchemaBody { metadata: metadata(json!({ "major": 1, "confluent:version": "0" })), ..avro(1) };
    for (body, expected) in [
        (first.clone(), Ok((1, 1))),
        (first, Ok((1, 1))),
        (avro(2), Ok((2, 2))),
        (avro(1), Ok((1, 1))),
        (SchemaBody { version: Some(9), ..avro(1) }, Err(Code::InvalidSchema)),
        (SchemaBody { version: Some(-1), ..avro(1) }, Ok((3, 3))),
        (text(r#""int""#), Err(Code::Incompatible)),
        (SchemaBody { metadata: metadata(json!({ "major": "2" })), ..text(r#""int""#) }, Ok((4, 4))),
        (SchemaBody { rule_set: Some(json!({ "domainRules": [{ "name": "r" }] })), ..text("") }, Ok((5, 5))),
        (SchemaBody { rule_set: Some(json!({ "domainRules": 1 })), ..text("") }, Err(Code::InvalidRuleSet)),
    ] {
        assert_eq!(registry.register("a", body.clone()), expected, "{body:?}");
    }
    let state = registry.catalog.read();
    let subject = Subject::parse("a");
    let found = state.latest_with_metadata(&subject, &[("major".into(), "1".into())], Deleted::Exclude).unwrap();
    assert_eq!(found.body().metadata, metadata(json!({ "major": "1", "team": "a", "confluent:version": "3" })));
    assert_eq!(state.config(&subject, true).unwrap().other["future"], json!(1));
}

#[test]
fn modes_restrict_new_versions() {
    let mut registry = Fixture::new();
    registry.register("a", avro(1)).unwrap();
    assert_eq!(registry.register("a", entry("a", 5, 9, avro(2))), Err(Code::NotPermitted));
    assert_eq!(registry.set_mode("", Mode::Import, false), Err(Code::NotPermitted));
    registry.set_mode("", Mode::Import, true).unwrap();
    assert_eq!(registry.register("a", avro(2)), Err(Code::NotPermitted));
    assert_eq!(registry.register("a", entry("a", 5, 9, avro(2))), Ok((9, 5)));
    registry.set_mode("a", Mode::ReadWrite, false).unwrap();
    for (mode, expected) in [(Mode::ReadOnlyOverride, Err(Code::NotPermitted)), (Mode::ReadOnly, Ok((10, 6)))] {
        registry.set_mode("", mode, false).unwrap();
        assert_eq!(registry.register("a", avro(1)), Ok((1, 1)));
        assert_eq!(registry.register("a", avro(3)), expected);
    }
}

#[test]
fn imported_text_stays_verbatim_and_clients_find_it() {
    let proto = |source: &str| SchemaBody { schema_type: Some("PROTOBUF".to_owned()), ..text(source) };
    let edition = proto(r#"edition = "2099"; message M {}"#);
    let path = "google/protobuf/empty.proto";
    let unlisted = proto(&format!(r#"syntax = "proto3"; import "{path}"; message M {{}}"#));
    let references = vec![SchemaReference { name: path.to_owned(), subject: path.to_owned(), version: 1 }];
    let guid = Some(Uuid::from_u128(7).to_string());
    let mut registry = Fixture::new();
    let batch = [
        entry("a", 3, 7, SchemaBody { guid: guid.clone(), ..avro(1) }),
        entry("e", 1, 8, edition.clone()),
        entry(path, 1, 9, proto(r#"syntax = "proto3"; package google.protobuf; message Empty {}"#)),
        entry("p", 1, i32::MAX, SchemaBody { references, ..unlisted.clone() }),
    ];
    registry.import(&batch).unwrap();
    assert_eq!(registry.by_id(7, ""), Some(SchemaBody { id: Some(7), guid, ..avro(1) }));
    assert_eq!(registry.register("a", text(&avro(1).schema.replace(' ', "\n"))), Ok((7, 3)));
    assert_eq!(registry.register("e", edition), Ok((8, 1)));
    assert_eq!(registry.register("p", unlisted), Ok((i32::MAX, 1)));
    assert_eq!(registry.register("a", avro(2)), Err(Code::NotPermitted), "no id is left");
    assert_eq!(registry.import(&[entry("b", 1, 1, avro(1)), entry("c", 1, 1, avro(2))]), Err(Code::NotPermitted));
}

#[test]
fn a_full_registry_refuses_the_runaway_subject_first_and_allows_deletion() {
    let mut registry = Fixture::new();
    registry.conditions.bytes_max = 200_000;
    assert!((0..1000).any(|number| registry.register("runaway", avro(number)).is_err()));
    assert!(registry.catalog.cache_bytes() <= CACHE_BYTES);
    registry.register("other", avro(-1)).unwrap();
    registry.conditions.bytes_max = 0;
    let error = registry.catalog.decide(&registration("other", avro(-2)), &registry.conditions).unwrap_err();
    assert!(!error.message.contains("runaway") && error.message.contains("schema.registry.max.bytes"), "{error}");
    registry.purge("runaway");
    assert!(registry.catalog.read().bytes() < 40_000);
}

#[test]
fn an_interrupted_registration_continues_only_with_the_same_inputs() {
    let mut registry = Fixture::new();
    registry.configure("a", json!({ "compatibility": "BACKWARD_TRANSITIVE" }));
    registry.import(&[1, 2, 3].map(|number| entry("a", number, number, avro(number)))).unwrap();
    registry.catalog.time_slice = std::time::Duration::ZERO;
    let finish = |registry: &mut Fixture, body: SchemaBody| {
        let mut results = (0..20).map(|_| registry.register("a", body.clone()).map(|(_, version)| version)).enumerate();
        results.find(|(_, result)| *result != Err(Code::Unavailable)).unwrap()
    };
    assert_eq!(finish(&mut registry, avro(4)), (5, Ok(4)), "after each form, and between the comparisons");
    for _ in 0..3 {
        assert_eq!(registry.register("a", avro(5)), Err(Code::Unavailable));
    }
    registry.import(&[entry("a", 5, 5, text(r#""int""#))]).unwrap();
    assert_eq!(finish(&mut registry, avro(5)).1, Err(Code::Incompatible));
}

#[test]
fn concurrent_requests_parse_a_large_schema_once() {
    let fields: Vec<_> = (0..3000).map(|number| json!({ "name": format!("field{number}"), "type": "int" })).collect();
    let body = text(&json!({ "type": "record", "name": "R", "fields": fields }).to_string());
    let schema = crate::StoredSchema::new(".", body).unwrap();
    let catalog = Catalog::new(0);
    std::thread::scope(|scope| {
        let threads = [(); 2].map(|()| scope.spawn(|| catalog.parsed(&schema).unwrap()));
        let [first, second] = threads.map(|thread| thread.join().unwrap());
        assert!(std::sync::Arc::ptr_eq(&first, &second));
    });
}

/// The file has the keys and values that a node wrote. It must not change.
#[test]
fn a_log_of_metadata_version_7_keeps_its_ids_and_pins() {
    let mut registry = Fixture::new();
    registry.conditions.id_epoch = "de20d2b6-6e3e-f1d9-0000-000000000007".parse().unwrap();
    for line in include_str!("level-7.tsv").lines() {
        let mut parts = line.split('\t').map(Into::into);
        registry.append(Record { key: parts.next().unwrap(), value: parts.next() });
    }
    registry.compact_and_restart();
    let [int, long] = [r#""int""#, r#""long""#].map(text);
    assert_eq!(registry.register("kept", int.clone()), Ok((1, 1)));
    assert!(registry.register("kept", long.clone()).is_err(), "its level is FULL");
    assert_eq!(registry.register("new", avro(1)), Ok((100_003, 1)));
    assert!(registry.import(&[entry("gone", 1, 100_002, int)]).is_err());
    registry.import(&[entry("gone", 1, 100_002, long)]).unwrap();
}
