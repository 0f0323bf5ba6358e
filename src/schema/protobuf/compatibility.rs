//! Checks whether a Protobuf reader can read what a writer may have written.
//!
//! The schema's own messages are paired by name and their fields by number, and so on through the
//! types of those fields, also in imports. Beyond Protobuf's wire rules, a changed package, a
//! changed message or enum type, a removed message, a renumbered field or enum value and a removed
//! oneof field are incompatible.

use super::model::{Enum, Field, Message, Model};
use crate::limits::{CHECK_STEPS, INCOMPATIBILITIES};
use crate::{Incompatibility, interrupt};
use prost_types::field_descriptor_proto::Type;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub fn check(reader: &Model, writer: &Model) -> Vec<Incompatibility> {
    let mut check = Check {
        reader,
        writer,
        seen: BTreeSet::new(),
        seen_enums: BTreeSet::new(),
        pending: VecDeque::new(),
        found: Vec::new(),
    };
    if reader.package != writer.package {
        let problem = format!("the reader's package is '{}', and the writer's is '{}'", reader.package, writer.package);
        check.report("PACKAGE_CHANGED", "package", &problem, "keep the package, or use a new subject");
        return check.found;
    }
    for (written, message) in writer.messages.iter().enumerate().filter(|(_, message)| message.indexes.is_some()) {
        match reader.position(&message.name) {
            Some(read) => check.enqueue(read, written),
            None => {
                check.report("MESSAGE_REMOVED", &message.name, "only the writer has it", "declare it in both versions")
            }
        }
    }
    let mut steps = 0;
    while let Some((read, written)) = check.pending.pop_front()
        && check.found.len() < INCOMPATIBILITIES
    {
        steps += 1 + read.fields.len() + written.fields.len();
        if steps > CHECK_STEPS || interrupt::is_due() {
            let problem = format!("the check needs more than {CHECK_STEPS} comparisons");
            check.report("CHECK_TOO_COMPLEX", &read.name, &problem, "use a smaller schema");
            break;
        }
        check.messages(read, written);
    }
    check.found
}

struct Check<'a> {
    reader: &'a Model,
    writer: &'a Model,
    seen: BTreeSet<(usize, usize)>,
    seen_enums: BTreeSet<usize>,
    pending: VecDeque<(&'a Message, &'a Message)>,
    found: Vec<Incompatibility>,
}

impl Check<'_> {
    fn enqueue(&mut self, read: usize, written: usize) {
        if self.seen.insert((read, written)) {
            self.pending.push_back((&self.reader.messages[read], &self.writer.messages[written]));
        }
    }

    fn messages(&mut self, reader: &Message, writer: &Message) {
        // For each oneof of the reader, the first of its fields that the writer has.
        let mut oneofs = BTreeMap::new();
        let numbers: BTreeMap<&str, u32> = writer.fields.iter().map(|field| (&*field.name, field.number)).collect();
        for read in &reader.fields {
            let path = &format!("{}.{}", reader.name, read.name);
            let written = writer.field(read.number).map(|(_, field)| field);
            if read.required.is_some() && written.is_none_or(|field| field.required.is_none()) {
                let problem = "the reader requires the field, and the writer can omit it";
                self.report("REQUIRED_FIELD_ADDED", path, problem, "require the same fields in both versions");
            }
            if let Some(number) = numbers.get(&*read.name).filter(|number| **number != read.number) {
                let problem = format!("its number is {} for the reader, and {number} for the writer", read.number);
                self.report("FIELD_NUMBER_CHANGED", path, &problem, "keep the number, or give the field a new name");
            }
            let Some(written) = written else { continue };
            self.fields(path, read, written);
            let Some(oneof) = read.oneof else { continue };
            let first = *oneofs.entry(oneof).or_insert(written);
            if first.number != written.number && (first.oneof.is_none() || first.oneof != written.oneof) {
                let problem = format!("the writer can also set {}, and the reader's oneof keeps only one", first.name);
                self.report("MULTIPLE_FIELDS_MOVED_TO_ONEOF", path, &problem, "use new field numbers in the oneof");
            }
        }
        for written in
            writer.fields.iter().filter(|field| field.oneof.is_some() && reader.field(field.number).is_none())
        {
            let path = format!("{}.{}", writer.name, written.name);
            let problem = "only the writer has the field, so the reader would see its oneof as unset";
            self.report("ONEOF_FIELD_REMOVED", &path, problem, "declare it in both versions");
        }
    }

    fn fields(&mut self, path: &str, read: &Field, written: &Field) {
        let remedy = "keep the field as it was, and add a field with a new number";
        if let Some(rule) = self.type_change(read, written) {
            let problem = format!(
                "field {} is {} for the reader, and {} for the writer",
                read.number,
                self.reader.type_name(read),
                self.writer.type_name(written)
            );
            self.report(rule, path, &problem, remedy);
        } else if is_message(read) {
            self.enqueue(read.target, written.target);
        } else if written.is_numeric() && written.repeated && !read.repeated {
            let problem = "the writer can pack several numbers, and the reader expects one";
            self.report("FIELD_NUMERIC_LABEL_CHANGED", path, problem, remedy);
        } else if (read.kind, written.kind) == (Type::Enum, Type::Enum) && self.seen_enums.insert(read.target) {
            let (reader, writer) = (self.reader, self.writer);
            self.enums(&reader.enums[read.target], &writer.enums[written.target]);
        }
    }

    fn enums(&mut self, reader: &Enum, writer: &Enum) {
        for (name, number) in &reader.numbers {
            if let Some(written) = writer.numbers.get(name).filter(|written| *written != number) {
                let path = format!("{}.{name}", reader.name);
                let problem = format!("its number is {number} for the reader, and {written} for the writer");
                self.report("ENUM_NUMBER_CHANGED", &path, &problem, "keep the number, or give the value a new name");
            }
        }
    }

    /// The rule that the two fields' types break, if any.
    fn type_change(&self, read: &Field, written: &Field) -> Option<&'static str> {
        if encoding(read.kind) != encoding(written.kind) && (read.kind, written.kind) != (Type::Bytes, Type::Message) {
            let has_message = is_message(read) || is_message(written);
            return Some(if has_message { "FIELD_KIND_CHANGED" } else { "FIELD_SCALAR_KIND_CHANGED" });
        }
        // An entry is named after its map, which may be renamed like any field.
        let are_maps = self.reader.map_entry(read).is_some() && self.writer.map_entry(written).is_some();
        (read.kind == written.kind && !are_maps && self.reader.type_name(read) != self.writer.type_name(written))
            .then_some("FIELD_NAMED_TYPE_CHANGED")
    }

    fn report(&mut self, rule: &'static str, field: &str, problem: &str, remedy: &str) {
        if self.found.len() < INCOMPATIBILITIES {
            self.found.push(Incompatibility {
                rule,
                field: field.into(),
                problem: problem.into(),
                remedy: remedy.into(),
            });
        }
    }
}

fn is_message(field: &Field) -> bool {
    matches!(field.kind, Type::Message | Type::Group)
}

/// One type for each set that Protobuf's language guide lists as interchangeable.
fn encoding(kind: Type) -> Type {
    match kind {
        Type::Int32 | Type::Uint32 | Type::Uint64 | Type::Bool | Type::Enum => Type::Int64,
        Type::Sint32 => Type::Sint64,
        Type::Sfixed32 => Type::Fixed32,
        Type::Sfixed64 => Type::Fixed64,
        Type::String => Type::Bytes,
        other => other,
    }
}
