//! These test vectors cover a topic that acme sequences alone: keys that it might invent, and countersignatures.

use super::bundles::told;
use super::vectors::{Draft, Part, check, record};
use super::*;
use waybill_ledger::fixture::{change, countersign, member, root, rooted, sign, sign_as_root};
use waybill_ledger::genesis::Agreement;
use waybill_ledger::witness::Countersignature;
use waybill_types::entry::{Beginning, Founders, RepeatTopic, Retrieve, SystemChange};
use waybill_types::network::Role;
use waybill_types::request::PullRequest;
use waybill_types::takeover::Consent;
use waybill_types::{LedgerEntry, Member, Membership, NodeId, Outcome, Reconfiguration, Rules, Takeover};

/// A delivery in the second epoch of a partition that acme sequences on node 1. It began with these nodes besides the
/// genesis'.
fn by_acme(genesis: Genesis, added: Option<Member>) -> Draft {
    let signers = &[0, 1, 2][..genesis.system_membership().quorum()];
    let mut system = Chain::system(&genesis);
    system.execute(START_MS, vec![(1, vec![fixture::create_orders(&[1])])]);
    system.certify(signers);
    if let (Some(added), LedgerEntry::System(SystemChange::CreateTopic(create))) = (added, &mut system.leaves[1].entry)
    {
        let with = Founders { nodes: [genesis.members(), vec![added]].concat(), rules: Rules::SECOND };
        create.beginnings.push(Beginning { partition: 0, with, policy: None });
    }
    let mut created = Part::new(&system, &[1], system.membership.clone());
    created.reissue(0, 1, 1, |_| {});
    created.certify(signers);

    let mut orders = Chain::partition(&genesis, &system, fixture::ORDERS_0);
    orders.vote(START_MS + 1_000, &[1], &[member(1, "acme")]);
    orders.certify(&[0]);
    let delivery = [(1, send(1, 2)), (1, retrieve("globex", 0, 0)), (2, receive(0, 1)), (2, fixture::commit(2))];
    for (second, (node, entry)) in (2..).zip(delivery) {
        orders.execute(START_MS + 1000 * second, vec![(node, vec![entry])]);
    }
    orders.certify(&[0]);
    let step = Part::new(&orders, &[1], orders.membership.clone());
    let evidence = Part::new(&orders, &[2, 3, 4, 5], Membership { epoch: 2, ..orders.membership.clone() });
    Draft::of(genesis, 0, created, step, evidence)
}

impl Draft {
    /// The step names these replicas, of which `signers` certify the evidence, and these further nodes.
    fn step_to(&mut self, members: Vec<Member>, signers: &[u8], origins: Vec<Member>) {
        self.evidence.membership.members = members;
        let next = Reconfiguration { origins, ..self.evidence.membership.clone().into() };
        self.steps[0].reissue(0, 1, 1, |vote| *vote = LedgerEntry::Reconfigure(next));
        self.steps[0].certify(&[0]);
        self.evidence.certify(signers);
    }

    /// Node 7 signs the `Receive` for this organisation.
    fn received_by_node_7(&mut self, name: &'static str) {
        self.names[2] = name;
        self.evidence.reissue(2, 7, 1, |_| {});
        self.evidence.certify(&[0]);
    }

    /// The same, and the step names the node.
    fn received_by_new_node(&mut self, name: &'static str) {
        self.step_to(vec![member(1, "acme")], &[0], vec![member(7, name)]);
        self.received_by_node_7(name);
    }

    fn countersign(&mut self, witnesses: &[Member]) {
        let checkpoint = &self.evidence.certificate.checkpoint;
        self.countersignatures = witnesses.iter().map(|witness| countersign(checkpoint, witness)).collect();
    }

    fn story(&self) -> Story {
        told(&self.bundle(), &self.genesis).unwrap().remove(0)
    }
}

