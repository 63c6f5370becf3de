//! Tests signing in to the web page through the provider, in a browser.

use waybill_compat_tests::browser::Browser;
use waybill_compat_tests::librdkafka::create_topic;
use waybill_compat_tests::wire;

use super::company::Company;

const LINK: &str = "Continue with single sign-on";
const FAILED: &str = "The sign-in has failed";

#[test]
#[ignore = "needs Chromium, Node.js and npm"]
fn people_sign_in_through_the_provider() {
    let company = Company::alone();
    company.trust_provider();
    company.write("page.secret", "page: 100% +secret\r\n");
    company.configure(&format!(
        "web.listener = '{}'\nweb.oidc.client.id = 'page'\nweb.oidc.client.secret.file = 'page.secret'\n\
         sasl.enabled.mechanisms = 'OAUTHBEARER'\n\
         super.users = 'User:ANONYMOUS;User:root'\nallow.everyone.if.no.acl.found = false",
        company.listener("web")
    ));
    let _nodes = company.organisations.start();
    let browser = Browser::start();
    let plain = company.listener("PLAINTEXT");
    for topic in ["orders", "salaries"] {
        create_topic(&plain, topic, 1, &[]).unwrap();
    }
    wire::set_read_acl(&plain, "User:oidc:root", "orders", true);
    let open = |path: &str| browser.open(&format!("{}{path}", company.page()));
    let sign_in = |name| {
        browser.follow(LINK);
        browser.fill("Name", name);
        browser.press("Go on");
    };

    open("/ui/topics");
    assert!(!browser.text().contains("Password"));
    browser.follow(LINK);
    browser.wait_for("The provider cannot be asked");
    let _provider = company.start_provider("first");
    browser.errors();

    // It ends on the page that was asked for, with that user's permissions and not the super user's.
    sign_in("root");
    browser.wait_for("oidc:root Sign out");
    browser.wait_for("orders");
    assert!(!browser.text().contains("salaries"));
    assert_eq!(browser.run("return location.pathname"), "/ui/topics");
    let cookies = browser.cookies();
    assert!(cookies.as_array().unwrap().len() == 1 && cookies[0]["sameSite"] == "Strict", "{cookies}");
    assert!(!browser.errors().concat().contains("Content Security Policy"));
    browser.press("Sign out");
    browser.wait_for(LINK);

    // Without a name the provider refuses.
    sign_in("");
    browser.wait_for(FAILED);
    company.wait_for_log("the provider has refused: access_denied");

    // A request that somebody has altered on its way gives a code that does not sign in.
    for (field, reason) in [
        ("state", "did not begin in this browser"),
        ("nonce", "belongs to another sign-in"),
        ("code_challenge", "invalid_grant"),
    ] {
        browser.follow(LINK);
        let asked = browser.run("return document.querySelector('a').href");
        let (before, after) = asked.as_str().unwrap().split_once(&format!("&{field}=")).unwrap();
        browser.open(&format!("{before}&{field}=AAAAAAAA{}", &after[8..]));
        browser.fill("Name", "root");
        browser.press("Go on");
        browser.wait_for(FAILED);
        company.wait_for_log(reason);
    }

    // This user's ID token lasts for seconds.
    let browser = Browser::start();
    browser.open(&company.page());
    browser.follow(LINK);
    browser.fill("Name", "visitor");
    browser.press("Go on");
    browser.wait_for("oidc:visitor Sign out");
    browser.wait_for(LINK);
}
