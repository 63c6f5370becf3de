//! Tests what names mean to acme's clients.
//!
//! Globex and initech are acme's partners in the core. Other organisations can join as members.

mod histories;
mod writes;

use super::*;
use PartnerOperation::{Read, Write};
use bytes::Bytes;
use waybill_ledger::organisation::{AwaitName, BindName, Command, NameChange};
use waybill_types::acceptance::{Respond, Response};
use waybill_types::access::{AlterAccess, Grant, PartnerOperation, TopicPattern};
use waybill_types::entry::{Config, SystemChange};
use waybill_types::envelope::EnvelopeHeader;
use waybill_types::network::{Founding, NodeEntry, OrgEntry, OrganisationNodes, Role};
use waybill_types::{ClusterId, Digest, Leaf, LedgerEntry, LedgerId, NodeId, Outcome, PublicKey, Rules};

const ORGANISATIONS: [&str; 5] = ["acme", "globex", "initech", "hooli", "umbrella"];

fn org(name: &str) -> OrgId {
    OrgId::new(name).unwrap()
}

fn part(name: &str) -> OrganisationNodes {
    let key = PublicKey([0; 32]);
    let id = NodeId(ORGANISATIONS.iter().position(|other| *other == name).unwrap() as u32 + 1);
    OrganisationNodes {
        org: OrgEntry { id: org(name), ca_certificate: Bytes::new(), root_key: key },
        nodes: vec![NodeEntry { id, org: org(name), key, peer_address: String::new(), connector_address: None }],
    }
}

fn grant(topics: &str, partner: &str, operation: PartnerOperation) -> Grant {
    Grant { topics: TopicPattern::from(topics), partner: Some(org(partner)), operation, allow: true, until_ms: None }
}

struct Network {
    system: Option<SystemState>,
    acme: Organisation,
    plain: PlainNames,
    height: u64,
}

impl Network {
    fn new() -> Self {
        let parts = ORGANISATIONS.into_iter().take(3).map(part);
        let members = parts.clone().map(|part| part.nodes[0].member());
        let config = Config {
            version: 1,
            ledger: LedgerId::SYSTEM,
            topic: "__system".into(),
            owner: org("acme"),
            readers: Vec::new(),
            writers: Vec::new(),
            retention: None,
            compacted: false,
            has_files: false,
            conditions: Default::default(),
            held_partners: Default::default(),
            timestamp_after_ms_max: None,
            founding: Some(Founding { parts: parts.collect(), approval_percent: 50 }),
            origins: members.collect(),
            rules: Rules::NEWEST,
            batch_bytes_limit: 0,
            log_append_time: false,
        };
        let system = Some(SystemState::new(Arc::new(config)));
        Network { system, acme: Organisation::new(1).unwrap(), plain: PlainNames::All, height: 1 }
    }

    /// Puts a change on the system ledger.
    fn change(&mut self, owner: &str, change: SystemChange) {
        self.height += 1;
        let header = EnvelopeHeader {
            cluster: ClusterId(Digest::ZERO),
            origin: part(owner).nodes[0].id,
            incarnation: 1,
            number: 0,
            count: 1,
            root: Digest::ZERO,
        };
        let entry = LedgerEntry::System(change);
        let origin = Some((header, 0));
        let leaf = Leaf { height: self.height, time_ms: self.height, origin, entry, outcome: Outcome::Recorded };
        SystemState::replay(&mut self.system, &[leaf]);
    }

    fn create(&mut self, owner: &str, name: &str, id: u8, readers: &[&str]) {
        let create = CreateTopic {
            name: name.into(),
            id: TopicId([id; 16]),
            partitions: vec![vec![NodeId(1)]],
            readers: readers.iter().map(|name| org(name)).collect(),
            writers: Vec::new(),
            settings: Vec::new(),
            beginnings: Vec::new(),
        };
        self.change(owner, SystemChange::CreateTopic(create));
    }

    fn delete(&mut self, owner: &str, id: u8) {
        self.change(owner, SystemChange::DeleteTopic(TopicId([id; 16])));
    }

