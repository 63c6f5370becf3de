//! These tests cover the organisation ledger's commands, their refusals, and the snapshot's canonical encoding.

mod txns;

use super::*;

const TOPIC: TopicId = TopicId([9; 16]);

fn organisation() -> Organisation {
    Organisation::with_limits(3, Limits { groups_max: 2, offsets_max: 3, ..Limits::default() }).unwrap()
}

fn ask(organisation: &Organisation, command: Command) -> Answer {
    Answer::from_bytes(&organisation.apply(&command.to_bytes())).unwrap()
}

fn offset(partition: u32, offset: i64, metadata: &str) -> OffsetCommit {
    let committed = CommittedOffset { offset, leader_epoch: 1, metadata: metadata.into(), time_ms: 1_700_000_000_000 };
    OffsetCommit { topic: TOPIC, partition, committed }
}

fn commit(group: &str, entries: Vec<OffsetCommit>) -> Command {
    Command::CommitOffsets(CommitOffsets { group: group.into(), entries })
}

fn save(group: &str, metadata: &'static [u8]) -> Command {
    Command::SaveGroup(SaveGroup { group: group.into(), metadata: Bytes::from_static(metadata) })
}

#[test]
fn a_groups_names_are_bounded_kept_in_snapshots_and_go_with_their_topic_or_group() {
    let organisation = organisation();
    let empty = organisation.state.read().to_bytes();
    let note = |early| NoteTopics { group: "g".into(), committed_as: [(TOPIC, Some("a.b".into()))].into(), early };
    let one = Command::NoteTopics(note([("0".into(), Some(EarlyStart::Told))].into()));
    let parts: [&[u8]; 3] = [b"\x2a\0\0\0\x01g\0\0\0\x01", &TOPIC.0, b"\x01\0\0\0\x03a.b\0\0\0\x01\0\0\0\x010\x01\x02"];
    assert_eq!(one.to_bytes(), parts.concat());

    let many = note((0..=GROUP_TOPICS_MAX).map(|number| (number.to_string(), Some(EarlyStart::Waiting))).collect());
    ask(&organisation, Command::NoteTopics(many.clone()));
    assert!(!organisation.group_topics("g").is_changed_by(&many));
    ask(&organisation, one);
    let topics = organisation.group_topics("g");
    assert_eq!((topics.early.len(), topics.early["0"]), (GROUP_TOPICS_MAX, EarlyStart::Told));
    let restored = State::from_bytes(&organisation.state.read().to_bytes()).unwrap();
    assert_eq!(restored.groups["g"].topics, topics);

    ask(&organisation, Command::ForgetTopic(TOPIC));
    assert!(organisation.group_topics("g").committed_as.is_empty());
    ask(&organisation, Command::DeleteGroup("g".into()));
    assert_eq!(organisation.state.read().to_bytes(), empty);
}

#[test]
fn offsets_are_committed_read_and_deleted() {
    let organisation = organisation();
    let answer = ask(&organisation, commit("audit", vec![offset(0, 5, "here"), offset(1, 7, "")]));
    assert_eq!(answer, Answer::OffsetsCommitted(vec![OffsetOutcome::Committed; 2]));
    assert_eq!(organisation.committed("audit", TOPIC, 0), Some(offset(0, 5, "here").committed));
    assert_eq!(organisation.committed("audit", TOPIC, 2), None);
    assert_eq!(organisation.committed("other", TOPIC, 0), None);
    assert_eq!(organisation.committed_all("audit").len(), 2);
    assert_eq!(organisation.groups(), ["audit"]);
    assert_eq!(organisation.group("audit"), None, "offsets alone save no group");

    let delete = DeleteOffsets { group: "audit".into(), partitions: vec![(TOPIC, 0), (TOPIC, 4)] };
    assert_eq!(ask(&organisation, Command::DeleteOffsets(delete)), Answer::OffsetsDeleted(1));
    assert_eq!(organisation.committed("audit", TOPIC, 0), None);
    assert_eq!(ask(&organisation, Command::ForgetTopic(TOPIC)), Answer::OffsetsDeleted(1));
    assert!(organisation.groups().is_empty(), "a group of nothing is no group");
}

