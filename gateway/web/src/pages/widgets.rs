//! This module holds small pieces of markup that the pages share, such as badges, links, forms and dates.

use super::Visit;
use crate::request::link;
use maud::{Markup, html};
use std::fmt::Display;
pub(crate) use waybill_protocol::text::size;
use waybill_protocol::text::{grouped, plain};
use waybill_types::calendar::{parse_utc, utc};

pub(crate) use waybill_types::plural::count;

/// The colour of a badge. Its text always says the same in words.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    Good,
    Warning,
    Bad,
    Neutral,
}

impl Tone {
    pub fn class(self) -> &'static str {
        match self {
            Tone::Good => "good",
            Tone::Warning => "warning",
            Tone::Bad => "bad",
            Tone::Neutral => "neutral",
        }
    }
}

pub(crate) fn badge(tone: Tone, label: &str) -> Markup {
    html! { span class={ "badge " (tone.class()) } { (label) } }
}

/// Renders text that other people wrote. It is escaped, and cannot change the direction of the text around it.
pub(crate) fn text(value: impl Display) -> Markup {
    html! { bdi { (plain(&value.to_string())) } }
}

/// Renders text that other people wrote, as `text` does, but keeps its line breaks.
pub(crate) fn lines(value: &str) -> Markup {
    html! { pre { (Vec::from_iter(value.lines().map(plain)).join("\n")) } }
}

pub(crate) fn topic_link(name: &str) -> Markup {
    html! { a href=(link("/ui/topic", &[("name", name)])) { (text(name)) } }
}

pub(crate) fn group_link(name: &str) -> Markup {
    html! { a href=(link("/ui/group", &[("name", name)])) { (text(name)) } }
}

pub(crate) fn receipt_link(topic: &str, partition: u32, offset: i64) -> Markup {
    let partition = partition.to_string();
    let offset = offset.to_string();
    html! { a href=(link("/ui/receipt", &[("topic", topic), ("partition", &partition), ("offset", &offset)])) { "Show receipt" } }
}

/// Lines of one cell. More than a few are folded behind a summary.
pub(crate) fn folded(lines: Vec<Markup>, summary: impl Display) -> Markup {
    let all = html! { @for line in &lines { div { (line) } } };
    html! { @if lines.len() <= 3 { (all) } @else { details { summary { (summary) } (all) } } }
}

/// A form that stays out of the way until its label is pressed.
pub(crate) fn panel(label: &str, body: Markup) -> Markup {
    html! { details.panel data-key=(label) { summary { (label) } div.card { (body) } } }
}

/// A change that takes a second click.
pub(crate) fn confirmed(visit: &Visit, label: &str, action: &str, hidden: &[(&str, &str)]) -> Markup {
    let button = html! { button.danger { "Yes, " (label.to_lowercase()) } };
    html! { details { summary { (label) } (form(visit, action, hidden, button)) } }
}

/// A field with a few values, each with its label. The first is the default.
pub(crate) fn choice(label: &str, name: &str, options: &[(&str, &str)]) -> Markup {
    html! { label { (label) select name=(name) { @for (value, label) in options { option value=(value) { (label) } } } } }
}

/// The optional end of a grant.
pub(crate) fn end_date(now_ms: u64) -> Markup {
    let tomorrow = utc(now_ms + 24 * 60 * 60 * 1000);
    html! {
        label {
            "End date (00:00 UTC; empty for none)"
            input type="date" name="until" min=[tomorrow.split('T').next()] max="9999-12-31";
        }
    }
}

pub(crate) fn section(title: &str, body: Markup) -> Markup {
    html! { section data-key=(title) { h2 { (title) } (body) } }
}

/// Renders links to the parts of one page, each with its label and whether it is shown now.
pub(crate) fn tabs<'a>(name: &str, all: impl IntoIterator<Item = (String, &'a str, bool)>) -> Markup {
    html! {
        nav.tabs aria-label=(name) data-key=(name) {
            @for (href, label, is_current) in all { a href=(href) aria-current=[is_current.then_some("page")] { (text(label)) } }
        }
    }
}

