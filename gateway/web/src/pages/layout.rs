//! This module renders the frame around every page's content, and the sign-in form.

use super::widgets::{Tone, badge, text};
use super::{Page, Visit, dropped, menu};
use crate::paths::{SIGN_IN, SIGN_OUT, TO_PROVIDER};
use crate::request::{Fields, link};
use crate::sessions::Notice;
use maud::{DOCTYPE, Markup, html};
use waybill_types::plural::count;

/// Wraps a page in its header and menu. The script refreshes the elements `menu` and `content`, and also `notice` after
/// a change.
pub(crate) fn frame(visit: &Visit, page: &Page, notice: Option<Notice>) -> Markup {
    let ledgers = visit.ledgers();
    let unwritable: usize = visit.unwritable().iter().map(|(_, stalled)| stalled.partitions.len()).sum();
    let is_clerk = visit.viewer.is_clerk();
    let body = html! {
        a.skip href="#content" { "Skip to content" }
        header.top {
            a.brand href="/" { img src="/ui/icon.svg" alt="" width="26" height="26"; "Waybill" }
            span.where { strong { (text(&ledgers.org)) } @if !is_clerk { " · node " (ledgers.node.0) } }
            button #live type="button" title="Pause or resume live updates" data-refreshes=(page.is_live) hidden { "Live" }
            @if let Some(principal) = visit.viewer.principal() {
                form method="post" action=(SIGN_OUT) {
                    input type="hidden" name="token" value=(visit.viewer.token());
                    span { (text(principal.user())) }
                    button { "Sign out" }
                }
            } @else {
                span title="To make changes, sign in at this node's web.listener" { (badge(Tone::Neutral, "read-only")) }
            }
        }
        (menu::render(visit))
        div #notice role="status" tabindex="-1" {
            @match notice {
                Some(Notice::Done(done, secret)) => p.good {
                    (text(done)) @if let Some(secret) = secret { " " code.secret { (secret) } }
                },
                Some(Notice::Refused(reason)) => p.bad { "Not done: " (text(reason)) },
                None => {},
            }
        }
        main #content tabindex="-1" {
            // A clerk is told in the form that sends files, if it concerns her.
            @if unwritable > 0 && !is_clerk {
                p #unwritable .bad data-key="unwritable" {
                    (count(unwritable, "partition")) " cannot be written. " a href="/" { "See whom they wait for." }
                }
            }
            h1 { (text(&page.title)) }
            @for warning in &visit.missing.0 { p.warning { "Not final yet: " (text(warning)) } }
            (page.body)
        }
        dialog #dropped aria-label="Verification of a receipt" data-action=(dropped::PATH) data-bytes-max=(dropped::BYTES_MAX) {
            form method="dialog" { h2 { bdi {} } button { "Close" } }
            div role="status" {}
        }
    };
    document(&format!("{} · {}", page.title, ledgers.org), body)
}

/// Strangers see this page, so it says nothing about the node.
pub(crate) fn sign_in(fields: &Fields, refusal: Option<&str>, takes_passwords: bool, has_provider: bool) -> Markup {
    let body = html! {
        main.sign-in {
            form.card method="post" action=(SIGN_IN) {
                h1.brand { img src="/ui/icon.svg" alt="" width="26" height="26"; "Waybill" }
                @if let Some(refusal) = refusal { p.bad role="alert" { (refusal) } }
                @if has_provider {
                    a.provider href=(link(TO_PROVIDER, &[("next", fields.next())])) { "Continue with single sign-on" }
                }
                @if takes_passwords {
                    p.quiet { "Sign in with the name and password that your administrator has given you." }
                    input type="hidden" name="next" value=(fields.next());
                    label {
                        "User"
                        input name="user" value=(fields.text("user")) autocomplete="username" autocapitalize="none"
                            required autofocus[!has_provider];
                    }
                    label { "Password" input name="password" type="password" autocomplete="current-password" required; }
                    button.primary[!has_provider] { "Sign in" }
                } @else if !has_provider {
                    p.quiet { "This node takes no passwords, and web.oidc.client.id is not set." }
                }
            }
        }
    };
    document("Sign in", body)
}

/// Renders a page that forwards the browser to `next`, so that the navigation starts from our own site.
pub(crate) fn onward(next: &str) -> Markup {
    let body = html! {
        meta http-equiv="refresh" content={ "0; url=" (next) };
        main.sign-in { a href=(next) { "Continue" } }
    };
    document("Signed in", body)
}

fn document(title: &str, body: Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · Waybill" }
                link rel="icon" href="/ui/icon.svg";
                link rel="stylesheet" href="/ui/page.css";
                script type="module" src="/ui/page.js" {}
            }
            body { (body) }
        }
    }
}
