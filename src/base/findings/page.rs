//! Tests that the troubleshooting page and the alerts match the catalogue of findings, the problems
//! that a node reports to its operator.

use super::catalogue::GENERAL_ALERT;
use super::{Code, Entry, Severity};
use std::collections::BTreeSet;
use std::fs;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operate/troubleshooting.md");
const ALERTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/alerts.yml");
const COLUMNS: usize = 120;

fn entries() -> impl Iterator<Item = &'static Entry> {
    Code::ALL.iter().map(|code| code.entry())
}

fn section(Entry { name, severity, meaning, remedy, alert, page }: &Entry) -> String {
    let severity = severity.as_str();
    let alert = alert.map_or_else(|| "none".to_owned(), |alert| format!("`{alert}`"));
    let meaning = wrap(meaning, "");
    let remedy = wrap(&format!("- Remedy: {remedy} ([details]({page}))."), "  ");
    format!("\n### {name}\n\n{meaning}\n\n{remedy}\n- Severity: `{severity}`. Alert: {alert}.\n")
}

/// Breaks `text` into lines of at most [`COLUMNS`]. Each line but the first begins with `indent`.
fn wrap(text: &str, indent: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < COLUMNS => line.extend([" ", word]),
            Some(_) => lines.push(format!("{indent}{word}")),
            None => lines.push(word.to_owned()),
        }
    }
    lines.join("\n")
}

#[test]
fn the_troubleshooting_page_ends_with_the_catalogue() {
    let found = fs::read_to_string(PAGE).unwrap();
    let written = found.split("\n### ").next().unwrap();
    let expected: String = [written.to_owned()].into_iter().chain(entries().map(section)).collect();
    if std::env::var_os("ROOKERY_FIX_DOCS").is_some() {
        fs::write(PAGE, &expected).unwrap();
    }
    assert!(fs::read_to_string(PAGE).unwrap() == expected, "{PAGE} is not up to date: `make fix` writes it");
}

#[test]
fn every_code_of_the_catalogue_but_a_notice_has_one_alert() {
    let alerts = fs::read_to_string(ALERTS).unwrap();
    let selector = alerts.split("findings{code=~\"").nth(1).unwrap().split('"').next().unwrap();
    let general = entries().filter(|entry| entry.alert == Some(GENERAL_ALERT)).map(|entry| entry.name);
    assert_eq!(selector.split('|').collect::<BTreeSet<_>>(), general.collect());
    for Entry { name, severity, alert, .. } in entries() {
        assert_eq!(alert.is_none(), *severity == Severity::Notice, "{name}");
        assert!(alert.is_none_or(|alert| alerts.contains(&format!("- alert: {alert}\n"))), "{name}");
    }
    assert_eq!(entries().map(|entry| entry.name).collect::<BTreeSet<_>>().len(), Code::ALL.len());
}
