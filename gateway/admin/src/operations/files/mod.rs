//! The requests of `waybill file`.
//!
//! Small files go hundreds at a time, in a [`PutSmall`]. A larger file takes a [`Begin`], one or more [`Append`]s and a
//! [`Complete`], all on one connection. A version of a file is named by the offset of its manifest.
//!
//! To keep an order across connections, a command stages files instead, with [`StageSmall`] or [`Stage`]. They appear
//! when it sends [`Submit`] on the same connection.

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
    /// Its name.
    pub topic: String,
    /// For a new topic.
    pub settings: Vec<(String, String)>,
}

/// A topic is ready for files.
#[derive(Debug, Serialize, Deserialize)]
pub struct Prepared {
    /// Whether it is new.
    pub is_created: bool,
    /// The settings that it does not have as they were given.
    pub differing: Vec<String>,
    /// The offset after its last file. None from release 0.3, which cannot stage files.
    pub end_offset: Option<Offset>,
}

/// Describes the small files of a [`PutSmall`] or a [`StageSmall`]. It is [packed](pack) with their bytes.
#[derive(Debug, Serialize, Deserialize)]
pub struct Put {
    /// Where to.
    pub topic: String,
    /// Of each file.
    pub metadata: Metadata,
    /// Names and sizes.
    pub files: Vec<(String, usize)>,
    /// For each file: it is sent even if it is unchanged, unless its current version is at this offset or later.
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

/// Begins or resumes the connection's upload. The answer is how many bytes it has.
#[derive(Debug, Serialize, Deserialize)]
pub struct Begin {
    /// Where to.
    pub topic: String,
    /// The file's name.
    pub name: String,
    /// Its metadata.
    pub metadata: Metadata,
    /// Finds the upload again, and is visible to the topic's readers. Without one the upload ends with the connection.
    pub token: Option<String>,
}

/// Appends bytes to the connection's upload. An empty one also keeps a connection with staged files open.
pub struct Append(pub Bytes);

impl Request for Append {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().body(self.0.clone())
    }
}

/// Makes a file of the connection's upload.
#[derive(Debug, Serialize, Deserialize)]
pub struct Complete {
    /// Of all its bytes.
    pub sha256: Hex<Digest>,
}

/// Like [`Complete`], but only stages the file. The answer is the node's id.
#[derive(Debug, Serialize, Deserialize)]
pub struct Stage(pub Complete);

/// Asks what has become of files. The answer waits a few seconds for those that are not decided.
#[derive(Debug, Serialize, Deserialize)]
pub struct Watch {
    /// Their topic.
    pub topic: String,
    /// Their versions.
    pub offsets: Vec<Offset>,
}

/// What has become of a file.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Fate {
    /// These have signed for it, and nobody else may read it.
    Received(Vec<String>),
    /// What it waits for.
    Awaits(String),
    /// Why it will not arrive.
    Failed(String),
}

/// Looks a name up.
#[derive(Debug, Serialize, Deserialize)]
pub struct Find {
    /// Its topic.
    pub topic: String,
    /// The name.
    pub name: String,
    /// Only a file of this organisation counts, and `Write` is enough.
    pub only_own: bool,
    /// With `only_own`: another organisation's file counts too, if the user may read it.
    #[serde(default)]
    pub or_readable: bool,
}

/// The file that a name stands for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Version {
    /// That of its manifest.
    pub offset: Offset,
    /// In bytes.
    pub size: u64,
    /// Of all its bytes.
    pub sha256: Hex<Digest>,
    /// What was sent with it.
    pub metadata: Metadata,
}

/// Asks for a page of names.
#[derive(Debug, Serialize, Deserialize)]
pub struct List {
    /// Their topic.
    pub topic: String,
    /// How they begin.
    pub prefix: String,
    /// Empty, or the last page's [`next`](Listed::next).
    pub after: String,
}

/// A page of names.
#[derive(Debug, Serialize, Deserialize)]
pub struct Listed {
    /// In the order of their names.
    pub files: Vec<Row>,
    /// Present if there are more.
    pub next: Option<String>,
}

/// A line of `waybill file ls --json`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Row {
    /// The file's name.
    pub name: String,
    /// In bytes.
    pub size: u64,
    /// The organisation that sent it.
    pub sender: String,
    /// That of its manifest.
    pub offset: Offset,
    /// When it was completed, in UTC.
    pub time: String,
    /// The organisations that have signed for it.
    pub received_by: Vec<String>,
    /// Those that lack it because they have declined the topic.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub declined_by: Vec<String>,
    /// Those that are granted the topic by name, and have not answered.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unanswered_by: Vec<String>,
}

/// Asks for a file's bytes. An error after the first of them breaks the connection.
#[derive(Debug, Serialize, Deserialize)]
pub struct Read {
    /// Its topic.
    pub topic: String,
    /// Its version.
    pub offset: Offset,
    /// The position of the first byte.
    pub from: u64,
}

impl Request for Read {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().json(self)
    }
}

/// Asks for small files. The answer [packs](pack) an `Option<Version>` for each with their bytes: none for one that needs a [`Read`].
#[derive(Debug, Serialize, Deserialize)]
pub struct ReadSmall {
    /// Their topic.
    pub topic: String,
    /// Their versions, in ascending order.
    pub offsets: Vec<Offset>,
}

impl Request for ReadSmall {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().json(self)
    }
}

impl ReadSmall {
    /// The largest such file.
    pub const BYTES_MAX: u64 = 64 << 10;
}

/// Deletes or erases a name. The answer is none if it has no file.
#[derive(Debug, Serialize, Deserialize)]
pub struct Remove {
    /// Its topic.
    pub topic: String,
    /// The name.
    pub name: String,
    /// The reason, for an erasure.
    pub erase: Option<String>,
}

/// See [`Erased`](waybill_broker::files::Erased).
#[derive(Debug, Serialize, Deserialize)]
pub struct Removed {
    /// The versions and uploads that have gone.
    pub versions: usize,
    /// Those that may have the name, and are still there.
    pub unknown: usize,
}

/// JSON, followed at once by bytes.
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
