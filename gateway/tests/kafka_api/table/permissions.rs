//! Tests every version of DescribeAcls, CreateAcls, DeleteAcls, AlterConfigs and IncrementalAlterConfigs.

use super::Clients;
use crate::network::network;
use crate::permissions::{ALLOW, ANY, DESCRIBE, LITERAL, MATCH, READ, TOPIC, creation, filter, found};
use crate::requests::*;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{
    AlterConfigsRequest, CreateAclsRequest, DeleteAclsRequest, IncrementalAlterConfigsRequest, alter_configs_request,
    incremental_alter_configs_request,
};
use waybill_test_wire::Client;

pub(super) fn create_acls(version: i16, clients: &mut Clients) {
    let name = format!("table-created-{version}");
    let good = creation("User:table", &name, READ, ALLOW);
    let wrong = [
        good.clone().with_resource_type(ANY),
        good.clone().with_resource_pattern_type(MATCH),
        good.clone().with_operation(ANY),
        good.clone().with_permission_type(ANY),
        good.clone().with_principal(text("table")),
        creation("Org:nobody", &name, READ, ALLOW),
        creation("Org:globex", &name, DESCRIBE, ALLOW),
    ];
    let creations = [good].into_iter().chain(wrong).collect();
    let answer = clients.owner.ask(version, &CreateAclsRequest::default().with_creations(creations));
    let codes: Vec<i16> = answer.results.iter().map(|result| result.error_code).collect();
    assert_eq!(codes, [&[0][..], &[code::INVALID_REQUEST; 7]].concat());
    assert!(answer.results[1..].iter().all(|result| result.error_message.is_some()));
}

pub(super) fn describe_acls(version: i16, clients: &mut Clients) {
    let name = format!("table-described-{version}");
    for principal in ["User:table", "Org:globex"] {
        let creations = vec![creation(principal, &name, READ, ALLOW)];
        let answer = clients.owner.ask(version, &CreateAclsRequest::default().with_creations(creations));
        assert_eq!(answer.results[0].error_code, 0, "{:?}", answer.results[0].error_message);
    }
    let answer = clients.owner.ask(version, &filter(&name));
    let [resource] = &answer.resources[..] else { panic!("one topic: {answer:?}") };
    assert_eq!((answer.error_code, resource.resource_type, resource.pattern_type), (0, TOPIC, LITERAL));
    let acls =
        resource.acls.iter().map(|acl| (acl.principal.as_str(), acl.host.as_str(), acl.operation, acl.permission_type));
    assert_eq!(acls.collect::<Vec<_>>(), [("Org:globex", "*", READ, ALLOW), ("User:table", "*", READ, ALLOW)]);
    let refused = clients.owner.ask(version, &filter(&name).with_operation(0));
    assert_eq!((refused.error_code, refused.error_message.is_some()), (code::INVALID_REQUEST, true));
}

pub(super) fn delete_acls(version: i16, clients: &mut Clients) {
    let owner = &mut clients.owner;
    let name = format!("table-deleted-{version}");
    let creations = vec![creation("User:table", &name, READ, ALLOW), creation("Org:globex", &name, READ, ALLOW)];
    owner.ask(version, &CreateAclsRequest::default().with_creations(creations));
    assert_eq!(found(owner, &name).len(), 2);
    let of = |principal: &str| {
        DeleteAclsFilter::default()
            .with_resource_type_filter(TOPIC)
            .with_resource_name_filter(Some(text(&name)))
            .with_pattern_type_filter(LITERAL)
            .with_principal_filter((!principal.is_empty()).then(|| text(principal)))
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY)
    };
    let filters = vec![of("User:table"), of("User:nobody"), of("").with_permission_type(0), of("")];
    let answer = owner.ask(version, &DeleteAclsRequest::default().with_filters(filters));
    let results = answer.filter_results.iter();
    let results: Vec<_> = results.map(|result| (result.error_code, result.matching_acls.len())).collect();
    assert_eq!(results, [(0, 1), (0, 0), (code::INVALID_REQUEST, 0), (0, 1)]);
    let last = &answer.filter_results[3].matching_acls[0];
    assert_eq!((last.error_code, last.principal.as_str(), last.resource_name.as_str()), (0, "Org:globex", &name[..]));
    assert!(found(owner, &name).is_empty());
}

