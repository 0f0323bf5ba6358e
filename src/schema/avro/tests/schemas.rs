//! Tests the parsing of Avro schemas and the printing of their canonical text.

use super::*;
use crate::Strictness::{New, Stored};

#[test]
fn spellings_share_a_canonical_text() {
    for (text, canonical) in [
        ("/* a */ { 'type': 'string', 'doc': 'x' } // b", "'string'"),
        ("{'z':1.50,'a':'\\u0041','type':'int'}", "{'type':'int','z':1.5,'a':'A'}"),
        (
            "{'aliases':['a.G','G','b.H','.I'],'size':1,'doc':'d','name':'a.F','namespace':'x','type':'fixed'}",
            "{'type':'fixed','name':'F','namespace':'a','doc':'d','size':1,'aliases':['G','b.H','.I']}",
        ),
        (&record("R", &["x='float','order':'ASCENDING','default':'1'"]), &record("R", &["x='float','default':1.0"])),
        (
            &record("R", &["x='S'", &format!("y={}", record("S", &[]))]),
            &record("R", &[&format!("x={}", record("S", &[])), "y='S'"]),
        ),
    ] {
        assert_eq!(schema(text).canonical(), json(canonical));
        assert_eq!(schema(canonical).canonical(), json(canonical));
    }
    let unsorted = schema(&record("R", &["x='int','aliases':['b','a'],'q':{'d':1,'c':2},'p':0"]));
    assert_eq!(unsorted.normalized(), json(&record("R", &["x='int','aliases':['a','b'],'p':0,'q':{'c':2,'d':1}"])));
}

#[test]
fn a_name_in_an_object_is_the_bare_name() {
    let other = record("b.S", &[]);
    for place in ["x=%", "x=['null',%]", "x={'type':'map','values':%}"] {
        let with = |usage: &str| parse(&record("a.R", &[&place.replace('%', usage)]), &[&other], New);
        for name in ["'R'", "'a.R'", "'b.S'"] {
            let wrapped = with(&format!("{{'type':{name},'note':1}}")).unwrap();
            assert_eq!(wrapped.canonical(), with(name).unwrap().canonical());
        }
        assert_fails(with("{'type':'integer'}"), "field x: the type a.integer is unknown");
    }
}

#[test]
fn invalid_schemas_are_refused_with_a_reason() {
    for (text, problem) in [
        ("['int',\n]", "line 2, column 1"),
        ("'int' 'int'", "text follows"),
        ("['int',{'type':'int','logicalType':'date'}]", "int twice"),
        ("{'type':'fixed','name':'F','size':-1}", "size"),
        (&record("a.R", &["x='S'"]), "field x: the type a.S is unknown"),
        (&record("R", &["x=[[]]"]), "field x: a union"),
        (&record("R", &["x='int'", "x='int'"]), "x twice"),
        (&record("int", &[]), "primitive"),
        (&record(&"n".repeat(2000), &[]), "exceeds"),
        (&"[".repeat(100_000), "nested"),
    ] {
        assert_fails(parse(text, &[], Stored), problem);
    }
}

#[test]
fn stored_schemas_may_break_newer_rules() {
    for (text, problem) in
        [(record("R", &["x='float','default':'a'"]), "field x: the default"), (record("db.my-table", &[]), "my-table")]
    {
        assert_fails(parse(&text, &[], New), problem);
        parse(&text, &[], Stored).unwrap();
        parse("'int'", &[&text], New).unwrap();
    }
}

#[test]
fn referenced_types_appear_by_name_until_resolved() {
    let shared = record("S", &["x=['null','S']"]);
    let a = record("A", &[&format!("s={shared}")]);
    let b = record("B", &[&format!("s={shared}")]);
    for (text, canonical, resolved) in [
        ("'A'", "'A'", a.clone()),
        ("['A','B']", "['A','B']", format!("[{a},{}]", record("B", &["s='S'"]))),
        (&format!("['null',{b}]"), "['null','B']", format!("['null',{b}]")),
    ] {
        let parsed = parse(text, &[&a, &b], New).unwrap();
        assert_eq!((parsed.canonical(), parsed.resolved()), (json(canonical).as_str(), json(&resolved)));
    }
    assert_eq!(parse("'a.R'", &[&record("a.R", &[])], New).unwrap().record_name().unwrap(), "a.R");
    assert_fails(parse("'A'", &[&a, &record("S", &[])], New), "reference other: the type S has two");
}

#[test]
fn deep_schemas_fit_the_stack() {
    schema(&format!("{}'int'{}", "{'type':'array','items':".repeat(100), "}".repeat(100)));
    schema(&(0..33).fold("'int'".to_owned(), |inner, n| record(&format!("R{n}"), &[&format!("x={inner}")])));
    let long = chain(10_000, &[]);
    assert!((1_000_000..long.memory_bytes()).contains(&long.resolved().len()));
}

#[test]
fn defaults_and_namespaces_of_connectors_are_accepted() {
    let old = schema(&record("my-db.2024.Value", &["x='string','default':null", "y='int'"]));
    let new = schema(&record("my-db.2024.Value", &["x='string','default':null", "y=['null','int'],'default':'0'"]));
    assert_eq!(new.check_reads(&old), []);
    assert_fails(new.encode("{}"), "field x: it is missing, and its default is invalid");
}
