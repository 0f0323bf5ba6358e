//! Tests Avro with random schemas and payloads, intact and damaged.

use rand::RngExt;
use rand::rngs::StdRng;

use super::*;
use crate::avro::types::{Kind, NodeId, PRIMITIVES};
use crate::testing::{mutate, seeds};

/// Few names, so that they hide each other and collide with the keys of wrapped unions.
fn random_type(rng: &mut StdRng, depth: usize) -> String {
    let name = ["A", "B", "C", ".A", "n.A", "n.B", "n.int", "map"][rng.random_range(0..8)];
    let choice = rng.random_range(if depth == 0 { 0..9 } else { 4..18 });
    let mut inner = || random_type(rng, depth - 1);
    match choice {
        0..5 => format!("'{}'", PRIMITIVES[rng.random_range(0..8)].keyword()),
        5 => format!("'{name}'"),
        6 => format!("{{'type':'enum','name':'{name}','symbols':['A','NaN'],'aliases':['B']}}"),
        7 => format!("{{'type':'fixed','name':'{name}','size':1}}"),
        8 => "{'type':'bytes','logicalType':'decimal','precision':1000,'scale':2}".to_owned(),
        9 => format!("{{'type':'array','items':{}}}", inner()),
        10 => format!("{{'type':'map','values':{}}}", inner()),
        11 => record(name, &[&format!("A={}", inner())]),
        12 | 13 => record(name, &[&format!("A={}", inner()), &format!("b={},'default':null", inner())]),
        _ => format!("[{},{},{}]", inner(), inner(), inner()),
    }
}

fn random_schema(rng: &mut StdRng) -> AvroSchema {
    std::iter::repeat_with(|| parse(&random_type(rng, 3), &[], Strictness::Stored)).find_map(Result::ok).unwrap()
}

/// A payload in the form that the encoder writes. `None` if it gets too deep.
fn random_payload(rng: &mut StdRng, schema: &AvroSchema, id: NodeId, depth: usize) -> Option<Vec<u8>> {
    let depth = depth.checked_sub(1)?;
    let pick = rng.random_range(0..3);
    let text = [&b"\x02A"[..], b"\x06NaN", b"\x061.5"][pick].to_vec();
    let mut inner = |id| random_payload(rng, schema, id, depth);
    Some(match &schema.nodes[id].kind {
        Kind::Null => vec![],
        Kind::Boolean => vec![1],
        Kind::Int | Kind::Long | Kind::Fixed(_) => vec![b'A'],
        Kind::Enum(_) => vec![[0, 2, 2][pick]],
        Kind::Float => [-0.0, f32::NAN, rng.random()][pick].to_le_bytes().into(),
        Kind::Double => [1.5, f64::NAN, rng.random()][pick].to_le_bytes().into(),
        Kind::Bytes | Kind::String => text,
        Kind::Array(id) => [vec![4], inner(*id)?, inner(*id)?, vec![0]].concat(),
        Kind::Map(id) => [vec![2], text, inner(*id)?, vec![0]].concat(),
        Kind::Union(union) => [vec![2 * pick as u8], inner(union.branches[pick])?].concat(),
        Kind::Record(record) => {
            record.fields.iter().map(|field| inner(field.node)).collect::<Option<Vec<_>>>()?.concat()
        }
    })
}

#[test]
fn printed_schemas_keep_their_meaning() {
    for (seed, mut rng) in seeds(2000) {
        let intact = random_schema(&mut rng);
        let damaged = mutate(&mut rng, intact.canonical().as_bytes());
        let strictness = if rng.random() { Strictness::New } else { Strictness::Stored };
        let damaged = AvroSchema::parse(&String::from_utf8_lossy(&damaged), &[], strictness);
        for schema in damaged.iter().chain([&intact]) {
            let again = AvroSchema::parse(schema.canonical(), &[], Strictness::Stored).unwrap();
            assert_eq!(again.canonical(), schema.canonical(), "seed {seed}");
            assert_eq!(again.normalized(), schema.normalized(), "seed {seed}");
            assert_eq!(again.check_reads(schema), [], "seed {seed}");
            let other = random_schema(&mut rng);
            assert_eq!(again.check_reads(&other), schema.check_reads(&other), "seed {seed}");
        }
    }
}

#[test]
fn every_valid_payload_round_trips() {
    for (seed, mut rng) in seeds(3000) {
        let schema = random_schema(&mut rng);
        let Some(payload) = random_payload(&mut rng, &schema, schema.root, 8) else { continue };
        let decoded = schema.decode(&payload).unwrap();
        assert_eq!(schema.encode(&decoded).as_ref(), Ok(&payload), "seed {seed}: {decoded}");
        let from_json = schema.encode(&String::from_utf8_lossy(&mutate(&mut rng, decoded.as_bytes())));
        for damaged in from_json.into_iter().chain([mutate(&mut rng, &payload)]) {
            if schema.validate(&damaged).is_ok() {
                let decoded = schema.decode(&damaged).unwrap();
                serde_json::from_str::<serde::de::IgnoredAny>(&decoded).unwrap();
                assert_eq!(schema.encode(&decoded).and_then(|again| schema.decode(&again)), Ok(decoded), "seed {seed}");
            }
        }
    }
}
