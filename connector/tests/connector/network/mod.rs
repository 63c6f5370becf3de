//! This module builds a network for tests.
//!
//! Organisations have real CAs, certificates and sockets. The ledger is just a list, of which each node has its own
//! view. Connectors use in-memory stores unless a test says otherwise.

pub mod raw;

use parking_lot::{Mutex, RwLock};
use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use ring::rand::SystemRandom;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use waybill_connector::store::Progress;
use waybill_connector::store::{Disposal, Pending, memory::MemoryStore};
use waybill_connector::{
    Acks, BatchCopy, Connector, Fate, KeepError, Keeping, NetworkContext, NewPayloads, NodeLedgers, Options, Ordered,
    Permissions, Refusal, Removal, Stored, Stores, Submitted,
};
use waybill_identity::{Directory, Identity, node_name};
use waybill_ledger::genesis::Genesis;
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::{ReadPermit, authorise};
use waybill_ledger::versions::Version;
use waybill_tasks::Tasks;
use waybill_types::entry::SystemChange;
use waybill_types::entry::{Config, SendEntry};
use waybill_types::network::{NodeEntry, OrgEntry};
use waybill_types::sealing::SealingKey;
use waybill_types::{LedgerEntry, LedgerId, NodeId, Offset, OrgId, Outcome, PublicKey, Rules, TopicId};

pub const LEDGER: LedgerId = LedgerId::new(TopicId([7; 16]), 3);
pub const PLAIN: Keeping = Keeping { ledger: LEDGER, is_sealed: false, acks: Acks::All(1), in_place: None };
pub const SEALED: Keeping = Keeping { ledger: LEDGER, is_sealed: true, acks: Acks::All(1), in_place: None };

/// Long enough for a busy machine. Only a failing test waits this long.
pub const PATIENCE: Duration = Duration::from_secs(30);

pub fn org(name: &str) -> OrgId {
    OrgId::new(name).unwrap()
}

pub fn soon() -> Instant {
    Instant::now() + PATIENCE
}

/// A node of an organisation.
pub struct Member {
    pub context: NetworkContext,
    pub address: String,
    listener: Mutex<Option<std::net::TcpListener>>,
}

impl Member {
    /// The socket that the node's address names.
    pub fn listener(&self) -> TcpListener {
        let listener = self.listener.lock().take().expect("taken once");
        TcpListener::from_std(listener).unwrap()
    }

    pub fn node(&self) -> NodeId {
        self.context.identity.node
    }
}

/// Nodes 1, 2, ... of organisations of these names; of one organisation, where a name repeats.
pub fn network<const N: usize>(names: [&str; N]) -> [Member; N] {
    network_with_gateways(names, &[])
}

/// The same, where the nodes with these ids have no connector of their own.
pub fn network_with_gateways<const N: usize>(names: [&str; N], gateways: &[u32]) -> [Member; N] {
    let mut authorities = BTreeMap::new();
    let mut nodes = Vec::new();
    let mut parts = Vec::new();
    for (index, name) in names.into_iter().enumerate() {
        let node = NodeId(index as u32 + 1);
        let identity = authorities.entry(name).or_insert_with(Authority::new).admit(name, node);
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        nodes.push(NodeEntry {
            id: node,
            org: org(name),
            key: identity.public_key(),
            peer_address: String::new(),
            connector_address: (!gateways.contains(&node.0)).then(|| address.clone()),
        });
        parts.push((identity, listener, address));
    }
    let organisation = |(name, authority): (&str, Authority)| OrgEntry {
        id: org(name),
        ca_certificate: authority.certificate.into(),
        root_key: PublicKey([0; 32]),
    };
    let organisations = authorities.into_iter().map(organisation).collect();
    let system_replicas = nodes.iter().map(|node| node.id).collect();
    let genesis = Genesis {
        name: "test".into(),
        created_ms: 1,
        organisations,
        nodes,
        system_replicas,
        approval_percent: 50,
        rules: Rules::NEWEST,
    };
    let directory = Directory::from_genesis(&genesis);
    let mut parts = parts.into_iter();
    std::array::from_fn(|_| {
        let (identity, listener, address) = parts.next().unwrap();
        let network = genesis.network_id();
        let context = NetworkContext {
            identity: Arc::new(identity),
            directory: directory.clone(),
            network,
            tasks: Tasks::default(),
        };
        Member { context, address, listener: Mutex::new(Some(listener)) }
    })
}

