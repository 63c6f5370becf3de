//! Measures what a replica holds in memory. The simulator checks it against the limits after every event.

use super::Replica;
use crate::config::Config;
use crate::io::Signatures;

/// Counts of everything that a peer or an origin could make grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Footprint {
    /// Sequences with a slot in the log.
    pub slots: usize,
    /// The highest number of bodies in one slot.
    pub slot_bodies: usize,
    /// The largest body.
    pub body_bytes: usize,
    /// The highest number of prepares, commits and reports in one slot.
    pub slot_votes: usize,
    /// Origins with waiting envelopes.
    pub origins: usize,
    /// The highest number of envelopes of one origin.
    pub origin_envelopes: usize,
    /// The largest total size of one origin's envelopes.
    pub origin_bytes: usize,
    /// View changes, and wishes for views.
    pub view_votes: usize,
    /// The largest view change.
    pub view_change_bytes: usize,
    /// Heights with votes on a checkpoint, and votes beyond the log.
    pub checkpoints: usize,
    /// The highest number of votes for one checkpoint height.
    pub checkpoint_votes: usize,
    /// Bodies to fetch.
    pub wanted: usize,
    /// Signatures remembered as valid.
    pub signatures: usize,
}

impl<S: Signatures> Replica<S> {
    pub(crate) fn footprint(&self) -> Footprint {
        let mut footprint = Footprint {
            view_votes: self.view_changes.len().max(self.wishes.len()),
            wanted: self.wanted.len(),
            signatures: self.keys.remembered(),
            ..Footprint::default()
        };
        for (_, slot) in self.log.after(0) {
            let votes = slot.prepares.len().max(slot.commits.len()).max(slot.reported.len());
            footprint.slots += 1;
            footprint.slot_votes = footprint.slot_votes.max(votes);
            footprint.slot_bodies = footprint.slot_bodies.max(slot.bodies().count());
            footprint.body_bytes =
                slot.bodies().map(|body| body.content.bytes.len()).fold(footprint.body_bytes, usize::max);
        }
        for (envelopes, bytes) in self.submissions.held() {
            footprint.origins += 1;
            footprint.origin_envelopes = footprint.origin_envelopes.max(envelopes);
            footprint.origin_bytes = footprint.origin_bytes.max(bytes);
        }
        for received in self.view_changes.values() {
            footprint.view_change_bytes = footprint.view_change_bytes.max(received.message.content.len());
        }
        for votes in self.checkpoints.held() {
            footprint.checkpoints += 1;
            footprint.checkpoint_votes = footprint.checkpoint_votes.max(votes);
        }
        footprint
    }
}

impl Footprint {
    /// Checks every count against the configuration's limits, and names the one that exceeds its limit.
    pub(crate) fn within(&self, config: &Config) -> Result<(), String> {
        // Bodies that a slot refers to are kept regardless of the limit: the newest, offered, accepted, prepared and
        // decided one.
        const REFERRED: usize = 5;
        let n = config.n();
        let limits = &config.limits;
        let length = config.log_length() as usize;
        let table = [
            ("slots", self.slots, length),
            ("bodies of a slot", self.slot_bodies, limits.slot_bodies.max(REFERRED)),
            ("bytes of a body", self.body_bytes, limits.body_bytes.max(config.first_body.len())),
            ("votes of a slot", self.slot_votes, n),
            ("origins", self.origins, config.origins.len()),
            ("envelopes of an origin", self.origin_envelopes, limits.origin_envelopes),
            ("bytes of an origin", self.origin_bytes, limits.origin_bytes),
            ("view changes or wishes", self.view_votes, n),
            ("bytes of a view change", self.view_change_bytes, config.message_bytes_limit()),
            ("checkpoints", self.checkpoints, length + 1),
            ("votes on a checkpoint", self.checkpoint_votes, n),
            ("wanted bodies", self.wanted, n * length),
            ("remembered signatures", self.signatures, limits.verified_signatures.max(2)),
        ];
        match table.iter().find(|(_, held, limit)| held > limit) {
            Some((what, held, limit)) => Err(format!("{held} {what}, at most {limit} are allowed")),
            None => Ok(()),
        }
    }
}
