//! This page lists the network's organisations and their nodes.

use super::{Page, Unavailable, Visit, joining};
use crate::pages::lists::{List, search};
use crate::pages::widgets::{Tone, badge, count, date, facts, section, text};
use crate::request::link;
use maud::{Markup, html};
use waybill_node::health;
use waybill_node::names::NamedTopic;
use waybill_types::OrgId;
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
        div.tools { (search(visit, "Organisation")) (joining::inviting(visit)) }
        (joining::pending(visit, false))
        (section("Organisations", organisations(visit, &visit.viewer.topics())))
        (joining::invited(visit))
        (section("Nodes", nodes(visit)))
    };
    Ok(Page::new("Network", body))
}

/// Lists the organisations, with how many of their nodes are reachable and how many of `topics` they read, write or
/// own. Organisations with nodes down come first.
fn organisations(visit: &Visit, topics: &[NamedTopic]) -> Markup {
    let own = &visit.ledgers().org;
    let roster = visit.system.roster();
    let peers = health::peers(&visit.ledgers().consensus);
    let links = |org: &OrgId, connected| peers.iter().filter(|it| it.org == *org && it.connected == connected).count();
    let owned = |org: &OrgId| topics.iter().filter(|named| named.topic.owner == *org).count() as u64;
    let may = |org: &OrgId, operation| {
        let ours = topics.iter().filter(|named| named.topic.owner == *own && org != own);
        ours.filter(|named| named.topic.grants(org, operation, visit.now_ms)).count() as u64
    };
    let role = |org: &OrgId| {
        let is_witness = roster.nodes_of(org).iter().all(|node| node.connector_address.is_none());
        roster.role(org).map(|role| role.to_string()).unwrap_or_default() + if is_witness { ", witness" } else { "" }
    };
    let mut all: Vec<_> = roster.organisations().collect();
    all.sort_by_cached_key(|org| (links(org, false) == 0, links(org, true) == 0, !roster.is_core(org), *org));
    let list = List::new(visit, "organisations", &all)
        .text("Organisation", ToString::to_string)
        .text("Role", |org| role(org))
        .number("Nodes", |org| links(org, false) as u64)
        .number("May read", |org| may(org, PartnerOperation::Read))
        .number("May write", |org| may(org, PartnerOperation::Write))
        .number("Owns", |org| owned(org));
    list.table(["Organisation", "Role", "Nodes", "May read", "May write", "Owns"], "", |org| {
        let up = links(org, true);
        let nodes = roster.nodes_of(org).len();
        let state = match (up, links(org, false)) {
            (0, 0) => badge(Tone::Neutral, "no link needed"),
            (_, 0) => badge(Tone::Good, &format!("{up} of {nodes} up")),
            (0, _) if roster.is_core(org) => badge(Tone::Bad, &format!("0 of {nodes} up")),
            _ => badge(Tone::Warning, &format!("{up} of {nodes} up")),
        };
        let some = |path, topics: u64| html! { @if topics > 0 { a href=(link(path, &[("q", org.as_str())])) { (count(topics, "topic")) } } };
        let cells = [
            html! { @if *org == own { (text(org)) " " small.quiet { "ours" } } @else { (super::partner::link_to(org.as_str())) } },
            text(role(org)),
            state,
            some("/ui/access", may(org, PartnerOperation::Read)),
            some("/ui/access", may(org, PartnerOperation::Write)),
            some("/ui/topics", owned(org)),
        ];
        (org.to_string(), cells)
    })
}

fn nodes(visit: &Visit) -> Markup {
    let peers = health::peers(&visit.ledgers().consensus);
    let list = List::new(visit, "page", &peers)
        .text("Organisation", |peer| peer.org.to_string())
        .number("Link", |peer| (!peer.connected).into())
        .text("Release", |peer| peer.release.as_deref().unwrap_or_default().to_owned())
        .number("Clock", |peer| peer.clock_offset_ms.unwrap_or(0).unsigned_abs());
    list.table(["Node", "Organisation", "Link", "Release", "Clock", "Address", "Connector"], "", |peer| {
        let link = match (peer.is_self, peer.connected) {
            (true, _) => badge(Tone::Good, "this node"),
            (false, true) => badge(Tone::Good, "connected"),
            (false, false) => badge(Tone::Bad, "not connected"),
        };
        let entry = visit.ledgers().consensus.directory().node(peer.node);
        let cells = [
            html! { "Node " (peer.node.0) },
            text(&peer.org),
            link,
            text(peer.release.as_deref().unwrap_or("unknown")),
            text(peer.clock_offset_ms.map_or("unknown".into(), |offset| format!("{offset:+} ms"))),
            text(entry.as_ref().map_or("", |entry| shown(&entry.peer_address))),
            text(entry.as_ref().and_then(|entry| entry.connector_address.as_deref()).map_or("none", shown)),
        ];
        (peer.node.0.to_string(), cells)
    })
}

fn shown(address: &str) -> &str {
    if address.is_empty() { "only dials out" } else { address }
}
