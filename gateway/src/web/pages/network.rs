//! Organisations and their nodes.

use super::{Page, Unavailable, Visit};
use crate::access::names::NamedTopic;
use crate::web::lists::{paged, table};
use crate::web::request::link;
use crate::web::widgets::{Tone, badge, count, date, facts, section, text};
use maud::{Markup, html};
use waybill_types::access::PartnerOperation;

pub(super) fn page(visit: &Visit) -> Result<Page, Unavailable> {
    visit.viewer.sees_cluster().map_err(Unavailable::Forbidden)?;
    let genesis = visit.ledgers().consensus.global().genesis();
    let body = html! {
        (facts([
            ("Name", text(&genesis.name)),
            ("Founded", date(genesis.created_ms)),
            ("Rules in force", text(visit.system.rules())),
        ]))
        (section("Organisations", organisations(visit, &visit.viewer.topics())))
        (section("Nodes", nodes(visit)))
    };
    Ok(Page::new("Network", body))
}

/// A card for each organisation: whether its nodes are reachable, and which of `topics` it has to do with.
pub(super) fn organisations(visit: &Visit, topics: &[NamedTopic]) -> Markup {
    let (ledgers, roster) = (visit.ledgers(), visit.system.roster());
    let connected = ledgers.consensus.connected();
    html! {
        div.grid {
            @for org in roster.organisations() {
                @let nodes = roster.nodes_of(org);
                @let up = nodes.iter().filter(|node| node.id == ledgers.node || connected.contains(&node.id)).count();
                @let tone = if up == nodes.len() { Tone::Good } else if up > 0 { Tone::Warning } else { Tone::Bad };
                @let owned = count(topics.iter().filter(|named| named.topic.owner == *org).count(), "topic");
                @let may = |operation| {
                    let ours = topics.iter().filter(|named| named.topic.owner == ledgers.org);
                    count(ours.filter(|named| named.topic.allows(org, operation, visit.now_ms)).count(), "topic")
                };
                @let its_topics = link("/ui/topics", &[("q", org.as_str())]);
                article.card data-key=(org) {
                    header { h3 { (text(org)) } (badge(tone, &format!("{up} of {} up", count(nodes.len(), "node")))) }
                    @if nodes.iter().all(|node| node.connector_address.is_none()) {
                        p.quiet { "Witness: keeps the ledger, and sees no payloads." }
                    } @else if *org == ledgers.org {
                        p.quiet { "Our organisation. Owns " a href=(its_topics) { (owned) } "." }
                    } @else {
                        p.quiet {
                            "May read " (may(PartnerOperation::Read)) " of ours and write to "
                            (may(PartnerOperation::Write)) ". Shares " a href=(its_topics) { (owned) } " with us."
                        }
                    }
                }
            }
        }
    }
}

fn nodes(visit: &Visit) -> Markup {
    let ledgers = visit.ledgers();
    paged(visit, "page", &ledgers.consensus.rules().nodes, |nodes| {
        let rows = nodes.iter().map(|status| {
            let link = match (status.node == ledgers.node, status.is_there) {
                (true, _) => badge(Tone::Good, "this node"),
                (false, true) => badge(Tone::Good, "connected"),
                (false, false) => badge(Tone::Bad, "not connected"),
            };
            let entry = visit.system.roster().node(status.node);
            let cells = [
                html! { "Node " (status.node.0) },
                text(&status.org),
                link,
                text(status.about.as_ref().map_or("unknown", |about| &about.program)),
                text(entry.map_or("", |entry| &entry.peer_address)),
                text(entry.and_then(|entry| entry.connector_address.as_deref()).unwrap_or("none")),
            ];
            (status.node.0.to_string(), cells)
        });
        table(["Node", "Organisation", "Link", "Release", "Address", "Connector"], rows, "There are no nodes.")
    })
}
