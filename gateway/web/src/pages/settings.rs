//! Shows a topic's settings, and the forms that change or delete the topic.

use super::Visit;
use crate::actions::{ADD_PARTITIONS, CONFIGURE_TOPIC, DELETE_TOPIC};
use crate::pages::lists::table;
use crate::pages::widgets::{Tone, badge, form, panel, text};
use maud::{Markup, html};
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::state_machine::conditions;
use waybill_node::names::NamedTopic;
use waybill_node::policy::settings::{TOPIC_SETTINGS, TopicSetting, default_of, no_effect};
use waybill_types::conditions::Sealing;

/// Sealing, contract and pulls, if the viewer may see settings.
pub(super) fn facts(visit: &Visit, named: &NamedTopic) -> Vec<(&'static str, Markup)> {
    if !visit.viewer.sees_settings(named) {
        return Vec::new();
    }
    let conditions = conditions(&named.topic.policy.settings, visit.system.rules());
    let sealing = match conditions.sealing {
        None => "none",
        Some(Sealing::KeyOnPull) => "key on pull",
        Some(Sealing::KeyOnReceipt) => "key on receipt",
    };
    let contract =
        conditions.contract.map_or("none".into(), |it| format!("{} ({:.8})", it.name, it.module.to_string()));
    let pulls = if named.topic.is_lazy() { "on demand (lazy)" } else { "at once" };
    vec![("Sealing", text(sealing)), ("Contract", text(contract)), ("Partners pull", text(pulls))]
}

/// Lists the topic's own settings, followed by a folded list of the defaults that have an effect.
pub(super) fn list(visit: &Visit, named: &NamedTopic) -> Markup {
    if !visit.viewer.sees_settings(named) {
        return html! { p.empty { "Settings need the permission DescribeConfigs on the topic." } };
    }
    let given = &named.topic.policy.settings;
    let own = |setting: &TopicSetting| given.iter().find(|(name, _)| name == setting.name).map(|(_, value)| &**value);
    let row = |setting: &TopicSetting| {
        let value = html! {
            (text(own(setting).unwrap_or(default_of(given, setting))))
            @if no_effect(given, setting.name).is_some() { " " (badge(Tone::Warning, "no effect")) }
        };
        (setting.name.to_owned(), [text(setting.name), value, html! { div.quiet { (setting.documentation) } }])
    };
    let columns = ["Setting", "Value", "Meaning"];
    html! {
        (table(columns, TOPIC_SETTINGS.iter().filter(|it| own(it).is_some()).map(row), "Every setting has its default."))
        details { summary { "Defaults" } (table(columns, useful().filter(|it| own(it).is_none()).map(row), "")) }
    }
}

/// Renders the forms that the viewer has permission to use.
pub(super) fn forms(visit: &Visit, named: &NamedTopic) -> Markup {
    let may = |operation| visit.viewer.may_change(named, operation);
    let hidden = [("topic", &*named.name)];
    html! {
        @if may(AclOperation::AlterConfigs) {
            (panel("Change a setting", form(visit, CONFIGURE_TOPIC, &hidden, html! {
                label { "Setting" input name="setting" list="known-settings" autocapitalize="none" required; }
                datalist #known-settings { @for setting in useful() { option value=(setting.name) {} } }
                label { "Value (empty for the default)" input name="value" autocapitalize="none"; }
                button.primary { "Save setting" }
            })))
        }
        @if may(AclOperation::Alter) && !named.topic.has_files() {
            (panel("Add partitions", form(visit, ADD_PARTITIONS, &hidden, html! {
                label { "New total" input name="partitions" type="number" min=(named.topic.partitions.len() + 1) required; }
                button.primary { "Save total" }
                p.quiet { "Partitions cannot be removed again, and record keys may map to other partitions afterwards." }
            })))
        }
        @if may(AclOperation::Delete) {
            (panel("Delete", form(visit, DELETE_TOPIC, &[hidden[0], ("shown", &named.topic.id.to_string())], html! {
                label { "Type the topic's name" input name="confirmation" autocomplete="off" autocapitalize="none" required; }
                button.danger { "Delete the topic and its records" }
            })))
        }
    }
}

fn useful() -> impl Iterator<Item = &'static TopicSetting> {
    TOPIC_SETTINGS.iter().filter(|setting| setting.obeyed && !setting.is_internal())
}
