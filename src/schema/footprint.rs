//! Estimates the peak memory of a parse from the text alone, in linear time.
//!
//! The weights come from measurements of the heap, which the test lists. They leave out the
//! automata of JSON Schema's patterns, which the parser reports as it compiles them, and the
//! few hundred subschemas of its built-in meta-schemas.

use crate::limits::JSON_VALUES;
use crate::{Format, json_text, protobuf};

/// Copies of the text, in buffers that grow by doubling.
const TEXT_COPIES: usize = 8;

impl Format {
    /// An upper estimate of the heap that parsing `text` takes. Add that of each reference.
    pub fn parse_bytes(self, text: &str) -> usize {
        let structure = match self {
            Self::Avro => avro(text),
            Self::Protobuf => protobuf::parse_bytes(text),
            Self::Json => json(text),
        };
        TEXT_COPIES * text.len() + structure
    }

    /// The heap that validating a payload of this size takes. Only JSON is parsed first, into a
    /// list that grows by doubling and has at most one token per two bytes.
    pub fn validation_bytes(self, payload_bytes: usize) -> usize {
        match self {
            Self::Json => payload_bytes.min(JSON_VALUES.next_power_of_two()) * crate::json::TOKEN_BYTES,
            Self::Avro | Self::Protobuf => 0,
        }
    }
}

/// Estimates the heap bytes of an Avro schema's structure from its punctuation. Also counts within
/// strings, since a quote in a comment could otherwise hide the rest.
fn avro(text: &str) -> usize {
    let weight = |byte| match byte {
        b'{' | b'[' => 200,
        b',' | b':' => 120,
        b'"' => 180,
        _ => 0,
    };
    text.bytes().map(weight).sum()
}

fn json(text: &str) -> usize {
    let mut bytes = 0;
    // The two previous tokens. A key with an escape may also spell `$id`.
    let mut before = ["", ""];
    for token in json_text::tokens(text) {
        let may_be_id = matches!(before, [key, ":"] if matches!(key, "\"$id\"" | "\"id\"") || key.contains('\\'));
        bytes += match token {
            // A node of a B-tree, and a subschema.
            "{" => 1700,
            "[" => 1300,
            "true" | "false" => 300,
            "}" | "]" | "," | ":" => 0,
            // Two copies of the resolved URI.
            _ if may_be_id && !token.starts_with("\"#") => 5000,
            _ => 130,
        };
        before = [before[1], token];
    }
    bytes
}

#[cfg(test)]
mod tests {
    use crate::Format::{Avro, Json, Protobuf};

    #[test]
    fn estimates_cover_the_measured_peaks() {
        let package = format!("package {}; message M {{@}}", "p".repeat(490));
        let base = format!(r#"{{"$id":"app://h/{}/","items":[@{{}}]}}"#, "p".repeat(2000));
        let record = r#"{"type":"record","name":"R","fields":[@{"name":"z","type":"int"}]}"#;
        // `@` stands for the items, and `%` for an item's number. The last column is the peak in
        // bytes for each item.
        for (format, outer, item, measured) in [
            (Avro, record, r#"{"name":"f%","type":"int"},"#, 520),
            (Avro, record, r#"{"name":"f%","type":["null","int"],"default":null},"#, 1031),
            (Avro, r#"/*"*/{"type":"int","x":[@0]}"#, "0,", 112),
            (Avro, r#"[@"int"]"#, r#""n%","#, 532),
            (Json, r#"{"enum":[@0]}"#, r#"{"":0},"#, 712),
            (Json, r#"{"enum":[@0]}"#, "%,", 150),
            (Json, r#"{"items":[@{}]}"#, "true,", 186),
            (Json, r#"{"items":[@{}]}"#, r#"{"const":%},"#, 1850),
            (Json, r#"{"properties":{@"z":{}}}"#, r#""f%":{"type":"string"},"#, 1042),
            (Json, r#"{"dependencies":{@"z":[]}}"#, r#""f%":["%"],"#, 1535),
            (Json, &base, r#"{"$id":"%"},"#, 5329),
            (Protobuf, "@", "message M%{}", 3726),
            (Protobuf, "@", "message M%{optional int32 f=1;}", 8546),
            (Protobuf, "enum E{@}", "V%=%;", 1848),
            (Protobuf, "syntax='proto3';message M{@}", "int32 f%=%;", 3697),
            (Protobuf, "syntax='proto3';message M{@}", "optional int32 f%=%;", 4628),
            (Protobuf, "message M{@}", "map<int32,M> f%=%;", 12113),
            (Protobuf, &package, "optional int32 f%=%;", 4725),
        ] {
            let items: String = (1..=4100).map(|number| item.replace('%', &number.to_string())).collect();
            let estimate = format.parse_bytes(&outer.replace('@', &items)) / 4100;
            assert!((measured..6 * measured).contains(&estimate), "{item}: {estimate}");
        }
    }
}
