//! Changes of the network that wait for approval, and this node's invitations.
//!
//! There is no button: approving takes the organisation's root, which a login to the page must not stand for.

use super::Visit;
use crate::status::{Approval, approvals, invitations};
use crate::web::lists::{cards, paged, table};
use crate::web::widgets::{Tone, badge, section, text};
use maud::{Markup, html};

/// Nothing if there are none, or with `only_ours` none that waits for our organisation.
pub(super) fn pending(visit: &Visit, only_ours: bool) -> Markup {
    let mut all = approvals(&visit.site.broker);
    all.retain(|approval| approval.needs_us || !only_ours);
    let list = paged(visit, "approvals", &all, |shown| cards(shown.iter().map(|it| (it.words.clone(), card(it))), ""));
    html! { @if !all.is_empty() { (section("Waiting for approval", list)) } }
}

fn card(Approval { organisation, change, words, proposed_by, waits_for, needs_us, .. }: &Approval) -> Markup {
    html! {
        header {
            h3 { (text(change)) }
            @if *needs_us { (badge(Tone::Warning, "waits for us")) }
        }
        p { "Proposed by " (text(proposed_by)) ". It waits for " (text(waits_for)) "." }
        p { "Compare these words with " (text(organisation)) ": " strong { (words) } }
        @if *needs_us {
            p { "To agree, run " code { "waybill approve " (organisation) " " (words) } " on this node's machine." }
        }
    }
}

/// Nothing if there are none.
pub(super) fn invited(visit: &Visit) -> Markup {
    let all = invitations(&visit.site.broker);
    let list = paged(visit, "invitations", &all, |shown| {
        let rows = shown.iter().map(|it| {
            let state = format!("{} {} {}", it.state, if it.state == "open" { "until" } else { "at" }, it.time);
            (it.words.clone(), [text(&it.organisation), text(state), text(&it.words)])
        });
        table(["Invited", "Code", "Words"], rows, "")
    });
    html! { @if !all.is_empty() { (section("Invitations", list)) } }
}
