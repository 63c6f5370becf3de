//! Preprocesses the command line before clap parses it, to detect `--json` and to accept `--topic`.

use clap::{Arg, Command};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

/// The ids of the argument that `--topic` stands for.
pub(super) const TOPIC_IDS: [&str; 2] = ["topic", "topics"];

/// Whether `--json` is among the options, even if others are invalid.
pub(super) fn ask_for_json(words: &[OsString]) -> bool {
    words.iter().take_while(|word| *word != "--").any(|word| word == "--json")
}

/// Turns `--topic NAME` into the command's positional argument for its topic. Earlier releases had that option in many
/// commands, and all of Kafka's tools have it. Any other command line is left unchanged for clap to parse.
pub(super) fn with_topic_in_place(tree: &Command, words: Vec<OsString>) -> Vec<OsString> {
    rearranged(tree, &words).unwrap_or(words)
}

fn rearranged(tree: &Command, words: &[OsString]) -> Option<Vec<OsString>> {
    let mut words = words.iter().map(OsString::as_os_str);
    let mut path = vec![tree];
    let mut kept = vec![words.next()?];
    let mut topic = None;
    let mut arguments = Vec::new();
    while let Some(word) = words.next() {
        let is_option = |word: &OsStr| word.len() > 1 && word.as_bytes().starts_with(b"-");
        if word == "--" {
            arguments.extend(words.by_ref());
        } else if word == "--topic" && topic.is_none() {
            topic = Some(words.next().filter(|name| !is_option(name))?);
        } else if let Some(name) = word.as_bytes().strip_prefix(b"--topic=").filter(|_| topic.is_none()) {
            topic = Some(OsStr::from_bytes(name));
        } else if is_option(word) {
            kept.push(word);
            let mut options = path.iter().rev().flat_map(|command| command.get_arguments());
            if options.find(|option| is_called(option, word)).is_some_and(|option| option.get_action().takes_values()) {
                kept.push(words.next()?);
            }
        } else if let Some(command) = path.last()?.find_subcommand(word).filter(|_| arguments.is_empty()) {
            path.push(command);
            kept.push(word);
        } else {
            arguments.push(word);
        }
    }
    let place = path.last()?.get_positionals().position(|it| TOPIC_IDS.contains(&it.get_id().as_str()))?;
    let topic = topic?;
    // If an earlier argument is missing, leave the topic out, so that it is not mistaken for that argument. clap then
    // reports the missing one.
    if place <= arguments.len() {
        arguments.insert(place, topic);
    }
    Some(kept.into_iter().chain(["--".as_ref()]).chain(arguments).map(OsString::from).collect())
}

fn is_called(option: &Arg, word: &OsStr) -> bool {
    let names =
        [option.get_long().map(|long| format!("--{long}")), option.get_short().map(|short| format!("-{short}"))];
    names.iter().flatten().any(|name| word == name.as_str())
}
