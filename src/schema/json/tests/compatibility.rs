//! Tests the compatibility rules of JSON Schema.

use serde_json::{Value, json};

use super::{DRAFT_2020, parse, parse_with};
use crate::Policy;

/// Each line has a schema, a wider one, and what prevents the first from reading the second.
const WIDENED: &str = r##"
{"type":"integer"} {"type":"number"} TYPE_NARROWED $
{"type":"string"} {"type":["string","null"]} TYPE_NARROWED $
{"const":1.0} {"enum":[1,"a"]} ENUM_ARRAY_NARROWED $
{"enum":["a"]} {"type":"string","maxLength":1} ENUM_ARRAY_NARROWED $
{"exclusiveMinimum":1} {"minimum":1} MINIMUM_INCREASED $
{"maximum":1} {"maximum":2} MAXIMUM_DECREASED $
{"multipleOf":0.3} {"multipleOf":0.1} MULTIPLE_OF_CHANGED $
{"minLength":2} {"minLength":1} MIN_LENGTH_INCREASED $
{"maxLength":2,"pattern":"a(?!b)"} {"pattern":"a(?!b)"} MAX_LENGTH_DECREASED $
{"pattern":"a(?!b)"} {} PATTERN_CHANGED $
{"minItems":1} {} MIN_ITEMS_INCREASED $
{"maxItems":1} {} MAX_ITEMS_DECREASED $
{"uniqueItems":true} {} UNIQUE_ITEMS_ADDED $
{"contains":{"const":1}} {"contains":{"minimum":1}} CONTAINS_NARROWED $
{"items":[{},{"const":1}]} {"items":[{}]} ITEM_ADDED_TO_OPEN_CONTENT_MODEL $[1]
{"items":false} {"items":[{}],"additionalItems":false} ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL $[0]
{"minProperties":1} {} MIN_PROPERTIES_INCREASED $
{"maxProperties":1} {} MAX_PROPERTIES_DECREASED $
{"items":{"required":["a"]}} {} REQUIRED_ATTRIBUTE_ADDED $[].a
{"properties":{"a":{"const":1}}} {} PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL $.a
{"additionalProperties":false} {} ADDITIONAL_PROPERTIES_REMOVED $.*
{"additionalProperties":false} {"additionalProperties":false,"properties":{"a":{}}} PROPERTY_REMOVED_FROM_CLOSED $.a
{"patternProperties":{"a":{"const":1}}} {"patternProperties":{"a":{}}} ENUM_ARRAY_NARROWED $./a/
{"additionalProperties":{"const":1}} {"additionalProperties":{"const":1},"properties":{"a":{}}} PROPERTY_REMOVED_NOT $.a
{"additionalProperties":{"const":1},"properties":{"a":false}} {"additionalProperties":{"const":1}} PROPERTY_ADDED_N $.a
{"dependencies":{"a":["b","c"]}} {"dependencies":{"a":["b"]}} DEPENDENCY_EXTENDED $.a
{"propertyNames":{"maxLength":1}} {"propertyNames":{"maxLength":2}} PROPERTY_NAMES_NARROWED $
{"type":"string"} {"oneOf":[{"type":"null"},{"type":"string"}]} TYPE_CHANGED $
{"anyOf":[{"type":"null"}]} {"anyOf":[{"type":"string"},{"type":"null"}]} SUM_TYPE_NARROWED $
{"oneOf":[{"minimum":1},{"maximum":2}]} {"anyOf":[{"minimum":1},{"maximum":2}]} ONE_OF_BRANCHES_OVERLAP $
{"allOf":[{"minimum":1},{"maximum":2}]} {"allOf":[{"maximum":2}]} MINIMUM_INCREASED $
{"not":{"type":"number"}} {"not":{"type":"integer"}} NOT_TYPE_EXTENDED $
{"if":{"minimum":1},"then":{"maximum":2}} {"if":{"minimum":1},"then":{"maximum":3}} MAXIMUM_DECREASED $
{"if":{"minimum":1},"then":{"maximum":2}} {} KEYWORD_NOT_COMPARABLE $
{"items":{"$ref":"#"},"maximum":1} {"items":{"$ref":"#"}} MAXIMUM_DECREASED $
"##;

fn rules(reader: &Value, writer: &Value, policy: Policy) -> Vec<&'static str> {
    parse(reader).check_reads(&parse(writer), policy).iter().map(|found| found.rule).collect()
}

#[test]
fn only_the_wider_schema_reads_the_other() {
    for line in WIDENED.trim().lines() {
        let [narrow, wide, rule, field] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let [narrow, wide] = [narrow, wide].map(|text| parse(&text.parse().unwrap()));
        assert_eq!(wide.check_reads(&narrow, Policy::Strict), [], "{line}");
        let found = narrow.check_reads(&wide, Policy::Strict);
        assert!(matches!(&found[..], [one] if one.rule.starts_with(rule) && one.field == field), "{line}: {found:?}");
    }
}

