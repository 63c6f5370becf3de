//! Decides whether the node's clock is in doubt.
//!
//! The logic has neither a clock nor I/O of its own.

use std::fmt;

use waybill_types::calendar::utc;
use waybill_types::codec_struct;

const HOUR_MS: u64 = 3_600_000;
/// A node cannot tell a stop of at least this length from a clock that is ahead.
const LONG_STOP_MS: u64 = 6 * HOUR_MS;
/// A smaller step of the clock is an ordinary correction.
pub(super) const JUMP_MS: u64 = 60_000;
/// The longest that a doubt lasts, in days for which the node has run.
pub const DOUBT_DAYS_MAX: u64 = 7;

/// Why a node doubts its clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The node was last sure of its clock at this time, which is long ago.
    LongStop(u64),
    /// The node was last sure of its clock at this time, which is later than the clock's.
    WentBack(u64),
    /// The machine's clock has jumped while the node ran.
    Jump,
    /// Most organisations of the core have another time.
    Core,
    /// The file with the time of the last run cannot be read.
    NoRecord,
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Doubt::LongStop(since_ms) => {
                write!(f, "it has been off since {}, unless the clock is ahead", utc(*since_ms))
            }
            Doubt::WentBack(from_ms) => write!(f, "the clock has gone back from {}", utc(*from_ms)),
            Doubt::Jump => f.write_str("the machine's clock has jumped since it started"),
            Doubt::Core => f.write_str("most of the core has another time"),
            Doubt::NoRecord => f.write_str("the file `time`, which says when it last ran, cannot be read"),
        }
    }
}

/// What survives a restart.
#[derive(Clone, Copy, Debug)]
pub(super) struct Record {
    /// The last time that was not in doubt.
    pub certain_ms: u64,
    /// How long the node has run since.
    pub doubted_for_ms: u64,
}
codec_struct!(Record { certain_ms, doubted_for_ms });

/// What the node sees at one moment.
#[derive(Clone, Copy, Default)]
pub(super) struct Seen {
    pub now_ms: u64,
    pub has_jumped: bool,
    pub others_agree: bool,
    pub core_disagrees: bool,
}

pub(super) struct Judge {
    pub record: Record,
    pub doubt: Option<Doubt>,
    looked_ms: u64,
    /// Whether the core's present disagreement has been overruled. Without this, the core could postpone our retention
    /// for ever.
    overrules_core: bool,
}

impl Judge {
    pub fn start(record: Option<Record>, now_ms: u64) -> Self {
        let record = record.unwrap_or(Record { certain_ms: now_ms, doubted_for_ms: 0 });
        let doubt = if now_ms > record.certain_ms + record.doubted_for_ms + LONG_STOP_MS {
            Some(Doubt::LongStop(record.certain_ms))
        } else {
            (now_ms + JUMP_MS < record.certain_ms).then_some(Doubt::WentBack(record.certain_ms))
        };
        Judge { record, doubt, looked_ms: now_ms, overrules_core: false }
    }

    /// Starts in doubt, since the time of the last run cannot be read.
    pub fn without_record(now_ms: u64) -> Self {
        let record = Record { certain_ms: 0, doubted_for_ms: 0 };
        Judge { doubt: Some(Doubt::NoRecord), ..Judge::start(Some(record), now_ms) }
    }

    pub fn look(&mut self, seen: Seen) {
        self.record.doubted_for_ms += seen.now_ms - std::mem::replace(&mut self.looked_ms, seen.now_ms);
        self.overrules_core &= !seen.others_agree;
        if seen.core_disagrees && !self.overrules_core {
            self.doubt.get_or_insert(Doubt::Core);
        } else if seen.others_agree {
            self.doubt = None;
        } else if seen.has_jumped {
            self.doubt.get_or_insert(Doubt::Jump);
        }
        if self.doubt.is_none() || self.record.doubted_for_ms >= DOUBT_DAYS_MAX * 24 * HOUR_MS {
            self.confirm(seen.now_ms);
        }
    }

    pub fn confirm(&mut self, now_ms: u64) {
        self.overrules_core |= self.doubt.take().is_some();
        self.record = Record { certain_ms: now_ms, doubted_for_ms: 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THEN: u64 = 500_000 * HOUR_MS;
    const A_YEAR_LATER: u64 = THEN + 365 * 24 * HOUR_MS;
    const RECORD: Option<Record> = Some(Record { certain_ms: THEN, doubted_for_ms: 0 });

    fn alone(now_ms: u64) -> Seen {
        Seen { now_ms, ..Seen::default() }
    }

    #[test]
    fn a_doubt_survives_restarts_and_ends_when_the_clock_is_right_again() {
        let mut judge = Judge::start(RECORD, A_YEAR_LATER);
        judge.look(alone(A_YEAR_LATER + 24 * HOUR_MS));
        assert_eq!(Judge::start(Some(judge.record), A_YEAR_LATER + 25 * HOUR_MS).doubt, Some(Doubt::LongStop(THEN)));
        assert_eq!(Judge::start(Some(judge.record), THEN + 25 * HOUR_MS).doubt, None);
        assert_eq!(Judge::start(RECORD, THEN - HOUR_MS).doubt, Some(Doubt::WentBack(THEN)));
    }

    #[test]
    fn a_doubt_ends_by_agreement() {
        let mut judge = Judge::start(RECORD, THEN);
        judge.look(Seen { has_jumped: true, ..alone(THEN + 1) });
        assert_eq!(judge.doubt, Some(Doubt::Jump));
        judge.look(Seen { others_agree: true, ..alone(THEN + 2) });
        assert_eq!((judge.doubt, judge.record.certain_ms), (None, THEN + 2));
    }

    #[test]
    fn the_core_postpones_removal_for_a_week_at_most() {
        let mut judge = Judge::start(RECORD, THEN);
        for day in 0..20 {
            judge.look(Seen { core_disagrees: true, ..alone(THEN + day * 24 * HOUR_MS) });
            assert_eq!(judge.doubt, (day < DOUBT_DAYS_MAX).then_some(Doubt::Core), "day {day}");
        }
    }
}
