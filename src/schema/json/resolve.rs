//! Finds the target of a `$ref` in the schema, its references, or else the drafts' meta-schemas. A
//! URI is only a name, and is never fetched.

use std::collections::HashMap;

use referencing::{Draft, Uri, uri};
use serde_json::Value;

use super::meta;
use crate::error::excerpt;
use crate::interrupt;

/// The base URI of a schema without `$id`.
const DEFAULT_BASE: &str = "registry:///";
const DEFAULT_DRAFT: Draft = Draft::Draft7;
const URI_BYTES: usize = 2048;
const RESOURCES: usize = 10_000;

/// A subschema, and the index of the resource around it.
#[derive(Clone, Copy)]
pub struct Place<'a> {
    pub value: &'a Value,
    resource: usize,
}

/// A document, or a subschema with `$id`.
struct Resource<'a> {
    value: &'a Value,
    base: Uri<String>,
    /// `None` without a known `$schema`.
    declared: Option<Draft>,
}

#[derive(Default)]
pub struct Resolver<'a> {
    /// The schema itself is the first.
    resources: Vec<Resource<'a>>,
    by_address: HashMap<*const Value, usize>,
    by_name: HashMap<&'a str, usize>,
    by_uri: HashMap<String, usize>,
    anchors: HashMap<(usize, &'a str), Place<'a>>,
    /// How often the schema and its references define each dynamic anchor. `$recursiveAnchor` has
    /// the empty name.
    dynamic_anchors: HashMap<&'a str, usize>,
    /// The resources that are built-in meta-schemas. Each is added at its first use.
    built_in: Vec<usize>,
}

impl<'a> Resolver<'a> {
    pub fn new(root: &'a Value, references: &'a [(&'a str, Value)]) -> Result<Self, String> {
        let mut resolver = Self::default();
        let default = uri::from_str(DEFAULT_BASE).map_err(|error| error.to_string())?;
        let place = resolver.add(root, default.clone(), None)?;
        resolver.index(place)?;
        for (name, document) in references {
            let name = name.trim_end_matches('#');
            let base = join(&resolver.resources[0].base, name).or_else(|| join(&default, name));
            let base = base.unwrap_or_else(|| default.clone());
            resolver.by_uri.entry(base.as_str().to_owned()).or_insert(resolver.resources.len());
            resolver.by_name.insert(name.trim_start_matches("./"), resolver.resources.len());
            let place = resolver.add(document, base, None)?;
            resolver.index(place)?;
        }
        Ok(resolver)
    }

    fn add(&mut self, value: &'a Value, base: Uri<String>, inherited: Option<Draft>) -> Result<Place<'a>, String> {
        let resource = self.resources.len();
        if resource == RESOURCES {
            return Err(format!("more than {RESOURCES} subschemas have an $id"));
        }
        let declared = declared_draft(value).or(inherited);
        let draft = declared.unwrap_or(DEFAULT_DRAFT);
        let base = join(&base, id(value, draft).0).unwrap_or(base);
        self.by_uri.entry(base.as_str().to_owned()).or_insert(resource);
        self.by_address.insert(value, resource);
        self.resources.push(Resource { value, base, declared });
        Ok(Place { value, resource })
    }

    /// Records the anchors and resources from `place` down.
    fn index(&mut self, place: Place<'a>) -> Result<(), String> {
        interrupt::check()?;
        let Place { value, resource } = place;
        let draft = self.draft(place);
        let dynamic = dynamic_anchor(value);
        for anchor in [Some(id(value, draft).1), value["$anchor"].as_str(), dynamic].into_iter().flatten() {
            self.anchors.entry((resource, anchor)).or_insert(place);
        }
        if let Some(anchor) = dynamic.filter(|_| !self.built_in.contains(&resource)) {
            *self.dynamic_anchors.entry(anchor).or_default() += 1;
        }
        for (keyword, content) in value.as_object().into_iter().flatten() {
            let children = match (keyword.as_str(), content) {
                ("const" | "default" | "enum" | "examples", _) => continue,
                (
                    "$defs" | "definitions" | "dependencies" | "dependentSchemas" | "patternProperties" | "properties",
                    Value::Object(named),
                ) => named.values().collect(),
                (_, Value::Array(list)) => list.iter().collect(),
                _ => vec![content],
            };
            for value in children {
                let ignored = draft <= Draft::Draft7 && value.get("$ref").is_some();
                let child = if ignored || id(value, draft).0.is_empty() {
                    Place { value, resource }
                } else {
                    self.add(value, self.resources[resource].base.clone(), self.resources[resource].declared)?
                };
                self.index(child)?;
            }
        }
        Ok(())
    }

    pub fn root(&self) -> Place<'a> {
        self.top(0)
    }

    pub fn draft(&self, place: Place<'a>) -> Draft {
        self.resources[place.resource].declared.unwrap_or(DEFAULT_DRAFT)
    }

    pub fn declares_draft(&self, place: Place<'a>) -> bool {
        self.resources[place.resource].declared.is_some()
    }

    pub fn child(&self, parent: Place<'a>, value: &'a Value) -> Place<'a> {
        Place { value, resource: self.resource_of(value).unwrap_or(parent.resource) }
    }

    /// The subschema that `reference` names. `keyword` is `$ref`, `$recursiveRef` or `$dynamicRef`.
    pub fn resolve(&mut self, from: Place<'a>, keyword: &str, reference: &'a str) -> Result<Place<'a>, String> {
        let error = |problem| format!("{keyword} \"{}\" {problem}", excerpt(reference));
        let (name, fragment) = split(reference);
        let target = self.resource(from, name)?.and_then(|resource| self.find(resource, fragment));
        let target =
            target.ok_or_else(|| error("is not in the schema or its references; files and URLs are not read"))?;
        if keyword == "$ref" || dynamic_anchor(target.value) != Some(fragment) {
            return Ok(target);
        }
        // The outermost resource with the anchor has precedence, and the schema is outermost.
        let outermost = self.anchors.get(&(0, fragment)).filter(|place| dynamic_anchor(place.value) == Some(fragment));
        let is_built_in = self.built_in.contains(&target.resource);
        match (outermost, self.dynamic_anchors.get(fragment)) {
            (Some(place), _) => Ok(*place),
            // A draft's meta-schema, if it is in use, is around its vocabularies.
            (None, None) if is_built_in => {
                let combined = meta::combined(self.draft(target)).and_then(|value| self.resource_of(value));
                Ok(combined.map_or(target, |resource| self.top(resource)))
            }
            (None, None | Some(1)) if !is_built_in => Ok(target),
            _ => Err(error("has several possible targets, which is not supported; use $ref")),
        }
    }

