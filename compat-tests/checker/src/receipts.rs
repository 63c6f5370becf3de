//! What an audit calls received must be in the batch's receipt, which takes a proof that the receiver signed for its content.

use serde_json::Value;

use crate::history::{Finding, Kind};

/// About how many of a topic's deliveries are looked at.
const SAMPLE: usize = 8;

/// A batch that an organisation has signed for.
#[derive(Debug, PartialEq, Eq)]
pub struct Delivery {
    /// Where a node serves its receipt in text.
    pub path: String,
    receiver: String,
}

/// Deliveries from all over a topic's audit, which is in JSON. `topic` is its name at the node that is asked.
pub fn sample(topic: &str, audit: &str) -> Vec<Delivery> {
    let mut all = Vec::new();
    for row in audit.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
        let path = format!("/v1/receipts/{topic}/{}/{}", row["partition"], row["first_offset"]);
        let organisations = row["organisations"].as_object().into_iter().flatten();
        let receivers = organisations.filter(|(_, delivery)| delivery["received"]["complete"] == true);
        all.extend(receivers.map(|(receiver, _)| Delivery { path: path.clone(), receiver: receiver.clone() }));
    }
    let step = all.len() / SAMPLE + 1;
    all.into_iter().step_by(step).collect()
}

impl Delivery {
    /// Judges the node's answer. A ledger may have been cut since the audit.
    pub fn finding(&self, answer: Option<(u16, String)>) -> Option<Finding> {
        match answer {
            Some((200, receipt)) if receipt.contains(&format!("\nreceived {}\n", self.receiver)) => None,
            Some((410, _)) => None,
            _ => Some(Kind::Unproved.at(format!("{} lacks the signature of {}", self.path, self.receiver))),
        }
    }
}

#[test]
fn a_receipt_must_have_what_the_audit_has() {
    let audit = r#"{"partition":1,"first_offset":7,"organisations":{"a":{},"b":{"received":{"complete":true}}}}"#;
    let [delivery] = &sample("t", audit)[..] else { panic!("one delivery") };
    assert_eq!(delivery.path, "/v1/receipts/t/1/7");
    assert!(delivery.finding(Some((200, "sent a\nreceived b\n".into()))).is_none());
    assert!(delivery.finding(Some((200, "sent a\nretrieved b\n".into()))).is_some());
    assert!(delivery.finding(Some((500, String::new()))).is_some());
    assert!(sample("t", &format!("{audit}\n").repeat(1000)).len() <= SAMPLE);
}