#[test]
fn an_offset_that_breaks_a_limit_is_left_out_alone() {
    let organisation = organisation();
    let entries = vec![offset(0, 1, &"x".repeat(4097)), offset(1, 1, &"x".repeat(4096)), offset(2, 1, "")];
    let answer = ask(&organisation, commit("a", entries));
    use OffsetOutcome::{Committed, MetadataTooLarge, TooManyOffsets};
    assert_eq!(answer, Answer::OffsetsCommitted(vec![MetadataTooLarge, Committed, Committed]));
    let answer = ask(&organisation, commit("b", vec![offset(0, 1, ""), offset(5, 1, ""), offset(0, 2, "")]));
    assert_eq!(answer, Answer::OffsetsCommitted(vec![Committed, TooManyOffsets, Committed]));
    assert_eq!(organisation.committed("b", TOPIC, 0).unwrap().offset, 2);
    assert_eq!(ask(&organisation, Command::DeleteGroup("a".into())), Answer::GroupDeleted(true));
    let answer = ask(&organisation, commit("b", vec![offset(5, 1, "")]));
    assert_eq!(answer, Answer::OffsetsCommitted(vec![Committed]), "a deleted group makes room");
}

#[test]
fn groups_are_saved_and_deleted_within_limits() {
    let organisation = organisation();
    assert_eq!(ask(&organisation, save("a", b"one")), Answer::GroupSaved(false));
    assert_eq!(ask(&organisation, save("a", b"two")), Answer::GroupSaved(true));
    assert_eq!(organisation.group("a"), Some(Bytes::from_static(b"two")));
    assert_eq!(ask(&organisation, save("b", b"")), Answer::GroupSaved(false));
    assert_eq!(ask(&organisation, save("c", b"")), Answer::Refused(Refusal::TooManyGroups));
    assert_eq!(ask(&organisation, commit("c", vec![])), Answer::Refused(Refusal::TooManyGroups));
    assert_eq!(ask(&organisation, save("", b"")), Answer::Refused(Refusal::InvalidGroup));
    assert_eq!(ask(&organisation, commit(&"x".repeat(1025), vec![])), Answer::Refused(Refusal::InvalidGroup));
    let large = SaveGroup { group: "a".into(), metadata: Bytes::from(vec![0; GROUP_METADATA_BYTES_MAX + 1]) };
    assert_eq!(ask(&organisation, Command::SaveGroup(large)), Answer::Refused(Refusal::GroupTooLarge));
    assert_eq!(ask(&organisation, Command::DeleteGroup("a".into())), Answer::GroupDeleted(true));
    assert_eq!(ask(&organisation, Command::DeleteGroup("a".into())), Answer::GroupDeleted(false));
    assert_eq!((organisation.groups(), organisation.group("b")), (vec!["b".to_string()], Some(Bytes::new())));
}

#[test]
fn producer_ids_are_unique_positive_and_carry_the_prefix() {
    let first = organisation();
    let other = Organisation::new(PRODUCER_PREFIX_MAX).unwrap();
    let allocate = Command::AllocateProducerIds(1000);
    let start = 3i64 << 48;
    let ids = |first| Answer::ProducerIds(ProducerIds { first, count: 1000 });
    assert_eq!(ask(&first, allocate.clone()), ids(start));
    assert_eq!(ask(&first, allocate.clone()), ids(start + 1000));
    assert_eq!(ask(&other, allocate), ids(0x7fff << 48));
    for count in [0, PRODUCER_IDS_PER_COMMAND_MAX + 1] {
        assert_eq!(ask(&first, Command::AllocateProducerIds(count)), Answer::Refused(Refusal::NoProducerIds));
    }
    assert!(Organisation::new(0x8000).is_err());
}

#[test]
fn bytes_that_are_no_command_change_nothing() {
    let organisation = organisation();
    let before = organisation.snapshot();
    for garbage in [&b""[..], b"\x00", b"\x06\x00\x00\x00\x01\x00", b"\x03\xff\xff\xff\xff"] {
        let answer = Answer::from_bytes(&organisation.apply(&Bytes::copy_from_slice(garbage)));
        assert_eq!(answer, Ok(Answer::Refused(Refusal::Malformed)));
    }
    assert_eq!(organisation.snapshot(), before);
}

