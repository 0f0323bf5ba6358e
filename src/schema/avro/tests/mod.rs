//! Helpers for the Avro tests. `tests/clients/schemas/avro_oracle.py` compares with Java's library.
//!
//! The JSON in these tests has `'` in place of `"`.

mod compatibility;
mod fuzz;
mod payloads;
mod schemas;

use super::AvroSchema;
use crate::{Reference, Strictness};

fn json(text: &str) -> String {
    text.replace('\'', "\"")
}

fn parse(text: &str, references: &[&str], strictness: Strictness) -> Result<AvroSchema, String> {
    let texts: Vec<_> = references.iter().map(|text| json(text)).collect();
    let references: Vec<_> = texts.iter().map(|text| Reference { name: "other", text }).collect();
    AvroSchema::parse(&json(text), &references, strictness).map_err(|error| error.to_string())
}

fn schema(text: &str) -> AvroSchema {
    parse(text, &[], Strictness::New).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// Each field is `name=type`, optionally followed by further attributes.
fn record(name: &str, fields: &[&str]) -> String {
    let fields: Vec<_> =
        fields.iter().map(|field| format!("{{'name':'{}}}", field.replacen('=', "','type':", 1))).collect();
    format!("{{'type':'record','name':'{name}','fields':[{}]}}", fields.join(","))
}

/// `length` records, each with two fields of the one before. The first has `fields`.
fn chain(length: usize, fields: &[&str]) -> AvroSchema {
    let link = |n: usize| {
        record(&format!("T{}", n + 1), &[&format!("a='T{n}','default':{{}}"), &format!("b='T{n}','default':{{}}")])
    };
    let links: Vec<_> = (1..length).map(link).collect();
    let types = format!("[{},{}]", record("T1", fields), links.join(","));
    parse(&format!("'T{length}'"), &[&types], Strictness::New).unwrap()
}

#[track_caller]
fn assert_fails<T>(result: Result<T, impl ToString>, expected: &str) {
    let error = result.err().map(|error| error.to_string());
    assert!(error.as_ref().is_some_and(|error| error.contains(expected)), "expected {expected}, got {error:?}");
}