/// A node's keys with a certificate of a CA that nobody knows.
pub fn stranger(name: &str, node: NodeId) -> Identity {
    Authority::new().admit(name, node)
}

/// An organisation's CA.
struct Authority {
    certificate: Vec<u8>,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Self {
        let mut authority = CertificateParams::new(Vec::new()).unwrap();
        authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        authority.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        let key = KeyPair::generate().unwrap();
        let certificate = authority.self_signed(&key).unwrap().der().to_vec();
        Authority { certificate, issuer: Issuer::new(authority, key) }
    }

    fn admit(&self, name: &str, node: NodeId) -> Identity {
        let signing_key = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
        let public_key = Ed25519KeyPair::from_pkcs8(signing_key.as_ref()).unwrap();
        let public_key = PublicKey(public_key.public_key().as_ref().try_into().unwrap());
        let mut params = CertificateParams::new(vec![node_name(name, node, &public_key)]).unwrap();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let tls_key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&tls_key, &self.issuer).unwrap().der().to_vec();
        let identity = Identity::new(org(name), node, signing_key.as_ref(), certificate, tls_key.serialize_der());
        let identity = identity.unwrap();
        assert_eq!(public_key, identity.public_key());
        identity
    }
}

/// One partition's ledger as one node sees it.
pub struct View {
    entries: RwLock<BTreeMap<Offset, Arc<BatchEntry>>>,
    readers: RwLock<BTreeSet<OrgId>>,
    /// Each question this node was asked, and what may happen then.
    asked: Mutex<Asked>,
    /// What gateways had sequenced.
    ordered: Mutex<Vec<SendEntry>>,
    log_start: AtomicI64,
    /// Its receivers are the open pulls that wait.
    appended: watch::Sender<()>,
}

#[derive(Default)]
struct Asked {
    count: usize,
    at: BTreeMap<usize, Action>,
}

type Action = Box<dyn FnOnce(&View) + Send>;

impl View {
    pub fn new(readers: &[&str]) -> Arc<Self> {
        let readers = RwLock::new(readers.iter().map(|name| org(name)).collect());
        Arc::new(View {
            entries: RwLock::default(),
            readers,
            asked: Mutex::default(),
            ordered: Mutex::default(),
            log_start: AtomicI64::new(0),
            appended: watch::Sender::new(()),
        })
    }

    pub fn append(&self, entry: Arc<BatchEntry>) {
        self.entries.write().insert(entry.base_offset, entry);
        self.appended.send_replace(());
    }

    /// How many open pulls wait for the next entry.
    pub fn open_pulls(&self) -> usize {
        self.appended.receiver_count()
    }

    pub fn forget(&self, offset: Offset) {
        self.entries.write().remove(&offset);
    }

    pub fn delete_before(&self, offset: Offset) {
        self.log_start.store(offset, Ordering::Relaxed);
    }

    pub fn revoke(&self, name: &str) {
        self.readers.write().remove(&org(name));
    }

    /// How often this node was asked for permission.
    pub fn questions(&self) -> usize {
        self.asked.lock().count
    }

    /// Does something just before the question of this number, from 1, is answered.
    pub fn at_question(&self, number: usize, action: impl FnOnce(&View) + Send + 'static) {
        self.asked.lock().at.insert(number, Box::new(action));
    }

    /// What gateways had sequenced, in its order.
    pub fn ordered(&self) -> Vec<SendEntry> {
        self.ordered.lock().clone()
    }

    pub fn permit(&self, name: &str, offset: Offset) -> ReadPermit {
        self.decide(&org(name), LEDGER, offset).unwrap()
    }

