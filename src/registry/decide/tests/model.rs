//! Tests that a schema id keeps its schema through seeded histories of changes, torn writes,
//! compaction and restores.

use super::*;
use crate::StoredVersion;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_base::mutation::{Mutation, plant};
use std::collections::{BTreeMap, BTreeSet};

const SCOPES: [&str; 7] = ["a", "b", "c", ":.x:a", ":.x:b", ":.x:", ""];

fn all_versions(catalog: &Catalog) -> Vec<StoredVersion> {
    let state = catalog.read();
    let subjects = state.subjects(":*:", Deleted::Include);
    subjects.flat_map(|subject| state.versions(subject, Deleted::Include).unwrap()).cloned().collect()
}

/// Returns the observable state of `catalog`, so that two catalogs can be compared.
fn observe(catalog: &Catalog, conditions: &Conditions) -> Value {
    let versions = all_versions(catalog);
    let state = catalog.read();
    let describe = |version: &StoredVersion| {
        json!([version.body(), state.dependents(version).len(), state.uses(&version.schema, Deleted::Exclude).count()])
    };
    let versions: Vec<Value> = versions.iter().map(describe).collect();
    let scopes = SCOPES.map(Subject::parse).map(|scope| {
        let next_id = state.ids.next(scope.context(), conditions);
        let held = state.holdings.of_topic(&scope);
        json!([state.config(&scope, false), state.mode(&scope, false), state.summary(&scope), next_id, held])
    });
    json!([versions, scopes, state.contexts(), state.status()])
}

fn random_change(rng: &mut StdRng) -> Change {
    let name = SCOPES[rng.random_range(0..5_usize)];
    let subject = Subject::parse(name);
    let scope = Subject::parse(SCOPES[rng.random_range(0..SCOPES.len())]);
    let permanent = rng.random_bool(0.5);
    let number: i32 = rng.random_range(1..5);
    let body = if rng.random_bool(0.2) { referencing("a", number) } else { avro(rng.random_range(0..12)) };
    match rng.random_range(0..22_u32) {
        0..8 => registration(name, body),
        8..10 => Change::Import { schemas: vec![entry(name, number, rng.random_range(1..20), body)], settings: vec![] },
        10..13 => Change::DeleteVersion { subject, version: Version::Number(number), permanent },
        13..17 => Change::DeleteSubject { subject, permanent },
        17 => Change::SetConfig { scope, config: serde_json::from_value(json!({ "compatibility": "NONE" })).unwrap() },
        18 => Change::DeleteConfig { scope },
        19 => Change::SetMode { scope, mode: Mode::ALL[rng.random_range(0..4_usize)], force: false },
        20 => Change::DeleteMode { scope },
        _ => Change::DeleteContext { context: ".x".to_owned() },
    }
}

fn run(seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut registry = Fixture::new();
    // What clients have seen of each id, and which of those ids a restore has lost.
    let mut seen: BTreeMap<(String, i32), Vec<SchemaBody>> = BTreeMap::new();
    let mut lost: BTreeSet<i32> = BTreeSet::new();
    // Half of the seeds can restore a log without a marker.
    if seed.is_multiple_of(2) {
        registry.register("a", avro(0)).unwrap();
    }
    let mut backup = registry.log.clone();
    for step in 1..200_u128 {
        let place = format!("seed {seed}, step {step}");
        registry.conditions.now_ms += 10_000;
        let conditions = registry.conditions;
        match rng.random_range(0..40_u32) {
            0 => backup.clone_from(&registry.log),
            1 => {
                registry.load(compact(&backup, true, || rng.random_bool(0.5)));
                // Nothing detects a start from snapshots, which is safe before the first marker.
                if backup.is_empty() && seed % 4 == 1 {
                    registry.conditions.has_run_since_formation = false;
                } else {
                    registry.conditions.id_epoch = Uuid::from_u128(step);
                }
                let state = registry.catalog.read();
                lost.extend(seen.keys().filter(|(context, id)| state.ids.pin(context, *id).is_none()).map(|key| key.1));
            }
            6 => {
                registry.conditions.metadata_offset += 1;
                registry.conditions.registered_at += 1;
            }
            2..6 => {
                let expected = observe(&registry.catalog, &conditions);
                let (read, unread) = registry.log.split_at(rng.random_range(0..=registry.log.len()));
                let overtaken = replay(&[read.to_vec(), compact(unread, false, || rng.random_bool(0.7))].concat());
                assert_eq!(observe(&overtaken, &conditions), expected, "overtaken reader: {place}");
                registry.load(compact(&registry.log, true, || rng.random_bool(0.5)));
                assert_eq!(observe(&registry.catalog, &conditions), expected, "compaction: {place}");
            }
            _ => {
                let change = random_change(&mut rng);
                // The registry cannot know the schema of a lost id, so it trusts an import of one.
                if matches!(&change, Change::Import { schemas, .. } if lost.contains(&schemas[0].id.unwrap())) {
                    continue;
                }
                let Ok((mut records, _)) = registry.catalog.decide(&change, &conditions) else { continue };
                let is_torn = rng.random_bool(0.15);
                if is_torn {
                    records.truncate(rng.random_range(0..=records.len()));
                }
                records.into_iter().for_each(|record| registry.append(record));
                let repeated = registry.catalog.decide(&change, &conditions).map_or(0, |(records, _)| records.len());
                assert!(is_torn || repeated == 0, "{change:?} is not idempotent: {place}");
            }
        }
        for StoredVersion { schema, .. } in all_versions(&registry.catalog) {
            let state = registry.catalog.read();
            let targets = schema.references.iter().map(|to| &state.resolve(&schema.target(to)).expect(&place).schema);
            let meaning: Vec<_> = targets.chain([&schema]).map(|part| text(&part.text)).collect();
            let first = seen.entry((schema.context().to_owned(), schema.id)).or_insert_with(|| meaning.clone());
            assert_eq!(*first, meaning, "id {} changed its schema: {place}", schema.id);
        }
    }
}

