//! This module decides which subjects a topic may disclose. Subjects are matched by their whole names, because a prefix
//! such as `orders-` would match other topics' subjects too.

use waybill_node::policy::settings::{KEY_SUBJECTS, VALUE_SUBJECTS, items};
use waybill_protocol::batch::RecordPart;

/// As the only item of a setting, it says that this part of the records is not looked at.
const NONE: &str = "none";

/// The setting for this part.
pub(super) fn setting(part: RecordPart) -> &'static str {
    match part {
        RecordPart::Key => KEY_SUBJECTS,
        RecordPart::Value => VALUE_SUBJECTS,
    }
}

/// Whether this part of a topic's records is looked at.
pub(super) fn are_wanted(settings: &[(String, String)], part: RecordPart) -> bool {
    given(settings, part) != [NONE]
}

/// Returns the subjects that may be disclosed for one part of a topic's records. `name` is the name by which the
/// producer, and so its serialiser, knows the topic.
///
/// The settings of a partner's topic are the partner's choice, so they may name only the usual subject and the subjects
/// in `allowed`.
pub(super) fn of(
    name: &str,
    settings: &[(String, String)],
    part: RecordPart,
    allowed: Option<&[String]>,
) -> Vec<String> {
    let usual = format!("{name}-{part}");
    let given = given(settings, part);
    let is_allowed = |subject: &String| allowed.is_none_or(|allowed| *subject == usual || allowed.contains(subject));
    let subjects: Vec<_> = given.into_iter().map(str::to_owned).filter(is_allowed).collect();
    if subjects.is_empty() { vec![usual] } else { subjects }
}

fn given(settings: &[(String, String)], part: RecordPart) -> Vec<&str> {
    let list = settings.iter().find(|(name, _)| name == setting(part)).map_or("", |(_, list)| list);
    items(list).into_iter().filter(|subject| !subject.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::RecordPart::{Key, Value};
    use super::*;

    #[test]
    fn a_partner_cannot_name_our_subjects_without_our_leave() {
        let settings = [(VALUE_SUBJECTS.into(), "shop.Order,payroll-value".into())];
        assert_eq!(of("orders", &settings, Key, None), ["orders-key"]);
        assert_eq!(of("orders", &settings, Value, None), ["shop.Order", "payroll-value"]);
        assert_eq!(of("orders", &settings, Value, Some(&[])), ["orders-value"]);
        assert_eq!(of("orders", &settings, Value, Some(&["shop.Order".into()])), ["shop.Order"]);
        let settings = [(KEY_SUBJECTS.into(), NONE.into())];
        assert_eq!([Key, Value].map(|part| are_wanted(&settings, part)), [false, true]);
    }
}
