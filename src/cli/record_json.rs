//! A record as one line of JSON: what `consume --output json` prints and `produce --input json`
//! reads. The reader also accepts the field names of kcat and rpk.

use super::producer::NewRecord;
use super::record_encoding::{Encoding, Encodings};
use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use rookery_api::parse_rfc3339;
use rookery_protocol::batch::{Record, RecordHeader};
use serde::Deserializer;
use serde::de::{DeserializeOwned, MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::fmt;

/// The JSON of a consumed record.
pub fn object(topic: &str, partition: i32, record: &Record, encodings: Encodings) -> Value {
    let headers = record.headers.iter().map(|header| {
        let mut object = json!({ "name": header.key.as_str() });
        put(&mut object, "value", header.value.as_ref(), encodings.header());
        object
    });
    let mut object = json!({
        "topic": topic,
        "partition": partition,
        "offset": record.offset,
        "timestamp": (record.timestamp >= 0).then_some(record.timestamp),
        "headers": headers.collect::<Vec<_>>(),
    });
    put(&mut object, "key", record.key.as_ref(), encodings.key());
    put(&mut object, "value", record.value.as_ref(), encodings.value());
    object
}

/// Sets a field to `bytes`. The field's name shows its encoding, so a reader cannot mistake base64
/// for text.
fn put(object: &mut Value, name: &str, bytes: Option<&Bytes>, encoding: Encoding) {
    let Some(bytes) = bytes else { return object[name] = Value::Null };
    match std::str::from_utf8(&encoding.encode(bytes)) {
        Ok(text) => object[format!("{name}{}", suffix(encoding))] = text.into(),
        Err(_) => put(object, name, Some(bytes), Encoding::Base64),
    }
}

fn suffix(encoding: Encoding) -> &'static str {
    match encoding {
        Encoding::Raw => "",
        Encoding::Hex => "_hex",
        Encoding::Base64 => "_base64",
    }
}

/// Parses one line. `record` supplies the fields that the line lacks, and its first headers.
pub fn parse(line: &[u8], mut record: NewRecord) -> Result<NewRecord> {
    ensure!(!line.contains(&0), "the input contains zero bytes; if it is UTF-16, convert it to UTF-8");
    let text = std::str::from_utf8(line).context("JSON input must be UTF-8")?;
    ensure!(!text.starts_with('['), "expected one JSON object per line; `jq -c '.[]'` converts an array");
    let mut seen = Vec::new();
    for (name, json) in fields(text).context("expected one JSON object per line")? {
        let (field, encoding) = split_suffix(&name);
        let field = match field {
            "payload" => "value",
            "ts" => "timestamp",
            other => other,
        };
        ensure!(!seen.iter().any(|earlier| earlier == field), "the record has more than one {field}");
        seen.push(field.to_owned());
        let parsed = match field {
            "key" => bytes(json, encoding).map(|key| record.key = key),
            "value" => bytes(json, encoding).map(|value| record.value = value),
            "headers" => headers(json).map(|headers| record.headers.extend(headers)),
            "partition" => partition(json).map(|partition| record.partition = partition),
            "timestamp" => timestamp(json).map(|timestamp| record.timestamp = Some(timestamp)),
            "topic" | "offset" | "tstype" | "broker" => Ok(()),
            "key_decoded" | "value_decoded" | "key_decode_error" | "value_decode_error" => Ok(()),
            _ => bail!("unknown field `{name}`: expected key, value, headers, timestamp or partition"),
        };
        parsed.with_context(|| format!("invalid `{name}`"))?;
    }
    ensure!(
        seen.iter().any(|field| field == "value"),
        "the record has no value; for a tombstone, write \"value\": null"
    );
    Ok(record)
}

/// Parses milliseconds since 1970 or an RFC 3339 time.
pub fn parse_timestamp(text: &str) -> Result<i64> {
    let millis = text.parse().ok().or_else(|| parse_rfc3339(text)).filter(|millis| *millis >= 0);
    millis.context("expected milliseconds since 1970, or a time such as 2026-03-01T14:00:00Z")
}

fn timestamp(json: &RawValue) -> Result<i64> {
    match scalar(json) {
        "null" | "-1" => Ok(-1),
        text => parse_timestamp(text),
    }
}

fn partition(json: &RawValue) -> Result<Option<i32>> {
    serde_json::from_str(scalar(json)).ok().context("expected a partition number")
}

