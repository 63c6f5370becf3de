//! Renders the menu. A clerk's has her partners, and everybody else's has the operator's pages under a few headings.

use super::widgets::{number, text};
use super::{OpenDecisionCounts, Visit, exchange, feeds, file_log, find, partner, records};
use crate::paths::CONFIRM_SHARING;
use crate::request::link;
use maud::{Markup, html};
use std::collections::BTreeSet;
use waybill_types::OrgId;

/// A clerk with more partners finds them in the list on her first page.
const PARTNERS_SHOWN: usize = 12;

/// A page's path and name, how many things wait there, and whether the viewer may see it.
type Entry = (&'static str, &'static str, usize, bool);

pub(super) fn render(visit: &Visit) -> Markup {
    let groups = match visit.viewer.partners_of_clerk() {
        Some(partners) => for_clerk(visit, &partners),
        None => for_operator(visit),
    };
    html! { nav #menu aria-label="Pages" { (groups) } }
}

fn for_clerk(visit: &Visit, partners: &BTreeSet<OrgId>) -> Markup {
    let path = visit.uri.path();
    let current = visit.query.text("partner");
    let pages = html! {
        (item("/", html! { "Partners" }, path == "/"))
        (item(exchange::SEARCH, html! { "Search" }, path == exchange::SEARCH))
    };
    let links = html! {
        @for partner in partners {
            (item(&link(exchange::SENT, &[("partner", partner.as_str())]), text(partner), current == partner.as_str()))
        }
    };
    html! {
        div data-key="pages" { (pages) }
        @if (1..=PARTNERS_SHOWN).contains(&partners.len()) { (group("Your partners", links)) }
    }
}

fn for_operator(visit: &Visit) -> Markup {
    let OpenDecisionCounts { alerts, requests, holds } = visit.open_decisions();
    let sees_cluster = visit.viewer.sees_cluster().is_ok();
    let is_user = visit.viewer.principal().is_some();
    let groups: [(&str, &[Entry]); 3] = [
        (
            "Partners",
            &[
                ("/", "Overview", 0, true),
                (exchange::SEARCH, "Search", 0, is_user),
                ("/ui/access", "Access", requests, sees_cluster),
                (feeds::PATH, "Feeds", 0, sees_cluster),
                ("/ui/holds", "Holds", holds, true),
            ],
        ),
        (
            "Data",
            &[
                ("/ui/topics", "Topics", 0, true),
                ("/ui/groups", "Groups", 0, true),
                ("/ui/backlogs", "Backlogs", 0, true),
                (find::PATH, "Find", 0, is_user),
                ("/ui/receipt", "Receipts", 0, true),
            ],
        ),
        (
            "Operation",
            &[
                ("/ui/alerts", "Alerts", alerts, sees_cluster),
                ("/ui/users", "Users", 0, sees_cluster),
                ("/ui/network", "Network", 0, sees_cluster),
            ],
        ),
    ];
    let here = match visit.uri.path() {
        "/ui/topic" | records::PATH | file_log::PATH => "/ui/topics",
        "/ui/group" => "/ui/groups",
        CONFIRM_SHARING => "/ui/access",
        partner::PATH | exchange::SENT | exchange::RECEIVED | exchange::STATEMENTS => "/",
        path => path,
    };
    let links = |entries: &[Entry]| {
        html! {
            @for (path, label, waiting, _) in entries.iter().filter(|(.., is_shown)| *is_shown) {
                (item(path, html! { (label) @if *waiting > 0 { " " span.count { (number(*waiting)) } } }, *path == here))
            }
        }
    };
    let shown = groups.into_iter().filter(|(_, entries)| entries.iter().any(|(.., is_shown)| *is_shown));
    html! { @for (heading, entries) in shown { (group(heading, links(entries))) } }
}

fn group(heading: &str, links: Markup) -> Markup {
    html! { div role="group" aria-label=(heading) data-key=(heading) { span.heading aria-hidden="true" { (heading) } (links) } }
}

fn item(href: &str, label: Markup, is_current: bool) -> Markup {
    html! { a href=(href) data-key=(href) aria-current=[is_current.then_some("page")] { (label) } }
}
