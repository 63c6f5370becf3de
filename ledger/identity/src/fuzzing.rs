//! This fuzz target covers invitation codes, the messages between guest and inviter, and proposals.
//!
//! The input's first byte selects which. The module is only built with the feature `fuzzing`, and is not part of the
//! API.

use crate::invitation::{Application, Code, Greeting, Hello, samples};
use crate::proposal::{Docket, Proposal, describe};
use std::sync::LazyLock;
use waybill_ledger::fixture::{START_MS, org, rooted, sign};
use waybill_ledger::roster::Roster;
use waybill_types::fuzzing::{Target, canonical};
use waybill_types::network::Role;
use waybill_types::{Codec, Digest, NetworkId, NodeId};

/// All of them.
pub const TARGETS: [Target; 1] = [Target { name: "ledger_joining", run, seeds, memory_bytes: (256 << 10, 64) }];

const CODE: &str = "waybill1040g2081040g2081040g2081041040g2081040g2081040g208162rvdcmq6ay31dnr6rs9t74r3jd7we2hk2";

static ROSTER: LazyLock<Roster> = LazyLock::new(|| rooted().roster());

fn run(input: &[u8]) -> bool {
    match input.split_first() {
        Some((b'0', text)) => String::from_utf8_lossy(text).parse::<Code>().is_ok_and(|code| {
            assert_eq!(code.to_string().parse().as_ref(), Ok(&code), "a code survives its text");
            true
        }),
        Some((b'1', bytes)) => canonical::<Hello>(bytes).is_some(),
        Some((b'2', bytes)) => canonical::<Greeting>(bytes).is_some(),
        Some((b'3', bytes)) => canonical::<Application>(bytes).is_some(),
        Some((b'4', bytes)) => canonical::<Proposal>(bytes).is_some_and(merges),
        _ => false,
    }
}

/// Offers a copy to a node that knows the sample.
fn merges(copy: Proposal) -> bool {
    describe(&ROSTER, &copy.change);
    let mut docket = Docket::new(NetworkId(Digest::ZERO), &ROSTER, vec![proposal()]);
    let merged = docket.merge(&ROSTER, START_MS, copy.clone());
    assert_ne!(docket.merge(&ROSTER, START_MS, copy), Ok(true), "a copy is new only once");
    let known = docket.all().count();
    docket.review(&ROSTER, START_MS);
    assert_eq!(docket.all().count(), known, "all that is taken verifies");
    merged.is_ok()
}

fn proposal() -> Proposal {
    let part = ROSTER.part(&org("globex")).expect("a founder").clone();
    let change = ROSTER.change_with_role(part, Role::Member);
    Proposal::new(&ROSTER, NodeId(1), START_MS, change, None, |bytes| sign(NodeId(1), bytes))
}

fn seeds() -> Vec<Vec<u8>> {
    let (hello, greetings, applications) = samples(&CODE.parse().expect("a code"), &proposal().change);
    let mut declined = proposal();
    declined.decline(&ROSTER, org("initech"), NodeId(3), |bytes| sign(NodeId(3), bytes));
    let mut seeds = vec![(b'0', CODE.into()), (b'1', hello.to_bytes())];
    seeds.extend(greetings.iter().map(|greeting| (b'2', greeting.to_bytes())));
    seeds.extend(applications.iter().map(|application| (b'3', application.to_bytes())));
    seeds.extend([proposal(), declined].map(|proposal| (b'4', proposal.to_bytes())));
    seeds.into_iter().map(|(kind, bytes)| [&[kind], &bytes[..]].concat()).collect()
}
