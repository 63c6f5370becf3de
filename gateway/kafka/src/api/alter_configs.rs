//! This module serves AlterConfigs, versions 0 to 2, and IncrementalAlterConfigs, versions 0 and 1 (KIP-339).
//!
//! A topic's owner changes its settings with an entry on the system ledger, and each partition then receives them as
//! its next configuration. Group settings are stored on the organisation's ledger. A node takes its own settings from
//! its configuration file, so changes to them are refused here, except for a few that have no effect.

use crate::api::describe_configs::{BROKER, GROUP, TOPIC, WITHOUT_EFFECT, broker_resource};
use crate::api::together::repeated;
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, GroupId, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, alter_configs_response, incremental_alter_configs_response,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::topics::Topics;
use waybill_ledger::organisation::{AclOperation, Answer, Command, Configure, Configured};
use waybill_ledger::state_machine;
use waybill_ledger::state_machine::system::SETTINGS_MAX;
use waybill_node::policy::settings;
use waybill_protocol::error::{Failure, Refusal};

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// How long a change of a topic's settings may take. The requests carry no time-out, so this is the Java client's
/// default.
const TIMEOUT: Duration = Duration::from_secs(30);

type Settings = Vec<(String, String)>;

/// AlterConfigs: replaces all of the resource's settings.
pub async fn replace(session: &Session, topics: &Topics, request: AlterConfigsRequest) -> AlterConfigsResponse {
    let mut responses = Vec::with_capacity(request.resources.len());
    let repeated = repeated(request.resources.iter().map(|it| (it.resource_type, it.resource_name.clone())));
    for resource in request.resources {
        let given: Vec<_> =
            resource.configs.iter().map(|config| (config.name.as_str(), SET, config.value.as_deref())).collect();
        let wanted = |_: &[(String, String)]| changed(&[], &given);
        let name = resource.resource_name.as_str();
        let (code, reason) =
            parts(match repeated.contains(&(resource.resource_type, resource.resource_name.clone())) {
                true => Err(named_twice()),
                false => alter(session, topics, resource.resource_type, name, wanted, request.validate_only).await,
            });
        responses.push(
            alter_configs_response::AlterConfigsResourceResponse::default()
                .with_error_code(code)
                .with_error_message(reason.map(Into::into))
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name),
        );
    }
    AlterConfigsResponse::default().with_responses(responses)
}

/// IncrementalAlterConfigs: changes only the named settings.
pub async fn change(
    session: &Session,
    topics: &Topics,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let mut responses = Vec::with_capacity(request.resources.len());
    let repeated = repeated(request.resources.iter().map(|it| (it.resource_type, it.resource_name.clone())));
    for resource in request.resources {
        let changes = resource.configs.iter();
        let changes: Vec<_> =
            changes.map(|config| (config.name.as_str(), config.config_operation, config.value.as_deref())).collect();
        let wanted = |now: &[(String, String)]| changed(now, &changes);
        let name = resource.resource_name.as_str();
        let (code, reason) =
            parts(match repeated.contains(&(resource.resource_type, resource.resource_name.clone())) {
                true => Err(named_twice()),
                false => alter(session, topics, resource.resource_type, name, wanted, request.validate_only).await,
            });
        responses.push(
            incremental_alter_configs_response::AlterConfigsResourceResponse::default()
                .with_error_code(code)
                .with_error_message(reason.map(Into::into))
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name),
        );
    }
    IncrementalAlterConfigsResponse::default().with_responses(responses)
}

/// Changes several of a topic's settings in one step. A setting without a value returns to its default.
pub(super) async fn set(
    session: &Session,
    topics: &Topics,
    topic: &str,
    settings: &[(String, Option<String>)],
) -> Result<(), Failure> {
    let changes = settings
        .iter()
        .map(|(name, value)| (name.as_str(), if value.is_some() { SET } else { DELETE }, value.as_deref()));
    let changes = Vec::from_iter(changes);
    alter_topic(session, topics, topic, |now| changed(now, &changes), false).await
}

fn parts(altered: Result<(), Failure>) -> (i16, Option<String>) {
    altered.map_or_else(|Failure { refusal, reason }| (refusal.code(), reason), |()| (0, None))
}

fn named_twice() -> Failure {
    Failure::new(Refusal::InvalidRequest, "the request names this resource more than once")
}

fn invalid(reason: impl ToString) -> Failure {
    Failure::new(Refusal::InvalidConfig, reason)
}

