//! Tests that a clerk's rights follow from each topic's parties, also for commands and Kafka clients.

use std::fs;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{command, turn};
use waybill_test_servers::free_port;

/// Acme's node needs a login, and anna's is in `anna.properties`.
fn secure_with_clerk(acme: &mut Machine) {
    acme.kill();
    acme.says(&format!("secure --host 127.0.0.1 --port {} --web-port {}", free_port(), free_port()));
    acme.start();
    command::run(&mut acme.command("clerk add anna --partner globex"), b"open-sesame", LIMIT).expect_success("add");
    let properties = fs::read_to_string(acme.path("node/admin.properties")).unwrap();
    let others = properties.lines().filter(|line| !line.starts_with("sasl.username") && !line.starts_with("sasl.pass"));
    let annas = others.chain(["sasl.username=anna", "sasl.password=open-sesame"]);
    fs::write(acme.path("anna.properties"), Vec::from_iter(annas).join("\n")).unwrap();
}

#[test]
fn a_clerk_uses_only_the_topics_whose_other_parties_are_all_hers() {
    let _turn = turn::take();
    let mut acme = Machine::founder("acme");
    let _partners = ["globex", "initech"].map(|name| Machine::guest(&acme.invite(name), false));
    secure_with_clerk(&mut acme);
    acme.refuses("clerk add bob --partner globx --keep-password", "there is no partner \"globx\"");
    acme.refuses("clerk add admin --partner globex --keep-password", "is a super user");
    fs::write(acme.path("note.txt"), "5 EUR").unwrap();
    for (topic, readers) in [("hers", &["globex"][..]), ("both", &["globex", "initech"]), ("private", &[])] {
        acme.says(&format!("file send {topic} note.txt"));
        readers.iter().for_each(|reader| _ = acme.says(&format!("access grant {reader} {topic}")));
    }
    let may = |words: &str| acme.run(&format!("{words} --command-config anna.properties")).status.success();
    let rights = |topic: &str| {
        [format!("file get {topic} note.txt -o -"), format!("file send {topic} note.txt")].map(|words| may(&words))
    };
    eventually("anna has her topic", LIMIT, || (rights("hers") == [true; 2]).then_some(()));
    assert_eq!(["both", "private", "new"].map(rights), [[false; 2]; 3]);
    for words in
        ["status", "access", "clerk", "topic create new", "topic delete hers --yes", "access grant globex both"]
    {
        assert!(!may(words), "{words}");
    }

    // An ACL gives her nothing more.
    let acl = "acl = [{ user = 'anna', resource = 'Topic', name = 'private', operations = ['All'] }]";
    fs::write(acme.path("acl.toml"), acl).unwrap();
    acme.says("apply acl.toml");
    assert_eq!(rights("private"), [false; 2]);

    // The topic keeps the signatures of a former reader.
    acme.says("file send both note.txt --wait");
    acme.says("access revoke initech both");
    assert_eq!(rights("both"), [false; 2]);
    acme.says("clerk add anna --partner globex,initech --keep-password");
    assert_eq!(rights("both"), [true; 2]);

    // So it does of a reader that has left the network.
    acme.says("clerk add anna --partner globex --keep-password");
    acme.says("access grant initech hers");
    acme.says("file send hers note.txt --wait");
    acme.says("remove initech");
    eventually("initech is no longer a reader", LIMIT, || {
        (!acme.says("topic describe hers").contains("initech")).then_some(())
    });
    assert_eq!(rights("hers"), [false; 2]);

    acme.says("clerk remove anna");
    command::run(&mut acme.command("password anna"), b"open-sesame", LIMIT).expect_success("password");
    assert_eq!(["hers", "private"].map(rights), [[false; 2]; 2]);
    acme.says("clerk remove anna --make-ordinary");
    assert_eq!(rights("private"), [true; 2]);
}
