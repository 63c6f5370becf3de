//! These forms replace Kafka's admin tools for topics, groups, passwords and ACLs.

use super::{
    ADD_PARTITIONS, ActionError, CONFIGURE_TOPIC, CREATE_ACL, CREATE_TOPIC, DELETE_ACL, DELETE_GROUP, DELETE_TOPIC,
    DELETE_USER, Done, RESET_OFFSETS, SET_PASSWORD, execute,
};
use crate::request::{Fields, link};
use crate::viewer::Viewer;
use std::fmt::Debug;
use std::sync::Arc;
use waybill_broker::access::CLUSTER;
use waybill_broker::broker::Broker;
use waybill_kafka::api::direct::AdminChange;
use waybill_ledger::organisation::{Acl, AclOperation, PatternKind, ResourceKind};
use waybill_node::policy::NewTopic;
use waybill_node::policy::settings::known_setting;

pub(super) async fn perform(
    broker: &Arc<Broker>,
    viewer: &Viewer,
    form: &Fields,
    path: &str,
) -> Result<Done, ActionError> {
    let (change, mut sentence) = parse(form, path)?;
    if let AdminChange::CreateAcl(acl) = &change
        && let Some(user) = acl.principal.strip_prefix("User:").filter(|user| *user != "*")
        && broker.ledgers.organisation().users().iter().all(|(known, _)| known != user)
    {
        sentence += &format!(" Note that no user with a password is called “{user}”.");
    }
    let next = match &change {
        AdminChange::CreateTopic(new) => Some(link("/ui/topic", &[("name", &new.name)])),
        AdminChange::DeleteTopic(_) => Some("/ui/topics".into()),
        AdminChange::DeleteGroup(_) => Some("/ui/groups".into()),
        _ => None,
    };
    execute(broker, viewer, change).await?;
    // The user may be unable to see the new topic, since `Create` does not imply `Describe`.
    let is_hidden = path == CREATE_TOPIC && viewer.topic(form.text("topic").trim()).is_err();
    Ok(Done { next: next.filter(|_| !is_hidden), ..sentence.into() })
}

/// The change that a form asks for, and what to say once it is made.
fn parse(form: &Fields, path: &str) -> Result<(AdminChange, String), ActionError> {
    let topic = form.text("topic").trim();
    let group = form.text("group");
    let user = form.text("user");
    Ok(match path {
        CREATE_TOPIC => (AdminChange::CreateTopic(new_topic(form)?), format!("Created the topic {topic}.")),
        CONFIGURE_TOPIC => {
            let name = form.text("setting").trim();
            let value = Some(form.text("value").trim()).filter(|it| !it.is_empty());
            // Refuse unknown settings here. Kafka lets one be deleted, and the page would then report a change.
            known_setting(name).map_err(ActionError::UnknownSetting)?;
            let done = format!("{name} of {topic} is now {}.", value.unwrap_or("the default"));
            (AdminChange::ConfigureTopic(topic.into(), vec![(name.into(), value.map(Into::into))]), done)
        }
        ADD_PARTITIONS => {
            let count = form.number("partitions")?;
            (AdminChange::AddPartitions(topic.into(), count), format!("{topic} now has {count} partitions."))
        }
        DELETE_TOPIC if form.text("confirmation").trim() != topic => {
            return Err(ActionError::DeletionUnconfirmed(topic.into()));
        }
        DELETE_TOPIC => (AdminChange::DeleteTopic(topic.into()), format!("Deleted the topic {topic}.")),
        RESET_OFFSETS => {
            let place = (topic.into(), form.optional("partition")?);
            let to = form.text("to").trim().parse()?;
            (
                AdminChange::ResetOffsets(group.into(), place, to),
                format!("Reset the offsets of {group} in {topic}, to those shown below."),
            )
        }
        DELETE_GROUP => (AdminChange::DeleteGroup(group.into()), format!("Deleted the group {group}.")),
        SET_PASSWORD => {
            let user = user.trim().trim_start_matches("User:");
            let password = form.text("password").to_owned();
            (AdminChange::SetPassword(user.into(), Some(password)), format!("Set the password of {user}."))
        }
        DELETE_USER => {
            (AdminChange::SetPassword(user.into(), None), format!("Deleted the user {user}. Their ACLs remain."))
        }
        CREATE_ACL => (AdminChange::CreateAcl(as_typed(acl(form)?)?), "Added the ACL.".into()),
        DELETE_ACL if form.text("principal").starts_with("Org:") => {
            (AdminChange::DeleteAcl(acl(form)?), "Removed that permission. Other grants still apply.".into())
        }
        DELETE_ACL => (AdminChange::DeleteAcl(acl(form)?), "Removed the ACL.".into()),
        _ => return Err(ActionError::UnknownAction),
    })
}

