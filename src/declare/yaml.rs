//! Parses YAML, and so JSON, into a tree whose nodes know their lines.
//!
//! Scalars stay text, because only the key tells whether `no` or `010` is a name, a boolean or a
//! number. An alias shares its anchor's nodes, but counts against the limits as a copy would.
//!
//! A mistake that leaves the structure clear, such as a repeated key, is an error only for the code
//! that reads that value. So it refuses nothing in a document that is skipped.

use crate::fields::quoted;
use crate::{Place, Problem};
use granit_parser::{Event, Parser, ScalarStyle};
use std::collections::HashMap;
use std::fmt::Display;
use std::rc::Rc;
use std::sync::Arc;

/// The limit of all files together, once they are expanded.
pub const BYTES_MAX: usize = 64 << 20;
/// The limit of one file, with its aliases expanded.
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
    /// A mistake that is reported only if the value is read.
    Flawed(Rc<Problem>),
}

#[derive(Clone, Copy, Default)]
struct Size {
    nodes: usize,
    bytes: usize,
}

/// A list or a mapping whose end has not been read yet.
struct OpenCollection {
    place: Place,
    anchor: usize,
    /// In a mapping, keys and values alternate.
    children: Vec<Node>,
    /// The size of the file up to its start, from which an anchor's own size follows.
    before: Size,
    height: usize,
    is_tagged: bool,
}

/// The documents of a file that are not empty, and the bytes of their expanded scalars.
pub fn parse(file: &Arc<str>, text: &str) -> Result<(Vec<Node>, usize), Problem> {
    let at = |line| Place { file: file.clone(), line };
    let mut documents = Vec::new();
    let mut open: Vec<OpenCollection> = Vec::new();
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
        let mut is_tagged = event.tag().is_some_and(|tag| !tag.is_yaml_core_schema());
        let mut before = total;
        let mut anchor = 0;
        let mut height = 0;
        let mut value = match event {
            Event::SequenceStart { anchor_id, .. } | Event::MappingStart { anchor_id, .. } => {
                if open.len() >= DEPTH_MAX {
                    return Err(too_deep(&place));
                }
                open.push(OpenCollection {
                    place,
                    anchor: anchor_id,
                    children: Vec::new(),
                    before,
                    height: 1,
                    is_tagged,
                });
                continue;
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let Some(closed) = open.pop() else { continue };
                place = closed.place;
                anchor = closed.anchor;
                before = closed.before;
                height = closed.height;
                is_tagged = closed.is_tagged;
                let is_list = matches!(event, Event::SequenceEnd { .. });
                if is_list { Value::List(closed.children.into()) } else { mapping(closed.children) }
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
        if is_tagged {
            value = flawed(&place, "YAML tags are not supported; quote a value that starts with `!`");
        }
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
    Ok((documents, total.bytes))
}

fn too_deep(place: &Place) -> Problem {
    place.problem(format_args!("lists and mappings are nested more than {DEPTH_MAX} levels deep"))
}

fn flawed(place: &Place, cause: impl Display) -> Value {
    Value::Flawed(Rc::new(place.problem(cause)))
}

/// Builds a mapping. A repeated key gets a value that is an error to read. A mapping's own keys
/// override those that `<<` merges in.
fn mapping(children: Vec<Node>) -> Value {
    let mut entries: Vec<(Rc<str>, Node)> = Vec::with_capacity(children.len() / 2);
    let mut indexes: HashMap<Rc<str>, usize> = HashMap::new();
    let mut merged = Vec::new();
    let mut children = children.into_iter();
    while let (Some(Node { place, value: key }), Some(node)) = (children.next(), children.next()) {
        let Value::Text(key) = key else { return flawed(&place, "a key must be text") };
        match (node.value, indexes.get(&key)) {
            (Value::List(items), _) if &*key == MERGE_KEY => merged.extend(items.iter().cloned()),
            (value, _) if &*key == MERGE_KEY => merged.push(Node { place, value }),
            (_, Some(&index)) => {
                let first = &mut entries[index].1;
                let line = first.place.line;
                let remedy = format!("merge it with the one on line {line}, or start a new list item with `- `");
                first.value = flawed(&place, format_args!("the key {} is repeated; {remedy}", quoted(&key)));
            }
            (value, None) => {
                indexes.insert(key.clone(), entries.len());
                entries.push((key, Node { place, value }));
            }
        }
    }
    for source in merged {
        let Value::Map(more) = source.value else { return flawed(&source.place, "`<<` merges only mappings") };
        entries.extend(more.iter().filter(|(key, _)| indexes.insert(key.clone(), 0).is_none()).cloned());
    }
    Value::Map(entries.into())
}
