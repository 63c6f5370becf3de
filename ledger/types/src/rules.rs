//! This module lists the versions of the rules that a ledger can follow, and what each adds.
//!
//! A block is always executed under the rules that were in force at its height. Otherwise replaying an old ledger would
//! give outcomes and state roots other than the certified ones. Code that differs between versions calls one of the
//! methods of [`Rules`], so this module lists all differences.
//!
//! # What each version adds
//! - **0.1** is the baseline that every release supports.
//! - **0.2** adds: topic names per organisation; changes to a topic's access rules and settings, after which a former
//!   reader can still confirm earlier deliveries; retention, erasure and compaction; cutting ledgers; throttling of
//!   origins whose entries are rejected; delayed checkpoints; Kafka transactions and KIP-848 groups; contracts, events,
//!   sealing and delivery deadlines; signed requests in `Retrieve`, and disputes; holds on partners; moving work away
//!   from slow nodes; a ledger's first block names its initial rules.
//! - **0.3** adds: takeovers; an erasure can be confirmed after the log start has passed it; every node takes copies of
//!   its organisation's batches; batches of 100 MiB, topics' own codecs, and timestamps more than an hour ahead; quotas
//!   that are stored but have no effect; settings of up to 32,767 bytes; throttling of origins whose accepted entries
//!   append nothing; owners sequence their own topics, on one node or three, and keep private topics on their own
//!   ledger; numbered changes of access; keys count only with their root's certificate; countersignatures; pushed
//!   blocks and open pulls; core and members; nodes without an address; origins change without an epoch; topics of
//!   files, and access keys for S3; schema topics; unsigned votes among one owner's replicas; rarer checkpoints on busy
//!   nodes.
//! - **0.4** adds: organisations accept and decline what partners share, and reserve names; limits on what one
//!   organisation adds to the system ledger; retention is checked against the block's time; takeovers with a
//!   non-default gap or an earlier time; producer ids follow the clock; partitions grow to three replicas
//!   automatically; deleted records can be erased; nodes keep dropped files for sinks; receivers sign for commitments;
//!   cards; hidden members, and offers with an addressee; more organisations, grants and readers; share groups; a
//!   change of the network that could be a replay must name a role.
//! - **0.5** adds: rewrites are copied before they are sequenced; a node that is asked for its deferred evidence
//!   reports when that evidence is not sequenced in time; a reader's choices change one at a time; a node gives its
//!   organisation's other nodes the blocks of deleted topics; organisations keep their own decisions, and repeat the
//!   topics that a takeover has left out; a former reader shows its branch to a successor; alerts are marked as over;
//!   senders and receivers sign for single records; a request can name a topic that is not offered; an organisation's
//!   ledger keeps clerks, the terms of invitations, and choices about topics that have yet to come.
//!
//! # How a ledger switches to newer rules
//! The ledger's replicas [vote](crate::Reconfiguration) for an epoch with newer rules, as they do for a change of
//! members, and the rules take effect with that epoch. A quorum has therefore agreed to the change, and no vote or body
//! spans it. The vote is encoded so that releases that only know rules 0.1 can decode and count it: see
//! [`Rules::as_node`].

use crate::codec::{Codec, DecodeError, Reader, decode_items};
use crate::codec_struct;
use crate::ids::NodeId;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::str::FromStr;

/// A version of the rules, named after the release that introduced it. That release and all later ones support it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[display("{major}.{minor}")]
pub struct Rules {
    major: u8,
    minor: u8,
}
codec_struct!(Rules { major, minor });

impl Rules {
    /// The rules of a ledger that does not name any.
    pub const FIRST: Rules = Rules { major: 0, minor: 1 };
    /// The rules of release 0.2. Golden vectors and the fuzzing corpus name these, so that new rules leave them
    /// unchanged.
    pub const SECOND: Rules = Rules { major: 0, minor: 2 };
    /// The rules of release 0.3.
    pub const THIRD: Rules = Rules { major: 0, minor: 3 };
    /// The rules of release 0.4.
    pub const FOURTH: Rules = Rules { major: 0, minor: 4 };
    /// The newest rules that this build supports.
    pub const NEWEST: Rules = Rules::FIFTH;
    /// All rules that this build supports, in ascending order.
    const KNOWN: [Rules; 5] = [Rules::FIRST, Rules::SECOND, Rules::THIRD, Rules::FOURTH, Rules::FIFTH];

