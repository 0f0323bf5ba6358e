//! The command list of `rookery --help`, grouped by task. clap can group flags, but not commands.

use clap::Command;

/// Each heading with its commands, in the order of the help text.
pub(crate) const GROUPS: [(&str, &[&str]); 7] = [
    ("Run", &["server", "bench"]),
    ("Records", &["topic", "produce", "consume", "queue", "group", "transaction", "schema"]),
    ("Diagnose", &["cluster", "health", "doctor", "why", "clients", "events", "support-bundle"]),
    ("Operate", &["config", "apply", "export", "broker", "balancer", "reassign", "quorum", "mirror", "tiering"]),
    ("Secure", &["security", "user", "acl", "quota", "audit"]),
    ("Back up and recover", &["backup", "restore", "salvage", "saved-tails"]),
    ("Shell", &["completions", "man-pages"]),
];

/// Replaces the flat command list in the help of `root`.
pub(crate) fn grouped(root: Command) -> Command {
    // clap renders one list, so that all groups align and wrap at the terminal's width.
    let summaries = GROUPS.iter().flat_map(|(_, names)| *names).map(|name| {
        let about = root.find_subcommand(name).and_then(Command::get_about);
        Command::new(*name).about(about.cloned().unwrap_or_default())
    });
    let mut list = Command::new("").disable_help_subcommand(true).help_template("{subcommands}").subcommands(summaries);
    let list = list.render_help().ansi().to_string();

    let style = root.get_styles().get_header();
    let mut headings =
        GROUPS.iter().flat_map(|(heading, names)| (0..names.len()).map(move |index| (index == 0).then_some(heading)));
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for line in list.lines() {
        let is_continuation = line.is_empty() || line.starts_with("   ");
        if !is_continuation && let Some(Some(heading)) = headings.next() {
            template += &format!("\n{style}{heading}:{style:#}\n");
        }
        template.extend([line, "\n"]);
    }
    template += &format!("\n{style}Options:{style:#}\n{{options}}{{after-help}}");
    root.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Arguments;
    use clap::CommandFactory;

    #[test]
    fn the_help_lists_every_command_once_under_its_heading() {
        let help = grouped(Arguments::command()).render_help().to_string();
        let listed = |heading: &str| -> Vec<&str> {
            let section = help.split(&format!("\n{heading}:\n")).nth(1).unwrap().split("\n\n").next().unwrap();
            section.lines().filter_map(|line| line[2..].split(' ').next().filter(|name| !name.is_empty())).collect()
        };
        for (heading, names) in GROUPS {
            assert_eq!(listed(heading), names);
        }
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        let root = Arguments::command();
        let mut all: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
        grouped.sort_unstable();
        all.sort_unstable();
        assert_eq!(grouped, all);
    }
}
