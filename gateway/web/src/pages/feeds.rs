//! This page lists what we expect of topics. Its form is also on the pages of topics and partners.

use super::{Page, Unavailable, Visit};
use crate::actions::{END_FEED, SET_FEED};
use crate::pages::lists::{List, search};
use crate::pages::widgets::{Tone, badge, confirmed, form, panel, reported_date, text, topic_link};
use maud::{Markup, html};
use std::sync::Arc;
use waybill_admin::feeds::Feed;
use waybill_ledger::state_machine::Topic;
use waybill_node::feeds::{Expectation, FeedTopic};

pub(super) const PATH: &str = "/ui/feeds";

pub(super) fn page(visit: &Visit) -> Result<Page, Unavailable> {
    visit.viewer.sees_cluster().map_err(Unavailable::Forbidden)?;
    let mut all = FeedTopic::all(visit.ledgers());
    all.retain(|feed| feed.topic.as_ref().is_none_or(|topic| visit.viewer.sees_known(topic.id)));
    let mut all =
        Vec::from_iter(all.iter().map(|feed| Feed::of(visit.ledgers(), feed)).filter(|feed| feed.expects.is_some()));
    all.sort_by_key(|feed| feed.overdue_since.is_none());
    let body = html! {
        div.tools { (search(visit, "Topic or partner")) (adding(visit, "")) }
        (list(visit, "feeds", &all, "Nothing is expected of any topic. A feed raises an alert when its topic is silent for too long."))
    };
    Ok(Page::new("Feeds", body))
}

pub(super) fn list(visit: &Visit, id: &str, feeds: &[Feed], empty: &str) -> Markup {
    let may_change = visit.viewer.may_decide_for_partners().is_ok();
    let list = List::new(visit, id, feeds).text("Topic", |feed| feed.topic.clone());
    list.table(["Topic", "Last batch", "Expected"], empty, |feed| {
        let expected = html! {
            @if feed.overdue_since.is_some() { (badge(Tone::Bad, "silent")) " " }
            @if let Some(expects) = &feed.expects {
                (text(expects))
                @if may_change { (confirmed(visit, "Expect nothing", END_FEED, &[("topic", &feed.topic)])) }
            }
        };
        let name = if feed.is_absent { text(&feed.topic) } else { topic_link(&feed.topic) };
        (feed.topic.clone(), [name, reported_date(feed.last_batch_in_words()), expected])
    })
}

/// Renders what we expect of one topic, with the form that changes it.
pub(super) fn of_topic(visit: &Visit, topic: &Arc<Topic>) -> Markup {
    let feed = Feed::of(visit.ledgers(), &topic.into());
    let controls = controls(visit, &feed.expects.clone().unwrap_or_default());
    html! {
        (list(visit, "feed", feed.expects.as_ref().map_or(&[], |_| std::slice::from_ref(&feed)), "Nothing is expected of this topic."))
        @if visit.viewer.may_decide_for_partners().is_ok() {
            div.card.spaced { (form(visit, SET_FEED, &[("topic", &feed.topic)], controls)) }
        }
    }
}

/// Renders the form for any topic, whose name begins with `start`, if the viewer may set feeds.
pub(super) fn adding(visit: &Visit, start: &str) -> Markup {
    let controls = html! {
        label { "Topic, such as globex.invoices" input name="topic" value=(start) autocapitalize="none" required; }
        (controls(visit, &Expectation::default()))
    };
    html! { @if visit.viewer.may_decide_for_partners().is_ok() { (panel("Set a feed", form(visit, SET_FEED, &[], controls))) } }
}

fn controls(visit: &Visit, Expectation { every, by, from, zone, days, holidays }: &Expectation) -> Markup {
    let field = |label: &str, name: &str, value: &str, example: &str| {
        html! { label { (label) input.short name=(name) value=(value) placeholder=(example) autocapitalize="none"; } }
    };
    html! {
        (field("Longest pause", "every", every.as_deref().unwrap_or_default(), "2h"))
        (field("Or a daily deadline", "by", by.as_deref().unwrap_or_default(), "17:00"))
        (field("Time zone", "zone", zone.as_deref().unwrap_or(visit.viewer.zone.name()), ""))
        (field("Counting from", "from", from.as_deref().unwrap_or_default(), "00:00"))
        (field("Working days", "days", &days.join(", "), "Mon-Fri"))
        (field("Holidays", "holidays", &holidays.join(", "), "2027-12-24"))
        button.primary { "Save feed" }
        p.quiet { "You get an alert when nothing has come in time, also if the partner has never shared the topic." }
    }
}
