//! Tests JSON Schema with generated schemas and payloads. The `jsonschema` crate is the reference
//! for what is valid.

use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::{DRAFT_2020, JsonSchema, parse_with};
use crate::json::compatibility::includes;
use crate::testing::{mutate, seeds};
use crate::{Policy, Strictness, StringFormats};

const NAMES: [&str; 4] = ["a", "b", "ab", "é\n"];
const PATTERNS: [&str; 3] = ["^a", "b$", "^.$"];
const TYPES: [&str; 6] = ["boolean", "integer", "number", "string", "array", "object"];

fn pick<T: Copy>(rng: &mut StdRng, options: &[T]) -> T {
    options[rng.random_range(0..options.len())]
}

fn instance(rng: &mut StdRng, depth: u32) -> Value {
    let count = rng.random_range(0..4);
    match rng.random_range(0..if depth == 0 { 4 } else { 9 }) {
        0 => json!(pick(rng, &[None, Some(true)])),
        1 => json!(count - 1),
        2 => json!(pick(rng, &[-0.5, 1.0, 1.5, 3.0])),
        3 => json!(pick(rng, &NAMES)),
        4 | 5 => (0..count).map(|_| instance(rng, depth - 1)).collect(),
        _ => (0..count).map(|_| (pick(rng, &NAMES), instance(rng, depth - 1))).collect(),
    }
}

/// Two generators with the same seed and different `changed` make schemas that differ in one place.
struct Generator {
    modern: bool,
    keywords: u32,
    changed: u32,
}

impl Generator {
    fn schema(&mut self, rng: &mut StdRng, depth: u32) -> Value {
        match rng.random_range(0..12) {
            0 | 1 if depth < 3 => json!(rng.random_bool(0.2)),
            2 if depth < 2 => json!({"$ref": "#"}),
            _ => (0..rng.random_range(1..=depth + 1)).map(|_| self.keyword(rng.random(), depth)).collect(),
        }
    }

    fn keyword(&mut self, seed: u64, depth: u32) -> (&'static str, Value) {
        let rng = &mut <StdRng as rand::SeedableRng>::seed_from_u64(seed);
        let mut kind = rng.random_range(0..if depth == 0 { 10 } else { 24 });
        self.keywords += 1;
        if self.keywords == self.changed && rng.random() {
            kind = rng.random_range(0..=kind);
        }
        let modern = self.modern;
        let mut sub = |rng: &mut StdRng| self.schema(rng, depth - 1);
        match kind {
            0 => ("type", json!(pick(rng, &TYPES))),
            1 => ("type", json!([pick(rng, &TYPES), "null"])),
            2 => ("enum", json!([instance(rng, 1), false])),
            3 => ("const", instance(rng, 0)),
            4 => {
                let keyword = pick(rng, &["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"]);
                (keyword, json!(pick(rng, &[-0.5, 0.0, 1.0, 1.5])))
            }
            5 => {
                let lower = ["minLength", "minItems", "minProperties", "minContains"];
                let upper = ["maxLength", "maxItems", "maxProperties", "maxContains"];
                (pick(rng, &[lower, upper].concat()), json!(rng.random_range(0..3)))
            }
            6 => ("multipleOf", json!(pick(rng, &[0.5, 1.0, 1.5, 3.0]))),
            7 => ("pattern", json!(pick(rng, &PATTERNS))),
            8 => ("uniqueItems", json!(rng.random_bool(0.7))),
            9 => ("required", json!([pick(rng, &NAMES)])),
            10..=12 => ("properties", (0..2).map(|_| (pick(rng, &NAMES), sub(rng))).collect()),
            13 => ("patternProperties", json!({pick(rng, &PATTERNS): sub(rng)})),
            14 | 15 => (pick(rng, &["additionalProperties", "items", "not"]), sub(rng)),
            16 => (if modern { "prefixItems" } else { "items" }, json!([sub(rng), sub(rng)])),
            17 => (pick(rng, &["contains", "propertyNames"]), sub(rng)),
            18 if modern => (pick(rng, &["unevaluatedItems", "unevaluatedProperties"]), sub(rng)),
            18 => ("additionalItems", sub(rng)),
            19 if rng.random() => ("dependencies", json!({pick(rng, &NAMES): [pick(rng, &NAMES)]})),
            19 => (if modern { "dependentSchemas" } else { "dependencies" }, json!({pick(rng, &NAMES): sub(rng)})),
            20 => ("allOf", json!([{"if": sub(rng), "then": sub(rng), "else": sub(rng)}])),
            _ => (pick(rng, &["allOf", "anyOf", "oneOf"]), (0..rng.random_range(1..4)).map(|_| sub(rng)).collect()),
        }
    }
}

fn variant(seed: u64, changed: u32) -> Value {
    let modern = seed.is_multiple_of(2);
    let mut schema = Generator { modern, keywords: 0, changed }.schema(&mut rand::SeedableRng::seed_from_u64(seed), 3);
    schema["$schema"] = json!(if modern { DRAFT_2020 } else { "http://json-schema.org/draft-07/schema#" });
    schema
}

