//! Which defaults a field can have.
//!
//! As in Java, a default can match any branch of a union, and any string matches an enum or a fixed
//! type. Encoding reports such a default if it needs it and cannot write it.

use super::branch::non_finite;
use super::document::Json;
use super::types::{Kind, Node, NodeId};
use crate::error::excerpt;
use crate::limits::CHECK_STEPS;

/// A floating-point field can give its default as a string.
pub fn coerce(kind: &Kind, default: &Json) -> Json {
    match (kind, default.as_str().and_then(|text| text.trim().parse::<f64>().ok())) {
        (Kind::Float | Kind::Double, Some(value)) if value.is_finite() => Json::Number(format!("{value:?}").into()),
        _ => default.clone(),
    }
}

/// Checks the records from the node `first` on.
pub fn check(nodes: &[Node], first: NodeId) -> Result<(), String> {
    let mut steps = 0;
    for node in &nodes[first..] {
        let Kind::Record(record) = &node.kind else { continue };
        for field in &record.fields {
            let Some(default) = &field.default else { continue };
            let expected = &nodes[field.node];
            let is_float = matches!(expected.kind, Kind::Float | Kind::Double);
            if is_float && non_finite(default).is_some() || is_valid(nodes, field.node, default, &mut steps) {
                continue;
            }
            let field = excerpt(&format!("{}.{}", node.label(), field.name));
            return Err(if steps > CHECK_STEPS {
                format!("field {field}: checking the default takes more than {CHECK_STEPS} steps")
            } else {
                format!("field {field}: the default does not match the type {}", excerpt(&expected.label()))
            });
        }
    }
    Ok(())
}

fn is_valid(nodes: &[Node], id: NodeId, value: &Json, steps: &mut usize) -> bool {
    *steps += 1;
    match (&nodes[id].kind, value) {
        _ if *steps > CHECK_STEPS => false,
        (Kind::Null, Json::Null)
        | (Kind::Boolean, Json::Bool(_))
        | (Kind::Float | Kind::Double, Json::Number(_))
        | (Kind::String | Kind::Bytes | Kind::Enum(_) | Kind::Fixed(_), Json::String(_)) => true,
        (Kind::Int, _) => value.number::<i32>().is_some(),
        (Kind::Long, _) => value.number::<i64>().is_some(),
        (Kind::Array(id), Json::Array(items)) => items.iter().all(|item| is_valid(nodes, *id, item, steps)),
        (Kind::Map(id), Json::Object(members)) => members.iter().all(|member| is_valid(nodes, *id, &member.1, steps)),
        (Kind::Union(union), _) => union.branches.iter().any(|branch| is_valid(nodes, *branch, value, steps)),
        (Kind::Record(record), Json::Object(members)) => {
            *steps += record.fields.len() + members.len();
            record.pair(members).all(|(field, value)| {
                value.map_or(field.default.is_some(), |value| is_valid(nodes, field.node, value, steps))
            })
        }
        _ => false,
    }
}
