//! Tests `waybill secure`, and the nodes that join a secured organisation.
//!
//! `matrix::production` tests the same under systemd.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use kafka_protocol::messages::FindCoordinatorRequest;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use serde_json::Value;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::login::Login;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{command, disk, http, turn, wire};
use waybill_test_servers::HeldPort;

/// The ports that `waybill secure` opens on one machine.
#[derive(Default)]
struct SecurePorts([HeldPort; 2]);

impl SecurePorts {
    fn flags(&self) -> String {
        format!("--port {} --web-port {}", self.0[0].number(), self.0[1].number())
    }

    fn kafka(&self) -> String {
        format!("127.0.0.1:{}", self.0[0].number())
    }
}

fn json(machine: &Machine, words: &str) -> Value {
    serde_json::from_slice(&machine.run(&format!("{words} --json")).expect_success(words).stdout).expect("JSON")
}

fn unsafe_kinds(report: &Value) -> Vec<&str> {
    report["unsafe"].as_array().expect("a list").iter().map(|found| found["kind"].as_str().expect("a name")).collect()
}

fn logs_in(listener: &str, ca: &Path, user: &str, password: &str) -> bool {
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    Login { mechanism: "SCRAM-SHA-512", user, password }.is_accepted_over_tls(listener, ca, now_s)
}

fn restart(machine: &mut Machine) {
    machine.terminate();
    machine.start();
}

fn append(machine: &Machine, lines: &str) {
    let file = machine.path("node/node.toml");
    fs::write(&file, fs::read_to_string(&file).unwrap() + lines).unwrap();
}

#[test]
fn a_secured_node_keeps_its_exchange_and_lets_nobody_in_without_a_login() {
    let _turn = turn::take();
    let mut acme = Machine::founder("acme");
    let ports = SecurePorts::default();
    let globex = Machine::guest(&acme.invite("globex"), false);
    acme.trade("globex", &globex, "orders");
    let at_first =
        ["anonymous-clients", "anonymous-super-user", "open-without-acl", "open-http-port", "root-online", "no-backup"];
    assert_eq!(unsafe_kinds(&acme.status()), at_first);
    assert_eq!(unsafe_kinds(&json(&acme, "config check")), at_first);
    acme.shows("Unsafe for production");

    let secured = json(&acme, &format!("secure {}", ports.flags()));
    let password = secured["password"].as_str().unwrap();
    let ca = acme.path("node/tls/ca.pem");
    assert_eq!(secured["properties"], fs::read_to_string(acme.path("node/admin.properties")).unwrap());
    restart(&mut acme);
    eventually("the administrator exists", LIMIT, || (!acme.path("node/admin.pending").exists()).then_some(()));
    assert!(logs_in(&ports.kafka(), &ca, "admin", password) && !logs_in(&ports.kafka(), &ca, "admin", "guessed"));
    assert!(TcpStream::connect(acme.kafka()).is_err(), "the plain listener is closed");
    for file in ["admin.properties", "admin-java.properties", "http.token", "tls/issuer.pem"] {
        assert_eq!(acme.path("node").join(file).metadata().unwrap().mode() & 0o077, 0, "{file}");
    }

    // Loopback gives no rights. The node's files do.
    let status_of = |answer: Option<(u16, String)>| answer.expect("an answer").0;
    for path in ["/", "/ui/topics", "/v1/status", "/v1/receipts/orders/0/0", "/events"] {
        assert_eq!(status_of(http::get(&acme.http(), path)), 403, "{path}");
        assert_eq!(status_of(http::get_with(&acme.http(), path, "Authorization: Bearer guessed")), 403, "{path}");
    }
    assert_eq!(status_of(http::post(&acme.http(), "/v1/access", "{}")), 403);
    assert!(["/livez", "/readyz", "/metrics"].iter().all(|path| status_of(http::get(&acme.http(), path)) == 200));
    let token = format!("Authorization: Bearer {}", fs::read_to_string(acme.path("node/http.token")).unwrap().trim());
    assert_eq!(status_of(http::get_with(&acme.http(), "/v1/status", &token)), 200);
    acme.refuses(&format!("status --node {}", acme.http()), "http.token.file");
    fs::write(acme.path("order.txt"), "one book").unwrap();
    acme.says("access grant globex documents");
    acme.says("file send documents order.txt --wait");
    acme.says("backup backup");
    fs::rename(acme.path("node/root"), acme.path("root")).unwrap();
    assert_eq!(unsafe_kinds(&acme.status()), [""; 0]);

    // Whoever takes the port of a stopped node does not get the token.
    acme.terminate();
    let squatter = TcpListener::bind(acme.http()).unwrap();
    let asking = acme.spawn("access");
    let mut requests = BufReader::new(squatter.accept().unwrap().0);
    for _ in 0..2 {
        let head: Vec<_> = requests.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
        assert!(head[0].starts_with("GET ") && !head.concat().to_lowercase().contains("bearer"), "{head:?}");
        requests.get_mut().write_all(b"HTTP/1.1 200 OK\r\nwaybill-proof: 00\r\ncontent-length: 0\r\n\r\n").unwrap();
    }
    drop((asking, requests, squatter));
    acme.start();

    // Repeated, it changes nothing. A password that is changed stays so, and a lost one is replaced.
    let before = fs::read(acme.path("node/node.toml")).unwrap();
    let again = json(&acme, "secure");
    assert!(again["password"].is_null() && !again.to_string().contains(password), "{again}");
    assert_eq!(fs::read(acme.path("node/node.toml")).unwrap(), before);
    command::run(&mut acme.command("password admin"), b"open sesame\n", LIMIT).expect_success("password");
    restart(&mut acme);
    assert!(logs_in(&ports.kafka(), &ca, "admin", "open sesame"));
    acme.says("file ls documents");
    let renewed = json(&acme, "secure --new-password");
    restart(&mut acme);
    eventually("the password is set", LIMIT, || (!acme.path("node/admin.pending").exists()).then_some(()));
    let renewed = renewed["password"].as_str().unwrap();
    assert!(logs_in(&ports.kafka(), &ca, "admin", renewed));

    // The successor of a lost node is as secure, and its clients need nothing new.
    acme.says("backup backup");
    acme.kill();
    fs::rename(acme.path("node"), acme.path("lost")).unwrap();
    acme.says("restore backup --root root --dir node");
    acme.start();
    assert!(logs_in(&ports.kafka(), &acme.path("lost/tls/ca.pem"), "admin", renewed));
    assert_eq!(status_of(http::get(&acme.http(), "/v1/status")), 403);
    assert!(json(&acme, "secure")["password"].is_null());
    assert_eq!(fs::read(&ca).unwrap(), fs::read(acme.path("lost/tls/ca.pem")).unwrap());
}

