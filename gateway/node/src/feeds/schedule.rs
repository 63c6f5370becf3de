//! Computes when a topic's next batch is due: at intervals, or by a time on working days.

use jiff::civil::{Date, Time};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Span, SpanRelativeTo, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

const DAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
const WORKING_DAYS: [bool; 7] = [true, true, true, true, true, false, false];
/// The shortest interval that can be expected, since feeds are checked only every few seconds.
const INTERVAL_MS_MIN: u64 = 10_000;
const HOLIDAYS_MAX: usize = 366;

/// An expectation as the operator has written it. It has either `every`, or `by` and `zone`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Expectation {
    /// The longest pause, such as `15m` or `1d 2h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// The deadline on each working day, such as `09:00`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The time from which a batch counts towards the deadline, by default midnight. A time later than the deadline
    /// means the day before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The time zone of `by` and `from`, such as `Europe/Berlin`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The working days, such as `mon`, if not Monday to Friday.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub days: Vec<String>,
    /// Dates without a deadline, such as `2027-12-24`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub holidays: Vec<String>,
}

/// Why an expectation cannot be used. The text is for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    /// The expectation is neither an interval nor a daily deadline, or has parts of both.
    #[error("give either `every`, or `by` and `zone`. Only the latter take `from`, `days` and `holidays`")]
    Mixed,
    /// A value is not what its field takes.
    #[error("{0:?} is not {1}")]
    Invalid(String, &'static str),
    /// The list is too long.
    #[error("give at most {HOLIDAYS_MAX} holidays")]
    TooManyHolidays,
}

/// An expectation that has been checked.
#[derive(Clone, Debug)]
pub struct Schedule(Kind);

#[derive(Clone, Debug)]
enum Kind {
    Every { interval_ms: u64 },
    Daily { from: Time, by: Time, zone: TimeZone, days: [bool; 7], holidays: BTreeSet<Date> },
}

impl Expectation {
    /// Checks the expectation, and turns it into a schedule.
    pub fn schedule(&self) -> Result<Schedule, ScheduleError> {
        let invalid = |text: &str, what| ScheduleError::Invalid(text.to_owned(), what);
        let time = |text: &String| {
            let padded = if text.find(':') == Some(1) { format!("0{text}") } else { text.clone() };
            // The parser would accept a date, an offset or a zone, and then drop it.
            let is_plain = text.bytes().all(|byte| byte.is_ascii_digit() || b":.".contains(&byte));
            let time = padded.parse::<Time>().ok().filter(|_| is_plain);
            time.ok_or_else(|| invalid(text, "a time of day such as 09:00, whose zone is given separately"))
        };
        match self {
            Expectation { every: Some(every), .. } if *self == Expectation::every(every) => {
                let interval = every.parse::<Span>().and_then(|it| it.to_duration(SpanRelativeTo::days_are_24_hours()));
                let interval_ms = interval.ok().and_then(|it| u64::try_from(it.as_millis()).ok());
                let interval_ms = interval_ms.filter(|it| *it >= INTERVAL_MS_MIN);
                let what = "a length of time from 10s on, such as 15m, 2h or 31d";
                Ok(Schedule(Kind::Every { interval_ms: interval_ms.ok_or_else(|| invalid(every, what))? }))
            }
            Expectation { holidays, .. } if holidays.len() > HOLIDAYS_MAX => Err(ScheduleError::TooManyHolidays),
            Expectation { every: None, by: Some(by), from, zone: Some(zone), days: named, holidays } => {
                let mut days = if named.is_empty() { WORKING_DAYS } else { [false; 7] };
                for name in named {
                    let day = DAYS.iter().position(|day| name.len() >= 3 && day.starts_with(&name.to_lowercase()));
                    days[day.ok_or_else(|| invalid(name, "a day of the week such as mon"))?] = true;
                }
                let date = |text: &String| text.parse().map_err(|_| invalid(text, "a date such as 2027-12-24"));
                let known = TimeZoneDatabase::bundled().get(zone);
                Ok(Schedule(Kind::Daily {
                    from: from.as_ref().map_or(Ok(Time::midnight()), time)?,
                    by: time(by)?,
                    zone: known.map_err(|_| invalid(zone, "a time zone such as Europe/Berlin or UTC"))?,
                    days,
                    holidays: holidays.iter().map(date).collect::<Result<_, _>>()?,
                }))
            }
            _ => Err(ScheduleError::Mixed),
        }
    }

    fn every(interval: &str) -> Self {
        Expectation { every: Some(interval.to_owned()), ..Expectation::default() }
    }
}

/// The text continues the sentence "It expects something".
impl fmt::Display for Expectation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Expectation { every, by, from, zone, days, holidays } = self;
        let (Some(by), Some(zone)) = (by, zone) else { return write!(f, "every {}", every.as_deref().unwrap_or("?")) };
        from.iter().try_for_each(|from| write!(f, "from {from} and "))?;
        let days = if days.is_empty() { "working days".to_owned() } else { days.join(", ") };
        write!(f, "by {by} {zone} on {days}{}", if holidays.is_empty() { "" } else { ", except holidays" })
    }
}

