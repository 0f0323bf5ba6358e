//! Tests the parsing of Protobuf schemas: canonical text, imports, message indexes and limits.

use super::*;

#[test]
fn all_spellings_have_one_canonical_text() {
    for text in [ORDER, LEGACY, EDITION] {
        let relative = text.replace(".shop.", "").replace(" .google", " /* { */ google");
        let commented = text.replace('\n', " // it's é\r");
        for spelling in [text, &relative, &commented, &text.replace('\n', "\r\n"), &schema(text).serialized()] {
            assert_eq!(schema(spelling).canonical(), text);
        }
    }
    let explicit = "message M { repeated AEntry a = 1;
        message AEntry { option map_entry = true; optional string key = 1; optional M value = 2; } }";
    assert_eq!(schema(explicit).canonical(), schema("message M { map<string, M> a = 1; }").canonical());
}

#[test]
fn normalization_sorts_fields_but_no_messages() {
    let normalized = |body| schema(&format!("syntax = 'proto3'; message M {{ {body} }}")).normalized();
    assert_eq!(normalized("M b = 2; M a = 1; reserved 9, 7;"), normalized("reserved 7, 9; M a = 1; M b = 2;"));
    assert_ne!(normalized("message A {} map<bool, M> m = 1;"), normalized("map<bool, M> m = 1; message A {}"));
}

#[test]
fn indexes_count_map_entries_unless_they_select_one() {
    let order = schema(ORDER);
    assert_eq!(order.message_indexes(Some("Order.Gift")).unwrap(), [0, 2]);
    assert!(order.message_indexes(Some("google.protobuf.Any")).is_err());
    for indexes in [[0, 2], [0, 1]] {
        assert_eq!(order.record_name(&indexes).unwrap(), "shop.Order.Gift");
    }
    assert_eq!(order.record_name(&[0, 3]), None);
}

#[test]
fn bundled_files_can_be_imported_registered_and_referenced() {
    let mut names: Vec<_> = bundled::FILES.iter().map(|(path, _)| format!("{path}.proto")).collect();
    names.extend(prost_reflect::DescriptorPool::global().files().map(|file| file.name().to_owned()));
    for name in &names {
        assert!(is_bundled_import(name));
        let import = format!("import '{name}';");
        schema(&import);
        let registered = schema(&BASE64_STANDARD.encode(bundled::source(name).unwrap().unwrap().encoded));
        ProtobufSchema::parse(&import, &[Reference { name, text: &registered.serialized() }]).unwrap();
    }
}

#[test]
fn public_imports_resolve_through_chains_and_diamonds() {
    let mut files = vec![("1".to_owned(), "message Base {}".to_owned())];
    files.extend(
        (2..80).map(|n| (n.to_string(), numbered(2.min(n - 1), |back| format!("import public '{}';", n - back)))),
    );
    let references: Vec<_> = files.iter().map(|(name, text)| Reference { name, text }).collect();
    let root = ProtobufSchema::parse("import '79'; message M { optional Base b = 1; }", &references).unwrap();
    assert_eq!(source::Source::read(&root.serialized()).unwrap().file.dependency, ["79"]);
}