fn new_topic(form: &Fields) -> Result<NewTopic, ActionError> {
    let mut settings: Vec<_> = form.pairs().filter(|(name, value)| name.contains('.') && !value.is_empty()).collect();
    for line in form.text("settings").lines().filter(|line| !line.trim().is_empty()) {
        settings.push(line.split_once('=').ok_or_else(|| ActionError::InvalidSetting(line.into()))?);
    }
    Ok(NewTopic {
        name: form.text("topic").trim().to_owned(),
        partitions: form.optional("partitions")?.unwrap_or(-1),
        replication_factor: -1,
        assigned: None,
        is_implicit: false,
        settings: settings.into_iter().map(|(name, value)| (name.trim().into(), value.trim().into())).collect(),
    })
}

fn acl(form: &Fields) -> Result<Acl, ActionError> {
    fn variant<T: Debug + Copy>(all: &[T], form: &Fields, field: &'static str) -> Result<T, ActionError> {
        let found = all.iter().find(|variant| format!("{variant:?}") == form.text(field));
        found.copied().ok_or(ActionError::UnknownChoice(field))
    }
    Ok(Acl {
        resource: variant(ResourceKind::ALL, form, "kind")?,
        pattern: variant(PatternKind::ALL, form, "pattern")?,
        name: form.text("resource").into(),
        principal: form.text("principal").into(),
        host: form.text("host").into(),
        operation: variant(AclOperation::ALL, form, "operation")?,
        allow: variant(&[true, false], form, "allow")?,
    })
}

/// Expands the shorthand that people type: `alice` for `User:alice`, `lab-*` for a prefix, and an empty field for the
/// cluster's name or for any host.
fn as_typed(acl: Acl) -> Result<Acl, ActionError> {
    let (name, pattern) = match (acl.name.trim(), acl.name.trim().strip_suffix('*')) {
        _ if acl.resource == ResourceKind::Cluster => (CLUSTER, PatternKind::Literal),
        ("", _) => return Err(ActionError::NoResource),
        (name, None | Some("")) => (name, PatternKind::Literal),
        (_, Some(prefix)) => (prefix, PatternKind::Prefixed),
    };
    let principal = match acl.principal.trim() {
        whole if whole.starts_with("User:") || whole.starts_with("Org:") => whole.to_owned(),
        user => format!("User:{user}"),
    };
    let host = match acl.host.trim() {
        "" | "*" => "*".to_owned(),
        host => host.parse::<std::net::IpAddr>().map_err(|_| ActionError::InvalidHost(host.into()))?.to_string(),
    };
    Ok(Acl { name: name.into(), pattern, principal, host, ..acl })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acl_is_read_as_people_type_it() {
        let read = |typed: &str| {
            let form = format!("{typed}&kind=Topic&pattern=Literal&operation=Read&allow=true&principal=+alice");
            let acl = as_typed(acl(&Fields::parse(form.as_bytes())).unwrap()).ok()?;
            Some(format!("{} {:?} {} {}", acl.principal, acl.pattern, acl.name, acl.host))
        };
        assert_eq!(read("resource=lab-*").unwrap(), "User:alice Prefixed lab- *");
        assert_eq!(read("resource=*&principal=User:*&host=10.0.0.1").unwrap(), "User:* Literal * 10.0.0.1");
        assert_eq!(read("kind=Cluster").unwrap(), "User:alice Literal kafka-cluster *");
        assert_eq!([read("resource=+"), read("resource=a&host=laptop")], [None, None]);
    }

    #[test]
    fn a_new_topic_has_the_chosen_and_the_typed_settings() {
        let form = b"topic=a&waybill.pull=lazy&waybill.sealing=&settings=retention.ms+%3D+5%0D%0A%0D%0A";
        let expected = [("waybill.pull".into(), "lazy".into()), ("retention.ms".into(), "5".into())];
        assert_eq!(new_topic(&Fields::parse(form)).unwrap().settings, expected);
        assert!(new_topic(&Fields::parse(b"settings=compact")).unwrap_err().to_string().contains("name=value"));
    }
}
