//! Prints a linked file as `.proto` text, with full type names.
//!
//! Invariant: every message keeps its index. A map or group field declares a nested type of its
//! own, so such fields are printed at that type's position among the nested messages.

use super::dialect::{Dialect, Syntax};
use super::grammar::is_name;
use super::link::Linked;
use super::model::{Model, keyword};
use super::options::{OptionPrinter, quote};
use super::{at_most, invalid, lower};
use crate::SchemaError;
use crate::limits::SCHEMA_BYTES;
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FileDescriptor, Kind, MessageDescriptor, OneofDescriptor,
    ServiceDescriptor, Value,
};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{FieldDescriptorProto, FileDescriptorProto};
use std::collections::BTreeSet;

const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Order {
    Declared,
    /// Sorts imports, fields, enums, their values, services, methods and ranges.
    Sorted,
}

type Printed = Result<(), SchemaError>;

pub fn print(linked: &Linked, model: &Model, order: Order) -> Result<String, SchemaError> {
    let options = OptionPrinter::new(linked.file.parent_pool(), model);
    let mut printer = Printer { text: String::new(), depth: 0, order, dialect: linked.dialect(), options };
    printer.file(&linked.file, &linked.header)?;
    Ok([printer.text.trim_end(), "\n"].concat())
}

/// A field or an extension.
struct Member {
    proto: FieldDescriptorProto,
    kind: Kind,
    options: DynamicMessage,
    default: Value,
    oneof: Option<OneofDescriptor>,
    /// The index of the map entry or group that it declares.
    declares: Option<i32>,
}

/// Takes either kind of descriptor, as they share no trait.
macro_rules! member {
    ($field:expr, $default:path, $oneof:expr) => {
        Member {
            proto: $field.field_descriptor_proto().clone(),
            kind: $field.kind(),
            options: $field.options(),
            default: $default(&$field),
            oneof: $oneof,
            declares: declared_type($field.field_descriptor_proto(), $field.full_name(), &$field.kind()),
        }
    };
}

fn declared_type(field: &FieldDescriptorProto, full_name: &str, kind: &Kind) -> Option<i32> {
    let message = kind.as_message()?;
    let is_sibling = message.full_name().strip_suffix(message.name()) == full_name.strip_suffix(field.name());
    let matches = if field.r#type() == Type::Group {
        message.name().to_ascii_lowercase() == field.name()
    } else {
        let is_map = message.is_map_entry() && field.label() == Label::Repeated;
        is_map && message.name() == camel_case(&format!("_{}_entry", field.name()))
    };
    message.path().last().copied().filter(|_| is_sibling && matches)
}

struct Printer<'a> {
    text: String,
    depth: usize,
    order: Order,
    dialect: Dialect,
    options: OptionPrinter<'a>,
}

