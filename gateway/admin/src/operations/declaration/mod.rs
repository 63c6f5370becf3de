//! The file of `waybill apply`: partners, topics, grants, budgets, feeds, ACLs and quotas.
//!
//! ```text
//! the file -> its templates are filled in -> Wanted --+
//!                                                      +--> steps, which the node takes one at a time
//! the node's state, in the file's form -> Wanted -----+
//! ```
//!
//! | module | holds |
//! |---|---|
//! | this one | the file's form |
//! | `scalars` | the ways in which TOML can write a value |
//! | `wanted` | a file with its templates filled in, and checked |
//! | `plan` | the steps from one state to another |
//! | `state` | at the node: today's state, and taking a step |

mod plan;
mod scalars;
pub(super) mod state;
#[cfg(test)]
mod tests;
mod wanted;

pub use plan::{Plan, Step};
pub use state::{Current, ShowDeclaration};
pub use wanted::{DeclarationError, Wanted};

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A whole file, one of its templates, or one of its partners. In the latter two, `{partner}` stands for the partner's name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Declaration {
    /// Of a partner: its organisation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Of a partner: the template whose entries it has beside its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Of a partner or a template: how much it can make each of our nodes hold.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub budget: Option<Budget>,
    /// Topics of our own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub topic: Vec<TopicEntry>,
    /// What the partner may do with our topics or, in the file itself, what every organisation may.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub grant: Vec<GrantEntry>,
    /// How we read topics.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub feed: Vec<FeedEntry>,
    /// What our users may do.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub acl: Vec<AclEntry>,
    /// How fast our clients may be.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub quota: Vec<QuotaEntry>,
    /// Of the file: a template for each kind of partner.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub template: BTreeMap<String, Declaration>,
    /// Of the file: the partners.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub partner: Vec<Declaration>,
}

/// As with `waybill partner limit`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Budget {
    /// A size such as `10GB`.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "scalars::optional")]
    pub bytes: Option<String>,
    /// How many of its partitions are followed before a client uses them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<u32>,
}

/// A topic of ours.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TopicEntry {
    /// Its name.
    pub name: String,
    /// How many it has at least. By default the node's `num.partitions`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions: Option<u16>,
    /// Settings that are not named stay as they are.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "scalars::settings")]
    pub settings: BTreeMap<String, String>,
}

/// As with `waybill access grant`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GrantEntry {
    /// `orders`, or `lab-*`.
    pub topics: String,
    /// What it is about.
    pub access: Access,
    /// When it expires.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "scalars::optional")]
    pub until: Option<String>,
    /// Whether it forbids that instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deny: bool,
}

/// What a partner does with a topic.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Access {
    /// It reads.
    Read,
    /// It writes.
    Write,
}

/// As with `waybill feed`. See [`Expectation`](waybill_node::feeds::Expectation) for the fields that it has too.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FeedEntry {
    /// One of ours, or a partner's full name.
    pub topic: String,
    /// The longest pause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// The deadline on each working day.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "scalars::optional")]
    pub by: Option<String>,
    /// From when a batch counts for it.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "scalars::optional")]
    pub from: Option<String>,
    /// The time zone of both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The working days.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub days: Vec<String>,
    /// Dates without a deadline.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "scalars::list")]
    pub holidays: Vec<String>,
    /// Whether consumers get the header with the sender.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sender_header: bool,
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
    /// Whether that is a prefix.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub prefixed: bool,
    /// Such as `Read`, `Write` or `All`.
    pub operations: Vec<String>,
    /// The client's address, if not any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Whether it forbids them instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deny: bool,
}

/// Kafka's quotas of a user, a client id, or both. `<default>` stands for all that have none of their own.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct QuotaEntry {
    /// The user's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The client id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// A size such as `10MB`, for each second.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "scalars::optional")]
    pub producer_byte_rate: Option<String>,
    /// Likewise.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "scalars::optional")]
    pub consumer_byte_rate: Option<String>,
}