/// The text without quotes or `.0`. Exports often write the number 3 as `"3"` or `3.0`.
fn scalar(json: &RawValue) -> &str {
    let text = json.get().trim_matches('"');
    text.strip_suffix(".0").unwrap_or(text)
}

fn split_suffix(name: &str) -> (&str, Encoding) {
    let split = |encoding| Some((name.strip_suffix(suffix(encoding))?, encoding));
    let found = [Encoding::Hex, Encoding::Base64].into_iter().find_map(split);
    found.filter(|(field, _)| matches!(*field, "key" | "value")).unwrap_or((name, Encoding::Raw))
}

/// Decodes a key or value. JSON other than a string or null stands for its own text.
fn bytes(json: &RawValue, encoding: Encoding) -> Result<Option<Bytes>> {
    match json.get() {
        "null" => Ok(None),
        text if encoding == Encoding::Raw && !text.starts_with('"') => Ok(Some(text.to_owned().into())),
        _ => encoding.decode(typed::<String>(json, "a string of valid Unicode")?.into()).map(Some),
    }
}

/// Accepts `[{"name": "a", "value": "1"}]`, `{"a": "1"}` and kcat's `["a", "1"]`.
fn headers(json: &RawValue) -> Result<Vec<RecordHeader>> {
    let plain = |name: String, value| Ok(RecordHeader { key: name.into(), value: bytes(value, Encoding::Raw)? });
    if json.get().starts_with('{') {
        return fields(json.get())?.into_iter().map(|(name, value)| plain(name, value)).collect();
    }
    let items: Option<Vec<&RawValue>> =
        serde_json::from_str(json.get()).ok().context("expected an array or an object")?;
    let mut items = items.into_iter().flatten();
    let mut headers = Vec::new();
    while let Some(item) = items.next() {
        headers.push(match item.get().starts_with('{') {
            true => header(item)?,
            false => plain(typed(item, "a header name")?, items.next().context("the last header has no value")?)?,
        });
    }
    Ok(headers)
}

fn header(json: &RawValue) -> Result<RecordHeader> {
    let mut key: Option<String> = None;
    let mut value = None;
    for (name, json) in fields(json.get())? {
        match split_suffix(&name) {
            ("name" | "key", Encoding::Raw) if key.is_none() => key = Some(typed(json, "a header name")?),
            ("value", encoding) if value.is_none() => value = Some(bytes(json, encoding)?),
            _ => bail!("unexpected field `{name}`: a header has one name and one value"),
        }
    }
    Ok(RecordHeader { key: key.context("a header has no name")?.into(), value: value.flatten() })
}

fn typed<T: DeserializeOwned>(json: &RawValue, expected: &str) -> Result<T> {
    serde_json::from_str(json.get()).map_err(|_| anyhow!("expected {expected}"))
}

/// The fields of an object in their order, including duplicates.
fn fields(text: &str) -> Result<Vec<(String, &RawValue)>> {
    struct Fields;
    impl<'de> Visitor<'de> for Fields {
        type Value = Vec<(String, &'de RawValue)>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            std::iter::from_fn(|| map.next_entry().transpose()).collect()
        }
    }
    let mut input = serde_json::Deserializer::from_str(text);
    let parsed = input.deserialize_map(Fields).and_then(|fields| input.end().map(|()| fields));
    // The caller knows the real line number.
    parsed.map_err(|error| anyhow!(error.to_string().replace(" at line 1 column ", " at column ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_protocol::codec::SmolStr;

    #[test]
    fn bytes_that_are_no_text_are_not_taken_for_text() {
        let bytes = Bytes::from_static;
        let header = |key: &str, value| RecordHeader { key: SmolStr::new(key), value };
        let record = Record {
            offset: 7,
            timestamp: -1,
            key: Some(bytes(b"\xff\x00")),
            value: None,
            headers: vec![header("trace", Some(bytes(b"a"))), header("trace", Some(bytes(b"\xfe")))],
        };
        let expected = json!({
            "topic": "t",
            "partition": 3,
            "offset": 7,
            "timestamp": null,
            "key_base64": "/wA=",
            "value": null,
            "headers": [{ "name": "trace", "value": "a" }, { "name": "trace", "value_base64": "/g==" }],
        });
        assert_eq!(object("t", 3, &record, Encodings::default()), expected);
    }
}
