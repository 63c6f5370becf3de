//! Generates histories of acme's network, and checks after each step that every name's writes go where acme's users
//! meant them to.
//!
//! [`Intent`] remembers only what acme has done and seen, and asks neither the rules nor the organisation ledger.

use super::*;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

type Name = &'static str;

const NAMES: [Name; 5] = ["a", "globex.a", "hooli.a", "umbrella.a", "umbrella.b"];
/// Of the core, a member, and a member that joins later.
const PARTNERS: [Name; 3] = ["globex", "hooli", "umbrella"];

#[derive(Clone, Copy, Debug)]
enum Step {
    PartnerShares { owner: Name, topic: Name, by_pattern: bool, operation: PartnerOperation },
    PartnerRevokes(Name),
    PartnerDeletes(Name, Name),
    UmbrellaJoins,
    Respond(Name, Response),
    Give(Name, Name),
    Act(Action, Name),
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Ask,
    Read,
    Write,
    Create,
    Delete,
    Grant,
    Reserve,
    Free,
}

#[derive(Default)]
struct Intent {
    /// Names that an operator has given to a partner's topic.
    given: BTreeSet<Name>,
    /// Whose topic each name has led to.
    bound: BTreeMap<Name, OrgId>,
    /// Granted, deleted or reserved.
    ours: BTreeSet<Name>,
    /// Shown to clients as an empty topic.
    seen_empty: BTreeSet<Name>,
    /// Created by CreateTopics, or while the name was not a full one.
    created: BTreeSet<Name>,
    has_umbrella_joined: bool,
    is_prefix_ours: bool,
}

impl Intent {
    fn full_name_owner(&self, name: Name) -> Option<Name> {
        let is_known = self.has_umbrella_joined && !self.is_prefix_ours;
        name.split_once('.').map(|(prefix, _)| prefix).filter(|prefix| *prefix != "umbrella" || is_known)
    }

    fn forget(&mut self, name: Name) {
        self.bound.remove(name);
        for names in [&mut self.given, &mut self.ours, &mut self.seen_empty] {
            names.remove(name);
        }
    }
}

struct History {
    network: Network,
    intent: Intent,
    last_id: u8,
}

impl History {
    fn take(&mut self, step: Step) {
        self.last_id += 1;
        let History { network, intent, last_id } = self;
        match step {
            Step::PartnerShares { owner: "umbrella", .. }
            | Step::PartnerRevokes("umbrella")
            | Step::Respond("umbrella", _)
                if !intent.has_umbrella_joined => {}
            Step::PartnerShares { owner, topic, by_pattern, operation } => {
                if network.id_of(owner, topic).is_none() {
                    network.create(owner, topic, *last_id, &[]);
                }
                network.grant(owner, if by_pattern { "*" } else { topic }, operation);
            }
            Step::PartnerRevokes(owner) => {
                let removed = Vec::from_iter(network.system.as_ref().unwrap().grants_of(&org(owner)));
                network.change(owner, SystemChange::AlterAccess(AlterAccess { removed, added: Vec::new() }));
            }
            Step::PartnerDeletes(owner, topic) => {
                network.id_of(owner, topic).into_iter().for_each(|id| network.delete(owner, id))
            }
            Step::UmbrellaJoins if intent.has_umbrella_joined => {}
            Step::UmbrellaJoins => {
                network.join("umbrella");
                intent.has_umbrella_joined = true;
            }
            Step::Respond(owner, response) => {
                network.respond(owner, response);
                intent.is_prefix_ours &= (owner, response) != ("umbrella", Response::Accepted);
            }
            Step::Give(owner, topic)
                if network.id_of(owner, topic).is_some() && network.id_of("acme", "a").is_none() =>
            {
                network.plan(|names| names.bind("a", FullName { owner: org(owner), name: topic.into() }));
                intent.forget("a");
                intent.given.insert("a");
                intent.bound.insert("a", org(owner));
            }
            Step::Give(..) => {}
            Step::Act(action, name) => self.act(action, name),
        }
        self.network.plan(|names| names.keep_prefixes());
        let intent = &mut self.intent;
        let uses_prefix = intent.ours.iter().chain(&intent.created).any(|name| name.starts_with("umbrella."));
        intent.is_prefix_ours |= uses_prefix && !intent.has_umbrella_joined;
    }

