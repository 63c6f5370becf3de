//! Formats and parses ledger time as ISO 8601 in UTC, with milliseconds.

const MS_PER_DAY: u64 = 86_400_000;

/// Milliseconds since 1970 as `2023-11-14T22:13:20.000Z`.
pub fn utc(time_ms: u64) -> String {
    let (year, month, day) = civil(time_ms / MS_PER_DAY);
    let ms = time_ms % MS_PER_DAY;
    let (hours, minutes, seconds) = (ms / 3_600_000, ms / 60_000 % 60, ms / 1_000 % 60);
    format!("{year:04}-{month:02}-{day:02}T{hours:02}:{minutes:02}:{seconds:02}.{:03}Z", ms % 1_000)
}

/// Parses `2023-11-14`, `2023-11-14T22:13Z`, `2023-11-14T22:13:20Z` or `2023-11-14T22:13:20.000Z`.
pub fn parse_utc(text: &str) -> Option<u64> {
    let digits = |text: &str, length: usize| {
        let valid = text.len() == length && text.bytes().all(|byte| byte.is_ascii_digit());
        valid.then(|| text.parse::<u64>().ok()).flatten()
    };
    let (date, time) = text.split_once('T').unwrap_or((text, "00:00Z"));
    let mut date = date.split('-');
    let (year, month, day) = (digits(date.next()?, 4)?, digits(date.next()?, 2)?, digits(date.next()?, 2)?);
    let (clock, ms) = match time.strip_suffix('Z')?.split_once('.') {
        Some((clock, ms)) => (clock, digits(ms, 3)?),
        None => (time.strip_suffix('Z')?, 0),
    };
    let mut clock = clock.split(':');
    let (hours, minutes) = (digits(clock.next()?, 2)?, digits(clock.next()?, 2)?);
    let seconds = clock.next().map_or(Some(0), |seconds| digits(seconds, 2))?;
    let is_time = date.next().is_none() && clock.next().is_none() && hours < 24 && minutes < 60 && seconds < 60;
    // Search the days around that year for the one with this date.
    let first = year.checked_sub(1970)? * 365;
    let day = (first..first + 900).find(|days| is_time && civil(*days) == (year, month, day))?;
    Some(day * MS_PER_DAY + hours * 3_600_000 + minutes * 60_000 + seconds * 1_000 + ms)
}

/// Year, month and day of a day counted from 1970-01-01, in the proleptic Gregorian calendar.
///
/// Counted from 0000-03-01 in eras of 400 years: the leap day is then the last of a year, and lengths are regular.
fn civil(days_since_1970: u64) -> (u64, u64, u64) {
    let days = days_since_1970 + 719_468;
    let (era, day_of_era) = (days / 146_097, days % 146_097);
    let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let month_from_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * month_from_march + 2) / 5 + 1;
    let month = if month_from_march < 10 { month_from_march + 3 } else { month_from_march - 9 };
    let year = era * 400 + year_of_era + u64::from(month <= 2);
    (year, month, day)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_instants() {
        for (time_ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_399_999, "2000-02-28T23:59:59.999Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (1_700_000_000_123, "2023-11-14T22:13:20.123Z"),
            (1_709_251_199_000, "2024-02-29T23:59:59.000Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
        ] {
            assert_eq!(utc(time_ms), text);
        }
        assert!(utc(u64::MAX).ends_with('Z'), "any number is a time");
    }

    #[test]
    fn what_is_written_can_be_read() {
        for time_ms in [0, 951_782_399_999, 951_782_400_000, 1_700_000_000_123, 4_107_542_400_000, 7_258_118_399_999] {
            assert_eq!(parse_utc(&utc(time_ms)), Some(time_ms));
        }
        assert_eq!(parse_utc("2023-11-14"), Some(1_699_920_000_000));
        assert_eq!(parse_utc("2023-11-14T22:13Z"), parse_utc("2023-11-14T22:13:00.000Z"));
        for bad in ["", "2023", "2023-02-29", "2023-11-14T22:13", "2023-11-14T24:00Z", "2023-11-14T1:00Z", "1969-12-31"]
        {
            assert_eq!(parse_utc(bad), None, "{bad}");
        }
    }
}