    pub(crate) const FIFTH: Rules = Rules { major: 0, minor: 5 };

    /// Two organisations may own topics of the same name.
    pub fn names_belong_to_organisations(self) -> bool {
        self >= Rules::SECOND
    }

    /// A topic's access rules and settings can change after its creation.
    pub fn policies_can_change(self) -> bool {
        self >= Rules::SECOND
    }

    /// A primary may throttle an origin with too many rejected entries. Backups on earlier releases would mistake that
    /// for censorship and replace the primary.
    pub fn let_origins_wait(self) -> bool {
        self >= Rules::SECOND
    }

    /// A primary may delay a block's checkpoint by up to a second. Backups on earlier releases would keep asking for
    /// it.
    pub fn let_checkpoints_wait(self) -> bool {
        self >= Rules::SECOND
    }

    /// Saved consumer groups carry a timestamp, which lets unused groups expire.
    pub fn groups_expire(self) -> bool {
        self >= Rules::SECOND
    }

    /// Partitions and organisation ledgers support Kafka transactions.
    pub fn know_txns(self) -> bool {
        self >= Rules::SECOND
    }

    /// Nodes can read saved groups of the consumer protocol (KIP-848), and settings of groups and brokers.
    pub fn know_consumer_groups(self) -> bool {
        self >= Rules::SECOND
    }

    /// Topics can have [conditions](crate::conditions).
    pub fn know_conditions(self) -> bool {
        self >= Rules::SECOND
    }

    /// A `Retrieve` must contain the receiver's signed request, and senders can dispute a `Receive`.
    pub fn evidence_is_checked(self) -> bool {
        self >= Rules::SECOND
    }

    /// Owners can place [holds](crate::holds) on partners, and every node obeys `waybill.pull=lazy`.
    pub fn know_partner_holds(self) -> bool {
        self >= Rules::SECOND
    }

    /// Organisation ledgers can have an event log.
    pub fn know_events(self) -> bool {
        self >= Rules::SECOND
    }

    /// Organisations' ledgers can have alerts.
    pub fn know_alerts(self) -> bool {
        self >= Rules::SECOND
    }

    /// Organisations' ledgers can assign leaders, nodes answer probes of their load, a primary can hand over its view,
    /// and each of a sender's nodes serves its batches.
    pub fn balance_load(self) -> bool {
        self >= Rules::SECOND
    }

    /// Partitions can delete batches.
    pub fn logs_can_be_cut(self) -> bool {
        self >= Rules::SECOND
    }

    /// Nodes may delete old journal segments. Release 0.1 reads the whole journal at each start, and operators can
    /// downgrade to it as long as rules 0.1 are in force.
    pub fn journals_can_be_cut(self) -> bool {
        self >= Rules::SECOND
    }

    /// Nodes can start from a ledger's cut, so the others need not keep the blocks before it.
    pub fn ledgers_can_be_cut(self) -> bool {
        self >= Rules::SECOND
    }

    /// Single batches can be erased.
    pub fn batches_can_be_erased(self) -> bool {
        self >= Rules::SECOND
    }

    /// Senders can remove records from their batches.
    pub fn batches_can_be_rewritten(self) -> bool {
        self >= Rules::SECOND
    }

    /// An organisation can carry out and answer an erasure that the log start has passed.
    pub fn erasures_outlive_the_log(self) -> bool {
        self >= Rules::THIRD
    }

    /// Replicas push certified blocks to learners, and readers can keep [open
    /// pulls](crate::request::PullRequest::is_open), whose time the state machine checks.
    pub fn deliver_at_once(self) -> bool {
        self >= Rules::THIRD
    }

    /// Nodes take copies of their organisation's batches before the batches are sequenced.
    pub fn know_copies(self) -> bool {
        self >= Rules::THIRD
    }

    /// Every connector pulls batches of 100 MiB and reads zstd windows of 128 MiB, and gateways obey
    /// `compression.type`.
    pub fn know_large_batches(self) -> bool {
        self >= Rules::THIRD
    }

    /// A partition's configuration can allow timestamps that are more than an hour ahead.
    pub fn timestamps_can_be_loosened(self) -> bool {
        self >= Rules::THIRD
    }

    /// A topic's settings can be as long as in Kafka, and organisations' ledgers keep quotas that have no effect.
    pub fn know_all_settings(self) -> bool {
        self >= Rules::THIRD
    }

