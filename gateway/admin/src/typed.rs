//! This module reads times, lengths of time, days and settings as people type them into commands and pages.
//!
//! It turns each into the one form that routes and ledgers take, so nodes of earlier releases understand the result.
//! Text with more than one meaning is refused, and the error says what to add.

use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};
use jiff::{Span, SpanRelativeTo};
use std::time::Duration;
use waybill_protocol::text::parse_size;
use waybill_types::calendar::{parse_utc, utc};

const DAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

/// What a length of time, such as `30d`, means where a time is expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counted {
    /// It is that long before now, as for the start of a search.
    Back,
    /// It is that long after now, as for the end of a grant.
    Ahead,
    /// It could also count from another time, as for the end of a search, so it needs the word `ago`.
    OnlyWithAgo,
}

/// The zone that a person may have in mind who types a time without one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Zone {
    /// The field's label says that it is in UTC.
    Utc,
    /// It could be this machine's zone or UTC, so such a time is taken only if the two agree.
    OfMachine,
}

/// Reads a date, a time or a length of time, and returns it in a form that [`parse_utc`] reads. A date stays a date,
/// because options differ in whether they include its day.
pub fn time(text: &str, counted: Counted, zone: Zone, now_ms: u64) -> Result<String, String> {
    let text = text.trim();
    if parse_utc(text).is_some() {
        return Ok(text.to_owned());
    }
    if let Some(time_ms) = parse_utc(&format!("{text}Z")) {
        let local = match zone {
            Zone::Utc => Ok(TimeZone::UTC),
            Zone::OfMachine => TimeZone::try_system(),
        };
        return without_zone(text, time_ms, local.ok());
    }
    if let Some((civil, zone)) = text.rsplit_once(' ').filter(|(civil, _)| parse_utc(&format!("{civil}Z")).is_some()) {
        return in_zone(civil, zone);
    }
    let (length, is_past) = match (text.strip_suffix("ago"), counted) {
        (Some(length), _) => (length_of_time(length), true),
        (None, _) => (length_of_time(text), counted != Counted::Ahead),
    };
    let length_ms = length.map(|length| length.as_millis() as u64).ok_or_else(|| {
        format!("“{text}” is not a date such as 2027-01-31, a time such as 2027-01-31T12:00Z, or a length of time such as 30d")
    })?;
    if counted == Counted::OnlyWithAgo && !text.ends_with("ago") {
        return Err(format!("“{text}” does not say from when it counts: write '{text} ago', or a time"));
    }
    Ok(utc(if is_past { now_ms.saturating_sub(length_ms) } else { now_ms.saturating_add(length_ms) }))
}

/// Reads a position in a partition. A time is read as by [`time`], and anything else is left as it is.
pub fn position(text: &str, zone: Zone, now_ms: u64) -> Result<String, String> {
    let text = text.trim();
    let is_time = text.starts_with(|first: char| first.is_ascii_digit()) && text.parse::<u128>().is_err();
    if is_time { time(text, Counted::Back, zone, now_ms) } else { Ok(text.to_owned()) }
}

/// Reads a number of seconds, or a length of time such as `5m`.
pub fn seconds(text: &str) -> Result<u64, &'static str> {
    if let Ok(seconds) = text.trim().parse() {
        return Ok(seconds);
    }
    let length = length_of_time(text).ok_or("write a number of seconds, or a length of time such as 5m, 2h or 1d")?;
    if length.subsec_nanos() == 0 { Ok(length.as_secs()) } else { Err("write whole seconds") }
}

/// Returns a topic setting's value as Kafka writes it: `30d` for a setting in milliseconds, and `10GB` for one in
/// bytes, become numbers. The node checks all other values.
pub fn setting(name: &str, value: &str) -> String {
    let number = match name.rsplit('.').next() {
        _ if value.trim().parse::<i64>().is_ok() => None,
        Some("ms") => length_of_time(value).map(|length| length.as_millis()),
        Some("bytes") => parse_size(value).ok().map(u128::from),
        _ => None,
    };
    number.map_or_else(|| value.to_owned(), |number| number.to_string())
}

/// Expands a range of days of the week, such as `Mon-Fri` or `Sun-Thu`. The node checks all other text.
pub fn days(text: &str) -> Vec<String> {
    let day = |name: &str| {
        let name = name.trim().to_lowercase();
        DAYS.iter().position(|day| name.len() >= 3 && day.starts_with(&name))
    };
    let range = text.split_once(['-', '–']).and_then(|(first, last)| day(first).zip(day(last)));
    let Some((first, last)) = range else { return vec![text.trim().to_owned()] };
    let week = DAYS.iter().cycle().skip(first);
    week.take((last + DAYS.len() - first) % DAYS.len() + 1).map(|day| day[..3].to_owned()).collect()
}

/// Reads a length of time such as `90s` or `1d 12h`. Months and years are refused, since their lengths vary.
fn length_of_time(text: &str) -> Option<Duration> {
    let text = text.trim();
    // The parser would read `17:00:00` as a length, and `30d ago` as a negative one.
    let span = text.parse::<Span>().ok().filter(|span| !text.contains(':') && !span.is_negative())?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
}

