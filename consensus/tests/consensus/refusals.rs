//! Links follow changes in a running network, over real TLS on loopback: nodes join, leave and move. When a certificate
//! is refused, both ends log the reason until it is renewed.

use crate::network::authority;
use bytes::Bytes;
use parking_lot::Mutex;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair, date_time_ymd};
use ring::rand::SystemRandom;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tracing::subscriber::DefaultGuard;
use waybill_identity::{Directory, Identity, IdentityError, Peer, node_name};
use waybill_ledger::genesis::Genesis;
use waybill_links::{BoxFuture, Handler, Limits, Peers, QueuePermit, Service};
use waybill_tasks::Tasks;
use waybill_types::network::{NodeEntry, OrgEntry, OrganisationNodes};
use waybill_types::{ClusterId, NodeId, OrgId, PublicKey, Rules};

const PATIENCE: Duration = Duration::from_secs(60);

/// What is said on this thread, by all nodes of a test.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Log {
    fn listen() -> (Self, DefaultGuard) {
        let log = Log::default();
        let lines = log.clone();
        let subscriber = tracing_subscriber::fmt().with_writer(move || lines.clone()).finish();
        (log, tracing::subscriber::set_default(subscriber))
    }

    fn text(&self) -> String {
        String::from_utf8(self.0.lock().clone()).unwrap()
    }

    /// Waits for a line with all of these.
    async fn says(&self, parts: &[&str]) {
        let said = || self.text().lines().any(|line| parts.iter().all(|part| line.contains(part)));
        eventually(&format!("{parts:?}"), said, || self.text()).await;
    }
}

async fn eventually(what: &str, mut so: impl FnMut() -> bool, instead: impl Fn() -> String) {
    let waited = tokio::time::timeout(PATIENCE, async {
        while !so() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
    assert!(waited.await.is_ok(), "{what} did not come in time, but\n{}", instead());
}

struct Deaf;

impl Handler for Deaf {
    fn on_message(&self, _: NodeId, _: ClusterId, _: Bytes, _: QueuePermit) {}
    fn on_call(&self, _: Peer, _: Service, request: Bytes) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move { Some(request) })
    }
    fn on_connected(&self, _: NodeId) {}
}

/// An organisation with one node, whose keys are in a directory.
struct Member {
    org: OrgId,
    node: NodeId,
    issuer: Issuer<'static, KeyPair>,
    part: OrganisationNodes,
    keys: TempDir,
    tls_key: KeyPair,
    listener: Option<TcpListener>,
    peers: Option<Peers>,
    identity: Option<Arc<Identity>>,
}

