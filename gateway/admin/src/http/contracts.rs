//! The routes for `waybill contract`: `/v1/contracts` installs one, `/v1/holds/TOPIC?format=json` lists held batches,
//! and `/v1/holds` releases or rejects them.

use super::call::Call;
use super::query::only_format;
use crate::reply::{Refused, Reply, check_not_withheld, json, text};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use std::fmt::Write;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::access::Acls;
use waybill_broker::broker::Broker;
use waybill_broker::security::Principal;
use waybill_broker::topics::install;
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::receipt::utc;
use waybill_node::contracts::holds;
use waybill_protocol::text::plain;
use waybill_types::conditions::Ruling;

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

/// A decision about the held batches that have some of the offsets `first..=last`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Deciding {
    /// The topic.
    pub topic: String,
    /// Its partition.
    pub partition: i32,
    /// The first offset.
    pub first: i64,
    /// The last offset.
    pub last: i64,
    /// True to release the batches, false to reject them.
    pub release: bool,
    /// The reason. Partners can read it.
    #[serde(default)]
    pub reason: String,
    /// The Kafka user who decides; none for an anonymous operator.
    pub user: Option<String>,
    /// That user's password.
    #[serde(default)]
    pub password: String,
}

impl Deciding {
    /// The route to post it to.
    pub const PATH: &str = "/v1/holds";
}

#[derive(Serialize)]
struct Held {
    partition: u32,
    first: i64,
    last: i64,
    sender: String,
    deadline: String,
    reason: String,
}

/// Answers with the topic setting that names the contract.
pub(super) async fn install(broker: Arc<Broker>, wanted: Installing) -> Result<String, String> {
    let module = STANDARD.decode(&wanted.module).map_err(|error| format!("the module is not Base64: {error}"))?;
    let installed =
        install::install(&broker.topics, wanted.name, module.into(), &wanted.topics, Instant::now() + TIMEOUT).await;
    let unanswered = || "the system ledger does not answer: try again".into();
    Ok(format!("waybill.contract={}", installed.map_err(|failure| failure.reason.unwrap_or_else(unanswered))?))
}

/// Answers with a line for each batch. It is an error if one of them stays held.
pub(super) async fn decide(broker: Arc<Broker>, wanted: Deciding) -> Result<String, String> {
    let Deciding { topic: name, partition: index, first, last, release, reason, user, password } = wanted;
    let unknown = || format!("there is no partition {index} of a topic {name}");
    let topic = broker.naming.names().find(&name).ok().filter(|found| found.has_ledgers()).ok_or_else(unknown)?;
    let partition = broker.ledgers.partition(&topic.topic, index).map_err(|_| unknown())?;
    let mut principal = Principal::Anonymous;
    if let Some(user) = user {
        let host = Ipv4Addr::LOCALHOST.into();
        let signed_in = broker.users.sign_in(host, &user, &password).await;
        principal = Principal::User(signed_in.ok_or_else(|| format!("there is no user {user:?} with this password"))?);
        if !Acls::of(broker.gate.clone(), &principal, host).may_use(AclOperation::Alter, &topic) {
            return Err(format!("{principal} needs the permission Alter on topic {name}"));
        }
    }
    let (ruling, done) = if release { (Ruling::Release, "released") } else { (Ruling::Reject, "rejected") };
    let decided =
        holds::decide(&broker.ledgers, &partition, first..=last, ruling, principal.logged_in(), &reason).await?;
    let lines = decided.iter().map(|(offsets, result)| match result {
        Ok(()) => format!("offsets {} to {} are {done}", offsets.start(), offsets.end()),
        Err(why) => format!("offsets {} to {} are not {done}: {}", offsets.start(), offsets.end(), plain(why)),
    });
    let lines = lines.collect::<Vec<_>>().join("\n");
    if decided.iter().all(|(_, result)| result.is_ok()) { Ok(lines) } else { Err(lines) }
}

/// The held batches of a topic.
pub(super) async fn holds(call: Call) -> Reply {
    let (ledgers, topic) = (call.ledgers(), call.topic().unwrap_or_default());
    let known = ledgers.consensus.global().topic(&topic);
    let known = known.ok_or_else(|| Refused::not_found(format!("there is no topic {topic}")))?;
    check_not_withheld(ledgers, &topic, None)?;
    let mut held = Vec::new();
    for replica in known.topic.ledgers().filter_map(|ledger| ledgers.consensus.replica(ledger)) {
        held.extend(replica.reader.holds().iter().map(|(first, hold)| Held {
            partition: replica.ledger.partition,
            first,
            last: hold.last,
            sender: hold.sender.to_string(),
            deadline: utc(hold.deadline_ms),
            reason: hold.reason.clone(),
        }));
    }
    if only_format(call.query()).map_err(Refused::bad_request)? { json(&held) } else { text(table(&held)) }
}

fn table(held: &[Held]) -> String {
    if held.is_empty() {
        return "nothing is held\n".into();
    }
    let mut out = format!("{:<9} {:<16} {:<16} {:<24}  REASON\n", "PARTITION", "OFFSETS", "SENDER", "DEADLINE (UTC)");
    for Held { partition, first, last, sender, deadline, reason } in held {
        let _ = writeln!(
            out,
            "{partition:<9} {:<16} {sender:<16} {deadline:<24}  {}",
            format!("{first}-{last}"),
            plain(reason)
        );
    }
    out
}
