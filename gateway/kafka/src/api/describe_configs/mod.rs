//! This module serves DescribeConfigs, versions 1 to 4 (KIP-226, KIP-569).
//!
//! It reports every setting of a topic, a group or this broker, with the source of its value. A topic's values are the
//! ones that it was given, and the broker's are the ones that the node was started with.
//!
//! If a setting is best effort or has no effect here, its description says so. Once a setting without effect has been
//! given a value, it also has the synonym `waybill.effect=none`. A setting that asks for more than Waybill can do has
//! the synonym `waybill.limit`.

mod broker;
mod group;
mod topic;

use crate::api::together::once;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{DescribeConfigsRequest, GroupId};
use kafka_protocol::protocol::StrBytes;
use waybill_broker::access::Session;
use waybill_broker::session::Context;
use waybill_broker::settings::Settings;
use waybill_node::ledgers::Ledgers;
use waybill_node::policy::settings::Kind;
use waybill_protocol::error::Refusal;
use waybill_protocol::wire::response::{EncodeError, Response};
use waybill_protocol::wire::versions::Api;

pub(super) use broker::{WITHOUT_EFFECT, resource as broker_resource};
pub(super) use topic::shown as topic_settings;

pub(super) const TOPIC: i8 = 2;
pub(super) const BROKER: i8 = 4;
pub(super) const GROUP: i8 = 32;

/// The maximum number of groups that one request may describe. Every group name has settings, even if no such group
/// exists, so a few bytes of request could otherwise demand kilobytes of response.
const GROUPS_MAX: usize = 20_000;

/// The source of a value, with Kafka's numeric codes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(i8)]
pub(super) enum Source {
    /// Set on the topic.
    Topic = 1,
    /// Set by a client for this node.
    ThisBroker = 2,
    /// Set by a client for all nodes.
    AllBrokers = 3,
    /// Set in the node's configuration.
    Broker = 4,
    /// The built-in default.
    Default = 5,
    /// Set on the group.
    Group = 8,
}

/// A setting as clients see it.
#[derive(Clone, Debug)]
pub(super) struct Setting {
    pub(super) name: &'static str,
    pub(super) value: String,
    pub(super) source: Source,
    pub(super) read_only: bool,
    kind: Kind,
    documentation: &'static str,
    /// The candidate values, in order of precedence.
    synonyms: Vec<Synonym>,
}

impl Setting {
    fn fixed(name: &'static str, kind: Kind, value: String, source: Source, documentation: &'static str) -> Self {
        let synonyms = vec![Synonym { name, value: value.clone(), source }];
        Setting { name, value, source, read_only: true, kind, documentation, synonyms }
    }

    /// Adds a synonym that tells the user how far the setting is obeyed. A synonym is used because
    /// `kafka-configs --describe` prints synonyms but no documentation. It is placed after the real default, which
    /// tools look up by its source.
    fn mark(&mut self, name: &'static str, value: String) {
        self.synonyms.push(Synonym { name, value, source: Source::Default });
    }

    fn mark_no_effect(&mut self) {
        self.mark("waybill.effect", "none".into());
    }

    /// Marks the setting as changeable, and applies its override from `given` if there is one.
    fn override_by(&mut self, given: &[(String, String)], source: Source) {
        self.read_only = false;
        if let Some((_, value)) = given.iter().find(|(name, _)| name == self.name) {
            self.synonyms.insert(0, Synonym { name: self.name, value: value.clone(), source });
            self.value = value.clone();
            self.source = source;
        }
    }
}

#[derive(Clone, Debug)]
struct Synonym {
    name: &'static str,
    value: String,
    source: Source,
}

/// Why a resource is not described, with a readable message.
type Refused = (Refusal, String);

/// Describes each resource.
pub fn handle(
    session: &Session,
    ledgers: &Ledgers,
    node: &Settings,
    mut request: DescribeConfigsRequest,
) -> Result<Response, EncodeError> {
    let resources = once(std::mem::take(&mut request.resources), |it| {
        // Compare broker ids as numbers, since one id can be spelled in many ways, such as `1` and `01`.
        let id = it.resource_name.parse::<i64>().ok().filter(|_| it.resource_type == BROKER);
        (
            it.resource_type,
            id.ok_or_else(|| it.resource_name.clone()),
            it.configuration_keys.clone().unwrap_or_default(),
        )
    });
    let mut groups = 0;
    let results = resources.iter().map(|resource| {
        groups += usize::from(resource.resource_type == GROUP);
        let name = resource.resource_name.as_str();
        let settings = match resource.resource_type {
            TOPIC => topic::describe(session, name, ledgers.system().rules()),
            BROKER => broker::describe(session, ledgers, node, name),
            GROUP if groups > GROUPS_MAX => {
                Err((Refusal::InvalidRequest, format!("ask for at most {GROUPS_MAX} groups at a time")))
            }
            GROUP => group::describe(session, ledgers, node, GroupId(resource.resource_name.clone())),
            other => Err((Refusal::InvalidRequest, format!("resources of type {other} have no settings"))),
        };
        let result = DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone())
            .with_error_message(None);
        match settings {
            Ok(settings) => {
                let wanted = settings.into_iter().filter(|setting| is_wanted(resource, setting));
                result.with_configs(wanted.map(|setting| encoded(setting, &session.context, &request)).collect())
            }
            Err((refusal, reason)) => result.with_error_code(refusal.code()).with_error_message(Some(reason.into())),
        }
    });
    session.context.answer_each(Api::DescribeConfigs, results)
}

/// Returns whether the request asks for this setting. A resource without keys asks for all settings.
fn is_wanted(resource: &DescribeConfigsResource, setting: &Setting) -> bool {
    let keys = resource.configuration_keys.as_deref().unwrap_or_default();
    keys.is_empty() || keys.iter().any(|key| key.as_str() == setting.name)
}

fn encoded(setting: Setting, context: &Context, request: &DescribeConfigsRequest) -> DescribeConfigsResourceResult {
    /// The first version with a setting's type and description.
    const DOCUMENTED_SINCE: i16 = 3;
    let text = StrBytes::from_static_str;
    let synonyms = setting.synonyms.into_iter().filter(|_| request.include_synonyms).map(|synonym| {
        DescribeConfigsSynonym::default()
            .with_name(text(synonym.name))
            .with_value(Some(synonym.value.into()))
            .with_source(synonym.source as i8)
    });
    let result = DescribeConfigsResourceResult::default()
        .with_name(text(setting.name))
        .with_value(Some(setting.value.into()))
        .with_read_only(setting.read_only)
        .with_config_source(setting.source as i8)
        .with_synonyms(synonyms.collect());
    if context.version < DOCUMENTED_SINCE {
        return result;
    }
    let documentation = request.include_documentation.then(|| text(setting.documentation));
    result.with_config_type(setting.kind as i8).with_documentation(documentation)
}
