//! This fixture is a core of four organisations with the hidden members north and south, for tests and fuzzing.

use crate::fixture::{Chain, START_MS, member, org, root, rooted, sign, sign_as_root};
use crate::genesis::Genesis;
use crate::global::{CheckedListing, ExtractError, GlobalLedger, Listing};
use crate::state_machine::SystemState;
use bytes::Bytes;
use waybill_types::access::{AlterAccess, Grant, PartnerOperation};
use waybill_types::entry::{CreateTopic, SystemChange};
use waybill_types::network::Role;
use waybill_types::{LedgerEntry, NodeEntry, NodeId, OrgEntry, OrganisationNodes, Outcome, Rules, TopicId};

/// The member whose extract is looked at.
pub(crate) const NORTH: &str = "north";

/// The system ledger, after acme has given each member a topic.
pub(crate) fn hub() -> Chain {
    let mut system = Chain::system(&Genesis { rules: Rules::NEWEST, ..rooted() });
    (1..=3).for_each(|voter| record(&mut system, voter, SystemChange::HideMembers(true)));
    for (node, name) in [(21, NORTH), (22, "south")] {
        admit(&mut system, node, name);
        let partitions = vec![vec![NodeId(1)]];
        let create = CreateTopic {
            name: format!("to-{name}"),
            id: TopicId([node as u8; 16]),
            beginnings: state_of(&system).beginnings(&org("acme"), None, &partitions),
            partitions,
            readers: Vec::new(),
            writers: Vec::new(),
            settings: Vec::new(),
        };
        record(&mut system, 1, SystemChange::CreateTopic(create));
        record(&mut system, 1, SystemChange::AlterAccess(AlterAccess { removed: Vec::new(), added: grant(name) }));
    }
    system
}

/// Returns the ledger of `hub`, after acme has also revoked the named member's grant.
pub(crate) fn revoked(name: &str) -> Chain {
    let mut system = hub();
    record(&mut system, 1, SystemChange::AlterAccess(AlterAccess { removed: grant(name), added: Vec::new() }));
    system
}

/// Whether north may read its topic by this state.
pub(crate) fn north_reads(state: &SystemState) -> bool {
    state.topic_of(&org("acme"), "to-north").is_some_and(|topic| topic.policy.readers == [org(NORTH)])
}

/// What a node of the core answers north's question, with the proofs that north lacks.
pub(crate) fn answer(core: &GlobalLedger, north: &GlobalLedger) -> (Listing, Vec<Bytes>) {
    let listing = core.listing_for(&org(NORTH), &north.listing_wanted()).unwrap().unwrap();
    let proofs = core.prove_for(&org(NORTH), &north.missing_leaves(&listing)).unwrap();
    (listing, proofs)
}

/// North verifies an answer.
pub(crate) fn check(
    north: &GlobalLedger,
    (listing, proofs): (Listing, Vec<Bytes>),
) -> Result<CheckedListing, ExtractError> {
    north.check_listing(&org(NORTH), &north.listing_wanted(), listing, &proofs)
}

/// Makes these nodes sign that north's list is complete.
pub(crate) fn attest(core: &GlobalLedger, checked: &mut CheckedListing, nodes: &[u32]) {
    let statement = core.completeness_for(&org(NORTH), checked.tree_size()).unwrap().unwrap();
    for node in nodes.iter().copied().map(NodeId) {
        checked.add_signature(node, sign(node, &statement.preimage()));
    }
}

/// Brings north's extract up to date with the core.
pub(crate) fn follow(core: &GlobalLedger, north: &GlobalLedger) {
    let mut checked = check(north, answer(core, north)).unwrap();
    attest(core, &mut checked, &[1, 2]);
    north.adopt(&checked).unwrap();
}

fn grant(name: &str) -> Vec<Grant> {
    let topics = format!("to-{name}").as_str().into();
    let partner = Some(org(name));
    vec![Grant { topics, partner, operation: PartnerOperation::Read, allow: true, until_ms: None }]
}

fn admit(system: &mut Chain, node: u32, name: &str) {
    let state = state_of(system);
    let key = member(node, name).key;
    let part = OrganisationNodes {
        org: OrgEntry { id: org(name), root_key: root(name), ..system.genesis.organisations[0].clone() },
        nodes: vec![NodeEntry { id: NodeId(node), org: org(name), key, ..system.genesis.nodes[0].clone() }],
    };
    let mut change = state.roster().change_with_role(part, Role::Member);
    let digest = state.roster().to_sign(&change).0;
    change.consents = ["acme", "globex", "initech", name].map(|it| (org(it), sign_as_root(it, &digest))).into();
    record(system, 1, SystemChange::ChangeNetwork(change));
}

fn record(system: &mut Chain, node: u32, change: SystemChange) {
    assert_eq!(system.execute(START_MS, vec![(node, vec![LedgerEntry::System(change)])]), [Outcome::Recorded]);
    system.certify(&[0, 1, 2]);
}

fn state_of(system: &Chain) -> SystemState {
    let mut state = None;
    SystemState::replay(&mut state, &system.leaves);
    state.unwrap()
}
