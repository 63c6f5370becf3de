//! This module binds a signing key to the journal that holds its votes.
//!
//! The journal is the only record of how a key has voted. If a node kept its key but lost or replaced its journal, it
//! could vote again at the same view and sequence, so every wiped node would act like a Byzantine one. To prevent this,
//! a note next to the key names its journal. The note is written before the first vote, and the node refuses to start
//! if that journal is missing or different.
//!
//! A journal restored from a backup has the right id but is out of date. That case is detected later, when other
//! replicas show the node votes of its own that it does not remember.

use super::{Identity, Key};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use waybill_storage::files::{self, Readers};
use waybill_storage::journal::JournalId;
use waybill_types::PublicKey;
use waybill_types::hex;

/// The note's file name, in the key's directory.
const NOTE: &str = "journal";

/// Why a key must not vote with a journal.
#[derive(Debug, thiserror::Error)]
pub enum BindingError {
    /// The note cannot be read or written.
    #[error("{}: {source}", path.display())]
    Note {
        /// The path of the note, which is next to the key.
        path: PathBuf,
        /// The I/O or parse error.
        source: io::Error,
    },
    /// The journal that the key is bound to is missing or was replaced.
    #[error(
        "the key next to {} has voted with the journal {bound}, but the journal in {} is {}. Its votes are recorded \
         nowhere else, so this node does not start. Put that journal back as it was when the node last ran; if it is \
         lost, the node needs a successor with a new key",
        note.display(), journal.display(), described(found)
    )]
    AnotherJournal {
        /// The path of the note that binds the key.
        note: PathBuf,
        /// The journal's directory.
        journal: PathBuf,
        /// The journal that the key is bound to.
        bound: JournalId,
        /// The journal that was found instead, if any.
        found: Option<JournalId>,
    },
}

fn described(found: &Option<JournalId>) -> String {
    found.map_or_else(|| "gone or empty".to_owned(), |found| format!("another one, {found}"))
}

impl Identity {
    /// Checks that the keys may vote with the journal `found` in the directory `journal`. Call this before opening the
    /// journal, which would create one. Keys that were not loaded from a directory have no note and always pass.
    pub fn check_journal(&self, journal: &Path, found: Option<JournalId>) -> Result<(), BindingError> {
        self.keys.read().all().try_for_each(|key| key.check_journal(journal, found))
    }

    /// Records that the keys vote with this journal. The notes are durable when this returns.
    pub fn bind_to_journal(&self, id: JournalId) -> Result<(), BindingError> {
        let mut keys = self.keys.write();
        keys.journal = Some(id);
        keys.all().try_for_each(|key| key.bind_to_journal(id))
    }
}

impl Key {
    fn check_journal(&self, journal: &Path, found: Option<JournalId>) -> Result<(), BindingError> {
        let Some(note) = self.note() else { return Ok(()) };
        match read(&note)? {
            Some((key, bound)) if key == self.public && Some(bound) != found => {
                Err(BindingError::AnotherJournal { note, journal: journal.to_owned(), bound, found })
            }
            _ => Ok(()),
        }
    }

    pub(super) fn bind_to_journal(&self, id: JournalId) -> Result<(), BindingError> {
        let Some(note) = self.note() else { return Ok(()) };
        match read(&note)? {
            Some((key, bound)) if key == self.public && bound == id => Ok(()),
            Some((key, bound)) if key == self.public => {
                let source = io::Error::other(format!("the key is bound to a different journal, {bound}"));
                Err(BindingError::Note { path: note, source })
            }
            _ => write(&note, &self.public, id).map_err(|source| BindingError::Note { path: note, source }),
        }
    }

    fn note(&self) -> Option<PathBuf> {
        self.dir.as_ref().map(|dir| dir.join(NOTE))
    }
}

