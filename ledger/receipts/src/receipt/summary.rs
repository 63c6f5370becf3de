//! This module summarises all the stories of a receipt on one screen.

use super::{Content, Story};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use waybill_ledger::evidence::Level;
use waybill_types::calendar::utc;
use waybill_types::columns::{Column, Columns};
use waybill_types::plural::{count, grouped};
use waybill_types::{Offset, OrgId};

/// Counts of the stories in one receipt. A single story is shown in full.
#[derive(Debug, Default)]
pub struct Summary {
    first: Option<Story>,
    stories: u64,
    /// How many offsets come with their records.
    shown: u64,
    /// The first and the last offset of each partition, and how many are proved.
    partitions: BTreeMap<u32, (Offset, Offset, u64)>,
    /// How many offsets have this evidence.
    levels: BTreeMap<(Level, OrgId), u64>,
    /// For each "Sequenced by" sentence, the number of offsets that it applies to.
    orderers: BTreeMap<String, u64>,
    /// How many offsets each organisation has countersigned, and when it did so last.
    countersigned: BTreeMap<OrgId, (u64, u64)>,
    /// The number of offsets that one organisation sequenced alone and that no other has countersigned.
    not_countersigned: u64,
    parties: BTreeSet<String>,
    /// For each sentence saying that sender and receiver signed the same bytes, the number of offsets that it applies
    /// to.
    two_signatures: BTreeMap<String, u64>,
    witnesses: BTreeSet<String>,
    warnings: BTreeSet<String>,
}

impl Summary {
    /// Counts the receipt's next story.
    pub fn add(&mut self, story: Story) {
        let count = story.last_offset.abs_diff(story.offset) + 1;
        let (_, last, proved) = self.partitions.entry(story.partition).or_insert((story.offset, 0, 0));
        *last = story.last_offset;
        *proved += count;
        for event in &story.events {
            *self.levels.entry((event.level, event.org.clone())).or_default() += count;
        }
        *self.orderers.entry(story.who_ordered()).or_default() += count;
        for signed in &story.countersignatures {
            let (offsets, last_ms) = self.countersigned.entry(signed.org.clone()).or_default();
            *offsets += count;
            *last_ms = signed.time_ms().max(*last_ms);
        }
        if story.lacks_countersignature() {
            self.not_countersigned += count;
        }
        self.parties.extend(story.parties.iter().map(ToString::to_string));
        for sentence in story.on_two_signatures() {
            *self.two_signatures.entry(sentence).or_default() += count;
        }
        self.witnesses.insert(story.witnesses.to_string());
        self.warnings.extend(story.warnings());
        if story.is_undecided() {
            self.warnings.insert("Some batches are part of a TRANSACTION whose end is not shown.".into());
        }
        self.stories += 1;
        self.shown += story.content.as_ref().map_or(0, Content::count);
        self.first.get_or_insert(story);
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(story) = &self.first else { return Ok(()) };
        if self.stories == 1 {
            return story.fmt(f);
        }
        writeln!(
            f,
            "Topic {} of {}\nin network {} ({})\n",
            story.topic, story.owner, story.network, story.network_id.0
        )?;
        for (partition, (first, last, proved)) in &self.partitions {
            write!(f, "partition {partition}: offsets {first} to {last}")?;
            match last.abs_diff(*first) - (proved - 1) {
                0 => writeln!(f, ", all of them")?,
                missing => {
                    writeln!(f, ", WITHOUT {missing} of them (transaction markers, cut off, skipped, or left out)")?
                }
            }
        }
        let columns = Columns([Column::left("LEVEL", 16), Column::right("OFFSETS", 12), Column::rest("ORGANISATION")]);
        writeln!(f, "\n{}", columns.heading())?;
        for ((level, org), offsets) in &self.levels {
            writeln!(f, "{}", columns.row([level, offsets, org]))?;
        }
        writeln!(f)?;
        if self.shown > 0 {
            let all: u64 = self.partitions.values().map(|(.., proved)| proved).sum();
            writeln!(
                f,
                "The content of {} of {} is shown above, and matches what was signed.",
                grouped(self.shown),
                count(all, "offset")
            )?;
        }
        self.parties.iter().try_for_each(|party| writeln!(f, "{party}"))?;
        for (sentence, offsets) in &self.two_signatures {
            writeln!(f, "{}: {}.", sentence.trim_end_matches('.'), count(*offsets, "offset"))?;
        }
        for (orderers, offsets) in &self.orderers {
            match self.orderers.len() {
                1 => writeln!(f, "{orderers}")?,
                _ => writeln!(f, "{}: {}.", orderers.trim_end_matches('.'), count(*offsets, "offset"))?,
            }
        }
        self.witnesses.iter().try_for_each(|witnesses| writeln!(f, "Witnessed by {witnesses}"))?;
        for (org, (offsets, last_ms)) in &self.countersigned {
            writeln!(f, "Countersigned by {org}: {}, the last at {}.", count(*offsets, "offset"), utc(*last_ms))?;
        }
        if self.not_countersigned > 0 {
            writeln!(
                f,
                "NOT COUNTERSIGNED: {}, whose order and times are the word of whoever sequenced the topic.",
                count(self.not_countersigned, "offset")
            )?;
        }
        self.warnings.iter().try_for_each(|warning| writeln!(f, "{warning}"))?;
        writeln!(f, "Not proved: that the topic has no other offsets, or that anything not listed did not happen.")?;
        writeln!(f, "`waybill receipt explain` describes each batch.")
    }
}
