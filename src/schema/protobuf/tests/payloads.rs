//! Tests the validation of Protobuf payloads and their JSON mapping, with `prost-reflect` as the
//! oracle.

use super::*;
use prost_reflect::{DynamicMessage, SerializeOptions};
use serde_json::Value;

const ORDER_JSON: &str = concat!(
    r#"{"order_id":"-9223372036854775807","items":[{"price":0.1,"sizes":[-1,300]},{"price":"NaN","sizes":[]}],"#,
    r#""note":"é\n","by_line":{"-3":{"price":0.0,"sizes":[]}},"token":"/wA=","state":"LOST","#,
    r#""at":"2020-01-02T03:04:05.600Z","extra":{"@type":"type.googleapis.com/shop.Order.Item","price":2.0,"#,
    r#""sizes":[]},"free":{"a":[null,true,1.5,"x",{}]},"count":"18446744073709551615","wait":"-0.500s","offset":-2}"#
);
const LEGACY_JSON: &str = concat!(
    r#"{"id":"-5","ratio":0.1,"marks":["1","2"],"part":[{"on":false}],"level":"LOW","flags":{"true":""},"#,
    r#""[old.Legacy.more]":{}}"#
);

#[test]
fn defaults_are_shown_but_not_written() {
    let order = schema(ORDER);
    let json = order.decode(&[0], b"").unwrap();
    assert_eq!(json, r#"{"order_id":"0","items":[],"by_line":{},"state":"NEW"}"#);
    assert_eq!(order.encode(&[0], &json).unwrap(), b"");
    assert_eq!(order.encode(&[0], r#" {"remark": "", "orderId": 1e1, "at": null} "#).unwrap(), b"\x08\x0a\x1a\0");
}

#[test]
fn the_packed_option_overrides_the_syntax() {
    for (syntax, packed, payload) in [("proto2", true, &b"\x0a\x01\x07"[..]), ("proto3", false, b"\x08\x07")] {
        let text = format!("syntax = '{syntax}'; message M {{ repeated int32 a = 1 [packed = {packed}]; }}");
        assert_eq!(schema(&text).encode(&[0], r#"{"a":[7]}"#).unwrap(), payload);
    }
}

#[test]
fn errors_name_the_field_and_quote_no_value() {
    let order = schema(ORDER);
    for (json, field) in [
        (r#"{"items":[{},{"sizes":[2147483648]}]}"#, "items[1].sizes[0]"),
        (r#"{"parent":{"state":"secret"}}"#, "parent.state"),
        (r#"{"by_line":{"secret":{}}}"#, "by_line.key"),
        (r#"{"at":"secret"}"#, "at"),
        (r#"{"extra":{"@type":"secret"}}"#, "extra"),
        (r#"{"parent":{},"token":""}"#, "token"),
        (r#"{"other":1}"#, "other"),
    ] {
        let error = order.encode(&[0], json).unwrap_err();
        assert!(error.field == field && !error.problem.contains("secret"), "{error}");
    }
    assert_eq!(order.validate(&[0], &wrap(6, &wrap(3, b"\xff"))).unwrap_err().field, "parent.note");
    assert_eq!(order.validate(&[0], &wrap(2, b"\x08\x01")).unwrap_err().field, "items.price");
    let shortest = prost::Message::encode_to_vec(&prost_types::Duration { seconds: i64::MIN, nanos: i32::MIN });
    assert_eq!(order.decode(&[0], &wrap(12, &shortest)).unwrap_err().field, "wait");
    assert_eq!(order.decode(&[0], &wrap(8, &shortest)).unwrap_err().field, "at");
}

#[test]
fn each_required_field_is_checked() {
    let wide = schema(&format!("message M {{ {} }}", numbered(130, |n| format!("required bytes f{n} = {n};"))));
    for missing in 0..=130 {
        let payload: Vec<_> = (1..=130).filter(|n| *n != missing).flat_map(|n| wrap(n, b"")).collect();
        let field = wide.validate(&[0], &payload).err().map(|error| error.field);
        assert_eq!(field, (missing > 0).then(|| format!("f{missing}")));
    }
}

#[test]
fn depth_and_size_are_bounded() {
    let order = schema(ORDER);
    let parents = |depth| (1..depth).fold(Vec::new(), |inner, _| wrap(6, &inner));
    assert_eq!(order.encode(&[0], &order.decode(&[0], &parents(100)).unwrap()).unwrap(), parents(100));
    let any = (0..500).fold(Vec::new(), |inner, _| [wrap(1, b"/google.protobuf.Any"), wrap(2, &inner)].concat());
    for payload in [parents(101), wrap(9, &any), vec![0x7b; 9000]] {
        assert!(order.decode(&[0], &payload).unwrap_err().problem.contains("nested"));
    }
    let lists = format!("{{\"free\":{}{}}}", "[".repeat(9000), "]".repeat(9000));
    assert!(order.encode(&[0], &lists).unwrap_err().problem.contains("nested"));
    let verbose = schema(&format!("message M {{ repeated M {} = 1; }}", "a".repeat(500)));
    assert!(verbose.decode(&[0], &wrap(1, b"").repeat(20_000)).unwrap_err().problem.contains("exceeds"));
}

#[test]
fn mutated_payloads_agree_with_the_library() {
    let options = SerializeOptions::new().use_proto_field_name(true).skip_default_fields(false);
    // The library may print any alias of an enum value.
    for (text, json) in [(ORDER, ORDER_JSON), (&LEGACY.replace("TOP = 2", "TOP = 3"), LEGACY_JSON)] {
        let schema = schema(text);
        let descriptor = link::link(text, &[]).unwrap().file.messages().next().unwrap();
        let original = schema.encode(&[0], json).unwrap();
        assert_eq!(schema.decode(&[0], &original).unwrap(), json);
        for (seed, mut rng) in seeds(5000) {
            if let Ok(payload) = schema.encode(&[0], &String::from_utf8_lossy(&mutate(&mut rng, json.as_bytes()))) {
                assert!(DynamicMessage::decode(descriptor.clone(), &*payload).is_ok(), "seed {seed}");
            }
            let payload = mutate(&mut rng, &original);
            let oracle = DynamicMessage::decode(descriptor.clone(), &*payload);
            if let Err(error) = schema.validate(&[0], &payload) {
                // The library checks neither required fields nor the wire type of a map.
                let stricter = error.problem.contains("required") || error.problem.ends_with("Entry");
                assert!(oracle.is_err() || stricter, "seed {seed}: {error}");
                continue;
            }
            let decoded = schema.decode(&[0], &payload);
            if let Ok(decoded) = &decoded {
                assert_eq!(
                    &schema.decode(&[0], &schema.encode(&[0], decoded).unwrap()).unwrap(),
                    decoded,
                    "seed {seed}"
                );
            }
            let mut expected = Vec::new();
            if oracle.unwrap().serialize_with_options(&mut serde_json::Serializer::new(&mut expected), &options).is_ok()
            {
                let expected: Value = serde_json::from_slice(&expected).unwrap();
                assert_eq!(serde_json::from_str::<Value>(&decoded.unwrap()).unwrap(), expected, "seed {seed}");
            }
        }
    }
}