/// Reads a time whose zone is a word of its own: an offset, or a place such as `Europe/Berlin`. An abbreviation such as
/// `CST` stands for several zones.
fn in_zone(civil: &str, zone: &str) -> Result<String, String> {
    let at_place = || {
        let place = TimeZone::get(zone).ok().filter(|_| zone.contains('/'))?;
        let time = place.to_ambiguous_timestamp(civil.parse().ok()?).unambiguous().ok()?;
        u64::try_from(time.as_millisecond()).ok()
    };
    parse_utc(&format!("{civil}{zone}")).or_else(at_place).map(utc).ok_or_else(|| {
        format!("“{civil} {zone}” does not name one time: give its zone as an offset, as in '{civil} +01:00'")
    })
}

/// Decides on a time without a zone, which is `time_ms` if it is meant in UTC.
fn without_zone(text: &str, time_ms: u64, local: Option<TimeZone>) -> Result<String, String> {
    let civil = text.parse::<DateTime>().ok();
    let offset = civil.zip(local).and_then(|(civil, local)| Some(local.to_offset(local.to_timestamp(civil).ok()?)));
    let joined = text.replacen(' ', "T", 1);
    match offset {
        Some(Offset::UTC) => Ok(utc(time_ms)),
        Some(offset) => {
            let sign = if offset.is_negative() { '-' } else { '+' };
            let minutes = offset.seconds().abs() / 60;
            let local = format!("{joined}{sign}{:02}:{:02}", minutes / 60, minutes % 60);
            Err(format!("“{text}” lacks its time zone: write {local} for this machine's, or {joined}Z for UTC"))
        }
        None => Err(format!("“{text}” lacks its time zone: write {joined}Z for UTC, or add an offset such as +01:00")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_length_of_time_counts_from_now_in_the_direction_of_its_option() {
        let now_ms = parse_utc("2027-01-31T12:00Z").unwrap();
        let read = |text, counted| time(text, counted, Zone::Utc, now_ms);
        assert_eq!(read("30d", Counted::Back).unwrap(), "2027-01-01T12:00:00.000Z");
        assert_eq!(read("30d", Counted::Ahead).unwrap(), "2027-03-02T12:00:00.000Z");
        assert_eq!(read("2 hours ago", Counted::OnlyWithAgo).unwrap(), "2027-01-31T10:00:00.000Z");
        assert!(read("30d", Counted::OnlyWithAgo).unwrap_err().contains("'30d ago'"));
        assert_eq!(read(" 2027-12-31 ", Counted::Ahead).unwrap(), "2027-12-31");
        for invalid in ["", "soon", "30", "-30d", "1mo", "17:00:00", "31.12.2027", "2027-02-30"] {
            assert!(read(invalid, Counted::Back).is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_time_without_a_zone_is_taken_only_where_the_local_time_is_utc() {
        let read = |text: &str, zone: &str| {
            without_zone(text, parse_utc(&format!("{text}Z")).unwrap(), TimeZone::get(zone).ok())
        };
        assert_eq!(read("2027-12-31 17:00", "Europe/London").unwrap(), "2027-12-31T17:00:00.000Z");
        assert!(read("2027-07-31 17:00", "Europe/London").unwrap_err().contains("2027-07-31T17:00+01:00"));
        assert!(read("2027-12-31 17:00", "America/St_Johns").unwrap_err().contains("2027-12-31T17:00-03:30"));
        assert!(read("2027-12-31 17:00", "Nowhere").unwrap_err().contains("2027-12-31T17:00Z"));
    }

    #[test]
    fn a_zone_may_follow_a_space_if_it_leaves_one_time() {
        let read = |text| time(text, Counted::Ahead, Zone::OfMachine, 0);
        for same in ["2027-12-31 17:00 +01:00", "2027-12-31 17:00 Europe/Berlin", "2027-12-31T16:00 Z"] {
            assert_eq!(read(same).unwrap(), "2027-12-31T16:00:00.000Z");
        }
        // The clocks in Berlin show the second time twice.
        for unclear in ["2027-12-31 17:00 CST", "2027-10-31 02:30 Europe/Berlin"] {
            assert!(read(unclear).unwrap_err().contains("as an offset"), "{unclear}");
        }
    }

    #[test]
    fn units_become_the_numbers_that_kafka_takes() {
        assert_eq!(["90", "5m", "1d 2h"].map(seconds), [90, 300, 93_600].map(Ok));
        assert!(["", "1.5", "500ms", "-5m"].map(seconds).iter().all(Result::is_err));
        assert_eq!(setting("retention.ms", "30d"), "2592000000");
        assert_eq!(setting("retention.bytes", "1.5GB"), "1500000000");
        for (name, value) in [("retention.ms", "-1"), ("retention.ms", "10GB"), ("cleanup.policy", "30d")] {
            assert_eq!(setting(name, value), value);
        }
    }

    #[test]
    fn a_range_of_days_may_pass_the_weekend() {
        assert_eq!(days("Mon-Fri"), ["mon", "tue", "wed", "thu", "fri"]);
        assert_eq!(days("saturday – Mon"), ["sat", "sun", "mon"]);
        assert_eq!([days(" sun"), days("m-f")], [["sun"], ["m-f"]]);
    }
}
