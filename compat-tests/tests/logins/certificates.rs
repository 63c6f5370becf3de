//! Tests client certificates at a running node, while its operator changes the lists, the rules and the authorities.

use std::fs;
use std::time::{Duration, UNIX_EPOCH};
use waybill_compat_tests::audit_log;

use rustls::version::{TLS12, TLS13};
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::company::{Company, subject};
use super::peer::{Peer, tls};

#[test]
fn certificates_name_users_until_they_are_withdrawn() {
    let company = Company::alone();
    company.configure(
        "ssl.client.auth = 'requested'\nssl.truststore.location = 'trusted.pem'\nssl.crl.location = 'crl.pem'\n\
         super.users = 'User:CN=admin,O=Acme\\, Inc.'\nallow.everyone.if.no.acl.found = false",
    );
    fs::copy(company.file("ca.pem"), company.file("trusted.pem")).unwrap();
    company.revoke(&[]);
    for (name, serial) in [("admin", 2), ("Alice", 3), ("Bob", 4)] {
        company.issue(name, subject(name, serial));
    }
    let other = rcgen::generate_simple_self_signed(["stranger".into()]).unwrap();
    company.write("stranger", &(other.signing_key.serialize_pem() + &other.cert.pem()));
    let nodes = company.organisations.start();
    let reload = || {
        let count = || company.log().matches("the trust store was").count();
        let before = count();
        nodes[0].reload();
        eventually("the node reloads", LIMIT, || (count() > before).then_some(()));
    };
    let ssl = company.listener("SSL");
    let connect = |file| Peer::secure(&ssl, &tls(&company, file, &TLS13));
    let principal = |file| connect(file).principal();

    let mut alice = connect(Some("Alice"));
    let mut anonymous = connect(None);
    assert_eq!(alice.principal().unwrap(), r"User:CN=Alice,O=Acme\, Inc.");
    assert_eq!(anonymous.principal().unwrap(), "User:ANONYMOUS");
    assert_eq!(principal(Some("admin")).unwrap(), "allowed");
    assert_eq!(principal(Some("stranger")), None);
    commands_log_in(&company);
    for (user, outcome) in [("User:CN=Alice,O=Acme\\, Inc.", "done"), ("User:CN=rcgen self signed cert", "failed")] {
        let line = serde_json::json!({"event": "login", "action": "SSL", "user": user, "outcome": outcome});
        eventually("the login's line", LIMIT, || audit_log::lines(&company.organisations.data("acme"), &line).pop());
    }

    let mut brief = subject("Carol", 5);
    brief.not_after = rcgen::date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().unwrap() + Duration::from_secs(20);
    company.issue("Carol", brief);
    let mut carol = connect(Some("Carol"));
    assert!(carol.principal().is_some());

    // A revocation ends open connections and leaves no session to resume, even if the configuration has a mistake.
    let bobs = [&TLS12, &TLS13].map(|version| tls(&company, Some("Bob"), version));
    let mut open = bobs.each_ref().map(|tls| Peer::secure(&ssl, tls));
    assert!(open.iter_mut().all(|peer| peer.principal().is_some()));
    open[1].hand_over();
    company.revoke(&[4]);
    company.reconfigure("ssl.client.auth", "ssl.client.aut");
    reload();
    open.iter_mut().for_each(Peer::wait_until_closed);
    assert!(bobs.iter().all(|tls| Peer::secure(&ssl, tls).principal().is_none()));
    company.wait_for_log(
        r#"user="CN=Bob,O=Acme\\, Inc." mechanism="SSL" is_repeated=false reason="the certificate is revoked""#,
    );
    assert!(
        company.command("SSL", "ssl.keystore.location=acme/Bob", "s3 key list").stderr.contains("CertificateRevoked")
    );
    assert!(alice.principal().is_some() && anonymous.principal().is_some());
    carol.wait_until_closed();

    // A damaged list changes nothing.
    company.reconfigure("ssl.client.aut = 'requested'", "ssl.client.auth = 'required'");
    company.write("crl.pem", "<html>");
    reload();
    assert!(principal(Some("Bob")).is_none() && principal(None).is_some());

    company.revoke(&[4]);
    company.configure("ssl.principal.mapping.rules = 'RULE:^CN=([A-Z].*?),O=.*$/$1/L'");
    company.configure("listener.name.sasl_ssl.ssl.client.auth = 'required'");
    reload();
    [alice, anonymous].iter_mut().for_each(Peer::wait_until_closed);
    assert_eq!([Some("Alice"), Some("admin"), None].map(principal), [Some("User:alice".into()), None, None]);
    for (protocol, properties, expected) in [
        ("SSL", "", "requires a client certificate"),
        ("SASL_SSL", "", "requires a client certificate"),
        ("SASL_SSL", "ssl.keystore.location=acme/admin", "check the name and the password"),
    ] {
        let properties = format!("{properties}\nsasl.mechanism=PLAIN\nsasl.username=root\nsasl.password=none");
        let refused = company.command(protocol, &properties, "s3 key list").stderr;
        assert!(refused.contains(expected), "{protocol}: {refused}");
    }

    let mut alice = connect(Some("Alice"));
    assert!(alice.principal().is_some());
    company.write("trusted.pem", &other.cert.pem());
    company.reconfigure("crl.pem", "");
    reload();
    alice.wait_until_closed();
    assert_eq!(principal(Some("Alice")), None);
}

/// With the keys of Java and of librdkafka. Only a super user may list everybody's keys here.
fn commands_log_in(company: &Company) {
    let pem = fs::read_to_string(company.file("admin")).unwrap().replace('\n', " \\\n ");
    for properties in [
        "ssl.keystore.location=acme/admin",
        "ssl.certificate.location=acme/admin\nssl.key.location=acme/admin",
        &format!("ssl.keystore.key={pem}\nssl.keystore.certificate.chain={pem}"),
    ] {
        company.command("SSL", properties, "s3 key list --all").expect_success(properties);
    }
    let refused = company.command("SSL", "ssl.keystore.location=acme/Alice", "s3 key list --all").stderr;
    assert!(refused.contains("User:CN=Alice"), "{refused}");
}
