//! Checks topic names against Kafka's rules.

use std::borrow::Cow;

/// The longest topic name. Kafka sets this limit because it names directories after topics.
pub(super) const NAME_LENGTH_MAX: usize = 249;

/// Why a topic name is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TopicNameError {
    /// Empty, or longer than 249 characters.
    #[error("a topic name must have 1 to 249 characters")]
    Length,
    /// `.` or `..`.
    #[error("a topic name cannot be '.' or '..'")]
    Dots,
    /// A character outside of `a-z`, `A-Z`, `0-9`, `.`, `_`, `-`.
    #[error("a topic name may only contain ASCII letters, digits, '.', '_' and '-'")]
    Character,
    /// `__system` is not a topic.
    #[error("this name is reserved")]
    Reserved,
}

/// Checks a name as Kafka does.
pub fn check_topic_name(name: &str) -> Result<(), TopicNameError> {
    if name.is_empty() || name.len() > NAME_LENGTH_MAX {
        return Err(TopicNameError::Length);
    }
    if name == "." || name == ".." {
        return Err(TopicNameError::Dots);
    }
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-')) {
        return Err(TopicNameError::Character);
    }
    if collision_key(name) == "__system" { Err(TopicNameError::Reserved) } else { Ok(()) }
}

/// Returns the form in which topic names are compared for collisions. Kafka's metric names turn `.` into `_`, so Kafka
/// refuses names that differ only in that way.
pub(super) fn collision_key(name: &str) -> Cow<'_, str> {
    if name.contains('.') { name.replace('.', "_").into() } else { name.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_kafka() {
        for good in ["a", "lab-results", "A.b_c-9", "...", &"x".repeat(249), "__consumer_offsets"] {
            assert_eq!(check_topic_name(good), Ok(()), "{good}");
        }
        let bad = [
            ("", TopicNameError::Length),
            (&"x".repeat(250), TopicNameError::Length),
            (".", TopicNameError::Dots),
            ("..", TopicNameError::Dots),
            ("a b", TopicNameError::Character),
            ("a/b", TopicNameError::Character),
            ("\u{e9}", TopicNameError::Character),
            ("__system", TopicNameError::Reserved),
            ("._system", TopicNameError::Reserved),
        ];
        for (name, error) in bad {
            assert_eq!(check_topic_name(name), Err(error), "{name}");
        }
    }
}
