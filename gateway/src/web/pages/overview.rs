//! The first page: what needs attention, and with whom we exchange what.

use super::{Page, Visit, Waiting, network};
use crate::web::widgets::{Tone, number, section};
use maud::{Markup, html};

pub(super) fn page(visit: &Visit) -> Page {
    let Waiting { requests, holds } = visit.waiting();
    let (topics, sees_cluster) = (visit.viewer.topics(), visit.viewer.sees_cluster().is_ok());
    let body = html! {
        div.tiles {
            @if sees_cluster { (tile("/ui/access", "Requests for access", requests, Tone::Warning)) }
            (tile("/ui/holds", "Holds", holds, Tone::Warning))
            (tile("/ui/topics", "Topics", topics.len(), Tone::Neutral))
        }
        @if sees_cluster { (section("Organisations", network::organisations(visit, &topics))) }
    };
    Page::new("Overview", body)
}

/// A figure that links to its page. It has a colour unless it is zero.
fn tile(path: &str, label: &str, value: usize, tone: Tone) -> Markup {
    let tone = if value == 0 { Tone::Neutral } else { tone };
    html! { a class={ "tile " (tone.class()) } href=(path) { strong { (number(value)) } " " span { (label) } } }
}
