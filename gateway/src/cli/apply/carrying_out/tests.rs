use super::*;
use crate::cli::error::AskError;
use futures_util::FutureExt;
use std::cell::RefCell;
use waybill_admin::wire::Hex;
use waybill_types::OrgId;
use waybill_types::access::{Grant, PartnerOperation, TopicPattern};

/// Parses steps for globex: `+a` grants the topic a, `-a` revokes it, and `!a` denies it.
fn stage(words: &str) -> Vec<Step> {
    let step = |word: &str| {
        let (sign, topics) = word.split_at(1);
        let topics = TopicPattern::from(topics);
        let partner = OrgId::new("globex").ok();
        let grant = Grant { topics, partner, operation: PartnerOperation::Read, allow: sign != "!", until_ms: None };
        if sign == "-" { Step::Revoke(Hex(grant)) } else { Step::Grant(Hex(grant)) }
    };
    words.split(' ').map(step).collect()
}

/// Writes a request in the same way, with brackets around a combined one.
fn words(step: &Step) -> String {
    let signed = |sign, grants: &[Grant]| Vec::from_iter(grants.iter().map(|grant| format!("{sign}{}", grant.topics)));
    match step {
        Step::Grants(Hex(change)) => {
            format!("[{}]", [signed('+', &change.added), signed('-', &change.removed)].concat().join(" "))
        }
        Step::Grant(Hex(grant)) => format!("{}{}", if grant.allow { '+' } else { '!' }, grant.topics),
        Step::Revoke(Hex(grant)) => format!("-{}", grant.topics),
        other => other.to_string(),
    }
}

/// Returns the requests that a node gets, and how many steps were not taken. The node answers with `status` to each
/// request that has the text `failing`.
fn requests(stages: &[&str], grants_per_step: usize, failing: &str, status: StatusCode) -> (String, usize) {
    let sent = RefCell::new(Vec::new());
    let send = async |step: &Step| {
        sent.borrow_mut().push(words(step));
        if words(step).contains(failing) { Err(AskError::Refused(status, "no".into()).into()) } else { Ok(()) }
    };
    let stages = Vec::from_iter(stages.iter().copied().map(stage));
    let failed = Sender { grants_per_step, send }.take_stages(&stages, &|_, _| {}).now_or_never().unwrap();
    (sent.take().join(" "), failed)
}

#[test]
fn a_partners_grants_take_as_few_requests_as_the_node_allows_and_no_removal_precedes_an_addition() {
    let with = |grants_per_step| requests(&["+a +b +c -a* -b*"], grants_per_step, "nothing", StatusCode::CONFLICT).0;
    assert_eq!(with(500), "[+a +b +c -a* -b*]");
    assert_eq!(with(2), "[+a +b] [+c -a*] [-b*]");
    assert_eq!(with(0), "+a +b +c -a* -b*", "release 0.4 knows only single steps");
}

#[test]
fn a_refused_addition_holds_up_nothing_and_is_tried_again_after_the_removals() {
    let expected = "[+a +b -a*] [+a] [+b] [-a*] [+a]";
    assert_eq!(requests(&["+a +b -a*"], 500, "+a", StatusCode::CONFLICT), (expected.into(), 1));
}

#[test]
fn the_removals_follow_the_first_additions_that_get_no_answer() {
    let steps = "+1 +2 +3 +4 +5 +6 +7 +8 +9 -a*";
    let with = |grants_per_step| requests(&[steps], grants_per_step, "+", StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(with(500), (format!("[{steps}] [-a*]"), 9));
    assert_eq!(with(1), ("[+1] [+2] [+3] [+4] [+5] [+6] [+7] [+8] [-a*]".into(), 9));
}

#[test]
fn a_refused_denial_stops_the_additions_and_not_the_removals() {
    assert_eq!(requests(&["!x", "+a -b"], 500, "!x", StatusCode::CONFLICT), ("!x [-b]".into(), 2));
}