/// Names with their values.
pub(crate) fn facts<'a>(all: impl IntoIterator<Item = (&'a str, Markup)>) -> Markup {
    html! { dl.facts { @for (name, value) in all { div { dt { (text(name)) } dd { (value) } } } } }
}

/// A form that makes a change and returns to this page, unless `hidden` names another as `next`.
pub(crate) fn form(visit: &Visit, action: &str, hidden: &[(&str, &str)], controls: Markup) -> Markup {
    html! {
        form method="post" action=(action) data-change data-key=(action) {
            input type="hidden" name="token" value=(visit.viewer.token());
            @if hidden.iter().all(|(name, _)| *name != "next") { input type="hidden" name="next" value=(visit.here()); }
            @for (name, value) in hidden { input type="hidden" name=(name) value=(value); }
            (controls)
        }
    }
}

/// Renders a disabled first button. Pressing Enter in a field activates a form's first button, and in a form with two
/// opposite choices it should activate neither.
pub(crate) fn no_default_button() -> Markup {
    html! { button disabled hidden {} }
}

/// Formats a time like `2027-01-31 14:05 UTC`.
pub(crate) fn date(time_ms: u64) -> Markup {
    let exact = utc(time_ms);
    let minutes = exact.rsplit_once(':').map_or(&*exact, |(minutes, _)| minutes);
    html! { time datetime=(exact) title=(exact) { (minutes.replace('T', " ")) " UTC" } }
}

/// Formats a time as [`date`] does, for a report that has it in RFC 3339. Other text stays as it is.
pub(crate) fn reported_date(reported: &str) -> Markup {
    parse_utc(reported).map_or_else(|| text(reported), date)
}

/// Formats a time like `3 min ago`.
pub(crate) fn ago(time_ms: u64, now_ms: u64) -> Markup {
    let exact = utc(time_ms);
    html! { time datetime=(exact) title=(exact) { (span(now_ms.saturating_sub(time_ms))) " ago" } }
}

/// A length of time, in its two largest units.
pub(crate) fn span(ms: u64) -> String {
    let seconds = ms / 1000;
    let minutes = ms / 60_000;
    let hours = ms / 3_600_000;
    let days = ms / 86_400_000;
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds} s"),
        (0, 0, _) => format!("{minutes} min"),
        (0, _, _) => format!("{hours} h {} min", minutes % 60),
        _ => format!("{days} d {} h", hours % 24),
    }
}

/// Formats a number like `1,234,567`.
pub(crate) fn number(value: impl TryInto<u64>) -> String {
    grouped(value.try_into().unwrap_or(0))
}

pub(crate) fn offsets(first: i64, last: i64) -> String {
    if first == last { first.to_string() } else { format!("{first}–{last}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_peoples_text_stays_text() {
        assert_eq!(text("<b a=\"&\">\u{2069}\u{202e}x").into_string(), "<bdi>&lt;b a=&quot;&amp;&quot;&gt;  x</bdi>");
        assert!(topic_link("a&b=\"#").into_string().starts_with("<a href=\"/ui/topic?name=a%26b%3D%22%23\">"));
    }

    #[test]
    fn numbers_and_times_are_easy_to_read() {
        assert_eq!([0, 999, 1_000, 12_345_678].map(number), ["0", "999", "1,000", "12,345,678"]);
        assert_eq!([999, 60_000, 3_660_000, 90_000_000].map(span), ["0 s", "1 min", "1 h 1 min", "1 d 1 h"]);
        assert_eq!([999, 1_500, 999_999, u64::MAX].map(size), ["999 B", "1.5 kB", "1.0 MB", "18.4 EB"]);
        assert!(date(1_700_000_000_000).into_string().ends_with(">2023-11-14 22:13 UTC</time>"));
    }
}
