//! Helpers for the Protobuf tests, and three schemas in canonical form that cover the language.

mod compatibility;
mod dialects;
mod parsing;
mod payloads;

use super::*;
use crate::testing::{mutate, seeds};

const ORDER: &str = include_str!("order.proto");
const LEGACY: &str = include_str!("legacy.proto");
const EDITION: &str = include_str!("edition.proto");

fn schema(text: &str) -> ProtobufSchema {
    ProtobufSchema::parse(text, &[]).unwrap_or_else(|error| panic!("{error}: {text}"))
}

fn refusal(text: &str) -> String {
    ProtobufSchema::parse(text, &[]).err().unwrap_or_else(|| panic!("accepted: {text}")).to_string()
}

fn numbered(count: usize, item: impl Fn(usize) -> String) -> String {
    (1..=count).map(item).collect()
}

/// `content` as a length-delimited field.
fn wrap(number: u32, content: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::bytes::encode(number, &content.to_vec(), &mut bytes);
    bytes
}
