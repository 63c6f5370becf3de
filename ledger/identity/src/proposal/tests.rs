//! These tests merge, decline and limit proposals.
//!
//! The core has four organisations, with nodes 1 to 4, and acme sponsors the newcomers.

use super::*;
use waybill_ledger::fixture::{START_MS, member, org, root, rooted, sign, sign_as_root};
use waybill_types::{Member, OrgEntry, OrganisationNodes};

const NETWORK: NetworkId = NetworkId(Digest([7; 32]));

fn entry(node: u32, name: &str) -> NodeEntry {
    let Member { node, org, key } = member(node, name);
    NodeEntry { id: node, org, key, peer_address: format!("{name}.example:9094"), connector_address: None }
}

/// The change by which an organisation joins as a member, signed by its own root.
fn joining(roster: &Roster, name: &str, node: u32) -> NetworkChange {
    let certificate = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap().cert.der().to_vec();
    let its = OrgEntry { id: org(name), ca_certificate: certificate.into(), root_key: root(name) };
    let change = roster.change_with_role(OrganisationNodes { org: its, nodes: vec![entry(node, name)] }, Role::Member);
    signed(roster, change, &[name])
}

fn signed(roster: &Roster, mut change: NetworkChange, names: &[&str]) -> NetworkChange {
    let digest = roster.to_sign(&change).0;
    change.consents.extend(names.iter().map(|name| (org(name), sign_as_root(name, &digest))));
    change.consents.sort_by(|left, right| left.0.cmp(&right.0));
    change
}

fn proposed(roster: &Roster, node: u32, change: NetworkChange) -> Proposal {
    Proposal::new(roster, NodeId(node), START_MS, change, None, |bytes| sign(NodeId(node), bytes))
}

fn approved(roster: &Roster, proposal: &Proposal, names: &[&str]) -> Proposal {
    Proposal { change: signed(roster, proposal.change.clone(), names), ..proposal.clone() }
}

fn declined_by(roster: &Roster, proposal: &Proposal, name: &str, node: u32) -> Proposal {
    let mut proposal = proposal.clone();
    proposal.decline(roster, org(name), NodeId(node), |bytes| sign(NodeId(node), bytes));
    proposal
}

fn docket(roster: &Roster, copies: &[&Proposal]) -> Docket {
    let mut docket = Docket::new(NETWORK, roster, Vec::new());
    for copy in copies {
        docket.merge(roster, START_MS, (*copy).clone()).unwrap();
    }
    docket
}

fn statuses(docket: &Docket) -> Vec<ProposalStatus> {
    docket.all().map(|filed| filed.status.clone()).collect()
}

fn open(others: usize, of: &[&str]) -> ProposalStatus {
    ProposalStatus::Open(MissingSignatures { own: false, others, of: of.iter().map(|name| org(name)).collect() })
}

#[test]
fn signatures_merge_in_any_order_until_the_change_is_in_force() {
    let mut roster = rooted().roster();
    let proposal = proposed(&roster, 1, joining(&roster, "stark", 50));
    let [acme, globex, initech] = ["acme", "globex", "initech"].map(|name| approved(&roster, &proposal, &[name]));
    assert_eq!(statuses(&docket(&roster, &[&initech, &acme])), [open(1, &["globex", "umbrella"])]);
    let mut one = docket(&roster, &[&acme, &globex, &initech]);
    let other = docket(&roster, &[&initech, &globex, &acme]);
    let filed = one.all().next().unwrap().clone();
    assert_eq!((&filed.status, &filed.proposal), (&ProposalStatus::Signed, &other.find(&filed.id).unwrap().proposal));
    assert_eq!(one.merge(&roster, START_MS, acme.clone()), Ok(false));

    roster.check(&filed.proposal.change).unwrap();
    roster.apply(&filed.proposal.change);
    one.review(&roster, START_MS);
    assert_eq!(statuses(&one), []);
    assert!(matches!(one.merge(&roster, START_MS, acme), Err(MergeError::Change(_))));
}

#[test]
fn two_that_propose_the_same_share_their_signatures() {
    let roster = rooted().roster();
    let leaves = |names| signed(&roster, roster.change_without(&org("umbrella")).unwrap(), names);
    let first = proposed(&roster, 1, leaves(&["acme", "initech"]));
    let second = proposed(&roster, 2, leaves(&["globex"]));
    assert_eq!(statuses(&docket(&roster, &[&first, &second])), [ProposalStatus::Signed, ProposalStatus::Signed]);
    let withdrawn = declined_by(&roster, &first, "acme", 1);
    assert!(statuses(&docket(&roster, &[&withdrawn, &second])).contains(&open(2, &["acme", "initech", "umbrella"])));
}