    /// A primary may also throttle an origin for accepted entries that append nothing.
    pub fn bound_overhead(self) -> bool {
        self >= Rules::THIRD
    }

    /// Topics have a `waybill.ordering`, and three nodes of their owner can sequence them. Private topics are
    /// registered on the organisation's ledger, which also numbers changes of access.
    pub fn know_owner_ordering(self) -> bool {
        self >= Rules::THIRD
    }

    /// Up to three replicas of one organisation do not sign their proposals and prepares.
    pub fn trust_own_replicas(self) -> bool {
        self >= Rules::THIRD
    }

    /// A primary with many busy partitions may delay a block's checkpoint by several seconds.
    pub fn let_checkpoints_wait_longer(self) -> bool {
        self >= Rules::THIRD
    }

    /// A key counts only if its organisation's root has certified it, and receipts carry the changes that show this.
    pub fn keys_need_roots(self) -> bool {
        self >= Rules::THIRD
    }

    /// Nodes countersign the checkpoints of ledgers that another organisation sequences alone.
    pub fn know_countersignatures(self) -> bool {
        self >= Rules::THIRD
    }

    /// A node can be backed up, and its successor gives the organisation ledger the state from the backup.
    pub fn know_backups(self) -> bool {
        self >= Rules::THIRD
    }

    /// A successor can [take over](crate::takeover) a ledger from lost replicas of its organisation.
    pub fn know_takeovers(self) -> bool {
        self >= Rules::THIRD
    }

    /// Organisations can be members beside the core, and nodes can do without an address.
    pub fn know_members(self) -> bool {
        self >= Rules::THIRD
    }

    /// Replicas [admit](crate::Admission) the nodes that a ledger concerns, instead of beginning an epoch for every
    /// node of the network.
    pub fn know_admissions(self) -> bool {
        self >= Rules::THIRD
    }

    /// Topics can hold [files](crate::files), and organisations' ledgers can hold access keys for S3.
    pub fn know_files(self) -> bool {
        self >= Rules::THIRD
    }

    /// A schema topic has the partners of the topic that it describes.
    pub fn know_schemas(self) -> bool {
        self >= Rules::THIRD
    }

    /// An organisation's nodes tell each other of the ledgers whose replicas give them no blocks.
    pub fn know_stranded_ledgers(self) -> bool {
        self >= Rules::FOURTH
    }

    /// Organisations' ledgers record which files their sinks have yet to write.
    pub fn keep_files_for_sinks(self) -> bool {
        self >= Rules::FOURTH
    }

    /// A grant is an offer until its receiver accepts it, and organisations' ledgers record why they have a name.
    pub fn know_acceptance(self) -> bool {
        self >= Rules::FOURTH
    }

    /// An organisation's ledger keeps share groups.
    pub fn know_share_groups(self) -> bool {
        self >= Rules::FOURTH
    }

    /// The system ledger limits what one organisation can make the others store.
    pub fn bound_organisations(self) -> bool {
        self >= Rules::FOURTH
    }

    /// Retention has an entry of its own, which is checked against the block's time.
    pub fn retention_is_checked(self) -> bool {
        self >= Rules::FOURTH
    }

    /// Records before the log start can be erased, so that an erasure which a takeover has left out is confirmed even
    /// then.
    pub fn deleted_records_can_be_erased(self) -> bool {
        self >= Rules::FOURTH
    }

    /// A takeover can have a non-default gap, and can set the ledger's time back.
    pub fn takeovers_have_options(self) -> bool {
        self >= Rules::FOURTH
    }

    /// Organisations' ledgers can skip producer ids.
    pub fn producer_ids_can_be_skipped(self) -> bool {
        self >= Rules::FOURTH
    }

    /// Under a steady flow of batches, nodes defer their evidence. That is safe because every node flushes its deferred
    /// evidence when another node asks for it.
    pub fn defer_evidence(self) -> bool {
        self >= Rules::FOURTH
    }

    /// A `Receive` has the root of its batches' commitments, and is repeated after an erasure's rewrite.
    pub fn receivers_sign_for_content(self) -> bool {
        self >= Rules::FOURTH
    }

    /// Organisations can publish [cards](crate::card).
    pub fn know_cards(self) -> bool {
        self >= Rules::FOURTH
    }

    /// The core can decide that members do not see each other, and offers can have an addressee.
    pub fn can_hide_members(self) -> bool {
        self >= Rules::FOURTH
    }

