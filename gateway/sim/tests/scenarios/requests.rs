//! Tests requests for topics that are not offered. The partner chooses the name, and must gain nothing by that.

use crate::common::{assert_has, assert_lacks, printed_command};
use std::time::Duration;
use waybill_sim::{Joining, Sim, scenario};

/// Acme asks for one of globex's topics, and globex hears of it.
fn ask(sim: &mut Sim, topic: &str) {
    sim.says("acme", &format!("access ask globex.{topic} --label Papers"), "has been asked");
    sim.says("globex", "status", &format!("in your topic {topic}, which it calls \"Papers\""));
}

/// Returns what a first approval says. It must share nothing.
fn preview(sim: &mut Sim, topic: &str) -> String {
    let said = sim.try_waybill("globex", &format!("access approve acme {topic}")).result().expect_err("a refusal");
    assert_lacks(&sim.waybill("globex", "access"), &[&format!("acme may read {topic}")]);
    said
}

#[test]
fn a_topic_that_exists_or_a_name_that_is_in_use_needs_a_second_confirmation() {
    scenario(|sim| {
        sim.two_companies();
        sim.create("globex", "salaries", &[]);
        sim.send("globex", "salaries", "a=1 b=2");
        ask(sim, "salaries");
        let first = preview(sim, "salaries");
        assert_has(&first, &["nothing is shared yet", "exists already", "up to 2 records"]);

        // The confirmation is for the topic that was shown, and not for a later one of its name.
        sim.delete_topic("globex", "salaries");
        sim.create("globex", "salaries", &[]);
        sim.refuses("globex", &printed_command(&first, "globex"), "nothing is shared yet");
        let second = preview(sim, "salaries");
        sim.send("globex", "salaries", "c=3");
        sim.waybill("globex", &printed_command(&second, "globex"));
        sim.reads("acme", "globex.salaries", "0:c=3");

        sim.waybill("globex", "access reserve payroll");
        ask(sim, "payroll");
        assert_has(&preview(sim, "payroll"), &["already in use or reserved"]);

        sim.share("acme", "orders", &[], &["globex"]);
        sim.says("globex", "access name acme.orders orders", "orders");
        ask(sim, "orders");
        assert_has(&preview(sim, "orders"), &["orders stands for acme.orders"]);
    });
}

#[test]
fn a_request_shares_nothing_by_itself_and_only_its_two_parties_learn_of_it() {
    scenario(|sim| {
        sim.found_hidden("acme");
        sim.record_traffic();
        ["globex", "initech"].into_iter().for_each(|name| sim.join(name, Joining::BehindFirewall));
        ask(sim, "turbine-bills");
        // An application begins to use the name only after the request.
        sim.create("globex", "turbine-bills", &[]);
        sim.send("globex", "turbine-bills", "a=secret");
        sim.sleep(Duration::from_secs(10));
        assert_lacks(&sim.topics("acme").join(" "), &["turbine"]);
        assert_has(&preview(sim, "turbine-bills"), &["exists already"]);
        let secrets = ["turbine", "Papers"].map(|text| (text.to_owned(), text.as_bytes().to_vec()));
        assert_eq!(sim.finds("initech", &secrets, &[]), [""; 0]);

        sim.refuses("globex", "access ask acme.plans --label Plans", "can be asked only for what it offers");
        for name in ["lab-*", "__waybill_events", "globex.x"] {
            sim.refuses("acme", &format!("access ask globex.{name} --label All"), "cannot be asked for");
        }
    });
}

#[test]
fn a_file_does_not_repeat_a_declined_request_and_prunes_one_that_it_lacks() {
    scenario(|sim| {
        const FILE: &str = "partner = [{ name = 'globex', ask = [{ topic = 'globex.bills', label = 'Bills' }] }]";
        sim.two_companies();
        sim.says("acme", "partner show globex", "connected");
        ask(sim, "papers");
        sim.apply("acme", FILE, "--prune");
        assert_lacks(&sim.says("globex", "status", "your topic bills"), &["your topic papers"]);
        sim.waybill("globex", "access decline acme bills --reason by-post");
        sim.says("acme", "access", "by-post");
        assert_has(&sim.apply("acme", FILE, ""), &["Nothing needs to change now"]);
        assert_lacks(&sim.waybill("globex", "status"), &["asks"]);
    });
}
