//! Runs a command on a real pseudo-terminal, provided by `script` from util-linux.

use crate::harness::WAIT_TIMEOUT;
use std::io::{BufReader, Read, Write};
use std::process::{Command, Stdio};

/// Runs `rookery ARGUMENTS` through a shell and types `reply` at its prompt. Returns the exit code
/// and the terminal's output. Fails unless there is a prompt exactly when there is a reply.
pub fn on_terminal(arguments: &str, reply: Option<&str>) -> (i32, String) {
    run_shell(&format!("\"$PROGRAM\" {arguments}"), reply)
}

/// Like [`on_terminal`], as a background job that keeps the terminal. Fails on a prompt.
pub fn in_background(arguments: &str) -> (i32, String) {
    run_shell(&format!("set -m; \"$PROGRAM\" {arguments} </dev/tty & wait $!"), None)
}

fn run_shell(command: &str, mut reply: Option<&str>) -> (i32, String) {
    let mut process = Command::new("timeout")
        .args([&WAIT_TIMEOUT.as_secs().to_string(), "script", "--quiet", "--return", "--command"])
        .args([command, "/dev/null"])
        .envs([("PROGRAM", env!("CARGO_BIN_EXE_rookery")), ("SHELL", "/bin/sh")])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut keyboard = process.stdin.take().unwrap();
    let mut screen = Vec::new();
    for byte in BufReader::new(process.stdout.take().unwrap()).bytes() {
        screen.push(byte.unwrap());
        if screen.ends_with(b"[y/N] ") || screen.ends_with(b"to confirm: ") {
            let reply = reply.take().unwrap_or_else(|| panic!("unexpected prompt: {}", screen.escape_ascii()));
            keyboard.write_all(reply.as_bytes()).unwrap();
        }
    }
    let code = process.wait().unwrap().code().unwrap();
    let screen = String::from_utf8(screen).unwrap().replace("\r\n", "\n");
    assert!(reply.is_none(), "no prompt: {screen}");
    (code, screen)
}
