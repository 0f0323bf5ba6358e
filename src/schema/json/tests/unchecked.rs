//! Tests that a JSON Schema keyword that is not checked causes no refusal, while the keywords
//! around it still do.

use super::*;

fn stored_allows(schema: &Value, payload: &Value) -> bool {
    let schema = JsonSchema::parse(&schema.to_string(), &[], Strictness::Stored, &|_| true).unwrap();
    schema.encode(&payload.to_string()).is_ok()
}

#[test]
fn an_unchecked_keyword_may_both_match_and_fail() {
    for (draft, test, value) in [
        (DRAFT_2020, json!({"format": "date"}), json!("a")),
        (DRAFT_2020, json!({"format": "int32"}), json!(1)),
        (DRAFT_2020, json!({"$ref": "#/$defs/any", "format": "date"}), json!("a")),
        (DRAFT_2020, json!({"propertyNames": {"anyOf": [{"format": "uuid"}]}}), json!({"a": 1})),
        (DRAFT_2020, json!({"contentEncoding": "base64"}), json!("a")),
        (DRAFT_2020, json!({"type": "int"}), json!("a")),
        ("", json!({"prefixItems": [false]}), json!([1])),
        ("", json!({"$ref": "#/$defs/any", "required": ["a"]}), json!({})),
    ] {
        for mut schema in [
            json!({"items": {"oneOf": [test, test]}}),
            json!({"items": {"oneOf": [test, true]}}),
            json!({"items": {"not": test}}),
            json!({"items": {"not": {"not": test}}}),
            json!({"items": {"if": test, "then": false, "else": true}}),
            json!({"items": {"if": test, "then": true, "else": false}}),
            json!({"contains": test, "minContains": 0, "maxContains": 0}),
            json!({"not": {"contains": test, "minContains": 0, "unevaluatedItems": false}}),
            json!({"if": {"not": {"items": test}}, "then": {"items": true}, "unevaluatedItems": false}),
        ] {
            schema["$schema"] = json!(draft);
            schema["$defs"] = json!({"any": true});
            assert!(stored_allows(&schema, &json!([value])), "{schema}");
        }
    }
}

#[test]
fn an_unchecked_keyword_does_not_make_its_neighbours_stricter() {
    for (schema, value) in [
        (json!({"prefixItems": [true], "items": false}), json!([1])),
        (json!({"items": ["int"], "additionalItems": false}), json!([1])),
        (json!({"contains": false, "minContains": 0}), json!([1])),
        (json!({"properties": {"a": "int"}, "additionalProperties": false}), json!({"a": 1})),
        (json!({"patternProperties": {"\\Q(\\E": true}, "additionalProperties": false}), json!({"(": 1})),
        (json!({"$schema": DRAFT_2020, "allOf": {"items": true}, "unevaluatedItems": false}), json!([1])),
        (json!({"$schema": DRAFT_2020, "allOf": [{"items": 1}], "unevaluatedItems": false}), json!([1])),
    ] {
        assert!(stored_allows(&schema, &value), "{schema}");
    }
}

#[test]
fn a_value_that_fails_either_way_is_refused() {
    let date = json!({"format": "date"});
    for (schema, value) in [
        (json!({"not": date}), json!(1)),
        (json!({"oneOf": [date, true, {"title": "a", "connect.index": 1}]}), json!("a")),
        (json!({"not": {"anyOf": [date, true]}}), json!("a")),
        (json!({"if": date, "then": false, "else": false}), json!("a")),
        (json!({"prefixItems": [true], "items": false}), json!([1, 2])),
        (json!({"$schema": DRAFT_4, "not": {"const": 1}}), json!(2)),
    ] {
        assert!(!stored_allows(&schema, &value), "{schema}");
    }
}

#[test]
fn an_any_of_stops_at_the_first_branch_that_may_match() {
    assert_eq!(refusal(&json!({"anyOf": vec![json!({"format": "date"}); 9000]}), r#""""#), "");
}

#[test]
fn a_format_does_not_affect_compatibility() {
    let reader = parse(&json!({"type": "string", "format": "date", "maxLength": 1}));
    assert_eq!(reader.check_reads(&parse(&json!({"enum": ["a"]})), Policy::Strict), []);
}
