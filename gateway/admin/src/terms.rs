//! Puts the terms of invitations into words, for `waybill apply`, `waybill access` and the web page.

use crate::partners::describe;
use serde::Serialize;
use waybill_broker::broker::Broker;
use waybill_ledger::organisation::partners::Limit;
use waybill_ledger::organisation::terms::Term;
use waybill_node::feeds::{FeedTerm, SENDER_HEADER};
use waybill_node::joining::terms;
use waybill_protocol::text::{plain, size};
use waybill_types::OrgId;
use waybill_types::calendar::utc;
use waybill_types::plural::count;

/// What one invited partner has yet to get.
#[derive(Clone, Debug, Serialize)]
pub struct Promised {
    /// The invited organisation.
    pub partner: String,
    /// When the invitation's code expires.
    pub expires: String,
    /// The terms, in words.
    pub terms: Vec<String>,
}

impl Promised {
    /// Lists the partners that have terms, sorted by name.
    pub fn all(broker: &Broker) -> Vec<Self> {
        let waiting = terms::waiting(&broker.ledgers, &broker.invitations).into_iter();
        let promised = waiting.map(|(partner, terms)| Promised {
            expires: utc(terms.code.expires_ms),
            terms: terms.waiting.iter().map(|term| describe_term(&partner, term)).collect(),
            partner: partner.to_string(),
        });
        promised.collect()
    }
}

/// Says in one clause what a term gives or does.
pub fn describe_term(partner: &OrgId, term: &Term) -> String {
    match term {
        Term::Grant(grant) => describe(grant),
        Term::Budget(limit) => format!("its budget is {}", describe_budget(limit)),
        Term::Choice { topic, name, value } => match FeedTerm::parse(name, value) {
            Some(FeedTerm::Expects(expectation)) => format!("feed {partner}.{topic} expects something {expectation}"),
            Some(FeedTerm::SenderHeader) => format!("consumers of {partner}.{topic} get the header {SENDER_HEADER}"),
            None => format!("{partner}.{topic} gets the choice {}", plain(name)),
        },
        Term::Ask { topic, label, content } => {
            format!("it is asked to share {topic}, for {content} (\"{}\")", plain(label))
        }
    }
}

/// Describes the parts of a budget that are set.
pub(crate) fn describe_budget(Limit { bytes, partitions }: &Limit) -> String {
    let parts = bytes.map(size).into_iter().chain(partitions.map(|limit| count(limit, "partition")));
    Vec::from_iter(parts).join(" and ")
}
