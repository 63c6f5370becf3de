//! Defines the settings of sources, sinks and the receipt archive, as they come from the configuration.

use crate::medium::Medium;
use crate::patterns::Patterns;
use rustls::pki_types::CertificateDer;
use std::path::PathBuf;
use std::time::Duration;
use waybill_transport::http::client::Url;
use waybill_types::OrgId;
use waybill_types::digest::Hasher;

/// A node's sources and sinks.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The sources, of which each topic has at most one.
    pub sources: Vec<SourceSettings>,
    /// The sinks, of which each topic may have any number.
    pub sinks: Vec<SinkSettings>,
    /// The receipt archive, if the node has one.
    pub receipt_archive: Option<ReceiptArchiveSettings>,
}

/// A folder or a bucket's prefix that gets the organisation's receipts.
#[derive(Clone, PartialEq, derive_more::Debug)]
pub struct ReceiptArchiveSettings {
    /// The path as it is written in the configuration, which identifies the archive.
    pub path: String,
    /// Where the receipts go.
    pub medium: Medium,
    /// The node's genesis file, from which the archive's is made.
    pub genesis: PathBuf,
    /// The names of the topics to archive. If there are no patterns, all topics are archived.
    pub topics: Patterns,
    /// Whether receipts include their records, and files are written beside them.
    pub has_content: bool,
    /// Whether the content of sealed batches is included too.
    pub has_sealed: bool,
    /// The time between two rounds.
    pub interval: Duration,
    /// A mount point at which something must be mounted before the archive is written.
    pub mount: Option<PathBuf>,
    /// The authority that gives each day a time stamp, if there is one.
    #[debug(skip)]
    pub time_stamps: Option<TimeStampSettings>,
}

/// A time-stamping authority.
#[derive(Clone, PartialEq)]
pub struct TimeStampSettings {
    /// The authority's address, which may contain a password.
    pub url: Url,
    /// The authority's roots and intermediate CAs. Without any, its signatures are not checked.
    pub authorities: Vec<CertificateDer<'static>>,
}

impl ReceiptArchiveSettings {
    /// Returns an id that distinguishes this archive from the archives that the node has had at other paths.
    pub(crate) fn id(&self) -> u64 {
        u64::from_be_bytes(short_hash(self.path.trim_end_matches('/')))
    }
}

/// A folder or a bucket's prefix whose files are sent.
#[derive(Clone, Debug, PartialEq)]
pub struct SourceSettings {
    /// The topic's name, as the organisation's clients know it.
    pub topic: String,
    /// Where the originals are.
    pub medium: Medium,
    /// How long a file must stay unchanged before it is sent. Without a value, that depends on its file system.
    pub settle: Option<Duration>,
    /// The pause between two scans, unless the system reports a change.
    pub scan_every: Duration,
    /// What happens to an original after its delivery.
    pub after: AfterDelivery,
    /// If there are any patterns here, only the matching files and the triggers are sent.
    pub include: Patterns,
    /// Files and folders that are left out.
    pub exclude: Patterns,
    /// The [well-known](Patterns::well_known) patterns, whose matches are left out too. Empty if they are switched off.
    pub well_known: Patterns,
    /// The names of triggers, which are files that wait for their data without a time limit.
    pub trigger: Patterns,
    /// Whether a file that is written again with the same content is sent again.
    pub resends: bool,
    /// Whether the connector stores the bytes, so that an original may change before it is delivered.
    pub copies: bool,
    /// Whether the topic is meant to have no reader among the partners, so that this raises no alert.
    pub is_private: bool,
    /// How long an original is set aside and watched before it is moved or deleted, where the system cannot tell that
    /// it is closed.
    pub watch: Duration,
    /// How long a file may stay unfinished without an alert.
    pub open_alert_after: Duration,
    /// How long a stuck file holds up later ones. With zero, no order is kept.
    pub order_timeout: Duration,
    /// A mount point at which something must be mounted before the source reads its folder.
    pub mount: Option<PathBuf>,
}

/// What becomes of an original when every reader has signed for it.
#[derive(Clone, Debug, PartialEq)]
pub enum AfterDelivery {
    /// It stays where it is.
    Keep,
    /// It is moved to another folder, or to another prefix of its bucket.
    Move(Medium),
    /// It is deleted.
    Delete,
}

/// A folder or a bucket's prefix that gets a topic's files.
#[derive(Clone, Debug, PartialEq)]
pub struct SinkSettings {
    /// The topic's name, as the organisation's clients know it, or a [pattern](Self::pattern).
    pub topic: String,
    /// The path as it is written in the configuration. With the topic, it identifies the sink.
    pub path: String,
    /// Where the files go.
    pub medium: Medium,
    /// What happens when a file of the same name already exists.
    pub on_existing: OnExisting,
    /// Files and folders that are left out.
    pub exclude: Patterns,
    /// The names of triggers, which wait for their data without a time limit. Files that their senders have marked are
    /// triggers too.
    pub trigger: Patterns,
    /// How long a stuck file holds up later ones. With zero, no order is kept.
    pub order_timeout: Duration,
    /// A mount point at which something must be mounted. It overrides the mount points that the sink detects.
    pub mount: Option<PathBuf>,
    /// Where unfinished files are, if not in the root.
    pub temporary_dir: Option<PathBuf>,
    /// The modes and the group of new files and folders.
    pub permissions: Permissions,
}

impl SinkSettings {
    /// If the topic is a pattern such as `*.invoices`, returns the name that each partner has for its topic.
    pub fn pattern(&self) -> Option<&str> {
        self.topic.strip_prefix("*.")
    }

    /// Returns the sink that a pattern has for one partner. It is the same sink as one that an operator writes out for
    /// that topic and folder, so replacing such sinks by a pattern writes no file twice.
    pub(crate) fn for_partner(&self, partner: &OrgId) -> Option<SinkSettings> {
        Some(SinkSettings {
            topic: format!("{partner}.{}", self.pattern()?),
            path: format!("{}/{partner}", self.path.trim_end_matches('/')),
            medium: self.medium.child(partner.as_str()),
            ..self.clone()
        })
    }

    /// Returns a hash that distinguishes this sink from the topic's other sinks.
    pub(crate) fn path_hash(&self) -> [u8; 8] {
        short_hash(self.path.trim_end_matches('/'))
    }

    /// Returns an id that distinguishes this sink from the node's other sinks.
    pub(crate) fn id(&self) -> u64 {
        u64::from_be_bytes(short_hash(&format!("{}/{}", self.topic, self.path.trim_end_matches('/'))))
    }
}

/// What a sink does with a new version while a file of that name is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnExisting {
    /// The new version replaces the sink's own earlier version, so the sink is a mirror.
    Replace,
    /// Like `Replace`, but with an alert, since the operator has not said that versions may be skipped.
    ReplaceAndAlert,
    /// The new version waits until the name is free.
    Wait,
    /// The new version is written with its version number before its extension.
    Number,
}

/// The modes and the group that a sink gives to new entries. An unset field leaves the entry as if the node had created
/// it directly in its final folder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Permissions {
    /// The mode of new files, as for `chmod`.
    pub file_mode: Option<u32>,
    /// The mode of new folders, as for `chmod`.
    pub folder_mode: Option<u32>,
    /// The group's number.
    pub group: Option<u32>,
}

fn short_hash(text: &str) -> [u8; 8] {
    let digest = Hasher::digest(b"waybill-sink-v1", text.as_bytes());
    std::array::from_fn(|at| digest.0[at])
}
