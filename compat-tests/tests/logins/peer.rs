//! A client by hand, for what real ones would not do: it keeps its connection, and sends whatever token it is given.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion};
use waybill_compat_tests::wait::LIMIT;
use waybill_compat_tests::wire::{Fields, request};

use super::company::Company;

trait Socket: Read + Write + Send {}

impl<T: Read + Write + Send> Socket for T {}

pub struct Peer(Box<dyn Socket>);

/// With the key and certificate of this file, if any. It resumes sessions where it can.
pub fn tls(company: &Company, file: Option<&str>, version: &'static SupportedProtocolVersion) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(company.file("ca.pem")).unwrap()).unwrap();
    #[allow(deprecated, reason = "rustls prefers a provider with post-quantum algorithms, and nodes use ring")]
    let builder = ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let builder = builder.with_protocol_versions(&[version]).unwrap().with_root_certificates(roots);
    let Some(file) = file.map(|file| company.file(file)) else { return Arc::new(builder.with_no_client_auth()) };
    let certificate = CertificateDer::from_pem_file(&file).unwrap();
    let key = PrivateKeyDer::from_pem_file(&file).unwrap();
    Arc::new(builder.with_client_auth_cert(vec![certificate], key).unwrap())
}

impl Peer {
    pub fn plain(listener: &str) -> Self {
        Peer(Box::new(connect(listener)))
    }

    pub fn secure(listener: &str, tls: &Arc<ClientConfig>) -> Self {
        let connection = ClientConnection::new(tls.clone(), "127.0.0.1".try_into().unwrap()).unwrap();
        Peer(Box::new(StreamOwned::new(connection, connect(listener))))
    }

    /// The session's lifetime in milliseconds, or `None` for a refusal, which must go as RFC 7628 says.
    pub fn present(&mut self, token: &str) -> Option<i64> {
        assert_eq!(Fields(&self.ask(17, 1, &string("OAUTHBEARER")).unwrap()).i16(), 0);
        let mut send = |message: &str| {
            let body = [&(message.len() as u32).to_be_bytes(), message.as_bytes()].concat();
            let response = self.ask(36, 1, &body).unwrap();
            let mut fields = Fields(&response);
            let code = fields.i16();
            let message_bytes = fields.i16().max(0);
            fields.take(message_bytes as usize);
            let reply_bytes = fields.i32();
            (code, fields.take(reply_bytes as usize).to_vec(), fields.i64())
        };
        match send(&format!("n,,\x01auth=Bearer {token}\x01\x01")) {
            (0, reply, lifetime_ms) if reply.is_empty() => return Some(lifetime_ms),
            (0, reply, _) => assert_eq!((&*reply, send("\x01").0), (&br#"{"status":"invalid_token"}"#[..], 58)),
            (code, ..) => assert_eq!(code, 58),
        }
        self.wait_until_closed();
        None
    }

    /// The principal that DescribeAcls is denied to, or `allowed`. `None` if the connection is closed.
    pub fn principal(&mut self) -> Option<String> {
        let response = self.ask(29, 1, b"\x01\xff\xff\x01\xff\xff\xff\xff\x01\x01")?;
        let mut fields = Fields(&response[4..]);
        Some(if fields.i16() == 0 { "allowed".into() } else { fields.string().split_once(" from ").unwrap().0.into() })
    }

    /// Gives a principal `Alter` on the cluster.
    pub fn let_alter_the_cluster(&mut self, principal: &str) {
        let acl = [&b"\0\0\0\x01\x04"[..], &string("kafka-cluster"), b"\x03", &string(principal), b"\0\x01*\x07\x03"];
        assert_eq!(Fields(&self.ask(30, 1, &acl.concat()).unwrap()[8..]).i16(), 0);
    }

    /// What is answered to deleting a user's password, as text.
    pub fn delete_password(&mut self, user: &str) -> String {
        let body = [&[0, 2, user.len() as u8 + 1], user.as_bytes(), &[1, 0, 1, 0]].concat();
        String::from_utf8_lossy(&self.ask(51, 0, &body).unwrap()).into_owned()
    }

    /// Has the connection carry HTTP, as commands do.
    pub fn hand_over(&mut self) {
        assert_eq!(self.ask(0x5742, 0, &[]), Some(vec![0, 0]));
    }

    pub fn wait_until_closed(&mut self) {
        assert_eq!(self.receive(), None);
    }

    fn ask(&mut self, key: i16, version: i16, body: &[u8]) -> Option<Vec<u8>> {
        self.exchange(&request(key, version, 1, body))
    }

    /// The response without its correlation id.
    pub fn exchange(&mut self, frame: &[u8]) -> Option<Vec<u8>> {
        self.0.write_all(&[&(frame.len() as u32).to_be_bytes(), frame].concat()).ok()?;
        self.receive()
    }

    fn receive(&mut self) -> Option<Vec<u8>> {
        let mut length = [0; 4];
        if let Err(error) = self.0.read_exact(&mut length) {
            assert_ne!(error.kind(), ErrorKind::WouldBlock, "neither an answer nor an end of the connection");
            return None;
        }
        let mut response = vec![0; u32::from_be_bytes(length) as usize];
        self.0.read_exact(&mut response).unwrap();
        Some(response.split_off(4))
    }
}

fn connect(listener: &str) -> TcpStream {
    let stream = TcpStream::connect(listener).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    stream
}

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}