/// The settings that a topic was given, as DescribeConfigs shows them.
fn given(client: &mut Client, name: &str) -> Vec<String> {
    let configs = crate::configs::configs(client, TOPIC, name, None).into_iter();
    let given = configs.filter(|config| config.config_source == 1);
    given.map(|config| format!("{}={}", config.name.as_str(), config.value.expect("a value").as_str())).collect()
}

pub(super) fn alter_configs(version: i16, clients: &mut Clients) {
    let name = format!("table-replaced-{version}");
    let owner = &mut clients.owner;
    create(owner, creatable(&name).with_configs(vec![config("retention.ms", "5"), config("segment.ms", "6")]));
    let mut ask = |kind: i8, resource: &str, value: Option<&str>, validate_only| {
        let config = alter_configs_request::AlterableConfig::default()
            .with_name(text("retention.ms"))
            .with_value(value.map(text));
        let resource = alter_configs_request::AlterConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(resource))
            .with_configs(vec![config]);
        let request = AlterConfigsRequest::default().with_resources(vec![resource]).with_validate_only(validate_only);
        let answer = owner.ask(version, &request);
        assert_eq!(answer.responses[0].error_code == 0, answer.responses[0].error_message.is_none());
        answer.responses[0].error_code
    };
    assert_eq!(ask(2, &name, Some("soon"), false), code::INVALID_CONFIG);
    assert_eq!(ask(2, &name, None, false), code::INVALID_REQUEST);
    assert_eq!(ask(2, "table-unknown", Some("7"), false), code::UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(ask(4, &network().acme.node.to_string(), Some("7"), false), code::INVALID_REQUEST);
    assert_eq!(ask(3, "", Some("7"), false), code::INVALID_REQUEST);
    assert_eq!(ask(2, &name, Some("7"), true), 0);
    assert_eq!(given(&mut clients.owner, &name), ["retention.ms=5", "segment.ms=6"], "it was only checked");
    let config =
        alter_configs_request::AlterableConfig::default().with_name(text("retention.ms")).with_value(Some(text("7")));
    let resource = alter_configs_request::AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text(&name))
        .with_configs(vec![config]);
    let request = AlterConfigsRequest::default().with_resources(vec![resource]);
    assert_eq!(clients.owner.ask(version, &request).responses[0].error_code, 0);
    assert_eq!(given(&mut clients.owner, &name), ["retention.ms=7"], "what is not given has its default again");
    let denied = clients.reader.ask(version, &request);
    wait_until_known(&mut clients.reader, &name);
    assert!(
        [code::TOPIC_AUTHORIZATION_FAILED, code::UNKNOWN_TOPIC_OR_PARTITION].contains(&denied.responses[0].error_code)
    );
}

pub(super) fn incremental_alter_configs(version: i16, clients: &mut Clients) {
    let name = format!("table-changed-{version}");
    let owner = &mut clients.owner;
    create(owner, creatable(&name).with_configs(vec![config("retention.ms", "5"), config("segment.ms", "6")]));
    let mut ask = |changes: &[(&str, i8, Option<&str>)], validate_only| {
        let changes = changes.iter().map(|(setting, operation, value)| {
            incremental_alter_configs_request::AlterableConfig::default()
                .with_name(text(setting))
                .with_config_operation(*operation)
                .with_value(value.map(text))
        });
        let resource = incremental_alter_configs_request::AlterConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text(&name))
            .with_configs(changes.collect());
        let request =
            IncrementalAlterConfigsRequest::default().with_resources(vec![resource]).with_validate_only(validate_only);
        let answer = owner.ask(version, &request);
        (answer.responses[0].error_code, given(owner, &name))
    };
    let before = ["retention.ms=5", "segment.ms=6"];
    let after = ["cleanup.policy=delete,compact", "retention.ms=8"];
    assert_eq!(ask(&[("retention.ms", 0, Some("8"))], true), (0, before.map(Into::into).to_vec()));
    assert_eq!(ask(&[("waybill.visibility", 0, Some("parties"))], false).0, code::INVALID_CONFIG);
    let changes = [("retention.ms", 0, Some("8")), ("segment.ms", 1, None), ("cleanup.policy", 2, Some("compact"))];
    assert_eq!(ask(&changes, false), (0, after.map(Into::into).to_vec()));
}