#[test]
fn a_further_node_inherits_the_settings_and_a_partner_does_not() {
    let _turn = turn::take();
    let mut first = Machine::default();
    let ports = SecurePorts::default();
    first.says(&format!("init acme {}", first.flags(true)));
    fs::write(first.path("password"), "open sesame\r\n").unwrap();
    let said = first.says(&format!("secure --admin olga --password-file password {}", ports.flags()));
    assert!(!said.contains("sesame"), "{said}");
    append(&first, "num.partitions = 3\naudit.log.dir = '../audit'\n\n[[sink]]\ntopic = 'documents'\npath = '../in'\n");
    first.variables.push(("WAYBILL_GROUP_MAX_SIZE", "77".into()));
    first.start();

    let mut second = Machine::default();
    second.says(&format!("join {} {}", first.invite("acme"), second.flags(true)));
    // As a script for release 0.3 would.
    append(&second, "num.partitions = 3\n");
    second.start();
    let config = fs::read_to_string(second.path("node/node.toml")).unwrap();
    for inherited in ["partitions\" = 3", "max.size\" = 77", "super.users = \"User:olga\"", "acl.found\" = false"] {
        assert!(config.contains(inherited), "{inherited}:\n{config}");
    }
    assert!(!config.contains("sink") && !config.contains("audit"), "{config}");
    assert_ne!(fs::read(second.path("node/http.token")).unwrap(), fs::read(first.path("node/http.token")).unwrap());
    assert_eq!(second.status()["listeners"][0], second.kafka());
    assert_eq!(unsafe_kinds(&second.status()), ["no-backup"]);
    second.node().prints("accepting Kafka clients");
    assert!(logs_in(&second.kafka(), &first.path("node/tls/ca.pem"), "olga", "open sesame"));
    second.refuses("topic list", "--command-config");
    // A password that is given to its commands changes nobody's, even if it is wrong.
    for (password, is_right) in [("open says me", false), ("open sesame", true)] {
        fs::write(second.path("password"), password).unwrap();
        second.says("secure --password-file password");
        assert!(!second.path("node/admin.pending").exists());
        assert_eq!(second.run("topic list").status.success(), is_right);
    }

    let globex = Machine::guest(&first.invite("globex"), false);
    let config = fs::read_to_string(globex.path("node/node.toml")).unwrap();
    assert!(!config.contains("olga") && !globex.path("node/tls").exists(), "{config}");
}

