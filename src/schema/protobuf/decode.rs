//! Writes a payload in Protobuf's JSON mapping, without building a tree of values.
//!
//! Fields have their `.proto` names, and those without presence show their defaults. Unknown fields
//! are omitted. An `Any` of a type that the schema lacks keeps its bytes, in base64 under `@value`.

use super::model::{Field, JsonForm, Message, Model};
use super::validate::{deeper, next_field, number, validate};
use crate::PayloadError;
use crate::limits::DECODED_BYTES;
use base64::prelude::{BASE64_STANDARD, Engine};
use prost_reflect::DynamicMessage;
use prost_types::field_descriptor_proto::Type;
use std::collections::BTreeMap;

type WriteResult = Result<(), PayloadError>;

pub fn decode(model: &Model, message: &Message, payload: &[u8]) -> Result<String, PayloadError> {
    if payload.len() > DECODED_BYTES {
        return Err(PayloadError::new(format!("the payload exceeds {DECODED_BYTES} bytes")));
    }
    validate(model, message, payload, 0)?;
    let mut decoder = Decoder { model, json: String::new() };
    decoder.message(message, &[payload], 0)?;
    Ok(decoder.json)
}

/// The content of each occurrence of a field, by the field's index.
struct Occurrences<'a>(BTreeMap<usize, Vec<&'a [u8]>>);

impl<'a> Occurrences<'a> {
    /// Merges `parts`, the occurrences of one message. The last field of a oneof wins.
    fn read(message: &Message, parts: &[&'a [u8]]) -> Result<Self, PayloadError> {
        let mut fields: BTreeMap<_, _> = message.implicit.iter().map(|index| (*index, Vec::new())).collect();
        let mut oneofs = BTreeMap::new();
        for mut part in parts.iter().copied() {
            while !part.is_empty() {
                let (number, content) = next_field(&mut part)?;
                let Some((index, field)) = message.field(number) else { continue };
                if let Some(other) = field.oneof.and_then(|oneof| oneofs.insert(oneof, index))
                    && other != index
                {
                    fields.remove(&other);
                }
                fields.entry(index).or_default().push(content);
            }
        }
        Ok(Self(fields))
    }

    fn of(&self, index: usize) -> &[&'a [u8]] {
        self.0.get(&index).map_or(&[], Vec::as_slice)
    }
}

struct Decoder<'a> {
    model: &'a Model,
    json: String,
}

