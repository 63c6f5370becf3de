//! This module installs a contract's WebAssembly module, and binds topics to it. A module that is meant for private
//! topics stays within the organisation until a topic on the system ledger names it.

use crate::topics::Topics;
use bytes::Bytes;
use tokio::time::Instant;
use waybill_ledger::state_machine::{MODULE_BYTES_PER_ORGANISATION_MAX, Ordering, Topic, check_topic_name, conditions};
use waybill_node::lookup::{self, Meant};
use waybill_node::registry::{self, order_at_home};
use waybill_protocol::error::{Failure, Refusal};
use waybill_sandbox::{Hook, Module};
use waybill_types::conditions::{Binding, InstallContract, Runtime};
use waybill_types::entry::SystemChange;
use waybill_types::{Outcome, Rejection, Rules};

const SETTING: &str = "waybill.contract";

/// Installs a module unless that was done before, and binds these topics of ours to it. Nothing changes if a name is
/// wrong.
pub async fn install(
    topics: &Topics,
    name: String,
    module: Bytes,
    bind: &[String],
    deadline: Instant,
) -> Result<Binding, Failure> {
    let ledgers = &topics.ledgers;
    let invalid = |reason: String| Failure::new(Refusal::InvalidRequest, reason);
    topics.check_rules_know_conditions()?;
    check_topic_name(&name)
        .map_err(|error| invalid(format!("a contract's name must be a valid topic name: {error}")))?;
    let loaded = Module::load(Runtime::default(), &module).map_err(|error| invalid(error.explain(&module)))?;
    let binding = Binding { name: name.clone(), module: loaded.hash(), runtime: loaded.runtime() };
    let own = |name: &String| {
        let found = lookup::resolve(&topics.naming, name).into_iter().find_map(Meant::current);
        let found = found.filter(|found| found.topic.owner == ledgers.org);
        found.ok_or_else(|| invalid(format!("{} owns no topic {name}: create it first, or ask its owner", ledgers.org)))
    };
    let bound = bind.iter().map(own).collect::<Result<Vec<_>, _>>()?;

    if bound.iter().any(|named| named.topic.has_files()) {
        check_for_files(&loaded)?;
    }
    let is_installed = || ledgers.system().modules().has(&ledgers.org, &binding.name, binding.module);
    if !is_installed() {
        let is_private = match bound.is_empty() {
            true => {
                topics.settings.default_ordering != Ordering::Network && ledgers.system().rules().know_owner_ordering()
            }
            false => bound.iter().all(|named| named.topic.is_at_home()),
        };
        let change = SystemChange::InstallContract(InstallContract { name, module });
        match if is_private {
            order_at_home(ledgers, change).await?
        } else {
            registry::order(ledgers, change, deadline).await?
        } {
            Outcome::Recorded | Outcome::Rejected(Rejection::AlreadyRecorded) => {}
            Outcome::Rejected(Rejection::TooLarge) => {
                let mebibytes = MODULE_BYTES_PER_ORGANISATION_MAX >> 20;
                return Err(invalid(format!(
                    "an organisation can install {mebibytes} MiB of modules in all, and this one does not fit"
                )));
            }
            refused => return Err(invalid(format!("the system ledger has refused the module: {refused:?}"))),
        }
        ledgers.wait_for(deadline, || is_installed().then_some(())).await?;
    }
    for named in bound {
        let mut settings = named.topic.policy.settings.clone();
        settings.retain(|(name, _)| name != SETTING);
        settings.push((SETTING.into(), binding.to_string()));
        topics.replace_settings(&named.topic, settings, deadline).await?;
    }
    Ok(binding)
}

/// The contract that a topic's settings name.
pub fn binding(topic: &Topic) -> Option<Binding> {
    conditions(&topic.policy.settings, Rules::NEWEST).contract
}

/// Takes the contract off a topic of ours, and returns it. Its module stays, since receivers check earlier batches with
/// it.
pub async fn remove(topics: &Topics, topic: &Topic, deadline: Instant) -> Result<Option<Binding>, Failure> {
    if topic.owner != topics.ledgers.org {
        let reason = format!("{} belongs to {}: only its owner can remove its contract", topic.name, topic.owner);
        return Err(Failure::new(Refusal::InvalidRequest, reason));
    }
    let mut settings = topic.policy.settings.clone();
    settings.retain(|(name, _)| name != SETTING);
    topics.replace_settings(topic, settings, deadline).await?;
    Ok(binding(topic))
}

/// Checks that a topic of files can have this contract.
pub(crate) fn check_for_files(module: &Module) -> Result<(), Failure> {
    let reason =
        "a topic of files cannot have a contract with `transform`, since a manifest must match its file: use `check`";
    if module.has(Hook::Transform) { Err(Failure::new(Refusal::InvalidConfig, reason)) } else { Ok(()) }
}