#[test]
fn an_orderer_cannot_invent_a_key_an_organisation_or_a_root() {
    let good = by_acme(rooted(), None);
    let genesis = rooted();
    let with_change = |draft: &mut Draft, name, its_root, signers: &[(&str, &str)]| {
        draft.received_by_new_node(name);
        draft.changes = vec![change(&genesis, &[member(7, name)], root(its_root), signers)];
    };
    good.check("valid.certified-key", |draft| with_change(draft, "globex", "globex", &[("globex", "globex")]));
    good.check("key.invented-in-a-step", |draft| draft.received_by_new_node("globex"));
    let others = ["acme", "initech", "umbrella"].map(|name| (name, name));
    good.check("key.invented-root", |draft| {
        with_change(draft, "globex", "forger", &[&others[..], &[("globex", "forger")]].concat())
    });
    let newcomer = ("newcomer", "newcomer");
    good.check("valid.newcomer", |draft| {
        with_change(draft, "newcomer", "newcomer", &[&others[..], &[newcomer]].concat())
    });
    good.check("key.invented-organisation", |draft| with_change(draft, "newcomer", "newcomer", &[others[0], newcomer]));
    good.check("key.invented-in-a-beginning", |draft| {
        *draft = by_acme(rooted(), Some(member(7, "globex")));
        draft.received_by_node_7("globex");
    });
    good.check("signature.invented-in-a-config", |draft| {
        let mut config = genesis.system_body().config.unwrap();
        config.version = 2;
        config.ledger = fixture::ORDERS_0;
        config.founding = None;
        config.origins.push(member(7, "globex"));
        let mut configured = draft.evidence.clone();
        configured.reissue(3, 1, 1, |entry| *entry = LedgerEntry::Config(config));
        draft.evidence.tree.push(configured.leaves[3].1.leaf.hash());
        draft.received_by_node_7("globex");
    });
    good.check("key.invented-requester", |draft| {
        draft.evidence.reissue(1, 1, 1, |entry| {
            let LedgerEntry::Retrieve(retrieve) = entry else { unreachable!() };
            let signed = retrieve.signed_request(genesis.network_id(), fixture::ORDERS_0, NodeId(1)).unwrap();
            let request = PullRequest { signer: NodeId(7), ..signed.request };
            *retrieve = Retrieve::requested(0, 0, &request.sign(|bytes| sign(NodeId(7), bytes)));
        });
        draft.step_to(vec![member(1, "acme")], &[0], vec![member(7, "globex")]);
    });
    good.check("key.invented-replicas", |draft| {
        let members = vec![member(1, "acme"), member(7, "globex"), member(8, "initech"), member(9, "umbrella")];
        draft.step_to(members, &[0, 1, 2], Vec::new());
    });
    good.check("key.invented-by-a-quorum", |draft| *draft = Draft::new(rooted()));
}

#[test]
fn old_rules_let_an_orderer_vouch_for_its_own_keys_only() {
    let genesis =
        Genesis { name: "old-rules".into(), rules: Rules::SECOND, system_replicas: vec![NodeId(1)], ..rooted() };
    let good = by_acme(genesis.clone(), None);
    good.check("key.old-rules-step", |draft| draft.received_by_new_node("globex"));
    good.check("key.old-rules-beginning", |draft| {
        *draft = by_acme(genesis.clone(), Some(member(7, "globex")));
        draft.received_by_node_7("globex");
    });
    good.check("valid.own-key", |draft| {
        draft.step_to(vec![member(7, "acme")], &[0], vec![member(8, "globex")]);
        assert!(draft.story().to_string().contains("KEYS NOT CERTIFIED"));
    });
    good.check("key.after-the-upgrade", |draft| {
        draft.step_to(vec![member(7, "acme")], &[0], Vec::new());
        draft.steps[0].reissue(0, 1, 1, |vote| {
            let LedgerEntry::Reconfigure(next) = vote else { unreachable!() };
            next.left.push(rooted().rules.as_node());
        });
        draft.steps[0].certify(&[0]);
    });

    // An honest receipt of that time looks like the first forgery. The verifier's own file tells them apart.
    let mut honest = good;
    let mut agreement = Agreement::new(genesis.clone());
    honest.received_by_new_node("globex");
    agreement.propose(change(&genesis, &[member(7, "globex")], root("globex"), &[("globex", "globex")])).unwrap();
    let file = honest.bundle();
    let story = stories_with(&file[..], &genesis, agreement.changes()).unwrap().next().unwrap().unwrap();
    assert!(story.keys_are_certified);
    record("old-rules-synced", "valid.known-change.v2", &file, |path| agreement.save(path).unwrap());
}