#[test]
fn annotations_and_other_spellings_are_compatible() {
    let sealed = |title| json!({"$schema": DRAFT_2020, "allOf": [{"title": title}], "unevaluatedProperties": false});
    for (a, b) in [
        (json!({"title": "a", "format": "date", "connect.index": 1}), json!({"default": 1})),
        (sealed("a"), sealed("b")),
        (json!({"type": "integer", "exclusiveMaximum": 2}), json!({"type": "integer", "maximum": 1})),
        (json!({"type": ["null", "number"]}), json!({"oneOf": [{"type": "number"}, {"type": "null"}]})),
        (json!({"minimum": 1, "maximum": 2}), json!({"allOf": [{"minimum": 1}, {"maximum": 2}]})),
        (json!({"oneOf": [{"minimum": 1}, {"maximum": 2}]}), json!({"oneOf": [{"maximum": 2}, {"minimum": 1}]})),
        (json!({"$schema": DRAFT_2020, "unevaluatedProperties": false}), json!({"additionalProperties": false})),
    ] {
        assert!(rules(&a, &b, Policy::Strict).is_empty() && rules(&b, &a, Policy::Strict).is_empty(), "{a} {b}");
    }
}

#[test]
fn lenient_allows_optional_properties_and_nothing_that_breaks_declared_ones() {
    let old = json!({"properties": {"a": {"type": "string"}}});
    let new = json!({"properties": {"b": {"type": "string"}}});
    assert!(parse(&new).check_reads(&parse(&old), Policy::Strict)[0].remedy.contains("compatibilityPolicy=LENIENT"));
    for writer in [json!({"anyOf": [old, new]}), json!({"allOf": [old]}), old] {
        let lenient = |reader: &Value| rules(reader, &writer, Policy::Lenient);
        assert!(lenient(&new).is_empty());
        assert_eq!(lenient(&json!({"properties": {"a": {"type": "null"}}})), ["TYPE_CHANGED"]);
        assert_eq!(lenient(&json!({"required": ["b"]})), ["REQUIRED_ATTRIBUTE_ADDED"]);
        assert_eq!(lenient(&json!({"additionalProperties": false}))[0], "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL");
    }
}

#[test]
fn a_union_of_events_can_grow() {
    let events = |count, required: &[&str]| {
        let event = |kind| json!({"type": "object", "properties": {"kind": {"const": kind}}, "required": required});
        json!({"oneOf": (0..count).map(event).collect::<Vec<_>>()})
    };
    assert_eq!(rules(&events(151, &["kind"]), &events(150, &["kind"]), Policy::Strict), [""; 0]);
}

#[test]
fn events_need_no_discriminator() {
    let event = |n: usize, kind: &str| {
        let names: Vec<_> = (0..10).map(|field| format!("e{n}f{field}")).collect();
        let properties: Value = names.iter().map(|name| (name, json!({"type": kind}))).collect();
        json!({"type": "object", "properties": properties, "required": names})
    };
    let events = |count, kind| {
        let branches: Value = (0..count).map(|n| json!({"$ref": format!("#/$defs/{n}")})).collect();
        json!({"oneOf": branches, "$defs": (0..count).map(|n| (n.to_string(), event(n, kind))).collect::<Value>()})
    };
    let old = events(2, "integer");
    for (reader, writer) in
        [(&old, &event(0, "integer")), (&events(3, "number"), &old), (&events(151, "integer"), &events(150, "integer"))]
    {
        assert_eq!(rules(reader, writer, Policy::Strict), [""; 0]);
        assert_ne!(rules(writer, reader, Policy::Strict), [""; 0]);
    }
    assert_eq!(parse(&old).check_reads(&parse(&events(2, "number")), Policy::Strict)[0].field, "$.e0f0");
}

#[test]
fn nullable_fields_can_be_added_and_widened() {
    for union in ["oneOf", "anyOf"] {
        let nullable = |inner: &Value| json!({union: [{"type": "null", "title": "Not included"}, inner]});
        let class = |properties| json!({"type": "object", "additionalProperties": false, "properties": properties});
        let field = |a| class(json!({"a": a, "next": nullable(&json!({"$ref": "#"}))}));
        for (old, new) in [
            (json!({"type": "integer"}), json!({"type": "number"})),
            (json!({"type": "string", "enum": ["A"]}), json!({"type": "string", "enum": ["A", "B"]})),
            (class(json!({})), class(json!({"b": nullable(&json!({"type": "string"}))}))),
        ] {
            let new = field(nullable(&new));
            for old in [nullable(&old), old].map(field) {
                assert_eq!(rules(&new, &old, Policy::Strict), [""; 0], "{old}");
                assert_ne!(rules(&old, &new, Policy::Strict), [""; 0], "{old}");
            }
        }
    }
}

#[test]
fn a_change_in_a_reference_is_found() {
    let schema = json!({"properties": {"a": {"$ref": "r"}}});
    let [narrow, wide] = [r#"{"minimum":1}"#, "{}"].map(|text| parse_with(&schema, &[("r", text)]).unwrap());
    assert_eq!(wide.check_reads(&narrow, Policy::Strict), []);
    assert_eq!(narrow.check_reads(&wide, Policy::Strict)[0].field, "$.a");
}

#[test]
fn a_default_replaces_a_required_property_only_under_the_lenient_policy() {
    let reader = parse(&json!({"properties": {"a": {"default": 1}}, "required": ["a"]}));
    let writer = parse(&json!({}));
    assert_eq!(reader.check_reads(&writer, Policy::Strict)[0].rule, "REQUIRED_ATTRIBUTE_ADDED");
    assert_eq!(reader.check_reads(&writer, Policy::Lenient), []);
}
