//! Shows and reads times in the viewer's own time zone.
//!
//! A browser does not send its zone, so the page's script puts it into a cookie. Without one, times are in UTC.

use crate::request::cookie;
use axum::http::HeaderMap;
use jiff::civil::Date;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ZonedDateTime};
use maud::{Markup, html};
use waybill_types::calendar::utc;

const COOKIE: &str = "waybill-zone";

/// The viewer's time zone.
#[derive(Clone, Debug)]
pub(crate) struct LocalZone(TimeZone);

impl LocalZone {
    pub fn of(headers: &HeaderMap) -> Self {
        Self::named(cookie(headers, COOKIE).unwrap_or_default())
    }

    fn named(name: &str) -> Self {
        let known = TimeZoneDatabase::bundled().get(name).ok().filter(|zone| !zone.is_unknown());
        LocalZone(known.unwrap_or(TimeZone::UTC))
    }

    /// The zone's name, such as `Europe/Berlin`.
    pub fn name(&self) -> &str {
        self.0.iana_name().unwrap_or("UTC")
    }

    /// Renders a time like `4 January, 14:03 CET`. Another year than the present one is named too.
    pub fn time(&self, time_ms: u64, now_ms: u64) -> Markup {
        let time = self.at(time_ms);
        let year = if time.year() == self.at(now_ms).year() { String::new() } else { format!(" {}", time.year()) };
        // Many zones have no abbreviation, but only an offset such as `+03`.
        let zone = time.strftime("%Z").to_string();
        let utc_before = if zone.starts_with(['+', '-']) { "UTC" } else { "" };
        html! { time datetime=(utc(time_ms)) { (time.strftime("%-d %B")) (year) (time.strftime(", %H:%M ")) (utc_before) (zone) } }
    }

    /// Returns the local date and time at a moment. A partner's ledger can claim any time, so one beyond the calendar's
    /// end counts as that end.
    pub fn at(&self, time_ms: u64) -> ZonedDateTime {
        let timestamp = i64::try_from(time_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        timestamp.unwrap_or(Timestamp::MAX).to_zoned_datetime(self.0.clone())
    }

    /// Returns when a day begins, in milliseconds since 1970. Earlier days begin at 0.
    pub fn start_of(&self, day: Date) -> u64 {
        match day.to_zoned_datetime(self.0.clone()) {
            Ok(start) => start.timestamp().as_millisecond().try_into().unwrap_or(0),
            Err(_) if day.year() < 0 => 0,
            Err(_) => u64::MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::calendar::parse_utc;

    #[test]
    fn a_time_is_local_and_names_its_zone() {
        let now_ms = parse_utc("2027-08-01").unwrap();
        for (zone, time, expected) in [
            ("Europe/Berlin", "2027-01-04T13:03Z", "4 January, 14:03 CET"),
            ("Europe/Berlin", "2027-07-04T13:03Z", "4 July, 15:03 CEST"),
            ("Europe/Istanbul", "2026-12-31T20:30Z", "31 December 2026, 23:30 UTC+03"),
            ("Asia/Tokyo", "2026-12-31T20:30Z", "1 January, 05:30 JST"),
            ("../etc/passwd", "2027-01-04T13:03Z", "4 January, 13:03 UTC"),
            ("Etc/Unknown", "2027-01-04T13:03Z", "4 January, 13:03 UTC"),
        ] {
            let shown = LocalZone::named(zone).time(parse_utc(time).unwrap(), now_ms).into_string();
            assert!(shown.ends_with(&format!(">{expected}</time>")), "{shown}");
        }
        assert!(LocalZone::named("UTC").time(u64::MAX, now_ms).into_string().contains("9999"));
    }

    #[test]
    fn a_day_begins_at_local_midnight() {
        let start_ms = LocalZone::named("Europe/Berlin").start_of(Date::constant(2027, 1, 4));
        assert_eq!(utc(start_ms), "2027-01-03T23:00:00.000Z");
    }
}
