//! Trigger files, which tell an importer that its data is complete. `send` sends them after all other files.

use super::inputs::Input;
use std::cmp::Reverse;
use std::collections::HashMap;
use waybill_folders::Patterns;
use waybill_folders::TRIGGER_METADATA;
use waybill_ledger::manifest::Metadata;
use waybill_types::Offset;

/// Removes the triggers from `inputs`. Those of a folder come before those of the folders above it.
pub(super) fn take(inputs: &mut Vec<Input>, patterns: &[Patterns]) -> Vec<Input> {
    let mut triggers: Vec<_> =
        inputs.extract_if(.., |input| patterns.iter().any(|it| it.matches(&input.name))).collect();
    triggers.sort_by_key(|trigger| Reverse(folders(&trigger.name).count()));
    triggers
}

/// Adds what makes a sink wait for the sender's earlier files.
pub(super) fn marked(mut metadata: Metadata) -> Metadata {
    metadata.insert(TRIGGER_METADATA.0.into(), TRIGGER_METADATA.1.into());
    metadata
}

/// Has an unchanged trigger sent again, unless the topic has it after all `data` in its folder and below. One without such data
/// is always sent: `end` is where the topic ended when the command began.
pub(super) fn renew<'a>(triggers: &mut [Input], data: impl Iterator<Item = (&'a str, Offset)>, end: Offset) {
    let mut newest = HashMap::<&str, Offset>::new();
    for (name, offset) in data {
        for folder in folders(name) {
            newest.entry(folder).and_modify(|known| *known = offset.max(*known)).or_insert(offset);
        }
    }
    for trigger in triggers {
        let of_data = folders(&trigger.name).last().and_then(|folder| newest.get(folder));
        trigger.resend_before = of_data.map_or(end, |offset| offset + 1).max(trigger.resend_before);
    }
}

/// The folders on the way to a name, beginning with the empty one.
fn folders(name: &str) -> impl Iterator<Item = &str> {
    std::iter::once("").chain(name.match_indices('/').map(|(slash, _)| &name[..=slash]))
}
