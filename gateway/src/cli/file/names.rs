//! `waybill file ls` and `rm`.

use super::files;
use super::progress::Progress;
use crate::cli::CliError;
use crate::cli::output::unwritten;
use crate::cli::remote::Remote;
use std::io::{self, BufWriter, Write};
use waybill_admin::remote::files::{List, Remove, Removed, Row};
use waybill_protocol::text::{grouped, plain};

#[derive(Debug, clap::Args)]
pub(super) struct ListArguments {
    /// The topic.
    topic: String,
    /// Only names with this prefix.
    prefix: Option<String>,
    /// Print a line of JSON for each file.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct RemoveArguments {
    /// The topic.
    topic: String,
    /// The files.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Also destroy the name, and every version, upload and copy. Partners sign that they have.
    #[arg(long, requires = "reason")]
    erase: bool,
    /// The reason. It stays on the ledger, so it should name neither the file nor a person.
    #[arg(long, value_name = "TEXT", requires = "erase")]
    reason: Option<String>,
}

pub(super) async fn list(
    remote: &mut Remote,
    ListArguments { topic, prefix, json }: ListArguments,
) -> Result<(), CliError> {
    const HEADINGS: [&str; 5] = ["time", "bytes", "sender", "received by", "name"];
    let (mut widths, mut headings) = ([0; 4], Some(HEADINGS.map(str::to_owned)));
    let print = |rows: Vec<Row>| {
        let mut out = BufWriter::new(io::stdout().lock());
        if json {
            rows.iter().try_for_each(|row| writeln!(out, "{}", serde_json::to_string(row)?))?;
            return out.flush();
        }
        let lines: Vec<_> = headings.take().into_iter().chain(rows.into_iter().map(cells)).collect();
        for line in &lines {
            widths.iter_mut().zip(line).for_each(|(width, cell)| *width = cell.len().max(*width));
        }
        let [a, b, c, d] = widths;
        for [time, bytes, sender, receivers, name] in lines {
            writeln!(out, "{time:a$}  {bytes:>b$}  {sender:c$}  {receivers:d$}  {name}")?;
        }
        out.flush()
    };
    each_page(remote, &topic, &prefix.unwrap_or_default(), print).await
}

fn cells(row: Row) -> [String; 5] {
    let mut receivers = row.received_by;
    receivers.extend(row.declined_by.iter().map(|org| format!("({org}:declined)")));
    receivers.extend(row.unanswered_by.iter().map(|org| format!("({org}:unanswered)")));
    let receivers = if receivers.is_empty() { "-".to_owned() } else { receivers.join(",") };
    [row.time, grouped(row.size), row.sender, receivers, plain(&row.name)]
}

pub(super) async fn each_page(
    remote: &mut Remote,
    topic: &str,
    prefix: &str,
    mut output: impl FnMut(Vec<Row>) -> io::Result<()>,
) -> Result<(), CliError> {
    let mut next = Some(String::new());
    while let Some(after) = next {
        let page = remote.insist(&List { topic: topic.into(), prefix: prefix.into(), after }).await?;
        output(page.files).map_err(unwritten)?;
        next = page.next;
    }
    Ok(())
}

pub(super) async fn remove(
    remote: &mut Remote,
    RemoveArguments { topic, names, erase, reason }: RemoveArguments,
) -> Result<(), CliError> {
    let progress = Progress::new(None);
    progress.clear();
    for name in names {
        let removal = Remove { topic: topic.clone(), name: name.clone(), erase: reason.clone() };
        let Some(outcome) = progress.outcome(&name, remote.insist(&removal).await)? else { continue };
        match outcome {
            None => progress.fail(&name, "there is no such file, and folders are not removed whole"),
            Some(_) if !erase => println!("Deleted {}.", plain(&name)),
            Some(Removed { versions, unknown }) => {
                println!("Erased {versions} version(s) of {}.", plain(&name));
                if unknown > 0 {
                    let advice = "cannot be read now, being quarantined or at a sender that is offline, and may have this name: erase it again later";
                    progress.fail(&name, &format!("{} {advice}", files(unknown)));
                }
            }
        }
    }
    progress.finish()
}
