//! Chooses the branch of an Avro union for a JSON value.
//!
//! An object whose only key names a branch is wrapped, as in Avro's JSON encoding. Any other value
//! takes the first branch that fits best. The choice depends only on the value's [`Shape`], so the
//! encoder never backtracks, and the decoder can predict it.

use super::binary::{PayloadResult, invalid};
use super::document::{Json, is_integer};
use super::types::{Kind, Node, Union};
use crate::limits::DECODED_BYTES;

/// The limit on the work in one conversion between JSON and a payload, about one step for each byte
/// compared.
const CONVERSION_STEPS: usize = 4 * DECODED_BYTES;

/// A JSON value without the values inside it.
pub enum Shape<'a> {
    Scalar(Json),
    Array,
    Object(Vec<&'a str>),
}

/// Whether the JSON is a payload or a field's default. A default has no wrapped unions, and gives a
/// decimal as bytes.
#[derive(Clone, Copy, PartialEq)]
pub enum Notation {
    Payload,
    Default,
}

#[derive(Default)]
pub struct StepBudget {
    spent: usize,
}

impl StepBudget {
    pub fn spend(&mut self, steps: usize) -> PayloadResult<()> {
        self.spent += steps;
        if self.spent > CONVERSION_STEPS {
            return Err(invalid(format!("the conversion takes more than {CONVERSION_STEPS} steps")));
        }
        Ok(())
    }
}

impl<'a> Shape<'a> {
    pub fn of(value: &'a Json) -> Self {
        match value {
            Json::Array(_) => Self::Array,
            Json::Object(members) => Self::Object(members.iter().map(|(key, _)| &**key).collect()),
            scalar => Self::Scalar(scalar.clone()),
        }
    }

    /// The branch that this value names, if it is wrapped.
    pub fn wrapped(&self, nodes: &[Node], union: &Union) -> Option<usize> {
        match self {
            Self::Object(keys) if keys.len() == 1 => union.position(nodes, keys[0]),
            _ => None,
        }
    }

    /// The branch of a value that is not wrapped.
    pub fn choose(
        &self,
        nodes: &[Node],
        union: &Union,
        notation: Notation,
        budget: &mut StepBudget,
    ) -> PayloadResult<Option<usize>> {
        let mut fallback = None;
        for (at, branch) in union.branches.iter().enumerate() {
            budget.spend(1 + self.steps(&nodes[*branch]))?;
            match self.fits(&nodes[*branch], notation) {
                Some(true) => return Ok(Some(at)),
                // A double rounds less than an earlier float.
                Some(false) if matches!(nodes[*branch].kind, Kind::Double) => fallback = Some(at),
                Some(false) => fallback = fallback.or(Some(at)),
                None => {}
            }
        }
        Ok(fallback)
    }

    /// The cost of [`Self::fits`].
    fn steps(&self, node: &Node) -> usize {
        match (&node.kind, self) {
            (Kind::Record(record), Self::Object(keys)) => {
                record.fields.len() + keys.iter().map(|key| 1 + key.len()).sum::<usize>()
            }
            (Kind::Null | Kind::String | Kind::Record(_), _) => 0,
            (_, Self::Scalar(Json::String(text) | Json::Number(text))) => {
                text.len() + node.decimal.map_or(0, |decimal| decimal.precision.into())
            }
            _ => 0,
        }
    }

    /// `Some(true)` if the value matches `node` exactly, and `None` if it is of another kind.
    /// `Some(false)` marks a fallback: `node` would convert the value, or give a precise error.
    fn fits(&self, node: &Node, notation: Notation) -> Option<bool> {
        let value = match (&node.kind, self) {
            (Kind::Array(_), Self::Array) | (Kind::Map(_), Self::Object(_)) => return Some(true),
            (Kind::Record(record), Self::Object(keys)) => {
                let is_required = |at: usize| usize::from(record.fields[at].default.is_none());
                // The match is exact if every key is a field, and every required field is given.
                let given: Option<usize> = keys.iter().map(|key| record.position(key).map(is_required)).sum();
                return Some(given == Some((0..record.fields.len()).map(is_required).sum()));
            }
            (_, Self::Scalar(value)) => value,
            _ => return None,
        };
        match (&node.kind, value) {
            (Kind::Null, Json::Null) | (Kind::Boolean, Json::Bool(_)) | (Kind::String, Json::String(_)) => Some(true),
            (Kind::Int, _) => value.number::<i32>().map(|_| true),
            (Kind::Long, _) => value.number::<i64>().map(|_| true),
            (Kind::Float | Kind::Double, Json::Number(_)) if notation == Notation::Default => Some(true),
            (Kind::Float, Json::Number(digits)) => {
                // A float is the last resort for a number that it would round.
                let rounded = format!("{:?}", value.number::<f32>()?).parse::<f64>().ok();
                Some(!is_integer(digits) && rounded == value.number())
            }
            (Kind::Double, Json::Number(digits)) => Some(!is_integer(digits)),
            (Kind::Float | Kind::Double, _) => non_finite(value).map(|_| false),
            (Kind::Enum(values), Json::String(symbol)) => Some(values.position(symbol).is_some()),
            (Kind::Bytes | Kind::Fixed(_), Json::String(_)) => Some(bytes_of(node, value, notation).is_some()),
            (_, Json::Number(_)) => node.decimal.map(|_| false),
            _ => None,
        }
    }
}

/// The floating-point values that JSON has no number for.
pub fn non_finite(value: &Json) -> Option<f64> {
    value.as_str().filter(|text| matches!(*text, "NaN" | "Infinity" | "-Infinity"))?.parse().ok()
}

/// The content of a bytes or fixed value: a decimal, or one character for each byte.
pub fn bytes_of(node: &Node, value: &Json, notation: Notation) -> Option<Vec<u8>> {
    if let (Some(decimal), Notation::Payload, Json::String(text) | Json::Number(text)) = (node.decimal, notation, value)
    {
        return decimal.parse(text);
    }
    let bytes: Vec<u8> = value.as_str()?.chars().map(|character| character.try_into().ok()).collect::<Option<_>>()?;
    (!matches!(node.kind, Kind::Fixed(size) if size != bytes.len())).then_some(bytes)
}
