//! Sets up two companies as the manual does: with `init`, `invite` and `join`, and then with TLS and a user each.

use std::fs;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose};
use waybill_compat_tests::command;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::network::Secured;
use waybill_compat_tests::wait::LIMIT;
use waybill_test_servers::free_port;

/// An organisation's name, and a user's name and password.
type User = (&'static str, &'static str, &'static str);

/// A company whose node runs, and its addresses.
pub struct Company {
    pub name: &'static str,
    pub machine: Machine,
    pub kafka: String,
    pub http: String,
    pub secured: Secured,
}

/// The first user's company founds a network, and the second one's joins as a member that only dials out.
pub fn founder_and_member([at_founder, at_member]: [User; 2]) -> [Company; 2] {
    let founder = Company::start(&format!("init {}", at_founder.0), true, at_founder);
    let code = founder.machine.invite(at_member.0);
    let member = Company::start(&format!("join {code}"), false, at_member);
    [founder, member]
}

impl Company {
    /// `set_up` is the command that makes its node.
    fn start(set_up: &str, has_address: bool, (name, user, password): User) -> Self {
        let mut machine = Machine::default();
        machine.says(&format!("{set_up} {}", machine.flags(has_address)));
        let secured = add_secured_listeners(&machine);
        machine.start();
        command::run(&mut machine.command(&format!("password {user}")), password.as_bytes(), LIMIT)
            .expect_success("waybill password");
        Self { name, kafka: machine.kafka(), http: machine.http(), secured, machine }
    }
}

fn add_secured_listeners(machine: &Machine) -> Secured {
    let (authority, keystore) = certificates();
    let ca = machine.path("ca.pem");
    fs::write(&ca, authority).expect("a file of ours");
    fs::write(machine.path("node/keystore.pem"), keystore).expect("a file of ours");

    let [ssl, sasl_plaintext, sasl_ssl] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let listeners = format!("SSL://{ssl},SASL_PLAINTEXT://{sasl_plaintext},SASL_SSL://{sasl_ssl}");
    let secured = format!("\nssl.keystore.location = \"keystore.pem\"\nlisteners = \"{listeners},");
    let path = machine.path("node/node.toml");
    let config = fs::read_to_string(&path).expect("a configuration");
    fs::write(path, config.replacen("\nlisteners = \"", &secured, 1)).expect("a file of ours");
    Secured { ssl, sasl_plaintext, sasl_ssl, web: String::new(), ca }
}

/// A new authority's certificate, and a key store that it has issued for 127.0.0.1, both as PEM.
fn certificates() -> (String, String) {
    let mut authority = CertificateParams::default();
    authority.distinguished_name.push(DnType::CommonName, "Authority");
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let authority =
        CertifiedIssuer::self_signed(authority, KeyPair::generate().expect("a key")).expect("a certificate");

    let mut server = CertificateParams::new(["127.0.0.1", "localhost"].map(String::from)).expect("valid names");
    // Python 3.13 and later demand it.
    server.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate().expect("a key");
    let certificate = server.signed_by(&key, &authority).expect("a certificate");
    (authority.pem(), key.serialize_pem() + &certificate.pem())
}