#[test]
fn validation_is_correct_and_a_compatible_reader_accepts_all_that_the_writer_does() {
    let mut proven = 0;
    for (seed, mut rng) in seeds(300) {
        let instances: Vec<_> = (0..100).map(|_| instance(&mut rng, 3)).collect();
        let mut versions = Vec::new();
        for changed in 0..6 {
            let text = variant(seed, changed * rng.random_range(1..3));
            let Ok(schema) = parse_with(&text, &[]) else { continue };
            let reference = jsonschema::validator_for(&text).unwrap();
            let valid: Vec<_> = instances.iter().map(|instance| reference.is_valid(instance)).collect();
            for (instance, valid) in instances.iter().zip(&valid) {
                let result = schema.validate(instance.to_string().as_bytes(), StringFormats::Unchecked);
                assert_eq!(result.is_ok(), *valid, "seed {seed}: {text} {instance} {result:?}");
            }
            versions.push((text, schema, valid));
        }
        for (reader_text, reader, read) in &versions {
            for (writer_text, writer, written) in &versions {
                let case = || format!("seed {seed}: reader {reader_text}, writer {writer_text}");
                let included = includes(&reader.graph, &writer.graph);
                let accepted = reader.check_reads(writer, Policy::Strict).is_empty();
                assert!(accepted == included || accepted && reader.canonical().contains("oneOf"), "{}", case());
                if included {
                    let lost = (0..instances.len()).find(|index| written[*index] && !read[*index]);
                    assert_eq!(lost.map(|index| &instances[index]), None, "{}", case());
                    assert_eq!(reader.check_reads(writer, Policy::Lenient), [], "{}", case());
                    proven += usize::from(read != written);
                } else {
                    assert!(reader_text != writer_text, "{}", case());
                }
            }
        }
    }
    assert!(proven > 200, "{proven}");
}

#[test]
fn damaged_input_causes_no_panic() {
    for (seed, mut rng) in seeds(5000) {
        let text = String::from_utf8_lossy(&mutate(&mut rng, variant(seed, 0).to_string().as_bytes())).into_owned();
        crate::json_text::indent(&text);
        let strictness = pick(&mut rng, &[Strictness::New, Strictness::Stored]);
        let Ok(schema) = JsonSchema::parse(&text, &[], strictness, &|_| true) else { continue };
        for text in [schema.canonical(), &schema.normalized()] {
            let again = JsonSchema::parse(text, &[], strictness, &|_| true).unwrap();
            assert_eq!(again.canonical(), text, "seed {seed}");
            assert_eq!(again.check_reads(&schema, Policy::Strict), [], "seed {seed}");
        }
        let payload = instance(&mut rng, 3).to_string();
        let payload = mutate(&mut rng, payload.as_bytes());
        if schema.validate(&payload, StringFormats::Unchecked).is_ok() {
            assert!(schema.encode(&schema.decode(&payload).unwrap()).is_ok(), "seed {seed}");
        }
    }
}

/// Gives some subschemas a format. Most of [`NAMES`] are host names, and none is an address.
fn add_formats(rng: &mut StdRng, schema: &mut Value) {
    let Some(keywords) = schema.as_object_mut() else { return };
    for (keyword, value) in keywords.iter_mut() {
        match (keyword.as_str(), value) {
            ("const" | "enum", _) => {}
            ("properties" | "patternProperties" | "dependencies" | "dependentSchemas", Value::Object(named)) => {
                named.values_mut().for_each(|child| add_formats(rng, child));
            }
            (_, Value::Array(list)) => list.iter_mut().for_each(|child| add_formats(rng, child)),
            (_, child) => add_formats(rng, child),
        }
    }
    if rng.random_bool(0.3) {
        keywords.insert("format".to_owned(), json!(pick(rng, &["hostname", "ipv4"])));
    }
}

#[test]
fn checked_formats_are_exact_and_unchecked_ones_allow_what_any_validator_does() {
    let mut only_with_formats = 0;
    for (seed, mut rng) in seeds(1500) {
        let mut text = variant(seed, 0);
        add_formats(&mut rng, &mut text);
        let Ok(schema) = parse_with(&text, &[]) else { continue };
        let references =
            [true, false].map(|on| jsonschema::options().should_validate_formats(on).build(&text).unwrap());
        for _ in 0..50 {
            let instance = instance(&mut rng, 2);
            let [with, without] = references.each_ref().map(|reference| reference.is_valid(&instance));
            let allows = |formats| schema.validate(instance.to_string().as_bytes(), formats).is_ok();
            assert_eq!(allows(StringFormats::Checked), with, "seed {seed}: {text} {instance}");
            assert!(allows(StringFormats::Unchecked) || !(with || without), "seed {seed}: {text} {instance}");
            only_with_formats += usize::from(with && !without);
        }
    }
    assert!(only_with_formats > 50, "{only_with_formats}");
}
