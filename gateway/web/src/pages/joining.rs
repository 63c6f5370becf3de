//! Lists the changes of the network that await approval, and this node's invitations.
//!
//! There is no button to approve a change. Approval needs the organisation's root, and a login must never stand in for
//! the root.

use super::Visit;
use crate::actions::{INVITE, UNINVITE};
use crate::pages::lists::List;
use crate::pages::widgets::{Tone, badge, choice, confirmed, form, panel, reported_date, section, text};
use maud::{Markup, html};
use waybill_admin::status::{Approval, approvals, invitations};

/// Renders the pending changes, or nothing if there are none. With `only_ours`, only the changes that wait for our
/// organisation are included.
pub(super) fn pending(visit: &Visit, only_ours: bool) -> Markup {
    let mut all = approvals(&visit.site.broker);
    all.retain(|approval| approval.needs_us || !only_ours);
    let list = List::new(visit, "approvals", &all).text("Organisation", |it| it.organisation.clone());
    let list = list.cards("", |it| (it.words.clone(), card(it)));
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

/// Renders this node's invitations, or nothing if there are none.
pub(super) fn invited(visit: &Visit) -> Markup {
    let mut all = invitations(&visit.site.broker);
    all.sort_by_key(|it| it.state != "open");
    let may_withdraw = visit.viewer.may_decide_for_partners().is_ok();
    let list = List::new(visit, "invitations", &all).text("Invited", |it| it.organisation.clone());
    let list = list.text("Code", |it| it.state.clone()).table(["Invited", "Code", "Words", ""], "", |it| {
        let is_open = it.state == "open";
        let hidden = [("partner", &*it.organisation)];
        let state = html! { (it.state) @if is_open { " until " } @else { " at " } (reported_date(&it.time)) };
        let withdrawal = html! { @if is_open && may_withdraw { (confirmed(visit, "Withdraw", UNINVITE, &hidden)) } };
        (it.words.clone(), [text(&it.organisation), state, text(&it.words), withdrawal])
    });
    html! { @if !all.is_empty() { (section("Invitations", list)) } }
}

/// The form that makes an invitation's code, if the viewer may.
pub(super) fn inviting(visit: &Visit) -> Markup {
    let controls = html! {
        label { "Organisation" input name="partner" autocapitalize="none" required; }
        (choice("Joins as", "joins-as", &[("member", "a member"), ("core", "part of the core")]))
        button.primary { "Create a code" }
        p.quiet { "The core sequences the network's ledgers and approves who joins. A member keeps only its own topics and those shared with it." }
    };
    html! { @if visit.viewer.may_decide_for_partners().is_ok() { (panel("Invite", form(visit, INVITE, &[], controls))) } }
}
