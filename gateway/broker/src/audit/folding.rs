//! This module counts repeated lines instead of writing each one. It also keeps one caller from pushing everything else
//! out of the log.

use super::line::{Entry, Event, Line, Outcome, Who};
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use waybill_transport::host_of;

/// The limit on different lines whose repeats are counted. Beyond it, every repeat of a new line is written out.
const LINES_MAX: usize = 50_000;
/// How many different lines of one kind a caller can cause in an interval. It applies to the kinds that need no
/// permission, such as denials.
pub(super) const LINES_PER_CALLER_MAX: usize = 100;
/// The limit on callers that are tracked separately. All further callers are counted together, on the line of the first
/// of them.
const CALLERS_MAX: usize = 1_000;
const TOO_MANY: &str = "too many different lines at once: further ones are only counted";

/// The lines of the current interval, by the hashes of their entries.
#[derive(Default)]
pub(super) struct Folds {
    lines: HashMap<u64, Fold>,
    /// The number of different lines that each limited caller has caused.
    callers: HashMap<u64, usize>,
}

struct Fold {
    line: Line,
    caller: Option<u64>,
}

impl Folds {
    /// Returns the line that is to be written now, if there is one.
    pub fn add(&mut self, hasher: &RandomState, mut key: u64, entry: &Entry<'_>) -> Option<Line> {
        let vague = caller_of(entry);
        let mut entry = *entry;
        let mut caller = vague.as_ref().map(|who| hasher.hash_one((entry.event, who)));
        if let Some((who, known)) = vague.as_ref().zip(caller).filter(|_| !self.lines.contains_key(&key)) {
            let is_pooled = self.callers.len() >= CALLERS_MAX && !self.callers.contains_key(&known);
            if is_pooled || self.callers.get(&known).is_some_and(|count| *count >= LINES_PER_CALLER_MAX) {
                entry = Entry { outcome: entry.outcome, reason: TOO_MANY, ..Entry::new(who, entry.event) };
                key = if is_pooled { hasher.hash_one(entry.event) } else { known };
                caller = None;
            } else {
                *self.callers.entry(known).or_default() += 1;
            }
        }
        if let Some(fold) = self.lines.get_mut(&key) {
            fold.line.repeats += 1;
            return None;
        }
        let line = Line::of(&entry);
        if self.lines.len() < LINES_MAX || vague.is_some() {
            let mut kept = line.clone();
            kept.client = String::new();
            self.lines.insert(key, Fold { line: kept, caller });
        }
        Some(line)
    }

    /// Ends an interval. Lines that were not repeated in it are forgotten, so they are written at once when they come
    /// again.
    pub fn take_repeats(&mut self) -> Vec<Line> {
        self.lines.retain(|_, fold| fold.line.repeats > 0);
        self.callers.clear();
        let mut repeated = Vec::with_capacity(self.lines.len());
        for Fold { line, caller } in self.lines.values_mut() {
            repeated.push(line.clone());
            line.repeats = 0;
            caller.iter().for_each(|caller| *self.callers.entry(*caller).or_default() += 1);
        }
        repeated
    }
}

/// Returns what is known for certain about the caller, if the entry is of a kind that anybody can cause with names of
/// their choice. Such callers are limited.
fn caller_of(&Entry { who, event, outcome, .. }: &Entry<'_>) -> Option<Who> {
    let user = match (event, outcome) {
        (Event::Denied | Event::Request, _) => who.user.clone(),
        (Event::Login, Some(Outcome::Failed)) => None,
        _ => return None,
    };
    Some(Who { user, address: host_of(who.address), door: who.door, request: "".into(), client: Default::default() })
}
