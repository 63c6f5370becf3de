//! The list of topics.

use super::{Page, Visit};
use crate::web::lists::{Search, paged, table};
use crate::web::widgets::{number, text, topic_link};
use maud::{Markup, html};
use waybill_ledger::contract::Topic;
use waybill_types::access::PartnerOperation;

pub(super) fn page(visit: &Visit) -> Page {
    let (search, mut topics) = (Search::of(visit), visit.viewer.topics());
    topics.retain(|named| search.finds(&[&named.name, named.topic.owner.as_str()]));
    topics.sort_unstable_by(|left, right| left.name.cmp(&right.name));
    let list = paged(visit, "page", &topics, |topics| {
        let rows = topics.iter().map(|named| {
            let replicas = named.topic.ledgers().filter_map(|ledger| visit.ledgers().consensus.replica(ledger));
            let kept = replicas.map(|replica| replica.reader.high_watermark() - replica.reader.log_start_offset());
            let cells = [
                topic_link(&named.name),
                text(&named.topic.owner),
                html! { (number(named.topic.partitions.len())) },
                html! { (number(kept.sum::<i64>())) },
                partners(visit, &named.topic, PartnerOperation::Read),
                partners(visit, &named.topic, PartnerOperation::Write),
            ];
            (named.name.clone(), cells)
        });
        let empty = search.or_nothing("There are no topics yet. Produce to one, or ask a partner for access.");
        table(["Topic", "Owner", "Partitions", "Offsets kept", "Readers", "Writers"], rows, empty)
    });
    Page::new("Topics", html! { (search.form("Topic or owner")) (list) })
}

/// The organisations besides the owner that may do this now.
pub(super) fn partners(visit: &Visit, topic: &Topic, operation: PartnerOperation) -> Markup {
    let others = visit.system.roster().organisations().filter(|org| **org != topic.owner);
    let allowed: Vec<_> =
        others.filter(|org| topic.allows(org, operation, visit.now_ms)).map(|org| org.as_str()).collect();
    html! { @if allowed.is_empty() { span.quiet { "only the owner" } } @else { (text(allowed.join(", "))) } }
}
