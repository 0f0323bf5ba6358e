//! The types of a schema and its imports, as tables that refer to each other by index.

use super::dialect::{Dialect, Dialects};
use super::{bundled, invalid, lower};
use crate::SchemaError;
use prost::encoding::WireType;
use prost_reflect::{EnumDescriptor, FileDescriptor, Kind, MessageDescriptor};
use prost_types::FieldDescriptorProto;
use prost_types::field_descriptor_proto::{Label, Type};
use std::collections::BTreeMap;

pub struct Model {
    pub package: String,
    /// Sorted by name.
    pub messages: Vec<Message>,
    pub enums: Vec<Enum>,
    top_level: Vec<usize>,
}

pub struct Message {
    pub name: String,
    /// `None` for imported messages and map entries, which cannot be a payload.
    pub indexes: Option<Vec<u32>>,
    /// Sorted by number, including extensions. A map entry has exactly a key and a value.
    pub fields: Vec<Field>,
    /// By name and by JSON name.
    pub field_names: BTreeMap<String, usize>,
    pub required: Vec<usize>,
    /// The fields for which absence means the default value.
    pub implicit: Vec<usize>,
    pub is_map_entry: bool,
    pub form: JsonForm,
    nested: Vec<usize>,
    nested_without_entries: Vec<usize>,
}

pub enum JsonForm {
    Object,
    Any,
    Value,
    /// The JSON of its only field: the wrappers, `Struct` and `ListValue`.
    Unwrapped,
    /// A string: `Timestamp`, `Duration` and `FieldMask`.
    Text(MessageDescriptor),
}

pub struct Field {
    /// For an extension, the full name in brackets.
    pub name: String,
    pub number: u32,
    pub kind: Type,
    /// The index of the message or enum, if `kind` has one.
    pub target: usize,
    /// The wire type of one unpacked value.
    pub wire: WireType,
    pub repeated: bool,
    pub packed: bool,
    pub has_presence: bool,
    /// The position in [`Message::required`].
    pub required: Option<usize>,
    pub oneof: Option<i32>,
}

pub struct Enum {
    pub name: String,
    pub names: BTreeMap<i32, String>,
    pub numbers: BTreeMap<String, i32>,
}

type TypeIndexes<'a> = BTreeMap<&'a str, usize>;

impl Model {
    pub fn new(file: &FileDescriptor, dialects: &Dialects) -> Result<Self, SchemaError> {
        let mut messages: Vec<_> = file.parent_pool().all_messages().collect();
        messages.sort_by(|left, right| left.full_name().cmp(right.full_name()));
        let enums: Vec<_> = file.parent_pool().all_enums().collect();
        let mut types: TypeIndexes<'_> = messages.iter().map(MessageDescriptor::full_name).zip(0..).collect();
        types.extend(enums.iter().map(EnumDescriptor::full_name).zip(0..));
        Ok(Self {
            package: file.package_name().to_owned(),
            messages: messages
                .iter()
                .map(|message| Message::new(message, file, dialects, &types))
                .collect::<Result<_, _>>()?,
            enums: enums.iter().map(Enum::new).collect(),
            top_level: file.messages().map(|message| types[message.full_name()]).collect(),
        })
    }

    /// The message at `indexes`, or the first one if they are empty.
    ///
    /// The Python and Go clients count map entries among the nested messages, and the JavaScript
    /// client does not. The second reading applies only if the first finds no message.
    pub fn at(&self, indexes: &[u32]) -> Option<&Message> {
        let (first, rest) = indexes.split_first().unwrap_or((&0, &[]));
        let pick = |list: &[usize], index: &u32| {
            Some(&self.messages[*list.get(*index as usize)?]).filter(|message| !message.is_map_entry)
        };
        let top = pick(&self.top_level, first)?;
        let with_entries = rest.iter().try_fold(top, |message, index| pick(&message.nested, index));
        with_entries
            .or_else(|| rest.iter().try_fold(top, |message, index| pick(&message.nested_without_entries, index)))
    }

    /// The name and indexes of each message that can be a payload.
    pub fn indexed(&self) -> impl Iterator<Item = (&str, &[u32])> {
        self.messages.iter().filter_map(|message| Some((message.name.as_str(), message.indexes.as_deref()?)))
    }