#[test]
fn it_is_declined_by_its_sponsor_or_by_so_many_that_it_cannot_pass() {
    let roster = rooted().roster();
    let proposal = approved(&roster, &proposed(&roster, 1, joining(&roster, "stark", 50)), &["acme"]);
    let [acme, globex, initech] =
        [("acme", 11), ("globex", 2), ("initech", 3)].map(|(name, node)| declined_by(&roster, &proposal, name, node));
    assert_eq!(statuses(&docket(&roster, &[&globex])), [open(2, &["initech", "umbrella"])]);
    let both = ProposalStatus::Declined(vec![org("globex"), org("initech")]);
    assert_eq!(statuses(&docket(&roster, &[&globex, &initech, &proposal])), [both]);
    assert_eq!(statuses(&docket(&roster, &[&acme, &proposal])), [ProposalStatus::Declined(vec![org("acme")])]);
}

#[test]
fn additions_that_do_not_verify_are_left_out() {
    let roster = rooted().roster();
    let proposal = proposed(&roster, 1, joining(&roster, "stark", 50));
    let mut docket = docket(&roster, &[&proposal]);
    let mut copy = declined_by(&roster, &proposal, "acme", 2);
    copy.change.consents.insert(0, (org("acme"), sign_as_root("globex", &roster.to_sign(&copy.change).0)));
    assert_eq!(docket.merge(&roster, START_MS, copy), Ok(false));
}

#[test]
fn only_an_organisation_itself_proposes_its_nodes_and_only_its_root_certifies_them() {
    let mut roster = rooted().roster();
    let mut part = roster.part(&org("globex")).unwrap().clone();
    part.nodes.push(entry(60, "globex"));
    let change = roster.change_with_role(part, Role::Core);
    assert_eq!(describe(&roster, &change), "globex adds node 60 at globex.example:9094");
    let refused = docket(&roster, &[]).merge(&roster, START_MS, proposed(&roster, 1, change.clone()));
    assert_eq!(refused, Err(MergeError::Invalid("only an organisation itself proposes its nodes and keys")));

    let admission = Admission { node: NodeId(60), tls_key: Bytes::from_static(b"key") };
    let proposal =
        Proposal::new(&roster, NodeId(2), START_MS, change, Some(admission.clone()), |bytes| sign(NodeId(2), bytes));
    let mut docket = docket(&roster, &[&proposal]);
    let certificate = Bytes::from_static(b"certificate");
    let by = |name| Proposal {
        certificate: Some((certificate.clone(), sign_as_root(name, &admission.signed(&certificate).0))),
        ..proposal.clone()
    };
    assert_eq!(docket.merge(&roster, START_MS, by("acme")), Ok(false));
    // The certificate may come after the change is in force, and the node may ask for it later still.
    roster.apply(&proposal.change);
    docket.review(&roster, START_MS);
    assert_eq!(
        (docket.merge(&roster, START_MS, by("globex")), statuses(&docket)),
        (Ok(true), vec![ProposalStatus::Past])
    );
}

#[test]
fn forged_lapsed_and_excessive_proposals_are_refused() {
    let mut roster = rooted().roster();
    roster.apply(&joining(&roster, "stark", 50));
    let proposal = proposed(&roster, 50, joining(&roster, "hooli", 51));
    let mut docket = docket(&roster, &[]);
    let mut unusable = proposal.change.clone();
    unusable.part.org.ca_certificate = Bytes::new();
    unusable.consents = Vec::new();
    for (now_ms, copy) in [
        (START_MS, Proposal { sponsor: NodeId(1), ..proposal.clone() }),
        (START_MS + LIFETIME_MS, proposal.clone()),
        (START_MS - LIFETIME_MS, proposal.clone()),
        (START_MS, proposed(&roster, 1, signed(&roster, unusable, &["hooli"]))),
    ] {
        assert!(matches!(docket.merge(&roster, now_ms, copy), Err(MergeError::Invalid(_))));
    }
    let mut invite = |node| docket.merge(&roster, START_MS, proposed(&roster, node, joining(&roster, "hooli", 51)));
    (0..16).for_each(|_| assert_eq!(invite(50), Ok(true)));
    assert_eq!((invite(50), invite(1)), (Err(MergeError::TooMany(org("stark"))), Ok(true)));
    docket.review(&roster, START_MS + LIFETIME_MS);
    assert_eq!(statuses(&docket), []);
}
