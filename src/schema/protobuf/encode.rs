//! Builds a payload from Protobuf's JSON mapping. A field may have its `.proto` or its JSON name.
//!
//! The JSON is parsed one level at a time, so numbers keep their digits and no tree is built.

use super::model::{Field, JsonForm, Message, Model};
use super::validate::{deeper, validate};
use crate::PayloadError;
use base64::prelude::{BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD, Engine};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::DynamicMessage;
use prost_types::field_descriptor_proto::Type;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

type Encoded = Result<Vec<u8>, PayloadError>;
type Object<'a> = BTreeMap<String, &'a RawValue>;

pub fn encode(model: &Model, message: &Message, json: &str) -> Encoded {
    let json: &RawValue =
        serde_json::from_str(json).map_err(|error| PayloadError::new(format!("invalid JSON: {error}")))?;
    let payload = Encoder { model }.message(message, json.get(), 0)?;
    // This finds missing required fields.
    validate(model, message, &payload, 0)?;
    Ok(payload)
}

struct Encoder<'a> {
    model: &'a Model,
}

impl Encoder<'_> {
    fn message(&self, message: &Message, json: &str, depth: usize) -> Encoded {
        let depth = deeper(depth)?;
        match &message.form {
            JsonForm::Object => self.members(message, parse(json, "an object")?, depth),
            JsonForm::Any => self.any(parse(json, "an object")?, depth),
            JsonForm::Unwrapped => self.field(&message.fields[0], json, depth),
            JsonForm::Value => {
                let name = match json.bytes().next() {
                    Some(b'n') => "null_value",
                    Some(b'"') => "string_value",
                    Some(b't' | b'f') => "bool_value",
                    Some(b'{') => "struct_value",
                    Some(b'[') => "list_value",
                    _ => "number_value",
                };
                self.field(&message.fields[message.field_names[name]], json, depth)
            }
            JsonForm::Text(descriptor) => {
                let value =
                    DynamicMessage::deserialize(descriptor.clone(), &mut serde_json::Deserializer::from_str(json));
                Ok(value.map_err(|_| expected(&format!("a {} as a string", message.name)))?.encode_to_vec())
            }
        }
    }

    fn members(&self, message: &Message, object: Object<'_>, depth: usize) -> Encoded {
        let mut values = BTreeMap::new();
        let mut oneofs = BTreeMap::new();
        for (name, json) in object {
            let refuse = |problem: String| Err(PayloadError::new(problem).within(&name));
            let Some(&index) = message.field_names.get(&name) else {
                return refuse(format!("{} has no such field", message.name));
            };
            let field = &message.fields[index];
            if json.get() == "null" && !self.holds_null(field) {
                continue;
            }
            if values.insert(index, json).is_some() {
                return refuse("the field is set under both of its names".to_owned());
            }
            if let Some(other) = field.oneof.and_then(|oneof| oneofs.insert(oneof, &field.name)) {
                return refuse(format!("{other} is also set, and is in the same oneof"));
            }
        }
        let mut bytes = Vec::new();
        for (index, json) in values {
            let field = &message.fields[index];
            bytes.extend(self.field(field, json.get(), depth).map_err(|error| error.within(&field.name))?);
        }
        Ok(bytes)
    }

    /// Whether JSON's `null` is a value of this field. For other fields, it means absence.
    fn holds_null(&self, field: &Field) -> bool {
        match field.kind {
            Type::Enum if !field.repeated => self.model.enums[field.target].is_null(),
            Type::Message if !field.repeated => matches!(self.model.messages[field.target].form, JsonForm::Value),
            _ => false,
        }
    }

    fn any(&self, mut object: Object<'_>, depth: usize) -> Encoded {
        if object.is_empty() {
            return Ok(Vec::new());
        }
        let type_url: String = parse(object.remove("@type").map_or("", RawValue::get), "a type URL in @type")?;
        let only = |name: &str| object.get(name).filter(|_| object.len() == 1).map(|json| json.get());
        let value = if let Some(message) = self.model.by_url(&type_url) {
            let value = match message.form {
                JsonForm::Object => self.members(message, object, deeper(depth)?)?,
                _ => self.message(message, only("value").ok_or_else(|| expected("only @type and value"))?, depth)?,
            };
            validate(self.model, message, &value, depth)?;
            value
        } else {
            base64(only("@value").ok_or_else(|| expected("a @type that the schema has, or base64 in @value"))?)?
        };
        Ok(prost_types::Any { type_url, value }.encode_to_vec())
    }

    /// All occurrences of a field, with their tags.
    fn field(&self, field: &Field, json: &str, depth: usize) -> Encoded {
        let mut bytes = Vec::new();
        if let Some(entry) = self.model.map_entry(field) {
            for (key, value) in parse::<Object<'_>>(json, "an object")? {
                let key =
                    if entry.fields[0].kind == Type::Bool { key } else { serde_json::Value::from(key).to_string() };
                let mut content = Vec::new();
                for (part, json) in entry.fields.iter().zip([&key, value.get()]) {
                    let value = self.value(part, json, deeper(depth)?).map_err(|error| error.within(&part.name))?;
                    put(&mut content, part.number, part.wire, &value);
                }
                put(&mut bytes, field.number, field.wire, &content);
            }
        } else if field.repeated {
            let mut packed = Vec::new();
            for (index, json) in parse::<Vec<&RawValue>>(json, "an array")?.into_iter().enumerate() {
                let content =
                    self.value(field, json.get(), depth).map_err(|error| error.within(&format!("[{index}]")))?;
                if field.packed { packed.extend(content) } else { put(&mut bytes, field.number, field.wire, &content) }
            }
            if !packed.is_empty() {
                put(&mut bytes, field.number, WireType::LengthDelimited, &packed);
            }
        } else {
            let content = self.value(field, json, depth)?;
            // Serializers omit defaults, and the bytes of a key select its partition.
            let is_default = content.iter().all(|byte| field.is_numeric() && *byte == 0);
            if field.has_presence || !is_default {
                put(&mut bytes, field.number, field.wire, &content);
            }
        }
        Ok(bytes)
    }

    /// One value, without tags or length.
    fn value(&self, field: &Field, json: &str, depth: usize) -> Encoded {
        let bits = match field.kind {
            Type::Message | Type::Group => return self.message(&self.model.messages[field.target], json, depth),
            Type::String => return parse(json, "a string").map(String::into_bytes),
            Type::Bytes => return base64(json),
            _ => self
                .bits(field, json)
                .ok_or_else(|| expected(&format!("a value of {}", self.model.type_name(field))))?,
        };
        let mut bytes = Vec::new();
        match field.wire {
            WireType::ThirtyTwoBit => bytes.extend((bits as u32).to_le_bytes()),
            WireType::SixtyFourBit => bytes.extend(bits.to_le_bytes()),
            _ => encode_varint(bits, &mut bytes),
        }
        Ok(bytes)
    }

    fn bits(&self, field: &Field, json: &str) -> Option<u64> {
        let unquoted: Option<String> = if json.starts_with('"') { serde_json::from_str(json).ok() } else { None };
        let text = unquoted.as_deref().unwrap_or(json);
        let is_special = matches!(text, "NaN" | "Infinity" | "-Infinity");
        let zigzag = |value: i64| ((value << 1) ^ (value >> 63)) as u64;
        Some(match field.kind {
            Type::Bool => json.parse::<bool>().ok()?.into(),
            Type::Float => text.parse::<f32>().ok().filter(|value| is_special || value.is_finite())?.to_bits().into(),
            Type::Double => text.parse::<f64>().ok().filter(|value| is_special || value.is_finite())?.to_bits(),
            Type::Uint32 | Type::Fixed32 => integer::<u32>(text)?.into(),
            Type::Uint64 | Type::Fixed64 => integer(text)?,
            Type::Int64 | Type::Sfixed64 => integer::<i64>(text)? as u64,
            Type::Sint32 => zigzag(integer::<i32>(text)?.into()),
            Type::Sint64 => zigzag(integer(text)?),
            Type::Enum if json == "null" => self.model.enums[field.target].is_null().then_some(0)?,
            Type::Enum => self.model.enums[field.target].numbers.get(text).copied().or_else(|| integer(text))? as u64,
            _ => integer::<i32>(text)? as u64,
        })
    }
}