    fn decide(&self, org: &OrgId, ledger: LedgerId, offset: Offset) -> Result<ReadPermit, Refusal> {
        if ledger != LEDGER {
            return Err(Refusal::UnknownLedger);
        }
        if offset < self.log_start.load(Ordering::Relaxed) {
            return Err(Refusal::Gone);
        }
        let entry = self.entries.read().get(&offset).cloned().ok_or(Refusal::NotReached)?;
        let config = Config {
            version: 1,
            ledger: LEDGER,
            topic: "orders".into(),
            owner: entry.sender.clone(),
            readers: self.readers.read().iter().cloned().collect(),
            writers: Vec::new(),
            origins: Vec::new(),
            rules: Rules::FIRST,
            batch_bytes_limit: u32::MAX,
            log_append_time: false,
            retention: None,
            compacted: false,
            has_files: false,
            conditions: Default::default(),
            held_partners: Default::default(),
            timestamp_after_ms_max: None,
            founding: None,
        };
        authorise(&config, org, &entry).map_err(|_| Refusal::Denied)
    }
}

impl Permissions for View {
    fn authorise(&self, org: &OrgId, ledger: LedgerId, offset: Offset) -> Result<ReadPermit, Refusal> {
        let action = {
            let mut asked = self.asked.lock();
            asked.count += 1;
            let count = asked.count;
            asked.at.remove(&count)
        };
        if let Some(action) = action {
            action(self);
        }
        self.decide(org, ledger, offset)
    }

    fn await_entries<'a>(
        &'a self,
        org: &'a OrgId,
        _: LedgerId,
        from: Offset,
        limit: usize,
    ) -> Pending<'a, Option<Vec<Arc<BatchEntry>>>> {
        Box::pin(async move {
            let mut appended = self.appended.subscribe();
            appended.wait_for(|()| self.entries.read().range(from..).next().is_some()).await.ok()?;
            let entries = self.entries.read().range(from..).take(limit).map(|(_, entry)| entry.clone()).collect();
            self.readers.read().contains(org).then_some(entries)
        })
    }

    /// As the state machine does: an idempotent producer's batch that comes again has its first offset.
    fn order(&self, _: LedgerId, sends: Vec<SendEntry>) -> Result<Submitted, Refusal> {
        let mut ordered = self.ordered.lock();
        let one = |send: SendEntry| {
            let known = ordered.iter().position(|known| send.producer.is_some() && known.producer == send.producer);
            let base_offset = known.unwrap_or(ordered.len()) as Offset;
            let outcome = match known {
                Some(_) => Outcome::Duplicate { base_offset },
                None => Outcome::Appended { base_offset },
            };
            ordered.extend(known.is_none().then_some(send));
            Some((outcome, 1))
        };
        let outcomes: Vec<Ordered> = sends.into_iter().map(one).collect();
        Ok(Submitted { count: outcomes.len(), outcomes: Box::pin(async { outcomes }) })
    }
}

/// Everything that a connector reported, and what its node's ledger says of deliveries.
pub struct Reports {
    reported: watch::Sender<Vec<LedgerEntry>>,
    receivers: RwLock<Vec<OrgId>>,
    log_start: AtomicI64,
    panics_in: Mutex<Option<&'static str>>,
    /// The key that the connector has submitted to the system ledger.
    pub submitted_key: watch::Sender<Option<SealingKey>>,
    /// Those that the system ledger shows here.
    pub sealing_keys: RwLock<BTreeMap<NodeId, SealingKey>>,
    /// How often the connector has found each node's key there. It looks once for each request for data keys.
    keys_found: watch::Sender<BTreeMap<NodeId, usize>>,
    /// The organisation's other nodes that take copies.
    pub copy_takers: RwLock<Vec<NodeId>>,
    /// The nodes that are known to be down.
    pub down: RwLock<Vec<NodeId>>,
}

