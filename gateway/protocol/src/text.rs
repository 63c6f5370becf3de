//! Text for people, in terminals, logs and pages.

/// Replaces control characters in text from users and other organisations, so that it cannot forge lines or send commands to a
/// terminal.
pub fn plain(text: &str) -> String {
    text.chars().map(|character| if is_disruptive(character) { ' ' } else { character }).collect()
}

/// Whether a character can end a line, command a terminal, or reorder the text that is displayed.
pub fn is_disruptive(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// `1,234,567`.
pub fn grouped(value: u64) -> String {
    let digits = value.to_string();
    digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy).collect::<Vec<_>>().join(",")
}

/// `86 B`, `1.5 MB`.
pub fn size(bytes: u64) -> String {
    let mut units = ["kB", "MB", "GB", "TB", "PB", "EB"].into_iter().zip(1..);
    let fitting = units.find_map(|(unit, power)| {
        let value = bytes as f64 / 1000_f64.powi(power);
        (bytes >= 1000 && value < 999.95).then(|| format!("{value:.1} {unit}"))
    });
    fitting.unwrap_or_else(|| format!("{bytes} B"))
}
