//! A record as one line of JSON: what `consume`, `topic search` and `queue receive` print with
//! `--output jsonl`, and `produce --input json` reads. The reader also accepts the field names of
//! kcat and rpk, and records of the HTTP API.

use super::producer::NewRecord;
use super::record_api::ApiRecord;
use super::record_encoding::{Encoding, Encodings};
use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use rookery_api::{DecodedData, DecodedRecord, parse_rfc3339};
use rookery_protocol::batch::{Record, RecordHeader};
use serde::Deserializer;
use serde::de::{DeserializeOwned, MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::fmt;

/// What a line says about the source of its record.
#[derive(Default)]
pub struct Origin {
    /// Empty if it is unknown.
    pub topic: String,
    pub key: DecodedData,
    pub value: DecodedData,
}

/// The text of an [`object`] with its decoded parts. Their JSON is inserted as text, which keeps
/// its field order and its numbers.
pub fn line(object: Value, decoded: Option<&DecodedRecord>) -> String {
    let mut line = object.to_string();
    let Some(DecodedRecord { key, value }) = decoded else { return line };
    // Reopens the object by removing its closing brace.
    line.pop();
    for (part, data) in [("key", key), ("value", value)] {
        let Some(data) = data else { continue };
        let quoted = |text: &Option<String>| text.as_ref().map(|text| json!(text).to_string());
        let fields = [
            ("decoded", data.json.clone()),
            ("decode_error", quoted(&data.error)),
            ("subject", quoted(&data.subject)),
            ("schema_version", data.schema_version.map(|version| version.to_string())),
            ("message", quoted(&data.message)),
        ];
        line.extend(fields.into_iter().filter_map(|(name, json)| Some(format!(r#","{part}_{name}":{}"#, json?))));
    }
    line + "}"
}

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
pub fn parse(line: &[u8], mut record: NewRecord) -> Result<(NewRecord, Origin)> {
    ensure!(!line.contains(&0), "the input contains zero bytes; if it is UTF-16, convert it to UTF-8");
    let text = std::str::from_utf8(line).context("JSON input must be UTF-8")?;
    let is_array = text.starts_with('[') || text == "{";
    ensure!(!is_array, "expected one JSON object per line; `jq -c` converts objects, and `jq -c '.[]'` an array");
    let all = fields(text).context("expected one JSON object per line")?;
    if all.iter().any(|(name, _)| name == "partition_id") {
        let found: ApiRecord = serde_json::from_str(text).context("`partition_id` marks a record of the HTTP API")?;
        return parse(found.line()?.as_bytes(), record);
    }
    let mut origin = Origin::default();
    let mut seen = Vec::new();
    for (name, json) in all {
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
            "topic" => {
                origin.topic = typed(json, "a topic name").unwrap_or_default();
                Ok(())
            }
            // Fields that the readers print, but that a new record cannot set.
            "offset" | "tstype" | "broker" | "groups" | "receipt" | "delivery_count" | "lock_ms" => Ok(()),
            "is_truncated" => bail!("the record is truncated; `rookery consume` prints all of it"),
            _ => {
                let parsed = match field.split_once('_') {
                    Some(("key", name)) => decoded_field(&mut origin.key, name, json),
                    Some(("value", name)) => decoded_field(&mut origin.value, name, json),
                    _ => None,
                };
                parsed.with_context(|| {
                    format!("unknown field `{name}`: expected key, value, headers, timestamp or partition")
                })?
            }
        };
        parsed.with_context(|| format!("invalid `{name}`"))?;
    }
    let lacks = |field: &str| !seen.iter().any(|other| other == field);
    if let Some(json) = origin.key.json.as_ref().filter(|_| lacks("key")) {
        record.key = Some(json.clone().into());
    }
    if lacks("value") {
        let json =
            origin.value.json.clone().context("the record has no value; for a tombstone, write \"value\": null")?;
        record.value = Some(json.into());
    }
    Ok((record, origin))
}

/// Stores a field such as `value_subject`, whose `name` is `subject`. `None` if it is unknown.
fn decoded_field(data: &mut DecodedData, name: &str, json: &RawValue) -> Option<Result<()>> {
    Some(match name {
        "decoded" => {
            data.json = Some(json.get().to_owned());
            Ok(())
        }
        "decode_error" => typed(json, "a string").map(|error| data.error = error),
        "subject" => typed(json, "a string").map(|subject| data.subject = subject),
        "schema_version" => typed(json, "a version number").map(|version| data.schema_version = version),
        "message" => typed(json, "a string").map(|message| data.message = message),
        _ => return None,
    })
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
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use rookery_api::{Data, RecordHeaderData, rfc3339};
    use rookery_protocol::codec::SmolStr;

    fn random_bytes(rng: &mut StdRng) -> Option<Bytes> {
        let letters = b"a\"\\\0\n{,\xff";
        let bytes = (0..rng.random_range(0..4)).map(|_| letters[rng.random_range(0..letters.len())]).collect();
        rng.random_bool(0.8).then_some(bytes)
    }

    #[test]
    fn every_form_of_a_record_parses_to_that_record_and_no_part_of_it_does() {
        for seed in 0..200 {
            let rng = &mut StdRng::seed_from_u64(seed);
            let [key, value, header] = [(); 3].map(|()| random_bytes(rng));
            let headers = vec![RecordHeader { key: "h".into(), value: header.clone() }];
            let record = Record { offset: 1, timestamp: rng.random_range(0..1 << 41), key, value, headers };
            let [key, value, header] = [&record.key, &record.value, &header].map(|data| data.as_deref().map(Data::of));
            let searched = json!({
                "partition_id": 3, "offset": 1, "timestamp_ms": record.timestamp, "key": key, "value": value,
                "headers": [{ "name": "h", "value": header }], "is_truncated": false,
            });
            let received = json!({
                "partition_id": 3, "offset": 1, "timestamp": rfc3339(record.timestamp), "key": key, "value": value,
                "headers": [RecordHeaderData::of(&record.headers[0])], "receipt": "r",
            });
            for text in [object("t", 3, &record, Encodings::default()), searched, received].map(|it| it.to_string()) {
                let (NewRecord { partition, timestamp, key, value, headers }, _) =
                    parse(text.as_bytes(), NewRecord::default()).unwrap();
                let parsed = Record { offset: 1, timestamp: timestamp.unwrap(), key, value, headers };
                assert_eq!((partition, &parsed), (Some(3), &record), "{text}");
                assert!(parse(&text.as_bytes()[..rng.random_range(0..text.len())], NewRecord::default()).is_err());
            }
        }
    }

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
