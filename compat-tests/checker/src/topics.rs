//! Defines the topics to which the workload writes.

use crate::Random;

/// Owns most topics.
pub const ACME: usize = 0;
/// Reads them, and owns a few.
pub const GLOBEX: usize = 1;
/// Topics that are deleted during a round, one in each absence.
pub const BRIEF: [&str; 2] = ["brief-1", "brief-2"];

/// How a topic is written to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer {
    /// Idempotent, with few keys and some tombstones.
    Steady,
    /// Each transaction writes to two partitions, and some are aborted.
    Transactional,
    /// A new idempotent producer for each fault, whose first batches meet it.
    Newcomer,
    /// One record at a time, without a pause of two seconds. Nodes defer the evidence of such a flow.
    Trickle,
    /// A few records before the first fault.
    Once,
}

/// What moves a topic's log start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deletion {
    /// Nothing.
    Never,
    /// Retention, after a few seconds.
    ByAge,
    /// DeleteRecords, to just behind each erased record.
    BehindErasures,
}

/// A topic, and how it is used.
#[derive(Clone, Debug)]
pub struct Topic {
    /// Its name at its owner.
    pub name: &'static str,
    /// Its owner: [`ACME`] or [`GLOBEX`].
    pub site: usize,
    /// How it is written to.
    pub writer: Writer,
    /// Whether it is compacted within seconds.
    pub is_compacted: bool,
    /// What moves its log start.
    pub deletion: Deletion,
    /// Its `waybill.sealing`.
    pub sealing: &'static str,
    /// Whether it asks for `waybill.ordering=owner`.
    pub is_ordered_by_owner: bool,
}

impl Topic {
    /// A topic that keeps all its records in the clear.
    pub fn plain(name: &'static str, site: usize, writer: Writer) -> Self {
        let deletion = Deletion::Never;
        let sealing = "none";
        Topic { name, site, writer, is_compacted: false, deletion, sealing, is_ordered_by_owner: false }
    }

    /// Whether only its owner may read it. `default.readers` leaves such names out.
    pub fn is_private(&self) -> bool {
        self.name.starts_with('_')
    }

    /// What it is created with.
    pub fn settings(&self) -> Vec<(&'static str, &'static str)> {
        let mut settings =
            vec![("waybill.sealing", self.sealing), ("file.delete.delay.ms", "0"), ("min.insync.replicas", "2")];
        if self.is_compacted {
            settings.extend([
                ("cleanup.policy", "compact"),
                ("max.compaction.lag.ms", "2000"),
                ("delete.retention.ms", "1000"),
            ]);
        }
        settings.extend((self.deletion == Deletion::ByAge).then_some(("retention.ms", "5000")));
        // On other topics it would hide the values from the search of the disks.
        settings.extend(self.is_sealed().then_some(("compression.type", "lz4")));
        settings.extend(self.is_ordered_by_owner.then_some(("waybill.ordering", "owner")));
        settings
    }

    /// Whether stores have its records only as ciphertext.
    pub fn is_sealed(&self) -> bool {
        self.sealing != "none"
    }

    /// The number of partitions that it is created with.
    pub fn partitions(&self) -> i32 {
        if self.writer == Writer::Transactional { 2 } else { 1 }
    }
}

/// The topics of a round. None is sequenced by its owner yet.
pub fn all(seed: u64, random: &mut Random) -> Vec<Topic> {
    let sealing = ["key-on-receipt", "key-on-pull"][seed as usize % 2];
    let mut topics = vec![
        Topic::plain("orders", ACME, Writer::Steady),
        Topic::plain("payments", ACME, Writer::Transactional),
        Topic::plain("first-orders", ACME, Writer::Newcomer),
        Topic { deletion: Deletion::BehindErasures, ..Topic::plain("trimmed", ACME, Writer::Newcomer) },
        Topic { is_compacted: true, ..Topic::plain("stock", ACME, Writer::Steady) },
        Topic { sealing, is_compacted: random.below(3) > 0, ..Topic::plain("secrets", ACME, Writer::Steady) },
        Topic { deletion: Deletion::ByAge, ..Topic::plain("ticks", ACME, Writer::Steady) },
        Topic::plain("_notes", GLOBEX, Writer::Newcomer),
        Topic { is_compacted: random.below(2) > 0, ..Topic::plain("replies", GLOBEX, Writer::Steady) },
    ];
    topics.extend(BRIEF.map(|name| Topic::plain(name, ACME, Writer::Once)));
    topics
}