#[test]
fn an_id_keeps_its_schema_and_every_replay_gives_the_same_state() {
    (0..100).for_each(run);
}

#[test]
fn a_copy_fits_into_exactly_the_memory_that_it_takes() {
    for seed in 0..50 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut source = Fixture::new();
        for _ in 0..100 {
            let _ = source.change(random_change(&mut rng));
        }
        let export = |registry: &Fixture| {
            let mut bodies: Vec<_> = all_versions(&registry.catalog).iter().map(StoredVersion::body).collect();
            bodies.sort_by_key(|body| body.references.len());
            bodies
        };
        let mut unlimited = Fixture::new();
        let mut copy = Fixture::new();
        for batch in export(&source).chunks(2) {
            unlimited.import(batch).unwrap_or_else(|code| panic!("seed {seed}: {code:?}"));
            copy.conditions.bytes_max = unlimited.catalog.read().bytes() - 1;
            assert_eq!(copy.import(batch), Err(Code::NotPermitted), "seed {seed}");
            copy.conditions.bytes_max += 1;
            assert_eq!(copy.import(batch), Ok(()), "seed {seed}");
        }
        assert!(copy.catalog.read().bytes() <= source.catalog.read().bytes(), "seed {seed}");
        assert_eq!(export(&copy), export(&source), "seed {seed}");
    }
}

#[test]
fn two_restores_of_one_backup_skip_to_different_ids_in_every_context() {
    let mut registry = Fixture::new();
    registry.register("a", avro(0)).unwrap();
    let backup = registry.log.clone();
    for (epoch, first_id) in [(1, 100_061), (2, 100_121)] {
        registry.load(backup.clone());
        registry.conditions.id_epoch = Uuid::from_u128(epoch);
        registry.conditions.now_ms += 60_000;
        assert_eq!(registry.register("a", avro(1)), Ok((first_id + 1, 2)));
        registry.compact_and_restart();
        assert_eq!(registry.register(":.new:a", avro(1)), Ok((first_id, 1)));
    }
}

#[test]
fn a_restarted_writer_skips_once_and_keeps_its_own_schemas_distinct() {
    let mut registry = Fixture::new();
    registry.register("a", avro(0)).unwrap();
    registry.conditions.now_ms += 60_000;
    registry.conditions.metadata_offset = 9;
    registry.conditions.registered_at = 7;
    assert_eq!(registry.register("a", avro(1)), Ok((1_062, 2)));
    registry.compact_and_restart();
    assert_eq!(registry.register("a", avro(2)), Ok((1_063, 3)));
    let state = registry.catalog.read();
    assert!(!state.ids.may_be_foreign(state.ids.get(".", 1).unwrap()));
}

#[test]
fn the_model_notices_reused_ids() {
    for mistake in [Mutation::ReuseLostSchemaIds, Mutation::ForgetHighestSchemaId] {
        let _planted = plant(mistake);
        let panic = std::panic::catch_unwind(|| (0..100).for_each(run)).unwrap_err();
        let message = panic.downcast_ref::<String>().unwrap();
        assert!(message.contains("changed its schema"), "{mistake:?}: {message}");
    }
}
