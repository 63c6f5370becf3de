//! Tests what a supplier can find out about its competitor.

use super::{TOGETHER, exchange, hub, is_ignorant};
use crate::common::{LAZY, SEALED, assert_has, assert_lacks, refused};
use kafka_protocol::ResponseError;
use waybill_sim::{Joining, scenario};

#[test]
fn a_supplier_finds_nothing_of_its_competitor() {
    scenario(|sim| {
        hub(sim);
        sim.waybill("initech", "org card --name Flagstone-Works --address Flagstone-Road --root initech.root");
        exchange(sim, "acme", "initech", "turbine-orders", &[SEALED, LAZY]);
        exchange(sim, "initech", "acme", "turbine-invoices", &[]);
        exchange(sim, "acme", "globex", "bolt-orders", &[SEALED]);
        exchange(sim, "globex", "acme", "bolt-invoices", &[]);
        sim.waybill("acme", "access offer turbine-forecasts --description next-year --to initech");
        sim.waybill("acme", "access offer turbine-plans --description for-the-core");
        sim.says("initech", "access", "acme.turbine-forecasts");
        sim.waybill("initech", "access ask acme.turbine-forecasts --purpose capacity-planning");
        sim.waybill(
            "acme",
            "hold place initech --topic turbine-orders --pause pulls --reason suspected-double-billing",
        );
        let denial =
            r#"partner = [{ name = "globex", grant = [{ topics = "turbine-*", access = "read", deny = true }] }]"#;
        std::fs::write("denial.toml", denial).expect("a file");
        sim.waybill("acme", "apply denial.toml");
        sim.erase("initech", "turbine-invoices", 0);
        sim.kill_and_restart(&["acme", "globex"]);
        sim.back_up("globex");
        sim.receipt_says("globex", "bolt-invoices", 0, "received");

        let texts = ["turbine", "Flagstone", "double-billing", "capacity-planning"];
        is_ignorant(sim, "globex", "initech", &texts, &["r.receipt"]);
        // A backup is encrypted, so what it has shows at its successor.
        sim.restore("globex");
        sim.reads("globex", "acme.bolt-orders", "0:a=first");
        is_ignorant(sim, "globex", "initech", &texts, &[]);

        let own = sim.identifiers("initech");
        let found = sim.finds("initech", &[own, vec![("the hold".into(), b"double-billing".to_vec())]].concat(), &[]);
        let places =
            ["the name initech in its traffic", "the hold in its traffic", "the hold in initech/data", "in /v1/status"];
        assert_has(&found.join("\n"), &places);
    });
}

#[test]
fn a_hidden_name_gets_the_same_answer_as_an_unknown_one() {
    scenario(|sim| {
        hub(sim);
        exchange(sim, "acme", "initech", "turbine-orders", &[]);
        sim.create("globex", "stock", &[]);
        for line in ["access grant NAME stock", "partner accept NAME", "access ask NAME.x --purpose y", "remove NAME"] {
            let [hidden, unknown] = ["initech", "nobody"].map(|name| {
                let said = sim.try_waybill("globex", &line.replace("NAME", name)).result().expect_err(line);
                said.replace(name, "NAME")
            });
            assert_eq!(hidden, unknown);
        }
        for line in ["audit --topic acme.NAME", "access ask acme.NAME --purpose y"] {
            let [hidden, unknown] = ["turbine-orders", "nothing"].map(|name| {
                sim.try_waybill("globex", &line.replace("NAME", name)).result().expect_err(line).replace(name, "")
            });
            assert_eq!(hidden, unknown);
        }
        sim.refuses("initech", "invite hooli", "only its core invites");
    });
}

#[test]
fn members_meet_only_in_a_topic_that_allows_it() {
    scenario(|sim| {
        hub(sim);
        sim.join("vandelay", Joining::AsMember);
        exchange(sim, "acme", "globex", "prices", &[]);
        sim.refuses("acme", "access grant initech prices", "initech and globex would see each other");
        sim.refuses("acme", "access grant initech pri*", "initech and globex would see each other");
        sim.revoke("acme", "globex", "prices");
        sim.refuses("acme", "access grant initech prices", "would be or have been parties of prices");

        sim.waybill("acme", "access grant globex lab-*");
        sim.waybill("acme", "access grant initech lab-1*");
        assert_eq!(sim.create_on("acme", "lab-10", &[&["acme"]], &[]), refused(ResponseError::InvalidRequest));
        is_ignorant(sim, "globex", "initech", &[], &[]);

        sim.alter("acme", "prices", &[TOGETHER]).expect("a new setting");
        ["globex", "initech"].into_iter().for_each(|name| sim.grant("acme", name, "prices"));
        sim.reads("initech", "acme.prices", "0:a=first");
        assert_lacks(&sim.says("globex", "partner list", "initech"), &["vandelay"]);
        // Members that have met can trade with each other.
        sim.waybill("globex", "partner accept initech");
        exchange(sim, "initech", "globex", "parts", &[TOGETHER]);
        is_ignorant(sim, "vandelay", "globex", &["prices", "parts"], &[]);
        is_ignorant(sim, "initech", "vandelay", &[], &[]);
    });
}