#[test]
fn invalid_and_expensive_schemas_are_refused() {
    let ranges = numbered(9000, |n| format!("{n},")) + "9999";
    let bytes_field = [wrap(1, b"a"), b"\x18\x01\x28\x0c".to_vec(), wrap(7, br"\777")].concat();
    for (text, expected) in [
        (" ", "empty"),
        ("message M {\r optional X x = 1; }", "line 2: name 'X' is not defined"),
        ("message M {\n\n optional = }", "line 3"),
        ("import public 'default';", "needs a reference"),
        ("import '../money.proto';", "line 1: an import path"),
        ("message M { reserved 'a'; optional M a = 1; }", "reserved name"),
        ("message M { reserved 1 to 5, 3; }", "overlapping"),
        (&format!("syntax = 'proto3'; message M {{ {} }}", "optional M a = 1;".repeat(2000)), "defined twice"),
        ("message M { option map_entry = true; }", "map entry"),
        (&"message M {".repeat(9000), "nested brackets"),
        (&format!("option (a) = {{ {} }};", "a <".repeat(9000)), "nested brackets"),
        (&format!("option {}a = 1;", "(a) /**/ . ".repeat(9000)), "parts in a name"),
        (&format!("extend {} {{}}", "a".repeat(9000)), "bytes in the names"),
        (&format!("message M {{ extensions {ranges} [a = '{ranges}']; }}"), "extension ranges"),
        (&format!("message M {{ reserved {ranges}; }}"), "steps"),
        (&BASE64_STANDARD.encode(wrap(4, &wrap(1, b"A {} message B"))), "not a valid name"),
        (&BASE64_STANDARD.encode(wrap(8, &wrap(999, &wrap(8, b"a {")))), "uninterpreted"),
        (&BASE64_STANDARD.encode(wrap(7, &bytes_field)), "invalid default"),
    ] {
        assert!(refusal(text).contains(expected), "{expected}: {}", refusal(text));
    }
}

#[test]
fn deep_schemas_fit_the_stack() {
    let base = "import 'google/protobuf/descriptor.proto'; message R { optional R r = 1; }
        extend google.protobuf.FileOptions { optional R o = 5000; }";
    let value = "{r:".repeat(39) + "{" + &"}".repeat(40);
    schema(&format!("{base} option (o) = {value};"));
    refusal(&format!("{base} option (o){} = {value};", ".r".repeat(40)));
    schema(&format!("message M {{ {}{}", "optional group G = 1 {".repeat(30), "}".repeat(31)));
    for depth in [98, 2000] {
        let option = (0..depth).fold(Vec::new(), |inner, _| wrap(1, &inner));
        refusal(&BASE64_STANDARD.encode([schema(base).descriptor, wrap(8, &wrap(5000, &option))].concat()));
        let nested = (0..depth).fold(Vec::new(), |inner, _| [wrap(1, b"M"), wrap(3, &inner)].concat());
        refusal(&BASE64_STANDARD.encode(wrap(4, &nested)));
    }
}

#[test]
fn mutated_schemas_are_refused_or_reach_a_fixpoint() {
    for original in [ORDER, LEGACY, EDITION].map(schema) {
        for (seed, mut rng) in seeds(60) {
            let text = String::from_utf8_lossy(&mutate(&mut rng, original.canonical.as_bytes())).into_owned();
            if let Ok(given) = ProtobufSchema::build(&text, &[]) {
                assert_eq!(schema(&given.canonical).canonical, given.canonical, "seed {seed}");
            }
            let mut descriptor = original.descriptor.clone();
            descriptor[rand::RngExt::random_range(&mut rng, 0..original.descriptor.len())] ^= 1 << (seed % 7);
            for text in [text, BASE64_STANDARD.encode(descriptor)] {
                let Ok(parsed) = ProtobufSchema::parse(&text, &[]) else { continue };
                assert_eq!(schema(&parsed.serialized()).canonical, parsed.canonical, "seed {seed}");
                let sorted = schema(&parsed.normalized);
                assert_eq!(sorted.normalized, parsed.normalized, "seed {seed}");
                assert!(sorted.model.indexed().eq(parsed.model.indexed()), "seed {seed}");
                assert_eq!(sorted.check_reads(&parsed), [], "seed {seed}");
            }
        }
    }
}

#[test]
fn confluents_options_need_no_import() {
    let text = "syntax = 'proto3'; package db.shop; message Value {
        int32 a = 1 [(confluent.field_meta) = { params: [{ value: 'int16', key: 'connect.type' }] }];
        repeated BEntry b = 2; message BEntry { option map_entry = true; string key = 1; string value = 2; } }";
    let parsed = schema(text);
    assert!(parsed.canonical().contains("int16") && parsed.canonical().contains("confluent/meta.proto"));
    assert_eq!(schema(&parsed.serialized()).canonical(), parsed.canonical());
}
