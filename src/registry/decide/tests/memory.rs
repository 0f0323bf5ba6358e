//! Tests how the schema registry's memory limit is shared among topics, so that one cannot starve
//! the others.

use super::*;

const LIMIT: usize = 200_000;

fn limited() -> Fixture {
    let mut registry = Fixture::new();
    registry.conditions.bytes_max = LIMIT;
    registry
}

type Growth = fn(&mut Fixture, i32) -> Result<(), Code>;

fn fill(registry: &mut Fixture, grow: Growth) {
    assert_eq!((0..2000).find_map(|number| grow(registry, number).err()), Some(Code::NotPermitted));
}

/// Registers a schema under `subject`, then hard-deletes the subject.
fn churn(registry: &mut Fixture, subject: &str, number: i32) -> Result<(), Code> {
    registry.register(subject, avro(number)).map(|_| registry.purge(subject))
}

#[test]
fn no_growth_of_one_topic_takes_the_reserve() {
    let ways: [Growth; 9] = [
        |registry, n| registry.register(&format!("t-a.Event{n}"), avro(n)).map(drop),
        |registry, n| registry.register(&format!(":.c{n}:t-key"), avro(0)).map(drop),
        |registry, n| {
            let metadata = Some(json!({ "properties": { "note": format!("{n:500}") } }));
            registry.register("t", SchemaBody { metadata, ..avro(0) }).map(drop)
        },
        |registry, n| registry.register("t-value", avro(n)).and_then(|_| registry.delete("t-value", false)),
        |registry, n| churn(registry, "t-value", n),
        |registry, n| churn(registry, &format!(":.{n:0900}:t"), 0),
        |registry, n| registry.set_mode(&format!("t-E{n}"), Mode::ReadOnly, false),
        |registry, n| {
            let config = serde_json::from_value(json!({ "normalize": true })).unwrap();
            registry.change(Change::SetConfig { scope: Subject::parse(&format!("t-E{n}")), config }).map(drop)
        },
        |registry, n| {
            let name = |n: i32| format!("t-E{n:0900}");
            registry.register(&name(n), avro(n)).map(drop).inspect_err(|_| {
                (0..n).for_each(|n| registry.set_mode(&name(n), Mode::ReadOnly, false).unwrap());
            })
        },
    ];
    for (way, grow) in ways.into_iter().enumerate() {
        let mut registry = limited();
        // The topic never has half of the limit.
        for number in 1..=100 {
            registry.register(&format!("other{number}"), avro(-number)).unwrap();
        }
        fill(&mut registry, grow);
        registry.compact_and_restart();
        let bytes = registry.catalog.read().bytes();
        assert!(bytes > LIMIT / 4 * 3 && bytes <= LIMIT / 8 * 7, "way {way}: {bytes}");
        assert!((0..10).any(|n| registry.register("t-Last", avro(5000 + n)).is_err()), "way {way}");
        assert!(registry.catalog.read().bytes() <= LIMIT / 8 * 7, "way {way}");
        registry.register("orders-value", avro(-1000)).unwrap();
    }
}

#[test]
fn invented_names_and_further_heavy_topics_leave_memory_to_a_small_one() {
    let mut registry = limited();
    registry.conditions.has_topic = false;
    fill(&mut registry, |registry, n| registry.register(&format!("team.{n}-value"), avro(n)).map(drop));
    registry.conditions.has_topic = true;
    fill(&mut registry, |registry, n| registry.register("team.a-value", avro(n)).map(drop));
    fill(&mut registry, |registry, n| registry.register("team.b-value", avro(n)).map(drop));
    registry.register("orders-value", avro(-1)).unwrap();
}

#[test]
fn copies_of_a_shared_schema_are_limited() {
    let mut registry = limited();
    let large = text(&json!({ "type": "int", "note": "x".repeat(LIMIT / 4) }).to_string());
    assert_eq!((0..10).position(|n| registry.register(&format!("t-E{n}"), large.clone()).is_err()), Some(3));
}

#[test]
fn a_log_above_the_limit_loads_and_can_be_frozen_and_shrunk() {
    let mut registry = Fixture::new();
    for number in 0..300 {
        registry.register("t", avro(number)).unwrap();
    }
    registry.conditions.bytes_max = LIMIT;
    registry.compact_and_restart();
    assert_eq!(registry.register("t", avro(299)), Ok((300, 300)));
    assert_eq!(registry.register("other", avro(-1)), Err(Code::NotPermitted));
    registry.set_mode("t", Mode::ReadOnly, false).unwrap();
    registry.set_mode("t", Mode::ReadWrite, false).unwrap();
    registry.purge("t");
    registry.register("other", avro(-1)).unwrap();
}

/// The value is a stored format.
#[test]
fn a_pin_has_the_md5_of_its_topic() {
    let mut registry = Fixture::new();
    churn(&mut registry, "a-value", 0).unwrap();
    let value = registry.log.iter().rev().find_map(|record| record.value.clone()).unwrap();
    assert!(value.ends_with(br#","targets":[],"topic":"0cc175b9-c0f1-b6a8-31c3-99e269772661"}"#), "{value:?}");
}