#[test]
fn a_receipt_says_who_ordered_and_who_countersigned_when() {
    let good = by_acme(rooted(), None);
    let alone = good.story().to_string();
    for said in ["Sequenced by acme alone, on one node.", "NOT COUNTERSIGNED", "acme has chosen them"] {
        assert!(alone.contains(said), "{said} is not in\n{alone}");
    }
    let witnesses = [member(2, "globex"), member(3, "initech")];
    good.check("valid.countersigned", |draft| {
        draft.countersign(&witnesses);
        let said = "Countersigned by globex (node 2) at 2023-11-14T22:13:26.000Z, by initech (node 3) at";
        assert!(
            draft.story().to_string().contains(said) && draft.story().explain().contains(said),
            "{}",
            draft.story()
        );
    });
    good.check("valid.times-contradict", |draft| {
        let checkpoint = &draft.evidence.certificate.checkpoint;
        let witness = &witnesses[0];
        let early =
            Countersignature::new(checkpoint, witness, START_MS / 1000 - 3600, |message| sign(witness.node, message));
        draft.countersignatures = vec![early];
        assert!(draft.story().to_string().contains("TIMES CONTRADICT"), "{}", draft.story());
    });
    good.check("countersignature.another-time", |draft| {
        draft.countersign(&witnesses);
        draft.countersignatures[1].time_s -= 1;
    });
    good.check("countersignature.by-the-orderer", |draft| draft.countersign(&[member(11, "acme")]));
    good.check("countersignature.invented-key", |draft| {
        draft.step_to(vec![member(1, "acme")], &[0], vec![member(7, "globex")]);
        draft.countersign(&[member(7, "globex")]);
    });
    let mut twice = good.clone();
    twice.countersign(&[member(2, "globex"), member(2, "globex")]);
    check(&good.genesis, "malformed.countersigned-twice.v2", &twice.bundle());

    good.check("valid.three-nodes", |draft| {
        draft.step_to([1, 11, 12].map(|node| member(node, "acme")).into(), &[0, 2], Vec::new());
        assert!(
            draft.story().explain().contains("Sequenced by acme alone, on 3 of its own nodes."),
            "{}",
            draft.story()
        );
    });
    good.check("statement.three-of-two-organisations", |draft| {
        draft.step_to(vec![member(1, "acme"), member(11, "acme"), member(2, "globex")], &[0, 2], Vec::new());
    });
    good.check("valid.then-by-four", |draft| {
        draft.evidence.leaves[0].1.leaf.height = 2;
        draft.step_to(rooted().members()[..4].to_vec(), &[0, 1, 2], Vec::new());
        let said =
            "Sequenced by acme alone, on one node, then by 4 organisations together (acme, globex, initech, umbrella).";
        assert!(draft.story().explain().contains(said), "{}", draft.story());
    });
}

#[test]
fn a_takeover_counts_only_by_the_root_of_the_lost_replicas() {
    let mut good = by_acme(rooted(), None);
    let (_, mut orders) = fixture::ordered_by_acme(&rooted());
    orders.certify(&[0]);
    let signed_by = |draft: &mut Draft, root_name, change: fn(&mut Takeover)| {
        let takeover = orders.takeover(root_name, change);
        let LedgerEntry::TakeOver(step) = &takeover else { unreachable!() };
        draft.steps[0].membership = step.membership();
        draft.evidence.membership = step.membership();
        draft.steps[0].leaves[0].1.leaf.outcome = Outcome::Appended { base_offset: 0 };
        draft.steps[0].reissue(0, step.successor.node.0, 1, |vote| *vote = takeover.clone());
        draft.steps[0].certify(&[0]);
        draft.evidence.certify(&[0]);
    };
    signed_by(&mut good, "acme", |_| {});
    good.check("valid.taken-over", |draft| {
        let said = "TAKEN OVER after block 1 by node 11";
        assert!(
            draft.story().to_string().contains(said) && draft.story().explain().contains("initech was not waited for")
        );
    });
    good.check("valid.smaller-gap", |draft| signed_by(draft, "acme", |it| it.skipped = 100));
    good.check("valid.time-set-back", |draft| {
        signed_by(draft, "acme", |it| {
            (it.successor, it.skipped, it.set_back_to_ms) = (member(1, "acme"), 1, Some(it.last.time_ms - 1))
        });
        let said = draft.story().to_string();
        assert!(said.contains("TIME SET BACK") && !said.contains("TAKEN OVER"), "{said}");
    });
    good.check("statement.time-step-to-another-node", |draft| {
        signed_by(draft, "acme", |it| it.set_back_to_ms = Some(it.last.time_ms - 1))
    });
    good.check("key.takeover-by-another-root", |draft| signed_by(draft, "globex", |_| {}));
    good.check("key.takeover-by-an-invented-node", |draft| {
        signed_by(draft, "acme", |it| it.successor = member(7, "acme"))
    });
    good.check("statement.takeover-by-a-partner", |draft| {
        signed_by(draft, "globex", |it| it.successor = member(2, "globex"))
    });
    good.check("statement.takeover-not-signed", |draft| signed_by(draft, "forger", |it| it.root = root("acme")));
}

