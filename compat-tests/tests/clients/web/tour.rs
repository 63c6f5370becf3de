//! Tests how an operator watches an exchange on the web page, and decides on what is waiting.

use waybill_compat_tests::binary;
use waybill_compat_tests::browser::{Browser, ENTER};
use waybill_compat_tests::librdkafka::{commit, create_shared_topic, create_topic, keyed, produce, read_all, texts};
use waybill_compat_tests::network::{Data, Network};
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::{PASSWORD, hold_every_batch, run};

#[test]
#[ignore = "needs Chromium, Node.js and npm"]
fn an_operator_clicks_through_the_page() {
    let _turn = turn::take();
    let data = Data::run_by(binary::built());
    data.misbehave("");
    let network = data.start_secured(&[("acme", "alice", PASSWORD)]);
    let browser = Browser::start();
    create_shared_topic(network.kafka("acme"), "orders", 1, &[("waybill.pull", "lazy")]);
    produce(network.kafka("acme"), "orders", &[], &[keyed("k", Some("one book"))]);

    let address = format!("http://{}/", network.http("acme"));
    assert!(network.log().contains(&address), "{}", network.log());
    browser.open(&address);
    browser.wait_for("read-only");
    browser.wait_for("globex orders nothing Sent Received");
    browser.wait_for("globex partner orders 1 record");
    browser.follow("Network");
    browser.wait_for("globex core 1 of 1 up 1 topic");
    assert!(browser.text().contains("127.0.0.1:") && !browser.text().contains("127.0.0.1:0"), "{}", browser.text());
    a_delivery_and_its_receipt(&network, &browser);

    let web = &network.secured("acme").web;
    assert!(network.log().contains(&format!("https://{web}/")), "{}", network.log());
    browser.sign_in(web, "alice", PASSWORD);
    requests_are_approved_and_declined(&network, &browser);
    backlogs_show_records_time_and_trend(&network, &browser);
    a_partner_is_held_released_and_revoked(&browser);
    an_alert_is_marked_as_expected(&data, &network, &browser);
    held_batches_are_released_and_rejected(&data, &network, &browser);
    dev_takes_no_guests(&data, &browser);
    the_keyboard_is_enough(&browser);
    it_fits_a_phone_in_light_and_dark(web, &browser);
    assert_eq!(browser.errors(), Vec::<String>::new());

    network.kill();
    browser.wait_for("Offline");
}

fn a_delivery_and_its_receipt(network: &Network, browser: &Browser) {
    browser.follow("Topics");
    browser.follow("orders");
    browser.follow("Deliveries");
    browser.wait_for("Deliveries in partition 0");
    read_all(network.kafka("globex"), "orders", &[0], 1);
    browser.wait_for("globex received");
    browser.follow("Show receipt");
    browser.wait_for("Verified");
    browser.wait_for("globex had received it, and signed that the data is what was sent.");
    browser.fill("Offset", "7");
    browser.press("Verify");
    browser.wait_for("There is no receipt: offset 7 is not on the ledger");
}

fn requests_are_approved_and_declined(network: &Network, browser: &Browser) {
    run(network, "acme", &["access", "offer", "lab-*", "--description", "blood counts"]);
    browser.follow("Access");
    browser.wait_for("globex may read orders no end");
    browser.press_in("orders", "20");
    browser.wait_for("when it created the topic");
    run(network, "globex", &["access", "ask", "acme.lab-*", "--write", "--purpose", "corrections"]);
    browser.fill_in("corrections", "Reason", "read only, ");
    run(network, "globex", &["access", "ask", "acme.lab-*", "--purpose", "study 17"]);
    browser.wait_for("study 17");
    // The live update has kept the text and the focus.
    browser.type_keys(&format!("please{ENTER}"));
    browser.wait_for("corrections declined read only, please");

    browser.fill_in("study 17", "End date", "01312099");
    browser.press_in("study 17", "Approve");
    browser.wait_for("globex may read lab-* 2099-01-31 00:00 UTC");
    assert!(browser.text().contains("Signed by node 1 in block"));
    assert!(!browser.text().contains("Requests for access"));
}

fn backlogs_show_records_time_and_trend(network: &Network, browser: &Browser) {
    commit(network.kafka("acme"), "billing", "orders", &[0]);
    produce(network.kafka("acme"), "orders", &[], &[keyed("k", Some("two")), keyed("k", Some("three"))]);
    browser.follow("Backlogs");
    browser.wait_for("billing group orders 3 records");
    browser.wait_for("globex partner orders 2 records");
    let row = browser.run("return [...document.querySelector('tbody tr').cells].map((cell) => cell.innerText)");
    assert!(row[3].as_str().unwrap().ends_with(['s', 'n']), "seconds or minutes: {row}");
    assert!(["growing", "steady"].contains(&row[4].as_str().unwrap().trim()), "{row}");
}