fn read(note: &Path) -> Result<Option<(PublicKey, JournalId)>, BindingError> {
    let error = |source| BindingError::Note { path: note.to_owned(), source };
    let text = match fs::read_to_string(note) {
        Ok(text) => text,
        Err(missing) if missing.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(error(source)),
    };
    let invalid =
        || error(io::Error::new(io::ErrorKind::InvalidData, "invalid content: expected a key and a journal id"));
    parse(&text).map(Some).ok_or_else(invalid)
}

fn parse(text: &str) -> Option<(PublicKey, JournalId)> {
    let (key, journal) = text.strip_prefix("key ")?.split_once("\njournal ")?;
    Some((PublicKey(hex::decode_array(&key.to_ascii_lowercase())?), journal.strip_suffix('\n')?.parse().ok()?))
}

fn write(note: &Path, key: &PublicKey, journal: JournalId) -> io::Result<()> {
    let text = format!("key {}\njournal {journal}\n", hex::encode(&key.0));
    files::replace(note, text.as_bytes(), Readers::All)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::tests::keys_in;
    use tempfile::TempDir;
    use waybill_storage::journal::{Journal, Options};

    /// What a node does at its start.
    fn start(identity: &Identity, journal: &Path) -> Result<JournalId, BindingError> {
        identity.check_journal(journal, Journal::id_in(journal).unwrap())?;
        let id = Journal::open(journal, Options::new("test"), &mut |_| Ok(())).unwrap().id();
        identity.bind_to_journal(id)?;
        Ok(id)
    }

    #[test]
    fn a_key_votes_with_one_journal_for_all_its_life() {
        let keys = TempDir::new().unwrap();
        let data = TempDir::new().unwrap();
        let journal = data.path().join("journal");
        let identity = keys_in(keys.path());
        let bound = start(&identity, &journal).unwrap();
        assert_eq!(start(&identity, &journal).unwrap(), bound);

        let aside = data.path().join("aside");
        fs::rename(&journal, &aside).unwrap();
        for _ in 0..2 {
            let refused = start(&identity, &journal).unwrap_err().to_string();
            assert!(refused.contains(&bound.to_string()) && refused.contains("gone or empty"), "{refused}");
            assert!(refused.contains("Put that journal back") && refused.contains("a new key"), "{refused}");
        }
        // Another node's journal is refused too.
        drop(Journal::open(&journal, Options::new("test"), &mut |_| Ok(())).unwrap());
        let refused = start(&identity, &journal).unwrap_err().to_string();
        assert!(refused.contains("another one"), "{refused}");

        fs::remove_dir_all(&journal).unwrap();
        fs::rename(&aside, &journal).unwrap();
        assert_eq!(start(&identity, &journal).unwrap(), bound);
    }

    #[test]
    fn a_new_key_in_the_same_place_begins_anew() {
        let keys = TempDir::new().unwrap();
        let data = TempDir::new().unwrap();
        start(&keys_in(keys.path()), &data.path().join("first")).unwrap();
        let new = keys_in(keys.path());
        let bound = start(&new, &data.path().join("second")).unwrap();
        assert_eq!(read(&keys.path().join(NOTE)).unwrap(), Some((new.public_key(), bound)));
    }

    #[test]
    fn a_note_that_cannot_be_read_binds_to_nothing_and_is_left_as_it_is() {
        let keys = TempDir::new().unwrap();
        let data = TempDir::new().unwrap();
        let identity = keys_in(keys.path());
        start(&identity, &data.path().join("journal")).unwrap();
        let note = keys.path().join(NOTE);
        let whole = fs::read_to_string(&note).unwrap();
        for damaged in [String::new(), whole.replace("key", "kay"), whole[..whole.len() - 2].to_owned()] {
            fs::write(&note, &damaged).unwrap();
            assert!(start(&identity, &data.path().join("journal")).is_err(), "{damaged:?}");
            assert_eq!(fs::read_to_string(&note).unwrap(), damaged);
        }
    }
}