impl Schedule {
    /// The first deadline after `since_ms` that a batch at `last_ms` does not meet. All are milliseconds since 1970.
    pub fn next_deadline(&self, since_ms: u64, last_ms: Option<u64>) -> Option<u64> {
        let newest_ms = since_ms.max(last_ms.unwrap_or(0));
        let (from, by, zone, days, holidays) = match &self.0 {
            Kind::Every { interval_ms } => return newest_ms.checked_add(*interval_ms),
            Kind::Daily { from, by, zone, days, holidays } => (*from, *by, zone, days, holidays),
        };
        let at =
            |date: Date, time| u64::try_from(zone.to_timestamp(date.to_datetime(time)).ok()?.as_millisecond()).ok();
        let first = zone.to_datetime(Timestamp::from_millisecond(newest_ms.try_into().ok()?).ok()?).date();
        let mut working = std::iter::successors(Some(first), |date| date.tomorrow().ok())
            .filter(|date| days[date.weekday().to_monday_zero_offset() as usize] && !holidays.contains(date));
        working.find_map(|date| {
            let start_ms = at(if from < by { date } else { date.yesterday().ok()? }, from);
            at(date, by).filter(|deadline_ms| *deadline_ms > since_ms && last_ms < start_ms)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::calendar::{parse_utc, utc};

    fn expectation(json: &str) -> Expectation {
        serde_json::from_str(json).unwrap()
    }

    /// To the minute.
    fn deadline(json: &str, since: &str, last: Option<&str>) -> String {
        let ms = |time: &str| parse_utc(time).unwrap();
        utc(expectation(json).schedule().unwrap().next_deadline(ms(since), last.map(ms)).unwrap())[..16].to_owned()
    }

    const BERLIN: &str = r#"{"by": "9:00", "zone": "Europe/Berlin", "holidays": ["2027-01-06"]}"#;

    #[test]
    fn an_interval_counts_from_the_last_batch_or_from_when_it_was_set() {
        let every = r#"{"every": "1d 2h"}"#;
        let since = "2027-01-04T10:00Z";
        assert_eq!(deadline(every, since, None), "2027-01-05T12:00");
        assert_eq!(deadline(every, since, Some("2026-01-01T00:00Z")), "2027-01-05T12:00");
        assert_eq!(deadline(every, since, Some("2027-02-01T00:00Z")), "2027-02-02T02:00");
    }

    #[test]
    fn a_batch_counts_for_its_own_working_day() {
        for (last, expected) in [
            (None, "2027-01-04T08:00"),
            (Some("2027-01-03T22:59Z"), "2027-01-04T08:00"),
            (Some("2027-01-03T23:00Z"), "2027-01-05T08:00"),
            // A late one does not count for the next day, which is a holiday here.
            (Some("2027-01-05T15:00Z"), "2027-01-07T08:00"),
            (Some("2027-01-08T07:00Z"), "2027-01-11T08:00"),
            // Summer time has begun.
            (Some("2027-03-26T07:00Z"), "2027-03-29T07:00"),
        ] {
            assert_eq!(deadline(BERLIN, "2027-01-02", last), expected, "{last:?}");
        }
        assert_eq!(deadline(BERLIN, "2027-01-04T08:01Z", None), "2027-01-05T08:00");
    }

    #[test]
    fn a_night_may_begin_the_day_before_and_lack_its_deadlines_hour() {
        let night = r#"{"from": "22:00", "by": "02:30", "zone": "Europe/Berlin", "days": ["Sunday"]}"#;
        assert_eq!(deadline(night, "2027-03-22", Some("2027-03-27T20:59Z")), "2027-03-28T01:30");
        assert_eq!(deadline(night, "2027-03-22", Some("2027-03-27T21:00Z")), "2027-04-04T00:30");
    }

    #[test]
    fn mistakes_are_named() {
        for (json, words) in [
            ("{}", "give either"),
            (r#"{"by": "09:00"}"#, "give either"),
            (r#"{"every": "1h", "zone": "UTC"}"#, "give either"),
            (r#"{"every": "9s"}"#, "from 10s on"),
            (r#"{"every": "-1h"}"#, "a length of time"),
            (r#"{"every": "1 month"}"#, "a length of time"),
            (r#"{"by": "25:00", "zone": "UTC"}"#, "a time of day"),
            (r#"{"by": "09:00", "zone": "Berlin"}"#, "a time zone"),
            (r#"{"by": "09:00+05:00", "zone": "UTC"}"#, "whose zone is given separately"),
            (r#"{"by": "09:00", "zone": "UTC", "days": ["t"]}"#, "a day of the week"),
            (r#"{"by": "09:00", "zone": "UTC", "holidays": ["24.12."]}"#, "a date"),
        ] {
            let error = expectation(json).schedule().unwrap_err().to_string();
            assert!(error.contains(words), "{json}: {error}");
        }
    }
}
