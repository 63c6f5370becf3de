//! This page shows the profile of one partner.

use super::{Page, Unavailable, Visit};
use crate::pages::lists::List;
use crate::pages::widgets::{Tone, badge, facts, section, text, topic_link};
use crate::request::link;
use maud::{Markup, html};
use waybill_admin::feeds::Feed;
use waybill_admin::profile::Profile;

pub(crate) const PATH: &str = "/ui/partner";

pub(super) fn link_to(name: &str) -> Markup {
    html! { a href=(link(PATH, &[("name", name)])) { (text(name)) } }
}

pub(super) fn page(visit: &Visit) -> Result<Page, Unavailable> {
    let viewer = visit.viewer;
    let name = visit.query.text("name");
    viewer.sees_cluster().map_err(Unavailable::Forbidden)?;
    let is_visible = |id| viewer.session().is_ok_and(|it| it.may_see_known(id)) || viewer.principal().is_none();
    let profile = Profile::of(&visit.site.broker, name, &is_visible, &|alert| viewer.sees_alert(alert));
    let profile =
        profile.ok_or_else(|| Unavailable::NotFound(format!("The network has no other organisation {name}.")))?;

    let seen = match (&profile.last_seen, profile.connected) {
        (_, true) => badge(Tone::Good, "connected"),
        (Some(time), false) => html! { (badge(Tone::Warning, "away")) " since " (time) },
        (None, false) => badge(Tone::Neutral, "never"),
    };
    let [grants, stored, _] = profile.partner.cells();
    let alerts =
        profile.alerts.iter().map(|it| format!("{} {}: {}", it.last, it.topic.as_deref().unwrap_or(""), it.summary));
    let statements =
        profile.statement_months.iter().map(|month| format!("waybill statement --partner {name} --month {month}"));
    let body = html! {
        (facts([
            ("Card", text(profile.card.as_ref().map_or("none".to_owned(), ToString::to_string))),
            ("Role", text(profile.standing())),
            ("Last seen", seen),
            ("Its grants", text(grants)),
            ("Stored here", text(stored)),
        ]))
        (section("Topics to it", topics(visit, "to", &profile.to_it)))
        (section("Topics from it", topics(visit, "from", &profile.from_it)))
        (lines("Waiting for you", profile.waits_for_us.iter().cloned()))
        (lines("Waiting for it", profile.waits_for_it.iter().cloned()))
        (lines("Alerts", alerts))
        (lines("Statements", statements))
        (lines("What it can see of you", profile.sees.iter().cloned()))
    };
    Ok(Page::new(name, body))
}

fn topics(visit: &Visit, id: &str, feeds: &[Feed]) -> Markup {
    let list = List::new(visit, id, feeds).text("Topic", |feed| feed.topic.clone());
    list.table(["Topic", "Last batch", "Expected"], "There is none.", |feed| {
        let expected = html! {
            @if feed.overdue_since.is_some() { (badge(Tone::Bad, "silent")) " " }
            @if let Some(expects) = &feed.expects { (text(expects)) }
        };
        (feed.topic.clone(), [topic_link(&feed.topic), text(feed.last_batch_in_words()), expected])
    })
}

fn lines(title: &str, lines: impl ExactSizeIterator<Item = String>) -> Markup {
    section(
        title,
        html! { @if lines.len() == 0 { p.empty { "None." } } @else { ul { @for line in lines { li { (text(line)) } } } } },
    )
}
