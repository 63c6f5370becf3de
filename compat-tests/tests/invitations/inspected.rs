//! Tests that a join fails through a company's proxy that decrypts TLS, reads the traffic, and encrypts it again.
//!
//! The proxy must learn no name, and the invitation code must stay valid.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::sync::Arc;

use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use waybill_compat_tests::command;
use waybill_compat_tests::companies::Machine;

const ALPN: &str = "waybill-join/1";

#[test]
#[ignore = "needs openssl"]
fn whoever_sits_between_learns_no_name_and_the_code_stays_good() {
    command::require(&["openssl", "version"], "openssl");
    let mut acme = Machine::default();
    let globex = Machine::default();
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let public = proxy.local_addr().unwrap().to_string();
    acme.says(&format!("init acme {} --address {public} --listen {}", acme.flags(false), acme.address()));
    acme.start();
    let joining = globex.spawn(&format!("join {} {}", acme.invite("globex"), globex.flags(false)));

    let mut guest = StreamOwned::new(ServerConnection::new(own_certificate()).unwrap(), proxy.accept().unwrap().0);
    let mut client = Command::new("openssl");
    client.args(["s_client", "-quiet", "-alpn", ALPN, "-connect", &acme.address()]);
    let mut inviter = client.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let hello = pass_on(&mut guest, inviter.stdin.as_mut().unwrap());
    let greeting = pass_on(inviter.stdout.as_mut().unwrap(), &mut guest);
    inviter.wait().unwrap();

    // A key that means nothing elsewhere, its signature, and "no node yet". Then one byte.
    assert_eq!((hello.len(), greeting.len()), (32 + 64 + 1, 1));
    joining.ends(1, "is not the node that made this code");
    assert!(!globex.path("node").exists());
    acme.shows("globex: open until");
}

/// Returns the message.
fn pass_on(from: &mut impl Read, to: &mut impl Write) -> Vec<u8> {
    let mut length = [0; 4];
    from.read_exact(&mut length).unwrap();
    let mut message = vec![0; u32::from_be_bytes(length) as usize];
    from.read_exact(&mut message).unwrap();
    to.write_all(&[&length, &message[..]].concat()).and_then(|()| to.flush()).unwrap();
    message
}

#[allow(deprecated, reason = "rustls prefers a provider with post-quantum algorithms, and nodes use ring")]
fn own_certificate() -> Arc<ServerConfig> {
    let made = rcgen::generate_simple_self_signed(["proxy.example".to_owned()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    let config = ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let mut config = config.with_single_cert(vec![made.cert.into()], key.into()).unwrap();
    config.alpn_protocols = vec![ALPN.into()];
    Arc::new(config)
}
