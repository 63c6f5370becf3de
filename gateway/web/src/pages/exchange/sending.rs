//! Renders the form that sends files, and says in it who will get them. The page's script does the sending.

use super::channels::label;
use crate::pages::Visit;
use crate::pages::widgets::text;
use crate::transfers::{self, recipients_digest};
use maud::{Markup, html};
use waybill_broker::files::Outlook;
use waybill_ledger::organisation::AclOperation;
use waybill_node::names::NamedTopic;
use waybill_types::OrgId;
use waybill_types::access::PartnerOperation;
use waybill_types::plural::{agreeing, enumerated};

/// Returns those of the topics that are still meant for a partner. One that has only read there earlier is not.
pub(super) fn open_to<'a>(visit: &Visit, topics: &'a [NamedTopic], partner: &OrgId) -> Vec<&'a NamedTopic> {
    topics.iter().filter(|named| named.topic.grants(partner, PartnerOperation::Read, visit.now_ms)).collect()
}

/// Renders the form for those of the topics that the viewer may write to, or returns `None` if there are none. `more`
/// has further fields.
pub(in crate::pages) fn form(visit: &Visit, topics: &[&NamedTopic], more: Markup) -> Option<Markup> {
    let session = visit.viewer.session().ok()?;
    let ledgers = visit.ledgers();
    let writable = topics.iter().filter(|named| session.may_use(named, AclOperation::Write));
    let with_outlook = |named: &&NamedTopic| {
        ledgers
            .partition(&named.topic, 0)
            .ok()
            .map(|partition| (visit.viewer.with_full_name(NamedTopic::clone(named)), Outlook::of(ledgers, &partition)))
    };
    let choices = Vec::from_iter(writable.filter_map(with_outlook));
    let destination = match &choices[..] {
        [] => return None,
        [(named, outlook)] => html! {
            input type="hidden" name="topic" value=(named.name) data-told=(recipients_digest(outlook));
            p.recipients { "Sending as " strong { (text(label(named))) } ". " (recipients(visit, named, outlook)) }
        },
        several => html! {
            fieldset {
                legend { "Send as" }
                @for (named, outlook) in several {
                    label.option data-key=(named.name) {
                        input type="radio" name="topic" value=(named.name) data-told=(recipients_digest(outlook)) required;
                        span { strong { (text(label(named))) } ". " (recipients(visit, named, outlook)) }
                    }
                }
            }
        },
    };
    Some(html! {
        form.send method="dialog" data-upload=(transfers::UPLOAD) data-key="send" {
            input type="hidden" name="token" value=(visit.viewer.token());
            label.files { "Files to send: drop them on this page, or choose them" input type="file" name="files" multiple required; }
            (destination)
            (more)
            button.primary { "Send" }
            // The script lists the chosen files here, and a refresh leaves them alone.
            ul.chosen data-kept {}
            noscript { "Sending needs JavaScript." }
        }
    })
}

/// Says who will get the files, or what is in the way.
fn recipients(visit: &Visit, named: &NamedTopic, outlook: &Outlook) -> Markup {
    let Outlook { recipients, unanswered, declined } = outlook;
    let obstacle = |sentence: String| html! { span.status data-tone="bad" { span { (text(sentence)) } } };
    if let Some(why) = outlook.why_nobody() {
        return obstacle(format!("No partner will get these files, because {why}."));
    }
    if named.topic.is_held(&visit.ledgers().org, PartnerOperation::Write) {
        return obstacle(format!("These files cannot be sent now, because {} has paused that.", named.topic.owner));
    }
    if visit.unwritable().iter().any(|(_, stalled)| stalled.topic.id == named.topic.id) {
        return obstacle("These files cannot be sent at the moment. If that lasts, tell your administrator.".into());
    }
    let except = |orgs: &[String], rest: &str| {
        html! { @if !orgs.is_empty() { " " (text(enumerated(orgs))) " " (agreeing(orgs.len(), "has", "have")) (rest) } }
    };
    html! {
        (text(enumerated(recipients))) " will get these files."
        (except(unanswered, " not accepted them yet."))
        (except(declined, " declined them."))
    }
}
