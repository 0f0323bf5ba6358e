//! Tests each Protobuf compatibility rule, and checks the results against real payloads.

use super::*;
use rand::seq::IndexedRandom;

fn message(body: &str) -> ProtobufSchema {
    schema(&format!("message M {{ {body} }} enum E {{ Z = 0; }}"))
}

#[test]
fn changes_follow_the_rules() {
    for (writer, reader, expected) in [
        ("optional int32 a = 1; optional M b = 2;", "repeated E c = 1; optional M d = 3;", ""),
        ("repeated string a = 1;", "optional bytes a = 1;", ""),
        ("optional bool a = 1; optional E b = 2;", "optional uint64 a = 1; optional int32 b = 2;", ""),
        ("repeated M a = 1; map<bool, M> b = 2; enum F { Y = 0; }", "optional M a = 1; reserved 2;", ""),
        ("map<string, M> a = 1;", "map<string, M> b = 1;", ""),
        ("optional M a = 1;", "oneof o { M a = 1; M b = 2; }", ""),
        ("optional int32 a = 1;", "optional sint32 a = 1;", "FIELD_SCALAR_KIND_CHANGED M.a"),
        ("map<bool, bytes> a = 1;", "map<bool, M> a = 1;", "FIELD_KIND_CHANGED M.AEntry.value"),
        ("optional M a = 1;", "optional N a = 1; message N {}", "FIELD_NAMED_TYPE_CHANGED M.a"),
        ("optional E a = 1;", "optional E a = 1; enum E { Z = 0; }", "FIELD_NAMED_TYPE_CHANGED M.a"),
        ("optional group A = 1 {}", "optional group B = 1 {} message A {}", "FIELD_NAMED_TYPE_CHANGED M.b"),
        ("map<bool, M> a = 1;", "map<bool, N> b = 1; message N {}", "FIELD_NAMED_TYPE_CHANGED M.BEntry.value"),
        ("map<bool, M> a = 1;", "repeated N a = 1; message N {}", "FIELD_NAMED_TYPE_CHANGED M.a"),
        ("repeated E a = 1;", "optional E a = 1;", "FIELD_NUMERIC_LABEL_CHANGED M.a"),
        ("optional E a = 1;", "required E a = 1;", "REQUIRED_FIELD_ADDED M.a"),
        ("optional E a = 1;", "optional E a = 2;", "FIELD_NUMBER_CHANGED M.a"),
        (
            "optional F a = 1; enum F { X = 0; Y = 1; }",
            "optional F a = 1; enum F { X = 0; W = 1; Y = 2; }",
            "ENUM_NUMBER_CHANGED M.F.Y",
        ),
        ("optional F a = 1; enum F { X = 0; Y = 1; }", "optional F a = 1; enum F { W = 0; Y = 1; V = 2; }", ""),
        ("message N {}", "", "MESSAGE_REMOVED M.N"),
        ("oneof o { M a = 1; M b = 2; }", "oneof o { M a = 1; }", "ONEOF_FIELD_REMOVED M.b"),
        (
            "oneof o { M a = 1; } optional M b = 2;",
            "oneof o { M a = 1; M b = 2; }",
            "MULTIPLE_FIELDS_MOVED_TO_ONEOF M.b",
        ),
    ] {
        let found = message(reader).check_reads(&message(writer));
        assert_eq!(found.iter().map(|it| [it.rule, &it.field].join(" ")).collect::<String>(), expected);
    }
    assert_eq!(schema("package a;").check_reads(&schema("package b;"))[0].rule, "PACKAGE_CHANGED");
    assert_eq!(message("").check_reads(&schema("syntax = 'proto3'; message M { optional M a = 1; }")), []);
}

#[test]
fn a_change_in_an_imported_type_is_found() {
    let [reader, writer] = ["message N { optional bool a = 1; }", "message N { optional float a = 1; }"].map(|text| {
        ProtobufSchema::parse("import 'n'; message M { optional N n = 1; }", &[Reference { name: "n", text }]).unwrap()
    });
    assert_eq!(reader.check_reads(&writer)[0].field, "N.a");
}

#[test]
fn a_compatible_reader_accepts_the_writers_payloads() {
    let types = [("int64", "-1"), ("E", "0"), ("float", "1"), ("fixed64", "1"), ("string", "\"x\""), ("N", "{}")];
    for (seed, mut rng) in seeds(500) {
        let [(reader, _), (writer, json)] = [(); 2].map(|()| {
            let (kind, value) = types.choose(&mut rng).unwrap();
            let label = *["optional", "required", "repeated"].choose(&mut rng).unwrap();
            let packed = label == "repeated" && value.parse::<i8>().is_ok();
            let value = match label {
                "repeated" => &format!("[{value}]"),
                "optional" if seed % 2 == 0 => "null",
                _ => value,
            };
            (
                message(&format!("{label} {kind} a = 1 [packed = {packed}]; message N {{}}")),
                format!("{{\"a\":{value}}}"),
            )
        });
        let accepted = reader.validate(&[0], &writer.encode(&[0], &json).unwrap()).is_ok();
        assert!(accepted || !reader.check_reads(&writer).is_empty(), "seed {seed}");
    }
}
