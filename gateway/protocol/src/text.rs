//! Text for people, in terminals, logs and pages.

/// Replaces control characters in text from users and other organisations, so that it cannot forge lines or send commands to a
/// terminal.
pub fn plain(text: &str) -> String {
    // Bidirectional overrides could reorder the displayed text.
    let turns =
        |character| matches!(character, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.chars().map(|character| if character.is_control() || turns(character) { ' ' } else { character }).collect()
}

/// `1,234,567`.
pub fn grouped(value: u64) -> String {
    let digits = value.to_string();
    digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy).collect::<Vec<_>>().join(",")
}