/// Replaces a resource's settings with those that `wanted` computes from the current ones.
async fn alter(
    session: &Session,
    topics: &Topics,
    kind: i8,
    name: &str,
    wanted: impl Fn(&[(String, String)]) -> Result<Settings, Failure>,
    validate_only: bool,
) -> Result<(), Failure> {
    let resource = match kind {
        TOPIC => return alter_topic(session, topics, name, wanted, validate_only).await,
        GROUP => {
            Configured::Group(session.group(&GroupId(name.to_owned().into()), AclOperation::AlterConfigs)?.to_string())
        }
        BROKER => session.cluster(AclOperation::AlterConfigs).and_then(|()| broker_resource(&topics.ledgers, name))?,
        other => {
            let reason = format!("resources of type {other} have no settings");
            return Err(Failure::new(Refusal::InvalidRequest, reason));
        }
    };
    let ledgers = &topics.ledgers;
    ledgers.organisation_loaded().await?;
    let mut settings = wanted(&ledgers.organisation().settings(&resource))?;
    // The broker settings that clients may change are all numbers. Normalise them, so that they are later described in
    // their usual form.
    for (_, value) in settings.iter_mut().filter(|_| kind == BROKER) {
        if let Ok(number) = value.trim().parse::<u64>() {
            *value = number.to_string();
        }
    }
    match resource {
        Configured::Group(_) => {
            waybill_groups::settings::check(&mut settings, &topics.settings.groups).map_err(invalid)?
        }
        Configured::Broker(_) => check_for_broker(&settings)?,
        Configured::Reading(_) | Configured::ReadingByName(_) => return Err(Refusal::InvalidRequest.into()),
    }
    if !ledgers.system().rules().know_consumer_groups() {
        return Err(Failure::new(
            Refusal::UnsupportedVersion,
            "this needs rules 0.2: upgrade every node of the network",
        ));
    }
    if kind == GROUP
        && !waybill_groups::settings::are_known_to_0_3(&settings)
        && !ledgers.system().rules().know_share_groups()
    {
        return Err(Failure::new(Refusal::UnsupportedVersion, "this needs rules 0.4: see `waybill network rules`"));
    }
    if validate_only {
        return Ok(());
    }
    let change =
        Change::new(if kind == GROUP { "group" } else { "broker" }, "configure", name).with_settings(&settings);
    let begun = session.begin(change);
    let settings = BTreeMap::from_iter(settings).into_iter().collect();
    begun.end(match ledgers.write_organisation(Command::Configure(Configure { resource, settings })).await {
        Ok(Answer::Refused(refusal)) => Err(Failure::new(Refusal::InvalidRequest, refusal)),
        written => written.map(drop).map_err(Failure::from),
    })
}

fn check_for_broker(settings: &Settings) -> Result<(), Failure> {
    for (name, value) in settings {
        if !WITHOUT_EFFECT.contains(&name.as_str()) {
            let reason = "a node takes its settings from its configuration file: change them there, and start it again";
            return Err(Failure::new(Refusal::InvalidRequest, reason));
        }
        value.parse::<u64>().map_err(|_| invalid(format!("{name} must be a number")))?;
        tracing::warn!(setting = name, "a client gives the broker a setting that has no effect here");
    }
    Ok(())
}

async fn alter_topic(
    session: &Session,
    topics: &Topics,
    name: &str,
    wanted: impl Fn(&[(String, String)]) -> Result<Settings, Failure>,
    validate_only: bool,
) -> Result<(), Failure> {
    let topic = session.topic(name, AclOperation::AlterConfigs)?;
    let before = settings::visible(&topic.topic.policy.settings);
    let settings = wanted(&before)?;
    let given = settings.iter().map(|(name, value)| (name.as_str(), Some(value.as_str())));
    let settings = settings::check(given, topics.ledgers.system().rules()).map_err(invalid)?;
    topics.check_conditions(&settings)?;
    topics.check_schemas(Some(&topic.topic), &settings)?;
    let has_files = topic.topic.has_files();
    if settings.iter().any(|(name, _)| name == state_machine::CONTENT)
        && state_machine::has_files(&settings) != has_files
    {
        return Err(invalid(format!("{} is decided when a topic is created", state_machine::CONTENT)));
    }
    let is_for =
        |settings: &[(String, String)]| state_machine::Settings::parse(settings).map(|settings| settings.visibility);
    if is_for(&settings) != is_for(&topic.topic.policy.settings) {
        return Err(invalid("waybill.visibility is decided when a topic is created"));
    }
    topics.check_consent(&topic.topic, &settings::stored(&topic.topic.policy.settings, settings.clone(), false))?;
    if validate_only {
        return Ok(());
    }
    // Find out whether the request itself sets `min.insync.replicas` or merely keeps the old value, by applying it to
    // settings from which that one has been removed.
    let without: Vec<_> = before.into_iter().filter(|(name, _)| name != settings::MIN_INSYNC).collect();
    let is_meant =
        topics.copy_rule.is_in_force() && wanted(&without)?.iter().any(|(name, _)| name == settings::MIN_INSYNC);
    let topic = topics.created(session, topic, AclOperation::AlterConfigs).await?;
    let begun = session.begin(Change::new("topic", "configure", name).with_settings(&settings));
    let settings = settings::stored(&topic.topic.policy.settings, settings, is_meant);
    begun.end(topics.alter_settings(&topic, settings, Instant::now() + TIMEOUT).await)
}