impl Reports {
    pub fn new() -> Arc<Self> {
        let reported = watch::Sender::new(Vec::new());
        Arc::new(Reports {
            reported,
            receivers: RwLock::default(),
            log_start: AtomicI64::new(0),
            panics_in: Mutex::default(),
            submitted_key: watch::Sender::new(None),
            sealing_keys: RwLock::default(),
            keys_found: watch::Sender::default(),
            copy_takers: RwLock::default(),
            down: RwLock::default(),
        })
    }

    /// From now on the ledger says that this organisation has received everything.
    pub fn received_by(&self, name: &str) {
        self.receivers.write().push(org(name));
    }

    /// From now on the ledger begins at this offset.
    pub fn delete_before(&self, offset: Offset) {
        self.log_start.store(offset, Ordering::Relaxed);
    }

    /// The next call of this method of [`NodeLedgers`] panics.
    pub fn panic_once_in(&self, method: &'static str) {
        *self.panics_in.lock() = Some(method);
    }

    pub fn has_panicked(&self) -> bool {
        self.panics_in.lock().is_none()
    }

    fn enter(&self, method: &str) {
        assert!(self.panics_in.lock().take_if(|doomed| *doomed == method).is_none(), "the test wants this");
    }

    pub fn now(&self) -> Vec<LedgerEntry> {
        self.reported.borrow().clone()
    }

    /// Waits until the connector has taken up this many of another node's requests for data keys.
    pub async fn wait_for_key_requests(&self, from: NodeId, count: usize) {
        let mut found = self.keys_found.subscribe();
        let enough = found.wait_for(|found| found.get(&from).is_some_and(|requests| *requests >= count));
        timeout(PATIENCE, enough).await.expect("more requests for data keys").unwrap();
    }

    /// Waits until what was reported is enough.
    pub async fn wait(&self, enough: impl FnMut(&Vec<LedgerEntry>) -> bool) -> Vec<LedgerEntry> {
        let mut reports = self.reported.subscribe();
        let waited = timeout(PATIENCE, reports.wait_for(enough)).await;
        waited.unwrap_or_else(|_| panic!("only {:?} was reported", self.now())).unwrap().clone()
    }
}

impl NodeLedgers for Reports {
    fn report(&self, entries: Vec<(LedgerId, LedgerEntry)>) -> Pending<'_, ()> {
        Box::pin(async move {
            if let [(LedgerId::SYSTEM, LedgerEntry::System(SystemChange::PublishSealingKey(key)))] = entries[..] {
                self.submitted_key.send_replace(Some(key));
                return;
            }
            self.reported.send_modify(|all| {
                all.extend(entries.into_iter().map(|(ledger, entry)| {
                    assert_eq!(ledger, LEDGER);
                    entry
                }));
            });
        })
    }

    fn received_by(&self, _: LedgerId, _: Offset) -> Vec<OrgId> {
        self.receivers.read().clone()
    }

    fn better_source(&self, _: LedgerId, _: Offset, _: NodeId) -> Option<NodeId> {
        self.enter("better_source");
        None
    }

    fn is_reachable(&self, node: NodeId) -> bool {
        !self.down.read().contains(&node)
    }

    fn copy_takers(&self) -> Vec<NodeId> {
        self.copy_takers.read().clone()
    }

    fn sealing_key(&self, node: NodeId) -> Option<SealingKey> {
        self.enter("sealing_key");
        let key = self.sealing_keys.read().get(&node).copied()?;
        self.keys_found.send_modify(|found| *found.entry(node).or_default() += 1);
        Some(key)
    }

    fn fate(&self, copy: BatchCopy) -> Fate {
        if copy.last < self.log_start.load(Ordering::Relaxed) { Fate::Deleted } else { Fate::Kept }
    }
}

/// A member's connector, its node's view of the ledger, and what it reported.
pub struct Site {
    pub connector: Arc<Connector>,
    pub view: Arc<View>,
    pub reports: Arc<Reports>,
    pub node: NodeId,
    pub org: OrgId,
}

impl Site {
    pub fn start(member: &Member, readers: &[&str], options: Options) -> Self {
        let memory = || Arc::new(MemoryStore::default());
        let progress = Progress::temporary().unwrap();
        let stores = Stores { outbox: memory(), inbox: memory(), keys: memory(), requests: memory(), progress };
        Self::on(stores, member, readers, options)
    }