    pub fn position(&self, name: &str) -> Option<usize> {
        self.messages.binary_search_by_key(&name, |message| &message.name).ok()
    }

    pub fn named(&self, name: &str) -> Option<&Message> {
        self.position(name).map(|index| &self.messages[index])
    }

    /// The message that the type URL of an `Any` names. The URL is never requested.
    pub fn by_url(&self, url: &str) -> Option<&Message> {
        self.named(url.rsplit_once('/')?.1)
    }

    pub fn map_entry(&self, field: &Field) -> Option<&Message> {
        self.messages
            .get(field.target)
            .filter(|entry| field.repeated && field.kind == Type::Message && entry.is_map_entry)
    }

    pub fn type_name(&self, field: &Field) -> String {
        match field.kind {
            Type::Message => self.messages[field.target].name.clone(),
            Type::Group => format!("group {}", self.messages[field.target].name),
            Type::Enum => self.enums[field.target].name.clone(),
            kind => keyword(kind),
        }
    }

    pub fn memory_bytes(&self) -> usize {
        // A type has vectors and tree nodes. A name has its field, two copies and tree slots.
        let of_type = |name: &String| 800 + name.len();
        let of_name = |name: &String| 200 + 2 * name.len();
        let messages = self
            .messages
            .iter()
            .map(|message| of_type(&message.name) + message.field_names.keys().map(of_name).sum::<usize>());
        let enums = self
            .enums
            .iter()
            .map(|enum_type| of_type(&enum_type.name) + enum_type.numbers.keys().map(of_name).sum::<usize>());
        messages.chain(enums).sum()
    }
}

impl Message {
    fn new(
        message: &MessageDescriptor,
        root: &FileDescriptor,
        dialects: &Dialects,
        types: &TypeIndexes<'_>,
    ) -> Result<Self, SchemaError> {
        let name = message.full_name();
        let mut fields = Vec::new();
        let is_map_entry = message.is_map_entry();
        let dialect = dialects[message.parent_file().name()];
        for field in message.fields() {
            let mut dialect = dialect.within(|| field.options());
            dialect.delimited &= !is_map_entry && !field.is_map();
            fields.push(Field::new(field.name(), field.field_descriptor_proto(), &field.kind(), dialect, types)?);
        }
        for field in message.extensions() {
            let dialect = dialects[field.parent_file().name()].within(|| field.options());
            fields.push(Field::new(field.json_name(), field.field_descriptor_proto(), &field.kind(), dialect, types)?);
        }
        fields.sort_by_key(|field| field.number);
        if let Some(pair) = fields.windows(2).find(|pair| pair[0].number == pair[1].number) {
            return Err(invalid(format!("{name} has two extensions with the number {}", pair[0].number)));
        }
        if is_map_entry && !is_key_and_value(&fields) {
            return Err(invalid(format!("{name} is not a valid map entry")));
        }
        let mut field_names = BTreeMap::new();
        let mut required = Vec::new();
        for (index, field) in fields.iter_mut().enumerate() {
            field_names.insert(field.name.clone(), index);
            let Some(declared) = message.get_field(field.number) else { continue };
            let proto = declared.field_descriptor_proto();
            field_names.entry(lower::json_name(proto, dialect).to_owned()).or_insert(index);
            if proto.label() == Label::Required || dialect.within(|| declared.options()).required {
                field.required = Some(required.len());
                required.push(index);
            }
        }
        // A path alternates between a field number of the descriptor and an index.
        let indexes = || message.path().iter().skip(1).step_by(2).map(|index| *index as u32).collect();
        let index_of = |child: MessageDescriptor| types[child.full_name()];
        Ok(Self {
            name: name.to_owned(),
            indexes: (message.parent_file() == *root && !is_map_entry).then(indexes),
            implicit: (0..fields.len()).filter(|index| !fields[*index].has_presence).collect(),
            fields,
            field_names,
            required,
            is_map_entry,
            form: special_form(message).unwrap_or(JsonForm::Object),
            nested: message.child_messages().map(index_of).collect(),
            nested_without_entries: message
                .child_messages()
                .filter(|child| !child.is_map_entry())
                .map(index_of)
                .collect(),
        })
    }

