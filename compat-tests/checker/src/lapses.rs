//! Describes the accidents after which a record may lack its receipt although a consumer has received it.
//!
//! No accident excuses a record that its reader can still pull, because the reader must then sign for it after all.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::groups::Delivery;

/// A crash may cost the receipts of what consumers got in this time before it.
const UNSTORED_MAX: Duration = Duration::from_millis(200);
/// A node may owe a receipt for this long: it defers evidence for up to 25 s, and then has to submit it.
const OWED_MAX: Duration = Duration::from_secs(30);
/// After the loss of its disk, a node is restored and known to its partners within this time.
const KNOWN_AGAIN_WITHIN: Duration = Duration::from_secs(120);

/// The kinds of alert by which a node says that it cannot store what its consumers get.
pub(crate) const NO_ROOM_ALERTS: [&str; 2] = ["not-stored", "over-budget"];

/// What has happened to one of an organisation's nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// Its process has ended without warning.
    Crash,
    /// Its disk is gone, or is back at an earlier state, and the receipts that only this node owed went with it.
    LostDisk,
    /// Its disk was full, or its store took no writes. This excuses nothing unless an alert says so.
    NoRoom,
}

/// A time in which an organisation's consumers may have got records that it never signs for.
#[derive(Clone, Debug)]
pub struct Lapse {
    /// The organisation of the consumers.
    pub organisation: &'static str,
    /// What has happened there.
    pub cause: Cause,
    /// The time in which its node served those records, by the run's clock.
    pub during: RangeInclusive<Duration>,
}

impl Lapse {
    /// The lapse that an accident causes. `accident` begins with the first write that may not have reached the disk.
    pub fn new(organisation: &'static str, cause: Cause, accident: RangeInclusive<Duration>) -> Self {
        let before = if cause == Cause::LostDisk { OWED_MAX } else { UNSTORED_MAX };
        Lapse { organisation, cause, during: accident.start().saturating_sub(before)..=*accident.end() }
    }

    /// Whether the node may have served a record during this lapse.
    pub(crate) fn covers(&self, organisation: &str, delivery: &Delivery) -> bool {
        self.organisation == organisation && may_be_served_during(delivery, &self.during)
    }

    /// Whether a restored node may have served a record before its partners knew it. Its signature waits until they do.
    pub(crate) fn delays(&self, organisation: &str, delivery: &Delivery) -> bool {
        let lost_at = *self.during.end();
        (self.organisation, self.cause) == (organisation, Cause::LostDisk)
            && may_be_served_during(delivery, &(lost_at..=lost_at + KNOWN_AGAIN_WITHIN))
    }
}

/// A node serves a record at some time between the fetch and its answer.
fn may_be_served_during(delivery: &Delivery, period: &RangeInclusive<Duration>) -> bool {
    delivery.asked_at <= *period.end() && delivery.got_at >= *period.start()
}

#[test]
fn a_crash_covers_only_the_last_200_ms_of_its_own_organisation() {
    let at = Duration::from_millis;
    let crash = Lapse::new("globex", Cause::Crash, at(5_000)..=at(5_000));
    let record = crate::history::Seen { partition: 0, offset: 0, number: 0 };
    for (asked_ms, got_ms, is_covered) in [(4_000, 4_799, false), (4_000, 4_800, true), (5_001, 5_010, false)] {
        let delivery = Delivery { record, asked_at: at(asked_ms), got_at: at(got_ms) };
        assert_eq!(crash.covers("globex", &delivery), is_covered, "{delivery:?}");
        assert!(!crash.covers("initech", &delivery));
    }
}

#[test]
fn a_lost_disk_delays_only_the_signatures_of_the_next_two_minutes() {
    let at = Duration::from_secs;
    let [lost_disk, crash] = [Cause::LostDisk, Cause::Crash].map(|cause| Lapse::new("globex", cause, at(50)..=at(50)));
    let record = crate::history::Seen { partition: 0, offset: 0, number: 0 };
    for (second, is_delayed) in [(49, false), (51, true), (170, true), (171, false)] {
        let delivery = Delivery { record, asked_at: at(second), got_at: at(second) };
        assert_eq!(lost_disk.delays("globex", &delivery), is_delayed, "{delivery:?}");
        assert!(!lost_disk.delays("initech", &delivery) && !crash.delays("globex", &delivery));
    }
}