    fn join(&mut self, name: &str) {
        let change = self.system.as_ref().unwrap().roster().change_with_role(part(name), Role::Member);
        self.change("acme", SystemChange::ChangeNetwork(change));
    }

    fn grant(&mut self, owner: &str, topics: &str, operation: PartnerOperation) {
        let added = vec![grant(topics, "acme", operation)];
        self.change(owner, SystemChange::AlterAccess(AlterAccess { removed: Vec::new(), added }));
    }

    fn respond(&mut self, owner: &str, response: Response) {
        self.change("acme", SystemChange::Respond(Respond { owner: org(owner), topic: None, response }));
    }

    fn id_of(&self, owner: &str, name: &str) -> Option<u8> {
        self.system.as_ref()?.topic_of(&org(owner), name).map(|topic| topic.id.0[0])
    }

    fn plan<T: IntoIterator<Item = NameChange>>(&self, planned: impl FnOnce(&Names) -> T) {
        self.alter_names(Vec::from_iter(self.with_names(planned)));
    }

    fn is_free(&self, name: &str, wanted: Use) -> bool {
        self.with_names(|names| names.check_free(name, wanted).is_ok())
    }

    /// The topic that a read or write is let through to.
    fn admitted(&self, name: &str, wanted: Use) -> Option<NamedTopic> {
        let operation = if wanted == Use::Write { Write } else { Read };
        let found = self.with_names(|names| names.find_for(name, wanted)).ok()?;
        (found.has_ledgers() && found.topic.allows(&org("acme"), operation, 1)).then_some(found)
    }

    /// Reads or writes, and returns the topic's owner.
    fn use_name(&self, name: &str, wanted: Use) -> Option<OrgId> {
        let found = self.admitted(name, wanted)?;
        self.plan(|names| names.bind_used(&found));
        Some(found.topic.owner.clone())
    }

    /// Whose topic a write would go to.
    fn write_reaches(&self, name: &str) -> Option<OrgId> {
        let existing = self.admitted(name, Use::Write).map(|found| found.topic.owner.clone());
        existing.or_else(|| self.is_free(name, Use::Write).then(|| org("acme")))
    }

    fn alter_names(&self, changes: Vec<NameChange>) {
        self.acme.apply(&Command::AlterNames(changes).to_bytes());
    }

    fn bind(&self, name: &str, owner: &str, topic: &str) {
        let topic = FullName { owner: org(owner), name: topic.into() };
        self.alter_names(vec![NameChange::Bind(BindName { name: name.into(), topic })]);
    }

    fn with_names<T>(&self, asked: impl FnOnce(&Names) -> T) -> T {
        let system = Arc::new(self.system.clone().unwrap());
        asked(&Names::new(system, &self.acme, &org("acme"), &self.plain, 1, &Default::default()))
    }

    /// The first byte of the id of the topic that a name means to acme.
    fn meaning(&self, name: &str) -> Option<u8> {
        self.with_names(|names| names.find(name).ok().map(|found| found.topic.id.0[0]))
    }

    /// All names in lists, in order.
    fn listed(&self) -> Vec<String> {
        let mut listed = self.with_names(|names| names.all().into_iter().map(|topic| topic.name).collect::<Vec<_>>());
        listed.sort();
        listed
    }
}

#[test]
fn the_first_meaning_that_exists_counts() {
    let mut network = Network::new();
    network.create("initech", "orders", 1, &["acme"]);
    network.create("globex", "orders", 2, &["acme"]);
    assert_eq!(network.meaning("orders"), Some(1), "the one that was shared first");
    assert_eq!((network.meaning("globex.orders"), network.meaning("initech.orders")), (Some(2), Some(1)));
    assert_eq!(network.listed(), ["globex.orders", "orders"]);
    network.bind("orders", "globex", "orders");
    assert_eq!(
        (network.meaning("orders"), network.listed()),
        (Some(2), vec!["initech.orders".into(), "orders".into()])
    );
    network.create("acme", "orders", 3, &[]);
    assert_eq!(network.meaning("orders"), Some(3), "our own comes first");
    assert_eq!(network.listed(), ["globex.orders", "initech.orders", "orders"]);
    network.create("acme", "globex.orders", 4, &[]);
    assert_eq!(network.meaning("globex.orders"), Some(4), "names with dots are common");
    assert_eq!(network.listed(), ["globex.orders", "initech.orders", "orders"]);
    network.bind("theirs", "globex", "orders");
    assert_eq!(network.listed(), ["globex.orders", "initech.orders", "orders", "theirs"]);
}

