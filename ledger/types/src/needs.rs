//! Works out which [`Rules`] an entry or a body needs.
//!
//! Replicas sequence only the entries that the rules in force allow, so that every release which supports those rules
//! can decode the block.

use crate::block::Body;
use crate::entry::{LedgerEntry, SystemChange};
use crate::request::Request;
use crate::rules::Rules;

impl Rules {
    /// The oldest rules under which this entry can be decoded.
    pub fn of(entry: &LedgerEntry) -> Rules {
        let is_new = match entry {
            LedgerEntry::System(change) if matches!(change.unnumbered(), SystemChange::Respond(_)) => {
                return Rules::FOURTH;
            }
            LedgerEntry::System(change) if asks_for_unoffered(change.unnumbered()) => return Rules::FIFTH,
            LedgerEntry::System(SystemChange::CreateTopic(topic)) => topic.says_rules(),
            LedgerEntry::System(SystemChange::AddPartitions(add)) => add.topic.says_rules(),
            LedgerEntry::System(
                SystemChange::AlterAccess(_)
                | SystemChange::AlterSettings(_)
                | SystemChange::PublishSealingKey(_)
                | SystemChange::OfferTopics(_)
                | SystemChange::AskAccess(_)
                | SystemChange::DeclineAccess(_)
                | SystemChange::HoldPartner(_)
                | SystemChange::EndPartnerHold(_),
            ) => true,
            LedgerEntry::System(
                SystemChange::PublishTopic(_) | SystemChange::Consent(_) | SystemChange::Numbered(_),
            ) => return Rules::THIRD,
            LedgerEntry::System(SystemChange::InstallContract(_))
            | LedgerEntry::LoadContract(_)
            | LedgerEntry::Decide(_) => true,
            LedgerEntry::System(SystemChange::LimitMember(_) | SystemChange::MeasureMember(_)) => return Rules::FOURTH,
            LedgerEntry::System(
                SystemChange::PublishCard(_) | SystemChange::HideMembers(_) | SystemChange::OfferTo(_),
            ) => return Rules::FOURTH,
            LedgerEntry::System(SystemChange::RepeatTopic(_)) | LedgerEntry::RecordRoots(_) => return Rules::FIFTH,
            LedgerEntry::ApplyRetention(_) | LedgerEntry::ReceiveAgain(_) => return Rules::FOURTH,
            LedgerEntry::Receive(receive) if receive.batches.is_some() => return Rules::FOURTH,
            LedgerEntry::TakeOver(takeover) if takeover.has_options() => return Rules::FOURTH,
            LedgerEntry::TakeOver(_) | LedgerEntry::Admit(_) => return Rules::THIRD,
            LedgerEntry::DropFiles(_) | LedgerEntry::FilesChecked(_) => return Rules::THIRD,
            LedgerEntry::Send(send) if send.piece.is_some() => return Rules::THIRD,
            LedgerEntry::System(SystemChange::ChangeNetwork(change)) if change.role.is_some() => return Rules::THIRD,
            LedgerEntry::Config(config) if config.timestamp_after_ms_max.is_some() || config.has_files => {
                return Rules::THIRD;
            }
            LedgerEntry::Config(config) => {
                config.rules != Rules::FIRST
                    || config.retention.is_some()
                    || config.compacted
                    || !config.conditions.is_empty()
                    || !config.held_partners.is_empty()
            }
            LedgerEntry::Advance(_) | LedgerEntry::Erase(_) | LedgerEntry::Destroy(_) | LedgerEntry::Rewrite(_) => true,
            LedgerEntry::Retrieve(retrieve) => matches!(retrieve.request, Request::Signed(_)),
            LedgerEntry::Dispute(_) | LedgerEntry::Demand(_) | LedgerEntry::NotServed(_) | LedgerEntry::Answer(_) => {
                true
            }
            LedgerEntry::Send(send) => send.txn_number().is_some() || send.declaration.is_some(),
            LedgerEntry::Marker(_) | LedgerEntry::Expired(_) => true,
            _ => false,
        };
        if is_new { Rules::SECOND } else { Rules::FIRST }
    }

    /// The oldest rules under which everything in this body can be decoded.
    pub fn of_body(body: &Body) -> Rules {
        let first = body.config.iter().filter(|config| config.rules != Rules::FIRST);
        let first = first.map(|config| if config.has_files { Rules::THIRD } else { Rules::SECOND });
        let entries = body.envelopes.iter().flat_map(|envelope| &envelope.entries);
        first.chain(entries.map(Rules::of)).max().unwrap_or(Rules::FIRST)
    }

    /// Whether these rules let replicas sequence the entry. Replicas neither propose nor accept an entry that is not
    /// allowed.
    pub fn allow(self, entry: &LedgerEntry) -> bool {
        Rules::of(entry) <= self && !matches!(entry, LedgerEntry::TakeOver(_))
    }
}

fn asks_for_unoffered(change: &SystemChange) -> bool {
    matches!(change, SystemChange::AskAccess(ask) if ask.unoffered.is_some())
}
