//! `waybill file send`.

use super::files;
use super::inputs::{self, Input};
use super::progress::Progress;
use super::upload::Uploader;
use crate::cli::CliError;
use crate::cli::output::{remark, word};
use crate::cli::remote::Remote;
use futures_util::future::try_join_all;
use indicatif::DecimalBytes;
use std::cell::Cell;
use std::collections::{BTreeSet, VecDeque};
use std::path::PathBuf;
use waybill_admin::remote::files::{BYTES_AT_ONCE, FILES_AT_ONCE, Fate, Prepare, Sent, Watch};
use waybill_ledger::manifest::{self, Metadata};
use waybill_protocol::text::plain;

/// While the files of one are being ordered, the others send.
const CONNECTIONS: usize = 4;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The topic. It is created if necessary.
    topic: String,
    /// Files, folders, or - for standard input. A folder's files are called FOLDER/PATH.
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Another name for the one file or folder.
    #[arg(long)]
    name: Option<String>,
    /// A prefix for every name, such as 2026/.
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// A setting for the topic, if it is created. May be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    config: Vec<(String, String)>,
    /// Metadata to send with every file. May be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    metadata: Vec<(String, String)>,
    /// Return when every partner that may read the topic has signed for the files.
    #[arg(long)]
    wait: bool,
}

/// A file that is in the topic.
struct Done<'a> {
    name: &'a str,
    size: u64,
    sent: Sent,
}

pub(super) async fn run(remote: &mut Remote, arguments: &Arguments) -> Result<(), CliError> {
    let (topic, metadata) = (&arguments.topic, Metadata::from_iter(arguments.metadata.clone()));
    manifest::check("-", &metadata).map_err(CliError::usage)?;
    let inputs = inputs::find(&arguments.paths, arguments.name.as_deref(), &arguments.prefix)?;
    let prepared = remote.insist(&Prepare { topic: topic.clone(), settings: arguments.config.clone() }).await?;
    if prepared.is_created {
        remark(&format!("Created topic {topic}."));
    }
    if !prepared.differing.is_empty() {
        // The setting may be the one that protects the files.
        let settings = prepared.differing.join(", ");
        return Err(CliError::Usage(format!(
            "topic {topic} exists without {settings}: change it with kafka-configs, or leave --config out"
        )));
    }
    let progress = Progress::new(inputs.iter().map(|input| input.size).sum());
    let (uploader, left) = (Uploader { topic, metadata, progress: &progress }, Cell::new(&inputs[..]));
    let done = try_join_all((0..CONNECTIONS).map(|_| work(remote.another(), &uploader, &left))).await?;
    let done: Vec<_> = done.into_iter().flatten().collect();
    progress.clear();
    report(topic, &done);
    if arguments.wait && !done.is_empty() {
        wait(remote, topic, &done, &progress).await?;
    }
    progress.finish()
}

async fn work<'a>(
    mut remote: Remote,
    uploader: &Uploader<'_>,
    left: &Cell<&'a [Input]>,
) -> Result<Vec<Done<'a>>, CliError> {
    let mut done = Vec::new();
    while let inputs @ [first, ..] = left.get() {
        let rooms = inputs
            .iter()
            .take(FILES_AT_ONCE)
            .scan(BYTES_AT_ONCE as u64, |room, input| room.checked_sub(input.size?).map(|rest| *room = rest));
        let small = &inputs[..rooms.count()];
        left.set(&inputs[small.len().max(1)..]);
        if small.is_empty() {
            let outcome = uploader.progress.outcome(&first.name, uploader.large(&mut remote, first).await)?;
            done.extend(outcome.map(|(size, sent)| Done { name: &first.name, size, sent }));
        } else {
            let sent = uploader.small(&mut remote, small).await?.into_iter();
            done.extend(sent.map(|(input, sent)| Done { name: &input.name, size: input.size.unwrap_or(0), sent }));
        }
    }
    Ok(done)
}

fn report(topic: &str, done: &[Done]) {
    let named = |some: &[&Done]| if let [only] = some { plain(only.name) } else { files(some.len()) };
    let (unchanged, new): (Vec<_>, Vec<_>) = done.iter().partition(|file| file.sent.is_unchanged);
    if !new.is_empty() || unchanged.is_empty() {
        println!("Sent {} ({}) to {topic}.", named(&new), DecimalBytes(new.iter().map(|file| file.size).sum()));
    }
    if !unchanged.is_empty() {
        println!("Skipped {}, which {topic} has already.", named(&unchanged));
    }
    for file in new.iter().filter(|file| file.sent.is_held) {
        println!("{} is quarantined by the topic's contract, at offset {}.", plain(file.name), file.sent.offset);
    }
}

async fn wait(remote: &mut Remote, topic: &str, done: &[Done<'_>], progress: &Progress) -> Result<(), CliError> {
    let (mut waiting, mut receivers, mut told) = (VecDeque::from_iter(done), BTreeSet::new(), BTreeSet::new());
    while !waiting.is_empty() {
        let asked: Vec<_> = waiting.drain(..waiting.len().min(FILES_AT_ONCE)).collect();
        let watch = Watch { topic: topic.into(), offsets: asked.iter().map(|file| file.sent.offset).collect() };
        for (file, fate) in asked.into_iter().zip(remote.insist(&watch).await?) {
            match fate {
                Fate::Received(by) if by.is_empty() => {
                    let grant = format!("waybill access grant PARTNER {}", word(topic));
                    return Err(CliError::Usage(format!(
                        "no partner may read {topic}, or none has accepted it, so there is nobody to wait for: see `waybill access` and `{grant}`"
                    )));
                }
                Fate::Received(by) => receivers.extend(by),
                Fate::Failed(reason) => progress.fail(file.name, &reason),
                Fate::Awaits(what) => {
                    if told.insert(what.clone()) {
                        progress.remark(&format!("Waiting for {what}."));
                    }
                    waiting.push_back(file);
                }
            }
        }
    }
    progress.finish()?;
    println!("Received by {}.", Vec::from_iter(receivers).join(", "));
    Ok(())
}

fn pair(text: &str) -> Result<(String, String), CliError> {
    let (key, value) =
        text.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or_else(|| CliError::usage("write KEY=VALUE"))?;
    Ok((key.to_owned(), value.to_owned()))
}
