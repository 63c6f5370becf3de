//! Organisations and their nodes.

use super::{Page, Unavailable, Visit, joining};
use crate::web::lists::{paged, table};
use crate::web::request::link;
use crate::web::widgets::{Tone, badge, count, date, facts, section, text};
use maud::{Markup, html};
use waybill_node::health;
use waybill_node::names::NamedTopic;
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
        (joining::pending(visit, false))
        (joining::invited(visit))
        (section("Organisations", organisations(visit, &visit.viewer.topics())))
        (section("Nodes", nodes(visit)))
    };
    Ok(Page::new("Network", body))
}

/// A card for each organisation that we link to: whether its nodes are reachable, and which of `topics` it has to do with.
pub(super) fn organisations(visit: &Visit, topics: &[NamedTopic]) -> Markup {
    let (ledgers, roster) = (visit.ledgers(), visit.system.roster());
    let peers = health::peers(&ledgers.consensus);
    html! {
        div.grid {
            @for org in roster.organisations().filter(|org| peers.iter().any(|peer| peer.org == **org)) {
                @let nodes = roster.nodes_of(org);
                @let up = peers.iter().filter(|peer| peer.org == *org && peer.connected).count();
                @let tone = if up == nodes.len() { Tone::Good } else if up > 0 || !roster.is_core(org) { Tone::Warning } else { Tone::Bad };
                @let owned = count(topics.iter().filter(|named| named.topic.owner == *org).count(), "topic");
                @let may = |operation| {
                    let ours = topics.iter().filter(|named| named.topic.owner == ledgers.org);
                    count(ours.filter(|named| named.topic.allows(org, operation, visit.now_ms)).count(), "topic")
                };
                @let its_topics = link("/ui/topics", &[("q", org.as_str())]);
                article.card data-key=(org) {
                    header { h3 { (text(org)) } (badge(tone, &format!("{up} of {} up", count(nodes.len(), "node")))) }
                    @if let Some(role) = roster.role(org).filter(|_| !roster.is_core(org)) {
                        p.quiet { "A " (text(role)) " of the network, outside its core." }
                    }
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
    paged(visit, "page", &health::peers(&visit.ledgers().consensus), |peers| {
        let rows = peers.iter().map(|peer| {
            let link = match (peer.is_self, peer.connected) {
                (true, _) => badge(Tone::Good, "this node"),
                (false, true) => badge(Tone::Good, "connected"),
                (false, false) => badge(Tone::Bad, "not connected"),
            };
            let entry = visit.system.roster().node(peer.node);
            let cells = [
                html! { "Node " (peer.node.0) },
                text(&peer.org),
                link,
                text(peer.release.as_deref().unwrap_or("unknown")),
                text(peer.clock_offset_ms.map_or("unknown".into(), |offset| format!("{offset:+} ms"))),
                text(entry.map_or("", |entry| shown(&entry.peer_address))),
                text(entry.and_then(|entry| entry.connector_address.as_deref()).map_or("none", shown)),
            ];
            (peer.node.0.to_string(), cells)
        });
        table(["Node", "Organisation", "Link", "Release", "Clock", "Address", "Connector"], rows, "There are no nodes.")
    })
}

fn shown(address: &str) -> &str {
    if address.is_empty() { "only dials out" } else { address }
}
