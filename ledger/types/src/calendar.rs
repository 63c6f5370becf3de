//! Formats ledger time in UTC with milliseconds, and parses the times that people write.
//!
//! Ledger time is a number of milliseconds since 1970, and its text form follows RFC 3339.

use alloc::{format, string::String};
use time::{Date, Month, UtcDateTime};

const MS_PER_DAY: u64 = 86_400_000;
/// The Gregorian calendar repeats every 400 years.
const DAYS_PER_400_YEARS: u64 = 146_097;
const JULIAN_DAY_OF_1970: i32 = UtcDateTime::UNIX_EPOCH.to_julian_day();

/// Milliseconds since 1970 as `2023-11-14T22:13:20.000Z`.
pub fn utc(time_ms: u64) -> String {
    // Count whole 400-year cycles separately, because other organisations can put any number on a ledger, and `Date`
    // ends with the year 9999.
    let days = time_ms / MS_PER_DAY;
    let date = Date::from_julian_day(JULIAN_DAY_OF_1970 + (days % DAYS_PER_400_YEARS) as i32);
    let (year, month, day) = date.unwrap_or(Date::MAX).to_calendar_date();
    let year = year as u64 + days / DAYS_PER_400_YEARS * 400;
    let month = u8::from(month);
    let ms = time_ms % MS_PER_DAY;
    let hours = ms / 3_600_000;
    let minutes = ms / 60_000 % 60;
    let seconds = ms / 1_000 % 60;
    format!("{year:04}-{month:02}-{day:02}T{hours:02}:{minutes:02}:{seconds:02}.{:03}Z", ms % 1_000)
}

/// Parses a time of RFC 3339 from 1970 on, such as `2023-11-14T22:13:20Z` or `2023-11-14 23:13:20.5+01:00`. The seconds
/// may be left out, and a date alone means midnight in UTC. Digits beyond milliseconds are dropped.
pub fn parse_utc(text: &str) -> Option<u64> {
    let (date, time) = text.split_once(['T', 't', ' ']).unwrap_or((text, "00:00Z"));
    let mut date = date.split('-');
    let year = digits(date.next()?, 4)?;
    let month = digits(date.next()?, 2)?;
    let day = digits(date.next()?, 2)?;
    let (clock, offset) = match time.strip_suffix(" UTC") {
        // Accept the suffix with which the web page shows times.
        Some(clock) => (clock, "Z"),
        None => time.split_at(time.find(['Z', 'z', '+', '-'])?),
    };
    let (clock, fraction) = clock.split_once('.').unwrap_or((clock, "0"));
    let mut clock = clock.split(':');
    let hours = digits(clock.next()?, 2)?;
    let minutes = digits(clock.next()?, 2)?;
    let seconds = clock.next().map_or(Some(0), |seconds| digits(seconds, 2))?;
    if date.next().is_some() || clock.next().is_some() || !is_number(fraction) {
        return None;
    }
    let date = Date::from_calendar_date(year.into(), Month::try_from(month as u8).ok()?, day as u8).ok()?;
    let minute = date.with_hms(hours as u8, minutes as u8, 0).ok()?.as_utc();
    let minute_ms = u64::try_from(minute.unix_timestamp() - offset_seconds(offset)?).ok()? * 1_000;
    match seconds {
        0..60 => Some(minute_ms + u64::from(seconds * 1_000 + digits(&format!("{fraction:0<3.3}"), 3)?)),
        // A leap second ends a day in UTC. Unix time has none, so it counts as that day's last millisecond.
        60 if (minute_ms + 60_000).is_multiple_of(MS_PER_DAY) => Some(minute_ms + 59_999),
        _ => None,
    }
}

/// How far `Z`, `+01:00` or `-05:30` is ahead of UTC.
fn offset_seconds(text: &str) -> Option<i64> {
    let (sign, (hours, minutes)) = match text.split_at_checked(1)? {
        ("Z" | "z", "") => return Some(0),
        ("+", rest) => (1, rest.split_once(':')?),
        ("-", rest) => (-1, rest.split_once(':')?),
        _ => return None,
    };
    let hours = digits(hours, 2)?;
    let minutes = digits(minutes, 2)?;
    (hours < 24 && minutes < 60).then(|| sign * i64::from(hours * 60 + minutes) * 60)
}

fn digits(text: &str, length: usize) -> Option<u16> {
    text.parse().ok().filter(|_| text.len() == length && is_number(text))
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_can_be_copied_from_the_web_page() {
        assert_eq!(parse_utc("2023-11-14 22:13 UTC"), Some(1_699_999_980_000));
    }

    #[test]
    fn known_instants() {
        for (time_ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_399_999, "2000-02-28T23:59:59.999Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (1_700_000_000_123, "2023-11-14T22:13:20.123Z"),
            (1_709_251_199_000, "2024-02-29T23:59:59.000Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
            (12_622_780_799_999, "2369-12-31T23:59:59.999Z"),
            (12_622_780_800_000, "2370-01-01T00:00:00.000Z"),
            (253_402_300_800_000, "10000-01-01T00:00:00.000Z"),
            (i64::MAX as u64, "292278994-08-17T07:12:55.807Z"),
            (u64::MAX, "584556019-04-03T14:25:51.615Z"),
        ] {
            assert_eq!(utc(time_ms), text);
        }
    }

    #[test]
    fn every_form_of_rfc_3339_is_read() {
        for (text, in_utc) in [
            // The first four are examples of the RFC's section 5.8.
            ("1985-04-12T23:20:50.52Z", "1985-04-12T23:20:50.520Z"),
            ("1996-12-19T16:39:57-08:00", "1996-12-20T00:39:57.000Z"),
            ("1990-12-31T23:59:60Z", "1990-12-31T23:59:59.999Z"),
            ("1990-12-31T15:59:60-08:00", "1990-12-31T23:59:59.999Z"),
            ("2030-01-07T12:00:00+00:00", "2030-01-07T12:00:00.000Z"),
            ("2030-01-07 12:00:00.123999999+05:30", "2030-01-07T06:30:00.123Z"),
            ("2030-01-07t12:00:00z", "2030-01-07T12:00:00.000Z"),
            ("1969-12-31T23:30:00-00:30", "1970-01-01T00:00:00.000Z"),
        ] {
            assert_eq!(parse_utc(text).map(utc).as_deref(), Some(in_utc), "{text}");
        }
    }

    #[test]
    fn what_is_written_can_be_read() {
        for time_ms in [0, 951_782_399_999, 951_782_400_000, 1_700_000_000_123, 4_107_542_400_000, 253_402_300_799_999]
        {
            assert_eq!(parse_utc(&utc(time_ms)), Some(time_ms));
        }
        assert_eq!(parse_utc("2023-11-14"), Some(1_699_920_000_000));
        assert_eq!(parse_utc("2023-11-14T22:13Z"), parse_utc("2023-11-14T22:13:00.000Z"));
        for bad in [
            "",
            "2023",
            "2023-02-29",
            "2023-11-14T22:13",
            "2023-11-14T24:00Z",
            "2023-11-14T1:00Z",
            "1969-12-31",
            "2023-13-01",
            "2023-11-00",
            "2023-11-14T22:59:60Z",
            "2023-11-14T22:13:20.Z",
            "2023-11-14T22:13:20.123xZ",
            "2023-11-14T22:13:20+24:00",
            "2023-11-14T22:13:20+01",
            "2023-11-14T22:13:20Z+01:00",
            "1970-01-01T00:00:00+01:00",
            "2023-11-14-01",
        ] {
            assert_eq!(parse_utc(bad), None, "{bad}");
        }
    }
}
