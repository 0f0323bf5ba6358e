//! A command that a message suggests can be pasted into a shell, whatever the names in it.

use crate::harness::{BINARY, Cluster, call};
use rookery_protocol::messages::OffsetCommitRequest;
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use rookery_raft::shell;
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Runs `script` in a directory with one file, which a wildcard would match.
fn paste(program: &str, script: &str) -> String {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("a"), "").unwrap();
    let output = Command::new(program).args(["-c", script]).current_dir(&directory).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn a_shell_passes_each_name_as_one_unchanged_argument() {
    let samples = ["", "a;echo b", "$(echo b)", "`echo b`", "{}", "{a,b}", "a  b", r"\';echo b;'", "注文 1"];
    let mut names = Vec::from(samples.map(str::to_owned));
    for character in ('\x01'..='\u{a0}').chain(['\u{202e}', '👩']) {
        names.extend([format!("a{character}7"), format!("'\n{character}")]);
        names.extend((character != '-').then(|| character.to_string()));
    }
    let commands = Vec::from_iter(names.iter().map(|name| shell::command(r"printf '%s\0' {}", &[name])));
    for command in &commands {
        assert!(!command.contains('`') && rookery_base::text::escape(command) == command.as_str(), "{command:?}");
    }
    let script = commands.join("\n");
    assert_eq!(Vec::from_iter(paste("bash", &script).split_terminator('\0')), names);

    let posix = paste("sh", &script);
    assert_eq!(posix.matches('\0').count(), names.len());
    for (passed, name) in posix.split('\0').zip(&names) {
        // A shell without `$'…'` passes the escapes as text.
        assert!(passed == name.as_str() || (passed.starts_with('$') && passed.contains('\\')), "{name:?}: {passed:?}");
    }
}

#[test]
fn ordinary_names_are_unchanged_and_no_name_becomes_an_option() {
    for (name, expected) in [
        ("team.a_b-1", "run team.a_b-1 7 --topic team.a_b-1 --yes"),
        ("/data/注文:1", "run /data/注文:1 7 --topic /data/注文:1 --yes"),
        ("", "run '' 7 --topic '' --yes"),
        ("--all", "run --topic=--all --yes -- --all 7"),
        ("-a b", "run --topic='-a b' --yes -- '-a b' 7"),
        ("billing\0", "run NAME_WITH_NUL 7 --topic NAME_WITH_NUL --yes"),
    ] {
        assert_eq!(shell::command("run {} {} --topic {} --yes", &[&name, &7, &name]), expected);
    }
}

#[test]
fn the_advice_of_why_resets_the_group_that_it_is_about() {
    let cluster = Cluster::start(1);
    let prelude = format!(
        "set -e; export ROOKERY_BOOTSTRAP={} ROOKERY_HTTP=127.0.0.1:{}; rookery() {{ {} \"$@\"; }}",
        cluster.bootstrap(),
        cluster.nodes[0].http,
        shell::command("timeout 120 {}", &[&BINARY]),
    );
    let run = |command: &str| paste("bash", &format!("{prelude}\n{command}"));
    run("rookery topic create t --partitions 1; rookery group reset first t --to earliest");
    cluster.produce("t", 0..1);
    for group in ["a;echo second;:", "--dry-run", "it's `a`\n\x1b"] {
        let partitions = vec![OffsetCommitRequestPartition { committed_offset: 1000, ..Default::default() }];
        let commit = OffsetCommitRequest {
            group_id: group.into(),
            generation_id_or_member_epoch: -1,
            topics: vec![OffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() }],
            ..Default::default()
        };
        cluster.until("an offset beyond the end is committed", || {
            (call(cluster.nodes[0].kafka, 8, &commit).topics[0].partitions[0].error_code == 0).then_some(())
        });
        let why = shell::command("rookery why group {} --output json", &[&group]);
        let suggestion = || {
            let explanation: Value = serde_json::from_str(&run(&why)).unwrap();
            let mut parts = explanation["what_to_do"].as_str()?.split('`');
            parts.find(|part| part.starts_with("rookery group reset")).map(str::to_owned)
        };
        let reset = cluster.until("why suggests a reset", suggestion);
        run(&reset);
        assert_eq!(suggestion(), None, "{group:?}");
    }
}

/// How a suggested command, or a part of one, begins.
const BEGINNINGS: [&str; 9] = ["rookery ", "`--", "`kafka-", "`kcat ", "`curl ", "chmod ", "chown ", "`rm ", "`mv "];
/// Commands whose only variable argument is a node id.
const NUMERIC: [&str; 4] = ["rookery broker ", "rookery why broker ", "rookery quorum add ", "rookery quorum remove "];

/// The commands in Rust or JavaScript source that get a value without [`shell::command`].
fn unquoted_commands(source: &str) -> Vec<String> {
    let lines = source.lines().take_while(|line| *line != "mod tests {").map(str::trim_start);
    let code = Vec::from_iter(lines.filter(|line| !line.starts_with("//"))).join("\n");
    let code = code.replace("\\\n", "").replace("(\n", "(").replace("\\\"", "'");
    let mut found = Vec::new();
    for (at, _) in BEGINNINGS.iter().flat_map(|beginning| code.match_indices(*beginning)) {
        let rest = code[at..].trim_start_matches('`');
        let (command, after) = rest.split_at(rest.find(['`', '"', '<', '\n']).unwrap_or(rest.len()));
        let has_value = command.contains('{') || (command.ends_with(' ') && after.starts_with('"'));
        // A Rust variable, or a CSS variable of the charts.
        let is_variable = code[..at].ends_with("let ") || command.starts_with("--series-");
        let is_quoted = code[..at].ends_with("shell::command(\"");
        if has_value && !is_variable && !is_quoted && !NUMERIC.iter().any(|numeric| command.starts_with(numeric)) {
            found.push(command.to_owned());
        }
    }
    found
}

fn scan(directory: &Path, found: &mut Vec<String>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let stem = path.file_stem().unwrap().to_str().unwrap();
        if stem.ends_with("tests") || ["vendor", "node_modules"].contains(&stem) {
            continue;
        }
        if path.is_dir() {
            scan(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs" || extension == "js") {
            let commands = unquoted_commands(&fs::read_to_string(&path).unwrap());
            found.extend(commands.iter().map(|command| format!("{}: {command}", path.display())));
        }
    }
}

#[test]
fn no_source_puts_an_unquoted_name_into_a_command() {
    for source in [
        r#"format!("run `rookery why group {id}`")"#,
        r#"format!("run `rookery why group \"{}\"`", id)"#,
        "format!(\"run `rookery why \\\n    group {}`\", id)",
        r#""rookery why group ".to_owned() + id"#,
        "html`<code>rookery why group ${id}</code>`",
    ] {
        assert_eq!(unquoted_commands(source).len(), 1, "{source}");
    }
    let mut found = Vec::new();
    for folder in ["src", "raft/src", "protocol/src", "console"] {
        scan(&Path::new(env!("CARGO_MANIFEST_DIR")).join(folder), &mut found);
    }
    assert!(found.is_empty(), "use `shell::command`, or a placeholder such as NAME:\n{}", found.join("\n"));
}
