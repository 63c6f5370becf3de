//! Tests `kafka-acls`, `waybill access` and `waybill audit --permissions` on a laboratory's results.
//!
//! One user of acme may write the results, and another may not. Globex may read them, loses its access, and regains it
//! by asking. A third organisation asks in vain.

use serde_json::Value;
use waybill_compat_tests::network::Network;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, command};

use super::{Tools, complaints, logged_in};

/// Who logs in here: organisation, name, password.
pub const USERS: [(&str, &str, &str); 2] = [("acme", "ann", "anns-own"), ("acme", "ben", "bens-own")];

/// Topics whose names begin with `_` are shared with nobody by themselves.
const TOPIC: &str = "_tools-lab-results";
const PREFIX: &str = "--topic _tools-lab- --resource-pattern-type prefixed";
const REFUSED: &str = "Not authorized to access topics: [_tools-lab-results]";

pub fn users_and_partners_are_let_in_and_out(tools: &Tools, network: &Network) {
    let acme = network.kafka("acme");
    let globex = network.kafka("globex");
    let files = tempfile::tempdir().expect("a temporary directory");
    let acls = |options: &str| tools.run("kafka-acls", acme, &format!("{options} {PREFIX}"));

    // Of acme's users only Ann writes, and so makes the topic.
    acls("--add --allow-principal User:ann --producer");
    let [ann, ben] = USERS.map(|(organisation, name, password)| {
        let secured = network.secured(organisation);
        let options = format!("--topic {TOPIC} {}", logged_in(files.path(), secured, name, password));
        tools.try_run("kafka-console-producer", secured.listener("SASL_SSL"), &options, &format!("by {name}\n"))
    });
    assert_eq!(complaints(&ann, &[]), [""; 0]);
    assert!(ben.stderr.contains(REFUSED), "{}", ben.stderr);
    if std::env::var("WAYBILL_COMPAT_ORDERING").is_ok_and(|ordering| ordering != "network") {
        // The topic is private, so only its owner's node knows it.
        let mut audit = binary::command(&["audit", "--permissions", "--topic", TOPIC, "--node", network.http("acme")]);
        let refusal = command::run(&mut audit, b"", LIMIT).stderr;
        assert!(refusal.contains("only its owner could use it"), "{refusal}");
    } else {
        assert_eq!(who(&permissions(network, &[])), ["acme own"]);
    }

    let read = || {
        let options = format!("--topic {TOPIC} --partition 0 --offset earliest --max-messages 1 --timeout-ms 10000");
        tools.try_run("kafka-console-consumer", globex, &options, "")
    };
    let reads = || eventually("globex reads", LIMIT, || (read().text() == "by ann\n").then_some(()));
    acls("--add --allow-principal Org:globex --operation Read");
    reads();
    acls("--remove --force --allow-principal Org:globex --operation Read");
    eventually("globex is refused", LIMIT, || read().stderr.contains(REFUSED).then_some(()));

    access(network, "acme", &["offer", "_tools-lab-*", "--description", "What the laboratory has found"]);
    for (organisation, purpose) in [("globex", "to plan visits"), ("notary", "for the archive")] {
        access(network, organisation, &["ask", "acme._tools-lab-*", "--purpose", purpose]);
    }
    eventually("acme has heard of both", LIMIT, || {
        let asked = access(network, "acme", &[]);
        (asked.contains("to plan visits") && asked.contains("for the archive")).then_some(())
    });
    access(network, "acme", &["approve", "globex", "_tools-lab-*", "--until", "2100-01-01"]);
    access(network, "acme", &["decline", "notary", "_tools-lab-*", "--reason", "patients have not agreed"]);
    reads();
    eventually("the notary has heard", LIMIT, || {
        let told = access(network, "notary", &[]);
        told.contains("for the archive (declined: patients have not agreed)").then_some(())
    });

    // Each time for which somebody could use it is on record, and anybody can ask about a moment.
    let all = permissions(network, &[]);
    assert_eq!(who(&all), ["acme own", "globex read", "globex read"]);
    let [first, second] = [&all[1], &all[2]].map(|row| [&row["from"], &row["until"]].map(|time| time.as_str()));
    let [Some(let_in), Some(shut_out)] = first else { panic!("an end in {all:?}") };
    let [Some(let_in_again), Some("2100-01-01T00:00:00.000Z")] = second else { panic!("as approved, in {all:?}") };
    assert!(let_in < shut_out && shut_out < let_in_again, "{all:?}");
    assert_eq!(who(&permissions(network, &["--at", let_in])), ["acme own", "globex read"]);
    assert_eq!(who(&permissions(network, &["--at", shut_out])), ["acme own"]);
}

/// Runs `waybill access` at an organisation's node.
#[track_caller]
fn access(network: &Network, organisation: &str, arguments: &[&str]) -> String {
    let mut access = binary::command(&["access", "--node", network.http(organisation)]);
    let what = format!("waybill access {arguments:?} at {organisation}");
    command::run(access.args(arguments), b"", LIMIT).expect_success(&what).text()
}

/// What `waybill audit --permissions` tells of the topic.
#[track_caller]
fn permissions(network: &Network, options: &[&str]) -> Vec<Value> {
    let arguments = [&["audit", "--permissions", "--json", "--topic", TOPIC], options].concat();
    let told = network.ask(&arguments).expect_success(&arguments.join(" ")).text();
    told.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error} in {line}"))).collect()
}

/// `globex read`, and so on.
fn who(permissions: &[Value]) -> Vec<String> {
    let word = |row: &Value, name: &str| row[name].as_str().expect("a text").to_owned();
    permissions.iter().map(|row| format!("{} {}", word(row, "organisation"), word(row, "access"))).collect()
}
