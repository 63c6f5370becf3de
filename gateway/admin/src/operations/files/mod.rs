//! This module serves the requests that `waybill file` sends.
//!
//! Small files go hundreds at a time, in a [`PutSmall`]. A larger file takes a [`Begin`], one or more [`Append`]s and a
//! [`Complete`], all on one connection. A version of a file is named by the offset of its manifest.
//!
//! To keep files in order across several connections, a command stages files instead, with [`StageSmall`] or [`Stage`].
//! Staged files appear in the topic when the command sends [`Submit`] on the same connection.

pub(super) mod history;
pub(super) mod reading;
pub(super) mod sending;
pub(super) mod staging;

pub use crate::uploads::Sent;
pub use history::{
    FindVersion, ListVersions, Log, LogCursor, LogLine, LogPage, Rewrite, RewriteVersion, VersionPage, VersionRow,
};

use crate::dispatch::{Encoded, Question, Request};
use crate::wire::Hex;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use waybill_ledger::manifest::Metadata;
use waybill_types::{Digest, Offset};

/// The most files in one request.
pub const FILES_AT_ONCE: usize = 256;
/// The most bytes of files in one request.
pub const BYTES_AT_ONCE: usize = 4 << 20;

/// The outcome of each staged file, or why all should be sent again.
pub type Submitted = Result<Vec<Result<Sent, String>>, String>;

macro_rules! questions {
    ($($question:ty => $answer:ty;)*) => {$(
        impl Question for $question {
            type Answer = $answer;
        }
    )*};
}

questions! {
    Prepare => Prepared;
    PutSmall => Vec<Result<Sent, String>>;
    StageSmall => u64;
    Submit => Submitted;
    Begin => u64;
    Complete => Sent;
    Stage => u64;
    Watch => Vec<Fate>;
    Find => Option<Version>;
    List => Listed;
    ListVersions => VersionPage;
    FindVersion => Version;
    Log => LogPage;
    Rewrite => Vec<String>;
    Remove => Option<Removed>;
}

/// Creates a topic unless it exists, and checks that the user may write to it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Prepare {
    /// The topic's name.
    pub topic: String,
    /// The settings to give the topic if it is created.
    pub settings: Vec<(String, String)>,
}

/// The answer to `Prepare`: the topic is ready for files.
#[derive(Debug, Serialize, Deserialize)]
pub struct Prepared {
    /// Whether the request created the topic.
    pub is_created: bool,
    /// The requested settings from which the existing topic differs, each as `name=value`.
    pub differing: Vec<String>,
    /// The requested settings that have no effect, each with the reason.
    #[serde(default)]
    pub without_effect: std::collections::BTreeMap<String, String>,
    /// The offset after the topic's last file. A node of release 0.3, which cannot stage files, sends `None`.
    pub end_offset: Option<Offset>,
    /// Who would get a file now. A node of a release before 0.5 sends `None`.
    #[serde(default)]
    pub outlook: Option<waybill_broker::files::Outlook>,
}

/// Describes the small files of a [`PutSmall`] or a [`StageSmall`]. It is [packed](pack) with their bytes.
#[derive(Debug, Serialize, Deserialize)]
pub struct Put {
    /// The topic to send the files to.
    pub topic: String,
    /// The metadata that each of the files gets.
    pub metadata: Metadata,
    /// Names and sizes.
    pub files: Vec<(String, usize)>,
    /// An offset for each file. An unchanged file is skipped only if its current version is at this offset or later.
    #[serde(default)]
    pub resend_before: Vec<Offset>,
}

/// Sends a packed [`Put`]. The answer has the outcome of each file.
pub struct PutSmall(pub Bytes);

impl Request for PutSmall {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().body(self.0.clone())
    }
}

/// Like [`PutSmall`], but only stages the files. The answer is the node's id.
pub struct StageSmall(pub Bytes);

impl Request for StageSmall {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().body(self.0.clone())
    }
}

/// Submits the connection's staged files. The head of the response comes once they have their place in the node's
/// order, and its body once the ledger has decided on them.
pub struct Submit;

impl Request for Submit {}

/// Begins or resumes the connection's upload. The answer is the number of bytes that the node already has.
#[derive(Debug, Serialize, Deserialize)]
pub struct Begin {
    /// The topic to send the file to.
    pub topic: String,
    /// The file's name.
    pub name: String,
    /// The file's metadata.
    pub metadata: Metadata,
    /// A token by which the upload can be resumed. The topic's readers can see it. Without a token, the upload ends
    /// with the connection.
    pub token: Option<String>,
}

/// Appends bytes to the connection's upload. An empty one also keeps a connection with staged files open.
pub struct Append(pub Bytes);

impl Request for Append {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().body(self.0.clone())
    }
}

/// Completes the connection's upload, and adds the file to the topic.
#[derive(Debug, Serialize, Deserialize)]
pub struct Complete {
    /// The SHA-256 of the whole file.
    pub sha256: Hex<Digest>,
}

/// Like [`Complete`], but only stages the file. The answer is the node's id.
#[derive(Debug, Serialize, Deserialize)]
pub struct Stage(pub Complete);

