//! Parses the options that take a time, and warns when a period ends with a bare date, which means 00:00 UTC and
//! therefore leaves that day out.

use super::output::remark;
use waybill_admin::typed::{self, Counted, Zone};
use waybill_consensus::wall_ms;
use waybill_kafka::api::direct::{InvalidPosition, Position};
use waybill_types::calendar::parse_utc;

/// Parses the start of a period in the past, where `30d` means 30 days ago.
pub(super) fn since(text: &str) -> Result<String, String> {
    typed::time(text, Counted::Back, Zone::OfMachine, wall_ms())
}

/// Parses another time in the past, where a length of time needs the word `ago`.
pub(super) fn past(text: &str) -> Result<String, String> {
    typed::time(text, Counted::OnlyWithAgo, Zone::OfMachine, wall_ms())
}

/// Parses an expiry, where `30d` means in 30 days.
pub(super) fn expiry(text: &str) -> Result<String, String> {
    typed::time(text, Counted::Ahead, Zone::OfMachine, wall_ms())
}

/// Parses a position in a partition.
pub(super) fn position(text: &str) -> Result<Position, String> {
    typed::position(text, Zone::OfMachine, wall_ms())?.parse().map_err(|error: InvalidPosition| error.to_string())
}

/// Prints a remark if `--until` is a date without a time.
pub(super) fn remark_on_until(until: Option<&str>) {
    until.and_then(left_out).iter().for_each(|text| remark(text));
}

fn left_out(until: &str) -> Option<String> {
    let is_date = !until.contains(':') && parse_utc(until).is_some();
    is_date.then(|| {
        format!(
            "--until {until} means 00:00 UTC, so it leaves that day out. To include it, write {until}T23:59:59.999Z."
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_date_is_remarked_on_and_the_advice_is_its_last_millisecond() {
        let said = left_out("2026-12-31").unwrap();
        let advised = said.rsplit(' ').next().unwrap().trim_end_matches('.');
        assert_eq!(parse_utc(advised).map(|time_ms| time_ms + 1), parse_utc("2027-01-01"));
        assert_eq!(["2026-12-31T00:00Z", "2026-02-30", "soon"].map(left_out), [None, None, None]);
    }
}