    /// Takes the same steps as a gateway.
    fn act(&mut self, action: Action, name: Name) {
        let History { network, intent, last_id } = self;
        let own = network.id_of("acme", name);
        let wanted = match action {
            Action::Read => Use::Read,
            Action::Write => Use::Write,
            Action::Create => Use::Create { is_state: false },
            _ => Use::Describe,
        };
        match (action, own) {
            (Action::Delete, Some(id)) => {
                network.plan(|names| names.reserve(name));
                network.delete("acme", id);
                intent.created.remove(name);
                intent.ours.insert(name);
            }
            (_, Some(_)) | (Action::Delete, None) => {}
            (Action::Ask, _) => {
                if network.with_names(|names| names.find(name).err()) == Some(UnresolvedName::Unknown) {
                    network.plan(|names| {
                        names.begin_awaiting(name, AwaitedTopic { id: TopicId([*last_id; 16]), partitions: 1 })
                    });
                    intent.seen_empty.extend(network.meaning(name).map(|_| name));
                }
            }
            (Action::Write | Action::Create, _) if network.is_free(name, wanted) => {
                assert!(!intent.bound.contains_key(name), "{name} is bound, and was created");
                network.create("acme", name, *last_id, &[]);
                network.alter_names(vec![NameChange::Free(name.into())]);
                intent.forget(name);
                intent.created.insert(name);
            }
            (Action::Create, _) => {}
            (Action::Read | Action::Write, _) => {
                intent.bound.extend(network.use_name(name, wanted).map(|owner| (name, owner)))
            }
            (Action::Grant, _) => {
                network.alter_names(reserve_granted(&network.acme, [grant(name, "globex", Read)].iter()));
                intent.ours.extend(Some(name).filter(|name| !intent.bound.contains_key(name)));
            }
            (Action::Reserve, _) => {
                network.plan(|names| names.reserve(name));
                intent.forget(name);
                intent.ours.insert(name);
            }
            (Action::Free, _) => {
                network.alter_names(vec![NameChange::Free(name.into())]);
                intent.forget(name);
            }
        }
    }

    /// Returns why a write goes where it does.
    fn check(&self, name: Name) -> &'static str {
        let History { network, intent, .. } = self;
        let full_name_owner = intent.full_name_owner(name);
        let reached = network.write_reaches(name);
        if intent.created.contains(name) || full_name_owner.is_none() && intent.ours.contains(name) {
            assert_eq!(reached, Some(org("acme")), "{name} is ours");
            return "ours";
        }
        let Some(reached) = reached else { return "refused" };
        if reached == org("acme") {
            assert!(full_name_owner.is_none() && !intent.bound.contains_key(name), "{name} is acknowledged at home");
            return "new";
        }
        assert!(intent.bound.get(name).is_none_or(|bound| *bound == reached), "{name} has changed its meaning");
        if let Some(owner) = full_name_owner {
            assert_eq!(reached, org(owner), "{name} reaches a third party");
            return "full name";
        }
        assert!(!(name.starts_with("umbrella.") && intent.has_umbrella_joined), "the prefix of {name} is ours");
        if intent.given.contains(name) {
            return "given";
        }
        if network.plain.covers(&reached) {
            return "configured";
        }
        assert_eq!(
            (&network.plain, reached.as_str()),
            (&PlainNames::Unset, "globex"),
            "{name} reaches a partner unasked"
        );
        assert!(!intent.seen_empty.contains(name), "clients saw {name} as an empty topic");
        assert!(network.with_names(|names| names.outgoing()).iter().any(|listed| listed.name == name));
        "core"
    }

    /// A write by id must be a write under the name for which the id was given.
    fn check_ids(&self) {
        self.network.with_names(|names| {
            for found in NAMES.iter().filter_map(|name| names.find(name).ok()) {
                assert_eq!(names.find_by_shown_id(found.id()).map(|it| it.name), Some(found.name));
            }
        });
    }
}

fn steps() -> impl Strategy<Value = Step> {
    use Action::{Ask, Create, Delete, Free, Grant, Reserve};
    let partner = || select(&PARTNERS[..]);
    let name = || prop_oneof![1 => Just("a"), 2 => select(&NAMES[..])];
    let actions = vec![Ask, Ask, Action::Read, Action::Read, Action::Write, Create, Delete, Grant, Reserve, Free, Free];
    let responses = vec![Response::Accepted, Response::Invited, Response::Invited, Response::Declined];
    prop_oneof![
        10 => (partner(), name(), any::<bool>(), select(vec![Read, Write]))
            .prop_map(|(owner, topic, by_pattern, operation)| Step::PartnerShares { owner, topic, by_pattern, operation }),
        1 => partner().prop_map(Step::PartnerRevokes),
        1 => (partner(), name()).prop_map(|(owner, topic)| Step::PartnerDeletes(owner, topic)),
        2 => Just(Step::UmbrellaJoins),
        4 => (partner(), select(responses)).prop_map(|(owner, response)| Step::Respond(owner, response)),
        1 => (partner(), name()).prop_map(|(owner, topic)| Step::Give(owner, topic)),
        12 => (select(actions), name()).prop_map(|(action, name)| Step::Act(action, name)),
    ]
}

#[test]
fn no_write_reaches_a_partner_unasked_and_none_under_a_full_or_bound_name_stays_at_home() {
    let settings =
        select(vec![PlainNames::Unset, PlainNames::Unset, PlainNames::All, PlainNames::Of(vec![org("hooli")])]);
    let config = Config { cases: 600, failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let met = RefCell::new(BTreeSet::new());
    let outcome = runner.run(&(settings, proptest::collection::vec(steps(), 1..60)), |(plain, steps)| {
        let mut network = Network { plain, ..Network::new() };
        network.join("hooli");
        let mut history = History { network, intent: Intent::default(), last_id: 0 };
        for step in steps {
            history.take(step);
            history.check_ids();
            let reasons = NAMES.map(|name| history.check(name));
            met.borrow_mut().extend(reasons);
        }
        Ok(())
    });
    outcome.unwrap();
    assert_eq!(Vec::from_iter(met.take()), ["configured", "core", "full name", "given", "new", "ours", "refused"]);
}
