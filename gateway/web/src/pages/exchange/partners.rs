//! Lists the viewer's partners, with what we exchange with each.

use super::channels::{Channel, label};
use super::{Direction, RECEIVED, SENT, STATEMENTS, search};
use crate::pages::lists::List;
use crate::pages::widgets::{Tone, badge, text};
use crate::pages::{Page, Visit};
use crate::request::link;
use maud::{Markup, html};
use std::collections::BTreeSet;
use waybill_types::OrgId;
use waybill_types::plural::enumerated;

/// A clerk's first page.
pub(in crate::pages) fn page(visit: &Visit) -> Page {
    Page::new("Partners", list(visit))
}

pub(in crate::pages) fn list(visit: &Visit) -> Markup {
    let channels = Channel::all(visit.ledgers(), visit.viewer);
    let partners = Vec::from_iter(visible(visit, &channels));
    let empty = html! {
        @if visit.viewer.may_decide_for_partners().is_ok() {
            "There is no partner yet. " a href="/ui/network" { "Invite one." }
        } @else {
            "You have no partners. Your administrator can change that."
        }
    };
    if partners.is_empty() {
        return html! { p.empty { (empty) } };
    }
    let list = List::new(visit, "partners", &partners).text("Partner", |partner| title(visit, partner));
    let list = if visit.viewer.is_clerk() { list.alone() } else { list };
    let list = list.table(["Partner", "You send", "You receive", "Open"], "", |partner| {
        let address = |path| link(path, &[("partner", partner.as_str())]);
        let [sent, received] = [Direction::Sent, Direction::Received].map(|direction| {
            let leading = channels.iter().filter(|channel| channel.leads(direction, partner));
            Vec::from_iter(leading.map(|channel| label(&channel.named).to_owned()))
        });
        let first = address(if sent.is_empty() && !received.is_empty() { RECEIVED } else { SENT });
        let names = |names: Vec<String>| html! { @if names.is_empty() { span.quiet { "nothing" } } @else { (text(enumerated(names))) } };
        let name = html! {
            a href=(first) { (text(partner)) } " " (state(visit, partner))
            @if let Some(legal_name) = legal_name(visit, partner) { div.quiet { (text(legal_name)) } }
        };
        let pages = html! {
            span.row-links { @for (path, label) in [(SENT, "Sent"), (RECEIVED, "Received"), (STATEMENTS, "Statements")] { a href=(address(path)) { (label) } " " } }
        };
        (format!("partner {partner}"), [name, names(sent), names(received), pages])
    });
    html! { (search::field(visit)) (list) }
}

/// Returns a partner's name, followed by the legal name that it gives itself. The name on the ledger comes first, since
/// a partner can claim any legal name.
pub(super) fn title(visit: &Visit, partner: &OrgId) -> String {
    legal_name(visit, partner).map_or(partner.to_string(), |legal_name| format!("{partner} ({legal_name})"))
}

fn legal_name<'a>(visit: &'a Visit, partner: &OrgId) -> Option<&'a str> {
    visit.system.card(partner).map(|signed| &*signed.card.legal_name)
}

fn visible(visit: &Visit, channels: &[Channel]) -> BTreeSet<OrgId> {
    if let Some(partners) = visit.viewer.partners_of_clerk() {
        return BTreeSet::clone(&partners);
    }
    let roster = visit.system.roster();
    let trades = |org: &&OrgId| {
        *org != &visit.ledgers().org && roster.nodes_of(org).iter().any(|it| it.connector_address.is_some())
    };
    let sees_cluster = visit.viewer.sees_cluster().is_ok();
    let traders = roster.organisations().filter(|_| sees_cluster).filter(trades);
    traders.chain(channels.iter().flat_map(Channel::partners)).cloned().collect()
}

fn state(visit: &Visit, partner: &OrgId) -> Markup {
    match absence(visit, partner) {
        Some(Absence::Left) => badge(Tone::Neutral, "has left"),
        Some(Absence::NotJoined) => badge(Tone::Neutral, "has not joined yet"),
        Some(Absence::Offline) => badge(Tone::Warning, "offline"),
        Some(Absence::WeHaveLeft) | None => Markup::default(),
    }
}

/// Why a partner gets nothing at present.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Absence {
    Offline,
    NotJoined,
    Left,
    WeHaveLeft,
}

/// Two members connect only while they share something, so a missing link between them does not count.
pub(super) fn absence(visit: &Visit, partner: &OrgId) -> Option<Absence> {
    let roster = visit.system.roster();
    let node = &visit.ledgers().consensus;
    let needs_link = roster.is_core(partner) || roster.is_core(node.org());
    match roster.part(partner) {
        _ if roster.are_we_removed() => Some(Absence::WeHaveLeft),
        None if roster.has_known(partner) => Some(Absence::Left),
        None => Some(Absence::NotJoined),
        Some(part) => {
            (needs_link && !part.nodes.iter().any(|entry| node.responds(entry.id))).then_some(Absence::Offline)
        }
    }
}
