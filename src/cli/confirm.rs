//! Confirmation of destructive commands.
//!
//! A command always prints what will be lost to standard error. It prompts only in the foreground
//! of a terminal, with no standard stream redirected and without `--yes`. Otherwise it leaves
//! standard input unread, and a step that loses data needs `--yes`.

use super::output::say;
use anyhow::{Context, Result, ensure};
use clap::Args;
use rookery_base::text::escape;
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};

// The `--yes` flag; add it to a command with `#[command(flatten)]`.
#[derive(Args, Clone, Copy, Debug)]
pub struct Confirm {
    /// Do not prompt; without a terminal, a step that loses data needs this
    #[arg(long, short = 'y')]
    yes: bool,
}

impl Confirm {
    /// For a command whose own flag takes the place of `--yes`.
    pub fn unless(yes: bool) -> Self {
        Self { yes }
    }

    /// For a step that loses data. Prints `losses`, one per line, and on a terminal prompts with
    /// `question`, such as `Purge queue jobs?`. Fails (exit code 1) without `--yes` or a reply of
    /// `y` or `yes`.
    pub fn ask(self, losses: impl IntoIterator<Item = impl Display>, question: &str) -> Result<()> {
        self.ask_on_terminal(losses, question)?;
        self.require_consent()
    }

    /// Like [`Self::ask`], but proceeds without a terminal. For a step that loses no data, or that
    /// deletes only the one ordinary resource that the command names.
    pub fn ask_on_terminal(self, effects: impl IntoIterator<Item = impl Display>, question: &str) -> Result<()> {
        effects.into_iter().for_each(say);
        let is_yes = |reply: &str| reply.eq_ignore_ascii_case("y") || reply.eq_ignore_ascii_case("yes");
        self.prompt(&format!("{question} [y/N]"), is_yes)
    }

    /// [`Self::ask`] if `loses_data`, and otherwise [`Self::ask_on_terminal`].
    pub fn ask_if(
        self,
        loses_data: bool,
        effects: impl IntoIterator<Item = impl Display>,
        question: &str,
    ) -> Result<()> {
        if loses_data { self.ask(effects, question) } else { self.ask_on_terminal(effects, question) }
    }

    /// Like [`Self::ask`], for a loss that affects the whole cluster: the reply must be `name`.
    pub fn ask_for_name(self, losses: impl IntoIterator<Item = impl Display>, name: &str) -> Result<()> {
        losses.into_iter().for_each(say);
        self.prompt(&format!("Type {name} to confirm:"), |reply| reply == name)?;
        self.require_consent()
    }

    fn require_consent(self) -> Result<()> {
        // Evidence: the flag, or the reply to the prompt. A missing terminal is no consent.
        ensure!(self.yes || self.prompts(), "nothing was changed: to accept this, repeat the command with --yes");
        Ok(())
    }

    /// Whether `--yes` was passed.
    pub fn is_given(self) -> bool {
        self.yes
    }

    /// Whether the user will be prompted.
    pub fn prompts(self) -> bool {
        !self.yes
            && io::stdin().is_terminal()
            && io::stdout().is_terminal()
            && io::stderr().is_terminal()
            && !is_in_background()
    }

    fn prompt(self, prompt: &str, accepts: impl Fn(&str) -> bool) -> Result<()> {
        if !self.prompts() {
            return Ok(());
        }
        write!(io::stderr(), "{} ", escape(prompt))?;
        let mut reply = String::new();
        io::stdin().read_line(&mut reply).context("cannot read the confirmation")?;
        if !reply.ends_with('\n') {
            // Ctrl-D leaves the cursor on the prompt's line.
            writeln!(io::stderr())?;
        }
        ensure!(accepts(reply.trim()), "not confirmed; nothing was changed");
        Ok(())
    }
}

/// Whether this process is in the terminal's background, as under `timeout` in a script. It would
/// then stop if it read a reply.
fn is_in_background() -> bool {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // After the name: state, parent, process group, session, terminal, its foreground group.
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    matches!(fields[..], [_, _, group, _, _, foreground, ..] if foreground != "-1" && foreground != group)
}

/// The first losses of a list that may not fit on a screen, and the number of the others.
pub fn abridged(mut losses: impl Iterator<Item = String>) -> Vec<String> {
    const LINES_MAX: usize = 20;
    let mut lines: Vec<String> = losses.by_ref().take(LINES_MAX).collect();
    let omitted = losses.count();
    lines.extend((omitted > 0).then(|| format!("and {omitted} more")));
    lines
}
