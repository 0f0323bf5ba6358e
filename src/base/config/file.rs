//! Reads a config file into names and values: TOML if its name ends in `.toml`, and otherwise Java
//! properties.

use super::properties;
use crate::encoding;
use std::fs::File;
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
    encoding::read(File::open(path).map_err(|error| error.to_string())?, FILE_BYTES_MAX)
}

/// Reads and parses the file. Errors never quote the file, which may hold passwords.
pub(super) fn read(path: &Path) -> Result<ConfigFile, String> {
    let text = read_text(path)?;
    let has_extension = |expected: &str| path.extension().is_some_and(|found| found.eq_ignore_ascii_case(expected));
    if has_extension("toml") {
        let pairs = parse_toml(&text).map_err(|(line, cause)| match foreign_space(&text, line) {
            Some((line, space)) => {
                let name = if space == '\u{a0}' { "a no-break space" } else { "a Unicode space" };
                format!("invalid TOML in line {line}: replace {name} (U+{:04X}) with a plain one", u32::from(space))
            }
            None => format!(
                "invalid TOML in line {line}: {cause}. Quote its values, or end the name of a properties file in \
                 .properties"
            ),
        })?;
        return Ok(ConfigFile { pairs, is_properties: false });
    }
    // As properties, `log.dirs = "/data"` would start a node in an empty directory.
    if !has_extension("properties")
        && let Some((line, ..)) = properties::parse_numbered(&text).iter().find(|(_, name, value)| is_toml(name, value))
    {
        return Err(format!("line {line} may be TOML: end the file's name in .toml or .properties"));
    }
    Ok(ConfigFile { pairs: properties::parse(&text), is_properties: true })
}

/// Whether a property looks like TOML: a table header, a quoted name or value, an array or a table.
/// An IPv6 address starts with a bracket too.
fn is_toml(name: &str, value: &str) -> bool {
    let is_array = value.starts_with('[') && (!value.contains("]:") || value.contains(['"', '\'']));
    let is_table = value.starts_with('{') && value.contains('=');
    name.starts_with(['"', '\'', '[']) || is_array || is_table || value.starts_with(['"', '\''])
}

/// Flattens TOML into dotted names. In TOML, `log.dirs` cannot be both a value and the table that
/// holds `log.dirs.reserve.bytes`. Both are settings, so a document that does not parse is read one
/// statement at a time. The error has the first line of the statement, and the cause.
fn parse_toml(text: &str) -> Result<Pairs, (usize, String)> {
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
            completed.ok_or_else(|| (number, error.message().to_owned()))
        })?;
        let before = pairs.len();
        flatten("", &table, &mut pairs);
        let (old, new) = pairs.split_at(before);
        if let Some((name, _)) = new.iter().find(|(name, _)| old.iter().any(|(other, _)| other == name)) {
            return Err((number, format!("{name} is set twice")));
        }
    }
    Ok(pairs)
}

/// The first space outside ASCII from line `failed` on, with its line, if that statement is valid
/// with plain spaces. Text from a web page often has them, and no editor shows the difference.
fn foreign_space(text: &str, failed: usize) -> Option<(usize, char)> {
    let is_foreign = |c: char| c.is_whitespace() && !c.is_ascii();
    if parse_toml(&text.replace(is_foreign, " ")).is_err_and(|(line, _)| line <= failed) {
        return None;
    }
    let mut lines = text.lines().zip(1..).skip(failed - 1);
    lines.find_map(|(line, number)| Some((number, line.chars().find(|c| is_foreign(*c))?)))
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
