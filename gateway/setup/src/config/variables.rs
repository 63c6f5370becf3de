//! Maps settings to `WAYBILL_…` environment variables, and detects misspelt variables.
//!
//! Others use the prefix too: Kubernetes sets `WAYBILL_PORT` and `WAYBILL_SERVICE_HOST` for a service of that name, and
//! scripts have variables of their own. Only a near miss of a setting is therefore refused.

use super::example::Example;
use std::collections::BTreeSet;

pub(super) const PREFIX: &str = "WAYBILL_";

/// What to do about a variable.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It is a setting, or lacks the prefix.
    Fine,
    /// It is a near miss of this variable.
    Misspelt(String),
    /// It has the prefix, and no effect on this process.
    Unknown,
}

/// The variable that overrides a setting.
pub(super) fn of(setting: &str) -> String {
    format!("{PREFIX}{}", setting.to_uppercase().replace('.', "_"))
}

/// Compares a variable with the settings that this process reads.
pub(super) fn judge(variable: &str, settings: &BTreeSet<String>) -> Verdict {
    let Some(name) = variable.strip_prefix(PREFIX) else { return Verdict::Fine };
    let is_variable_of = |setting: &str| of(setting) == variable;
    if settings.iter().any(|setting| is_variable_of(setting)) || cfg!(feature = "misbehave") && name == "MISBEHAVE" {
        return Verdict::Fine;
    }
    if variable == waybill_identity::key_file::ROOT_VARIABLE {
        return Verdict::Fine;
    }
    // A node and its connector may share an environment. A number at the end is not a typing error.
    if Example::ALL.iter().flat_map(Example::settings).any(|setting| is_variable_of(&setting.name))
        || name.ends_with(|last: char| last.is_ascii_digit())
    {
        return Verdict::Unknown;
    }
    // Compare a variable only with its own webhook's settings, because another webhook's name may differ by just one
    // letter.
    let is_comparable =
        |setting: &&String| match setting.strip_prefix("webhooks.").and_then(|rest| rest.split_once('.')) {
            Some((webhook, _)) => variable.starts_with(&of(&format!("webhooks.{webhook}."))),
            None => true,
        };
    let typed = letters(name);
    let near = settings.iter().filter(is_comparable).filter_map(|setting| {
        let meant = letters(setting);
        let edits = strsim::damerau_levenshtein(&typed, &meant);
        (edits <= if meant.len() < 8 { 1 } else { 2 }).then_some((edits, setting))
    });
    near.min().map_or(Verdict::Unknown, |(_, setting)| Verdict::Misspelt(of(setting)))
}

/// A name without case and separators.
fn letters(name: &str) -> String {
    name.chars().filter(|letter| letter.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judge_for(example: &Example, name: &str) -> Verdict {
        let settings = example.settings().into_iter().map(|setting| setting.name);
        judge(&format!("{PREFIX}{name}"), &settings.collect())
    }

    #[test]
    fn a_near_miss_is_misspelt() {
        for (typed, meant) in [
            ("NUM_PARTITION", "num.partitions"),
            ("NUM_PARTITOINS", "num.partitions"),
            ("num.partitions", "num.partitions"),
            ("DATADIR", "data.dir"),
            ("LISTENER", "listeners"),
            ("ADVERTIZED_LISTENER", "advertised.listeners"),
            ("HTTP__LISTNER", "http.listener"),
            ("WEBHOOKS_BILLING_URI", "webhooks.billing.url"),
        ] {
            assert_eq!(judge_for(&Example::NODE, typed), Verdict::Misspelt(of(meant)), "{typed}");
        }
    }

    #[test]
    fn variables_of_kubernetes_scripts_and_other_processes_are_not_refused() {
        let names = "SERVICE_HOST SERVICE_PORT SERVICE_PORT_KAFKA PORT PORT_9092_TCP PORT_9092_TCP_ADDR CONNECTOR_PORT HTTP_PORT \
                     CONNECTOR_SERVICE_HOST PEER_PORT 0_PORT BIN COMPAT COMPAT_FULL CI_RUN TEST_INSIDE VERSION HOME DATA LISTENERS_2 \
                     WEBHOOKS_FILLING_URL";
        for example in &Example::ALL {
            for name in names.split_whitespace() {
                assert_eq!(judge_for(example, name), Verdict::Unknown, "{name}");
            }
        }
        assert_eq!(judge_for(&Example::CONNECTOR, "CONNECTOR_NODE"), Verdict::Unknown);
        assert_eq!(judge_for(&Example::NODE, "CONNECTOR_NODE"), Verdict::Fine);
    }
}