    fn resource(&mut self, from: Place<'a>, name: &str) -> Result<Option<usize>, String> {
        if name.is_empty() {
            return Ok(Some(from.resource));
        }
        if let Some(resource) = self.by_name.get(name.trim_start_matches("./")) {
            return Ok(Some(*resource));
        }
        let Some(uri) = join(&self.resources[from.resource].base, name) else { return Ok(None) };
        let built_in = meta::find(uri.as_str());
        let known = self.by_uri.get(uri.as_str()).copied().or_else(|| self.resource_of(built_in?));
        let (None, Some(document)) = (known, built_in) else { return Ok(known) };
        let place = self.add(document, uri, None)?;
        self.built_in.push(place.resource);
        self.index(place)?;
        Ok(Some(place.resource))
    }

    fn resource_of(&self, value: &Value) -> Option<usize> {
        self.by_address.get(&std::ptr::from_ref(value)).copied()
    }

    fn top(&self, resource: usize) -> Place<'a> {
        Place { value: self.resources[resource].value, resource }
    }

    fn find(&self, resource: usize, fragment: &'a str) -> Option<Place<'a>> {
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return self.anchors.get(&(resource, fragment)).copied();
        }
        let descend = |place: Place<'a>, key| Some(self.child(place, place.value.pointer(&format!("/{key}"))?));
        percent_decode(fragment).split('/').skip(1).try_fold(self.top(resource), descend)
    }
}

fn declared_draft(schema: &Value) -> Option<Draft> {
    match schema["$schema"].as_str()?.split_once("json-schema.org/")?.1.rsplit_once('/')?.0 {
        "draft-04" => Some(Draft::Draft4),
        "draft-06" => Some(Draft::Draft6),
        "draft-07" => Some(Draft::Draft7),
        "draft/2019-09" => Some(Draft::Draft201909),
        "draft/2020-12" => Some(Draft::Draft202012),
        _ => None,
    }
}

fn dynamic_anchor(schema: &Value) -> Option<&str> {
    schema["$dynamicAnchor"].as_str().or((schema["$recursiveAnchor"] == true).then_some(""))
}

/// The URI and the fragment of a subschema's `$id`. Either may be empty.
fn id(schema: &Value, draft: Draft) -> (&str, &str) {
    split(schema[if draft == Draft::Draft4 { "id" } else { "$id" }].as_str().unwrap_or_default())
}

/// Splits off the fragment.
fn split(reference: &str) -> (&str, &str) {
    reference.split_once('#').unwrap_or((reference, ""))
}

fn join(base: &Uri<String>, relative: &str) -> Option<Uri<String>> {
    (base.as_str().len() + relative.len() <= URI_BYTES).then(|| uri::resolve_against(&base.borrow(), relative).ok())?
}

/// Decodes a URI fragment. Tolerates what generators leave unencoded, as in
/// `#/definitions/List<Item>`.
fn percent_decode(text: &str) -> String {
    let mut pieces = text.split('%');
    let mut bytes = pieces.next().unwrap_or_default().as_bytes().to_vec();
    for piece in pieces {
        let escape = piece.split_at_checked(2).and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest)));
        let (byte, rest) = escape.unwrap_or((b'%', piece));
        bytes.push(byte);
        bytes.extend(rest.bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
