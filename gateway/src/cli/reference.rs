//! Tests that `docs/reference/commands.md` agrees with `--help`. With `WAYBILL_COMMANDS_RECORD=1`, the test rewrites
//! the page instead.

use super::help::JOBS;
use super::{NodeArguments, manual, place};
use clap::builder::StyledStr;
use clap::{Arg, ArgAction, Args, Command};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/commands.md");
const MARK: &str = "<!-- The rest is generated from the commands' help by gateway/src/cli/reference.rs. -->\n";
const WORDS_MAX: usize = 3500;

#[test]
fn the_page_says_what_the_help_says() {
    let all = manual::commands();
    let mut of_node = NodeArguments::augment_args(Command::new("node"));
    of_node.build();
    let mut generated = format!("\n## {}\n\n", place::HEADING);
    for option in of_node.get_arguments().filter(|it| it.get_help_heading() == Some(place::HEADING)) {
        generated += &format!("- `{}`: {}\n", written(option), prose(option.get_help()));
    }
    for job in JOBS {
        generated += &format!("\n## {}\n", job.title);
        for command in job.commands.iter().map(|entry| all.find_subcommand(entry.name).unwrap()) {
            let name = command.get_name();
            let purpose = prose(command.get_about());
            generated += &format!("\n### waybill {name}\n\n{purpose}\n\n{}", items(command, ""));
        }
    }

    let page = std::fs::read_to_string(PAGE).unwrap();
    let wanted = [page.split_once(MARK).unwrap().0, MARK, &generated].concat();
    if std::env::var_os("WAYBILL_COMMANDS_RECORD").is_some() {
        std::fs::write(PAGE, &wanted).unwrap();
    } else {
        assert!(
            page == wanted,
            "docs/reference/commands.md is out of date: run this test with WAYBILL_COMMANDS_RECORD=1"
        );
    }
    assert!(
        wanted.split_whitespace().count() <= WORDS_MAX,
        "the page is too long: shorten the commands' first sentences"
    );
}

/// The synopsis of a command and of each subcommand. `purpose` follows the first.
fn items(command: &Command, purpose: &str) -> String {
    let mut text = String::new();
    if !command.is_subcommand_required_set() {
        let is_own = |it: &&Arg| {
            !it.is_hide_set()
                && it.get_help_heading() != Some(place::HEADING)
                && !["help", "json"].contains(&it.get_id().as_str())
        };
        let (arguments, options): (Vec<_>, Vec<_>) =
            command.get_arguments().filter(is_own).partition(|it| it.is_positional());
        let synopsis: String = arguments.into_iter().chain(options).map(in_synopsis).collect();
        text += &format!("- `{}{synopsis}`{purpose}\n", command.get_bin_name().unwrap().trim_start_matches("waybill "));
    }
    for inner in command.get_subcommands().filter(|it| !it.is_hide_set()) {
        text += &items(inner, &format!(": {}", prose(inner.get_about())));
    }
    text
}

fn in_synopsis(argument: &Arg) -> String {
    assert!(argument.get_help().is_some(), "{argument} has no help");
    let repeated = if matches!(argument.get_action(), ArgAction::Append) { "..." } else { "" };
    let written = written(argument);
    if argument.is_required_set() { format!(" {written}{repeated}") } else { format!(" [{written}]{repeated}") }
}

/// Formats an argument as a user writes it: `TOPIC`, `--wait`, `--until TIME` or `-o FILE`.
fn written(argument: &Arg) -> String {
    let name =
        argument.get_short().map(|short| format!("-{short}")).or(argument.get_long().map(|long| format!("--{long}")));
    let values = argument.get_value_names().filter(|_| argument.get_action().takes_values()).unwrap_or_default();
    Vec::from_iter(name.into_iter().chain(values.iter().map(ToString::to_string))).join(" ")
}

/// Returns a help text on one line, with the final full stop that clap removes.
fn prose(help: Option<&StyledStr>) -> String {
    format!("{}.", help.expect("a help text").to_string().replace('\n', " ").trim_end_matches('.'))
}
