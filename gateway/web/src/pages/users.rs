//! This page lists the organisation's clerks, its users with passwords, and its ACLs.

use super::{Page, Unavailable, Visit, clerks};
use crate::actions::{CREATE_ACL, DELETE_ACL, DELETE_USER, SET_PASSWORD};
use crate::pages::lists::{List, search};
use crate::pages::widgets::{Tone, badge, choice, confirmed, form, panel, section, text};
use maud::{Markup, html};
use waybill_ledger::organisation::{Acl, PatternKind};

const OPERATIONS: [&str; 9] =
    ["Read", "Write", "Describe", "Create", "Delete", "Alter", "DescribeConfigs", "AlterConfigs", "All"];

pub(super) fn page(visit: &Visit) -> Result<Page, Unavailable> {
    visit.viewer.sees_cluster().map_err(Unavailable::Forbidden)?;
    let may_change = visit.viewer.may_change_users();
    let body = html! {
        div.tools { (search(visit, "User or resource")) @if may_change { (clerks::adding(visit, "")) (new_password(visit)) (new_acl(visit)) } }
        (clerks::list(visit, |_| true))
        (section("Users with a password", users(visit, may_change)))
        (section("ACLs", acls(visit, may_change)))
    };
    Ok(Page::new("Users", body))
}

pub(super) fn permission(allow: bool, what: &str) -> Markup {
    if allow { badge(Tone::Good, &format!("may {what}")) } else { badge(Tone::Bad, &format!("may not {what}")) }
}

pub(super) fn removal(
    visit: &Visit,
    Acl { resource, pattern, name, principal, host, operation, allow }: &Acl,
) -> Markup {
    let hidden: [(_, &str); 7] = [
        ("kind", &format!("{resource:?}")),
        ("pattern", &format!("{pattern:?}")),
        ("resource", name),
        ("principal", principal),
        ("host", host),
        ("operation", &format!("{operation:?}")),
        ("allow", &allow.to_string()),
    ];
    confirmed(visit, "Remove", DELETE_ACL, &hidden)
}

fn users(visit: &Visit, may_change: bool) -> Markup {
    let users = visit.ledgers().organisation().users();
    let permissions = &visit.site.broker.settings.permissions;
    let list = List::new(visit, "users", &users).text("User", |(name, _)| name.clone());
    list.table(["User", "Role", ""], "No user has a password.", |(name, _)| {
        let is_super = permissions.super_users.contains(&format!("User:{name}"));
        let is_clerk = visit.ledgers().organisation().partners_of_clerk(name).is_some();
        let deletion = html! { @if may_change { (confirmed(visit, "Delete", DELETE_USER, &[("user", name)])) } };
        (
            name.clone(),
            [
                text(name),
                text(if is_super {
                    "super user"
                } else if is_clerk {
                    "clerk"
                } else {
                    "user"
                }),
                deletion,
            ],
        )
    })
}

fn acls(visit: &Visit, may_change: bool) -> Markup {
    let acls = visit.ledgers().organisation().acls();
    let list = List::new(visit, "acls", &acls)
        .text("User", |acl| acl.principal.clone())
        .text("Permission", |acl| format!("{:?}", acl.operation))
        .text("Resource", |acl| format!("{:?} {}", acl.resource, acl.name))
        .table(["User", "Permission", "Resource", "From host", ""], "There are no ACLs.", |acl| {
            let star = if acl.pattern == PatternKind::Prefixed { "*" } else { "" };
            let cells = [
                text(&acl.principal),
                permission(acl.allow, &format!("{:?}", acl.operation)),
                html! { span.quiet { (format!("{:?} ", acl.resource)) } (text(&acl.name)) (star) },
                text(&acl.host),
                html! { @if may_change { (removal(visit, acl)) } },
            ];
            (format!("{acl:?}"), cells)
        });
    let is_open = visit.site.broker.settings.permissions.allow_without_acl;
    html! { p.quiet { "A resource without ACLs is open to " (if is_open { "every user." } else { "super users only." }) } (list) }
}

fn new_password(visit: &Visit) -> Markup {
    let controls = html! {
        label { "New or existing user" input name="user" autocomplete="off" autocapitalize="none" required; }
        label { "Password" input name="password" type="password" autocomplete="new-password" required; }
        button.primary { "Save password" }
    };
    panel("Set a password", form(visit, SET_PASSWORD, &[], controls))
}

fn new_acl(visit: &Visit) -> Markup {
    let controls = html! {
        label { "User" input name="principal" autocapitalize="none" required; }
        (choice("Permission", "allow", &[("true", "may"), ("false", "may not")]))
        (choice("Operation", "operation", &OPERATIONS.map(|it| (it, it))))
        (choice("Resource", "kind", &["Topic", "Group", "Cluster", "TransactionalId"].map(|it| (it, it))))
        label { "Name, prefix-* or *" input name="resource" autocapitalize="none"; }
        label { "From host" input name="host" placeholder="any"; }
        button.primary { "Save ACL" }
        p.quiet {
            "A consumer needs Read on its topic and on its group. The first ACL of a resource closes it to all other users, \
             except super users."
        }
    };
    panel("Add an ACL", form(visit, CREATE_ACL, &[("pattern", "Literal")], controls))
}
