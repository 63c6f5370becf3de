//! This page shows the profile of one partner, with what an operator can decide about it.

use super::{Page, Unavailable, Visit, clerks, exchange, feeds, grants, partners, requests};
use crate::actions::{ASK_TO_SHARE, LIMIT_PARTNER};
use crate::pages::widgets::{Tone, badge, choice, facts, form, panel, reported_date, section, text};
use crate::request::link;
use maud::{Markup, html};
use waybill_admin::feeds::Feed;
use waybill_admin::profile::Profile;
use waybill_types::OrgId;

pub(crate) const PATH: &str = "/ui/partner";

pub(super) fn link_to(name: &str) -> Markup {
    html! { a href=(link(PATH, &[("name", name)])) { (text(name)) } }
}

pub(super) fn page(visit: &Visit) -> Result<Page, Unavailable> {
    let viewer = visit.viewer;
    let name = visit.query.text("name");
    viewer.sees_cluster().map_err(Unavailable::Forbidden)?;
    let profile = Profile::of(&visit.site.broker, name, &|id| viewer.sees_known(id), &|alert| viewer.sees_alert(alert));
    let profile =
        profile.ok_or_else(|| Unavailable::NotFound(format!("The network has no other organisation {name}.")))?;

    let seen = match (&profile.last_seen, profile.connected) {
        (_, true) => badge(Tone::Good, "connected"),
        (Some(time), false) => html! { (badge(Tone::Warning, "away")) " since " (reported_date(time)) },
        (None, false) => badge(Tone::Neutral, "never"),
    };
    let [grants, stored, _] = profile.partner.cells();
    let alerts =
        profile.alerts.iter().map(|it| format!("{} {}: {}", it.last, it.topic.as_deref().unwrap_or(""), it.summary));
    let body = html! {
        (exchange::partner_tabs(visit, name))
        (facts([
            ("Card", text(profile.card.as_ref().map_or("none".to_owned(), ToString::to_string))),
            ("Role", text(profile.standing())),
            ("Last seen", seen),
            ("Its grants", text(grants)),
            ("Stored here", text(stored)),
        ]))
        @if profile.role.is_some() { (actions(visit, name, &profile)) }
        (requests::incoming_from(visit, name))
        (topics(visit, "Topics to it", "to", &profile.to_it))
        (topics(visit, "Topics from it", "from", &profile.from_it))
        (lines("Waiting for you", profile.waits_for_us.iter().cloned()))
        (lines("Waiting for it", profile.waits_for_it.iter().cloned()))
        (lines("Alerts", alerts))
        (clerks::list(visit, |clerk| clerk.partners.iter().any(|partner| partner == name)))
        (lines("What it can see of you", profile.sees.iter().cloned()))
    };
    Ok(Page::new(name, body))
}

/// Renders the forms that the viewer may use for a partner that is in the network.
fn actions(visit: &Visit, name: &str, profile: &Profile) -> Markup {
    let hidden = [("partner", name)];
    let may_decide = visit.viewer.may_decide_for_partners().is_ok();
    let may_ask = OrgId::new(name).is_ok_and(|partner| visit.system.may_ask_unoffered(&visit.ledgers().org, &partner));
    let asking = html! {
        label { "Its name for the topic" input name="topic" placeholder="invoices" autocapitalize="none" required; }
        label { "Label for people" input name="label" placeholder="Invoices" required; }
        (choice("Carries", "content", &[("files", "files"), ("records", "records")]))
        button.primary { "Send request" }
    };
    let budget = html! {
        label { "Bytes at each node" input.short name="bytes" placeholder="10GB" autocapitalize="none"; }
        label { "Unused partitions" input name="partitions" type="number" min="0"; }
        button.primary { "Save budget" }
        p.quiet { "An empty field stays as it is. With both empty, the budget returns to its defaults." }
    };
    html! {
        div.tools {
            (grants::sharing(visit, None, Some(name)))
            @if may_decide && may_ask { (panel("Ask for a topic", form(visit, ASK_TO_SHARE, &hidden, asking))) }
            (feeds::adding(visit, &format!("{name}.")))
            @if may_decide { (panel("Set a budget", form(visit, LIMIT_PARTNER, &hidden, budget))) }
            @if visit.viewer.may_change_users() { (clerks::adding(visit, name)) }
            @if may_decide { (panel("Accept or decline", partners::buttons(visit, name, "", &profile.partner.state))) }
        }
    }
}

fn topics(visit: &Visit, title: &str, id: &str, all: &[Feed]) -> Markup {
    html! { @if !all.is_empty() { (section(title, feeds::list(visit, id, all, ""))) } }
}

fn lines(title: &str, lines: impl ExactSizeIterator<Item = String>) -> Markup {
    html! { @if lines.len() > 0 { (section(title, html! { ul { @for line in lines { li { (text(line)) } } } })) } }
}
