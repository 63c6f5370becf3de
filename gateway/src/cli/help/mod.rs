//! Builds the help, which groups commands by job.
//!
//! The first screen leaves some commands out. They are not hidden from clap, so completions and man pages still include
//! them.

mod jobs;

pub(super) use jobs::JOBS;

use super::{Cli, CliError, Output};
use clap::{Command, CommandFactory};
use jobs::{Entry, FIRST_EXAMPLES};
use serde_json::json;

const FIRST_SCREEN_END: &str = "`waybill commands` lists all the others, and `waybill COMMAND --help` explains one.\n\
    Commands find this machine's node by themselves: if it has several, add --dir DIR.\n\
    For programs, add --json. `waybill --version` names the release.";

/// Returns clap's tree of commands, with their examples and the first screen of the help.
pub(super) fn tree() -> Command {
    let tree = Cli::command().mut_subcommands(|command| match entries().find(|it| it.name == command.get_name()) {
        Some(entry) => command.after_help(examples(entry.examples)).mut_subcommands(|it| with_examples(it, entry)),
        None => command,
    });
    let first = grouped(&tree, |entry| entry.is_on_first_screen);
    let template =
        format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{first}{{after-help}}\n\n{FIRST_SCREEN_END}");
    tree.help_template(template).after_help(examples(FIRST_EXAMPLES))
}

/// Gives a subcommand that has no examples of its own the parent's examples that call it.
fn with_examples(subcommand: Command, parent: &Entry) -> Command {
    let call = format!("waybill {} {} ", parent.name, subcommand.get_name());
    let own = Vec::from_iter(parent.examples.iter().copied().filter(|line| format!("{line} ").contains(&call)));
    if own.is_empty() || subcommand.get_after_help().is_some() {
        subcommand
    } else {
        subcommand.after_help(examples(&own))
    }
}

/// Runs `waybill commands`, which lists all commands by job.
pub(super) fn list(out: &Output) -> Result<(), CliError> {
    let tree = Cli::command();
    let mut all = Vec::new();
    for job in JOBS {
        all.extend(job.commands.iter().map(|Entry { name, examples, .. }| {
            json!({ "command": name, "job": job.title, "purpose": purpose(&tree, name), "examples": examples })
        }));
    }
    out.show(&all, || format!("{}\n\n`waybill COMMAND --help` explains one, with examples.", grouped(&tree, |_| true)))
}

fn entries() -> impl Iterator<Item = &'static Entry> {
    JOBS.iter().flat_map(|job| job.commands)
}

/// The commands that are shown, below the titles of their jobs.
fn grouped(tree: &Command, is_shown: impl Fn(&Entry) -> bool) -> String {
    let width = entries().filter(|it| is_shown(it)).map(|it| it.name.len()).max().unwrap_or(0);
    let sections = JOBS.iter().filter_map(|job| {
        let shown = job.commands.iter().filter(|it| is_shown(it));
        let lines: String =
            shown.map(|Entry { name, .. }| format!("\n  {name:width$}  {}", purpose(tree, name))).collect();
        (!lines.is_empty()).then(|| format!("{}:{lines}", job.title))
    });
    Vec::from_iter(sections).join("\n\n")
}

fn purpose(tree: &Command, name: &str) -> String {
    tree.find_subcommand(name).and_then(Command::get_about).map(ToString::to_string).unwrap_or_default()
}

fn examples(lines: &[&str]) -> String {
    format!("Examples:\n  {}", lines.join("\n  "))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The words of `waybill` in a line of the shell, which may have single quotes, a pipe or a redirection.
    fn words(example: &str) -> Vec<String> {
        let example = example.rsplit(" | ").find(|part| part.starts_with("waybill ")).expect(example);
        let example = example.split(" < ").next().unwrap().split(" > ").next().unwrap();
        let split = |(part, is_quoted): (&str, bool)| match is_quoted {
            true => vec![part.to_owned()],
            false => part.split_whitespace().map(str::to_owned).collect(),
        };
        example.split('\'').zip([false, true].into_iter().cycle()).flat_map(split).collect()
    }

    #[test]
    fn every_command_belongs_to_one_job() {
        let tree = Cli::command();
        let mut shown = Vec::from_iter(tree.get_subcommands().filter(|it| !it.is_hide_set()).map(Command::get_name));
        let mut placed = Vec::from_iter(entries().map(|entry| entry.name));
        shown.sort_unstable();
        placed.sort_unstable();
        assert_eq!(placed, shown, "give each command an entry in help/jobs.rs");
    }

    #[test]
    fn every_example_parses_and_is_of_its_command() {
        for Entry { name, examples, .. } in entries() {
            assert!(examples.iter().any(|example| words(example)[1] == *name), "{name} has no example");
        }
        let tree = Cli::command();
        let subcommands = tree.get_subcommands().flat_map(Command::get_subcommands);
        let helps = Vec::from_iter(subcommands.filter_map(Command::get_after_help).map(ToString::to_string));
        let nested =
            helps.iter().filter_map(|help| help.strip_prefix("Examples:\n")).flat_map(str::lines).map(str::trim);
        for example in entries().flat_map(|entry| entry.examples).chain(FIRST_EXAMPLES).copied().chain(nested) {
            let parsed = crate::cli::parse(words(example).into_iter().map(Into::into).collect());
            assert!(parsed.is_ok(), "{example}: {}", parsed.unwrap_err());
        }
    }

    #[test]
    fn a_subcommand_shows_only_the_examples_that_use_it() {
        let tree = tree();
        let get = tree.find_subcommand("file").and_then(|file| file.find_subcommand("get")).unwrap();
        assert_eq!(
            get.get_after_help().unwrap().to_string(),
            examples(&["waybill file get documents invoice.pdf -o ."])
        );
    }

    #[test]
    fn the_first_screen_has_a_dozen_commands_and_fits_a_terminal() {
        assert_eq!(entries().filter(|entry| entry.is_on_first_screen).count(), 12);
        let screen = tree().render_long_help().to_string();
        assert!(screen.lines().count() <= 40 && screen.lines().all(|line| line.len() <= 100), "{screen}");
        assert!(screen.contains("\n  status ") && !screen.contains("\n  fork ") && screen.contains("waybill commands"));
    }
}
