//! This module installs, lists and removes contracts, for `waybill contract`.

use crate::dispatch::query::only_format;
use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Encoded, Format, Request};
use crate::operations::lookups::find_topic;
use crate::reply::{Refused, Reply, json, text};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_broker::topics::install;
use waybill_ledger::organisation::AclOperation;
use waybill_node::lookup::{self, LookupError};
use waybill_protocol::error::Failure;
use waybill_types::columns::{Column, Columns};
use waybill_types::hex;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Lists our own contracts, and those of the partners' topics that our clients see.
#[derive(Clone, Debug)]
pub struct ListContracts {
    /// Whether the node answers with a table or with JSON.
    pub format: Format,
}

impl Request for ListContracts {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().query("format", self.format)
    }
}

/// A contract that an operator installs.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Installing {
    /// The contract's name.
    pub name: String,
    /// The WebAssembly, in Base64.
    pub module: String,
    /// The topics to bind to it.
    #[serde(default)]
    pub topics: Vec<String>,
}

/// A command to take the contract off a topic.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Unbinding {
    /// A topic of this organisation.
    pub topic: String,
}

/// Why a contract was not installed or taken off a topic.
#[derive(Debug, thiserror::Error)]
pub enum ContractError {
    /// The operator has named a topic that this node does not know.
    #[error(transparent)]
    UnknownTopic(#[from] LookupError),
    /// The command's module cannot be decoded.
    #[error("the module is not Base64: {0}")]
    NotBase64(base64::DecodeError),
    /// The module or one of the topics is unsuitable, or a ledger has not taken the change. The refusal says which.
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

impl AdminCommand for Installing {
    type Done = String;
    type Error = ContractError;

    fn authorise(&self, _: &Broker, session: &Session) -> Result<(), Failure> {
        session.cluster(AclOperation::Alter)?;
        self.topics.iter().try_for_each(|topic| session.known_topic(topic, AclOperation::AlterConfigs))
    }

    fn change(&self, _: &Broker) -> Option<Change> {
        let module = STANDARD.decode(&self.module).ok().map(|module| hex::encode(digest(&SHA256, &module).as_ref()));
        Some(Change::new("contract", "install", &self.name).with("topics", self.topics.clone()).with("sha256", module))
    }

    fn apply(self, Authorised { broker, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(install(broker, self))
    }
}

/// Installs a contract, and returns the topic setting that names it.
async fn install(broker: Arc<Broker>, wanted: Installing) -> Result<String, ContractError> {
    let module = STANDARD.decode(&wanted.module).map_err(ContractError::NotBase64)?;
    let installed =
        install::install(&broker.topics, wanted.name, module.into(), &wanted.topics, Instant::now() + TIMEOUT).await;
    Ok(format!("waybill.contract={}", installed.map_err(ContractError::NotChanged)?))
}

impl AdminCommand for Unbinding {
    type Done = String;
    type Error = ContractError;

    /// Requires the same permission as deleting the setting through Kafka's protocol.
    fn authorise(&self, _: &Broker, session: &Session) -> Result<(), Failure> {
        session.known_topic(&self.topic, AclOperation::AlterConfigs)
    }

    fn change(&self, broker: &Broker) -> Option<Change> {
        let found = lookup::resolve(&broker.naming, &self.topic);
        let bound = found.ok().and_then(|meant| install::binding(meant.topic()));
        Some(Change::new("contract", "remove", &self.topic).with("contract", bound.map(|bound| bound.to_string())))
    }

    fn apply(self, Authorised { broker, session, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(async move {
            let topic = find_topic(&session, &self.topic)?;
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

/// Lists our own contracts, and the contracts of those partners' topics that our clients see.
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
    for named in call.broker.naming.names().all() {
        if let Some(bound) = install::binding(&named.topic).filter(|_| is_insider || !named.topic.is_at_home()) {
            let contract = (bound.name, named.topic.owner.to_string(), bound.module.to_string());
            topics.entry(contract).or_default().push(named.known_as);
        }
    }
    let all: Vec<_> =
        topics.into_iter().map(|((name, owner, sha256), topics)| Installed { name, owner, sha256, topics }).collect();
    if only_format(call.query()).map_err(Refused::bad_request)? { json(&all) } else { text(as_text(&all)) }
}

fn as_text(all: &[Installed]) -> String {
    if all.is_empty() {
        return "no contracts are installed\n".into();
    }
    let columns = Columns([
        Column::left("CONTRACT", 20).close(),
        Column::left("OWNER", 12).close(),
        Column::left("SHA-256", 64),
        Column::rest("TOPICS"),
    ]);
    let mut out = columns.heading() + "\n";
    for Installed { name, owner, sha256, topics } in all {
        let topics = if topics.is_empty() { "(unused)".to_owned() } else { topics.join(", ") };
        let _ = writeln!(out, "{}", columns.row([name, owner, sha256, &topics]));
    }
    out
}
