//! Tests that the schema registry's CPU deadline refuses new work, and never affects a stored
//! schema.

use super::*;
use std::time::Duration;

fn typed(format: &str, schema: &str) -> SchemaBody {
    SchemaBody { schema_type: Some(format.to_owned()), ..text(schema) }
}

/// For each format, a schema that is not in canonical form, and a valid and an invalid payload.
fn samples() -> [(SchemaBody, [&'static str; 2]); 3] {
    [
        (text(r#"{ "type": "boolean" }"#), ["\x01", ""]),
        (typed("PROTOBUF", "message M { required bool a = 1; }"), ["\x08\x01", "\x08"]),
        (typed("JSON", r#"{ "pattern": "^a" }"#), [r#""a""#, r#""b""#]),
    ]
}

#[test]
fn a_timeout_is_an_error_and_is_not_remembered() {
    let subject = Subject::parse("a");
    for (body, _) in samples() {
        let mut registry = Fixture::new();
        let limit = std::mem::take(&mut registry.catalog.cpu_time_max);
        assert_eq!(registry.register("a", body.clone()), Err(Code::SchemaTooLarge));
        assert_eq!(registry.catalog.check(&subject, None, &body, false).unwrap_err().code, Code::SchemaTooLarge);
        registry.catalog.cpu_time_max = limit;
        assert_eq!(registry.register("a", body.clone()), Ok((1, 1)));

        let catalog = &mut registry.catalog;
        let versions = catalog.copy_versions(&subject, Deleted::Exclude).unwrap();
        let candidate = catalog.candidate(&subject, &body, false).unwrap();
        let parsed = catalog.parsed(&candidate.schema).unwrap();
        for (cpu_time_max, expected) in [(Duration::ZERO, Err(Code::SchemaTooLarge)), (limit, Ok(Vec::new()))] {
            catalog.cpu_time_max = cpu_time_max;
            let compared = catalog.incompatibilities(&subject, &candidate, &parsed, &versions, limit);
            assert_eq!(compared.map_err(|error| error.code), expected);
        }
    }
}

#[test]
fn a_stored_schema_works_on_the_slowest_node() {
    let subject = Subject::parse("a");
    for (body, payloads) in samples() {
        let mut source = Fixture::new();
        source.register("a", body.clone()).unwrap();
        source.compact_and_restart();
        source.catalog.cpu_time_max = Duration::ZERO;
        let mut copy = Fixture::new();
        copy.catalog.cpu_time_max = Duration::ZERO;
        copy.import(&[entry("a", 1, 1, source.by_id(1, "a").unwrap())]).unwrap();
        for mut registry in [source, copy] {
            assert_eq!(registry.register("a", body.clone()), Ok((1, 1)));
            let found = registry.catalog.lookup(&subject, &body, true, Deleted::Exclude).unwrap();
            let schema = registry.catalog.parsed(&found.schema).unwrap();
            assert_eq!(
                payloads.map(|payload| schema
                    .validate(&[0], payload.as_bytes(), rookery_schema::StringFormats::Unchecked)
                    .is_ok()),
                [true, false]
            );
        }
    }
}

#[tokio::test]
async fn slow_patterns_reach_the_deadline_except_in_simulated_time() {
    let slow = [1, 2].map(|number| json!({ "pattern": format!("{number}{}", r"\p{age=15.0}".repeat(300)) }));
    let body = typed("JSON", &json!({ "anyOf": slow }).to_string());
    let mut registry = Fixture::new();
    registry.catalog.cpu_time_max = Duration::from_millis(1);
    assert_eq!(registry.register("a", body.clone()), Err(Code::SchemaTooLarge));
    tokio::time::pause();
    assert_eq!(registry.register("a", body), Ok((1, 1)));
}
