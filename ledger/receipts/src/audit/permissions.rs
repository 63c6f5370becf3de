//! This report shows who could read and write each topic, and when.
//!
//! It is built by replaying the certified blocks of the system ledger.

use super::AuditError;
use super::partner_holds::{HoldHistory, HoldStory};
use serde::Serialize;
use std::collections::BTreeMap;
use std::io::{self, Write};
use waybill_ledger::global::{GlobalLedger, KnownTopic};
use waybill_ledger::state_machine::{SystemEvent, SystemState, Topic, Unaccepted};
use waybill_types::access::PartnerOperation;
use waybill_types::calendar::utc;
use waybill_types::columns::{Column, Columns};
use waybill_types::entry::SystemChange;
use waybill_types::{Leaf, LedgerEntry, OrgId, TopicId};

/// Selects the permissions to report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PermissionQuery {
    /// A topic name, which also selects earlier topics of the same owner and name. `None` for all topics.
    pub topic: Option<String>,
    /// Only what was in force at this time, in milliseconds since 1970.
    pub at_ms: Option<u64>,
}

/// One organisation's access to a topic during a period of time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Permission {
    /// The owner's name for the topic.
    pub topic: String,
    /// The topic's owner.
    pub owner: String,
    /// The topic's full name, such as `acme.orders`.
    pub full_name: String,
    /// The organisation that had access.
    pub organisation: String,
    /// `own`, `read` or `write`; or `hold` for a period in which the owner paused some of the partner's access.
    pub access: &'static str,
    /// When the access began.
    pub from: String,
    /// When it ended, or `None` if it is still in force.
    pub until: Option<String>,
    /// Set for a period in which the access was granted, but the organisation had not accepted it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unaccepted: Option<Unaccepted>,
    /// With `hold`: what was paused, and why.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold: Option<HoldStory>,
}

/// One kind of access. The operation is `None` for the owner.
type Key = (TopicId, OrgId, Option<PartnerOperation>, Option<Unaccepted>);

/// When the access began, and when it expires if it was granted for a limited time.
type Since = (u64, Option<u64>);