/// Applies incremental changes to settings. As in Kafka, only the result is checked for unknown names.
fn changed(now: &[(String, String)], changes: &[(&str, i8, Option<&str>)]) -> Result<Settings, Failure> {
    if changes.iter().filter(|(_, operation, _)| *operation != DELETE).count() > SETTINGS_MAX {
        return Err(invalid(format!("more than {SETTINGS_MAX} settings are given")));
    }
    let mut settings = now.to_vec();
    let mut named = BTreeSet::new();
    for (name, operation, value) in changes {
        if !named.insert(name) {
            return Err(Failure::new(Refusal::InvalidRequest, format!("{name} is changed twice")));
        }
        let known = settings.iter().position(|(known, _)| known == name);
        let given = || value.ok_or_else(|| Failure::new(Refusal::InvalidRequest, format!("{name} has no value")));
        let value = match *operation {
            SET => Some(given()?.to_owned()),
            DELETE => None,
            APPEND | SUBTRACT => {
                let setting = settings::topic_setting(name).filter(|setting| setting.kind == settings::Kind::List);
                let setting =
                    setting.ok_or_else(|| invalid(format!("{name} is not a list: it can only be set or deleted")))?;
                let mut list = settings::items(known.map_or(setting.default, |at| settings[at].1.as_str()));
                list.retain(|item| !item.is_empty());
                for item in settings::items(given()?).into_iter().filter(|item| !item.is_empty()) {
                    match list.iter().position(|known| *known == item) {
                        None if *operation == APPEND => list.push(item),
                        Some(at) if *operation == SUBTRACT => _ = list.remove(at),
                        _ => {}
                    }
                }
                Some(list.join(","))
            }
            other => {
                return Err(Failure::new(
                    Refusal::InvalidRequest,
                    format!("{other} is not a valid operation on a setting"),
                ));
            }
        };
        match (known, value) {
            (Some(at), Some(value)) => settings[at].1 = value,
            (Some(at), None) => drop(settings.remove(at)),
            (None, Some(value)) => settings.push(((*name).to_owned(), value)),
            (None, None) => {}
        }
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_set_deleted_and_lists_get_longer_and_shorter() {
        let now = [("retention.ms".to_owned(), "5".to_owned()), ("cleanup.policy".to_owned(), "compact".to_owned())];
        let changed = |changes: &[(&str, i8, Option<&str>)]| {
            let settings = changed(&now, changes).map_err(|failure| failure.refusal)?;
            Ok(settings.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>())
        };
        let set = changed(&[("retention.ms", SET, Some("6")), ("segment.ms", SET, Some("7"))]);
        assert_eq!(set, Ok(vec!["retention.ms=6".into(), "cleanup.policy=compact".into(), "segment.ms=7".into()]));
        assert_eq!(changed(&[("retention.ms", DELETE, None)]), Ok(vec!["cleanup.policy=compact".into()]));
        let longer = changed(&[("cleanup.policy", APPEND, Some("delete"))]).unwrap();
        assert_eq!(longer[1], "cleanup.policy=compact,delete");
        assert_eq!(changed(&[("cleanup.policy", SUBTRACT, Some("compact"))]).unwrap()[1], "cleanup.policy=");
        assert_eq!(changed(&[("retention.ms", APPEND, Some("6"))]), Err(Refusal::InvalidConfig));
        assert_eq!(changed(&[("what", APPEND, Some("6"))]), Err(Refusal::InvalidConfig));
        assert_eq!(changed(&[("segment.ms", SET, None)]), Err(Refusal::InvalidRequest));
        assert_eq!(
            changed(&[("segment.ms", DELETE, None), ("segment.ms", DELETE, None)]),
            Err(Refusal::InvalidRequest)
        );
    }
}
