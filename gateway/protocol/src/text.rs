//! Formats text for people to read in terminals, logs and pages, and parses the sizes that they type.

pub use waybill_types::plural::grouped;

/// Replaces control characters in text from users and other organisations, so that it cannot forge lines or send
/// commands to a terminal.
pub fn plain(text: &str) -> String {
    text.chars().map(|character| if is_disruptive(character) { ' ' } else { character }).collect()
}

/// Whether a character can end a line, command a terminal, or reorder the text that is displayed.
pub fn is_disruptive(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Formats a number of bytes, such as `86 B` or `1.5 MB`.
pub fn size(bytes: u64) -> String {
    let mut units = ["kB", "MB", "GB", "TB", "PB", "EB"].into_iter().zip(1..);
    let fitting = units.find_map(|(unit, power)| {
        let value = bytes as f64 / 1000_f64.powi(power);
        (bytes >= 1000 && value < 999.95).then(|| format!("{value:.1} {unit}"))
    });
    fitting.unwrap_or_else(|| format!("{bytes} B"))
}

/// Reads a size such as `500GB` or `2 TiB`. The error says what to write.
pub fn parse_size(text: &str) -> Result<u64, &'static str> {
    let (number, unit) = text.split_at(text.find(|it: char| !it.is_ascii_digit()).unwrap_or(text.len()));
    let factor = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "tb" => 1_000_000_000_000,
        "kib" => 1 << 10,
        "mib" => 1 << 20,
        "gib" => 1 << 30,
        "tib" => 1 << 40,
        _ => return Err("write a whole number with kB, MB, GB, TB, KiB, MiB, GiB or TiB, such as 500GB"),
    };
    let bytes = number.parse::<u64>().ok().and_then(|number| number.checked_mul(factor));
    bytes.ok_or("the number is missing or too large: write a size such as 500GB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_a_whole_number_with_a_decimal_or_binary_unit() {
        assert_eq!(["0", "5 kB", "3gb", "2TiB"].map(parse_size), [0, 5_000, 3_000_000_000, 2 << 40].map(Ok));
        assert!(["", "GB", "-1", "1.5GB", "7G", "99999999TB"].map(parse_size).iter().all(Result::is_err));
    }
}
