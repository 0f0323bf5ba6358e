//! Encodes JSON as an Avro binary payload. A missing field takes its default, and an unknown field
//! is an error.

use super::AvroSchema;
use super::binary::{PayloadResult, deeper, in_field, in_item, invalid};
use super::branch::{Notation, Shape, StepBudget, bytes_of, non_finite};
use super::document::{Json, Member};
use super::types::{Kind, Node, NodeId, Record, Union};
use crate::PayloadError;
use crate::error::excerpt;
use crate::limits::{DECODED_BYTES, PAYLOAD_DEPTH};

pub fn encode(schema: &AvroSchema, text: &str) -> PayloadResult<Vec<u8>> {
    // A union can wrap the value at each level.
    let value = Json::parse(text, 2 * PAYLOAD_DEPTH + 1).map_err(invalid)?;
    let mut encoder =
        Encoder { nodes: &schema.nodes, notation: Notation::Payload, budget: StepBudget::default(), out: Vec::new() };
    if schema.is_raw() {
        let root = &schema.nodes[schema.root];
        return bytes_of(root, &value, Notation::Payload).ok_or_else(|| encoder.mismatch(root));
    }
    encoder.value(schema.root, &value, 0)?;
    Ok(encoder.out)
}

/// Whether `value` is a default for the type `id`, and fits into what is left of `budget`.
pub fn is_valid_default(nodes: &[Node], id: NodeId, value: &Json, budget: &mut StepBudget) -> bool {
    let mut encoder = Encoder { nodes, notation: Notation::Default, budget: std::mem::take(budget), out: Vec::new() };
    let is_valid = encoder.value(id, value, 0).is_ok();
    *budget = encoder.budget;
    is_valid
}

struct Encoder<'a> {
    nodes: &'a [Node],
    notation: Notation,
    /// Bounds the work, because defaults can expand exponentially without producing a byte.
    budget: StepBudget,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, id: NodeId, value: &Json, depth: usize) -> PayloadResult<()> {
        let text_bytes = match value {
            Json::Number(text) | Json::String(text) => text.len(),
            _ => value.members().iter().map(|member| 1 + member.0.len()).sum(),
        };
        self.budget.spend(4 + text_bytes)?;
        let node = &self.nodes[id];
        match (&node.kind, value) {
            (Kind::Union(union), _) => self.union(node, union, value, depth),
            (Kind::Record(record), Json::Object(members)) => self.record(record, members, deeper(depth)?),
            (Kind::Array(inner), Json::Array(items)) => {
                self.block(items, |encoder, item| encoder.value(*inner, item, deeper(depth)?))
            }
            (Kind::Map(inner), Json::Object(members)) => self.block(members, |encoder, (key, item)| {
                encoder.bytes(key.as_bytes());
                encoder.value(*inner, item, deeper(depth)?)
            }),
            _ => self.scalar(node, value).ok_or_else(|| self.mismatch(node)),
        }?;
        if self.out.len() > DECODED_BYTES {
            return Err(invalid(format!("the payload exceeds {DECODED_BYTES} bytes")));
        }
        Ok(())
    }

    fn scalar(&mut self, node: &Node, value: &Json) -> Option<()> {
        match (&node.kind, value) {
            (Kind::Null, Json::Null) => {}
            (Kind::Boolean, Json::Bool(value)) => self.out.push(u8::from(*value)),
            (Kind::Int, _) => self.long(value.number::<i32>()?.into()),
            (Kind::Long, _) => self.long(value.number()?),
            (Kind::Float, Json::String(_)) => self.out.extend((non_finite(value)? as f32).to_le_bytes()),
            (Kind::Double, Json::String(_)) => self.out.extend(non_finite(value)?.to_le_bytes()),
            (Kind::Float, _) => self.out.extend(value.number::<f32>().filter(|x| x.is_finite())?.to_le_bytes()),
            (Kind::Double, _) => self.out.extend(value.number::<f64>().filter(|x| x.is_finite())?.to_le_bytes()),
            (Kind::String, Json::String(text)) => self.bytes(text.as_bytes()),
            (Kind::Enum(values), Json::String(symbol)) => self.long(values.position(symbol)? as i64),
            (Kind::Bytes, _) => self.bytes(&bytes_of(node, value, self.notation)?),
            (Kind::Fixed(_), _) => self.out.extend(bytes_of(node, value, self.notation)?),
            _ => return None,
        }
        Some(())
    }

    fn union(&mut self, node: &Node, union: &Union, mut value: &Json, depth: usize) -> PayloadResult<()> {
        let shape = Shape::of(value);
        let mut branch = shape.wrapped(self.nodes, union).filter(|_| self.notation == Notation::Payload);
        match branch {
            Some(_) => value = &value.members()[0].1,
            None => branch = shape.choose(self.nodes, union, self.notation, &mut self.budget)?,
        }
        let branch = branch.ok_or_else(|| self.mismatch(node))?;
        self.long(branch as i64);
        self.value(union.branches[branch], value, depth)
    }

    fn record(&mut self, record: &Record, members: &[Member], depth: usize) -> PayloadResult<()> {
        let notation = self.notation;
        if notation == Notation::Payload
            && let Some((key, _)) = members.iter().find(|member| record.position(&member.0).is_none())
        {
            return Err(in_field(invalid("the schema has no such field"), key));
        }
        for (field, given) in record.pair(members) {
            self.notation = if given.is_some() { notation } else { Notation::Default };
            given
                .or(field.default.as_ref())
                .ok_or_else(|| invalid("it is missing, and has no default"))
                .and_then(|value| self.value(field.node, value, depth))
                .map_err(|error| in_field(error, &field.name))?;
        }
        self.notation = notation;
        Ok(())
    }

    /// Writes an array or a map as one block, followed by the count 0 that ends it.
    fn block<T>(&mut self, items: &[T], write: impl Fn(&mut Self, &T) -> PayloadResult<()>) -> PayloadResult<()> {
        if !items.is_empty() {
            self.long(items.len() as i64);
        }
        for (index, item) in items.iter().enumerate() {
            write(self, item).map_err(|error| in_item(error, index))?;
        }
        self.long(0);
        Ok(())
    }

    fn long(&mut self, value: i64) {
        prost::encoding::encode_varint(((value << 1) ^ (value >> 63)).cast_unsigned(), &mut self.out);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.long(bytes.len() as i64);
        self.out.extend_from_slice(bytes);
    }

    fn mismatch(&self, node: &Node) -> Box<PayloadError> {
        let expected = match (&node.kind, node.decimal) {
            _ if self.notation == Notation::Default => return invalid("it is missing, and its default is invalid"),
            (_, Some(decimal)) => format!("a decimal of precision {} and scale {}", decimal.precision, decimal.scale),
            (Kind::Bytes, _) => "a string of characters up to U+00FF".to_owned(),
            (Kind::Fixed(size), _) => format!("a string of {size} characters up to U+00FF"),
            (Kind::Enum(values), _) => format!("one of the symbols {}", values.symbols.join(", ")),
            (Kind::Union(union), _) => {
                // More would not fit into the excerpt.
                let labels: Vec<_> = union.branches.iter().take(100).map(|id| self.nodes[*id].label()).collect();
                format!("one of the types {}", labels.join(", "))
            }
            _ => format!("a value of type {}", node.label()),
        };
        invalid(format!("expected {}", excerpt(&expected)))
    }
}
