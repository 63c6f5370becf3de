//! `waybill topic` covers the everyday uses of Kafka's kafka-topics tool, console producer and console consumer.

mod change;
mod consume;
mod encoding;
mod input;
mod partitioner;
mod print;
mod produce;
mod record;
mod show;

pub(super) use change::warn_of;

use super::{CliError, NodeArguments, Output, runtime};
use bytes::Bytes;
use std::collections::HashMap;
use std::time::Duration;
use waybill_admin::typed;
use waybill_types::hex;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: TopicCommand,
    #[command(flatten)]
    node: NodeArguments,
}

#[derive(Debug, clap::Subcommand)]
enum TopicCommand {
    /// Create a topic.
    #[command(after_help = "Examples:
  waybill topic create orders --partitions 6 --set retention.ms=7d
  waybill topic create documents --set waybill.content=files --if-not-exists")]
    Create(change::CreateArguments),
    /// List your topics, and those that partners share with you.
    #[command(after_help = "Examples:
  waybill topic list
  waybill topic list --json")]
    List,
    /// Show a topic's partners, partitions, offsets and settings.
    #[command(after_help = "Examples:
  waybill topic describe orders --defaults
  waybill topic describe acme.orders")]
    Describe(show::DescribeArguments),
    /// Change a topic's settings, or add partitions.
    #[command(after_help = "Examples:
  waybill topic alter orders --set cleanup.policy=compact --unset retention.ms
  waybill topic alter orders --partitions 12")]
    Alter(change::AlterArguments),
    /// Delete a topic with its records. Of a partner's topic, only your name for it is freed.
    #[command(after_help = "Examples:
  waybill topic delete orders
  waybill topic delete orders --yes")]
    Delete(change::DeleteArguments),
    /// Send each line of standard input as a record.
    ///
    /// A topic that does not exist is created, as for any producer. A record with a key goes to the partition that
    /// Kafka's Java client would choose. Others go to one partition after the other, a batch at a time.
    ///
    /// Lines end with LF or CRLF. A byte-order mark selects UTF-8 or UTF-16, and blank lines at the end are left out.
    /// With --delimiter or --whole, every byte is data.
    ///
    /// After a broken connection, no record is lost, repeated or reordered. If the command gives up, it says which were
    /// written.
    #[command(after_help = r"Examples:
  echo 'one book' | waybill topic produce orders
  waybill topic produce acme.orders --key-separator '\t' --header source=shop < orders.tsv
  waybill topic produce scans --whole --key 4711 < scan.png
  waybill topic consume orders --until-end --json | waybill topic produce copy --from-json")]
    Produce(produce::Arguments),
    /// Print a topic's records, and wait for more.
    ///
    /// It waits for a topic that does not exist yet, and is in no group. Like any consumer, it makes your organisation
    /// sign for what it pulls from a lazy topic.
    ///
    /// On a terminal, control characters and bytes that are not UTF-8 are escaped. A pipe or a file gets the bytes as
    /// they are.
    #[command(after_help = "Examples:
  waybill topic consume orders --count 1
  waybill topic consume acme.orders --from -10 --print partition,offset,key,value
  waybill topic consume orders --from 2027-01-31T12:00Z --until-end --json
  waybill topic consume scans --partition 0 --from 7 --count 1 --delimiter '' > scan.png")]
    Consume(consume::Arguments),
}

pub(super) fn run(Arguments { command, node }: Arguments, out: &Output) -> Result<(), CliError> {
    let runtime = runtime()?;
    let done = runtime.block_on(async {
        let remote = &mut node.connect().await?.telling(out);
        match command {
            TopicCommand::Create(arguments) => change::create(remote, arguments, out).await,
            TopicCommand::List => show::list(remote, out).await,
            TopicCommand::Describe(arguments) => show::describe(remote, arguments, out).await,
            TopicCommand::Alter(arguments) => change::alter(remote, arguments, out).await,
            TopicCommand::Delete(arguments) => change::delete(remote, arguments, out).await,
            TopicCommand::Produce(arguments) => produce::run(remote, &arguments, out).await,
            TopicCommand::Consume(arguments) => consume::run(remote, &arguments, out).await,
        }
    });
    // Do not wait for the runtime's threads, since one may still be blocked on standard input.
    runtime.shutdown_timeout(Duration::ZERO);
    done.map_err(CliError::escaped)
}

fn name_and_value(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
    pair.map(|(name, value)| (name.into(), value.into())).ok_or("write NAME=VALUE")
}

/// Parses a topic's setting, whose value may have a unit, as in `retention.ms=30d`.
pub(super) fn setting(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = name_and_value(text)?;
    let value = typed::setting(&name, &value);
    Ok((name, value))
}

/// Refuses a name that an option is given with two values, one of which would be dropped.
pub(super) fn check_once(option: &str, pairs: &[(String, String)]) -> Result<(), CliError> {
    let mut values = HashMap::new();
    match pairs.iter().find(|(name, value)| values.insert(name, value).is_some_and(|earlier| earlier != value)) {
        Some((name, _)) => Err(CliError::Usage(format!("{option} gives {name} two values: leave one out"))),
        None => Ok(()),
    }
}

/// Parses a delimiter or separator with backslash escapes. They are needed because a shell cannot pass a zero byte, and
/// makes tabs hard to type.
fn unescaped(text: &str) -> Result<Bytes, &'static str> {
    const ADVICE: &str = r"after a backslash, write n, r, t, 0, a second backslash, or x and two hexadecimal digits";
    let mut rest = text.bytes();
    let mut bytes = Vec::new();
    while let Some(byte) = rest.next() {
        match if byte == b'\\' { rest.next().ok_or(ADVICE).map(Some)? } else { None } {
            None | Some(b'\\') => bytes.push(byte),
            Some(b'n') => bytes.push(b'\n'),
            Some(b'r') => bytes.push(b'\r'),
            Some(b't') => bytes.push(b'\t'),
            Some(b'0') => bytes.push(0),
            Some(b'x') => {
                let digits = Vec::from_iter(rest.by_ref().take(2)).to_ascii_lowercase();
                bytes.extend(
                    hex::decode(String::from_utf8_lossy(&digits).as_ref()).filter(|it| it.len() == 1).ok_or(ADVICE)?,
                );
            }
            Some(_) => return Err(ADVICE),
        }
    }
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delimiter_can_be_any_bytes() {
        assert_eq!(unescaped(r"a\t\0\\\xFf\r\nü").unwrap(), b"a\t\0\\\xff\r\n\xc3\xbc"[..]);
        assert!([r"\", r"\q", r"\x", r"\x1", r"\xü"].map(unescaped).iter().all(Result::is_err));
    }
}
