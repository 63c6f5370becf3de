//! Handles trigger files, which tell an importer that its data is complete. `send` sends them after all other files.

use super::inputs::Input;
use std::cmp::Reverse;
use std::collections::HashMap;
use waybill_folders::{Patterns, TRIGGER_METADATA, split_extension, stems_of};
use waybill_ledger::manifest::Metadata;
use waybill_types::Offset;

/// Removes the triggers from `inputs`, and returns them with those in deeper folders first.
pub(super) fn take(inputs: &mut Vec<Input>, patterns: &[Patterns]) -> Vec<Input> {
    let mut triggers: Vec<_> =
        inputs.extract_if(.., |input| patterns.iter().any(|it| it.matches(&input.name))).collect();
    triggers.sort_by_key(|trigger| Reverse(folders(&trigger.name).count()));
    triggers
}

/// Adds the metadata that marks a file as a trigger, which makes a sink wait for the sender's earlier files.
pub(super) fn marked(mut metadata: Metadata) -> Metadata {
    metadata.insert(TRIGGER_METADATA.0.into(), TRIGGER_METADATA.1.into());
    metadata
}

/// Marks each trigger to be sent again, even if unchanged, unless the topic already has it after its data.
///
/// A trigger's data is the files in `data` that it is named after or, if there are none, all files in its folder and
/// below. A trigger without any data is always sent. `end` is the topic's end offset when the command began.
pub(super) fn renew<'a>(triggers: &mut [Input], data: impl Iterator<Item = (&'a str, Offset)>, end: Offset) {
    let mut newest = HashMap::<&str, Offset>::new();
    for (name, offset) in data {
        for beginning in folders(name).chain(stems_of(name)) {
            newest.entry(beginning).and_modify(|known| *known = offset.max(*known)).or_insert(offset);
        }
    }
    for trigger in triggers {
        let of_namesakes = newest.get(split_extension(&trigger.name).0);
        let of_data = of_namesakes.or_else(|| newest.get(folders(&trigger.name).last()?));
        trigger.resend_before = of_data.map_or(end, |offset| offset + 1).max(trigger.resend_before);
    }
}

/// Returns the folder prefixes of a name, beginning with the empty prefix.
fn folders(name: &str) -> impl Iterator<Item = &str> {
    std::iter::once("").chain(name.match_indices('/').map(|(slash, _)| &name[..=slash]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_file_renews_its_own_trigger_and_that_of_its_folder() {
        let input = |name: &str| Input { name: name.into(), path: name.into(), size: Some(0), resend_before: 0 };
        let mut triggers = ["old.done", "new.csv.done", "_SUCCESS", "empty/_SUCCESS"].map(input);
        renew(&mut triggers, [("old.csv", 1), ("new.csv", 9)].into_iter(), 7);
        assert_eq!(triggers.map(|trigger| trigger.resend_before), [2, 10, 10, 7]);
    }
}
