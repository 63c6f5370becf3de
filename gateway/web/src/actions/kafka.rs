//! These forms replace Kafka's admin tools for topics, groups, passwords and ACLs.

use super::{
    ADD_PARTITIONS, ActionError, CONFIGURE_TOPIC, CREATE_ACL, CREATE_TOPIC, DELETE_ACL, DELETE_GROUP, DELETE_TOPIC,
    DELETE_USER, Done, PREVIEW_OFFSETS, RESET_OFFSETS, SET_PASSWORD, execute,
};
use crate::request::{Fields, link};
use crate::viewer::Viewer;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use waybill_admin::groups::topics_with_offsets;
use waybill_admin::operations::groups::PartitionOffsets;
use waybill_admin::operations::passwords::SetPassword;
use waybill_admin::operations::{acls, groups, topics};
use waybill_admin::typed::{self, Zone};
use waybill_broker::access::CLUSTER;
use waybill_broker::broker::Broker;
use waybill_kafka::api::direct::Position;
use waybill_ledger::organisation::{Acl, AclOperation, PatternKind, ResourceKind};
use waybill_node::policy::settings::known_setting;

pub(super) async fn perform(
    broker: &Arc<Broker>,
    viewer: &Viewer,
    form: &Fields,
    path: &str,
) -> Result<Done, ActionError> {
    let topic = form.text("topic").trim();
    let group = form.text("group");
    let user = form.text("user");
    let mut next = None;
    let sentence = match path {
        CREATE_TOPIC => {
            execute(broker, viewer, new_topic(form)?).await?;
            // The user may be unable to see the new topic, since `Create` does not imply `Describe`.
            next = viewer.topic(topic).is_ok().then(|| link("/ui/topic", &[("name", topic)]));
            format!("Created the topic {topic}.")
        }
        CONFIGURE_TOPIC => {
            let name = form.text("setting").trim();
            let value = Some(form.text("value").trim()).filter(|it| !it.is_empty());
            let value = value.map(|value| typed::setting(name, value));
            // Refuse unknown settings here. Kafka lets one be deleted, and the page would then report a change.
            known_setting(name).map_err(ActionError::UnknownSetting)?;
            let settings = vec![(name.into(), value.clone())];
            execute(broker, viewer, topics::Configure { topic: topic.into(), settings }).await?;
            format!("{name} of {topic} is now {}.", value.as_deref().unwrap_or("the default"))
        }
        ADD_PARTITIONS => {
            let partitions = form.number("partitions")?;
            execute(broker, viewer, topics::AddPartitions { topic: topic.into(), partitions }).await?;
            format!("{topic} now has {partitions} partitions.")
        }
        DELETE_TOPIC if form.text("confirmation").trim() != topic => {
            return Err(ActionError::DeletionUnconfirmed(topic.into()));
        }
        DELETE_TOPIC => {
            if viewer.topic(topic).is_ok_and(|named| was_other_shown(form, named.topic.id)) {
                return Err(ActionError::ChangedSinceShown(topic.into()));
            }
            execute(broker, viewer, topics::Delete { topic: topic.into(), is_applied: true }).await?;
            next = Some("/ui/topics".into());
            format!("Deleted the topic {topic}.")
        }
        PREVIEW_OFFSETS => {
            let moves = execute(broker, viewer, reset(broker, form)?).await?;
            next =
                moves.offsets().map(|offsets| link("/ui/group", &[("name", group), ("reset", &offsets.to_string())]));
            [vec!["Nothing is saved yet: check the offsets below.".into()], moves.adjustments()].concat().join(" ")
        }
        RESET_OFFSETS => {
            let reset = groups::Reset { is_applied: true, ..reset(broker, form)? };
            let done = format!("Reset the offsets of {group} in {}, to those shown below.", reset.topic);
            next = Some(link("/ui/group", &[("name", group)]));
            [vec![done], execute(broker, viewer, reset).await?.adjustments()].concat().join(" ")
        }
        DELETE_GROUP if was_other_shown(form, topics_with_offsets(broker, group)) => {
            return Err(ActionError::ChangedSinceShown(group.into()));
        }
        DELETE_GROUP => {
            execute(broker, viewer, groups::Delete { group: group.into() }).await?;
            next = Some("/ui/groups".into());
            format!("Deleted the group {group}.")
        }
        SET_PASSWORD => {
            let user = user.trim().trim_start_matches("User:");
            let password = Some(form.text("password").to_owned());
            execute(broker, viewer, SetPassword { user: user.into(), password }).await?;
            format!("Set the password of {user}.")
        }
        DELETE_USER => {
            execute(broker, viewer, SetPassword { user: user.into(), password: None }).await?;
            format!("Deleted the user {user}. Their ACLs remain.")
        }
        CREATE_ACL => create_acl(broker, viewer, as_typed(acl(form)?)?).await?,
        DELETE_ACL => {
            execute(broker, viewer, acls::Delete(acl(form)?)).await?;
            let is_grant = form.text("principal").starts_with("Org:");
            if is_grant { "Removed that permission. Other grants still apply." } else { "Removed the ACL." }.into()
        }
        _ => return Err(ActionError::UnknownAction),
    };
    Ok(Done { next, ..sentence.into() })
}

/// Reads the preview of a reset: either a position that the user has typed, or the offsets that a page has shown.
fn reset(broker: &Broker, form: &Fields) -> Result<groups::Reset, ActionError> {
    let (topic, to, offsets) = match form.text("offsets") {
        "" => {
            let to = typed::position(form.text("to"), Zone::Utc, broker.ledgers.now_ms());
            (form.text("topic").trim().to_owned(), to.map_err(ActionError::InvalidTime)?.parse()?, BTreeMap::new())
        }
        shown => {
            let PartitionOffsets { topic, offsets } =
                shown.parse().map_err(|_| ActionError::UnknownChoice("offsets"))?;
            (topic, Position::EARLIEST, offsets)
        }
    };
    let group = form.text("group").to_owned();
    let partition = form.optional("partition")?;
    Ok(groups::Reset { group, topic, partition, to, offsets, is_share_group: false, is_applied: false })
}

/// Whether the form says that its page has shown something else than what would be deleted now.
fn was_other_shown(form: &Fields, now: impl ToString) -> bool {
    !form.text("shown").is_empty() && form.text("shown") != now.to_string()
}

async fn create_acl(broker: &Arc<Broker>, viewer: &Viewer, acl: Acl) -> Result<String, ActionError> {
    let mut sentence = String::from("Added the ACL.");
    if let Some(user) = acl.principal.strip_prefix("User:").filter(|user| *user != "*")
        && broker.ledgers.organisation().users().iter().all(|(known, _)| known != user)
    {
        sentence += &format!(" Note that no user with a password is called “{user}”.");
    }
    execute(broker, viewer, acls::Create(acl)).await?;
    Ok(sentence)
}

fn new_topic(form: &Fields) -> Result<topics::Create, ActionError> {
    let mut settings: Vec<_> = form.pairs().filter(|(name, value)| name.contains('.') && !value.is_empty()).collect();
    for line in form.text("settings").lines().filter(|line| !line.trim().is_empty()) {
        settings.push(line.split_once('=').ok_or_else(|| ActionError::InvalidSetting(line.into()))?);
    }
    Ok(topics::Create {
        topic: form.text("topic").trim().to_owned(),
        partitions: form.optional("partitions")?,
        replication_factor: None,
        may_exist: false,
        settings: settings
            .into_iter()
            .map(|(name, value)| (name.trim().into(), typed::setting(name.trim(), value.trim())))
            .collect(),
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
