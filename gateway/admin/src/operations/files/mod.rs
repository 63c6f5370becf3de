//! The requests of `waybill file`.
//!
//! Small files go hundreds at a time, in a [`Put`]. Another takes a [`Begin`], its bytes at [`WRITE_PATH`] and a [`Complete`], all on one
//! connection. A version of a file is named by the offset of its manifest.
//!
//! To keep an order across connections, a command stages files instead, at [`Put::STAGE_PATH`] or with a [`Stage`]. They appear
//! when it asks [`SUBMIT_PATH`] on the same connection.

#[path = "history.rs"]
pub(super) mod history;
#[path = "reading.rs"]
pub(super) mod reading;
#[path = "sending.rs"]
pub(super) mod sending;
#[path = "staging.rs"]
pub(super) mod staging;

pub use history::{FindVersion, ListVersions, Log, LogCursor, LogLine, LogPage, Rewrite, VersionPage, VersionRow};

use super::Question;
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
/// Appends its body to the connection's upload. An empty one also keeps a connection with staged files open.
pub const WRITE_PATH: &str = "/v1/files/write";
/// Submits the connection's staged files. The head of the response comes once they have their place in the node's order, and its
/// body is a [`Submitted`].
pub const SUBMIT_PATH: &str = "/v1/files/submit";

/// The outcome of each staged file, or why all should be sent again.
pub type Submitted = Result<Vec<Result<Sent, String>>, String>;

macro_rules! questions {
    ($($question:ty => $path:literal, $answer:ty;)*) => {$(
        impl Question for $question {
            const PATH: &'static str = $path;
            type Answer = $answer;
        }
    )*};
}

questions! {
    Prepare => "/v1/files/prepare", Prepared;
    Begin => "/v1/files/begin", u64;
    Complete => "/v1/files/complete", Sent;
    Stage => "/v1/files/stage", u64;
    Watch => "/v1/files/watch", Vec<Fate>;
    Find => "/v1/files/find", Option<Version>;
    List => "/v1/files/list", Listed;
    ListVersions => "/v1/files/versions", VersionPage;
    FindVersion => "/v1/files/find-version", Version;
    Log => "/v1/files/log", LogPage;
    Rewrite => "/v1/files/rewrite", Vec<String>;
    Remove => "/v1/files/remove", Option<Removed>;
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

/// Sends small files, [packed](pack) with their bytes. The answer has a `Result<Sent, String>` for each.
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

impl Put {
    /// Its route.
    pub const PATH: &str = "/v1/files/put";
    /// The route that only stages the files. The answer is the node's id.
    pub const STAGE_PATH: &str = "/v1/files/stage-small";
}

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

/// Makes a file of the connection's upload.
#[derive(Debug, Serialize, Deserialize)]
pub struct Complete {
    /// Of all its bytes.
    pub sha256: Hex<Digest>,
}

/// Like [`Complete`], but only stages the file. The answer is the node's id.
#[derive(Debug, Serialize, Deserialize)]
pub struct Stage(pub Complete);

/// A file is in its topic.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Sent {
    /// Its version.
    pub offset: Offset,
    /// It was there before.
    pub is_unchanged: bool,
    /// The topic's contract quarantines it.
    pub is_held: bool,
}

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

impl Read {
    /// Its route.
    pub const PATH: &str = "/v1/files/read";
}

/// Asks for small files. The answer [packs](pack) an `Option<Version>` for each with their bytes: none for one that needs a [`Read`].
#[derive(Debug, Serialize, Deserialize)]
pub struct ReadSmall {
    /// Their topic.
    pub topic: String,
    /// Their versions, in ascending order.
    pub offsets: Vec<Offset>,
}

impl ReadSmall {
    /// Its route.
    pub const PATH: &str = "/v1/files/read-small";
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
