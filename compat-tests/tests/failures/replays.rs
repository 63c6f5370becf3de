//! Tests that a partner achieves nothing by submitting an old change of the network again.

use std::fs;

use serde_json::Value;
use waybill_compat_tests::http;
use waybill_compat_tests::network::ORGANISATIONS;
use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::release::NEWEST_RULES;
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_test_servers::HeldPort;

/// The network begins with rules 0.2, so its file does not show that a change may name a role.
#[test]
fn only_a_new_signature_dismisses_a_third_node_and_not_the_one_that_added_the_second() {
    let _turn = turn::take();
    let organisations = Organisations::new();
    let attempt = |line: &str| organisations.try_waybill(&Vec::from_iter(line.split(' ')));
    let run = |line: &str| attempt(line).expect_success(line);
    let sign = |roots: &[&str]| {
        roots.iter().for_each(|name| _ = run(&format!("network sign genesis.json --root {name}/root")))
    };
    fs::remove_file(organisations.path().join("genesis.json")).expect("a file of ours");
    run("network create --name old --rules 0.2 -o genesis.json acme/root globex/root notary/root observer/root");
    sign(&ORGANISATIONS);
    let _nodes = organisations.start();
    let partner = organisations.http("globex");
    eventually("the newest rules are in force", LIMIT, || {
        http::get(&partner, "/v1/rules")?.1.contains(&format!("rules {NEWEST_RULES} are in force")).then_some(())
    });

    let sync = format!("network sync genesis.json --node {partner}");
    let submit = || eventually("the network has changed", LIMIT, || attempt(&sync).status.success().then_some(()));
    let unused = [HeldPort::default(), HeldPort::default()];
    for (id, port) in (5..).zip(&unused) {
        run(&format!("node init --org notary --id {id} --keys {id} --peer-address {} -o {id}.json", port.address()));
        run(&format!("org admit {id}.json --root notary/root -o {id}/tls.crt.der"));
        run("network join genesis.json notary/root");
        sign(&["notary", "acme", "globex"]);
        submit();
    }
    let recorded = || -> Vec<Value> {
        serde_json::from_str(&http::get(&partner, "/v1/network").expect("an answer").1).expect("a list of changes")
    };
    let mut replayed = recorded();
    replayed.push(replayed[0].clone());
    let (status, reason) = http::post(&partner, "/v1/network", &Value::from(replayed).to_string()).expect("an answer");
    assert!(status == 409 && reason.contains("could be a copy"), "{status} {reason}");

    run("org dismiss 6 --root notary/root");
    run("network join genesis.json notary/root");
    sign(&["notary"]);
    let refused = attempt(&sync).stderr;
    assert!(refused.contains("is withdrawn") && refused.contains("--role core"), "{refused}");
    assert_eq!(recorded().len(), 2);
    run("network join genesis.json notary/root --role core");
    sign(&["notary"]);
    submit();
    assert_eq!(recorded()[2]["nodes"], recorded()[0]["nodes"]);
}
