//! Lists the partners whose grants we accept or decline, and how much of its budget each one uses.

use super::Visit;
use crate::actions::{ACCEPT_PARTNER, DECLINE_PARTNER};
use crate::pages::lists::List;
use crate::pages::widgets::{choice, form, section, text};
use maud::{Markup, html};
use waybill_admin::partners::{self, Partner};

/// The grants that wait for our answer, if there are any.
pub(super) fn unanswered(visit: &Visit) -> Markup {
    let all = partners::unanswered(visit.ledgers());
    let topics =
        all.iter().flat_map(|it| it.topics.iter().map(|topic| [topic.as_str(), it.owner.as_str(), "unanswered"]));
    single_topics(visit, "unanswered", "Granted to us, and not accepted", topics.collect())
}

pub(super) fn list(visit: &Visit) -> Markup {
    let all = Partner::all(&visit.site.broker);
    let columns = ["Organisation", "Its grants", "Stored here", "Unused partitions", "Change"];
    let list = List::new(visit, "partners", &all)
        .text("Organisation", |partner| partner.organisation.clone())
        .number("Stored here", |partner| partner.bytes.unwrap_or(0))
        .table(columns, "The network has no other organisation.", |partner| {
            let [state, bytes, partitions] = partner.cells().map(text);
            let name = &partner.organisation;
            (
                format!("partner {name}"),
                [super::partner::link_to(name), state, bytes, partitions, buttons(visit, name, "", &partner.state)],
            )
        });
    let topics = all.iter().flat_map(|partner| {
        partner.topics.iter().map(|(topic, state)| [topic.as_str(), partner.organisation.as_str(), state.as_str()])
    });
    let topics = topics.filter(|[.., state]| *state != "unanswered").collect();
    html! { (section("Partners", list)) (single_topics(visit, "exceptions", "Single topics of partners", topics)) }
}

/// Each topic has its full name, its owner and its state.
fn single_topics(visit: &Visit, name: &str, title: &str, topics: Vec<[&str; 3]>) -> Markup {
    let list = List::new(visit, name, &topics).text("Topic", |[topic, ..]| topic.to_string());
    let list = list.table(["Topic", "State", "Change"], "", |[topic, owner, state]| {
        (format!("{name} {topic}"), [text(topic), text(state), buttons(visit, owner, topic, state)])
    });
    html! { @if !topics.is_empty() { (section(title, list)) } }
}

/// Renders the buttons that accept or decline a topic. An empty `topic` means the whole partner.
pub(super) fn buttons(visit: &Visit, partner: &str, topic: &str, state: &str) -> Markup {
    let hidden = [("partner", partner), ("topic", topic)];
    let copies = choice("Our copies", "copies", &[("keep", "keep them"), ("drop", "drop them")]);
    html! {
        @if visit.viewer.may_decide_for_partners().is_ok() {
            @if ["unanswered", "declined"].contains(&state) {
                (form(visit, ACCEPT_PARTNER, &hidden, html! { button.primary { "Accept" } }))
            }
            details {
                summary { "Decline" }
                (form(visit, DECLINE_PARTNER, &hidden, html! { (copies) button.danger { "Yes, decline" } }))
            }
        }
    }
}
