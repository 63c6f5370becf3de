//! `waybill file send` uploads files and folders to a topic, over several connections.

use super::inputs::{self, Input};
use super::order::Order;
use super::progress::Progress;
use super::upload::Uploader;
use super::{files, triggers};
use crate::cli::output::{complain, remark, word};
use crate::cli::remote::Remote;
use crate::cli::topic::{check_once, setting, warn_of};
use crate::cli::{CliError, Output};
use futures_util::future::try_join_all;
use indicatif::DecimalBytes;
use serde_json::json;
use std::cell::Cell;
use std::collections::{BTreeSet, VecDeque};
use std::path::PathBuf;
use std::time::Duration;
use waybill_admin::operations::files::{BYTES_AT_ONCE, FILES_AT_ONCE, Fate, Prepare, Sent, Watch};
use waybill_admin::typed;
use waybill_broker::files::Outlook;
use waybill_folders::Patterns;
use waybill_ledger::manifest::{self, Metadata};
use waybill_protocol::text::plain;
use waybill_types::Offset;

/// The number of parallel connections. While one connection's files are being sequenced, the others keep sending.
const CONNECTIONS: usize = 4;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The topic. It is created if necessary.
    topic: String,
    /// Files, folders, or - for standard input. They appear in this order. A folder's files are called FOLDER/PATH, and
    /// sorted by name.
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Another name for the one file or folder.
    #[arg(long)]
    name: Option<String>,
    /// A prefix for every name, such as 2026/.
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// A setting for the topic, if it is created. May be repeated.
    #[arg(long = "set", alias = "config", value_name = "KEY=VALUE", value_parser = setting)]
    config: Vec<(String, String)>,
    /// Metadata to send with every file. May be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    metadata: Vec<(String, String)>,
    /// Names of trigger files, such as '*.done'. They are sent last, and only if all other files were. May be repeated.
    #[arg(long, value_name = "PATTERN", value_parser = Patterns::parse)]
    trigger: Vec<Patterns>,
    /// Also send files that the topic has unchanged.
    #[arg(long)]
    resend: bool,
    /// How long a file that makes no progress holds up later ones. Triggers wait without a limit.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = typed::seconds)]
    order_timeout: u64,
    /// Run the words after -- as a command, and send its output. The file appears only if the command exits with 0.
    #[arg(long, requires = "name")]
    from_command: bool,
    /// Let empty standard input, or an empty pipe, replace a file that is not empty.
    #[arg(long)]
    allow_empty: bool,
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

pub(super) async fn run(remote: &mut Remote, arguments: &Arguments, out: &Output) -> Result<(), CliError> {
    let topic = &arguments.topic;
    check_once("--set", &arguments.config)?;
    check_once("--metadata", &arguments.metadata)?;
    let metadata = Metadata::from_iter(arguments.metadata.clone());
    let trigger_metadata = triggers::marked(metadata.clone());
    manifest::check("-", if arguments.trigger.is_empty() { &metadata } else { &trigger_metadata })
        .map_err(CliError::usage)?;
    let pipe = [PathBuf::from("-")];
    let (paths, command) =
        if arguments.from_command { (&pipe[..], &arguments.paths[..]) } else { (&arguments.paths[..], &[][..]) };
    let mut inputs = inputs::find(paths, arguments.name.as_deref(), &arguments.prefix, out)?;

    let prepared = remote.insist(&Prepare { topic: topic.clone(), settings: arguments.config.clone() }).await?;
    if prepared.is_created {
        remark(&format!("Created topic {topic}."));
    }
    warn_of(&prepared.without_effect);
    if !prepared.differing.is_empty() {
        // Refuse to send, because the missing setting may be the one that protects the files.
        let settings = prepared.differing.join(", ");
        return Err(CliError::Usage(format!(
            "topic {topic} exists without {settings}: change it with `waybill topic alter`, or leave --set out"
        )));
    }
    prepared.outlook.iter().for_each(|outlook| tell_outlook(topic, outlook, out));
    let progress = Progress::new(inputs.iter().map(|input| input.size).sum());
    if prepared.end_offset.is_none() && inputs.len() > 1 {
        progress.remark("The node runs release 0.3, so only triggers keep their place in the order.");
    }
    let end_offset = prepared.end_offset.unwrap_or(Offset::MAX);
    if arguments.resend {
        inputs.iter_mut().for_each(|input| input.resend_before = end_offset);
    }
    let mut triggers = triggers::take(&mut inputs, &arguments.trigger);

    let order = Order::new(Duration::from_secs(arguments.order_timeout));
    let uploader = Uploader {
        topic,
        metadata,
        command,
        allows_empty: arguments.allow_empty,
        can_stage: prepared.end_offset.is_some(),
        progress: &progress,
    };
    let mut done = send_all(remote, &uploader, &order, &inputs).await?;
    if done.len() < inputs.len() || done.iter().any(|file| file.sent.is_held) {
        for trigger in &triggers {
            progress.fail(&trigger.name, "this trigger is not sent, since another file has failed or is quarantined");
        }
    } else if !triggers.is_empty() {
        triggers::renew(&mut triggers, done.iter().map(|file| (file.name, file.sent.offset)), end_offset);
        let uploader = Uploader { metadata: trigger_metadata, ..uploader };
        done.extend(send_all(remote, &uploader, &order, &triggers).await?);
    }

    progress.clear();
    report(topic, &done, out);
    if arguments.wait && !done.is_empty() {
        wait(remote, topic, &done, &progress, out).await?;
    }
    progress.finish()
}