impl Printer<'_> {
    fn file(&mut self, file: &FileDescriptor, header: &FileDescriptorProto) -> Printed {
        match self.dialect.syntax {
            Syntax::Proto2 => self.line("syntax = \"proto2\";")?,
            Syntax::Proto3 => self.line("syntax = \"proto3\";")?,
            Syntax::Edition { year, .. } => self.line(&format!("edition = \"{year}\";"))?,
        }
        if !file.package_name().is_empty() {
            self.line(&format!("package {};", file.package_name()))?;
        }
        self.blank_line();
        for (index, path) in self.ordered((0..).zip(&header.dependency), |(_, path)| *path) {
            let public = if header.public_dependency.contains(&index) { "public " } else { "" };
            let weak = if header.weak_dependency.contains(&index) { "weak " } else { "" };
            self.line(&format!("import {public}{weak}{};", quote(path.as_bytes())))?;
        }
        self.blank_line();
        self.option_lines(&file.options())?;
        self.members(Vec::new(), file.extensions().collect(), file.messages().collect())?;
        self.enums(file.enums())?;
        let services = self.ordered(file.services(), |service| service.name().to_owned());
        services.iter().try_for_each(|service| self.service(service))
    }

    fn message(&mut self, head: &str, message: &MessageDescriptor) -> Printed {
        let proto = message.descriptor_proto();
        self.open(head)?;
        self.option_lines(&message.options())?;
        let is_set = proto.options.as_ref().is_some_and(|options| options.message_set_wire_format());
        let max = if is_set { i32::MAX - 1 } else { FIELD_NUMBER_MAX };
        self.ranges("extensions", proto.extension_range.iter().map(|range| (range.start(), range.end() - 1)), max)?;
        self.ranges("reserved", proto.reserved_range.iter().map(|range| (range.start(), range.end() - 1)), max)?;
        self.reserved_names(&proto.reserved_name)?;
        let mut blocks = Vec::new();
        let mut oneofs = BTreeSet::new();
        for field in proto.field.iter().filter_map(|field| message.get_field_by_name(field.name())) {
            let oneof = field.containing_oneof().filter(|_| !field.field_descriptor_proto().proto3_optional());
            let fields = match &oneof {
                Some(oneof) if oneofs.insert(oneof.name().to_owned()) => oneof.fields().collect(),
                Some(_) => continue,
                None => vec![field],
            };
            let members = fields.into_iter().map(|field| member!(field, Value::default_value_for_field, oneof.clone()));
            blocks.push(self.ordered(members, |member| (member.declares, member.proto.number)));
        }
        self.members(blocks, message.child_extensions().collect(), message.child_messages().collect())?;
        self.enums(message.child_enums())?;
        self.close()
    }

    /// Prints the fields, extensions and nested messages. Each block in `fields` is one field, or
    /// the fields of a oneof.
    fn members(
        &mut self,
        fields: Vec<Vec<Member>>,
        extensions: Vec<ExtensionDescriptor>,
        messages: Vec<MessageDescriptor>,
    ) -> Printed {
        let extensions =
            extensions.into_iter().map(|field| vec![member!(field, Value::default_value_for_extension, None)]);
        // A block that declares a nested type is printed at that type's index (see the invariant).
        let queues = [fields, extensions.collect()];
        let declared: BTreeSet<_> = queues.iter().flatten().flatten().filter_map(|member| member.declares).collect();
        let position = |block: &[Member]| block.iter().find_map(|member| member.declares);
        let mut queues = queues.map(|blocks| {
            let blocks = blocks.into_iter().map(|block| (position(&block), block));
            self.ordered(blocks, |(position, block)| (*position, block[0].proto.number)).into_iter().peekable()
        });
        let others =
            (0..).zip(&messages).map(|(index, message)| (index, (!declared.contains(&index)).then_some(message)));
        for (index, message) in others.chain([(i32::MAX, None)]) {
            for queue in &mut queues {
                while let Some((_, block)) = queue.next_if(|(position, _)| *position <= Some(index)) {
                    self.block(&block)?;
                }
            }
            if let Some(message) = message {
                self.message(&format!("message {}", message.name()), message)?;
            }
        }
        Ok(())
    }

    fn block(&mut self, members: &[Member]) -> Printed {
        let first = &members[0];
        if let Some(oneof) = &first.oneof {
            self.open(&format!("oneof {}", oneof.name()))?;
            self.option_lines(&oneof.options())?;
        } else if let Some(extendee) = &first.proto.extendee {
            self.open(&format!("extend {extendee}"))?;
        } else {
            return self.field(first);
        }
        members.iter().try_for_each(|member| self.field(member))?;
        self.close()
    }

    fn field(&mut self, member: &Member) -> Printed {
        let proto = &member.proto;
        let name = proto.name();
        let has_label = self.dialect.syntax == Syntax::Proto2 || proto.proto3_optional();
        let label = match proto.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if member.oneof.is_some() || !has_label => "",
            Label::Optional => "optional ",
        };
        let mut options = Vec::new();
        match (&proto.default_value, &member.kind) {
            (Some(value), Kind::Enum(_)) => options.push(format!("default = {value}")),
            (Some(_), kind) => options.push(self.options.pair("default", " =", kind, &member.default)?),
            (None, _) => {}
        }
        let json_name = lower::json_name(proto, self.dialect);
        if proto.extendee.is_none() && json_name != camel_case(name) {
            options.push(format!("json_name = {}", quote(json_name.as_bytes())));
        }
        options.extend(self.options.assignments(&member.options)?);
        let tail = format!("= {}{}", proto.number(), bracketed(&options));
        match (member.declares.and(member.kind.as_message()), proto.r#type()) {
            (Some(group), Type::Group) => self.message(&format!("{label}group {} {tail}", group.name()), group),
            (None, Type::Group) => Err(invalid(format!("the group {name} does not declare its own type"))),
            (Some(entry), _) => {
                let types: Vec<_> = entry.fields().map(|field| type_name(field.field_descriptor_proto())).collect();
                self.line(&format!("map<{}> {name} {tail};", types.join(", ")))
            }
            (None, _) => self.line(&format!("{label}{} {name} {tail};", type_name(proto))),
        }
    }

    fn enums(&mut self, enums: impl Iterator<Item = EnumDescriptor>) -> Printed {
        for enumeration in self.ordered(enums, |enumeration| enumeration.name().to_owned()) {
            let proto = enumeration.enum_descriptor_proto();
            self.open(&format!("enum {}", proto.name()))?;
            self.option_lines(&enumeration.options())?;
            self.ranges("reserved", proto.reserved_range.iter().map(|range| (range.start(), range.end())), i32::MAX)?;
            self.reserved_names(&proto.reserved_name)?;
            let values = proto.value.iter().filter_map(|value| enumeration.get_value_by_name(value.name()));
            // The first value is the default, so it stays first.
            for (_, value) in self.ordered(values.enumerate(), |(index, value)| (*index > 0, value.number())) {
                let options = bracketed(&self.options.assignments(&value.options())?);
                self.line(&format!("{} = {}{options};", value.name(), value.number()))?;
            }
            self.close()?;
        }
        Ok(())
    }

    fn service(&mut self, service: &ServiceDescriptor) -> Printed {
        self.open(&format!("service {}", service.name()))?;
        self.option_lines(&service.options())?;
        for method in self.ordered(service.methods(), |method| method.name().to_owned()) {
            let proto = method.method_descriptor_proto();
            let side = |streams, name| format!("({}{name})", if streams { "stream " } else { "" });
            let input = side(proto.client_streaming(), proto.input_type());
            let output = side(proto.server_streaming(), proto.output_type());
            self.open(&format!("rpc {}{input} returns {output}", proto.name()))?;
            self.option_lines(&method.options())?;
            self.close()?;
        }
        self.close()
    }

    /// Prints a `keyword` statement for each range. Both ends are inclusive.
    fn ranges(&mut self, keyword: &str, ranges: impl Iterator<Item = (i32, i32)>, max: i32) -> Printed {
        self.ordered(ranges, |range| *range).into_iter().try_for_each(|range| match range {
            (first, last) if first == last => self.line(&format!("{keyword} {first};")),
            (first, last) if last >= max => self.line(&format!("{keyword} {first} to max;")),
            (first, last) => self.line(&format!("{keyword} {first} to {last};")),
        })
    }

    fn reserved_names(&mut self, names: &[String]) -> Printed {
        let names = self.ordered(names, |name| *name);
        names.iter().try_for_each(|name| {
            let is_bare = self.dialect.syntax.is_edition() && is_name(name);
            self.line(&format!("reserved {};", if is_bare { name.to_string() } else { quote(name.as_bytes()) }))
        })
    }

    fn option_lines(&mut self, options: &DynamicMessage) -> Printed {
        self.options.assignments(options)?.iter().try_for_each(|option| self.line(&format!("option {option};")))
    }

    fn ordered<T, K: Ord>(&self, items: impl IntoIterator<Item = T>, key: impl FnMut(&T) -> K) -> Vec<T> {
        let mut items = Vec::from_iter(items);
        if self.order == Order::Sorted {
            items.sort_by_cached_key(key);
        }
        items
    }

    fn open(&mut self, head: &str) -> Printed {
        if self.depth == 0 {
            self.blank_line();
        }
        self.line(&format!("{head} {{"))?;
        self.depth += 1;
        Ok(())
    }

    fn close(&mut self) -> Printed {
        self.depth -= 1;
        if !self.text.ends_with("{\n") {
            return self.line("}");
        }
        self.text.insert(self.text.len() - 1, '}');
        self.check_size()
    }

    fn blank_line(&mut self) {
        if !self.text.ends_with("\n\n") {
            self.text.push('\n');
        }
    }

    fn line(&mut self, line: &str) -> Printed {
        self.text.extend(std::iter::repeat_n("  ", self.depth).chain([line, "\n"]));
        self.check_size()
    }

    fn check_size(&self) -> Printed {
        at_most(self.text.len(), SCHEMA_BYTES, "bytes of canonical text")
    }
}

fn type_name(field: &FieldDescriptorProto) -> String {
    if field.type_name().is_empty() { keyword(field.r#type()) } else { field.type_name().to_owned() }
}

fn bracketed(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}

/// The default JSON name of a field.
pub fn camel_case(name: &str) -> String {
    let pairs = std::iter::once(' ').chain(name.chars()).zip(name.chars()).filter(|(_, letter)| *letter != '_');
    pairs.map(|(previous, letter)| if previous == '_' { letter.to_ascii_uppercase() } else { letter }).collect()
}
