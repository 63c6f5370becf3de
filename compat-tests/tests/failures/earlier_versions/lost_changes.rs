//! Tests what a supplier keeps when the buyer of release 0.4's hub goes back to its backup, under either rules.

use waybill_compat_tests::fixture::joined::{Companies, Known, reads, send};
use waybill_compat_tests::librdkafka::{alter_topic, delete_topic, topic_setting, topics};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{fixture, release, turn};

use super::upgrading::{rules, upgrade};

#[test]
fn a_supplier_publishes_its_lost_topic_again_under_the_newest_rules() {
    let _turn = turn::take();
    let (mut companies, _) = Known::unpack(&fixture::archive("format-4"));
    upgrade(&mut companies);
    let plan = lose_the_suppliers_changes(&mut companies);
    assert!(!plan.contains("cannot be published again"), "{plan}");

    send(&companies.globex, "quotes", "8 EUR");
    reads(&companies.acme, "globex.quotes", &["7 EUR", "8 EUR"]);
    expect_other_decisions(&mut companies);
}

#[test]
#[ignore = "needs git and the repository's history; slow: builds earlier releases"]
fn under_the_rules_from_0_4_the_plan_names_the_lost_topic_and_the_other_decisions_stay() {
    let earlier = release::FOURTH.binary();
    let _turn = turn::take();
    let (mut companies, _) = Known::unpack(&fixture::archive("format-4"));
    companies.initech.launch_release(&earlier);
    companies.globex.launch();
    companies.acme.start();
    companies.globex.wait_until_ready();
    let plan = lose_the_suppliers_changes(&mut companies);
    assert!(plan.contains("quotes") && plan.contains("cannot be published again before rules 0.5"), "{plan}");

    expect_other_decisions(&mut companies);
    assert_eq!(rules(&companies.acme)["in_force"], release::FOURTH.rules);
    send(&companies.acme, "to-initech", "later");
    reads(&companies.initech, "to-initech", &["2 turbines", "later"]);
}

/// After acme's backup, globex deletes a topic, lifts a retention and creates a topic. Then acme is restored, and globex
/// follows. Returns the plan that globex's operator has seen.
fn lose_the_suppliers_changes(companies: &mut Companies) -> String {
    let Companies { acme, globex, .. } = &*companies;
    let share = |topic: &str, value: &str| {
        globex.says(&format!("access grant acme {topic}"));
        globex.says(&format!("topic create {topic}"));
        send(globex, topic, value);
        reads(acme, &format!("globex.{topic}"), &[value]);
    };
    share("drafts", "5 EUR");
    share("prices", "6 EUR");
    alter_topic(&globex.kafka(), "prices", &[("retention.ms", "3600000")]);
    acme.says("backup backup");

    delete_topic(&globex.kafka(), "drafts").expect("a deletion");
    alter_topic(&globex.kafka(), "prices", &[("retention.ms", "-1")]);
    share("quotes", "7 EUR");
    companies.restore_with("acme", "--lose-changes");

    let Companies { acme, globex, .. } = &*companies;
    acme.says("restore --confirm");
    let plan = eventually("globex has noticed the takeover", LIMIT, || {
        Some(globex.run("recover").text()).filter(|plan| plan.contains("published again"))
    });
    globex.says("recover --yes");
    eventually("acme knows of the deletion", LIMIT, || {
        (!topics(&acme.kafka()).contains_key("globex.drafts")).then_some(())
    });
    plan
}

/// globex's node starts again, and both parties go by its deletion and its retention.
fn expect_other_decisions(Companies { acme, globex, .. }: &mut Companies) {
    globex.kill();
    globex.start();
    assert!(!topics(&globex.kafka()).contains_key("drafts"));
    for (machine, topic) in [(&*globex, "prices"), (&*acme, "globex.prices")] {
        eventually("the retention is lifted", LIMIT, || {
            topic_setting(&machine.kafka(), topic, "retention.ms").filter(|value| value == "-1")
        });
        reads(machine, topic, &["6 EUR"]);
    }
}