impl Decoder<'_> {
    fn message(&mut self, message: &Message, parts: &[&[u8]], depth: usize) -> WriteResult {
        let depth = deeper(depth)?;
        let found = Occurrences::read(message, parts)?;
        match &message.form {
            JsonForm::Object => {
                self.push("{")?;
                self.members(message, &found, depth)?;
                self.push("}")
            }
            // The fields of `Any` are `type_url` and `value`.
            JsonForm::Any => self.any(&String::from_utf8_lossy(last(found.of(0))), last(found.of(1)), depth),
            JsonForm::Value | JsonForm::Unwrapped => match found.0.first_key_value() {
                Some((index, parts)) => self.field(&message.fields[*index], parts, depth),
                None => self.push("null"),
            },
            JsonForm::Text(descriptor) => {
                let value = DynamicMessage::decode(descriptor.clone(), &*parts.concat()).ok();
                let json = value.and_then(|value| serde_json::to_string(&value).ok());
                self.push(&json.ok_or_else(|| PayloadError::new(format!("not a valid {}", message.name)))?)
            }
        }
    }

    fn members(&mut self, message: &Message, found: &Occurrences<'_>, depth: usize) -> WriteResult {
        for (index, parts) in &found.0 {
            let field = &message.fields[*index];
            self.comma();
            self.json.extend(["\"", &field.name, "\":"]);
            self.field(field, parts, depth).map_err(|error| error.within(&field.name))?;
        }
        Ok(())
    }

    fn any(&mut self, url: &str, content: &[u8], depth: usize) -> WriteResult {
        if url.is_empty() && content.is_empty() {
            return self.push("{}");
        }
        self.push(&format!("{{\"@type\":{}", serde_json::Value::from(url)))?;
        let Some(message) = self.model.by_url(url) else {
            return self.push(&format!(",\"@value\":\"{}\"}}", BASE64_STANDARD.encode(content)));
        };
        validate(self.model, message, content, depth)?;
        if let JsonForm::Object = message.form {
            self.members(message, &Occurrences::read(message, &[content])?, deeper(depth)?)?;
        } else {
            self.push(",\"value\":")?;
            self.message(message, &[content], depth)?;
        }
        self.push("}")
    }

    fn field(&mut self, field: &Field, parts: &[&[u8]], depth: usize) -> WriteResult {
        if let Some(entry) = self.model.map_entry(field) {
            return self.map(entry, parts, depth);
        }
        if !field.repeated {
            return self.value(field, parts, depth);
        }
        self.push("[")?;
        for (index, mut part) in parts.iter().copied().enumerate() {
            if field.is_numeric() {
                while !part.is_empty() {
                    self.comma();
                    self.push(&self.numeric(field, number(&mut part, field.wire)?))?;
                }
            } else {
                self.comma();
                self.value(field, &[part], depth).map_err(|error| error.within(&format!("[{index}]")))?;
            }
        }
        self.push("]")
    }

    /// Writes a map, sorted by key. The last entry of a key wins.
    fn map(&mut self, entry: &Message, parts: &[&[u8]], depth: usize) -> WriteResult {
        let mut entries = BTreeMap::new();
        for part in parts {
            entries.insert(self.scalar(&entry.fields[0], last(Occurrences::read(entry, &[part])?.of(0)))?, part);
        }
        self.push("{")?;
        for (key, part) in entries {
            let quote = if key.starts_with('"') { "" } else { "\"" };
            self.comma();
            self.json.extend([quote, &key, quote, ":"]);
            self.value(&entry.fields[1], Occurrences::read(entry, &[part])?.of(1), deeper(depth)?)?;
        }
        self.push("}")
    }

    fn value(&mut self, field: &Field, parts: &[&[u8]], depth: usize) -> WriteResult {
        match field.kind {
            Type::Message | Type::Group => self.message(&self.model.messages[field.target], parts, depth),
            _ => self.push(&self.scalar(field, last(parts))?),
        }
    }

    /// The JSON of a scalar. Empty content means the default value.
    fn scalar(&self, field: &Field, mut content: &[u8]) -> Result<String, PayloadError> {
        Ok(match field.kind {
            Type::String => serde_json::Value::from(String::from_utf8_lossy(content)).to_string(),
            Type::Bytes => format!("\"{}\"", BASE64_STANDARD.encode(content)),
            _ if content.is_empty() => self.numeric(field, 0),
            _ => self.numeric(field, number(&mut content, field.wire)?),
        })
    }

    fn numeric(&self, field: &Field, bits: u64) -> String {
        let unzigzag = |bits: u64| (bits >> 1) as i64 ^ -((bits & 1) as i64);
        let float = |text: String| match text.as_str() {
            "inf" | "-inf" | "NaN" => format!("\"{}\"", text.replace("inf", "Infinity")),
            _ => text,
        };
        match field.kind {
            Type::Bool => (bits != 0).to_string(),
            Type::Float => float(format!("{:?}", f32::from_bits(bits as u32))),
            Type::Double => float(format!("{:?}", f64::from_bits(bits))),
            Type::Uint32 | Type::Fixed32 => (bits as u32).to_string(),
            Type::Sint32 => unzigzag(u64::from(bits as u32)).to_string(),
            Type::Int64 | Type::Sfixed64 => format!("\"{}\"", bits as i64),
            Type::Uint64 | Type::Fixed64 => format!("\"{bits}\""),
            Type::Sint64 => format!("\"{}\"", unzigzag(bits)),
            Type::Enum if self.model.enums[field.target].is_null() => "null".to_owned(),
            Type::Enum => {
                let name = self.model.enums[field.target].names.get(&(bits as i32));
                name.map_or_else(|| (bits as i32).to_string(), |name| format!("\"{name}\""))
            }
            _ => (bits as i32).to_string(),
        }
    }

    fn comma(&mut self) {
        if !self.json.ends_with(['{', '[']) {
            self.json.push(',');
        }
    }

    fn push(&mut self, text: &str) -> WriteResult {
        if self.json.len() + text.len() > DECODED_BYTES {
            return Err(PayloadError::new(format!("the JSON exceeds {DECODED_BYTES} bytes")));
        }
        self.json.push_str(text);
        Ok(())
    }
}

fn last<'a>(parts: &[&'a [u8]]) -> &'a [u8] {
    parts.last().copied().unwrap_or_default()
}
