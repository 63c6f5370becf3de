//! Parses and prints the values of settings as Kafka's `ConfigDef` does, which follows Java's rules.

use std::fmt;

/// A value's type, with the numeric codes of DescribeConfigs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(i8)]
pub enum Kind {
    /// `true` or `false`.
    Boolean = 1,
    /// Text.
    String = 2,
    /// 32 bits.
    Int = 3,
    /// 64 bits.
    Long = 5,
    /// A decimal fraction.
    Double = 6,
    /// A comma-separated list.
    List = 7,
}

/// The zero of each script whose digits Java reads.
const ZEROS: [u32; 37] = [
    0x30, 0x660, 0x6f0, 0x7c0, 0x966, 0x9e6, 0xa66, 0xae6, 0xb66, 0xbe6, 0xc66, 0xce6, 0xd66, 0xde6, 0xe50, 0xed0,
    0xf20, 0x1040, 0x1090, 0x17e0, 0x1810, 0x1946, 0x19d0, 0x1a80, 0x1a90, 0x1b50, 0x1bb0, 0x1c40, 0x1c50, 0xa620,
    0xa8d0, 0xa900, 0xa9d0, 0xa9f0, 0xaa50, 0xabf0, 0xff10,
];

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Value<'a> {
    Flag(bool),
    Number(i64),
    Fraction(f64),
    /// A string, or the items of a list.
    Words(Vec<&'a str>),
}

impl<'a> Value<'a> {
    pub fn parse(kind: Kind, text: &'a str) -> Option<Self> {
        let text = trim(text);
        match kind {
            Kind::Boolean => text.to_ascii_lowercase().parse().ok().map(Value::Flag),
            Kind::Int => number(text).filter(|number| i32::try_from(*number).is_ok()).map(Value::Number),
            Kind::Long => number(text).map(Value::Number),
            Kind::Double => fraction(text).map(Value::Fraction),
            Kind::String => Some(Value::Words(vec![text])),
            Kind::List => Some(Value::Words(items(text))),
        }
    }
}

impl fmt::Display for Value<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Flag(flag) => write!(out, "{flag}"),
            Value::Number(number) => write!(out, "{number}"),
            Value::Fraction(number) if !number.is_finite() || *number == 0.0 || (1e-3..1e7).contains(&number.abs()) => {
                write!(out, "{number:?}")
            }
            Value::Fraction(number) => {
                let text = format!("{number:E}");
                out.write_str(&if text.contains('.') { text } else { text.replace('E', ".0E") })
            }
            Value::Words(words) => out.write_str(&words.join(",")),
        }
    }
}

/// The items of a list. An empty text has none.
pub fn items(list: &str) -> Vec<&str> {
    if trim(list).is_empty() { Vec::new() } else { trim(list).split(',').map(str::trim).collect() }
}

fn trim(text: &str) -> &str {
    text.trim_matches(|character| character <= ' ')
}

fn number(text: &str) -> Option<i64> {
    let in_ascii = |character| {
        let digit = ZEROS.iter().find_map(|zero| char::from_digit(u32::from(character).checked_sub(*zero)?, 10));
        digit.unwrap_or(character)
    };
    text.chars().map(in_ascii).collect::<String>().parse().ok()
}

fn fraction(text: &str) -> Option<f64> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    if unsigned == "NaN" {
        return Some(f64::NAN);
    }
    let digits = unsigned.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(unsigned);
    let magnitude = match digits.strip_prefix("0x").or(digits.strip_prefix("0X")) {
        Some(digits) => hexadecimal(digits)?,
        None if digits.starts_with(|first: char| first == '.' || first.is_ascii_digit()) => digits.parse().ok()?,
        None => return None,
    };
    Some(if text.starts_with('-') { -magnitude } else { magnitude })
}

/// As in `1.8p-1`, which is 1.5 divided by 2.
fn hexadecimal(text: &str) -> Option<f64> {
    let (mantissa, exponent) = text.split_once(['p', 'P'])?;
    let (whole, part) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let mut digits = whole.chars().chain(part.chars()).peekable();
    digits.peek()?;
    let number = digits.try_fold(0.0, |number, digit| Some(number * 16.0 + f64::from(digit.to_digit(16)?)))?;
    Some(number * 2_f64.powi(exponent.parse::<i32>().ok()?.saturating_sub(4 * part.len() as i32)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn described(kind: Kind, text: &str) -> Option<String> {
        Value::parse(kind, text).map(|value| value.to_string())
    }

    #[test]
    fn values_are_read_and_described_as_java_does() {
        for (kind, given, expected) in [
            (Kind::Boolean, " TRUE\n", Some("true")),
            (Kind::Boolean, "1", None),
            (Kind::Int, "\t+007 ", Some("7")),
            (Kind::Int, "2147483648", None),
            (Kind::Long, "-٤２", Some("-42")),
            (Kind::Long, "1e3", None),
            (Kind::Long, "1\u{a0}", None),
            (Kind::Double, "1", Some("1.0")),
            (Kind::Double, ".50f", Some("0.5")),
            (Kind::Double, "0.0001", Some("1.0E-4")),
            (Kind::Double, "-0", Some("-0.0")),
            (Kind::Double, "0x1.8p-1", Some("0.75")),
            (Kind::Double, "NaN", Some("NaN")),
            (Kind::Double, "nan", None),
            (Kind::Double, "+-1", None),
            (Kind::String, " gzip ", Some("gzip")),
            (Kind::List, " compact , delete", Some("compact,delete")),
            (Kind::List, " ", Some("")),
        ] {
            assert_eq!(described(kind, given).as_deref(), expected, "{given:?}");
        }
    }

    proptest! {
        #[test]
        fn what_is_described_reads_the_same_again(text in "[-+ ,.0-9eEpxfa٤]{0,8}") {
            for kind in [Kind::Boolean, Kind::Int, Kind::Long, Kind::Double, Kind::String, Kind::List] {
                if let Some(once) = described(kind, &text).filter(|once| !once.ends_with("inf")) {
                    prop_assert_eq!(described(kind, &once), Some(once));
                }
            }
        }
    }
}
