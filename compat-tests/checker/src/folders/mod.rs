//! Checks the promise of sources and sinks. Every finished file reaches the partner's folder whole, once and in order,
//! unless an alert reports otherwise. No byte is deleted at the source before it has arrived. Only a mirror may skip a
//! version.
//!
//! A [`Transfer`] holds what one writer and one importer have seen of a topic. The module `judge` has the rules, and
//! `excuses` decides what each alert can account for.

mod excuses;
mod judge;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

/// The history of one topic, from a writer's folder to an importer's.
#[derive(Clone, Debug)]
pub struct Transfer {
    /// The topic's name, for findings.
    pub topic: String,
    /// How the files are sent.
    pub sender: Sender,
    /// The sink's setting.
    pub on_existing: OnExisting,
    /// What the writer has finished, in that order.
    pub versions: Vec<Version>,
    /// What the importer has taken, in the order in which it appeared.
    pub imports: Vec<Import>,
    /// The contents that are left in the source's folder, or where it moves originals to.
    pub originals: Vec<Vec<u8>>,
    /// How often either organisation has raised each kind of alert about the topic.
    pub alerts: BTreeMap<String, usize>,
}

/// How files get into a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// A source that serves its originals in place, and keeps them.
    Keep,
    /// A source that keeps its originals, and serves copies.
    Copy,
    /// A source that moves delivered originals to another folder.
    Move,
    /// A source that deletes delivered originals.
    Delete,
    /// `waybill file send`.
    Command,
}

/// What a sink does with a name that is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnExisting {
    /// It replaces the file, and raises an alert.
    Unset,
    /// It replaces the file silently, as a mirror.
    Replace,
    /// It waits for the importer.
    Wait,
    /// It puts a number before the extension.
    Number,
}

/// A file that a writer has finished.
#[derive(Clone, Debug, Default)]
pub struct Version {
    /// Its path below the folder.
    pub name: String,
    /// All its bytes.
    pub content: Vec<u8>,
    /// Whether it tells the importer that the version before it is there.
    pub is_trigger: bool,
    /// Its length during a pause, if the source's machine could not know that it was still open.
    pub unseen_pause_bytes: Option<usize>,
    /// Whether its original was gone at a time when the partner could not have had it.
    pub is_removed_early: bool,
}

/// A file that an importer has taken.
#[derive(Clone, Debug)]
pub struct Import {
    /// Its path below the folder.
    pub name: String,
    /// Its bytes at that moment.
    pub content: Vec<u8>,
}

impl Transfer {
    /// Whether the writer has used this version's name again.
    fn is_superseded(&self, index: usize) -> bool {
        self.versions[index + 1..].iter().any(|later| later.name == self.versions[index].name)
    }
}
