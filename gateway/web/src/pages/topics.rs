//! This page lists topics, with the form that creates one.

use super::partitions::rate;
use super::{Page, Visit};
use crate::actions::CREATE_TOPIC;
use crate::pages::lists::{List, search};
use crate::pages::widgets::{Tone, badge, choice, count, folded, form, number, panel, text, topic_link};
use maud::{Markup, html};
use waybill_admin::topics::{self, Usage};
use waybill_ledger::state_machine::{Topic, Unaccepted};
use waybill_node::names::NamedTopic;
use waybill_types::OrgId;
use waybill_types::access::PartnerOperation;

pub(super) fn page(visit: &Visit) -> Page {
    let search = search(visit, "Topic or owner");
    let mut topics = visit.viewer.topics();
    topics.sort_unstable_by(|left, right| left.name.cmp(&right.name));
    let usage = |named: &NamedTopic| Usage::of(visit.ledgers(), named.topic.ledgers());
    let list = List::new(visit, "page", &topics)
        .alone()
        .text("Topic", |named| named.name.clone())
        .text("Owner", |named| named.topic.owner.to_string())
        .number("Partitions", |named| named.topic.partitions.len() as u64)
        .number("Stored", |named| usage(named).stored_bytes)
        .number("Throughput", |named| usage(named).recent_bytes);
    let empty = "There are no topics that you may see.";
    let list =
        list.table(["Topic", "Owner", "Partitions", "Stored", "Throughput", "Readers", "Writers"], empty, |named| {
            let usage = usage(named);
            let cells = [
                topic_link(&named.name),
                text(&named.topic.owner),
                html! { (number(named.topic.partitions.len())) },
                html! { (usage.stored()) },
                html! { (rate(usage.recent_bytes)) },
                partners(visit, &named.topic, PartnerOperation::Read).unwrap_or_default(),
                partners(visit, &named.topic, PartnerOperation::Write).unwrap_or_default(),
            ];
            (named.name.clone(), cells)
        });
    // Every user but a clerk gets the form, since an ACL may allow them to create some particular name.
    let may_try = !visit.viewer.is_clerk() && visit.viewer.session().is_ok_and(|session| session.trades());
    Page::new("Topics", html! { div.tools { (search) @if may_try { (creating(visit)) } } (list) })
}

/// Renders the organisations besides the owner that are currently granted `operation`, if there are any.
pub(super) fn partners(visit: &Visit, topic: &Topic, operation: PartnerOperation) -> Option<Markup> {
    let granted = topics::partners(&visit.system, topic, operation, visit.now_ms);
    let allowed: Vec<_> = granted.map(|org| partner(visit, topic, org)).collect();
    let summary = count(allowed.len(), "partner");
    (!allowed.is_empty()).then(|| folded(allowed, summary))
}

/// A partner's name, marked if it does not accept the topic.
pub(super) fn partner(visit: &Visit, topic: &Topic, org: &OrgId) -> Markup {
    let tone = |why| if why == Unaccepted::Declined { Tone::Bad } else { Tone::Neutral };
    html! {
        (text(org))
        @if let Some(why) = visit.system.why_unaccepted(topic, org) { " " (badge(tone(why), &why.to_string())) }
    }
}

fn creating(visit: &Visit) -> Markup {
    let settings = &visit.site.broker.settings;
    let usual = format!("default ({})", settings.default_ordering);
    let readers = &settings.default_readers;
    let readers: Vec<_> = readers.iter().filter(|org| **org != visit.ledgers().org).map(|org| org.as_str()).collect();
    let controls = html! {
        label { "Name" input name="topic" autocapitalize="none" required; }
        label { "Partitions" input name="partitions" type="number" min="1" placeholder=(settings.default_partitions); }
        (choice("Content", "waybill.content", &[("", "records"), ("files", "files")]))
        (choice("Ordering", "waybill.ordering", &[("", &usual), ("network", "network"), ("owner", "owner"), ("auto", "auto")]))
        (choice("Partners pull", "waybill.pull", &[("", "at once"), ("lazy", "on demand (lazy)")]))
        (choice("Sealing", "waybill.sealing", &[("", "none"), ("key-on-pull", "key on pull"), ("key-on-receipt", "key on receipt")]))
        (choice("Batch metadata goes to", "waybill.visibility", &[("", "the whole network"), ("parties", "the parties only")]))
        label { "Other settings, one a line" textarea name="settings" placeholder="retention.ms=604800000" autocapitalize="none" {} }
        p.quiet {
            "Several organisations sequence a network topic, and only ours an owner topic. An auto topic is ours until it is shared. \
             Sealing encrypts the stored batches."
        }
        @if !readers.is_empty() { p.quiet { "By this node's default.readers, " (text(readers.join(", "))) " may read it." } }
        button.primary { "Create" }
    };
    panel("New topic", form(visit, CREATE_TOPIC, &[], controls))
}
