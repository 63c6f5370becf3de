//! Tests that markup is shown as text, in every field that a partner or one of our own clients controls.

use waybill_compat_tests::browser::Browser;
use waybill_compat_tests::librdkafka::{commit, create_shared_topic, create_topic, keyed, produce};
use waybill_compat_tests::network::Data;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire;
use waybill_compat_tests::{binary, http, turn};

use super::{PASSWORD, hold_every_batch, run};

/// Leaves an attribute or an element, and would make elements that the page never has.
fn markup(field: &str) -> String {
    format!("\"'></bdi></title><i>{field}</i><script>alert(1)</script><img src=x onerror=alert(1)>&amp;")
}

#[test]
#[ignore = "needs Chromium"]
fn markup_stays_text() {
    let _turn = turn::take();
    let data = Data::run_by(binary::built());
    let user = markup("user");
    data.misbehave("");
    let network = data.start_secured(&[("acme", &user, PASSWORD)]);
    let acme = network.kafka("acme");
    let globex = network.kafka("globex");
    let web = &network.secured("acme").web;
    let browser = Browser::start();
    let shows = |texts: &[String]| {
        texts.iter().for_each(|text| browser.wait_for(text));
        let injected = "return document.querySelectorAll('i, body script, img:not(.brand img), [onerror]').length";
        assert_eq!(browser.run(injected), 0, "{texts:?}");
    };
    let open = |path: &str| browser.open(&format!("https://{web}{path}"));

    // Names of topics cannot have markup at all.
    assert!(create_topic(globex, "<i>topic</i>", 1, &[]).is_err());
    let mut offer =
        binary::command(&["access", "offer", "<i>*", "--description", "", "--node", network.http("globex")]);
    assert!(!offer.output().unwrap().status.success());

    // The page is open before the texts exist, so they arrive by live updates first.
    browser.sign_in(web, &user, PASSWORD);
    open("/ui/access");
    run(&network, "acme", &["access", "offer", "lab-*", "--description", "ours"]);
    run(&network, "globex", &["access", "offer", "price-*", "--description", &markup("description")]);
    run(&network, "globex", &["access", "ask", "acme.lab-*", "--purpose", &markup("purpose")]);
    run(&network, "acme", &["access", "ask", "globex.price-*", "--purpose", "ours"]);
    run(&network, "globex", &["access", "decline", "acme", "price-*", "--reason", &markup("decline")]);
    wire::set_read_acl(acme, &format!("User:{}", markup("principal")), &markup("resource"), true);
    let on_access = ["user", "description", "purpose", "decline"].map(markup);
    shows(&on_access);
    open("/ui/access");
    shows(&on_access);
    open("/ui/users");
    shows(&["principal", "resource"].map(markup));

    create_shared_topic(globex, "invoices", 1, &[("waybill.pull", "lazy")]);
    hold_every_batch(&data, &network, "globex", "invoices", &markup("contract"));
    produce(globex, "invoices", &[], &[keyed("k", Some("one"))]);
    run(&network, "globex", &["hold", "place", "acme", "--topic", "invoices", "--reason", &markup("hold")]);
    open("/ui/holds");
    shows(&["contract", "hold"].map(markup));

    create_topic(acme, "orders", 1, &[]).unwrap();
    commit(acme, &markup("group"), "orders", &[0]);
    open("/ui/backlogs");
    shows(&[markup("group")]);
    open("/ui/groups");
    browser.follow(&markup("group"));
    shows(&[markup("group"), "Committed".into()]);
    let mut record = keyed(&markup("key"), Some(&markup("value")));
    record.headers.push((markup("name"), Some(markup("header").into())));
    produce(acme, "orders", &[], &[record]);
    open("/ui/records?topic=orders");
    shows(&["key", "value", "name", "header"].map(markup));

    // Receipts quote other people's text as Rust's `Debug` does.
    let quoted = |field| format!("{:?}", markup(field));
    let batch = ["--topic", "invoices", "--partition", "0", "--offsets", "0", "--reason"];
    run(&network, "globex", &[&["contract", "release"], &batch[..], &[&markup("release")]].concat());
    run(&network, "globex", &[&["payload", "erase"], &batch[..], &[&markup("erasure")]].concat());
    open("/ui/receipt?topic=invoices&partition=0&offset=0");
    shows(&["release", "erasure"].map(quoted));

    data.misbehave("refuse-pulls");
    eventually("connectors refuse", LIMIT, || network.log().contains("refuse-pulls").then_some(()));
    create_shared_topic(globex, "late", 1, &[("waybill.delivery.deadline.ms", "1000")]);
    produce(globex, "late", &[], &[keyed("k", Some("one"))]);
    eventually("acme claims the batch", LIMIT, || {
        wire::ask(acme, wire::FETCH_VERSION, &wire::limited_fetch_request("late", 0, 0, 100, 1));
        http::get(network.http("globex"), "/v1/delivery/late")?.1.contains("acme has made claims").then_some(())
    });
    let claim = ["delivery", "answer", "--topic", "late", "--partition", "0", "--offsets", "0", "--reader", "acme"];
    run(&network, "globex", &[&claim[..], &["--text", &markup("answer")]].concat());
    open("/ui/receipt?topic=late&partition=0&offset=0");
    shows(&[quoted("answer")]);

    // A link can carry markup too.
    browser.fill("Topic", &markup("link"));
    browser.press("Verify");
    shows(&[format!("There is no topic “{}”", markup("link"))]);
    assert_eq!(browser.errors(), Vec::<String>::new());

    // Should escaping ever fail, the content security policy still stops scripts.
    let inline = "const button = document.createElement('button');
        try { button.setAttribute('onclick', 'window.ran = true'); } catch {}
        button.click();
        return window.ran === true";
    assert_eq!(browser.run(inline), false);
}
