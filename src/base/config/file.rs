//! Reads a config file into names and values: Java properties or TOML, in any encoding.
//!
//! A name that ends in `.properties` selects Java's format. For any other name the content
//! decides: TOML quotes its strings and a properties file does not.

use super::{definitions, properties, security, text};
use rookery_raft::image::config_def::Effect;
use std::fs::File;
use std::io::Read;
use std::path::Path;

const FILE_BYTES_MAX: u64 = 1 << 20;
/// Bounds the search for the end of a multi-line TOML value.
const STATEMENT_LINES_MAX: usize = 200;

type Pairs = Vec<(String, String)>;

pub(super) struct ConfigFile {
    pub pairs: Pairs,
    /// Whether it may have been written for Kafka, which ignores unknown names.
    pub is_properties: bool,
}

/// The text of a small file.
pub fn read_text(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| error.to_string())? as u64 > FILE_BYTES_MAX {
        return Err("it is larger than 1 MiB".to_owned());
    }
    let text = text::decode(&bytes);
    if text.contains('\0') {
        return Err("it is not a text file".to_owned());
    }
    Ok(text)
}

/// Errors never quote the file, which may hold passwords.
pub(super) fn read(path: &Path) -> Result<ConfigFile, String> {
    let text = read_text(path)?;
    let has_extension = |wanted: &str| path.extension().is_some_and(|found| found.eq_ignore_ascii_case(wanted));
    let pairs = properties::parse(&text);
    if has_extension("properties") {
        return Ok(ConfigFile { pairs, is_properties: true });
    }
    let is_toml_syntax = |(name, value): &(String, String)| {
        // A password may start with a quote, and an IPv6 address with a bracket.
        let is_used = definitions::find(name).is_some_and(|def| matches!(def.effect, Effect::Does(_)));
        let is_quoted = value == "[" || value.trim_start_matches(['[', ' ']).starts_with(['"', '\'']);
        name.starts_with(['"', '\'', '['])
            || (is_quoted && is_used && !security::is_conditional(name))
            || (has_extension("toml") && (is_quoted || value.contains('#')))
    };
    let has_toml_syntax = pairs.iter().any(is_toml_syntax);
    match parse_toml(&text) {
        // Numbers and booleans alone are valid in both formats.
        Ok(pairs) => Ok(ConfigFile { pairs, is_properties: !has_toml_syntax && !has_extension("toml") }),
        Err(error) if has_toml_syntax => {
            Err(format!("invalid TOML in {error}. If this is a Java properties file, end its name in .properties"))
        }
        Err(_) => Ok(ConfigFile { pairs, is_properties: true }),
    }
}

/// In TOML, `log.dirs` cannot be both a value and the table that holds `log.dirs.reserve.bytes`.
/// Both are settings, so a document that does not parse is read one statement at a time.
fn parse_toml(text: &str) -> Result<Pairs, String> {
    let mut pairs = Pairs::new();
    if let Ok(table) = text.parse::<toml::Table>() {
        flatten("", &table, &mut pairs);
        return Ok(pairs);
    }
    let mut header = "";
    let mut lines = text.lines().zip(1..);
    while let Some((line, number)) = lines.next() {
        let mut statement = if line.trim_start().starts_with('[') {
            header = line;
            line.to_owned()
        } else {
            format!("{header}\n{line}")
        };
        let table = statement.parse::<toml::Table>().or_else(|error| {
            let completed = lines.by_ref().take(STATEMENT_LINES_MAX).find_map(|(more, _)| {
                statement.extend(["\n", more]);
                statement.parse().ok()
            });
            completed.ok_or_else(|| format!("line {number}: {}", error.message()))
        })?;
        let before = pairs.len();
        flatten("", &table, &mut pairs);
        let (old, new) = pairs.split_at(before);
        if let Some((name, _)) = new.iter().find(|(name, _)| old.iter().any(|(other, _)| other == name)) {
            return Err(format!("line {number}: {name} is set twice"));
        }
    }
    Ok(pairs)
}

fn flatten(prefix: &str, table: &toml::Table, pairs: &mut Pairs) {
    for (key, value) in table {
        let name = if prefix.is_empty() { key.clone() } else { format!("{prefix}.{key}") };
        match value {
            toml::Value::Table(inner) => flatten(&name, inner, pairs),
            toml::Value::Array(items) => pairs.push((name, items.iter().map(scalar).collect::<Vec<_>>().join(","))),
            other => pairs.push((name, scalar(other))),
        }
    }
}

fn scalar(value: &toml::Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