/// Parses an integer. Also accepts `1.0` and `1e3`, within the range where a double is exact.
fn integer<T: TryFrom<i128>>(text: &str) -> Option<T> {
    let whole = || text.parse::<f64>().ok().filter(|value| value.fract() == 0.0 && value.abs() < 1e15);
    text.parse::<i128>().ok().or_else(|| whole().map(|value| value as i128))?.try_into().ok()
}

fn base64(json: &str) -> Encoded {
    let text: String = parse(json, "a base64 string")?;
    let engine = if text.contains(['-', '_']) { &BASE64_URL_SAFE_NO_PAD } else { &BASE64_STANDARD_NO_PAD };
    engine.decode(text.trim_end_matches('=')).map_err(|_| expected("a base64 string"))
}

fn put(bytes: &mut Vec<u8>, number: u32, wire: WireType, content: &[u8]) {
    encode_key(number, wire, bytes);
    if wire == WireType::LengthDelimited {
        encode_varint(content.len() as u64, bytes);
    }
    bytes.extend_from_slice(content);
    if wire == WireType::StartGroup {
        encode_key(number, WireType::EndGroup, bytes);
    }
}

/// Parses one JSON value. Drops the parser's error, which would quote the value.
fn parse<'a, T: serde::Deserialize<'a>>(json: &'a str, what: &str) -> Result<T, PayloadError> {
    serde_json::from_str(json).map_err(|_| expected(what))
}

fn expected(what: &str) -> PayloadError {
    PayloadError::new(format!("expected {what}"))
}
