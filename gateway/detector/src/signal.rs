//! This module defines what the detector measures, and about whom.

use std::sync::Arc;
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::{NodeId, OrgId, TopicId, codec_enum, codec_struct};

/// A quantity that the detector follows over time: one signal of one subject, possibly in one topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Series {
    /// Whose behaviour it is.
    pub subject: Subject,
    /// The topic, or `None` if the signal is not about a single topic.
    pub topic: Option<TopicId>,
    /// What is measured.
    pub signal: Signal,
}
codec_struct!(Series { subject, topic, signal });

/// Whose behaviour a series describes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
pub enum Subject {
    /// Another organisation.
    #[display("Org:{_0}")]
    Partner(OrgId),
    /// One of our users, by name.
    #[display("User:{_0}")]
    User(Arc<str>),
    /// One of our nodes.
    #[display("Node:{_0}")]
    Node(NodeId),
    /// The topic as a whole.
    Topic,
}

impl Subject {
    /// The inverse of `to_string`.
    pub fn parse(text: &str) -> Option<Self> {
        match text.split_once(':') {
            Some(("Org", name)) => OrgId::new(name).ok().map(Subject::Partner),
            Some(("User", name)) => Some(Subject::User(name.into())),
            Some(("Node", id)) => id.parse().ok().map(|id| Subject::Node(NodeId(id))),
            _ => (text == "Topic").then_some(Subject::Topic),
        }
    }
}

impl Codec for Subject {
    fn encode(&self, out: &mut Vec<u8>) {
        self.to_string().encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Subject::parse(&String::decode(input)?).ok_or(DecodeError::Invalid("unknown subject"))
    }
}

/// How a signal's amounts become the value of an hour, and which values can be unusual.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// A sum that can be too high.
    Count,
    /// A sum that can be too high, either for one hour or over 24 hours.
    Volume,
    /// A mean that can be too high.
    Delay,
    /// A mean that can be too high or too low.
    Size,
}

impl Shape {
    /// Whether the value is a mean. Those are judged when their hour ends.
    pub fn is_mean(self) -> bool {
        matches!(self, Shape::Delay | Shape::Size)
    }
}

macro_rules! signals {
    ($($tag:literal $variant:ident $name:literal $shape:ident $floor:literal $meaning:literal,)*) => {
        /// What is measured. Alerts call it a feature.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Signal {
            $(#[doc = $meaning] $variant,)*
        }
        codec_enum!(Signal { $($tag => $variant),* });

        impl Signal {
            /// Every signal.
            pub const ALL: &[Signal] = &[$(Signal::$variant),*];

            /// Returns the signal's name as it appears in alerts.
            pub fn name(self) -> &'static str {
                match self { $(Signal::$variant => $name,)* }
            }

            /// What it measures, for the middle of a sentence.
            pub fn meaning(self) -> &'static str {
                match self { $(Signal::$variant => $meaning,)* }
            }

            /// How it is judged.
            pub fn shape(self) -> Shape {
                match self { $(Signal::$variant => Shape::$shape,)* }
            }

            /// Returns the smallest difference that matters for this signal. It keeps a step from nothing to a little
            /// from being unusual.
            pub fn floor(self) -> f64 {
                match self { $(Signal::$variant => $floor,)* }
            }
        }
    };
}

// The tags are stored: never change one.
signals! {
    1 Requests "requests" Count 5_000.0 "Kafka requests",
    2 DeniedRequests "denied_requests" Count 10.0 "denials by ACLs",
    3 ReadBytes "read_bytes" Volume 262_144.0 "bytes fetched",
    4 WrittenBytes "written_bytes" Volume 262_144.0 "bytes produced",
    5 PulledBytes "pulled_bytes" Volume 262_144.0 "bytes pulled",
    6 RefusedPulls "refused_pulls" Count 5.0 "refused pulls",
    7 SentBytes "sent_bytes" Volume 262_144.0 "bytes sent",
    8 RejectedEntries "rejected_transactions" Count 50.0 "entries rejected by the ledger",
    9 PermissionChanges "permission_changes" Count 3.0 "changes of permissions",
    10 KeyChanges "key_changes" Count 2.0 "changes of keys or passwords",
    11 RecordBytes "record_bytes" Size 2.0 "bytes per record",
    12 ContractRefusals "contract_refusals" Count 5.0 "refusals by the contract",
    13 ContractQuarantines "contract_holds" Count 5.0 "batches quarantined by the contract",
    14 HookFuel "hook_fuel" Size 20.0 "fuel per call of the contract",
    15 RecordFuel "record_fuel" Size 20.0 "fuel per record",
    16 RetrieveDelay "retrieve_delay_ms" Delay 30_000.0 "ms from sent to retrieved",
    17 ReceiveDelay "receive_delay_ms" Delay 30_000.0 "ms from sent to received",
    18 CommitDelay "commit_delay_ms" Delay 300_000.0 "ms from sent to committed",
}

impl Signal {
    /// The signal of this name.
    pub fn named(name: &str) -> Option<Self> {
        Signal::ALL.iter().copied().find(|signal| signal.name() == name)
    }
}

/// Amounts that were added up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// The sum of the amounts.
    pub sum: u64,
    /// The number by which the sum is divided to get a mean.
    pub count: u64,
}
codec_struct!(Tally { sum, count });

impl Tally {
    /// The fewest amounts from which a mean is taken. A mean of fewer says too little.
    pub const MEAN_COUNT_MIN: u64 = 5;

    /// One amount.
    pub fn of(amount: u64) -> Self {
        Tally { sum: amount, count: 1 }
    }

    /// Adds further amounts.
    pub fn add(&mut self, other: Tally) {
        self.sum = self.sum.saturating_add(other.sum);
        self.count = self.count.saturating_add(other.count);
    }

    /// The sum or the mean. None for a mean of too few amounts.
    pub fn value(self, shape: Shape) -> Option<f64> {
        if shape.is_mean() {
            (self.count >= Self::MEAN_COUNT_MIN).then(|| self.sum as f64 / self.count as f64)
        } else {
            Some(self.sum as f64)
        }
    }
}
