//! Tests that the commands for running a node neither ignore an option nor act on another node than the one named.

use super::said;
use crate::common::assert_has;
use std::fs;
use waybill_sim::{Joining, scenario};

#[test]
fn an_option_that_has_no_effect_is_refused_or_mentioned() {
    scenario(|sim| {
        sim.two_companies();
        sim.back_up("acme");
        assert_has(&said(sim, "acme", "recover --dismiss-all --yes"), &["--dismiss-all has no effect"]);
        assert_has(&said(sim, "acme", "backup acme.backup --if-due --verify"), &["--verify has no effect"]);
        let checked = sim.try_offline("restore acme.backup --root acme.root --check --id 7");
        assert_has(&checked.stderr, &["--id has no effect"]);
        sim.refuses("acme", "status --data-dir elsewhere", "give only one");

        let code = sim.waybill("acme", "invite initech");
        sim.add_machine("initech");
        sim.refuses("initech", &format!("join {} --host kafka.example", code.trim()), "--host is for a further node");

        sim.lose_disk("acme");
        sim.kill("globex");
        sim.try_restore("acme", "--wait 1").expect_refusal("Run this again");
        sim.try_restore("acme", "--id 77").expect_refusal("leave out --id");
        sim.try_restore("acme", "--http-port 1").expect_refusal("--http-port is not the port");
    });
}

#[test]
fn a_key_that_is_empty_is_not_listed_as_sound() {
    scenario(|sim| {
        sim.found("acme");
        fs::rename("acme.root", "offline").expect("the root's directory");
        assert_has(&said(sim, "acme", "keys list"), &["The root is left out"]);
        fs::write("offline/root.pk8", "").expect("the root's key");
        sim.try_offline("keys list offline").expect_refusal("it is empty");
    });
}

#[test]
fn a_change_that_is_proposed_again_keeps_its_signatures() {
    scenario(|sim| {
        sim.core_of_four();
        sim.propose("acme", "leave", "observer", &["acme"]);
        let signed = fs::read_to_string("change.json").expect("the proposal");
        sim.offline("network leave change.json observer");
        assert_eq!(fs::read_to_string("change.json").expect("the proposal"), signed);
    });
}

#[test]
fn a_recovery_warns_of_an_address_on_whose_port_the_node_does_not_listen() {
    scenario(|sim| {
        sim.found("acme");
        sim.join("globex", Joining::AsMember);
        sim.stop("globex");
        let preview = said(sim, "globex", "recover --was-reset --address globex:7000");
        assert_has(&preview, &["WARNING: peer.listener", "set it to 0.0.0.0:7000"]);
    });
}