    /// The limits on organisations, grants and a topic's readers fit a network of some thousand members.
    pub fn fit_large_networks(self) -> bool {
        self >= Rules::FOURTH
    }

    /// Topics that are placed by hand say so in a setting.
    pub fn know_manual_placement(self) -> bool {
        self >= Rules::FOURTH
    }

    /// Every node understands an ACL whose host is a range of addresses. An earlier release would ignore such a denial.
    pub fn know_address_ranges(self) -> bool {
        self >= Rules::FOURTH
    }

    /// Whether every node knows the topic settings that Kafka has added from 4.2 to 4.4.
    pub fn know_settings_of_kafka_4_4(self) -> bool {
        self >= Rules::FOURTH
    }

    /// Whether an organisation's ledger can record that it has erased its own copies of batches.
    pub fn know_own_erasures(self) -> bool {
        self >= Rules::FOURTH
    }

    /// A change of the network must name a role if it could otherwise be a copy of an earlier one.
    pub fn refuse_replays(self) -> bool {
        self >= Rules::FOURTH
    }

    /// A node gives its organisation's other nodes the blocks of deleted topics, and says when it has no more.
    pub fn serve_deleted_ledgers(self) -> bool {
        self >= Rules::FIFTH
    }

    /// A former reader that hears of a takeover shows the successor its branch, and does not try to follow.
    pub fn stay_behind_takeovers(self) -> bool {
        self >= Rules::FIFTH
    }

    /// Nodes store rewrites as proposals, and copy them to their organisation's other nodes. An earlier release would
    /// find no `Send` for such a payload, and destroy it.
    pub fn copy_rewrites(self) -> bool {
        self >= Rules::FIFTH
    }

    /// A node that is asked for its deferred evidence can answer that this was not sequenced in time.
    pub fn report_unsequenced_evidence(self) -> bool {
        self >= Rules::FIFTH
    }

    /// An organisation's ledger can change one of a reader's choices about a topic without replacing the others.
    pub fn change_single_choices(self) -> bool {
        self >= Rules::FIFTH
    }

    /// An organisation's ledger notes which nodes see an alert's condition, and when that has ended. It also keeps
    /// findings about different places apart.
    pub fn end_alerts(self) -> bool {
        self >= Rules::FIFTH
    }

    /// An organisation's ledger keeps what the organisation has decided on the system ledger, and an owner can repeat a
    /// topic that a takeover has left out.
    pub fn keep_decisions(self) -> bool {
        self >= Rules::FIFTH
    }

    /// Senders and receivers sign [roots over the records](crate::entry::RecordRoots) of each batch.
    pub fn know_record_roots(self) -> bool {
        self >= Rules::FIFTH
    }

    /// An organisation can ask to read a topic that its owner has not offered.
    pub fn can_ask_for_unoffered(self) -> bool {
        self >= Rules::FIFTH
    }

    /// An organisation's ledger keeps what an invited partner gets when it joins, and choices about a partner's topic
    /// that has yet to come.
    pub fn know_terms(self) -> bool {
        self >= Rules::FIFTH
    }

    /// Every node of an organisation restricts its clerks. An earlier release would treat them as ordinary users.
    pub fn know_clerks(self) -> bool {
        self >= Rules::FIFTH
    }

    /// Whether this build can execute a ledger that follows these rules.
    pub fn are_known(self) -> bool {
        Rules::KNOWN.contains(&self)
    }

    /// The error message for `what`, which follows these rules although this build does not support them.
    pub fn needed_by(self, what: &str) -> String {
        let newest = Rules::NEWEST;
        format!(
            "{what} follows the rules of Waybill {self}, and this program knows those up to {newest}: install Waybill {self} or later"
        )
    }
}

/// Flag in a list's length: the rules follow. No list is that long, so release 0.1 fails to decode it instead of
/// misreading it.
const RULES_FOLLOW: u32 = 0x8000_0000;

/// Encodes a list together with its rules. Rules 0.1 are omitted, which gives the encoding of release 0.1.
pub fn encode_with_rules<T: Codec>(list: &[T], rules: Rules, out: &mut Vec<u8>) {
    let length = list.len() as u32;
    if rules == Rules::FIRST {
        length.encode(out);
    } else {
        (length | RULES_FOLLOW, rules).encode(out);
    }
    list.iter().for_each(|item| item.encode(out));
}

