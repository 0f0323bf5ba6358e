//! Tests Protobuf that `protoc` compiles and the libraries do not: some names, and editions.

use super::*;

/// Each line has a syntax, a part of the error if `protoc` 35.1 refuses the file, and the file.
#[test]
fn files_are_accepted_as_by_protoc() {
    for line in include_str!("protoc.txt").lines() {
        let [syntax, expected, body] = line.split('|').map(str::trim).collect::<Vec<_>>()[..] else { panic!("{line}") };
        let text = format!("{} = '{syntax}'; {body}", if syntax.starts_with("proto") { "syntax" } else { "edition" });
        if expected.is_empty() {
            let parsed = schema(&text);
            assert_eq!(schema(&parsed.serialized()).canonical, parsed.canonical);
        } else {
            assert!(refusal(&text).contains(expected), "{line}: {}", refusal(&text));
        }
    }
}

#[test]
fn similar_names_keep_the_semantics_of_proto3() {
    let text = "syntax = 'proto3'; message M { int32 _id = 1; optional int32 id = 2; repeated int32 a_b = 3; }";
    let parsed = schema(text);
    assert_eq!(parsed.encode(&[0], r#"{"Id":0,"id":0,"aB":[1]}"#).unwrap(), b"\x10\0\x1a\x01\x01");
    assert_eq!(parsed.decode(&[0], b"\x08\x01\x10\x02").unwrap(), r#"{"_id":1,"id":2,"a_b":[]}"#);
    let served = source::Source::read(&parsed.serialized()).unwrap().file;
    assert_eq!(served.syntax(), "proto3");
    assert_eq!(served.message_type[0].field[0].json_name(), "Id");
    assert_eq!(served.message_type[0].oneof_decl[0].name(), "X_id");
    let root = "import 'm'; import 'google/protobuf/descriptor.proto'; message R { optional M m = 1; }
        extend google.protobuf.FileOptions { optional M o = 5000; } option (o) = { _id: 0 id: 0 };";
    let root = ProtobufSchema::parse(root, &[Reference { name: "m", text }]).unwrap();
    assert_eq!(root.decode(&[0], b"\x0a\0").unwrap(), r#"{"m":{"_id":0,"a_b":[]}}"#);
    assert!(root.canonical.contains("= {id: 0};"), "{}", root.canonical);
}

#[test]
fn features_decide_presence_and_encoding() {
    let cart = schema(EDITION);
    let json =
        r#"{"id":0,"_id":0,"size":0,"packed":[1],"expanded":[1],"first":{},"last":{},"items":{"a":{}},"cash":false}"#;
    let payload = b"\x08\0\x18\0\x22\x01\x01\x28\x01\x33\x34\x3a\0\x42\x05\x0a\x01a\x12\0\x48\0";
    assert_eq!(cart.encode(&[0], json).unwrap(), payload);
    assert_eq!(cart.decode(&[0], payload).unwrap(), json);
    assert!(cart.validate(&[0], b"").unwrap_err().to_string().contains("required"));
    let unverified = wrap(21, b"\x20\x03");
    let copies = cart.descriptor.windows(unverified.len()).filter(|bytes| *bytes == unverified).count();
    assert_eq!(copies, 3, "the map, its key and its value");
}

#[test]
fn a_move_to_an_edition_is_compatible_if_it_keeps_the_encoding() {
    let old = schema("message M { optional group G = 1 {} }");
    let new = |options| schema(&format!("edition = '2024'; message M {{ message G {{}} G g = 1 {options}; }}"));
    assert_eq!(new("[features.message_encoding = DELIMITED]").check_reads(&old), []);
    assert_eq!(new("").check_reads(&old)[0].rule, "FIELD_KIND_CHANGED");
}

#[test]
fn unsupported_parts_of_editions_are_named() {
    let descriptor = |rest: &[u8]| BASE64_STANDARD.encode([&wrap(12, b"editions")[..], b"\x70\xe9\x07", rest].concat());
    let delimited = "edition = '2023'; import 'google/protobuf/descriptor.proto'; message M {} option (o) = {};
        extend google.protobuf.FileOptions { M o = 5000 [features.message_encoding = DELIMITED]; }";
    for (text, expected) in [
        ("// new\nedition = '2026';", "2023 and 2024"),
        (&descriptor(b"\x70\xea\x07"), "2023 and 2024"),
        ("edition = '2024'; message M { export enum E { Z = 0; } }", "'export'"),
        (&descriptor(&wrap(4, &wrap(4, b"\x30\x02"))), "'export'"),
        (&descriptor(&wrap(4, b"\x58\x01")), "'local'"),
        ("edition = '2024'; import option 'a';", "'import option'"),
        (&descriptor(&wrap(15, b"a")), "'import option'"),
        (delimited, "DELIMITED"),
    ] {
        let error = ProtobufSchema::parse(text, &[]).err();
        assert!(matches!(&error, Some(SchemaError::Unsupported(why)) if why.contains(expected)), "{text}: {error:?}");
    }
}

#[test]
fn errors_keep_their_line() {
    assert!(refusal("edition\n=\n'2023'; message M { reserved a,\nb;\nX x = 1; }").starts_with("line 5:"));
    assert!(refusal("message M { reserved 'a'\n'b';\n= }").starts_with("line 3:"));
}