impl Member {
    /// With a certificate as it should be.
    async fn new(name: &str, number: u32) -> Self {
        let org = OrgId::new(name).unwrap();
        let node = NodeId(number);
        let keys = TempDir::new().unwrap();
        let (ca_certificate, issuer) = authority();
        let (pkcs8, key) = signing_key();
        let tls_key = KeyPair::generate().unwrap();
        std::fs::write(keys.path().join("signing.pk8"), pkcs8).unwrap();
        std::fs::write(keys.path().join("tls.key.der"), tls_key.serialize_der()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer_address = listener.local_addr().unwrap().to_string();
        let entry = NodeEntry { id: node, org: org.clone(), key, peer_address, connector_address: None };
        let part =
            OrganisationNodes { org: OrgEntry { id: org.clone(), ca_certificate, root_key: key }, nodes: vec![entry] };
        let listener = Some(listener);
        let member = Member { org, node, issuer, part, keys, tls_key, listener, peers: None, identity: None };
        member.renew();
        member
    }

    fn key(&self) -> PublicKey {
        self.part.nodes[0].key
    }

    fn renew(&self) {
        self.certify(&self.issuer, node_name(self.org.as_str(), self.node, &self.key()), 2100);
    }

    /// Puts a certificate beside the keys that is valid until a year begins.
    fn certify(&self, issuer: &Issuer<'_, KeyPair>, name: String, until: i32) {
        let mut params = CertificateParams::new(vec![name]).unwrap();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.not_after = date_time_ymd(until, 1, 1);
        let certificate = params.signed_by(&self.tls_key, issuer).unwrap();
        std::fs::write(self.keys.path().join("tls.crt.der"), certificate.der()).unwrap();
    }

    fn start(&mut self, directory: &Arc<Directory>) {
        let identity = Arc::new(Identity::load(self.keys.path(), self.org.clone(), self.node).unwrap());
        let listener = self.listener.take().unwrap();
        let peers = Peers::start(
            identity.clone(),
            directory.clone(),
            listener,
            Limits::default(),
            Arc::new(Deaf),
            &Tasks::default(),
        );
        self.peers = Some(peers.unwrap());
        self.identity = Some(identity);
    }

    fn reload(&self, directory: &Directory) -> Result<(), IdentityError> {
        self.identity.as_ref().unwrap().reload(directory)
    }

    /// Whose links towards this node, and from it, stand.
    fn linked(&self) -> Vec<u32> {
        self.peers.as_ref().unwrap().connected().into_iter().map(|node| node.0).collect()
    }

    fn links_from(&self, other: &Member) -> u64 {
        self.peers.as_ref().unwrap().received(other.node).map_or(0, |received| received.links_open)
    }
}

fn signing_key() -> (Vec<u8>, PublicKey) {
    let pkcs8 = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap().as_ref().to_vec();
    let public = Ed25519KeyPair::from_pkcs8(&pkcs8).unwrap().public_key().as_ref().try_into().unwrap();
    (pkcs8, PublicKey(public))
}

fn directory(members: &[&Member]) -> Arc<Directory> {
    let parts = members.iter().map(|member| &member.part);
    Directory::from_genesis(&Genesis {
        name: "test".into(),
        created_ms: 1,
        organisations: parts.clone().map(|part| part.org.clone()).collect(),
        nodes: parts.flat_map(|part| part.nodes.clone()).collect(),
        system_replicas: vec![members[0].node],
        approval_percent: 50,
        rules: Rules::NEWEST,
    })
}

/// Links between two nodes stand in both directions.
async fn stand(log: &Log, left: &Member, right: &Member) {
    let towards = |from: &Member, to: &Member| from.linked().contains(&to.node.0) && to.links_from(from) == 1;
    eventually("links both ways", || towards(left, right) && towards(right, left), || log.text()).await;
}

/// Globex's node has a certificate that acme refuses, for one reason, whoever dials. When it has a good one, they are
/// linked.
async fn refused(spoil: impl FnOnce(&Member), for_us: &str, for_them: &str) {
    let (log, _listening) = Log::listen();
    let mut acme = Member::new("acme", 1).await;
    let mut globex = Member::new("globex", 2).await;
    let directory = directory(&[&acme, &globex]);
    spoil(&globex);
    acme.start(&directory);
    globex.start(&directory);
    // Globex dials.
    log.says(&["link", "refused", for_us, "127.0.0.1:"]).await;
    log.says(&["WARN", "node 1 of acme refuses our certificate", for_them]).await;
    // Acme dials.
    log.says(&["WARN", "refusing the peer at the address of node 2 of globex", for_us, "127.0.0.1:"]).await;
    log.says(&["WARN", "an incoming peer refuses our certificate", for_them]).await;
    assert_eq!((acme.linked(), globex.linked()), (vec![], vec![]));
    assert!(!log.text().contains("link is up") && !log.text().contains("fatal alert"), "{}", log.text());
    globex.renew();
    globex.reload(&directory).unwrap();
    stand(&log, &acme, &globex).await;
}

#[tokio::test]
async fn a_certificate_of_another_network_is_refused() {
    let spoil = |globex: &Member| {
        let (_, elsewhere) = authority();
        globex.certify(&elsewhere, node_name("globex", NodeId(2), &globex.key()), 2100);
    };
    refused(spoil, "issued by no organisation of this network", "no organisation in its network has issued it").await;
}

#[tokio::test]
async fn a_certificate_for_another_organisations_node_is_refused() {
    let spoil = |globex: &Member| {
        globex.certify(&globex.issuer, node_name("acme", NodeId(1), &globex.key()), 2100);
    };
    refused(
        spoil,
        "issued by globex but does not name one of its nodes",
        "it names a different node than the peer expects",
    )
    .await;
}

#[tokio::test]
async fn a_certificate_that_has_expired_is_refused() {
    let spoil = |globex: &Member| {
        globex.certify(&globex.issuer, node_name("globex", NodeId(2), &globex.key()), 2020);
    };
    refused(spoil, "the certificate of node 2 of globex has expired", "renew it with `waybill org admit`").await;
}

#[tokio::test]
async fn a_certificate_for_a_signing_key_that_was_replaced_is_refused() {
    let spoil = |globex: &Member| {
        globex.certify(&globex.issuer, node_name("globex", NodeId(2), &signing_key().1), 2100);
    };
    let for_us = "issued for a key that node 2 of globex no longer has";
    refused(spoil, for_us, "issued for a signing key that was replaced").await;
}

#[tokio::test]
async fn who_answers_at_the_address_of_another_node_is_refused_until_the_address_is_right() {
    let (log, _listening) = Log::listen();
    let mut members = [Member::new("acme", 1).await, Member::new("globex", 2).await, Member::new("notary", 3).await];
    let [acme, globex, notary] = members.each_mut();
    let known = directory(&[acme, globex, notary]);
    let misled = directory(&[acme, globex, notary]);
    misled.set_addresses(globex.node, notary.part.nodes[0].peer_address.clone(), None);
    acme.start(&misled);
    globex.start(&known);
    notary.start(&known);
    log.says(&["refusing the peer at the address of node 2 of globex: its certificate is that of node 3 of notary"])
        .await;
    log.says(&["an incoming peer refuses our certificate: it names a different node"]).await;
    assert_eq!(globex.links_from(acme), 0);
    misled.set_addresses(globex.node, globex.part.nodes[0].peer_address.clone(), None);
    stand(&log, acme, globex).await;
}

#[tokio::test]
async fn links_follow_who_joins_replaces_its_key_and_leaves() {
    let (log, _listening) = Log::listen();
    let mut members = [Member::new("acme", 1).await, Member::new("globex", 2).await, Member::new("notary", 3).await];
    let [acme, globex, notary] = members.each_mut();
    let known = directory(&[acme, globex]);
    for member in [&mut *acme, globex, notary] {
        member.start(&known);
    }
    stand(&log, acme, globex).await;
    log.says(&["node 1 of acme refuses our certificate: no organisation in its network has issued it"]).await;
    let before = acme.peers.as_ref().unwrap().traffic(globex.node).unwrap();

    known.update(&[acme.part.clone(), globex.part.clone(), notary.part.clone()]);
    stand(&log, acme, notary).await;
    stand(&log, globex, notary).await;

    let old = globex.part.clone();
    globex.part.nodes[0].key = signing_key().1;
    known.update(&[acme.part.clone(), globex.part.clone(), notary.part.clone()]);
    let apart = |acme: &Member, other: &Member| {
        !acme.linked().contains(&other.node.0) && acme.links_from(other) == 0 && other.links_from(acme) == 0
    };
    eventually("the end of links with an old key", || apart(acme, globex), || log.text()).await;
    log.says(&["node 1 of acme refuses our certificate: it was issued for a signing key that was replaced"]).await;
    // With the certificate that it has, it stays out: the one for its new key lets it in.
    assert!(matches!(globex.reload(&known), Err(IdentityError::OwnRefused(_))));
    globex.renew();
    globex.reload(&known).unwrap();
    stand(&log, acme, globex).await;
    assert!(old != globex.part && apart(acme, acme));

    known.update(&[acme.part.clone(), globex.part.clone()]);
    eventually("the end of links with who has left", || apart(acme, notary), || log.text()).await;
    assert_eq!(acme.peers.as_ref().unwrap().traffic(notary.node), None);
    // The others' links were never touched by that.
    let now = acme.peers.as_ref().unwrap().traffic(globex.node).unwrap();
    assert_eq!(now.connects, before.connects + 1, "{}", log.text());
}
