//! Tests networks whose members do not see each other.
//!
//! Acme is the buyer, and the other organisations are its suppliers.

mod deciding;
mod handing_on;
mod recovery;
mod running;
mod secrecy;
mod trade;

use waybill_sim::{Joining, Sim};

const TOGETHER: (&str, &str) = ("waybill.members", "together");

/// globex has no address, and its competitor initech has one. Both record their traffic.
fn hub(sim: &mut Sim) {
    sim.found_hidden("acme");
    sim.record_traffic();
    sim.join("globex", Joining::BehindFirewall);
    sim.join("initech", Joining::AsMember);
}

/// A new topic with one record, which the reader reads under its full name, and signs for.
#[track_caller]
fn exchange(sim: &mut Sim, owner: &str, reader: &str, topic: &str, settings: &[(&str, &str)]) {
    sim.share(owner, topic, settings, &[reader]);
    sim.send(owner, topic, "a=first");
    sim.reads(reader, &format!("{owner}.{topic}"), "0:a=first");
    sim.has_signed(owner, topic, 0, &format!("received {reader}"));
}

/// Asserts that a node has nothing that identifies another organisation, and none of these texts.
#[track_caller]
fn is_ignorant(sim: &mut Sim, name: &str, other: &str, texts: &[&str], files: &[&str]) {
    let mut secrets = sim.identifiers(other);
    secrets.extend(texts.iter().map(|text| (text.to_string(), text.as_bytes().to_vec())));
    assert_eq!(sim.finds(name, &secrets, files), Vec::<String>::new());
}
