//! This module parses the calendar month, in UTC, that a statement covers.

use std::ops::Range;
use std::str::FromStr;
use waybill_types::calendar::parse_utc;

/// A calendar month in UTC. It is written as `2027-01`.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{text}")]
pub struct Month {
    text: String,
    /// The month's range of times, in milliseconds since 1970.
    pub times_ms: Range<u64>,
}

impl FromStr for Month {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let times_ms = times_ms(text).ok_or("write the year and the month, as in 2027-01")?;
        Ok(Month { text: text.to_owned(), times_ms })
    }
}

fn times_ms(text: &str) -> Option<Range<u64>> {
    let start_ms = parse_utc(&format!("{text}-01T00:00Z"))?;
    let last_ms = (28..=31).rev().find_map(|day| parse_utc(&format!("{text}-{day}T23:59:59.999Z")))?;
    Some(start_ms..last_ms + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::calendar::utc;

    #[test]
    fn a_month_ends_where_the_next_begins() {
        for (month, next) in
            [("2027-01", "2027-02"), ("2027-02", "2027-03"), ("2028-02", "2028-03"), ("2027-12", "2028-01")]
        {
            let Range { start, end } = month.parse::<Month>().unwrap().times_ms;
            assert_eq!([utc(start), utc(end)], [month, next].map(|it| format!("{it}-01T00:00:00.000Z")));
        }
        for bad in ["", "2027", "2027-1", "2027-13", "2027-00", "2027-01-02", "01-2027", "1969-12", "2027-01T"] {
            assert!(bad.parse::<Month>().is_err(), "{bad}");
        }
    }
}
