//! Lists the clerks, with the forms that add and remove one.

use super::Visit;
use crate::actions::{ADD_CLERK, REMOVE_CLERK};
use crate::pages::lists::List;
use crate::pages::widgets::{confirmed, form, panel, section, text};
use maud::{Markup, html};
use waybill_admin::operations::clerks::Clerk;

/// Lists the clerks that have partners and pass the filter, if there are any.
pub(super) fn list(visit: &Visit, filter: impl Fn(&Clerk) -> bool) -> Markup {
    let mut all = Clerk::all(&visit.site.broker);
    all.retain(|clerk| !clerk.partners.is_empty() && filter(clerk));
    let list = List::new(visit, "clerks", &all)
        .text("Clerk", |it| it.user.clone())
        .text("Partners", |it| it.partners.join(", "));
    let list = list.table(["Clerk", "Partners", "Change"], "", |Clerk { user, partners, .. }| {
        let removal = html! { @if visit.viewer.may_change_users() { (confirmed(visit, "Remove", REMOVE_CLERK, &[("user", user)])) } };
        (format!("clerk {user}"), [text(user), text(partners.join(", ")), removal])
    });
    html! { @if !all.is_empty() { (section("Clerks", list)) } }
}

/// Renders the form that adds a clerk, with `partner` filled in.
pub(super) fn adding(visit: &Visit, partner: &str) -> Markup {
    let controls = html! {
        label { "Clerk's name" input name="user" autocomplete="off" autocapitalize="none" required; }
        label { "Clerk's password" input name="password" type="password" autocomplete="new-password"; }
        label { "Partners, with commas between them" input name="partners" value=(partner) autocapitalize="none" required; }
        button.primary { "Save clerk" }
        p.quiet {
            "A clerk sends to these partners and sees what they send, and may do nothing else. For an existing user, the partners \
             replace the earlier ones, and an empty password leaves the old one."
        }
    };
    panel("Add a clerk", form(visit, ADD_CLERK, &[], controls))
}