#[test]
fn a_member_signs_without_a_step_that_names_it_and_approves_nobody() {
    let good = by_acme(rooted(), None);
    let genesis = rooted();
    let joins = |node, name: &str, approvers: &[&str]| {
        let mut joins =
            NetworkChange { role: Some(Role::Member), ..change(&genesis, &[member(node, name)], root(name), &[]) };
        let digest = genesis.roster().to_sign(&joins).0;
        approvers.iter().chain([&name]).for_each(|it| joins.add_consent(&org(it), sign_as_root(it, &digest)));
        joins
    };
    let majority = ["acme", "initech", "umbrella"];
    let check = |name, changes| {
        good.check(name, |draft| {
            draft.received_by_node_7("newcomer");
            draft.changes = changes;
        })
    };
    check("valid.member", vec![joins(7, "newcomer", &majority)]);
    let members = [joins(8, "hooli", &majority), joins(9, "stark", &majority)];
    let by_members = joins(7, "newcomer", &["acme", "initech", "hooli", "stark"]);
    check("signature.approved-by-members", [&members[..], &[by_members]].concat());
    check("signature.another-role", vec![NetworkChange { role: Some(Role::Core), ..joins(7, "newcomer", &majority) }]);
}

/// The replicas have checked the entry's own proof, so a verifier only skips it.
#[test]
fn a_repeated_topic_proves_the_same_ledger_only_with_its_first_time() {
    let good = by_acme(rooted(), None);
    let repeated_at = |draft: &mut Draft, created_ms| {
        draft.created.reissue(0, 1, 1, |entry| {
            let LedgerEntry::System(SystemChange::CreateTopic(topic)) = entry.clone() else { unreachable!() };
            let settings = vec![("retention.ms".into(), "-1".into())];
            let repeat = RepeatTopic { topic, created_ms, settings, proof: b"a proof"[..].into() };
            *entry = LedgerEntry::System(SystemChange::RepeatTopic(Box::new(repeat)));
        });
        draft.created.certify(&[0, 1, 2]);
    };
    good.check("valid.repeated-topic", |draft| repeated_at(draft, START_MS));
    let mut backdated = good.clone();
    repeated_at(&mut backdated, START_MS - 1);
    assert!(told(&backdated.bundle(), &rooted()).is_err());
}

#[test]
fn the_system_ledger_is_recreated_only_by_the_roots_of_a_quorum() {
    let good = by_acme(rooted(), None);
    let mut system = Chain::system(&rooted());
    system.certify(&[0, 1, 2]);
    // Each consent is an organisation, the root that it names, and the root that signs.
    let found = |draft: &mut Draft, consents: [Option<[&str; 3]>; 2]| {
        let takeover = system.takeover("acme", |takeover| {
            let signed = takeover.signed().0;
            let consent = |[name, named, signer]: [&str; 3]| Consent {
                org: org(name),
                root: root(named),
                signature: sign_as_root(signer, &signed),
            };
            takeover.consents = consents.into_iter().flatten().map(consent).collect();
        });
        let LedgerEntry::TakeOver(founding) = &takeover else { unreachable!() };
        draft.created.membership = founding.membership();
        let mut step = draft.created.clone();
        step.leaves[0].1.leaf.outcome = Outcome::Appended { base_offset: 0 };
        step.reissue(0, founding.successor.node.0, 1, |created| *created = takeover.clone());
        step.certify(&[0]);
        draft.system_steps = vec![step];
        draft.created.certify(&[0]);
    };
    let globex = Some(["globex"; 3]);
    good.check("valid.founded-anew", |draft| {
        found(draft, [globex, Some(["umbrella"; 3])]);
        let story = draft.story().to_json();
        assert_eq!(story["founded_anew"][0]["roots"], serde_json::json!(["globex", "umbrella", "acme"]));
        assert_eq!(story["takeovers"], serde_json::json!([]), "the partition has no gap");
    });
    good.check("statement.founded-by-two-of-four", |draft| found(draft, [globex, None]));
    good.check("statement.one-root-twice", |draft| found(draft, [globex, globex]));
    good.check("statement.consent-not-signed", |draft| {
        found(draft, [globex, Some(["umbrella", "umbrella", "forger"])])
    });
    good.check("key.consent-of-an-invented-root", |draft| {
        found(draft, [globex, Some(["umbrella", "forger", "forger"])])
    });
}