    /// The field with this number, and its index.
    #[inline]
    pub fn field(&self, number: u32) -> Option<(usize, &Field)> {
        // Most messages number their fields from 1, without gaps.
        let guess = (number as usize).wrapping_sub(1);
        let index = match self.fields.get(guess) {
            Some(field) if field.number == number => guess,
            _ => self.fields.binary_search_by_key(&number, |field| field.number).ok()?,
        };
        Some((index, &self.fields[index]))
    }
}

fn is_key_and_value(fields: &[Field]) -> bool {
    let [key, value] = fields else { return false };
    let bad_key = matches!(key.kind, Type::Float | Type::Double | Type::Bytes | Type::Enum | Type::Message);
    !bad_key && value.number == 2 && fields.iter().all(|field| !field.repeated && field.kind != Type::Group)
}

fn special_form(message: &MessageDescriptor) -> Option<JsonForm> {
    let name = message.full_name().strip_prefix("google.protobuf.")?;
    let file = bundled::well_known(message.parent_file().name())?;
    match name {
        "Any" => Some(JsonForm::Any),
        "Value" => Some(JsonForm::Value),
        "Struct" | "ListValue" => Some(JsonForm::Unwrapped),
        // A descriptor from the global pool does not keep the schema's pool in memory.
        "Timestamp" | "Duration" | "FieldMask" => file.messages().next().map(JsonForm::Text),
        _ => file.name().ends_with("/wrappers.proto").then_some(JsonForm::Unwrapped),
    }
}

impl Field {
    fn new(
        name: &str,
        proto: &FieldDescriptorProto,
        linked: &Kind,
        dialect: Dialect,
        types: &TypeIndexes<'_>,
    ) -> Result<Self, SchemaError> {
        let kind = if dialect.delimited && proto.r#type() == Type::Message { Type::Group } else { proto.r#type() };
        let field = Self {
            name: name.to_owned(),
            number: proto.number() as u32,
            kind,
            target: types.get(proto.type_name().trim_start_matches('.')).copied().unwrap_or_default(),
            wire: match kind {
                Type::Double | Type::Fixed64 | Type::Sfixed64 => WireType::SixtyFourBit,
                Type::Float | Type::Fixed32 | Type::Sfixed32 => WireType::ThirtyTwoBit,
                Type::String | Type::Bytes | Type::Message => WireType::LengthDelimited,
                Type::Group => WireType::StartGroup,
                _ => WireType::Varint,
            },
            repeated: proto.label() == Label::Repeated,
            packed: false,
            has_presence: dialect.has_presence(proto),
            required: None,
            oneof: proto.oneof_index.filter(|_| !proto.proto3_optional()),
        };
        // The linker's `is_packed` ignores the option if the file was text.
        let packed = proto.options.as_ref().and_then(|options| options.packed);
        let packable = field.repeated && field.is_numeric();
        if packed == Some(true) && !packable {
            return Err(invalid(format!("the field {name} is packed, but is not a repeated number")));
        }
        if field.kind == Type::Group && linked.as_message().is_none() {
            return Err(invalid(format!("the type of the group {name} is not a message")));
        }
        Ok(Self { packed: packable && packed.unwrap_or(dialect.packed), ..field })
    }

    /// Numbers, booleans and enums: the types that can be packed.
    pub fn is_numeric(&self) -> bool {
        !matches!(self.wire, WireType::LengthDelimited | WireType::StartGroup)
    }
}

impl Enum {
    fn new(enumeration: &EnumDescriptor) -> Self {
        let values = &enumeration.enum_descriptor_proto().value;
        let mut names = BTreeMap::new();
        for value in values {
            names.entry(value.number()).or_insert_with(|| value.name().to_owned());
        }
        let numbers = values.iter().map(|value| (value.name().to_owned(), value.number())).collect();
        Self { name: enumeration.full_name().to_owned(), names, numbers }
    }

    pub fn is_null(&self) -> bool {
        self.name == "google.protobuf.NullValue"
    }
}

/// The type's keyword in a `.proto` file, such as `sint32`.
pub fn keyword(kind: Type) -> String {
    kind.as_str_name().trim_start_matches("TYPE_").to_ascii_lowercase()
}
