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

/// Reads a size such as `500GB`, `1.5 TiB` or `10G`. A unit without its `B` means the same as with it, as in
/// Kubernetes. The error says what to write.
pub fn parse_size(text: &str) -> Result<u64, &'static str> {
    let text = text.trim();
    if text.contains(',') {
        return Err("a comma could mean thousands or a fraction: leave it out or write a point, as in 1.5GB");
    }
    let (number, unit) = text.split_at(text.find(|it: char| !it.is_ascii_digit() && it != '.').unwrap_or(text.len()));
    let unit = unit.trim().to_ascii_lowercase();
    let factor: u128 = match unit.strip_suffix('b').unwrap_or(&unit) {
        "" => 1,
        "k" => 1_000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "t" => 1_000_000_000_000,
        "ki" => 1 << 10,
        "mi" => 1 << 20,
        "gi" => 1 << 30,
        "ti" => 1 << 40,
        _ => return Err("write a number with kB, MB, GB, TB, KiB, MiB, GiB or TiB, such as 500GB"),
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if factor == 1 && !fraction.is_empty() {
        return Err("a fraction needs a unit, as in 1.5GB");
    }
    let bytes = || {
        let digits = format!("{whole}{fraction}").parse::<u128>().ok()?;
        let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
        u64::try_from(digits.checked_mul(factor)? / divisor).ok()
    };
    bytes().ok_or("the number is missing or too large: write a size such as 500GB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_a_number_with_a_decimal_or_binary_unit() {
        assert_eq!(["0", "5 kB", "3gb", "2TiB"].map(parse_size), [0, 5_000, 3_000_000_000, 2 << 40].map(Ok));
        assert_eq!(["1.5GB", "10G", ".5Mi"].map(parse_size), [1_500_000_000, 10_000_000_000, 1 << 19].map(Ok));
        for invalid in ["", "GB", "-1", "1.5", "1,5GB", "1.2.3GB", ".GB", "7X", "5bb", "99999999TB"] {
            assert!(parse_size(invalid).is_err(), "{invalid}");
        }
    }
}
