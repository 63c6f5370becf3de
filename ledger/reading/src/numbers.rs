//! This module reads and writes numbers and times, in forms that JavaScript can repeat exactly.

use std::fmt::{Display, LowerExp};
use time::{Date, UtcDateTime};

const SECONDS_PER_DAY: i64 = 86_400;
/// No decimal type of a database has more digits after the point, and each one costs a character.
const SCALE_MAX: u64 = 76;

/// Takes a variable-length integer of up to 64 bits from the front of `bytes`.
pub(crate) fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.split_off_first()?;
        if shift == 63 && byte > 1 {
            return None;
        }
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Undoes the zigzag encoding, which keeps small negative numbers short.
pub(crate) fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

/// Takes a fixed number of bytes from the front of `bytes`.
pub(crate) fn take_array<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

/// Reads a number in two's complement, most significant byte first. `None` without bytes, or beyond 128 bits.
pub(crate) fn signed(bytes: &[u8]) -> Option<i128> {
    let (first, rest) = bytes.split_first()?;
    rest.iter().try_fold(i128::from(*first as i8), |value, byte| value.checked_mul(256)?.checked_add((*byte).into()))
}

/// Writes an unscaled number with exactly `scale` digits after the point.
pub(crate) fn decimal(unscaled: &[u8], scale: u64) -> Option<String> {
    let value = signed(unscaled).filter(|_| scale <= SCALE_MAX)?;
    let digits = format!("{:0width$}", value.unsigned_abs(), width = scale as usize + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale as usize);
    let sign = if value < 0 { "-" } else { "" };
    let point = if scale > 0 { "." } else { "" };
    Some(format!("{sign}{whole}{point}{fraction}"))
}

/// Writes the fewest digits that identify the number in its own precision, in the notation of JavaScript's `String`.
pub(crate) fn float<F: Copy + Display + LowerExp + Into<f64>>(value: F) -> String {
    let wide: f64 = value.into();
    let scientific = format!("{value:e}");
    match scientific.split_once('e').and_then(|(digits, exponent)| Some((digits, exponent.parse::<i32>().ok()?))) {
        _ if wide == 0.0 => "0".to_owned(),
        Some((_, -6..=20)) => value.to_string(),
        Some((digits, exponent)) => format!("{digits}e{exponent:+}"),
        None => scientific.replace("inf", "Infinity"),
    }
}

/// Writes days since 1970 as `2027-01-31`. `None` outside the years 0 to 9999.
pub(crate) fn date(days: i64) -> Option<String> {
    let julian_day = i32::try_from(days).ok()?.checked_add(UtcDateTime::UNIX_EPOCH.to_julian_day())?;
    let (year, month, day) = Date::from_julian_day(julian_day).ok()?.to_calendar_date();
    (0..=9999).contains(&year).then(|| format!("{year:04}-{:02}-{day:02}", u8::from(month)))
}

/// Writes a time of day as `12:00:00.000`. A second has `10^digits` ticks. `None` outside the day.
pub(crate) fn time_of_day(ticks: i64, digits: u32) -> Option<String> {
    let seconds = ticks.div_euclid(10_i64.pow(digits));
    let fraction = ticks.rem_euclid(10_i64.pow(digits));
    let clock = format!("{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60);
    (0..SECONDS_PER_DAY).contains(&seconds).then(|| format!("{clock}.{fraction:0width$}", width = digits as usize))
}

/// Writes ticks since 1970 as `2027-01-31T12:00:00.000`, without a zone.
pub(crate) fn timestamp(ticks: i128, digits: u32) -> Option<String> {
    let ticks_per_day = i128::from(SECONDS_PER_DAY) * 10_i128.pow(digits);
    let day = date(ticks.div_euclid(ticks_per_day).try_into().ok()?)?;
    Some(format!("{day}T{}", time_of_day(ticks.rem_euclid(ticks_per_day) as i64, digits)?))
}