#[test]
fn a_certificate_of_the_companys_own_ca_is_reloaded_when_its_files_change() {
    let _turn = turn::take();
    let mut acme = Machine::default();
    let ports = SecurePorts::default();
    acme.says(&format!("init acme {}", acme.flags(true)));
    // As in Kubernetes, the files are links into a folder that is replaced as a whole.
    let issue = |machine: &Machine, version: &str| {
        let mut parameters = CertificateParams::default();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.distinguished_name.push(rcgen::DnType::CommonName, version);
        let authority = CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap();
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new(["127.0.0.1".into()]).unwrap().signed_by(&key, &authority).unwrap();
        fs::create_dir(machine.path(version)).unwrap();
        for (name, pem) in
            [("ca.crt", authority.pem()), ("tls.crt", certificate.pem()), ("tls.key", key.serialize_pem())]
        {
            fs::write(machine.path(version).join(name), pem).unwrap();
        }
        symlink(version, machine.path("next")).unwrap();
        fs::rename(machine.path("next"), machine.path("secret")).unwrap();
    };
    issue(&acme, "january");
    let secure = format!("secure --keystore secret/tls.crt --key secret/tls.key --ca secret/ca.crt {}", ports.flags());
    let before = fs::read(acme.path("node/node.toml")).unwrap();
    acme.refuses(&format!("{secure} --host kafka.acme.example"), "the certificate is not for kafka.acme.example");
    acme.refuses("secure --keystore secret/tls.crt", "it has no private key");
    assert!(fs::read(acme.path("node/node.toml")).unwrap() == before && !acme.path("node/admin.pending").exists());
    let secured = json(&acme, &secure);
    let password = secured["password"].as_str().unwrap();
    acme.start();
    acme.node().prints("the administrator's password is set");
    acme.node().prints("accepting Kafka clients");
    assert!(logs_in(&ports.kafka(), &acme.path("january/ca.crt"), "admin", password));

    issue(&acme, "april");
    acme.node().prints("the certificate was reloaded");
    assert!(logs_in(&ports.kafka(), &acme.path("april/ca.crt"), "admin", password));
    fs::write(acme.path("april/tls.crt"), "").unwrap();
    acme.node().prints("keeping the old one");
    assert!(logs_in(&ports.kafka(), &acme.path("april/ca.crt"), "admin", password));

    fs::remove_dir_all(acme.path("april")).unwrap();
    issue(&acme, "july");
    let second = Machine::default();
    let said = second.says(&format!("join {} {}", acme.invite("acme"), second.flags(true)));
    assert!(said.contains("add --keystore FILE"), "{said}");
    let july = fs::read_to_string(acme.path("july/tls.key")).unwrap();
    let key = july.lines().nth(1).unwrap().as_bytes().to_vec();
    assert_eq!(disk::found(second.harness().path(), &[key]).len(), 0);
}

/// As if each of two machines had the tutorial's listener on its own 127.0.0.1:9092.
#[test]
fn a_client_is_told_when_its_coordinator_is_out_of_reach() {
    let _turn = turn::take();
    let first = Machine::founder("acme");
    let mut second = Machine::default();
    second.says(&format!("join {} {}", first.invite("acme"), second.flags(true)));
    second.variables.push(("WAYBILL_ADVERTISED_LISTENERS", format!("PLAINTEXT://{}", first.kafka())));
    second.start();
    second.node().prints("accepting Kafka clients");

    // The two share their users, so neither may make up a password unasked.
    second.refuses("secure", "--password-file");

    let ask = |node: &Machine| {
        let found = wire::ask(&node.kafka(), 1, &FindCoordinatorRequest::default().with_key("billing".into()));
        (found.error_code, found.error_message.unwrap_or_default().to_string())
    };
    let message = eventually("the coordinator names itself, and the other node refuses", LIMIT, || {
        let mut answers = [&first, &second].map(ask);
        answers.sort();
        let [(0, _), (31, message)] = answers else { return None };
        Some(message)
    });
    assert!(message.contains("run `waybill secure` on each node"), "{message}");
}

#[test]
fn no_command_reports_a_login_that_will_not_work() {
    let _turn = turn::take();
    let mut acme = Machine::founder("acme");
    let ports = SecurePorts::default();
    acme.says(&format!("secure {}", ports.flags()));
    restart(&mut acme);
    let set = |machine: &Machine, words: &str, password: &str| {
        command::run(&mut machine.command(&format!("password admin {words}")), password.as_bytes(), LIMIT)
    };
    eventually("the administrator exists", LIMIT, || acme.run("topic list").status.success().then_some(()));
    assert!(set(&acme, "", "secret \n").stderr.contains("a space at either end"));

    // The note that `--new-password` leaves for the next start must not undo a later change.
    fs::copy(acme.path("node/admin.properties"), acme.path("earlier.properties")).unwrap();
    acme.says("secure --new-password");
    fs::copy(acme.path("earlier.properties"), acme.path("node/admin.properties")).unwrap();
    set(&acme, "", "chosen\n").expect_success("a new password");
    assert!(!acme.path("node/admin.pending").exists());

    fs::write(acme.path("wrong"), "another").unwrap();
    assert!(acme.says("secure --password-file wrong").contains("was not checked"));
}