/// Lists every period in which an organisation had access to a topic, ordered by topic and time.
pub fn permissions(global: &GlobalLedger, query: &PermissionQuery) -> Result<Vec<Permission>, AuditError> {
    let asked = match &query.topic {
        Some(name) => {
            let known = global.topic(name).ok_or_else(|| AuditError::UnknownTopic(name.clone()))?;
            if known.leaf_index == KnownTopic::AT_HOME {
                return Err(AuditError::AtHome(name.clone()));
            }
            Some((known.topic.owner.clone(), known.topic.name.clone()))
        }
        None => None,
    };
    let is_asked =
        |topic: &Topic| asked.as_ref().is_none_or(|(owner, name)| (&topic.owner, &topic.name) == (owner, name));
    let mut state = None;
    let mut open = BTreeMap::<Key, Since>::new();
    let mut told = Vec::new();
    let mut names: BTreeMap<TopicId, (String, OrgId)> = BTreeMap::new();
    let mut holds = HoldHistory::default();
    for leaves in global.system_leaves() {
        for leaf in leaves? {
            let time_ms = leaf.time_ms;
            let accepts = state.as_ref().is_some_and(|state| accepts_by_creating(state, &leaf));
            let events = SystemState::replay(&mut state, std::slice::from_ref(&leaf));
            state.iter().for_each(|state| holds.note(state, &leaf, is_asked));
            // Most ledger entries concern one topic and change nothing for the others.
            let about = events.first().map(SystemEvent::topic);
            let Some(about) = about else { continue };
            let about = about.filter(|_| !accepts);
            let only = about.map(|topic| topic.id);
            if about.is_some_and(|topic| !is_asked(topic)) {
                continue;
            }
            let one = state.iter().filter_map(|state| state.topic(only?));
            let all = state.iter().filter(|_| only.is_none()).flat_map(SystemState::topics);
            let topics = one.chain(all).filter(|topic| is_asked(topic));
            let mut now = BTreeMap::new();
            for topic in topics {
                names.entry(topic.id).or_insert_with(|| (topic.name.clone(), topic.owner.clone()));
                now.insert((topic.id, topic.owner.clone(), None, None), None);
                let of = |orgs: &[OrgId], operation| -> Vec<(Key, Option<u64>)> {
                    let key = |org: &OrgId| ((topic.id, org.clone(), Some(operation), None), topic.end(org, operation));
                    orgs.iter().map(key).collect()
                };
                now.extend(of(&topic.policy.readers, PartnerOperation::Read));
                now.extend(of(&topic.policy.writers, PartnerOperation::Write));
                for (org, operation) in topic.unaccepted.iter() {
                    let why = state.as_ref().and_then(|state| state.why_unaccepted(topic, org));
                    now.insert((topic.id, org.clone(), Some(*operation), why), topic.end(org, *operation));
                }
            }
            let concerned = |key: &&Key| only.is_none_or(|only| only == key.0);
            // Expired access has ended, even if its grant is still listed.
            now.retain(|_, end: &mut Option<u64>| end.is_none_or(|end| time_ms < end));
            let gone: Vec<Key> = open.keys().filter(concerned).filter(|key| !now.contains_key(key)).cloned().collect();
            for key in gone {
                let since = open.remove(&key).unwrap_or((time_ms, None));
                told.push((key, since.0, Some(since.1.map_or(time_ms, |end| end.min(time_ms)))));
            }
            for (key, end) in now {
                let since = open.entry(key.clone()).or_insert((time_ms, end));
                if let Some(before) = since.1.filter(|before| *before <= time_ms) {
                    told.push((key, since.0, Some(before)));
                    since.0 = time_ms;
                }
                since.1 = end;
            }
        }
    }
    told.extend(open.into_iter().map(|(key, (from, end))| (key, from, end)));
    let is_then =
        |from: u64, until: Option<u64>| query.at_ms.is_none_or(|at| from <= at && until.is_none_or(|until| at < until));
    told.retain(|(_, from, until)| is_then(*from, *until) && until.is_none_or(|until| *from < until));
    let name = |key: &Key| names.get(&key.0).cloned();
    told.sort_by_cached_key(|(key, from, _)| (name(key), *from, key.clone()));
    let permission = |(key, from, until): (Key, u64, Option<u64>)| {
        let (topic, owner) = name(&key)?;
        let access = match key.2 {
            None => "own",
            Some(PartnerOperation::Read) => "read",
            Some(PartnerOperation::Write) => "write",
        };
        let from = utc(from);
        let until = until.map(utc);
        Some(Permission {
            full_name: format!("{owner}.{topic}"),
            topic,
            owner: owner.to_string(),
            organisation: key.1.to_string(),
            access,
            from,
            until,
            unaccepted: key.3,
            hold: None,
        })
    };
    let mut rows: Vec<_> = told.into_iter().filter_map(permission).chain(holds.into_rows(is_then)).collect();
    // Times in this form sort as text.
    rows.sort_by(|one, other| (&one.topic, &one.owner, &one.from).cmp(&(&other.topic, &other.owner, &other.from)));
    Ok(rows)
}

/// Whether a leaf creates a topic for a partner to which the owner has not responded yet. Doing so also accepts the
/// partner's own topics.
fn accepts_by_creating(state: &SystemState, leaf: &Leaf) -> bool {
    let LedgerEntry::System(SystemChange::CreateTopic(new)) = &leaf.entry else { return false };
    let Some(owner) = leaf.origin.as_ref().and_then(|(header, _)| state.org_of(header.origin)) else { return false };
    new.readers.iter().chain(&new.writers).any(|partner| state.response(owner, partner).is_none())
}

/// Writes the rows as a table, and returns their number.
pub fn write_permissions_table(rows: &[Permission], out: &mut dyn Write) -> io::Result<u64> {
    if rows.is_empty() {
        writeln!(out, "nobody could use it")?;
        return Ok(0);
    }
    let columns = Columns([
        Column::left("TOPIC", 32).close(),
        Column::left("ORGANISATION", 20).close(),
        Column::left("ACCESS", 6).close(),
        Column::left("FROM (UTC)", 24),
        Column::rest("UNTIL (UTC)"),
    ]);
    writeln!(out, "{}", columns.heading())?;
    for Permission { full_name, organisation, access, from, until, unaccepted, hold, .. } in rows {
        let until = until.as_deref().unwrap_or("now");
        let remark = unaccepted.map(|why| format!(" ({why})")).unwrap_or_default();
        writeln!(out, "{}{remark}", columns.row([full_name, organisation, access, from, &until]))?;
        if let Some(hold) = hold {
            writeln!(out, "{:<32} {hold}", "")?;
        }
    }
    Ok(rows.len() as u64)
}
