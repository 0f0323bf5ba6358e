//! Resolves the names of a file against its references and the bundled imports.
//!
//! A file can import only references that precede it, so there are no cycles. Public imports are
//! expanded here: `prost-reflect` misses chains of them, and takes exponential time on diamonds.

use super::dialect::{Dialect, Dialects, Syntax};
use super::guard::{Guard, NAME_BYTES};
use super::rules::Rules;
use super::source::{Source, with_header};
use super::{at_most, bundled, invalid, lower};
use crate::error::excerpt;
use crate::{Reference, SchemaError, interrupt};
use prost_reflect::{DescriptorPool, FileDescriptor};
use prost_types::FileDescriptorProto;
use std::collections::{BTreeMap, BTreeSet};

/// The file name of every schema, which is also the one that the Python client assigns.
const ROOT: &str = "default";
const META: &str = "confluent/meta.proto";

pub struct Linked {
    /// The linked file. If it was rewritten as proto2 (*lowered*), its own syntax, JSON names,
    /// presence and packing are wrong.
    pub file: FileDescriptor,
    /// The file's name, and its imports as declared.
    pub header: FileDescriptorProto,
    pub dialects: Dialects,
}

impl Linked {
    pub fn dialect(&self) -> Dialect {
        self.dialects[ROOT]
    }

    /// The encoded `FileDescriptorProto` that clients get.
    pub fn descriptor(&self) -> Result<Vec<u8>, SchemaError> {
        let encoded = with_header(&self.file.encode_to_vec(), &self.header, self.dialect().syntax)?;
        if self.dialect().is_lowered { lower::unmask(&encoded) } else { Ok(encoded) }
    }
}

pub fn link(text: &str, references: &[Reference<'_>]) -> Result<Linked, SchemaError> {
    let root = Source::read(text)?;
    let mut linker = Linker::default();
    for Reference { name, text } in references {
        // The JSON mapping depends on the exact fields of the well-known types.
        if linker.exports.contains_key(*name) || bundled::well_known(name).is_some() {
            continue;
        }
        let context = |problem| format!("in the reference {}: {problem}", excerpt(name));
        Source::read(text).and_then(|source| linker.add(name, source)).map_err(|error| match error {
            SchemaError::Invalid(problem) => SchemaError::Invalid(context(problem)),
            SchemaError::Unsupported(problem) => SchemaError::Unsupported(context(problem)),
        })?;
    }
    let is_free = !linker.exports.contains_key(ROOT);
    let header = linker.add(ROOT, root)?;
    let file = linker.pool.get_file_by_name(ROOT).filter(|_| is_free);
    let file = file.ok_or_else(|| invalid(format!("a reference cannot have the name '{ROOT}'")))?;
    Ok(Linked { file, header, dialects: linker.dialects })
}

#[derive(Default)]
struct Linker {
    pool: DescriptorPool,
    guard: Guard,
    dialects: Dialects,
    /// The files that an import makes visible, as indexes into `names`.
    exports: BTreeMap<String, Vec<usize>>,
    names: Vec<String>,
}

impl Linker {
    /// Whether to add an import of [`META`]. Kafka Connect's converter uses Confluent's options
    /// without importing them.
    fn needs_meta(&self, source: &Source) -> bool {
        let declared_elsewhere = source.file.package() == "confluent"
            || !self.exports.contains_key(META) && self.pool.get_message_by_name("confluent.Meta").is_some();
        let text = String::from_utf8_lossy(&source.encoded);
        let is_used = |scope: &&str| text.contains(&format!("confluent.{scope}_meta"));
        !declared_elsewhere && ["file", "message", "field", "enum", "enum_value"].iter().any(is_used)
    }

    fn add(&mut self, name: &str, mut source: Source) -> Result<FileDescriptorProto, SchemaError> {
        at_most(name.len(), NAME_BYTES, "bytes in an import path")?;
        interrupt::check().map_err(invalid)?;
        self.guard.check(&source)?;
        if self.needs_meta(&source) {
            source.file.dependency.push(META.to_owned());
        }
        // Otherwise the linker would interpret features by its own, outdated declarations.
        if source.syntax.is_edition() && !self.exports.contains_key(bundled::DESCRIPTOR) {
            self.add(bundled::DESCRIPTOR, bundled::descriptor()?)?;
        }
        let is_lowered = lower::is_needed(&source);
        let mut header = FileDescriptorProto { name: Some(name.to_owned()), ..Default::default() };
        let mut expanded = header.clone();
        let public = BTreeSet::from_iter(source.file.public_dependency);
        let weak = BTreeSet::from_iter(source.file.weak_dependency);
        let mut seen = BTreeSet::new();
        let mut visible = BTreeSet::<usize>::new();
        let mut exported = BTreeSet::new();
        for (index, import) in (0..).zip(&source.file.dependency).filter(|(_, import)| seen.insert(*import)) {
            if !self.exports.contains_key(import) {
                let missing = || invalid(format!("the import \"{}\" needs a reference of that name", excerpt(import)));
                self.add(import, bundled::source(import).filter(|_| import != name).ok_or_else(missing)??)?;
            }
            visible.extend(&self.exports[import]);
            if public.contains(&index) {
                exported.extend(&self.exports[import]);
                header.public_dependency.push(header.dependency.len() as i32);
            } else if weak.contains(&index) {
                header.weak_dependency.push(header.dependency.len() as i32);
            }
            header.dependency.push(import.clone());
        }
        self.guard.imports(visible.len());
        expanded.dependency = visible.into_iter().map(|file| self.names[file].clone()).collect();
        let encoded = if is_lowered {
            with_header(&lower::mask(&source.encoded)?, &expanded, Syntax::Proto2)?
        } else {
            with_header(&source.encoded, &expanded, source.syntax)?
        };
        self.pool.decode_file_descriptor_proto(&*encoded).map_err(|error| {
            let mut locations = source.positions.iter().flat_map(|positions| &positions.location);
            let line = locations.find(|location| error.path() == Some(&location.path)).and_then(|at| at.span.first());
            let line = line.map(|line| format!("line {}: ", line + 1)).unwrap_or_default();
            let help = miette::Diagnostic::help(&error).map(|help| format!("; {help}")).unwrap_or_default();
            invalid(line + &excerpt(&error.to_string()) + &excerpt(&help))
        })?;
        if let Some(file) = self.pool.get_file_by_name(name) {
            self.dialects.insert(name.to_owned(), Dialect::new(source.syntax, is_lowered).within(|| file.options()));
            if is_lowered {
                Rules::check(&file, &self.dialects)?;
            }
        }
        exported.insert(self.names.len());
        self.names.push(name.to_owned());
        self.exports.insert(name.to_owned(), exported.into_iter().collect());
        Ok(header)
    }
}
