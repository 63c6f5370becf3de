//! Gives each node one folder per day, and closes past days.
//!
//! A day is closed with a list of checksums, and gets no further files. The list is made from the folder's contents, so
//! it also covers files written just before a crash, or by a node that has since been lost.

use super::Archive;
use super::destination::GENESIS_FILE;
use crate::medium::bucket::is_offline;
use std::io;
use std::time::Duration;
use tokio::time::Instant;
use waybill_node::unarchived;
use waybill_receipts::archive_names::ROOTS_EXTENSION;
use waybill_types::NodeId;
use waybill_types::calendar::{parse_utc, utc};

pub(super) const CHECKSUMS: &str = ".sha256";
/// How often we check whether a day's files have been restored from an offline tier.
const OFFLINE_RETRY_PAUSE: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Days {
    /// The date, and its folder.
    today: Option<(String, String)>,
    /// Today's folder and the roster's revision, as they were when past days were last closed.
    closed_at: Option<(String, u64)>,
    /// Why a past day is still open, and when to try again.
    obstacle: Option<(String, Instant)>,
}

impl Days {
    /// Returns the folder for new files. If the clock has gone back to a day that is closed, that day gets an
    /// additional folder.
    pub async fn today(&mut self, archive: &Archive) -> io::Result<String> {
        let ledgers = &archive.broker.ledgers;
        let now = utc(ledgers.now_ms());
        let date = now.split('T').next().unwrap_or_default();
        if let Some((_, folder)) = self.today.as_ref().filter(|(known, _)| known == date) {
            return Ok(folder.clone());
        }
        let names = archive.destination.list("").await?;
        let first = format!("{date}-node{}", ledgers.node);
        let mut folder = first.clone();
        for number in 2.. {
            if names.binary_search(&format!("{folder}{CHECKSUMS}")).is_err() {
                break;
            }
            folder = format!("{first}-{number}");
        }
        self.today = Some((date.to_owned(), folder.clone()));
        Ok(folder)
    }

    /// Closes the past days of this node, and the days of nodes that have left the organisation.
    pub async fn close_past(&mut self, archive: &Archive) -> io::Result<()> {
        let now = (self.today(archive).await?, archive.broker.ledgers.system().roster().revision());
        let is_retry_due = self.obstacle.as_ref().is_some_and(|(_, retry_at)| *retry_at <= Instant::now());
        if self.closed_at.as_ref() == Some(&now) && !is_retry_due {
            return Ok(());
        }
        self.obstacle = None;
        let names = archive.destination.list("").await?;
        for day in &names {
            if *day != now.0 && is_ours(archive, day) && names.binary_search(&format!("{day}{CHECKSUMS}")).is_err() {
                match close(archive, day).await {
                    // This concerns only files without a hash in their metadata, and must not hold up other days.
                    Err(error) if is_offline(&error) => {
                        let reason = format!("{day} gets no checksums until all its files can be read: {error}");
                        self.obstacle = Some((reason, Instant::now() + OFFLINE_RETRY_PAUSE));
                    }
                    closed => closed?,
                }
            }
        }
        self.closed_at = Some(now);
        archive.day_closed.notify_one();
        Ok(())
    }

    /// Says why a past day is still open, if one is.
    pub fn obstacle(&self) -> Option<&str> {
        self.obstacle.as_ref().map(|(reason, _)| reason.as_str())
    }
}

/// Whether a day's folder belongs to this node, or to a node that has left the organisation.
pub(super) fn is_ours(archive: &Archive, day: &str) -> bool {
    let ledgers = &archive.broker.ledgers;
    writer_of(day).is_some_and(|node| {
        node == ledgers.node
            || ledgers.system().org_of(node) == Some(&ledgers.org) && unarchived::is_dismissed(&ledgers.consensus, node)
    })
}

fn writer_of(day: &str) -> Option<NodeId> {
    let (date, rest) = day.split_once("-node")?;
    let (node, number) = rest.split_once('-').unwrap_or((rest, "1"));
    parse_utc(date).and(number.parse::<u32>().ok()).and(node.parse().ok()).map(NodeId)
}

/// Writes a day's list of checksums, in the format of `sha256sum`.
async fn close(archive: &Archive, day: &str) -> io::Result<()> {
    let destination = &archive.destination;
    let mut names = destination.list(day).await?;
    // List only our own kinds of file. Desktops and file servers add files of their own, and change them later.
    names.retain(|name| {
        [".receipt", ".csv", ".file", ROOTS_EXTENSION].iter().any(|end| name.ends_with(end)) && !name.starts_with('.')
    });
    let paths = Vec::from_iter(names.iter().map(|name| format!("{day}/{name}")).chain([GENESIS_FILE.to_owned()]));
    let mut list = String::new();
    for name in paths {
        match destination.sha256(&name).await {
            // Release 0.4 noted no hash for this file. It has been there for long, so earlier days' lists have it.
            Err(error) if name == GENESIS_FILE && is_offline(&error) => {}
            sha256 => list += &format!("{}  {name}\n", sha256?),
        }
    }
    destination.put(&format!("{day}{CHECKSUMS}"), list.into()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_days_folder_has_a_writer() {
        assert_eq!(["2027-01-02-node7", "2027-01-02-node7-2"].map(writer_of), [Some(NodeId(7)); 2]);
        for other in ["2027-01-02-node7.sha256", "2027-01-02-node7-2.tsr", "old-node7", "2027-01-02", GENESIS_FILE] {
            assert_eq!(writer_of(other), None, "{other}");
        }
    }
}
