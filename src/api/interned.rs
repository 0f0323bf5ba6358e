//! Deserializes `&'static str` fields, such as those that are built for every record.
//!
//! Each distinct value stays allocated until the process ends, so a node must never deserialize
//! these types. The fields are spelled `primitive::str`, or serde would borrow them from the input.

use parking_lot::Mutex;
use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;

pub fn required<'de, D: Deserializer<'de>>(deserializer: D) -> Result<&'static str, D::Error> {
    String::deserialize(deserializer).map(intern)
}

pub fn optional<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'static str>, D::Error> {
    Ok(Option::<String>::deserialize(deserializer)?.map(intern))
}

fn intern(name: String) -> &'static str {
    static NAMES: Mutex<BTreeMap<String, &'static str>> = Mutex::new(BTreeMap::new());
    NAMES.lock().entry(name).or_insert_with_key(|name| name.clone().leak())
}
