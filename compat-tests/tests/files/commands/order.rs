//! Tests the order in which `send` makes files appear, including triggers, and input from commands that fail.

use waybill_compat_tests::network::Data;
use waybill_compat_tests::turn;

use super::{MIB, User, content};

/// A regular file that has more bytes than its size says, like one that grows while it is read.
const CHANGING: &str = "/proc/version";

#[test]
#[ignore = "slow: takes several processor seconds"]
fn files_appear_as_they_were_named_and_triggers_after_their_data() {
    let _turn = turn::take();
    let data = Data::new();
    let network = data.start();
    let acme = User::at(network.kafka("acme"));

    acme.write("z-large", content(13 * MIB, 1));
    acme.write("y-medium", content(3 * MIB, 2));
    acme.write("x-empty", "");
    let small: Vec<_> = (0..600).map(|number| format!("small/{number:03}")).collect();
    small.iter().enumerate().for_each(|(number, name)| acme.write(name, content(number % 3, 3)));
    acme.succeeds("send drop z-large y-medium x-empty small x-empty", "Sent 603 files");
    let sent = history(&acme, "drop");
    assert_eq!(sent[..3], ["z-large", "y-medium", "x-empty"]);
    assert_eq!(sent[3..], small);
    acme.succeeds("send drop x-empty z-large --resend", "Sent 2 files");
    assert_eq!(history(&acme, "drop")[603..], ["x-empty", "z-large"]);

    let daily = "send daily out/. --trigger *.done";
    ["out/a/0.done", "out/a/data", "out/b/0.done", "out/b/data"].iter().for_each(|name| acme.write(name, ""));
    acme.succeeds(daily, "Sent 4 files");
    acme.succeeds(daily, "Skipped 4 files");
    assert_eq!(history(&acme, "daily"), ["a/data", "b/data", "a/0.done", "b/0.done"]);

    acme.write("out/b/data", "tomorrow");
    acme.fails(&format!("{daily} {CHANGING}"), "b/0.done: this trigger is not sent");
    assert_eq!(history(&acme, "daily")[4..], ["b/data"]);
    acme.succeeds(daily, "Sent b/0.done");
    acme.succeeds("send daily out/b/0.done --prefix b/ --trigger *.done", "Sent b/0.done");
}

#[test]
fn a_command_that_fails_replaces_no_file() {
    let _turn = turn::take();
    let data = Data::new();
    let network = data.start();
    let acme = User::at(network.kafka("acme"));
    let dump = "send drop --name dump --from-command -- sh -e script";
    acme.write("script", "echo good");
    acme.succeeds(dump, "Sent dump (5 B)");

    for script in ["exit 3", "head -c 6000000 /dev/zero; exit 1", "echo half; kill -9 $$"] {
        acme.write("script", script);
        acme.fails(dump, "the command failed");
    }
    acme.fails("send drop --name dump --from-command -- ./missing", "cannot be run");
    acme.fails("send drop - --name dump", "--allow-empty");
    assert_eq!(history(&acme, "drop"), ["dump"]);

    acme.succeeds("send drop - --name dump --allow-empty", "Sent dump (0 B)");
    acme.succeeds("send drop - --name dump", "Sent dump (0 B)");
}

/// The names of all versions, oldest first.
fn history(user: &User, topic: &str) -> Vec<String> {
    user.list(&format!("{topic} --versions")).iter().map(|row| row["name"].as_str().unwrap().to_owned()).collect()
}
