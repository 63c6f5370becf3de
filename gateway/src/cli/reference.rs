//! Tests that `docs/reference/commands.md` says what `--help` says. With `WAYBILL_COMMANDS_RECORD=1` the page is written.

use super::{NodeArguments, manual};
use clap::builder::StyledStr;
use clap::{Arg, Args, Command};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/commands.md");
const MARK: &str = "<!-- The rest is generated from the commands' help by gateway/src/cli/reference.rs. -->\n";
const HEADER: &str = "\n| Argument | Meaning |\n|---|---|\n";

#[test]
fn the_page_says_what_the_help_says() {
    let (all, mut of_node) = (manual::commands(), NodeArguments::augment_args(Command::new("node")));
    of_node.build();
    let shared: Vec<_> = arguments(&of_node).map(row).collect();
    let mut generated = String::from("\n| Command | Purpose |\n|---|---|\n");
    for command in all.get_subcommands() {
        generated += &format!("| [`{0}`](#waybill-{0}) | {1} |\n", command.get_name(), prose(command.get_about()));
    }
    generated += &format!(
        "\n## Choosing a node\n\nCommands that talk to a running node share these options.\n{HEADER}{}",
        shared.concat()
    );
    generated.extend(all.get_subcommands().map(|command| section(command, "##", &shared)));

    let page = std::fs::read_to_string(PAGE).unwrap();
    let (introduction, recorded) = page.split_once(MARK).unwrap();
    if std::env::var_os("WAYBILL_COMMANDS_RECORD").is_some() {
        return std::fs::write(PAGE, [introduction, MARK, &generated].concat()).unwrap();
    }
    assert!(
        recorded == generated,
        "docs/reference/commands.md is out of date: run this test with WAYBILL_COMMANDS_RECORD=1"
    );
}

/// A command and its subcommands. Rows that are among `shared` become a link.
fn section(command: &Command, level: &str, shared: &[String]) -> String {
    let about = prose(command.get_long_about().or(command.get_about()));
    let mut text = format!("\n{level} {}\n\n{about}\n", command.get_bin_name().unwrap());
    if !command.is_subcommand_required_set() {
        let usage = command.clone().render_usage().to_string();
        let usage: Vec<_> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
        text += &format!("\n```text\n{}\n```\n", usage.join("\n"));
        let (common, own): (Vec<_>, Vec<_>) = arguments(command).partition(|argument| shared.contains(&row(argument)));
        let mut rows: String = own.into_iter().map(row).collect();
        if !common.is_empty() {
            let names: Vec<_> = common.iter().map(|argument| format!("`--{}`", argument.get_long().unwrap())).collect();
            rows += &format!("| {} | See [Choosing a node](#choosing-a-node). |\n", names.join(", "));
        }
        if !rows.is_empty() {
            text += &format!("{HEADER}{rows}");
        }
    }
    text.extend(command.get_subcommands().map(|command| section(command, "###", shared)));
    text
}

fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|argument| !argument.is_hide_set() && argument.get_id() != "help")
}

fn row(argument: &Arg) -> String {
    assert!(argument.get_help().is_some(), "{argument} has no help");
    let mut meaning = prose(argument.get_long_help().or(argument.get_help()));
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values().into_iter().map(|value| match value.get_help() {
            Some(help) => format!("`{}` ({help})", value.get_name()),
            None => format!("`{}`", value.get_name()),
        });
        let defaults =
            argument.get_default_values().iter().filter(|it| !it.is_empty()).map(|it| format!("`{}`", it.display()));
        for (label, list) in [("Values", values.collect::<Vec<_>>()), ("Default", defaults.collect())] {
            if !list.is_empty() {
                meaning += &format!(" {label}: {}.", list.join(", "));
            }
        }
    }
    let short = argument.get_short().map(|short| format!("`-{short}`, ")).unwrap_or_default();
    format!("| {short}`{argument}` | {} |\n", meaning.replace('|', "\\|"))
}

/// On one line, with the full stop that clap removes.
fn prose(help: Option<&StyledStr>) -> String {
    format!("{}.", help.expect("a help text").to_string().replace('\n', " ").trim_end_matches('.'))
}
