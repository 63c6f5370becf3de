//! This module renders a batch's marked records. `assets/records.js` renders the same, so change both together.

use super::batches::{Batch, Excerpt, PAGES_MAX, Row};
use maud::{Markup, html};
use waybill_types::plural::count;

pub(super) fn part(batch: &Batch) -> Markup {
    let left_out = batch.marked.len() - batch.rows.len();
    let disclosed = batch.marked.len() + batch.others;
    let undisclosed = batch.story.chosen_from.map_or(0, |all| (all as usize).saturating_sub(disclosed));
    html! {
        div {
            @for row in &batch.rows { (record(row)) }
            @if left_out > 0 { (cut_note(&format!("{} in question", count(left_out, "more record")))) }
            @if batch.others > 0 {
                p.neighbours {
                    "This file also contains " (count(batch.others, "other record")) " of the same batch, open to anybody who has it."
                }
            }
            @if undisclosed > 0 {
                p.note { "This was sent together with " (count(undisclosed, "other record")) ", of which this file discloses nothing." }
            }
        }
    }
}

fn record(row: &Row) -> Markup {
    let Row { key, value, headers, .. } = row;
    html! {
        div.record.marked {
            p { span.label { "Key" } " " (text(key)) " " (reading(key)) }
            @for (name, value) in headers {
                p { span.label { "Header" } " " (text(name)) ": " (text(value)) " " (reading(value)) }
            }
            p {
                span.label { "Content" } " "
                span.note { @if let Some(value) = value { (count(value.bytes, "byte")) " (" (value.reading) ")" } @else { "none" } }
            }
            @if value.is_some() { p.document { (text(value)) } }
            @if row.is_cut() { (cut_note("the rest of this record")) }
        }
    }
}

/// A reading's text has no invisible characters, so it needs only to be kept from reordering what surrounds it.
fn text(excerpt: &Option<Excerpt>) -> Markup {
    html! { @if let Some(excerpt) = excerpt { span.bytes { bdi { (excerpt.start) } } } }
}

fn reading(excerpt: &Option<Excerpt>) -> Markup {
    html! { span.note { @if let Some(excerpt) = excerpt { "(" (excerpt.reading) ")" } @else { "none" } } }
}

fn cut_note(what: &str) -> Markup {
    html! {
        p.more { "Not printed, since a printout has room for about " (PAGES_MAX) " pages of content: " (what) ". The file has all of it." }
    }
}
