//! Tests writes and CreateTopics when `plain.names.of.partners` is not set.
//!
//! Globex is in the core, and hooli is a member that acme has invited.

use super::*;

const CREATE: Use = Use::Create { is_state: false };

fn network() -> Network {
    let mut network = Network { plain: PlainNames::Unset, ..Network::new() };
    network.join("hooli");
    network.respond("hooli", Response::Invited);
    network
}

fn share(network: &mut Network, owner: &str, topic: &str, id: u8) {
    network.create(owner, topic, id, &[]);
    network.grant(owner, topic, Read);
    network.grant(owner, topic, Write);
}

fn await_name(network: &Network, name: &str, id: u8) {
    network.plan(|names| names.begin_awaiting(name, AwaitedTopic { id: TopicId([id; 16]), partitions: 1 }));
}

fn shown_id(network: &Network, name: &str) -> TopicId {
    network.with_names(|names| names.find(name).unwrap().id())
}

fn conflicts(network: &Network) -> Vec<String> {
    network.with_names(|names| names.conflicts()).into_iter().map(|(name, it)| format!("{} {name}", it.kind)).collect()
}

#[test]
fn a_write_to_the_empty_topic_makes_it_ours_whatever_was_shared_since() {
    for owner in ["globex", "hooli"] {
        let mut network = network();
        await_name(&network, "orders", 9);
        share(&mut network, owner, "orders", 1);
        assert_eq!(network.write_reaches("orders"), Some(org("acme")));
        assert_eq!(network.use_name("orders", Use::Read), Some(org(owner)));
        assert_eq!(network.write_reaches("orders"), None, "consumers now read the partner's");
        assert_eq!(shown_id(&network, "orders"), TopicId([9; 16]));
    }
}

#[test]
fn a_producer_waits_under_a_full_name_until_writing_is_granted() {
    let mut network = network();
    await_name(&network, "hooli.orders", 9);
    assert_eq!(network.listed(), [""; 0]);
    network.create("hooli", "orders", 1, &["acme"]);
    let written = network.with_names(|names| names.find_for("hooli.orders", Use::Write).err());
    assert_eq!(written, Some(UnresolvedName::NotGranted(org("hooli"))));
    network.grant("hooli", "orders", Write);
    assert_eq!(network.use_name("hooli.orders", Use::Write), Some(org("hooli")));
    assert_eq!(shown_id(&network, "hooli.orders"), TopicId([9; 16]));
}

#[test]
fn the_id_of_a_plain_name_does_not_pass_to_the_full_one() {
    let mut network = network();
    share(&mut network, "hooli", "orders", 1);
    let plain = shown_id(&network, "orders");
    let full = shown_id(&network, "hooli.orders");
    network.plan(|names| names.reserve("orders"));
    assert!(network.with_names(|names| names.find_by_shown_id(plain).is_none()));
    assert_eq!(shown_id(&network, "hooli.orders"), full);
}

#[test]
fn create_topics_finds_what_was_meant_for_us_and_never_a_partners_state() {
    let mut network = network();
    share(&mut network, "hooli", "exact", 1);
    share(&mut network, "hooli", "connect-configs", 2);
    network.create("hooli", "by-default", 3, &["acme"]);
    network.create("hooli", "lab-1", 4, &[]);
    network.grant("hooli", "lab-*", Read);
    network.grant("hooli", "later", Read);
    for name in ["exact", "later", "hooli.later", "hooli.lab-1", "hooli.by-default"] {
        assert!(!network.is_free(name, CREATE), "{name}");
    }
    for name in ["by-default", "lab-1", "hooli.mirrored"] {
        assert!(network.is_free(name, CREATE), "{name}");
    }
    for name in ["lab-1", "connect-configs"] {
        network.use_name(name, Use::Read);
    }
    network.delete("hooli", 4);
    assert!(!network.is_free("lab-1", CREATE), "it is bound");
    assert!(["exact", "connect-configs"].iter().all(|name| network.is_free(name, Use::Create { is_state: true })));

    network.create("acme", "hooli.mirrored", 5, &[]);
    assert_eq!(conflicts(&network), [""; 0]);
    share(&mut network, "hooli", "mirrored", 6);
    assert_eq!(conflicts(&network), ["name-hidden hooli.mirrored"]);
}

#[test]
fn after_create_topics_has_found_a_granted_topic_no_write_creates_ours() {
    let mut network = network();
    network.grant("globex", "orders", Write);
    network.plan(|names| names.bind_existing("orders", CREATE));
    assert_eq!(network.write_reaches("orders"), None);
    network.create("globex", "orders", 1, &[]);
    assert_eq!(network.write_reaches("orders"), Some(org("globex")));
}

#[test]
fn a_newcomer_gets_our_prefix_only_by_command_and_suspends_a_third_partys() {
    let mut network = network();
    network.create("acme", "umbrella.sales", 1, &[]);
    share(&mut network, "globex", "umbrella.news", 2);
    network.use_name("umbrella.news", Use::Read);
    network.join("umbrella");
    network.plan(|names| names.keep_prefixes());
    network.respond("umbrella", Response::Invited);
    share(&mut network, "umbrella", "orders", 3);
    assert_eq!(network.write_reaches("umbrella.orders"), Some(org("acme")));
    assert_eq!(conflicts(&network), ["name-hidden umbrella", "name-suspended umbrella.news"]);
    network.respond("umbrella", Response::Accepted);
    assert_eq!(network.write_reaches("umbrella.orders"), Some(org("umbrella")));
    assert_eq!((network.meaning("umbrella.news"), network.meaning("globex.umbrella.news")), (None, Some(2)));
}

#[test]
fn an_owner_may_begin_a_topics_name_with_its_own() {
    let mut network = network();
    share(&mut network, "hooli", "hooli.orders", 1);
    assert_eq!(network.listed(), ["hooli.orders"]);
    assert_eq!(network.write_reaches("hooli.orders"), Some(org("hooli")));
}

#[test]
fn an_earlier_binding_carries_writes_only_where_it_did_at_the_upgrade() {
    let mut network = network();
    share(&mut network, "hooli", "orders", 1);
    network.create("hooli", "prices", 2, &["acme"]);
    network.bind("orders", "hooli", "orders");
    network.bind("prices", "hooli", "prices");
    network.plan(|names| names.upgrade(["deleted".to_owned()].into_iter()));
    network.grant("hooli", "prices", Write);
    share(&mut network, "globex", "deleted", 3);
    let reached = ["orders", "prices", "deleted"].map(|name| network.write_reaches(name));
    assert_eq!(reached, [Some(org("hooli")), None, Some(org("acme"))]);
    assert_eq!(network.meaning("prices"), Some(2));
    let listed = network.with_names(|names| names.outgoing());
    assert_eq!(Vec::from_iter(listed.iter().map(|it| (&*it.name, it.is_from_earlier_rules))), [("orders", true)]);
}