fn a_partner_is_held_released_and_revoked(browser: &Browser) {
    for (button, done) in [("Release", "globex is released in orders"), ("Revoke", "are revoked")] {
        browser.follow("Topics");
        browser.follow("orders");
        browser.follow("Partners");
        browser.fill_in("globex", "Reason", "under review");
        browser.press("Hold globex");
        browser.follow("See the hold");
        browser.wait_for("under review globex already has partition 0 up to offset 0.");
        browser.press_in("under review", button);
        browser.wait_for(done);
        browser.wait_for("No partner is on hold.");
    }
    browser.follow("Access");
    assert!(!browser.text().contains("globex may read orders"));
}

fn an_alert_is_marked_as_expected(data: &Data, network: &Network, browser: &Browser) {
    browser.follow("Alerts");
    create_shared_topic(network.kafka("globex"), "prices", 1, &[]);
    data.misbehave("serve-wrong-bytes");
    eventually("connectors lie", LIMIT, || network.log().contains("serve-wrong-bytes").then_some(()));
    produce(network.kafka("globex"), "prices", &[], &[keyed("k", Some("one"))]);
    browser.press_in("wrong-payload", "Evidence");
    data.misbehave("");
    browser.wait_for("First seen");
    browser.press_in("wrong-payload", "Mark as expected");
    browser.wait_for("Marked as expected by alice");
}

fn held_batches_are_released_and_rejected(data: &Data, network: &Network, browser: &Browser) {
    create_topic(network.kafka("acme"), "payments", 1, &[]).unwrap();
    hold_every_batch(data, network, "acme", "payments", "needs a second look");
    for value in ["wrong", "right"] {
        produce(network.kafka("acme"), "payments", &[], &[keyed("k", Some(value))]);
    }
    browser.follow("Topics");
    browser.follow("payments");
    browser.follow("Settings");
    browser.wait_for("Contract review (");
    browser.follow("Holds");
    browser.wait_for("needs a second look");
    browser.press_in("offsets 0", "Reject");
    browser.wait_for("The batch at offset 0 of payments is rejected.");
    browser.press_in("offsets 1", "Release");
    browser.wait_for("No contract has quarantined a batch.");
    assert_eq!(texts(&read_all(network.kafka("acme"), "payments", &[0], 1)), ["right"]);
}

fn dev_takes_no_guests(data: &Data, browser: &Browser) {
    browser.follow("Network");
    browser.press("Invite");
    browser.fill("Organisation", "initech");
    browser.press("Create a code");
    browser.wait_for("takes no guests");
    let refused = binary::command(&["invite", "initech", "--data-dir"]).arg(data.path()).output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("`waybill dev` cannot be changed"), "{refused:?}");
}

fn the_keyboard_is_enough(browser: &Browser) {
    browser.follow("Overview");
    browser.tab_to("Topics");
    browser.wait_for("Throughput");
    browser.type_keys(&format!("/PAY{ENTER}"));
    browser.wait_until_gone("orders");
    browser.wait_for("payments");
    browser.tab_to("Skip to content");
    browser.tab_to("payments");
    browser.wait_for("Sequenced by");
}

fn it_fits_a_phone_in_light_and_dark(web: &str, browser: &Browser) {
    browser.set_screen(360, 740);
    for path in [
        "/",
        "/ui/topics",
        "/ui/topic?name=orders",
        "/ui/topic?name=orders&tab=deliveries",
        "/ui/topic?name=orders&tab=feed",
        "/ui/topic?name=orders&tab=settings",
        "/ui/partner?name=globex",
        "/ui/feeds",
        "/ui/holds",
        "/ui/find",
        "/ui/access",
        "/ui/alerts",
        "/ui/users",
        "/ui/groups",
        "/ui/group?name=billing",
        "/ui/records?topic=orders",
        "/ui/backlogs",
        "/ui/network",
        "/ui/receipt?topic=orders&partition=0&offset=0",
    ] {
        browser.open(&format!("https://{web}{path}"));
        assert_eq!(browser.run("return document.documentElement.scrollWidth"), 360, "{path}");
        assert_eq!(browser.accessibility_faults(), [""; 0], "{path}");
    }
    let red_of_the_background = |scheme| {
        browser.set_colour_scheme(scheme);
        browser.run("return Number(getComputedStyle(document.body).backgroundColor.match(/\\d+/)[0])").as_u64().unwrap()
    };
    assert!(red_of_the_background("light") > 200 && red_of_the_background("dark") < 50);
}
