//! Collects the full names of the topics that a node says a command's requests were about.

use hyper::HeaderMap;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use waybill_admin::dispatch::{TOPIC_HEADER, UNMISTAKABLE_TOPIC_HEADER};

/// The field of a JSON answer that has its topic's full name.
const FIELD: &str = "full_name";

/// The names so far, each with whether it could be mistaken for another topic. Clones share them, so that a command's
/// connections can tell its output.
#[derive(Clone, Debug, Default)]
pub(super) struct TopicNames(Arc<Mutex<BTreeMap<String, bool>>>);

impl TopicNames {
    /// Takes the names from a response. A node of release 0.4 sends none.
    pub fn note(&self, headers: &HeaderMap) {
        for name in headers.get_all(TOPIC_HEADER) {
            let is_mistakable = headers.get_all(UNMISTAKABLE_TOPIC_HEADER).iter().all(|other| other != name);
            self.lock().insert(String::from_utf8_lossy(name.as_bytes()).into(), is_mistakable);
        }
    }

    /// All names, sorted.
    pub fn all(&self) -> Vec<String> {
        self.lock().keys().cloned().collect()
    }

    /// Whether this is a partner's topic, or one of ours whose name a partner's topic has too.
    pub fn is_mistakable(&self, name: &str) -> bool {
        self.lock().get(name) == Some(&true)
    }

    /// The name, if the command is about exactly one topic.
    pub fn only(&self) -> Option<String> {
        <[String; 1]>::try_from(self.all()).ok().map(|[name]| name)
    }

    /// Adds the only name as the last field of a table's row in JSON. The other fields keep their order.
    pub fn added_to_row(&self, row: String) -> String {
        match self.only().zip(row.strip_suffix('}')) {
            Some((name, fields)) => format!(r#"{fields},"{FIELD}":{}}}"#, Value::from(name)),
            None => row,
        }
    }

    /// Adds the only name to a JSON object, or to each object of a list, unless it has that field already.
    pub fn add_to(&self, answer: &mut Value) {
        let Some(name) = self.only() else { return };
        let objects = if let Value::Array(rows) = answer { &mut rows[..] } else { std::slice::from_mut(answer) };
        for object in objects.iter_mut().filter_map(Value::as_object_mut) {
            object.entry(FIELD).or_insert_with(|| name.clone().into());
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, bool>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
