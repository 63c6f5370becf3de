//! The routes for `waybill contract`: `/v1/contracts` lists or installs them, `/v1/contract-removals` takes one off a topic,
//! `/v1/holds/TOPIC?format=json` lists quarantined batches, and `/v1/holds` releases or rejects them.

use super::call::Call;
use super::query::only_format;
use crate::commands::{AdminCommand, Applying, Authorised, Deciding, UnknownTopic, execute, find_topic};
use crate::reply::{Refused, Reply, check_not_withheld, json, text};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_auth::Principal;
use waybill_broker::access::Session;
use waybill_broker::audit::{Change, Door};
use waybill_broker::broker::{Broker, Proof};
use waybill_broker::session::Context;
use waybill_broker::topics::install;
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::receipt::utc;
use waybill_protocol::error::Failure;
use waybill_protocol::text::plain;
use waybill_types::hex;

const TIMEOUT: Duration = Duration::from_secs(20);

/// A contract that an operator installs.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Installing {
    /// Its name.
    pub name: String,
    /// The WebAssembly, in Base64.
    pub module: String,
    /// The topics to bind to it.
    #[serde(default)]
    pub topics: Vec<String>,
}

impl Installing {
    /// The route to post it to.
    pub const PATH: &str = "/v1/contracts";
}

/// A command to take the contract off a topic.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Unbinding {
    /// A topic of this organisation.
    pub topic: String,
}

impl Unbinding {
    /// The route to post it to.
    pub const PATH: &str = "/v1/contract-removals";
}

/// Why a contract was not installed or taken off a topic.
#[derive(Debug, thiserror::Error)]
pub enum ContractError {
    /// The operator's mistake.
    #[error(transparent)]
    UnknownTopic(#[from] UnknownTopic),
    /// The command's module cannot be decoded.
    #[error("the module is not Base64: {0}")]
    NotBase64(base64::DecodeError),
    /// The module or a topic is not valid for it, or a ledger has not taken the change. The refusal says which.
    #[error("{}", .0.reason.as_deref().unwrap_or("the system ledger does not answer: try again"))]
    NotChanged(Failure),
}

#[derive(Serialize)]
struct Installed {
    name: String,
    owner: String,
    sha256: String,
    topics: Vec<String>,
}

#[derive(Serialize)]
struct Quarantined {
    partition: u32,
    first: i64,
    last: i64,
    sender: String,
    deadline: String,
    reason: String,
}

impl AdminCommand for Installing {
    type Error = ContractError;

    fn authorise(&self, _: &Broker, session: &Session) -> Result<(), Failure> {
        session.cluster(AclOperation::Alter)?;
        self.topics.iter().try_for_each(|topic| session.known_topic(topic, AclOperation::AlterConfigs))
    }

    fn change(&self, _: &Broker) -> Change {
        let module = STANDARD.decode(&self.module).ok().map(|module| hex::encode(digest(&SHA256, &module).as_ref()));
        Change::new("contract", "install", &self.name).with("topics", self.topics.clone()).with("sha256", module)
    }

    fn apply(self, Authorised { broker, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(install(broker, self))
    }
}

/// Answers with the topic setting that names the contract.
async fn install(broker: Arc<Broker>, wanted: Installing) -> Result<String, ContractError> {
    let module = STANDARD.decode(&wanted.module).map_err(ContractError::NotBase64)?;
    let installed =
        install::install(&broker.topics, wanted.name, module.into(), &wanted.topics, Instant::now() + TIMEOUT).await;
    Ok(format!("waybill.contract={}", installed.map_err(ContractError::NotChanged)?))
}

impl AdminCommand for Unbinding {
    type Error = ContractError;

    /// The same as for deleting the setting through Kafka's protocol.
    fn authorise(&self, _: &Broker, session: &Session) -> Result<(), Failure> {
        session.known_topic(&self.topic, AclOperation::AlterConfigs)
    }

    fn change(&self, broker: &Broker) -> Change {
        let bound = find_topic(&broker.naming, &self.topic).ok().and_then(|topic| install::binding(&topic));
        Change::new("contract", "remove", &self.topic).with("contract", bound.map(|bound| bound.to_string()))
    }

