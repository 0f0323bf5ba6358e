//! Gets a new password from a file, standard input, a prompt, or a random generator.

use crate::exit::WrongUsage;
use anyhow::{Context, Result, ensure};
use clap::Args;
use rand::distr::{Alphanumeric, SampleString};
use rookery_base::config::{Secret, read_text};
use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::path::PathBuf;
use std::process::Command;

/// The length of a generated password, which gives 190 bits.
const GENERATED_CHARS: usize = 32;
/// The most input that is read, which is more than any valid password.
const LINE_BYTES_MAX: u64 = 4096;

#[derive(Args)]
pub struct PasswordSource {
    /// Read the password from a file [default: standard input, or a prompt on a terminal]
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Generate a random password and print it
    #[arg(long, conflicts_with = "password_file")]
    pub generate: bool,
}

impl PasswordSource {
    pub fn read(&self) -> Result<Secret> {
        match &self.password_file {
            Some(path) => {
                let text = read_text(path).map_err(|why| WrongUsage(format!("--password-file: {why}")))?;
                Ok(without_line_end(&text.into()))
            }
            None if self.generate => Ok(Alphanumeric.sample_string(&mut rand::rng(), GENERATED_CHARS).into()),
            None if io::stdin().is_terminal() => {
                let password = prompt("Password")?;
                ensure!(password == prompt("Repeat the password")?, "the passwords differ; nothing was changed");
                Ok(password)
            }
            None => read_line(),
        }
    }
}

fn without_line_end(text: &Secret) -> Secret {
    text.expose().trim_end_matches(['\r', '\n']).into()
}

fn read_line() -> Result<Secret> {
    let mut line = String::new();
    io::stdin().lock().take(LINE_BYTES_MAX).read_line(&mut line).context("cannot read the password")?;
    let line = without_line_end(&line.into());
    Ok(line.expose().trim_start_matches('\u{feff}').into())
}

fn prompt(label: &str) -> Result<Secret> {
    let stty = |setting| Command::new("stty").arg(setting).status().is_ok_and(|status| status.success());
    ensure!(stty("-echo"), "cannot hide the input with `stty`: use --password-file or --generate");
    let _ = write!(io::stderr(), "{label}: ");
    let password = read_line();
    stty("echo");
    let _ = writeln!(io::stderr());
    password
}
