//! Tests Avro's compatibility check: its rules, the field paths that it reports, and its limits.

use super::*;

fn incompatibilities(reader: &AvroSchema, writer: &AvroSchema) -> String {
    let found = reader.check_reads(writer);
    found.iter().map(|found| format!("{} {}", found.rule, found.field)).collect::<Vec<_>>().join(", ")
}

#[test]
fn incompatibilities_name_the_rule_and_the_field() {
    let r = |fields: &[&str]| record("R", fields);
    let list = |price: &str| r(&[&format!("items={{'type':'array','items':['null',{}]}}", record("I", &[price]))]);
    let symbols = |rest: &str| format!("{{'type':'enum','name':'E','symbols':{rest}}}");
    let fixed = |rest: &str| format!("{{'type':'fixed','name':{rest}}}");
    let price = |precision: u8, scale: u8| {
        r(&[&format!("x={{'type':'bytes','logicalType':'decimal','precision':{precision},'scale':{scale}}}")])
    };
    let time = |unit: &str| r(&[&format!("x={{'type':'long','logicalType':'timestamp-{unit}'}}")]);
    for (reader, writer, expected) in [
        (time("micros"), time("millis"), "LOGICAL_TYPE_MISMATCH R.x"),
        (time("millis"), time("millis"), ""),
        (time("millis"), r(&["x='long'"]), ""),
        (price(6, 2), price(4, 2), ""),
        (price(6, 4), price(6, 2), "DECIMAL_MISMATCH R.x"),
        (price(4, 2), price(6, 2), "DECIMAL_MISMATCH R.x"),
        (r(&["x='double'", "y='bytes'"]), r(&["y='string'", "z='int'", "x=['int','float']"]), ""),
        (r(&["x='int'", "y='int'"]), r(&["x='long'", "y='long'"]), "TYPE_MISMATCH R.x, TYPE_MISMATCH R.y"),
        (r(&["x='int'", "y='int','default':1"]), r(&[]), "READER_FIELD_MISSING_DEFAULT_VALUE R.x"),
        (r(&["x='int','aliases':['y']"]), r(&["y='int'"]), ""),
        (r(&["x='int','aliases':['y']"]), r(&["x='int'", "y='int'"]), "AMBIGUOUS_FIELD_ALIAS R.x"),
        (r(&["x=['int']"]), r(&["x=['null','int']"]), "MISSING_UNION_BRANCH R.x"),
        (list("p='int'"), list("p='long'"), "TYPE_MISMATCH R.items[].p, MISSING_UNION_BRANCH R.items[]"),
        (r(&["n=['null','R']", "x='long'"]), r(&["n=['null','R']", "x='int'"]), ""),
        (r(&["n=['null','R']", "x='int'"]), r(&["n=['null','R']", "x='long'"]), "TYPE_MISMATCH R.x"),
        (format!("[{},{}]", r(&["x='int'"]), record("a.R", &[])), r(&[]), ""),
        (symbols("['A']"), symbols("['B','A']"), "MISSING_ENUM_SYMBOLS E"),
        (symbols("['A'],'default':'A'"), symbols("['B','A']"), ""),
        (fixed("'F','size':1"), fixed("'G','size':2"), "NAME_MISMATCH F, FIXED_SIZE_MISMATCH F"),
        (fixed("'a.F','size':1,'aliases':['G']"), fixed("'a.G','size':1"), ""),
        (fixed("'a.F','size':1,'aliases':['G']"), fixed("'b.G','size':1"), "NAME_MISMATCH F"),
    ] {
        assert_eq!(incompatibilities(&schema(&reader), &schema(&writer)), expected, "{reader} reads {writer}");
    }
}

#[test]
fn a_default_must_be_valid_if_the_writer_lacks_its_field() {
    let inner = record("I", &["a='int'", "b='int','default':1"]);
    for (kind, valid, invalid) in [
        ("'int'", "1", "'one'"),
        ("'int'", "2147483647", "2147483648"),
        ("'string'", "''", "null"),
        ("['null','long']", "5", "'5'"),
        ("{'type':'enum','name':'E','symbols':['A']}", "'A'", "'B'"),
        ("{'type':'array','items':'int'}", "[1]", "[null]"),
        (inner.as_str(), "{'a':1}", "{}"),
    ] {
        let with = |default: &str| schema(&record("R", &[&format!("x={kind},'default':{default}")]));
        let without = schema(&record("R", &[]));
        assert_eq!(incompatibilities(&with(valid), &without), "", "{kind}");
        assert_eq!(incompatibilities(&with(invalid), &without), "INVALID_DEFAULT_VALUE R.x", "{kind}");
        assert_eq!(incompatibilities(&with(invalid), &with(valid)), "", "{kind}");
        assert!(with(valid).check_defaults().is_ok() && with(invalid).check_defaults().is_err(), "{kind}");
    }
}

#[test]
fn a_change_is_found_at_the_end_of_a_long_referenced_chain() {
    let narrow = chain(10_000, &["x='int'"]);
    let wide = chain(10_000, &["x='long'"]);
    assert_eq!(incompatibilities(&wide, &narrow), "");
    assert_eq!(incompatibilities(&narrow, &wide), format!("TYPE_MISMATCH …{}.x", ".a".repeat(29)));
}

#[test]
fn only_a_quadratic_comparison_is_too_complex() {
    for (name, expected) in [("R#", ""), ("n#.R", "CHECK_TOO_COMPLEX union")] {
        let branches: Vec<_> = (0..3000).map(|n| record(&name.replace('#', &n.to_string()), &[])).collect();
        let union = schema(&format!("[{}]", branches.join(",")));
        assert_eq!(incompatibilities(&union, &union), expected);
    }
}
