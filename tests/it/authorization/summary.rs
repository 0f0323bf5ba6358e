//! Reduces a response to what authorization decides, so that two brokers can be compared.
//!
//! A struct with an authorization error keeps every field but the message, so a leak in any of them
//! shows. Of the others, only the names of the test's resources remain, with the authorized
//! operations and the errors that reveal existence. Empty values, 0 and -1 are left out.

use std::collections::BTreeMap;
use std::fmt::Debug;
use uuid::Uuid;

/// The `*_AUTHORIZATION_FAILED` codes: topic, group, cluster, transactional id, delegation token.
const DENIED: [&str; 5] = ["29", "30", "31", "53", "65"];
/// UNKNOWN_TOPIC_OR_PARTITION, OPERATION_NOT_ATTEMPTED and UNKNOWN_TOPIC_ID.
const REVEALING: [&str; 3] = ["3", "55", "100"];
const NAMES: [&str; 9] = ["t", "hidden", "missing", "g", "x", "consumers", "sharers", "streams", "u0"];
const IGNORED: [&str; 3] = ["error_message", "acknowledge_error_message", "token_requester_principal_name"];

#[derive(Default)]
struct Struct {
    fields: Vec<(String, String)>,
    children: Vec<Struct>,
}

pub fn summarize(response: &impl Debug, topic_ids: &BTreeMap<&str, Uuid>) -> String {
    let mut text = format!("{response:#?}").replace(&Uuid::nil().to_string(), "0");
    for (name, id) in topic_ids {
        text = text.replace(&id.to_string(), name);
    }
    parse(&mut text.lines().skip(1)).render(false)
}

/// The authorization errors in a summary.
pub fn denials(summary: &str) -> Vec<&'static str> {
    DENIED.into_iter().filter(|code| summary.contains(&format!("error_code={code}"))).collect()
}

/// Reads pretty `Debug` output up to the end of the current struct.
fn parse<'a>(lines: &mut impl Iterator<Item = &'a str>) -> Struct {
    let mut parsed = Struct::default();
    let mut field = "";
    while let Some(line) = lines.next() {
        let mut value = line.trim().trim_end_matches(',');
        if let Some(pair) = value.split_once(": ").filter(|(name, _)| !name.contains('"')) {
            (field, value) = pair;
        }
        match value.chars().last() {
            Some('}') => break,
            Some('{') => parsed.children.push(parse(lines)),
            Some('(' | '[' | ')' | ']') => {}
            _ => parsed.fields.push((field.to_owned(), value.trim_matches('"').to_owned())),
        }
    }
    parsed
}

impl Struct {
    fn render(&self, is_within_denial: bool) -> String {
        let is_error =
            |field: &str, value: &str, codes: &[&str]| field.ends_with("error_code") && codes.contains(&value);
        let is_denied = is_within_denial || self.fields.iter().any(|(field, value)| is_error(field, value, &DENIED));
        let is_kept = |field: &str, value: &str| match value {
            // `i32::MIN` stands for authorized operations that are not reported.
            "-2147483648" => false,
            _ if field.ends_with("authorized_operations") => true,
            "" | "0" | "-1" | "b" | "false" | "None" => false,
            _ => {
                !IGNORED.contains(&field) && (is_denied || NAMES.contains(&value) || is_error(field, value, &REVEALING))
            }
        };
        let fields = self.fields.iter().filter(|(field, value)| is_kept(field, value));
        // The ids of other topics are random.
        let fields = fields
            .map(|(field, value)| format!("{field}={}", if Uuid::parse_str(value).is_ok() { "other" } else { value }));
        let mut children: Vec<_> = self.children.iter().map(|child| child.render(is_denied)).collect();
        children.retain(|child| child != "{}");
        children.sort();
        format!("{{{}}}", fields.chain(children).collect::<Vec<_>>().join(" "))
    }
}
