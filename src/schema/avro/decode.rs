//! Decodes an Avro binary payload to JSON.
//!
//! It differs from Avro's JSON encoding in two ways: a union is wrapped only if the encoder would
//! otherwise choose another branch, and a decimal is a string such as `"12.50"`.

use super::AvroSchema;
use super::binary::{Input, PayloadResult, in_field, invalid};
use super::branch::{Notation, Shape, StepBudget};
use super::document::{Json, KeyOrder, separate, write_key};
use super::types::{Kind, Node, NodeId, Record, Union};
use crate::limits::{AVRO_DIGITS, DECODED_BYTES};

/// Returns the payload as JSON. It must be valid, which bounds the recursion.
pub fn decode(schema: &AvroSchema, payload: &[u8]) -> PayloadResult<String> {
    let mut decoder = Decoder { nodes: &schema.nodes, budget: StepBudget::default(), out: String::new() };
    if schema.is_raw() {
        decoder.bytes(&schema.nodes[schema.root], payload)?;
    } else {
        decoder.value(&mut Input::new(payload), schema.root)?;
    }
    decoder.check_size(0)?;
    Ok(decoder.out)
}

struct Decoder<'a> {
    nodes: &'a [Node],
    budget: StepBudget,
    out: String,
}

impl<'a> Decoder<'a> {
    /// Writes one value, and returns its shape for an enclosing union.
    fn value(&mut self, input: &mut Input<'a>, id: NodeId) -> PayloadResult<Shape<'a>> {
        self.check_size(0)?;
        let node = &self.nodes[id];
        match &node.kind {
            Kind::Null => Ok(self.scalar(Json::Null)),
            Kind::Boolean => Ok(self.scalar(Json::Bool(input.boolean()?))),
            Kind::Int | Kind::Long => Ok(self.scalar(Json::Number(input.long()?.to_string().into()))),
            Kind::Float => Ok(self.scalar(floating(f32::from_le_bytes(input.array()?)))),
            Kind::Double => Ok(self.scalar(floating(f64::from_le_bytes(input.array()?)))),
            Kind::Bytes => self.bytes(node, input.bytes()?),
            Kind::Fixed(size) => self.bytes(node, input.take(*size)?),
            Kind::String => self.string(input.string()?),
            Kind::Enum(values) => self.string(&values.symbols[input.index(values.symbols.len(), "enum")?]),
            Kind::Array(inner) => self.array(input, *inner),
            Kind::Map(inner) => self.map(input, *inner),
            Kind::Record(record) => self.record(input, record),
            Kind::Union(union) => self.union(input, union),
        }
    }

    fn scalar(&mut self, value: Json) -> Shape<'a> {
        value.write(&mut self.out, KeyOrder::Written);
        Shape::Scalar(value)
    }

    fn string(&mut self, text: &str) -> PayloadResult<Shape<'a>> {
        self.check_size(text.len())?;
        Ok(self.scalar(Json::String(text.into())))
    }

    fn bytes(&mut self, node: &Node, bytes: &[u8]) -> PayloadResult<Shape<'a>> {
        self.check_size(bytes.len())?;
        let text = match node.decimal {
            Some(decimal) => decimal.format(bytes),
            None => Some(bytes.iter().copied().map(char::from).collect()),
        };
        self.string(&text.ok_or_else(|| invalid(format!("a decimal exceeds {AVRO_DIGITS} digits")))?)
    }

    fn array(&mut self, input: &mut Input<'a>, inner: NodeId) -> PayloadResult<Shape<'a>> {
        self.out.push('[');
        input.items(|input| {
            separate(&mut self.out);
            self.value(input, inner).map(drop)
        })?;
        self.out.push(']');
        Ok(Shape::Array)
    }

    fn map(&mut self, input: &mut Input<'a>, inner: NodeId) -> PayloadResult<Shape<'a>> {
        let mut keys = Vec::new();
        self.out.push('{');
        input.items(|input| {
            let key = input.string()?;
            self.check_size(key.len())?;
            write_key(&mut self.out, key);
            keys.push(key);
            self.value(input, inner).map(drop)
        })?;
        self.out.push('}');
        Ok(Shape::Object(keys))
    }

    fn record(&mut self, input: &mut Input<'a>, record: &'a Record) -> PayloadResult<Shape<'a>> {
        self.out.push('{');
        for field in &record.fields {
            write_key(&mut self.out, &field.name);
            self.value(input, field.node).map_err(|error| in_field(error, &field.name))?;
        }
        self.out.push('}');
        Ok(Shape::Object(record.fields.iter().map(|field| &*field.name).collect()))
    }

    fn union(&mut self, input: &mut Input<'a>, union: &Union) -> PayloadResult<Shape<'a>> {
        let branch = input.index(union.branches.len(), "union")?;
        let start = self.out.len();
        let shape = self.value(input, union.branches[branch])?;
        // Name the branch only if the encoder would not find it again from the bare value.
        if shape.wrapped(self.nodes, union).is_some()
            || shape.choose(self.nodes, union, Notation::Payload, &mut self.budget)? != Some(branch)
        {
            let mut wrapper = "{".to_owned();
            write_key(&mut wrapper, &self.nodes[union.branches[branch]].label());
            self.out.insert_str(start, &wrapper);
            self.out.push('}');
        }
        Ok(shape)
    }

    /// Fails if the output would exceed its limit after `further` more bytes.
    fn check_size(&self, further: usize) -> PayloadResult<()> {
        if self.out.len() + further > DECODED_BYTES {
            return Err(invalid(format!("the JSON exceeds {DECODED_BYTES} bytes")));
        }
        Ok(())
    }
}

/// The shortest digits that give the same value again.
fn floating(value: impl std::fmt::Debug) -> Json {
    match format!("{value:?}").as_str() {
        "NaN" => Json::String("NaN".into()),
        "inf" => Json::String("Infinity".into()),
        "-inf" => Json::String("-Infinity".into()),
        digits => Json::Number(digits.into()),
    }
}