/// Warns if no partner will get the files. They are sent all the same, since a topic may be private on purpose, and a
/// later reader gets them.
fn tell_outlook(topic: &str, outlook: &Outlook, out: &Output) {
    out.fields(json!(outlook));
    let Some(why) = outlook.why_nobody() else { return };
    let remedy = match outlook.declined.len() + outlook.unanswered.len() {
        0 => format!("To share it: waybill access grant PARTNER {}", word(topic)),
        _ => "See `waybill access`".to_owned(),
    };
    complain(&format!("NO PARTNER WILL GET what is sent to {topic}, because {why}. {remedy}"));
}

/// Sends the inputs over all connections, and returns the files that have not failed.
async fn send_all<'a>(
    remote: &Remote,
    uploader: &Uploader<'_>,
    order: &Order,
    inputs: &'a [Input],
) -> Result<Vec<Done<'a>>, CliError> {
    let left = Cell::new(inputs);
    let done = try_join_all((0..CONNECTIONS).map(|_| work(remote.another(), uploader, order, &left))).await?;
    Ok(done.into_iter().flatten().collect())
}

async fn work<'a>(
    mut remote: Remote,
    uploader: &Uploader<'_>,
    order: &Order,
    left: &Cell<&'a [Input]>,
) -> Result<Vec<Done<'a>>, CliError> {
    let mut done = Vec::new();
    while let inputs @ [first, ..] = left.get() {
        let rooms = inputs
            .iter()
            .take(FILES_AT_ONCE)
            // A node of release 0.3 skips every unchanged file in a group, so a file that must be resent goes alone.
            .take_while(|input| uploader.can_stage || input.resend_before == 0)
            .scan(BYTES_AT_ONCE as u64, |room, input| room.checked_sub(input.size?).map(|rest| *room = rest));
        let small = &inputs[..rooms.count()];
        left.set(&inputs[small.len().max(1)..]);
        let turn = order.join();
        if small.is_empty() {
            let outcome = uploader.progress.outcome(&first.name, uploader.large(&mut remote, first, &turn).await)?;
            done.extend(outcome.map(|(size, sent)| Done { name: &first.name, size, sent }));
        } else {
            let sent = uploader.small(&mut remote, small, &turn).await?.into_iter();
            done.extend(sent.map(|(input, sent)| Done { name: &input.name, size: input.size.unwrap_or(0), sent }));
        }
    }
    Ok(done)
}

fn report(topic: &str, done: &[Done], out: &Output) {
    out.fields(json!({ "topic": topic, "files": [] }));
    for Done { name, size, sent: Sent { offset, is_unchanged, is_held } } in done {
        out.push("files", json!({ "name": name, "bytes": size, "version": offset, "unchanged": is_unchanged, "quarantined": is_held }));
    }
    let named = |some: &[&Done]| if let [only] = some { plain(only.name) } else { files(some.len()) };
    let (unchanged, new): (Vec<_>, Vec<_>) = done.iter().partition(|file| file.sent.is_unchanged);
    if !new.is_empty() || unchanged.is_empty() {
        say!(out, "Sent {} ({}) to {topic}.", named(&new), DecimalBytes(new.iter().map(|file| file.size).sum()));
    }
    if !unchanged.is_empty() {
        say!(out, "Skipped {}, which {topic} has already.", named(&unchanged));
    }
    for file in new.iter().filter(|file| file.sent.is_held) {
        say!(out, "{} is quarantined by the topic's contract, at offset {}.", plain(file.name), file.sent.offset);
    }
}

async fn wait(
    remote: &mut Remote,
    topic: &str,
    done: &[Done<'_>],
    progress: &Progress,
    out: &Output,
) -> Result<(), CliError> {
    let mut waiting = VecDeque::from_iter(done);
    let mut receivers = BTreeSet::new();
    let mut told = BTreeSet::new();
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
    out.fields(json!({ "received_by": receivers }));
    say!(out, "Received by {}.", Vec::from_iter(receivers).join(", "));
    Ok(())
}

fn pair(text: &str) -> Result<(String, String), CliError> {
    let (key, value) =
        text.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or_else(|| CliError::usage("write KEY=VALUE"))?;
    Ok((key.to_owned(), value.to_owned()))
}
