//! Tests `--command-config` with the files that people already have, and what ACLs let each user do.

use std::fs;

use rdkafka::mocking::MockCluster;
use waybill_compat_tests::network::{Data, Network};
use waybill_compat_tests::organisations::free_port;
use waybill_compat_tests::{turn, wire};

use super::valve::Valve;
use super::{MIB, User, content};

const PASSWORD: &str = r#"sésame "x";\n#"#;
/// With the escapes of both the properties and the login.
const JAAS: &str = r#"sasl.jaas.config = org.apache.kafka.common.security.scram.ScramLoginModule required \
    username="alice" \
    password="s\u00e9same \\"x\\";\\\\n#";"#;

#[test]
fn commands_log_in_as_kafkas_clients_do() {
    let _turn = turn::take();
    let data = Data::new();
    let network = data.start_secured(&[("acme", "alice", PASSWORD), ("acme", "cn=bob,o=acme", PASSWORD)]);
    let doors = network.secured("acme");
    let ca = doors.ca.display();
    let java = format!(
        "# acme\nsecurity.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n{JAAS}\nssl.truststore.type=PEM\nssl.truststore.location={ca}\nacks=all\n"
    );
    let librdkafka = format!(
        "security.protocol=sasl_ssl\nsasl.mechanisms=SCRAM-SHA-256\nsasl.username=cn=bob,o=acme\nsasl.password={PASSWORD}\nssl.ca.location={ca}\n"
    );
    acls_apply(&network, &user(&doors.sasl_ssl, &java), &user(&doors.sasl_ssl, &librdkafka));

    let inline = fs::read_to_string(&doors.ca).unwrap().replace('\n', " \\\n  ");
    let notepad = format!("\u{feff}{}", java.replace('\n', "\r\n"));
    for user in [
        user(&doors.sasl_ssl, &notepad),
        user(&doors.sasl_ssl, Vec::from_iter(notepad.encode_utf16().flat_map(u16::to_le_bytes))),
        user(&doors.sasl_plaintext, format!("{java}security.protocol: SASL_PLAINTEXT\nsasl.mechanism PLAIN ")),
        user(&doors.ssl, format!("security.protocol=SSL\nssl.truststore.certificates={inline}")),
        user("", format!("{java}bootstrap.servers=127.0.0.1:{}, SASL_SSL://{}", free_port(), doors.sasl_ssl)),
    ] {
        user.fails("ls unknown", "there is no topic 'unknown'");
    }

    let store = data.beside("truststore.jks");
    fs::write(&store, b"\xfe\xed\xfe\xed\0\0\0\x02").unwrap();
    let tls = &*doors.sasl_ssl;
    let plain = network.kafka("acme");
    let kafka = MockCluster::new(1).unwrap();
    for (server, properties, saying) in [
        (tls, java.replace("same", "secret"), "check the name and the password"),
        (tls, java.replace("#\";", ""), "sasl.jaas.config must read"),
        (tls, java.replace("security.protocol", "security_protocol"), "set security.protocol"),
        (tls, java.replace("SCRAM-SHA-512", "GSSAPI"), "set sasl.mechanism"),
        (tls, format!("{java}ssl.truststore.location={}", network.secured("globex").ca.display()), "not trusted"),
        (tls, format!("{java}ssl.truststore.location=\nssl.endpoint.identification.algorithm="), "not trusted"),
        (tls, format!("{java}ssl.truststore.location={}", store.display()), "keytool"),
        (tls, format!("{java}ssl.truststore.location=missing.pem"), "missing.pem: No such file"),
        (tls, String::new(), "security.protocol"),
        (plain, java.clone(), "does not answer with TLS"),
        (&doors.ssl, java.clone(), "does not accept logins"),
        (&doors.sasl_plaintext, String::new(), "requires a login"),
        (network.http("acme"), String::new(), "does not answer as a Kafka listener"),
        (&kafka.bootstrap_servers(), String::new(), "Waybill 0.3 or later"),
        (&format!("127.0.0.1:{}", free_port()), String::new(), "cannot be reached"),
        ("127.0.0.1", String::new(), "HOST:PORT"),
    ] {
        let said = user(server, properties).fails("ls drop", saying);
        assert!(!said.contains("same") && !said.contains("secret"), "{said}");
    }

    let misnamed = Valve::before(tls.into()).address.clone();
    user(&misnamed, &java).fails("ls unknown", "not valid for name");
    user(&misnamed, format!("{java}ssl.endpoint.identification.algorithm=")).fails("ls unknown", "no topic");
}

fn acls_apply(network: &Network, writer: &User, reader: &User) {
    let plain = network.kafka("acme");
    let large = content(5 * MIB, 1);
    writer.write("out/small", "small");
    writer.write("out/large", &large);
    writer.succeeds("send drop out/small", "Created topic drop.");
    wire::set_write_acl(plain, "User:alice", "drop", true);
    wire::set_read_acl(plain, "User:cn=bob,o=acme", "drop", true);

    writer.succeeds("send drop out --wait", "Received by globex.");
    writer.succeeds("send drop out --wait", "Skipped 2 files");
    for line in [
        "ls drop",
        "ls drop --versions",
        "log drop",
        "rewrite drop small",
        "get drop small --version 1 -o -",
        "get drop small -o -",
        "get drop out -o copy",
    ] {
        writer.fails(line, "User:alice from 127.0.0.1 may not Read");
        User::at(plain).fails(line, "User:ANONYMOUS from 127.0.0.1 may not");
    }
    writer.fails("rm drop small --erase --reason asked", "may not Delete");
    reader.succeeds("get drop out -o copy", "Fetched 2 files");
    assert!(reader.read("copy/large") == large);
    reader.fails("rewrite drop small", "may not Alter");
    reader.fails("send drop copy", "may not Write");
    reader.fails("rm drop small", "may not Write");
    writer.succeeds("rm drop small", "Deleted");
}

fn user(server: &str, properties: impl AsRef<[u8]>) -> User {
    let user = User::at(server);
    user.write("client.properties", properties);
    user
}