    fn apply(self, Authorised { broker, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(async move {
            let topic = find_topic(&broker.naming, &self.topic)?;
            Ok(
                match install::remove(&broker.topics, &topic, Instant::now() + TIMEOUT)
                    .await
                    .map_err(ContractError::NotChanged)?
                {
                    Some(removed) => format!("removed the contract {} from {}", removed.name, self.topic),
                    None => format!("{} has no contract", self.topic),
                },
            )
        })
    }
}

/// Our own contracts, and those of the partners' topics that our clients see.
pub(super) async fn list(call: Call) -> Reply {
    let ledgers = call.ledgers();
    let is_insider = call.is_insider();
    let mut topics = BTreeMap::<_, Vec<String>>::new();
    // A module that no shared topic uses may be private.
    if is_insider {
        for (name, module) in ledgers.system().modules().of(&ledgers.org) {
            topics.insert((name.clone(), ledgers.org.to_string(), module.to_string()), Vec::new());
        }
    }
    for named in call.port.broker.naming.names().all() {
        if let Some(bound) = install::binding(&named.topic).filter(|_| is_insider || !named.topic.is_at_home()) {
            let contract = (bound.name, named.topic.owner.to_string(), bound.module.to_string());
            topics.entry(contract).or_default().push(named.known_as);
        }
    }
    let all: Vec<_> =
        topics.into_iter().map(|((name, owner, sha256), topics)| Installed { name, owner, sha256, topics }).collect();
    if only_format(call.query()).map_err(Refused::bad_request)? { json(&all) } else { text(installed_table(&all)) }
}

fn installed_table(all: &[Installed]) -> String {
    if all.is_empty() {
        return "no contracts are installed\n".into();
    }
    let mut out = format!("{:<20} {:<12} {:<64}  TOPICS\n", "CONTRACT", "OWNER", "SHA-256");
    for Installed { name, owner, sha256, topics } in all {
        let topics = if topics.is_empty() { "(unused)".into() } else { topics.join(", ") };
        let _ = writeln!(out, "{name:<20} {owner:<12} {sha256}  {topics}");
    }
    out
}

/// At the HTTP port, the command may have a user's name and password.
pub(super) async fn decide(mut call: Call) -> Reply {
    let wanted: Deciding = call.command().await?;
    let broker: _ = call.port.broker.clone();
    let (Some(user), address) = (&wanted.user, call.connection.address) else { return call.execute(wanted).await };
    if !call.session.is_operator() {
        return Err(Refused::bad_request("the decision is made as the logged-in user: leave out --user"));
    }
    let signed_in = broker.log_in(Door::Http, address.ip(), Proof::Password(user, &wanted.password)).await;
    let user = signed_in.ok_or_else(|| Refused::conflict(format!("there is no user {user:?} with this password")))?;
    let context = Context::outside(Principal::User(user), address, "");
    let session = Session::new(broker.gate.clone(), context, Door::Http, format!("POST {}", Deciding::PATH));
    text(execute(&broker, &session, wanted).await.map_err(Refused::conflict)?)
}

/// The quarantined batches of a topic.
pub(super) async fn quarantined(call: Call) -> Reply {
    let ledgers = call.ledgers();
    let topic = call.topic().unwrap_or_default();
    let known = ledgers.consensus.global().topic(&topic);
    let known = known.ok_or_else(|| Refused::not_found(format!("there is no topic {topic}")))?;
    check_not_withheld(ledgers, &topic, None)?;
    let mut quarantined = Vec::new();
    for replica in known.topic.ledgers().filter_map(|ledger| ledgers.consensus.replica(ledger)) {
        quarantined.extend(replica.reader.quarantine().iter().map(|(first, batch)| Quarantined {
            partition: replica.ledger.partition,
            first,
            last: batch.last,
            sender: batch.sender.to_string(),
            deadline: utc(batch.deadline_ms),
            reason: batch.reason.clone(),
        }));
    }
    if only_format(call.query()).map_err(Refused::bad_request)? {
        json(&quarantined)
    } else {
        text(table(&quarantined))
    }
}

fn table(quarantined: &[Quarantined]) -> String {
    if quarantined.is_empty() {
        // Scripts take this exact line for the all-clear.
        return "nothing is held\n".into();
    }
    let mut out = format!("{:<9} {:<16} {:<16} {:<24}  REASON\n", "PARTITION", "OFFSETS", "SENDER", "DEADLINE (UTC)");
    for Quarantined { partition, first, last, sender, deadline, reason } in quarantined {
        let _ = writeln!(
            out,
            "{partition:<9} {:<16} {sender:<16} {deadline:<24}  {}",
            format!("{first}-{last}"),
            plain(reason)
        );
    }
    out
}
