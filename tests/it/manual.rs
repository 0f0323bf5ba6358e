//! The commands of the README and of the manual work as written.

use crate::skip::skip;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const SYSTEM_PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";

/// The pages use the default ports, so they get their own network. Processes end with the shell.
const NAMESPACES: [&str; 6] = ["--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// Does what the prose tells the reader to do, and replaces builds with the binary under test.
const PRELUDE: &str = r#"
set -euo pipefail
ip link set lo up
server=
rookery() {
  [ "$1" = server ] || { command rookery "$@"; return; }
  env rookery "$@" &
  server=$!
  until command rookery health &>/dev/null; do kill -0 $server; sleep 0.1; done
}
make() {
  if [ -n "$server" ]; then kill $server; wait $server; server=; fi
  case $1 in
  cluster*) command make --assume-old=build "$@" ;;
  *) command make --dry-run "$@" >/dev/null ;;
  esac
}
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
"#;

/// Runs the `sh` blocks of `page` in one shell. Each must succeed, and lines of their output must
/// begin with each of `expected`, in that order.
fn run_page(page: &str, expected: &[&str]) {
    run_page_with(page, &[], expected);
}

/// The `python` blocks of `text`, each with the file name under which the reader must save it.
fn programs(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split("Save this as `").skip(1).map(|rest| {
        let (name, rest) = rest.split_once('`').unwrap();
        (name, rest.split("```").nth(1).unwrap().strip_prefix("python\n").unwrap())
    })
}

fn run_page_with(page: &str, variables: &[(&str, &str)], expected: &[&str]) {
    if !Command::new("unshare").args(NAMESPACES).arg("true").status().unwrap().success() {
        return skip("user namespaces");
    }
    let text = fs::read_to_string(Path::new(ROOT).join(page)).unwrap();
    let commands: String = text.split("```").filter_map(|block| block.strip_prefix("sh\n")).collect();
    assert!(!commands.contains("sudo "), "commands that change the host belong in docs/start/install.md");

    let clone = tempfile::tempdir().unwrap();
    for directory in ["scripts", "target/release"] {
        fs::create_dir_all(clone.path().join(directory)).unwrap();
    }
    for file in ["Makefile", "scripts/cluster"] {
        symlink(Path::new(ROOT).join(file), clone.path().join(file)).unwrap();
    }
    symlink(env!("CARGO_BIN_EXE_rookery"), clone.path().join("target/release/rookery")).unwrap();
    for (name, program) in programs(&text) {
        fs::write(clone.path().join(name), program).unwrap();
    }

    let output = Command::new("timeout")
        .args(["--signal=KILL", "300", "unshare"])
        .args(NAMESPACES)
        .args(["bash", "-c", &format!("{PRELUDE}{commands}")])
        .current_dir(clone.path())
        .env_clear()
        .env("PATH", SYSTEM_PATH)
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{page}: {printed}\n{}", String::from_utf8_lossy(&output.stderr));
    let mut lines = printed.lines();
    for start in expected {
        assert!(lines.any(|line| line.starts_with(start)), "{page}: no {start:?} in:\n{printed}");
    }
}

#[test]
fn the_commands_of_the_readme_work() {
    run_page("README.md", &["bootstrap: 127.0.0.1:9092,", "hello"]);
}

#[test]
fn the_commands_of_getting_started_work() {
    // The page has no network, so its `pip install` must find the client already installed.
    let setup = Command::new(Path::new(ROOT).join("tests/clients/setup")).arg("confluent").output().unwrap();
    if setup.status.code() == Some(3) {
        return skip("Python with its venv module");
    }
    assert!(setup.status.success(), "{}", String::from_utf8_lossy(&setup.stderr));
    let venv = Path::new(String::from_utf8(setup.stdout).unwrap().trim()).join("venv");
    let packages = fs::read_dir(venv.join("lib")).unwrap().next().unwrap().unwrap().path().join("site-packages");
    let path = format!("{}/bin:{SYSTEM_PATH}", venv.display());
    let variables =
        [("PATH", &*path), ("PYTHONPATH", packages.to_str().unwrap()), ("PIP_DISABLE_PIP_VERSION_CHECK", "1")];

    let round = ["100 orders acknowledged", "100 orders read"];
    run_page_with("docs/start/getting-started.md", &variables, &[&round[..], &round, &["broker 3"]].concat());
}

#[test]
fn the_commands_of_the_backup_page_work() {
    run_page("docs/operate/backup.md", &["Verified backups/1", "restored: book", "drill: book"]);
}

#[test]
fn the_commands_of_the_schemas_page_work() {
    run_page("docs/develop/schemas.md", &[r#"{"item":"book"}"#]);
}

#[test]
fn the_commands_of_the_tiering_pages_work() {
    run_page("docs/operate/tiering.md", &["bucket: file://"]);
    run_page("docs/operate/bucket-restore.md", &["undeleted: book", "restored: book", "drill: book"]);
}
