//! This module defines the file that `waybill apply` reads, and applies it.
//!
//! The file declares partners, topics, grants, budgets, feeds, requests, ACLs and quotas. It is compared with the
//! node's current state, and the differences become steps.
//!
//! ```text
//! the file -> its templates are filled in -> Wanted --+
//!                                                      +--> steps, which the node takes one at a time
//! the node's state, in the file's form -> Wanted -----+
//! ```
//!
//! | module | holds |
//! |---|---|
//! | this one | the structure of the file |
//! | `scalars` | the ways in which TOML can write a value |
//! | `size` | the limits that keep a file within memory |
//! | `wanted` | a file with its templates filled in, and validated |
//! | `plan` | the steps from one state to another |
//! | `step` | one change, and its words |
//! | `terms` | what a file gives a partner that has yet to join |
//! | `state` | the node's report of its current state |
//! | `steps` | the node's code that takes a step |

mod plan;
mod scalars;
mod size;
pub(super) mod state;
mod step;
pub(super) mod steps;
pub(super) mod terms;
#[cfg(test)]
mod tests;
mod wanted;

pub use plan::Plan;
pub use size::check_text_size;
pub use state::{Current, ShowDeclaration};
pub use step::Step;
pub use terms::ChangeTerms;
pub use wanted::{DeclarationError, Wanted};

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A whole file, one of its templates, or one of its partners. In the latter two, `{partner}` stands for the partner's
/// name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Declaration {
    /// The organisation's name. Only a partner has this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The template whose entries a partner gets in addition to its own. Only a partner has this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// How much the partner can make each of our nodes hold. Only a partner or a template has this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub budget: Option<Budget>,
    /// Topics of our own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub topic: Vec<TopicEntry>,
    /// What the partner may do with our topics. At the top level of the file, these grants apply to every organisation.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub grant: Vec<GrantEntry>,
    /// How we read topics.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub feed: Vec<FeedEntry>,
    /// The topics that we ask the partner to share. Only a partner or a template has this field.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ask: Vec<AskEntry>,
    /// What our users may do.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub acl: Vec<AclEntry>,
    /// The limits on our clients' byte rates.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub quota: Vec<QuotaEntry>,
    /// A template for each kind of partner. Only the top level of the file has this field.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub template: BTreeMap<String, Declaration>,
    /// The partners. Only the top level of the file has this field.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub partner: Vec<Declaration>,
}

/// A partner's budget, as `waybill partner limit` sets it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Budget {
    /// A size such as `10GB`.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "scalars::optional")]
    pub bytes: Option<String>,
    /// How many of the partner's partitions a node follows before any client uses them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<u32>,
}

/// A topic of ours.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TopicEntry {
    /// The topic's name.
    pub name: String,
    /// The minimum number of partitions. The default is the node's `num.partitions`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions: Option<u16>,
    /// Settings that are not named stay as they are.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "scalars::settings")]
    pub settings: BTreeMap<String, String>,
}

/// A grant, as `waybill access grant` makes it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GrantEntry {
    /// `orders`, or `lab-*`.
    pub topics: String,
    /// Whether the grant is for reading or writing.
    pub access: Access,
    /// When it expires.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "scalars::optional")]
    pub until: Option<String>,
    /// Whether the entry denies this access instead of allowing it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deny: bool,
}

/// What a partner does with a topic.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Access {
    /// The partner reads the topic.
    Read,
    /// The partner writes to the topic.
    Write,
}

/// A feed, as `waybill feed` sets it. [`Expectation`](waybill_node::feeds::Expectation) describes the fields that the
/// two types share.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FeedEntry {
    /// The name of one of our topics, or the full name of a partner's topic.
    pub topic: String,
    /// The longest acceptable pause between batches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// The deadline on each working day.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "scalars::optional")]
    pub by: Option<String>,
    /// The earliest time at which a batch counts towards the deadline.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "scalars::optional")]
    pub from: Option<String>,
    /// The time zone of `by` and `from`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The working days, or ranges of them such as `Mon-Fri`.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "scalars::days")]
    pub days: Vec<String>,
    /// Dates without a deadline.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "scalars::list")]
    pub holidays: Vec<String>,
    /// Whether consumers get the header with the sender.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sender_header: bool,
}

/// A request, as `waybill access ask --label` makes it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AskEntry {
    /// The partner's name for the topic, or the topic's full name.
    pub topic: String,
    /// What people call the topic.
    pub label: String,
    /// Whether the topic is to carry files, instead of records.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub files: bool,
}

/// Kafka's ACLs of one user on one resource.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AclEntry {
    /// The user's name, or `*`.
    pub user: String,
    /// `Topic`, `Group`, `TransactionalId` or `Cluster`.
    pub resource: String,
    /// The resource's name, or `*`. The cluster needs none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Whether `name` is a prefix.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub prefixed: bool,
    /// Such as `Read`, `Write` or `All`.
    pub operations: Vec<String>,
    /// The client's address. `None` means any address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Whether the entry denies the operations instead of allowing them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deny: bool,
}

/// Kafka's quotas of a user, a client id, or both. `<default>` stands for every user or client id that has no quota of
/// its own.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct QuotaEntry {
    /// The user's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The client id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// The limit for producers, as a size per second such as `10MB`.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "scalars::optional")]
    pub producer_byte_rate: Option<String>,
    /// The limit for consumers, as a size per second such as `10MB`.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "scalars::optional")]
    pub consumer_byte_rate: Option<String>,
}
