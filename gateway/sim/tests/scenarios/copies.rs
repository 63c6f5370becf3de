//! Tests what producers and operators are told when there are too few copies of a batch.

use crate::common::{ACKS_ALL, BY_NETWORK, LAZY, assert_has, refused};
use kafka_protocol::ResponseError::NotEnoughReplicas;
use waybill_sim::{Batch, KafkaError, Sim, scenario};

#[test]
fn too_few_copies_stop_a_producer_until_the_topic_asks_for_fewer() {
    scenario(|sim| {
        sim.found("acme");
        sim.grow_to_three("acme");
        sim.create_on("acme", "careful", &[&["acme"]], &[("min.insync.replicas", "3")]).expect("a new topic");
        let send = |sim: &mut Sim| sim.try_send("acme", Batch::parse("careful", "a=1"), ACKS_ALL);
        until_taken(sim, send);
        sim.stop("acme-3");
        assert_eq!(send(sim), refused(NotEnoughReplicas));
        assert_has(&sim.get("acme", "/readyz"), &["1 topic has a min.insync.replicas above"]);
        sim.alter("acme", "careful", &[("min.insync.replicas", "2")]).expect("a change");
        until_taken(sim, send);
    });
}

#[test]
fn a_single_copy_stops_a_producer_and_the_dismissal_of_its_node() {
    scenario(|sim| {
        sim.core_of_four();
        sim.grow_to_three("acme");
        sim.share("acme", "orders", &[BY_NETWORK, LAZY], &["globex"]);
        sim.create("acme", "careful", &[BY_NETWORK]);
        let careful = |sim: &mut Sim| sim.try_send("acme", Batch::parse("careful", "a=1"), ACKS_ALL);
        (0..2).for_each(|_| until_taken(sim, careful));
        let producer = sim.producer("acme", None);
        let numbered = |sim: &mut Sim, sequence, record| {
            sim.try_send_as("acme", &producer, sequence, Batch::parse("orders", record))
        };

        ["acme-3", "acme-2"].iter().for_each(|name| sim.stop(name));
        assert_eq!(numbered(sim, 0, "b=first"), refused(NotEnoughReplicas));
        assert_has(&sim.get("acme", "/readyz"), &["are down: producers with acks=all are refused"]);
        (0..3).for_each(|offset| assert_eq!(sim.try_send("acme", Batch::parse("orders", "a=on-one"), 1), Ok(offset)));
        sim.dismiss("acme");
        sim.propose_nodes("acme", "globex");
        let [second, third] = ["acme-2", "acme-3"].map(|name| sim.number(name));
        let silent = format!("node {} and {} did not answer", second.min(third), second.max(third));
        sim.refuses("globex", "network sync change.json", &format!("5 batches of the organisation ({silent}"));

        ["acme-2", "acme-3"].iter().for_each(|name| sim.spawn(name));
        until_taken(sim, careful);
        assert_eq!(numbered(sim, 1, "c=second"), refused(NotEnoughReplicas), "before the first");
        until_taken(sim, |sim| numbered(sim, 0, "b=first"));
        until_taken(sim, |sim| numbered(sim, 1, "c=second"));
        sim.submit("globex", "");
        sim.kill("acme");
        sim.reads("globex", "orders", "0:a=on-one 1:a=on-one 2:a=on-one 3:b=first 4:c=second");
    });
}

#[track_caller]
fn until_taken(sim: &mut Sim, send: impl Fn(&mut Sim) -> Result<i64, KafkaError>) {
    sim.eventually("the batch is taken", |sim| send(sim).map_err(|error| error.to_string()));
}
