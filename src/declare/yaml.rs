//! Parses YAML, and so JSON, into a tree whose nodes know their lines.
//!
//! Scalars stay text, because only the key tells whether `no` or `010` is a name, a boolean or a
//! number. An alias shares its anchor's nodes, but counts against the limits as a copy would.

use crate::fields::quoted;
use crate::{Place, Problem};
use granit_parser::{Event, Parser, ScalarStyle};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

/// The limits of one file, with its aliases expanded.
pub const BYTES_MAX: usize = 64 << 20;
const NODES_MAX: usize = 5_000_000;
const DEPTH_MAX: usize = 32;
const MERGE_KEY: &str = "<<";

#[derive(Clone)]
pub struct Node {
    /// For the value of a key, the line of the key.
    pub place: Place,
    pub value: Value,
}

#[derive(Clone)]
pub enum Value {
    Null,
    Text(Rc<str>),
    List(Rc<[Node]>),
    /// In the file's order. The keys are distinct.
    Map(Rc<[(Rc<str>, Node)]>),
}

#[derive(Clone, Copy, Default)]
struct Size {
    nodes: usize,
    bytes: usize,
}

/// A list or a mapping whose end has not been read yet.
struct Open {
    place: Place,
    anchor: usize,
    /// In a mapping, keys and values alternate.
    children: Vec<Node>,
    before: Size,
    height: usize,
}

/// The documents of a file that are not empty.
pub fn parse(file: &Arc<str>, text: &str) -> Result<Vec<Node>, Problem> {
    let at = |line| Place { file: file.clone(), line };
    let mut documents = Vec::new();
    let mut open: Vec<Open> = Vec::new();
    let mut anchors: HashMap<usize, (Value, Size, usize)> = HashMap::new();
    let mut total = Size::default();
    for next in Parser::new_from_str(text) {
        let (event, span) = next.map_err(|error| {
            let line = error.marker().line();
            let source = text.lines().nth(line.saturating_sub(1)).unwrap_or_default();
            let hint = if source.starts_with('\t') {
                "; indent YAML with spaces, not tabs"
            } else if error.info().contains("alias") && source.contains('*') {
                "; write the wildcard in quotes, as '*'"
            } else {
                ""
            };
            at(line).problem(format_args!("{}{hint}", error.info()))
        })?;
        let mut place = at(span.start.line());
        if event.tag().is_some_and(|tag| !tag.is_yaml_core_schema()) {
            return Err(place.problem("YAML tags are not supported; quote a value that starts with `!`"));
        }
        let mut before = total;
        let mut anchor = 0;
        let mut height = 0;
        let value = match event {
            Event::SequenceStart { anchor_id, .. } | Event::MappingStart { anchor_id, .. } => {
                if open.len() >= DEPTH_MAX {
                    return Err(too_deep(&place));
                }
                open.push(Open { place, anchor: anchor_id, children: Vec::new(), before, height: 1 });
                continue;
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let Some(closed) = open.pop() else { continue };
                place = closed.place;
                anchor = closed.anchor;
                before = closed.before;
                height = closed.height;
                let is_list = matches!(event, Event::SequenceEnd { .. });
                if is_list { Value::List(closed.children.into()) } else { mapping(closed.children)? }
            }
            Event::Scalar { value, style, anchor_id, tag, .. } => {
                anchor = anchor_id;
                total.bytes += value.len();
                let is_plain = matches!(style, ScalarStyle::Plain { .. }) && tag.is_none();
                let is_null = is_plain && matches!(&*value, "" | "~" | "null" | "Null" | "NULL");
                if is_null { Value::Null } else { Value::Text(Rc::from(&*value)) }
            }
            Event::Alias { anchor_id, .. } => {
                let Some((value, size, levels)) = anchors.get(&anchor_id) else {
                    return Err(place.problem("an alias cannot be inside its own anchor"));
                };
                total.nodes += size.nodes - 1;
                total.bytes += size.bytes;
                height = *levels;
                value.clone()
            }
            _ => continue,
        };
        total.nodes += 1;
        if total.nodes > NODES_MAX || total.bytes > BYTES_MAX {
            let limits = format!("{NODES_MAX} keys and values or {} MiB", BYTES_MAX >> 20);
            return Err(place.problem(format_args!("with its aliases expanded, the file has more than {limits}")));
        }
        if open.len() + height > DEPTH_MAX {
            return Err(too_deep(&place));
        }
        if anchor != 0 {
            let size = Size { nodes: total.nodes - before.nodes, bytes: total.bytes - before.bytes };
            anchors.insert(anchor, (value.clone(), size, height));
        }
        match open.last_mut() {
            Some(parent) => {
                parent.height = parent.height.max(height + 1);
                parent.children.push(Node { place, value });
            }
            None if matches!(value, Value::Null) => {}
            None => documents.push(Node { place, value }),
        }
    }
    Ok(documents)
}

fn too_deep(place: &Place) -> Problem {
    place.problem(format_args!("lists and mappings are nested more than {DEPTH_MAX} levels deep"))
}

/// Refuses repeated keys. A mapping's own keys override those that `<<` merges in.
fn mapping(children: Vec<Node>) -> Result<Value, Problem> {
    let mut entries = Vec::with_capacity(children.len() / 2);
    let mut lines: HashMap<Rc<str>, usize> = HashMap::new();
    let mut merged = Vec::new();
    let mut children = children.into_iter();
    while let (Some(Node { place, value: key }), Some(node)) = (children.next(), children.next()) {
        let Value::Text(key) = key else { return Err(place.problem("a key must be text")) };
        if let Some(first) = lines.insert(key.clone(), place.line) {
            let remedy = format!("merge it with the one on line {first}, or start a new list item with `- `");
            return Err(place.problem(format_args!("the key {} is repeated; {remedy}", quoted(&key))));
        }
        match node.value {
            Value::List(items) if &*key == MERGE_KEY => merged.extend(items.iter().cloned()),
            value if &*key == MERGE_KEY => merged.push(Node { place, value }),
            value => entries.push((key, Node { place, value })),
        }
    }
    for source in merged {
        let Value::Map(more) = source.value else { return Err(source.place.problem("`<<` merges only mappings")) };
        entries.extend(more.iter().filter(|(key, _)| lines.insert(key.clone(), 0).is_none()).cloned());
    }
    Ok(Value::Map(entries.into()))
}
