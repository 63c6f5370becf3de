//! Tests that every command, present or future, has `--json`, and finds its node and takes its topic in the standard
//! way.

use super::words::TOPIC_IDS;
use super::{Cli, DirArgument, NodeArguments, manual, parse};
use clap::{Arg, Args, Command, CommandFactory};

/// The commands that need not find a node, because they create one or work on the files that they are given. If one of
/// them has `--dir`, it names a new directory.
const WITHOUT_NODE: &[&str] = &[
    "commands",
    "completions",
    "config example",
    "contract new",
    "contract test",
    "dev",
    "init",
    "join",
    "man",
    "network create",
    "network join",
    "network leave",
    "network role",
    "network sign",
    "node init",
    "org admit",
    "org dismiss",
    "org init",
    "receipt checker",
];

/// Every command that can be run, with its words after `waybill`.
fn runnable() -> Vec<(String, Command)> {
    let mut all = Vec::new();
    let mut left = vec![manual::commands()];
    while let Some(command) = left.pop() {
        left.extend(command.get_subcommands().cloned());
        if !command.is_subcommand_required_set() {
            all.push((command.get_bin_name().unwrap().trim_start_matches("waybill ").to_owned(), command));
        }
    }
    all
}

fn option<'a>(command: &'a Command, long: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|argument| argument.get_long() == Some(long))
}

fn parsed(line: &str) -> Result<String, String> {
    let words = ["waybill"].into_iter().chain(line.split(' ')).map(Into::into).collect();
    parse(words).map(|cli| format!("{cli:?}")).map_err(|error| error.to_string())
}

#[test]
fn every_command_has_the_global_json_and_none_of_its_own() {
    let tree = Cli::command();
    let global = option(&tree, "json").unwrap();
    for (name, command) in runnable() {
        let is_global =
            option(&command, "json").is_some_and(|it| it.is_global_set() && it.get_help() == global.get_help());
        assert!(is_global, "`{name}` declares --json: ask its `Output` instead");
    }
}

#[test]
fn every_command_finds_its_node_by_the_shared_options() {
    let shared = [NodeArguments::augment_args, DirArgument::augment_args].map(|add| add(Command::new("shared")));
    for (name, command) in runnable().iter().filter(|(name, _)| !WITHOUT_NODE.contains(&name.as_str())) {
        let is_shared =
            |it: &Arg| option(command, it.get_long().unwrap()).is_some_and(|own| own.get_help() == it.get_help());
        let found: Vec<_> = shared[0].get_arguments().filter(|it| is_shared(it)).map(Arg::get_id).collect();
        let is_whole = shared.iter().any(|set| set.get_arguments().map(Arg::get_id).eq(found.iter().copied()));
        assert!(
            is_whole,
            "`{name}` has {found:?}: flatten `NodeArguments` or `DirArgument`, or list it as without a node"
        );
        assert!(!option(command, "dir").unwrap().is_required_set(), "`{name}` requires --dir");
    }
}

#[test]
fn every_command_takes_its_topic_first_or_after_its_partner() {
    for (name, command) in runnable() {
        let is_for_one = |it: &Arg| !matches!(it.get_action(), clap::ArgAction::Append);
        assert!(
            !option(&command, "topic").is_some_and(is_for_one),
            "`{name}`: make --topic an argument called `topic`"
        );
        let ids: Vec<_> = command.get_positionals().map(|argument| argument.get_id().as_str()).collect();
        if let Some(place) = ids.iter().position(|id| id.contains("topic")) {
            assert!(TOPIC_IDS.contains(&ids[place]), "`{name}`: call it `topic`, so that --topic works");
            assert!(matches!(ids[..place], [] | ["partner"]), "`{name}` takes {ids:?}");
        }
    }
}

#[test]
fn the_option_for_a_topic_means_the_same_as_the_argument() {
    for (with_option, plain) in [
        ("audit --topic orders --partition 0", "audit orders --partition 0"),
        ("--json receipt export -o orders --topic=orders", "receipt export orders -o orders --json"),
        (
            "hold --dir place place --topic orders globex --reason late",
            "hold place globex orders --reason late --dir place",
        ),
        ("partner decline acme --drop --topic orders", "partner decline acme orders --drop"),
        ("payload lost --skip --topic orders", "payload lost orders --skip"),
        ("file get scan.pdf --topic scans -o -", "file get scans scan.pdf -o -"),
        (
            "file send --topic t --name n --from-command -- ls --topic x",
            "file send t --name n --from-command -- ls --topic x",
        ),
        ("find --text --topic --topic=-odd", "find --text=--topic -- -odd"),
        ("access grant globex --topic orders", "access grant globex orders"),
    ] {
        assert_eq!(parsed(with_option), Ok(parsed(plain).unwrap()), "{with_option}");
    }
    assert!(parsed("contract install a.wasm --topic a --topic b").unwrap().contains(r#"["a", "b"]"#));
    assert!(parsed("partner accept --topic orders").unwrap_err().contains("not provided:\n  <PARTNER>"));
    for invalid in [
        "audit a --topic b",
        "audit --topic a --topic b",
        "audit --topic --json",
        "audit --topic",
        "status --topic orders",
    ] {
        assert!(parsed(invalid).is_err(), "{invalid}");
    }
}