/// Decodes what [`encode_with_rules`] has written.
pub fn decode_with_rules<T: Codec>(input: &mut Reader) -> Result<(Vec<T>, Rules), DecodeError> {
    let length = u32::decode(input)?;
    let rules = if length & RULES_FOLLOW == 0 { Rules::FIRST } else { Rules::decode(input)? };
    if length & RULES_FOLLOW != 0 && rules == Rules::FIRST {
        return Err(DecodeError::Invalid("the first rules must be left out"));
    }
    Ok((decode_items(input, length & !RULES_FOLLOW, T::decode)?, rules))
}

impl Rules {
    /// No node id is this high. A release that only knows rules 0.1 sees an unknown node leaving, counts the vote, and
    /// takes part in the next epoch.
    const MARK: u32 = 0x8000_0000;

    /// Encodes these rules as a pseudo node id, which a vote lists among the nodes that leave.
    pub fn as_node(self) -> NodeId {
        NodeId(Rules::MARK | u32::from(self.major) << 8 | u32::from(self.minor))
    }

    /// The inverse of [`Rules::as_node`]. Returns `None` for a real node id.
    pub fn from_node(node: NodeId) -> Option<Rules> {
        let [mark, 0, major, minor] = node.0.to_be_bytes() else { return None };
        (mark == 0x80).then_some(Rules { major, minor })
    }
}

impl FromStr for Rules {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = text
            .split_once('.')
            .and_then(|(major, minor)| Some(Rules { major: major.parse().ok()?, minor: minor.parse().ok()? }));
        // Accept only the canonical spelling.
        parsed.filter(|rules| rules.to_string() == text).ok_or_else(|| {
            format!(
                "{text:?} is not a rules version: rules are named after a release, like {:?}",
                Rules::NEWEST.to_string()
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn a_vote_names_rules_as_no_node_is_numbered() {
        assert_eq!(Rules::SECOND.as_node(), NodeId(0x8000_0002));
        assert_eq!(Rules::THIRD.as_node(), NodeId(0x8000_0003));
        for rules in [Rules::FIRST, Rules::NEWEST, Rules { major: 255, minor: 255 }] {
            assert_eq!(Rules::from_node(rules.as_node()), Some(rules));
        }
        // Kafka's broker ids are positive.
        for number in [0, 2, i32::MAX as u32, 0x8001_0002, u32::MAX] {
            assert_eq!(Rules::from_node(NodeId(number)), None, "{number}");
        }
    }

    #[test]
    fn a_list_has_the_rules_that_go_with_it_unless_they_are_the_first() {
        let list = [7_u8, 8];
        let encoded = |rules| {
            let mut out = Vec::new();
            encode_with_rules(&list, rules, &mut out);
            out
        };
        assert_eq!(encoded(Rules::FIRST), list.to_vec().to_bytes());
        assert_eq!(encoded(Rules::SECOND), [0x80, 0, 0, 2, 0, 2, 7, 8]);
        let decode = |bytes: &[u8]| decode_with_rules::<u8>(&mut Reader::new(Bytes::copy_from_slice(bytes)));
        for rules in Rules::KNOWN {
            assert_eq!(decode(&encoded(rules)), Ok((list.to_vec(), rules)));
        }
        assert!(decode(&[0x80, 0, 0, 2, 0, 1, 7, 8]).is_err(), "one value has one encoding");
        let length = Bytes::copy_from_slice(&encoded(Rules::NEWEST));
        assert_eq!(Vec::<u8>::from_bytes(&length), Err(DecodeError::Truncated), "as programs of release 0.1 read it");
    }

    #[test]
    fn rules_are_written_as_releases_are() {
        assert_eq!(["0.1", "0.2", "0.3", "0.4", "0.5"].map(str::parse), Rules::KNOWN.map(Ok));
        for text in ["", "0", "0.2.0", "0.02", "+0.2", "0.256", " 0.2"] {
            let refused = text.parse::<Rules>().unwrap_err();
            assert!(refused.contains("named after a release"), "{refused}");
        }
    }

    #[test]
    fn rules_are_ordered_as_releases_are() {
        assert!(Rules::KNOWN.is_sorted() && Rules::KNOWN.last() == Some(&Rules::NEWEST));
        assert!(Rules { major: 1, minor: 0 } > Rules { major: 0, minor: 10 });
        assert!(!Rules { major: 9, minor: 9 }.are_known());
    }
}
