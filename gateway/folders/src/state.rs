//! Stores what a source or a sink must remember across restarts, and beyond its topic's retention.
//!
//! Names and contents appear only as keyed hashes. A crash can lose the writes since the last [sync](State::sync),
//! newest first.

use bytes::Bytes;
use ring::hmac;
use ring::rand::SystemRandom;
use std::io;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use waybill_storage::table::{Change, Resources, Table};
use waybill_tasks::blocking;
use waybill_types::{Codec, LedgerId, Offset, codec_enum};

static RESOURCES: LazyLock<Resources> = LazyLock::new(|| Resources::new(2 << 20));

/// A keyed hash.
pub(crate) type Key = [u8; 16];

/// Every stored key.
#[derive(Clone, Copy)]
pub(crate) enum Row {
    /// The secret key for the keyed hashes.
    Secret,
    /// The offset from which the other rows may lack files.
    Next,
    /// Which folder a source's path has led to.
    Mount,
    /// For a source, the file that it sent under a name, kept until the original is gone. For a sink, the file that it
    /// last wrote under the name, kept for good.
    Name(Key),
    /// A manifest that a sink has yet to write, or to sign for.
    Pending(Offset),
    /// The owner, mode and link count that an original had when it was last read.
    Attributes(Key),
    /// When a sink or the receipt archive began.
    Began,
    /// What a sink has done with a manifest. It is kept until the log start passes the manifest.
    Event(Offset),
    /// A manifest that a user wants written again.
    Again(Offset),
    /// Where a sink's file system was last mounted.
    MountPoint,
    /// Where a sink has last had its temporary files.
    TemporaryDir,
    /// Where the log ended when a sink last skipped a withdrawn file.
    Withdrawn,
    /// How far the receipt archive has got in a ledger.
    Archived(LedgerId),
    /// The number of the last branch point to which a sink or the receipt archive has gone back in a ledger.
    BranchPoint(LedgerId),
}
codec_enum!(Row {
    1 => Secret,
    2 => Next,
    3 => Mount,
    4 => Name(key),
    5 => Pending(offset),
    6 => Attributes(key),
    7 => Began,
    8 => Event(offset),
    9 => Again(offset),
    10 => MountPoint,
    11 => TemporaryDir,
    12 => Withdrawn,
    13 => Archived(ledger),
    14 => BranchPoint(ledger),
});

impl Row {
    pub fn set(self, value: &impl Codec) -> Change {
        (self.to_bytes().into(), Some(value.to_bytes().into()))
    }

    pub fn unset(self) -> Change {
        (self.to_bytes().into(), None)
    }
}

/// The open state of one source, sink or receipt archive. Its directory cannot be opened again until this is dropped.
pub(crate) struct State {
    table: Table,
    secret: hmac::Key,
}

impl State {
    pub fn open(dir: &Path) -> io::Result<Arc<Self>> {
        let table = Table::open(dir, &RESOURCES).map_err(io::Error::other)?;
        let secret: [u8; 32] = match read(&table, Row::Secret)? {
            Some(secret) => secret,
            None => {
                let secret = ring::rand::generate(&SystemRandom::new()).map_err(io::Error::other)?.expose();
                table.seal([Row::Secret.set(&secret)]);
                table.flush().map_err(io::Error::other)?;
                secret
            }
        };
        Ok(Arc::new(State { table, secret: hmac::Key::new(hmac::HMAC_SHA256, &secret) }))
    }

    pub fn key(&self, bytes: &[u8]) -> Key {
        let tag = hmac::sign(&self.secret, bytes);
        std::array::from_fn(|at| tag.as_ref()[at])
    }

    /// Returns an id that distinguishes this source or sink from all others.
    pub fn id(&self) -> String {
        waybill_types::hex::encode(&self.key(&[])[..8])
    }

    pub fn read<T: Codec>(&self, row: Row) -> io::Result<Option<T>> {
        read(&self.table, row)
    }

    /// Returns all rows of the same variant as `like`, each with the value inside its key.
    pub fn all<K: Codec, T: Codec>(&self, like: Row) -> impl Iterator<Item = io::Result<(K, T)>> {
        self.table.scan(&like.to_bytes()[..1]).map(|row| {
            let (key, value) = row.map_err(io::Error::other)?;
            Ok((decode(&key[1..])?, decode(&value)?))
        })
    }

    /// Writes changes atomically: they survive a crash together or not at all.
    pub fn write(&self, changes: impl IntoIterator<Item = Change>) {
        self.table.write(changes);
    }

    pub fn has_changed(&self) -> bool {
        self.table.memory_bytes() > 0
    }

    /// Makes all earlier writes durable.
    pub async fn sync(self: &Arc<Self>) -> io::Result<()> {
        let state = self.clone();
        self.table.seal([]);
        blocking(move || state.table.flush()).await.map_err(io::Error::other)
    }
}

fn read<T: Codec>(table: &Table, row: Row) -> io::Result<Option<T>> {
    table.get(&row.to_bytes()).map_err(io::Error::other)?.map(|value| decode(&value)).transpose()
}

fn decode<T: Codec>(bytes: &[u8]) -> io::Result<T> {
    T::from_bytes(&Bytes::copy_from_slice(bytes)).map_err(|_| io::Error::other("its state in data.dir is damaged"))
}
