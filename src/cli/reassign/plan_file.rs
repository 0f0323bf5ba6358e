//! Reads plan files in the JSON format of `kafka-reassign-partitions`.
//!
//! The syntax is checked here, so that errors name a line of the file. The node checks the meaning.

use crate::exit::WrongUsage;
use crate::text_file;
use anyhow::{Result, ensure};
use rookery_api::PartitionToMove;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::Path;

/// Far above the largest plan that a node accepts, even if that is indented and in UTF-16.
const FILE_BYTES_MAX: u64 = 64 << 20;

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct PlanFile {
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<i32>,
    partitions: Vec<PartitionToMove>,
}

/// Returns the body for `POST /admin/v1/reassignments`. The path `-` is standard input.
pub(super) fn read(path: &Path) -> Result<Value, WrongUsage> {
    read_and_parse(path, parse)
}

/// Reads a plan in another JSON format.
pub(crate) fn read_as<T: DeserializeOwned>(path: &Path) -> Result<T, WrongUsage> {
    read_and_parse(path, |text| Ok(serde_json::from_str(text)?))
}

fn read_and_parse<T>(path: &Path, parse: fn(&str) -> Result<T>) -> Result<T, WrongUsage> {
    let load = || parse(&text_file::read(path, FILE_BYTES_MAX)?);
    load().map_err(|error| WrongUsage(format!("cannot read the plan {}: {error}", path.display())))
}

fn parse(text: &str) -> Result<Value> {
    ensure!(
        text.trim_start().starts_with('{'),
        r#"expected only a JSON object such as {{"partitions":[{{"topic":"t","partition":0,"replicas":[1,2]}}]}}"#
    );
    Ok(serde_json::to_value(serde_json::from_str::<PlanFile>(text)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_plan_loads_with_any_byte_order_mark_and_line_ends() {
        let partition = json!({ "topic": "t", "partition": 4, "replicas": [2, 1], "log_dirs": ["any", "/données"] });
        let plan = json!({ "version": 1, "partitions": [partition] });
        for line_end in ["\n", "\r\n", "\r"] {
            let text = format!("{plan:#}\n").replace('\n', line_end);
            let marked = format!("\u{feff}{text}");
            let little_endian = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big_endian = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [text.into_bytes(), marked.into_bytes(), little_endian, big_endian] {
                assert_eq!(parse(&rookery_base::encoding::decode(&bytes).unwrap()).unwrap(), plan);
            }
        }
    }

    #[test]
    fn a_file_that_is_no_plan_is_refused_with_the_cause() {
        for (text, part) in [
            ("", "expected only a JSON object"),
            ("{}", "missing field `partitions`"),
            (r#"{"partitions":null}"#, "invalid type: null"),
            (r#"{"version":1,"topics":[{"topic":"t"}]}"#, "unknown field `topics`"),
            (r#"{"partitions":[],"dry_run":true}"#, "unknown field `dry_run`"),
            ("{\"partitions\":[\n{\"replica\":[1]}]}", "at line 2"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
