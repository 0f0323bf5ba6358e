//! Tests the parsing of JSON schemas, their references and limits, and the validation of payloads.

mod compatibility;
mod formats;
mod fuzz;
mod unchecked;

use serde_json::{Map, Value, json};

use super::JsonSchema;
use crate::StringFormats::Unchecked;
use crate::{Policy, Reference, SchemaError, Strictness};

const DRAFT_4: &str = "http://json-schema.org/draft-04/schema#";
const DRAFT_2020: &str = "https://json-schema.org/draft/2020-12/schema";

fn parse_with(schema: &Value, references: &[(&str, &str)]) -> Result<JsonSchema, SchemaError> {
    let references: Vec<_> = references.iter().map(|&(name, text)| Reference { name, text }).collect();
    JsonSchema::parse(&schema.to_string(), &references, Strictness::New, &|_| true)
}

fn parse(schema: &Value) -> JsonSchema {
    parse_with(schema, &[]).unwrap_or_else(|error| panic!("{schema}: {error}"))
}

/// The reason why the payload is refused; empty if it is valid.
fn refusal(schema: &Value, payload: &str) -> String {
    parse(schema).validate(payload.as_bytes(), Unchecked).err().map(|error| error.to_string()).unwrap_or_default()
}

/// `length` definitions, each made by `link` from a `$ref` to the next, and then `last`.
fn chain(length: usize, link: impl Fn(Value) -> Value, last: Value) -> Value {
    let next = |index: usize| json!({"$ref": format!("#/$defs/{}", index + 1)});
    let mut definitions: Map<_, _> = (0..length).map(|index| (index.to_string(), link(next(index)))).collect();
    definitions.insert(length.to_string(), last);
    json!({"$ref": "#/$defs/0", "$defs": definitions})
}

/// Leaves a quarter of a 2 MiB stack to the callers.
fn on_small_stack(test: fn()) {
    std::thread::Builder::new().stack_size(1536 << 10).spawn(test).unwrap().join().unwrap();
}

