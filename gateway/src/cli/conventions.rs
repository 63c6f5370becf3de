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

/// clap drops a `requires` if the required option conflicts with one that is given, so each such pair needs a conflict
/// of its own. Otherwise the option is ignored or, as with `--except`, turns a drill into a change.
#[test]
fn options_of_which_one_would_be_ignored_are_refused_together() {
    for contradiction in [
        "restore --check --except globex",
        "restore backup --root root --except globex",
        "secure --new-ca --ca ca.pem",
        "secure --issuer issuer.pem --key key.pem",
        "invite globex --core --force",
        "remove globex --check --force",
        "audit orders --permissions --since 2027-01-01",
        "audit orders --permissions --organisation globex",
        "audit orders --evidence --at 2027-01-01",
        "topic produce orders --whole --keep-partitions",
        "group reset billing --offsets orders:0=1 --to latest",
    ] {
        assert!(parsed(contradiction).is_err_and(|error| error.contains("cannot be used with")), "{contradiction}");
    }
}

#[test]
fn options_take_units_as_people_write_them() {
    for (typed, plain) in [
        ("partner limit globex --bytes 1.5GB", "partner limit globex --bytes 1500000000"),
        ("find orders --key k --max-bytes 10G", "find orders --key k --max-bytes 10GB"),
        ("topic consume orders --timeout 2m --retry-for 1h", "topic consume orders --timeout 120 --retry-for 3600"),
        ("topic create orders --set retention.ms=30d", "topic create orders --set retention.ms=2592000000"),
        ("file send scans a --set retention.bytes=1G", "file send scans a --set retention.bytes=1000000000"),
        ("recover --wait 5m", "recover --wait 300"),
    ] {
        assert_eq!(parsed(typed), Ok(parsed(plain).unwrap()), "{typed}");
    }
    for taken in ["audit --since 30d", "access grant globex orders --until 30d", "group reset g --topic t --to 2h"] {
        assert!(parsed(taken).is_ok(), "{taken}");
    }
    assert!(parsed("find orders --until 30d").unwrap_err().contains("'30d ago'"));
}
