//! Which [`Rules`] a transaction or a body needs.

use crate::block::Body;
use crate::request::Request;
use crate::rules::Rules;
use crate::transaction::{SystemChange, Transaction};

impl Rules {
    /// The oldest rules under which this transaction can be decoded.
    pub fn of(transaction: &Transaction) -> Rules {
        let is_new = match transaction {
            Transaction::System(change) if matches!(change.unnumbered(), SystemChange::Respond(_)) => {
                return Rules::FOURTH;
            }
            Transaction::System(SystemChange::CreateTopic(topic)) => topic.says_rules(),
            Transaction::System(SystemChange::AddPartitions(add)) => add.topic.says_rules(),
            Transaction::System(
                SystemChange::AlterAccess(_)
                | SystemChange::AlterSettings(_)
                | SystemChange::PublishSealingKey(_)
                | SystemChange::OfferTopics(_)
                | SystemChange::AskAccess(_)
                | SystemChange::DeclineAccess(_)
                | SystemChange::HoldPartner(_)
                | SystemChange::EndPartnerHold(_),
            ) => true,
            Transaction::System(
                SystemChange::PublishTopic(_) | SystemChange::Consent(_) | SystemChange::Numbered(_),
            ) => return Rules::THIRD,
            Transaction::System(SystemChange::InstallContract(_))
            | Transaction::LoadContract(_)
            | Transaction::Decide(_) => true,
            Transaction::System(SystemChange::LimitMember(_) | SystemChange::MeasureMember(_)) => return Rules::FOURTH,
            Transaction::TakeOver(_) | Transaction::Admit(_) => return Rules::THIRD,
            Transaction::DropFiles(_) | Transaction::FilesChecked(_) => return Rules::THIRD,
            Transaction::Send(send) if send.piece.is_some() => return Rules::THIRD,
            Transaction::System(SystemChange::ChangeNetwork(change)) if change.role.is_some() => return Rules::THIRD,
            Transaction::Config(config) if config.timestamp_after_ms_max.is_some() || config.has_files => {
                return Rules::THIRD;
            }
            Transaction::Config(config) => {
                config.rules != Rules::FIRST
                    || config.retention.is_some()
                    || config.compacted
                    || !config.conditions.is_empty()
                    || !config.held_partners.is_empty()
            }
            Transaction::Advance(_) | Transaction::Erase(_) | Transaction::Destroy(_) | Transaction::Rewrite(_) => true,
            Transaction::Retrieve(retrieve) => matches!(retrieve.request, Request::Signed(_)),
            Transaction::Dispute(_) | Transaction::Demand(_) | Transaction::NotServed(_) | Transaction::Answer(_) => {
                true
            }
            Transaction::Send(send) => send.txn_number().is_some() || send.declaration.is_some(),
            Transaction::Marker(_) | Transaction::Expired(_) => true,
            _ => false,
        };
        if is_new { Rules::SECOND } else { Rules::FIRST }
    }

    /// The oldest rules under which everything in this body can be decoded.
    pub fn of_body(body: &Body) -> Rules {
        let first = body.config.iter().filter(|config| config.rules != Rules::FIRST);
        let first = first.map(|config| if config.has_files { Rules::THIRD } else { Rules::SECOND });
        let transactions = body.envelopes.iter().flat_map(|envelope| &envelope.transactions);
        first.chain(transactions.map(Rules::of)).max().unwrap_or(Rules::FIRST)
    }

    /// Whether these rules let replicas order the transaction. They neither propose nor accept any other.
    pub fn allow(self, transaction: &Transaction) -> bool {
        Rules::of(transaction) <= self && !matches!(transaction, Transaction::TakeOver(_))
    }
}
