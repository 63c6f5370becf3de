//! Tests files on the web page, in Chromium.

use waybill_compat_tests::browser::{Browser, ENTER};
use waybill_compat_tests::network::Data;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, command, http, turn, wire};

use super::{MIB, User, content};

const MARKUP: &str = "\"'><i>x&amp;#?+%41<img src=x onerror=alert(1)>";

#[test]
#[ignore = "needs Chromium"]
fn readers_see_files_and_get_their_receipts() {
    let _turn = turn::take();
    let data = Data::new();
    let network = data.start_secured(&[("globex", "alice", "open-sesame")]);
    let acme = User::at(network.kafka("acme"));
    let web = &network.secured("globex").web;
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

    let certificate = "return fetch(document.querySelector('a[href$=\"html=yes\"]').href).then(it => it.text())";
    acme.write("r", browser.run(certificate).as_str().unwrap());
    let verified = command::run(&mut verify, &[], LIMIT).expect_success("verify the certificate");
    assert!(verified.stderr.contains("page is unchanged"));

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

#[test]
#[ignore = "needs Chromium"]
fn the_page_uploads_files_and_downloads_them_as_attachments() {
    const NAME: &str = "請求書 März; 100%.html";
    let _turn = turn::take();
    let data = Data::new();
    let network = data.start_secured(&[("acme", "alice", "open-sesame")]);
    let acme = User::at(network.kafka("acme"));
    let web = &network.secured("acme").web;
    let bytes = [MARKUP.as_bytes(), &content(9 * MIB, 1)].concat();
    acme.write(NAME, &bytes);
    (0..55).for_each(|number| acme.write(&format!("scans/{number:02}.tif"), "scan"));
    acme.succeeds("send drop scans", "Sent");

    let browser = Browser::start();
    browser.save_downloads_in(&acme.path("saved"));
    browser.sign_in(web, "alice", "open-sesame");
    browser.open(&format!("https://{web}/ui/topic?name=drop&prefix=in/"));
    browser.press("Upload files");
    browser.choose("Files", acme.path(NAME).to_str().unwrap());
    browser.press("Send");
    browser.wait_for(&format!("Sent {NAME} to globex."));
    browser.wait_for(&format!("in/{NAME}"));
    browser.press("Download");
    let saved = || std::fs::read(acme.path("saved").join(NAME)).ok().filter(|saved| !saved.is_empty());
    assert!(eventually("the download", LIMIT, saved) == bytes);

    browser.follow("All files");
    browser.follow("File log");
    browser.wait_for("received by globex");
    assert!(browser.text().contains("scans/06.tif") && !browser.text().contains("scans/05.tif"));
    browser.follow("Earlier versions");
    browser.wait_for("scans/05.tif");
    assert!(!browser.text().contains("scans/06.tif"));
    assert_eq!(browser.errors(), [""; 0]);

    let token = browser.run("return document.querySelector('[name=token]').value");
    let token = token.as_str().unwrap();
    let upload = |token: &str, size: usize| {
        let form = format!("new URLSearchParams({{token: '{token}', topic: 'drop', name: 'broken', size: {size}}})");
        let request = format!("{{method: 'POST', headers: {{'Waybill-Form': {form}}}, body: new Uint8Array(3 << 20)}}");
        browser.run(&format!("return fetch('/ui/file/upload', {request}).then(it => it.status, () => 0)"))
    };
    let offset = &acme.list("drop scans/")[0]["offset"];
    let download = |token: &str| {
        let request = format!(
            "{{method: 'POST', body: new URLSearchParams({{token: '{token}', topic: 'drop', offset: {offset}}})}}"
        );
        browser.run(&format!("return fetch('/ui/file/download', {request}).then(it => it.text())")).to_string()
    };
    assert_eq!(download(token), "\"scan\"");
    assert!(download("other").contains("lacks this session's token"));
    assert_ne!(upload("other", 3 * MIB), 201);
    assert_eq!(upload(token, 4 * MIB), 409);
    // The topic's first ACL takes all others' permissions away.
    wire::set_read_acl(&acme.server, "User:ANONYMOUS", "drop", true);
    assert_eq!(upload(token, 3 * MIB), 403);
    wire::set_write_acl(&acme.server, "User:alice", "drop", true);
    assert!(download(token).contains("may not Read"));
    assert!(acme.list("drop broken --versions").is_empty());

    let (_, page) = http::get(network.http("acme"), "/ui/file/log?topic=drop").unwrap();
    assert!(page.contains("only to users who have signed in") && !page.contains("scans"), "{page}");
    assert!(!network.log().contains("März"));
}