#[test]
fn texts_keep_their_numbers() {
    let text = r#"{ "title": "\u0054", "enum": [{"b": 123456789012345678901234, "a": 1.0}] }"#;
    let schema = JsonSchema::parse(text, &[], Strictness::New, &|_| true).unwrap();
    assert_eq!(schema.canonical(), text.replace(' ', ""));
    assert_eq!(schema.normalized(), r#"{"enum":[{"a":1.0,"b":123456789012345678901234}],"title":"T"}"#);
    assert_eq!(schema.record_name().unwrap(), "T");
    assert_eq!(schema.decode(text.as_bytes()).unwrap(), schema.canonical());
    assert!(schema.encode(text).is_err());
    assert_eq!(parse(&json!(true)).encode(text).unwrap(), schema.canonical().as_bytes());
    for payload in [&b""[..], b"1 2", b"\"\xff\"", ("[".repeat(101) + &"]".repeat(101)).as_bytes()] {
        assert!(schema.decode(payload).is_err() && parse(&json!(true)).validate(payload, Unchecked).is_err());
    }
}

#[test]
fn invalid_and_unbounded_schemas_are_refused() {
    for (schema, expected) in [
        (json!("string"), "object or a boolean"),
        (json!({"properties": {"a": {"type": "int"}}}), "at #/properties/a: type cannot be \"int\""),
        (json!({"multipleOf": 0}), "multipleOf cannot"),
        (json!({"pattern": "(a"}), "pattern cannot"),
        (json!({"$ref": "#/a"}), "is not in the schema"),
        (json!({"$ref": "#"}), "cycle"),
        (json!({"items": {"anyOf": [{"not": {"$ref": "#/items"}}]}}), "cycle"),
        (chain(10_000, |next| next, json!({})), "longer than 64"),
        (chain(25, |next| json!({"allOf": [next, next]}), json!({})), "to one value"),
        (json!({"items": vec![true; 50_000]}), "50000 subschemas"),
        ((0..100).fold(json!({}), |inner, _| json!({"items": inner})), "100 levels"),
    ] {
        let error = parse_with(&schema, &[]).err().expect(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
    let stored = |text| JsonSchema::parse(text, &[], Strictness::Stored, &|_| true);
    assert!(stored(r#"{"required": true, "type": "null"}"#).unwrap().validate(b"1", Unchecked).is_err());
    assert!(matches!(stored(r#"{"$ref": "a.json"}"#), Err(SchemaError::Unsupported(_))));
}

#[test]
fn references_resolve_by_name_and_id() {
    let leaf = r#"{"$id": "urn:leaf", "type": "integer"}"#;
    let middle = r##"{"$ref": "#/$defs/a<b>", "$defs": {"a<b>": {"$id": "#x", "allOf": [{"$ref": "leaf.json"}]}}}"##;
    let references = [("d/leaf.json", leaf), ("d/m.json", middle), ("not a URI", leaf), ("app://h/l", leaf)];
    for id in ["", "root.json", "app://host/schemas/root.json", "urn:root"] {
        for target in ["./d/m.json", "d/m.json#x", "d/m.json#/$defs/a%3Cb>", "urn:leaf", "not a URI", "app://h/l#"] {
            let schema = parse_with(&json!({"$id": id, "items": {"$ref": target}}), &references).expect(id);
            assert!(
                schema.validate(b"[1]", Unchecked).is_ok() && schema.validate(b"[[]]", Unchecked).is_err(),
                "{id} {target}"
            );
        }
    }
    let tree = json!({"$schema": DRAFT_2020, "$dynamicAnchor": "n", "items": {"$dynamicRef": "#n"}}).to_string();
    let thin = json!({"$schema": DRAFT_2020, "$dynamicAnchor": "n", "$ref": "tree", "maxItems": 1});
    assert_eq!(
        parse_with(&thin, &[("tree", &tree)]).unwrap().validate(b"[[1,2]]", Unchecked).unwrap_err().field,
        "[0]"
    );
}

#[test]
fn the_meta_schemas_need_no_reference() {
    for draft in ["draft-04", "draft-06", "draft-07", "draft/2019-09", "draft/2020-12"] {
        let [plain, secure] =
            ["http", "https"].map(|scheme| json!({"$ref": format!("{scheme}://json-schema.org/{draft}/schema#")}));
        let schema = parse(&json!({"items": [plain, secure]}));
        schema.validate(br#"[{"not":{"minLength":1}},{}]"#, Unchecked).expect(draft);
        // In the later drafts, these two keywords are in different vocabularies.
        assert_eq!(
            schema.validate(br#"[{},{"not":{"minLength":-1}}]"#, Unchecked).unwrap_err().field,
            "[1].not.minLength"
        );
        assert_eq!(schema.check_reads(&schema, Policy::Strict), []);
    }
    let titled = json!({"$schema": DRAFT_2020, "$dynamicAnchor": "meta", "$ref": DRAFT_2020, "required": ["title"]});
    let vocabulary = json!({"$ref": "https://json-schema.org/draft/2020-12/meta/applicator"});
    for (schema, valid, invalid) in [
        (&json!({"$ref": format!("{DRAFT_4}/definitions/positiveInteger")}), "1", "-1"),
        (&vocabulary, r#"{"not":{"minLength":-1}}"#, r#"{"not":{"not":1}}"#),
        (&titled, r#"{"title":"a"}"#, r#"{"title":"a","not":{}}"#),
    ] {
        assert_eq!(refusal(schema, valid), "", "{schema}");
        assert!(refusal(schema, invalid).contains("violates"), "{schema}");
    }
    parse_with(&json!({"$ref": DRAFT_4}), &[(DRAFT_4, "true")]).unwrap().validate(b"1", Unchecked).unwrap();
    assert!(parse_with(&json!({"$ref": "titled"}), &[("titled", &titled.to_string())]).is_err());
}

#[test]
fn no_file_or_url_is_read() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap();
    let file = std::env::temp_dir().join(format!("rookery-schema-{}-{}.json", std::process::id(), address.port()));
    std::fs::write(&file, "{}").unwrap();
    for uri in [format!("http://{address}/a.json"), format!("file://{}", file.display()), file.display().to_string()] {
        assert!(parse_with(&json!({"$ref": uri}), &[]).is_err());
        parse(&json!({"$schema": uri, "$id": uri}));
    }
    std::fs::remove_file(file).unwrap();
    assert_eq!(listener.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

#[test]
fn errors_name_the_field_and_the_keyword() {
    let line =
        json!({"properties": {"price": {"type": "number"}}, "required": ["price"], "additionalProperties": false});
    let order = json!({"properties": {"lines": {"items": {"anyOf": [{"type": "null"}, line]}}}});
    for (line, expected) in [
        (r#"{"price":"secret"}"#, r#"field lines[1].price: the value violates "type": expected number"#),
        (r#"{"price":"secret","price":1}"#, r#"field lines[1].price: the value violates "type": expected number"#),
        (r#"{"price":1,"x":"secret"}"#, r#"field lines[1].x: the value violates "additionalProperties""#),
        ("{}", r#"field lines[1].price: is missing, which violates "required""#),
        ("secret", "invalid JSON: expected value at line 1 column 16"),
    ] {
        assert_eq!(refusal(&order, &format!(r#"{{"lines":[null,{line}]}}"#)), expected);
    }
}

#[test]
fn keywords_follow_the_draft_and_numbers_are_exact() {
    let many: Map<_, _> = (0..30).map(|index| (index.to_string(), json!(0))).collect();
    for (schema, valid, invalid) in [
        (json!({"$schema": DRAFT_4, "minimum": 1, "exclusiveMinimum": true, "const": 1}), "2", "1"),
        (json!({"prefixItems": [false], "contains": {"format": "email"}}), r#"[""]"#, "[]"),
        (json!({"multipleOf": 0.01}), "0.07", "0.075"),
        (json!({"maximum": i64::MAX}), "9223372036854775807", "9223372036854775808"),
        (json!({"uniqueItems": true}), "[9007199254740992,9007199254740993]", r#"[{"a":1,"b":0},{"b":-0,"a":1.0}]"#),
        (json!({"pattern": "^(a+)+$"}), r#""a""#, &format!("\"{}!\"", "a".repeat(10_000))),
        (json!({"pattern": "^\\p{L}+ .{1,200}$"}), r#""é 1""#, r#""1 1""#),
        (json!({"required": many.keys().collect::<Vec<_>>()}), &json!(many).to_string(), r#"{"0":0}"#),
    ] {
        assert_eq!(refusal(&schema, valid), "", "{schema}");
        assert!(refusal(&schema, invalid).contains("violates"), "{schema}");
    }
}

#[test]
fn any_json_is_validated_and_decoded() {
    let large = "100000000000000000000000000002";
    for (schema, valid, invalid) in [
        (json!({"minLength": 4, "maxLength": 4}), r#""\ude00\ud83d\ud83d\ude00\ud83d""#, r#""a\ud83d\n""#),
        (json!({"pattern": "^a.퀀$"}), r#""a\ud83d퀀""#, r#""b\ud83d퀀""#),
        (json!({"additionalProperties": {"type": "null"}}), r#"{"\ud83d":null}"#, r#"{"\ud83d":"\ud83d"}"#),
        (json!({"not": {"const": "\u{fffd}"}}), r#""\ud83d""#, r#""\ufffd""#),
        (json!({"uniqueItems": true}), r#"["\ud83d","\ud83e","\ufffd",[1e400],[2e400]]"#, "[1e400,1,1]"),
        (json!({"uniqueItems": true}), &format!("[{large}0,{large}1]"), "[0e400,-0.0]"),
        (json!({"type": "integer", "multipleOf": 5}), "1E+400", "1e-400"),
        (json!({"maximum": f64::MAX}), "-1e400", &"9".repeat(400)),
        (json!({"exclusiveMinimum": 0}), "0.01e-99999999999999999999", "-1e-400"),
        (json!({"exclusiveMinimum": 1e29, "multipleOf": 3}), large, &format!("-{large}")),
        (json!({"type": "object"}), r#"{"$serde_json::private::RawValue":"["}"#, "1e400"),
    ] {
        assert_eq!(refusal(&schema, valid), "", "{schema}");
        assert!(refusal(&schema, invalid).contains("violates"), "{schema}");
        assert_eq!(parse(&schema).decode(valid.as_bytes()).unwrap(), valid);
        assert_eq!(parse(&schema).encode(valid).unwrap(), valid.as_bytes());
    }
    for payload in [r#""\ud83""#, r#""\x""#, "\"\n\"", "1e", "01", "+1", "NaN", "-Infinity", "[1,]", "{1:2}", "[}"] {
        assert!(refusal(&json!({}), payload).starts_with("invalid JSON"), "{payload}");
    }
}

#[test]
fn counted_unicode_classes_are_checked() {
    for (pattern, max) in [(r"^\p{L}{1,50}$", 50), ("^.{4,1000}$", 1000), (r"^[\p{L}\p{N} _-]{1,2000}$", 2000)] {
        let schema = parse(&json!({"pattern": pattern}));
        for letter in ["a", "é", "語"] {
            let allows = |count| schema.encode(&json!(letter.repeat(count)).to_string()).is_ok();
            assert_eq!([0, max, max + 1].map(allows), [false, true, false], "{pattern}");
        }
    }
}

#[test]
fn similar_properties_take_little_memory() {
    let property = |index: usize| (format!("f{index}"), json!({"type": "string", "maxLength": index % 10}));
    let bytes = parse(&json!({"properties": (0..3000).map(property).collect::<Map<_, _>>()})).memory_bytes();
    assert!(bytes < 600_000, "{bytes}");
}

#[test]
fn unchecked_patterns_refuse_nothing() {
    on_small_stack(|| {
        let nested = "(".repeat(1000) + "x" + &")*".repeat(1000);
        for pattern in ["x(?!y)z", "(?<=x)y", "(x)\\1", "(?i)x", "^((xy|z){999}w){999}$", &nested] {
            let test = json!({"pattern": pattern});
            let schema = json!({"pattern": pattern, "not": test, "oneOf": [test, test], "if": test, "then": false});
            assert_eq!(refusal(&schema, r#""a""#), "", "{pattern}");
            let schema = json!({"patternProperties": {pattern: false}, "additionalProperties": false});
            assert_eq!(refusal(&schema, r#"{"a":1}"#), "");
        }
        for pattern in ["[".repeat(2000) + &"]".repeat(2000), format!("a{}", "{1,2}".repeat(240)), "a|".repeat(2000)] {
            refusal(&json!({"pattern": pattern}), r#""a""#);
        }
    });
}

#[test]
fn deep_payloads_take_bounded_time_and_stack() {
    on_small_stack(|| {
        let deep = |leaf| "[".repeat(100) + leaf + &"]".repeat(100);
        let list = json!({"type": "array", "items": {"$ref": "#"}});
        for (schema, keyword) in [
            (json!({"anyOf": [list, list, list, {"type": "null"}]}), "anyOf"),
            (json!({"anyOf": [{"allOf": [list, list]}, {"type": "null"}]}), "anyOf"),
            (
                json!({"$schema": DRAFT_2020, "anyOf": [list, list, {"type": "null"}], "unevaluatedItems": false}),
                "anyOf",
            ),
        ] {
            assert_eq!(refusal(&schema, &deep("null")), "", "{schema}");
            assert!(refusal(&schema, &deep("1")).contains(keyword), "{schema}");
        }
        let tall = (0..45).fold(list, |inner, _| json!({"oneOf": [inner]}));
        assert!(refusal(&tall, &deep("")).contains("limit"));
        assert!(refusal(&json!({"not": {"not": tall}}), &deep("")).contains("limit"));
        let wide = json!({"not": {"items": {"allOf": vec![json!({"minimum": 0}); 5000]}}});
        assert!(refusal(&wide, &json!(vec![0; 1000]).to_string()).contains("limit"));
    });
}

#[test]
fn a_large_schema_cannot_multiply_the_work_for_a_tiny_payload() {
    assert!(refusal(&json!({"allOf": vec![json!({"minimum": 0}); 9000]}), "0").contains("limit"));
    assert_eq!(refusal(&json!({"oneOf": (0..1000).map(|n| json!({"const": n})).collect::<Value>()}), "10"), "");
}

#[test]
fn the_values_in_a_payload_are_limited() {
    let payload = format!("[{}0]", "0,".repeat(crate::limits::JSON_VALUES));
    assert!(refusal(&json!({}), &payload).contains("keys and values"));
}

#[test]
fn checks_take_bounded_time_and_stack() {
    on_small_stack(|| {
        let links: [fn(Value) -> Value; 4] = [
            |next| json!({"properties": {"a": next, "b": next}}),
            |next| json!({"additionalProperties": next}),
            |next| json!({"oneOf": [{"items": next}, {"contains": next}]}),
            |next| json!({"not": {"not": {"items": next}}}),
        ];
        for link in links {
            let [reader, writer] = ["number", "integer"].map(|name| parse(&chain(2000, link, json!({"type": name}))));
            assert_eq!(reader.check_reads(&reader, Policy::Strict), []);
            assert_eq!(reader.check_reads(&writer, Policy::Strict)[0].rule, "CHECK_TOO_COMPLEX");
        }
        let [reader, writer] = ["number", "integer"].map(|name| parse(&chain(90, links[0], json!({"type": name}))));
        assert_eq!(reader.check_reads(&writer, Policy::Strict), []);
        assert_eq!(writer.check_reads(&reader, Policy::Strict).len(), crate::limits::INCOMPATIBILITIES);
        let unions = parse(&json!({"allOf": vec![json!({"anyOf": [{"minimum": 1}, {"maximum": 0}]}); 50]}));
        assert_eq!(parse(&json!({"minimum": 5})).check_reads(&unions, Policy::Strict)[0].rule, "CHECK_TOO_COMPLEX");
        parse(&(0..99).fold(json!({}), |inner, _| json!({"items": inner}))).normalized();
    });
}

#[test]
fn a_parse_for_the_text_resolves_and_compiles_nothing() {
    let text = r#"{ "pattern": "a", "items": { "$ref": "missing" } }"#;
    let schema = JsonSchema::parse(text, &[], Strictness::TextOnly, &|pattern_bytes| pattern_bytes == 0).unwrap();
    assert_eq!(schema.canonical(), text.replace(' ', ""));
    assert!(schema.validate(b"1", Unchecked).is_err());
}