#[test]
fn golden_snapshot_and_round_trip() {
    let organisation = organisation();
    ask(&organisation, commit("g", vec![offset(1, 258, "m")]));
    ask(&organisation, save("g", b"\xaa\xbb"));
    ask(&organisation, Command::AllocateProducerIds(7));
    let snapshot = organisation.snapshot();
    let mut golden = b"WB-ORG\x00\x03\x00\x03\0\0\0\0\0\0\0\x07\0\0\0\x01\0\0\0\x01g\x01\0\0\0\x02\xaa\xbb".to_vec();
    golden.extend_from_slice(b"\0\0\0\x01\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\x09\0\0\0\x01");
    golden.extend_from_slice(b"\0\0\0\0\0\0\x01\x02\0\0\0\x01\0\0\0\x01m\0\0\x01\x8b\xcf\xe5\x68\x00\0\0\0\0");
    golden.extend_from_slice(&[0; 1 + 4 + 1]);
    assert_eq!(snapshot, golden);

    let restored =
        super::Organisation::with_limits(3, Limits { groups_max: 2, offsets_max: 1, ..Limits::default() }).unwrap();
    restored.install(&snapshot).unwrap();
    assert_eq!(restored.snapshot(), snapshot);
    let full = ask(&restored, commit("g", vec![offset(0, 1, "")]));
    assert_eq!(full, Answer::OffsetsCommitted(vec![OffsetOutcome::TooManyOffsets]), "counts are restored, limits kept");
    ask(&restored, Command::AllocateProducerIds(1));

    let before = restored.snapshot();
    assert!(Organisation::new(4).unwrap().install(&snapshot).is_err(), "of another organisation");
    for end in 0..snapshot.len() {
        assert!(restored.install(&snapshot.slice(..end)).is_err(), "cut at {end}");
    }
    assert_eq!(restored.snapshot(), before);
}

#[test]
fn golden_commands() {
    assert_eq!(Command::AllocateProducerIds(1).to_bytes().as_ref(), b"\x06\0\0\0\x01");
    assert_eq!(save("g", b"m").to_bytes().as_ref(), b"\x03\0\0\0\x01g\0\0\0\x01m");
    assert_eq!(Command::DeleteGroup("g".into()).to_bytes().as_ref(), b"\x04\0\0\0\x01g");
    let encoded = commit("g", vec![offset(2, 3, "")]).to_bytes();
    assert_eq!(encoded.len(), 1 + 5 + 4 + 16 + 4 + 8 + 4 + 4 + 8);
    assert_eq!(Command::from_bytes(&encoded), Ok(commit("g", vec![offset(2, 3, "")])));
}

#[test]
fn a_coordinator_of_an_earlier_epoch_is_too_late() {
    let organisation = organisation();
    let as_coordinator =
        |epoch, command: Command| Command::AsCoordinator(AsCoordinator { epoch, command: command.to_bytes() });
    let appoint = |node| ask(&organisation, Command::Appoint(waybill_types::NodeId(node)));
    assert_eq!((organisation.coordinator(), appoint(4)), (None, Answer::Appointed(1)));
    assert_eq!(ask(&organisation, as_coordinator(1, save("a", b"one"))), Answer::GroupSaved(false));
    assert_eq!(appoint(6), Answer::Appointed(2));
    assert_eq!(organisation.coordinator(), Some(Coordination { node: waybill_types::NodeId(6), epoch: 2 }));
    let late = Answer::Refused(Refusal::NotCoordinator);
    assert_eq!(ask(&organisation, as_coordinator(1, save("a", b"late"))), late);
    assert_eq!(ask(&organisation, as_coordinator(1, commit("a", vec![offset(0, 1, "")]))), late);
    assert_eq!(
        (organisation.group("a"), organisation.committed("a", TOPIC, 0)),
        (Some(Bytes::from_static(b"one")), None)
    );
    let nested = as_coordinator(2, as_coordinator(2, save("a", b"two")));
    assert_eq!(ask(&organisation, nested), Answer::Refused(Refusal::Malformed));
}

