//! Prints a parsed Avro schema as JSON, with Java's order of attributes. A type is defined at its
//! first use.

use std::collections::BTreeSet;

use super::AvroSchema;
use super::document::{KeyOrder, separate, write_key, write_members, write_string};
use super::types::{Field, Kind, Name, Node, NodeId, PRIMITIVES, primitive};

/// Returns the schema's JSON. Named types before the node `first_defined` appear only by name.
pub fn print(schema: &AvroSchema, first_defined: NodeId, order: KeyOrder) -> String {
    let named = schema.nodes[..first_defined].iter().filter(|node| node.name.is_some());
    let mut printer = Printer {
        nodes: &schema.nodes,
        known: named.map(Node::label_parts).collect(),
        pending: vec![Piece::Type(schema.root, "")],
        order,
        out: String::new(),
    };
    while let Some(piece) = printer.pending.pop() {
        match piece {
            Piece::Type(id, space) => printer.begin_type(id, space),
            Piece::TypeEnd(node) => printer.end_type(node),
            Piece::Field(field, space) => printer.begin_field(field, space),
            Piece::FieldEnd(field) => printer.end_field(field),
            Piece::Separator => separate(&mut printer.out),
            Piece::ListEnd => printer.out.push(']'),
        }
    }
    printer.out
}

/// Output that is still to be written. A string is the enclosing namespace.
enum Piece<'a> {
    Type(NodeId, &'a str),
    TypeEnd(&'a Node),
    Field(&'a Field, &'a str),
    FieldEnd(&'a Field),
    Separator,
    ListEnd,
}

struct Printer<'a> {
    nodes: &'a [Node],
    /// The namespace and name of each type that is already defined, and so is printed by name.
    known: BTreeSet<(&'a str, &'a str)>,
    /// The remaining output, last piece first. It replaces recursion.
    pending: Vec<Piece<'a>>,
    order: KeyOrder,
    out: String,
}

impl<'a> Printer<'a> {
    fn begin_type(&mut self, id: NodeId, space: &'a str) {
        let node = &self.nodes[id];
        if id < PRIMITIVES.len() {
            write_string(&mut self.out, node.kind.keyword());
        } else if let Kind::Union(union) = &node.kind {
            self.list(union.branches.iter().map(|branch| Piece::Type(*branch, space)));
        } else if let Some(name) = &node.name
            && !self.known.insert(node.label_parts())
        {
            // A name without a namespace is visible everywhere, unless a local one hides it.
            let is_visible = name.space.is_empty() && !self.known.contains(&(space, &*name.simple));
            write_string(&mut self.out, &relative(name, if is_visible { "" } else { space }));
        } else {
            self.begin_object(node, space);
        }
    }

    fn begin_object(&mut self, node: &'a Node, space: &'a str) {
        let is_error = matches!(&node.kind, Kind::Record(record) if record.is_error);
        self.out.push('{');
        self.attribute("type", Some(if is_error { "error" } else { node.kind.keyword() }));
        if let Some(name) = &node.name {
            self.attribute("name", Some(&name.simple));
            self.attribute("namespace", Some(&*name.space).filter(|own| *own != space));
            self.attribute("doc", node.doc.as_deref());
        }
        self.pending.push(Piece::TypeEnd(node));
        match &node.kind {
            Kind::Array(inner) => self.child("items", *inner, space),
            Kind::Map(inner) => self.child("values", *inner, space),
            Kind::Fixed(size) => self.out.push_str(&format!(",\"size\":{size}")),
            Kind::Enum(values) => {
                self.strings("symbols", &values.symbols);
                self.attribute("default", values.default.map(|at| &*values.symbols[at]));
            }
            Kind::Record(record) => {
                write_key(&mut self.out, "fields");
                self.list(record.fields.iter().map(|field| Piece::Field(field, node.label_parts().0)));
            }
            _ => {}
        }
    }

    fn end_type(&mut self, node: &Node) {
        write_members(&mut self.out, &node.properties, self.order);
        self.aliases(node.aliases.iter().map(|alias| relative(alias, node.label_parts().0)).collect());
        self.out.push('}');
    }

    fn begin_field(&mut self, field: &'a Field, space: &'a str) {
        self.out.push('{');
        self.attribute("name", Some(&field.name));
        self.pending.push(Piece::FieldEnd(field));
        self.child("type", field.node, space);
    }

    fn end_field(&mut self, field: &Field) {
        self.attribute("doc", field.doc.as_deref());
        if let Some(default) = &field.default {
            write_key(&mut self.out, "default");
            default.write(&mut self.out, self.order);
        }
        self.attribute("order", Some(field.order).filter(|order| *order != "ascending"));
        self.aliases(field.aliases.clone());
        write_members(&mut self.out, &field.properties, self.order);
        self.out.push('}');
    }

    fn child(&mut self, key: &str, id: NodeId, space: &'a str) {
        write_key(&mut self.out, key);
        self.pending.push(Piece::Type(id, space));
    }

    fn list(&mut self, items: impl DoubleEndedIterator<Item = Piece<'a>>) {
        self.out.push('[');
        self.pending.push(Piece::ListEnd);
        self.pending.extend(items.rev().flat_map(|item| [item, Piece::Separator]));
    }

    fn attribute(&mut self, key: &str, value: Option<&str>) {
        if let Some(value) = value {
            write_key(&mut self.out, key);
            write_string(&mut self.out, value);
        }
    }

    fn aliases(&mut self, mut aliases: Vec<String>) {
        if self.order == KeyOrder::Sorted {
            aliases.sort();
        }
        if !aliases.is_empty() {
            self.strings("aliases", &aliases);
        }
    }

    fn strings(&mut self, key: &str, items: &[impl AsRef<str>]) {
        write_key(&mut self.out, key);
        self.out.push('[');
        for item in items {
            separate(&mut self.out);
            write_string(&mut self.out, item.as_ref());
        }
        self.out.push(']');
    }
}

/// The shortest spelling of `name` within `space`.
fn relative(name: &Name, space: &str) -> String {
    if &*name.space == space && primitive(&name.simple).is_none() {
        name.simple.to_string()
    } else {
        format!("{}.{}", name.space, name.simple)
    }
}
