//! Gives each node one folder per day, and closes past days.
//!
//! A day is closed with a list of checksums, and gets no further files. The list is made from the folder's contents, so
//! it also covers files written just before a crash, or by a node that has since been lost.

use super::Archive;
use super::destination::GENESIS_FILE;
use std::io;
use waybill_node::unarchived;
use waybill_types::NodeId;
use waybill_types::calendar::{parse_utc, utc};

pub(super) const CHECKSUMS: &str = ".sha256";

#[derive(Default)]
pub(super) struct Days {
    /// The date, and its folder.
    today: Option<(String, String)>,
    /// Today's folder and the roster's revision, as they were when past days were last closed.
    closed_at: Option<(String, u64)>,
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
        if self.closed_at.as_ref() == Some(&now) {
            return Ok(());
        }
        let names = archive.destination.list("").await?;
        for day in &names {
            if *day != now.0 && is_ours(archive, day) && names.binary_search(&format!("{day}{CHECKSUMS}")).is_err() {
                close(archive, day).await?;
            }
        }
        self.closed_at = Some(now);
        archive.day_closed.notify_one();
        Ok(())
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
    names.retain(|name| [".receipt", ".csv", ".file"].iter().any(|end| name.ends_with(end)) && !name.starts_with('.'));
    let paths = Vec::from_iter(names.iter().map(|name| format!("{day}/{name}")).chain([GENESIS_FILE.to_owned()]));
    let mut list = String::new();
    for name in paths {
        list += &format!("{}  {name}\n", destination.sha256(&name).await?);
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