#[test]
fn what_is_not_shared_is_in_no_answer() {
    let mut network = Network::new();
    network.create("globex", "payments", 1, &["initech"]);
    for name in ["payments", "globex.payments", "acme.payments"] {
        assert_eq!(network.meaning(name), None, "{name}");
    }
    assert_eq!(network.listed(), [""; 0]);
    assert!(network.with_names(|names| names.find_by_id(TopicId([1; 16])).is_none()));
}

#[test]
fn a_bound_name_keeps_its_meaning_whatever_partners_do() {
    let mut network = Network::new();
    network.create("globex", "orders", 1, &["acme"]);
    network.bind("orders", "globex", "orders");
    network.delete("globex", 1);
    network.create("initech", "orders", 2, &["acme"]);
    assert_eq!(network.meaning("orders"), None, "it waits for the one that it means");
    network.create("globex", "orders", 3, &["acme"]);
    assert_eq!(network.meaning("orders"), Some(3), "deleted and created again");
    let grant = grant("orders", "acme", Read);
    network.change("globex", SystemChange::AlterAccess(AlterAccess { removed: vec![grant], added: Vec::new() }));
    let found = network.with_names(|names| names.find("orders").map(drop));
    assert_eq!(found, Err(UnresolvedName::Withdrawn(org("globex"))));
    network.alter_names(vec![NameChange::Free("orders".into())]);
    assert_eq!(network.meaning("orders"), Some(2));
}

#[test]
fn only_listed_partners_show_under_plain_names() {
    let mut network = Network::new();
    network.create("initech", "orders", 1, &["acme"]);
    network.create("globex", "orders", 2, &["acme"]);
    network.plain = PlainNames::Of(vec![org("globex")]);
    assert_eq!((network.meaning("orders"), network.meaning("initech.orders")), (Some(2), Some(1)));
    network.plain = PlainNames::Of(Vec::new());
    assert_eq!(
        (network.meaning("orders"), network.listed()),
        (None, vec!["globex.orders".into(), "initech.orders".into()])
    );
}

#[test]
fn an_awaited_name_is_an_empty_topic_until_there_is_one() {
    let mut network = Network::new();
    let topic = AwaitedTopic { id: TopicId([9; 16]), partitions: 3 };
    network.alter_names(vec![NameChange::Await(AwaitName { name: "orders".into(), topic })]);
    let found = network.with_names(|names| names.find("orders")).unwrap();
    assert!(found.is_awaited() && found.has(2) && !found.has(3) && !found.has(-1));
    assert_eq!((network.listed(), network.meaning("orders")), (vec!["orders".into()], Some(9)));
    network.create("globex", "orders", 1, &["acme"]);
    assert_eq!((network.listed(), network.meaning("orders")), (vec!["orders".into()], Some(1)));
    network.create("acme", "orders", 9, &[]);
    assert!(!network.with_names(|names| names.find("orders")).unwrap().is_awaited());
}

#[test]
fn one_id_has_one_name() {
    let mut network = Network::new();
    network.create("globex", "orders", 1, &["acme"]);
    network.with_names(|names| {
        let [plain, full] = ["orders", "globex.orders"].map(|name| names.find(name).unwrap());
        assert_eq!((plain.id(), plain.known_as.as_str()), (TopicId([1; 16]), "orders"));
        assert_eq!((full.known_as.as_str(), full.topic.id), ("orders", plain.topic.id));
        assert_ne!(full.id(), plain.id(), "clients take an id for one name");
        for topic in [plain, full] {
            assert_eq!(names.find_by_id(topic.id()).map(|found| found.name), Some(topic.name));
        }
    });
}