    pub fn on(stores: Stores, member: &Member, readers: &[&str], options: Options) -> Self {
        let reports = Reports::new();
        let connector = Connector::new(stores, member.context.clone(), reports.clone(), options);
        let node = member.node();
        let org = member.context.identity.org.clone();
        Site { connector, view: View::new(readers), reports, node, org }
    }

    /// Like [`start`](Self::start), and serves.
    pub fn serve(member: &Member, readers: &[&str], options: Options) -> Self {
        let site = Self::start(member, readers, options);
        site.connector.serve(member.listener(), site.view.clone());
        site
    }

    /// Keeps a batch and puts it on everybody's ledger.
    pub async fn send(&self, offset: Offset, record_count: u32, batch: Vec<u8>, others: &[&Site]) -> Arc<BatchEntry> {
        let stored = self.connector.keep(vec![batch.into()], PLAIN).await.unwrap();
        self.announce(offset, record_count, &stored, others)
    }

    /// Puts a batch that was kept on everybody's ledger.
    pub fn announce(&self, offset: Offset, record_count: u32, stored: &Stored, others: &[&Site]) -> Arc<BatchEntry> {
        let entry = Arc::new(entry(&self.org, offset, metadata(stored, record_count)));
        for site in others.iter().chain([&self]) {
            site.view.append(entry.clone());
        }
        entry
    }

    /// Stores a new payload for a batch, and returns it as the pending rewrite names it.
    pub async fn rewrite(&self, sent: &Arc<BatchEntry>, batch: Vec<u8>) -> Result<Version, KeepError> {
        let new =
            NewPayloads { erased_through: 0, batches: vec![(sent.clone(), vec![batch.into()])], are_copied: true };
        self.connector.begin_rewrite(self.connector.propose_rewrite(LEDGER), new).await?;
        let rewritten = &self.connector.pending_rewrite(LEDGER).unwrap().batches[0];
        Ok(Version { commitment: rewritten.after, size_bytes: rewritten.size_bytes, erased_through: 0 })
    }

    pub fn permit(&self, offset: Offset) -> ReadPermit {
        self.view.permit(self.org.as_str(), offset)
    }

    /// Returns how many of them it had.
    pub async fn dispose(&self, payloads: impl IntoIterator<Item = Removal>, disposal: Disposal) -> u64 {
        self.connector.dispose(&Vec::from_iter(payloads), &[], disposal).await.unwrap().payloads
    }
}

/// The ledger entry about a batch.
pub fn metadata(stored: &Stored, record_count: u32) -> SendEntry {
    SendEntry {
        connector: stored.connector(),
        commitment: stored.commitment(),
        size_bytes: stored.size_bytes(),
        record_count,
        attributes: 0,
        base_timestamp_ms: 0,
        max_timestamp_ms: 0,
        producer: None,
        declaration: None,
        piece: None,
    }
}

pub fn entry(sender: &OrgId, base_offset: Offset, send: SendEntry) -> BatchEntry {
    BatchEntry {
        ledger: LEDGER,
        base_offset,
        height: 1,
        leaf_index: 1,
        time_ms: 1,
        log_append_time: false,
        sender: sender.clone(),
        origin: send.connector,
        send,
        versions: None,
        withheld: None,
        dropped: None,
        txn: None,
    }
}

/// Short pauses between retries, and reports at once.
pub fn quick() -> Options {
    let mut options = Options::default();
    options.pull.backoff_first = Duration::from_millis(1);
    options.pull.backoff_max = Duration::from_millis(5);
    options.evidence.linger = Duration::from_millis(1);
    options
}

/// Bytes that do not repeat.
pub fn bytes(seed: u64, size: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut bytes = Vec::with_capacity(size + 8);
    while bytes.len() < size {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        bytes.extend_from_slice(&state.to_le_bytes());
    }
    bytes.truncate(size);
    bytes
}
