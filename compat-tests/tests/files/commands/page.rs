//! Files on the web page, in Chromium.

use waybill_compat_tests::browser::{Browser, ENTER};
use waybill_compat_tests::network::Data;
use waybill_compat_tests::wait::LIMIT;
use waybill_compat_tests::{binary, command, http, turn, wire};

use super::User;

const MARKUP: &str = "\"'><i>x&amp;#?+%41<img src=x onerror=alert(1)>";

#[test]
#[ignore = "needs Chromium"]
fn readers_see_files_and_get_their_receipts() {
    let _turn = turn::take();
    let data = Data::new();
    let network = data.start_secured(&[("globex", "alice", "open-sesame")]);
    let (acme, web) = (User::at(network.kafka("acme")), &network.secured("globex").web);
    acme.write("out/salaries.csv", "a,b");
    acme.write(&format!("out/{MARKUP}/{MARKUP}"), "markup");
    (0..55).for_each(|number| acme.write(&format!("out/scans/{number:02}.tif"), "scan"));
    acme.succeeds("send drop out/. --wait", "Received by globex.");

    let browser = Browser::start();
    browser.sign_in(web, "alice", "open-sesame");
    browser.open(&format!("https://{web}/ui/topic?name=drop"));
    browser.wait_for("salaries.csv 3 acme");
    browser.wait_for("globex received Receipt");
    let address = browser.run("return document.querySelector('a[href^=\"/ui/file/receipt\"]').getAttribute('href')");
    let download = || {
        let script = format!(
            "return fetch({address}).then(async it => [it.status, [...new Uint8Array(await it.arrayBuffer())]])"
        );
        serde_json::from_value::<(u16, Vec<u8>)>(browser.run(&script)).unwrap()
    };
    acme.write("r", download().1);
    let mut verify = binary::command(&["receipt", "verify", "r", "--file", "out/salaries.csv", "--genesis"]);
    let verified = command::run(verify.arg(data.genesis()).current_dir(&acme.dir), &[], LIMIT).expect_success("verify");
    assert!(verified.text().contains("salaries.csv"));

    browser.follow("scans/");
    browser.wait_for("scans/49.tif");
    assert!(!browser.text().contains("scans/50.tif"));
    browser.follow("More files");
    browser.wait_for("scans/50.tif");
    assert!(!browser.text().contains("scans/49.tif"));
    browser.follow("All files");
    let injected = "return document.querySelectorAll('i, [onerror]').length";
    browser.wait_for(MARKUP);
    assert_eq!(browser.run(injected), 0);
    browser.type_keys(&format!("/{MARKUP}/{ENTER}"));
    browser.wait_for(&format!("{MARKUP}/{MARKUP}"));
    assert_eq!((browser.run(injected), browser.errors()), (0.into(), Vec::new()));

    for path in ["/ui/topic?name=drop", address.as_str().unwrap()] {
        let (_, page) = http::get(network.http("globex"), path).unwrap();
        assert!(page.contains("only to users who have signed in") && !page.contains("salaries"), "{page}");
    }
    // `Write` lets her see the topic, and as its first ACL takes `Read` away.
    wire::set_write_acl(network.kafka("globex"), "User:alice", "drop", true);
    browser.wait_for("needs the permission Read");
    assert!(!browser.text().contains(MARKUP));
    assert_eq!(download().0, 404);
}