#[test]
fn gateways_know_each_other_and_have_one_secret() {
    let organisation = organisation();
    let listener = |host: &str| AdvertisedListener { name: "SSL".into(), host: host.into(), port: 9093 };
    let register = |node, hosts: &[&str]| {
        let listeners = hosts.iter().map(|host| listener(host)).collect();
        Command::RegisterGateway(Registration { node: waybill_types::NodeId(node), listeners })
    };
    for (command, changed) in [(register(2, &["b"]), true), (register(2, &["b"]), false), (register(2, &["c"]), true)] {
        assert_eq!(ask(&organisation, command), Answer::Registered(changed));
    }
    assert_eq!(ask(&organisation, register(1, &["a"])), Answer::Registered(true));
    for refused in [register(3, &[""]), register(3, &["a"; 17])] {
        assert_eq!(ask(&organisation, refused), Answer::Refused(Refusal::InvalidRegistration));
    }
    let hosts: Vec<String> = organisation.gateways().iter().map(|node| node.listeners[0].host.clone()).collect();
    assert_eq!(hosts, ["a", "c"]);

    let first = Bytes::from(vec![1; 32]);
    let second = Bytes::from(vec![2; 32]);
    assert_eq!(ask(&organisation, Command::ShareSecret(first.slice(1..))), Answer::Refused(Refusal::Malformed));
    for offered in [&first, &second] {
        assert_eq!(ask(&organisation, Command::ShareSecret(offered.clone())), Answer::Secret(first.clone()));
    }
    for command in [Command::ReplaceSecret(second.clone()), Command::ShareSecret(first)] {
        assert_eq!(ask(&organisation, command), Answer::Secret(second.clone()));
    }
    let restored = super::Organisation::new(3).unwrap();
    restored.install(&organisation.snapshot()).unwrap();
    assert_eq!((restored.gateways(), restored.secret()), (organisation.gateways(), Some(second)));
}

#[test]
fn quotas_are_in_a_snapshot_if_there_are_any() {
    let organisation = organisation();
    let entity = QuotaEntity { user: Some(None), client_id: None };
    let change = |limit| QuotaChange { entity: entity.clone(), key: QuotaKey::ConsumerByteRate, limit };
    assert_eq!(ask(&organisation, Command::AlterQuotas(vec![change(Some(258))])), Answer::QuotasAltered(1));
    let snapshot = organisation.snapshot();
    assert_eq!(snapshot[..8], *b"WB-ORG\0\x04");
    assert!(snapshot.ends_with(b"\0\0\0\x01\x01\0\0\x02\0\0\0\0\0\0\x01\x02"), "{snapshot:?}");
    let restored = self::organisation();
    restored.install(&snapshot).unwrap();
    assert_eq!(restored.quotas(), [(entity.clone(), QuotaKey::ConsumerByteRate, 258)]);
    assert_eq!(restored.snapshot(), snapshot);
    ask(&organisation, Command::AlterQuotas(vec![change(None)]));
    assert_eq!(organisation.snapshot(), self::organisation().snapshot());
}

#[test]
fn a_choice_changes_alone_and_only_from_the_expected_value() {
    let organisation = organisation();
    let empty = organisation.snapshot();
    let topic = TopicId([7; 16]);
    let choose = |name: &str, expected: Option<&str>, value: Option<&str>| {
        let expected = expected.map(str::to_owned);
        let value = value.map(str::to_owned);
        ask(&organisation, Command::Choose(Choose { resource: topic.into(), name: name.into(), expected, value }))
    };
    assert_eq!(choose("a", None, Some("1")), Answer::Configured(false));
    assert_eq!(choose("b", None, Some("2")), Answer::Configured(true));
    assert_eq!(choose("a", None, Some("3")), Answer::Refused(Refusal::ChoiceChanged));
    assert_eq!(choose("a", Some("2"), None), Answer::Refused(Refusal::ChoiceChanged));
    assert_eq!(choose("a", Some("1"), Some("3")), Answer::Configured(true));
    assert_eq!(organisation.reading(topic, "a").as_deref(), Some("3"));
    assert_eq!(organisation.reading(topic, "b").as_deref(), Some("2"));

    choose("a", Some("3"), None);
    choose("b", Some("2"), None);
    assert_eq!(organisation.snapshot(), empty);
}

#[test]
fn settings_of_groups_are_bounded_and_in_a_snapshot_if_there_are_any() {
    let restored = organisation();
    let organisation = organisation();
    let empty = organisation.snapshot();
    let settings = vec![("name".to_string(), "value".to_string())];
    let configure = |group: &str, settings| {
        ask(&organisation, Command::Configure(Configure { resource: Configured::Group(group.into()), settings }))
    };
    for (group, answer) in [
        ("", Answer::Refused(Refusal::InvalidGroup)),
        ("a", Answer::Configured(false)),
        ("b", Answer::Configured(false)),
        ("c", Answer::Refused(Refusal::TooManyGroups)),
        ("a", Answer::Configured(true)),
    ] {
        assert_eq!(configure(group, settings.clone()), answer, "{group}");
    }
    restored.install(&organisation.snapshot()).unwrap();
    assert_eq!(restored.settings(&Configured::Group("b".into())), settings);
    for group in restored.configured_groups() {
        configure(&group, Vec::new());
    }
    assert_eq!(organisation.snapshot(), empty);
}
