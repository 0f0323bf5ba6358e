//! Tests the validation, decoding and encoding of Avro payloads.

use super::*;

const PRICE: &str = "['null',{'type':'bytes','logicalType':'decimal','precision':4,'scale':2}]";
const INTS: &str = "{'type':'array','items':'int'}";

#[test]
fn payloads_round_trip() {
    let records = format!("[{},{},{}]", record("A", &["x='int'"]), record("n.B", &["x='int'"]), record("C", &[]));
    let cases: &[(&str, &[u8], &str)] = &[
        ("'long'", b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01", "-9223372036854775808"),
        ("'float'", &0.1f32.to_le_bytes(), "0.1"),
        ("'float'", &f32::NEG_INFINITY.to_le_bytes(), "'-Infinity'"),
        ("'double'", &f64::NAN.to_le_bytes(), "'NaN'"),
        ("'bytes'", b"a\x9b\xff", "'a\\u009Bÿ'"),
        (&record("R", &["z='bytes'", "a='boolean'"]), b"\x02a\x01", "{'z':'a','a':true}"),
        (INTS, b"\x04\x06\x36\0", "[3,27]"),
        (PRICE, b"\x02\x02\xfb", "'-0.05'"),
        ("{'type':'fixed','name':'F','size':3,'logicalType':'decimal','precision':4}", b"\xff\xff\x9c", "'-100'"),
        ("['int','long']", b"\x02\x02", "{'long':1}"),
        ("['double','long']", b"\x02\x02", "1"),
        ("['string','bytes']", b"\x02\x02a", "{'bytes':'a'}"),
        ("['int',{'type':'map','values':'int'}]", b"\x02\x02\x06int\x02\0", "{'map':{'int':1}}"),
        (&records, b"\0\x02", "{'x':1}"),
        (&records, b"\x02\x02", "{'n.B':{'x':1}}"),
        (&records, b"\x04", "{}"),
    ];
    for (text, payload, decoded) in cases {
        assert_eq!(schema(text).decode(payload).unwrap(), json(decoded));
        assert_eq!(schema(text).encode(&json(decoded)).unwrap(), *payload, "{decoded}");
    }
    assert_eq!(schema(INTS).decode(b"\x01\x02\x06\x02\x08\0").unwrap(), "[3,4]");
}

#[test]
fn encoding_accepts_other_notations_and_fills_defaults() {
    let defaults = record("R", &[&format!("p={PRICE},'default':'1'"), "n=['double','int'],'default':1"]);
    for (text, given, decoded) in [
        ("['null','string']", "{'string':'a'}", "'a'"),
        ("['float','double']", "0.123456789012", "0.123456789012"),
        ("['float','double']", "16777217", "16777217.0"),
        (PRICE, "1.2500e1", "'12.50'"),
        (PRICE, "'-0'", "'0.00'"),
        (&defaults, "{}", "{'p':'0.49','n':1.0}"),
    ] {
        let schema = schema(text);
        assert_eq!(schema.decode(&schema.encode(&json(given)).unwrap()).unwrap(), json(decoded));
    }
}

#[test]
fn invalid_json_is_refused_with_its_field() {
    let optional = format!("['null',{}]", record("R", &[&format!("x={INTS}")]));
    for (text, given, problem) in [
        (optional.as_str(), "{'x':[1,2147483648]}", "field x[1]: expected a value of type int"),
        (&optional, "{'x':[],'y':1}", "field y: the schema has no such field"),
        (&optional, "{}", "field x: it is missing"),
        (&optional, "1", "null, R"),
        (PRICE, "0.001", "scale 2"),
        (PRICE, "100", "precision 4"),
        (PRICE, "1e2000000000", "precision 4"),
        ("'float'", "1e39", "float"),
        ("'bytes'", "'€'", "U+00FF"),
        (&record("R", &["x='R','default':{}"]), "{}", "nested"),
    ] {
        assert_fails(schema(text).encode(&json(given)), problem);
    }
}

#[test]
fn invalid_payloads_are_refused_with_their_field() {
    let cases: &[(&str, &[u8], &str)] = &[
        (&record("R", &[&format!("x={INTS}")]), b"\x04\x02", "field x[1]: the payload ends"),
        ("'int'", b"\0\0\0", "2 bytes follow"),
        ("'int'", b"\xff\xff\xff\xff\x10", "32 bits"),
        ("'long'", &[0x80; 11], "64 bits"),
        ("'boolean'", b"\x02", "0 or 1"),
        ("'string'", b"\x01", "negative"),
        ("'string'", b"\x02\xff", "UTF-8"),
        ("{'type':'map','values':'null'}", b"\x02\x02\xff\0", "UTF-8"),
        ("{'type':'enum','name':'E','symbols':['A']}", b"\x02", "enum index"),
        (PRICE, b"\x01", "union index"),
        (INTS, b"\x01\x04\x06\0", "block's size"),
        ("{'type':'array','items':'null'}", b"\xfe\xff\xff\x7f\0", "too many values"),
        (&record("R", &["x='R'"]), b"", "nested"),
    ];
    for (text, payload, problem) in cases {
        assert_fails(schema(text).validate(payload), problem);
    }
}

#[test]
fn expansion_is_bounded() {
    let endless = schema(&record("R", &[&format!("{}='R'", "x".repeat(200))]));
    assert!(endless.validate(b"").unwrap_err().field.len() < 1000);
    assert_fails(chain(60, &[]).validate(b""), "too many values");
    assert_fails(chain(60, &[&format!("x='float','default':0.{}", "1".repeat(900))]).encode("{}"), "steps");
    assert_fails(schema(PRICE).decode(&[b"\x02\x80\x10", &[1; 1024][..]].concat()), "digits");
    let wordy = format!("{{'type':'array','items':{}}}", record("R", &[&format!("{}='int'", "x".repeat(1000))]));
    assert_fails(schema(&wordy).decode(&[b"\x80\x80\x02", &[0; 16385][..]].concat()), "JSON exceeds");
}

#[test]
fn the_deepest_payload_fits_the_stack() {
    let schema =
        schema(&format!("[{},{}]", record("A", &["x=['null','A','B']"]), record("B", &["x=['null','A','B']"])));
    let nested = |depth: usize| [vec![2], vec![4; depth - 1], vec![0]].concat();
    assert_eq!(schema.encode(&schema.decode(&nested(100)).unwrap()).unwrap(), nested(100));
    assert_fails(schema.validate(&nested(101)), "nested");
    assert_fails(schema.encode(&json(&format!("{}0{}", "{'x':".repeat(90), "}".repeat(90)))), "one of the types");
}