/// Asks for the delivery state of files. The answer waits a few seconds for files whose fate is still open.
#[derive(Debug, Serialize, Deserialize)]
pub struct Watch {
    /// The topic that has the files.
    pub topic: String,
    /// The files' versions.
    pub offsets: Vec<Offset>,
}

/// What has become of a file.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Fate {
    /// These organisations have signed for the file, and no other may read it.
    Received(Vec<String>),
    /// The file is still waiting, and the text says for what.
    Awaits(String),
    /// The file will not arrive, and the text says why.
    Failed(String),
}

/// Looks a name up.
#[derive(Debug, Serialize, Deserialize)]
pub struct Find {
    /// The topic to search.
    pub topic: String,
    /// The file's name.
    pub name: String,
    /// Whether to find only a file that this organisation has sent. The permission `Write` is then enough.
    pub only_own: bool,
    /// With `only_own`: another organisation's file counts too, if the user may read it.
    #[serde(default)]
    pub or_readable: bool,
}

/// The file that a name stands for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Version {
    /// The offset of the file's manifest.
    pub offset: Offset,
    /// The file's size in bytes.
    pub size: u64,
    /// The SHA-256 of the whole file.
    pub sha256: Hex<Digest>,
    /// The metadata that was sent with the file.
    pub metadata: Metadata,
    /// In the answer to [`Find`], how many later files could be newer versions, but cannot be read now.
    #[serde(default)]
    pub unread_later: usize,
}

/// Asks for a page of names.
#[derive(Debug, Serialize, Deserialize)]
pub struct List {
    /// The topic to list.
    pub topic: String,
    /// The prefix that the names must have.
    pub prefix: String,
    /// Empty, or the last page's [`next`](Listed::next).
    pub after: String,
}

/// A page of names.
#[derive(Debug, Serialize, Deserialize)]
pub struct Listed {
    /// In the order of their names.
    pub files: Vec<Row>,
    /// The cursor for the next page, if there are more names.
    pub next: Option<String>,
    /// How many of the topic's files are left out, because their names cannot be read now.
    #[serde(default)]
    pub unknown: usize,
}

/// A line of `waybill file ls --json`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Row {
    /// The file's name.
    pub name: String,
    /// The file's size in bytes.
    pub size: u64,
    /// The organisation that sent it.
    pub sender: String,
    /// The offset of the file's manifest.
    pub offset: Offset,
    /// When it was completed, in UTC.
    pub time: String,
    /// The organisations that have signed for it.
    pub received_by: Vec<String>,
    /// The organisations that lack the file because they have declined the topic.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub declined_by: Vec<String>,
    /// The organisations that are granted the topic by name, but have neither accepted nor declined it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unanswered_by: Vec<String>,
}

/// Asks for a file's bytes. An error after the first bytes have been sent breaks the connection.
#[derive(Debug, Serialize, Deserialize)]
pub struct Read {
    /// The topic that has the file.
    pub topic: String,
    /// The file's version, which is the offset of its manifest.
    pub offset: Offset,
    /// The position of the first byte.
    pub from: u64,
}

impl Request for Read {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().json(self)
    }
}

/// Asks for several small files. The answer [packs](pack) an `Option<Version>` for each file together with the files'
/// bytes. `None` means that the file must be fetched with a [`Read`].
#[derive(Debug, Serialize, Deserialize)]
pub struct ReadSmall {
    /// The topic that has the files.
    pub topic: String,
    /// The files' versions, in ascending order.
    pub offsets: Vec<Offset>,
}

impl Request for ReadSmall {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().json(self)
    }
}

impl ReadSmall {
    /// The size of the largest file that this request returns.
    pub const BYTES_MAX: u64 = 64 << 10;
}

/// Deletes or erases the file with a name. The answer is `None` if there is no such file.
#[derive(Debug, Serialize, Deserialize)]
pub struct Remove {
    /// The topic that has the file.
    pub topic: String,
    /// The file's name.
    pub name: String,
    /// The reason for erasing the file, or `None` to only delete it.
    pub erase: Option<String>,
}

/// See [`Erased`](waybill_broker::files::Erased).
#[derive(Debug, Serialize, Deserialize)]
pub struct Removed {
    /// The number of versions and uploads that were removed.
    pub versions: usize,
    /// The number of versions and uploads that may have the name, but remain because their names cannot be read now.
    pub unknown: usize,
}

/// Serialises `head` as JSON, and appends the contents without a separator.
pub fn pack(head: &impl Serialize, contents: &[Bytes]) -> Bytes {
    let mut packed = serde_json::to_vec(head).expect("all keys are strings");
    packed.reserve(contents.iter().map(Bytes::len).sum());
    contents.iter().for_each(|bytes| packed.extend_from_slice(bytes));
    packed.into()
}

/// Splits what [`pack`] has joined.
pub fn unpack<T: DeserializeOwned>(packed: &Bytes) -> Option<(T, Bytes)> {
    let mut values = serde_json::Deserializer::from_slice(packed).into_iter();
    Some((values.next()?.ok()?, packed.slice(values.byte_offset()..)))
}
