//! Tests that the command at the end of a preview does what the preview has shown, and no more.

use crate::common::{assert_has, printed_command};
use std::time::Duration;
use waybill_sim::{Sim, scenario};

/// The command that a refused preview ends with.
#[track_caller]
fn previewed(sim: &mut Sim, name: &str, line: &str) -> String {
    printed_command(&sim.try_waybill(name, line).result().expect_err("a preview changes nothing"), name)
}

#[test]
fn an_erasure_spares_the_records_that_have_arrived_since_its_preview() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "people", &[], &["globex"]);
        sim.waybill("acme", "access grant globex people --write");
        sim.send("globex", "acme.people", "eve=first");
        sim.reads("acme", "people", "0:eve=first");
        let shown = previewed(sim, "acme", "payload erase people --key eve --reason asked");
        sim.sleep(Duration::from_secs(1));
        sim.send("globex", "acme.people", "eve=second bob=neighbour");
        sim.reads("acme", "people", "0:eve=first 1:eve=second 2:bob=neighbour");

        let digest = shown.rsplit(' ').next().expect("a word");
        let without_period = format!("payload erase people --key eve --reason asked --yes --as-shown {digest}");
        sim.refuses("acme", &without_period, "nothing is changed");
        assert_has(&super::said(sim, "acme", &shown), &["searched up to 20", "are not erased"]);
        sim.reads("acme", "people", "1:eve=second 2:bob=neighbour");
    });
}

#[test]
fn a_reset_or_a_deletion_does_no_more_than_its_preview_has_shown() {
    scenario(|sim| {
        sim.found("acme");
        sim.create("acme", "orders", &[]);
        sim.send("acme", "orders", "a=1");
        let shown = previewed(sim, "acme", "group reset billing --topic orders --to latest");
        assert_eq!(shown, "group reset billing --offsets acme.orders:0=1 --yes");
        sim.send("acme", "orders", "b=2");
        sim.waybill("acme", &shown);
        assert_eq!(sim.committed("acme", "billing", "orders"), Some(1));

        let shown = previewed(sim, "acme", "group delete billing");
        sim.create("acme", "notes", &[]);
        sim.commit("acme", "billing", "notes", 0);
        let shown = previewed(sim, "acme", &shown);
        assert_has(&sim.waybill("acme", &shown), &["Deleted the group"]);

        let shown = previewed(sim, "acme", "topic delete orders");
        sim.waybill("acme", "topic delete orders --yes");
        sim.create("acme", "orders", &[]);
        let shown = previewed(sim, "acme", &shown);
        sim.send("acme", "orders", "c=3");
        assert_has(&sim.waybill("acme", &shown), &["Deleted the topic"]);
    });
}

#[test]
fn a_recovery_and_a_removal_end_their_previews_with_their_commands() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "orders", &[], &["globex"]);
        sim.send("acme", "orders", "a=1");
        sim.stop("acme");
        let preview = sim.waybill("acme", "recover --was-reset --root acme.root");
        let shown = printed_command(&preview, "acme");
        sim.refuses("acme", &format!("{shown} --gap 5"), "it was not carried out");
        sim.refuses("acme", &format!("{shown} --kafka-port 1"), "--kafka-port is not the port of listeners");
        assert_has(&sim.waybill("acme", &shown), &["is ready"]);
        sim.start(&["acme"]);

        let preview = sim.waybill("acme", "network hide-members --dry-run");
        assert_eq!(printed_command(&preview, "acme"), "network hide-members");
        let preview = sim.waybill("acme", "remove globex --check --root acme.root");
        assert_has(&sim.waybill("acme", &printed_command(&preview, "acme")), &["globex leaves"]);
    });
}

#[test]
fn giving_up_spares_the_batches_that_were_lost_after_the_list() {
    scenario(|sim| {
        sim.found("acme");
        sim.create("acme", "notes", &[]);
        let lose = |sim: &mut Sim, record| {
            sim.send("acme", "notes", record);
            sim.stop("acme");
            sim.delete("acme", "data/outbox");
            sim.start(&["acme"]);
            printed_command(&sim.waybill("acme", "payload lost"), "acme")
        };
        let earlier = lose(sim, "a=1");
        let later = lose(sim, "b=2");
        sim.refuses("acme", &earlier, "nothing is given up");
        assert_has(&sim.waybill("acme", &later), &["2 lost batches"]);
    });
}
