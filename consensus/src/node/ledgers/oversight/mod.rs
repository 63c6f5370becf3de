//! Keeps an organisation honest when it sequences a ledger alone.
//!
//! These jobs run in the background, and sequencing never waits for them.
//!
//! | module | job |
//! |---|---|
//! | `offering` | as the sequencer: gets checkpoints countersigned, and hands the signatures to the topic's parties |
//! | `witness` | as another organisation: countersigns a checkpoint if it extends all that we have signed before |
//! | `forks`, `doubt` | proves that two histories were signed, and stops the partition; finds where they diverge |
//! | `unordered` | notices that the sequencer leaves out our entries |
//! | `quorumless`, `takeover` | follows a ledger whose replicas are lost to its successor; becomes that successor |
//! | `time_step` | sets back the time of a ledger that has run ahead |
//! | `wire` | the calls between these jobs |

mod doubt;
mod forks;
mod offering;
mod quorumless;
mod takeover;
mod time_step;
mod unordered;
pub(crate) mod wire;
mod witness;

pub use quorumless::Diverged;
pub use takeover::{Obstacle, Plan};

use super::replicas::Replicas;
use crate::node::network::pings::Liveness;
use crate::node::network::roster::Network;
use crate::node::network::services::Services;
use forks::Forks;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use waybill_identity::Identity;
use waybill_ledger::epochs::Terms;
use waybill_ledger::findings::Findings;
use waybill_ledger::fork::{Fork, History};
use waybill_ledger::state_machine::{SystemState, Topic};
use waybill_ledger::witness::Countersigned;
use waybill_links::{CallError, Peers, Service};
use waybill_tasks::Tasks;
use waybill_types::{Certificate, Codec, LedgerId, Membership, NodeId};
use witness::Witness;

/// The pause between two rounds of each job.
const ROUND: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The parts of the node that all jobs use.
#[derive(Clone)]
pub(crate) struct Context {
    pub network: Arc<Network>,
    pub replicas: Arc<Replicas>,
    pub peers: Peers,
    pub liveness: Arc<Liveness>,
    pub findings: Findings,
    pub diverged: Arc<Mutex<BTreeMap<LedgerId, Diverged>>>,
    pub left_behind: Arc<Mutex<BTreeMap<LedgerId, Diverged>>>,
}

/// The running jobs.
pub(crate) struct Oversight {
    context: Context,
    witness: Arc<Witness>,
    forks: Arc<Forks>,
    /// Starts a round of countersigning early.
    hurried: Arc<Notify>,
}

impl Oversight {
    /// Starts the jobs in `tasks`. Their files are in the node's directory `dir`.
    pub fn start(context: Context, identity: Arc<Identity>, dir: &Path, services: &Services, tasks: &Tasks) -> Self {
        let forks = Forks::open(context.clone(), dir.join("forks"));
        let witness = Witness::open(context.clone(), identity, forks.clone(), dir.join("countersigned"));
        forks.register(services);
        witness.register(services);
        tasks.restarting("forks", forks.clone(), Forks::run);
        let hurried = Arc::new(Notify::new());
        tasks.restarting("countersigning", (context.clone(), hurried.clone()), |(context, hurried)| {
            offering::run(context, hurried)
        });
        quorumless::register(&context, services);
        tasks.restarting("orphans", context.clone(), quorumless::run);
        tasks.restarting("unordered", context.clone(), unordered::run);
        Oversight { context, witness, forks, hurried }
    }

    /// Starts a round of countersigning now, for the ledgers of which this node is the primary.
    pub fn hurry(&self) {
        self.hurried.notify_one();
    }

    /// See [`Node::countersigned_by`](crate::node::Node::countersigned_by).
    pub async fn countersigned_by(&self, node: NodeId, ledger: LedgerId) -> Result<Option<Countersigned>, CallError> {
        if self.context.network.system().is_at_home(ledger.topic) {
            return Ok(None);
        }
        let highest = match node == self.context.network.me() {
            true => self.witness.highest(ledger).ok_or(CallError::Refused)?,
            false => self.context.call(node, Service::Witnessed, &ledger).await?,
        };
        let is_valid = |Countersigned { certificate, countersignatures }: &Countersigned| {
            let checkpoint = &certificate.checkpoint;
            let global = self.context.network.global();
            let Some(orderers) = self.context.signers_of(certificate) else { return false };
            let keyring = global.scrutiny().keyring();
            checkpoint.ledger == ledger
                && matches!(&countersignatures[..], [only] if only.node == node && only.verifies(checkpoint, &orderers, &keyring))
        };
        if highest.as_ref().is_none_or(is_valid) { Ok(highest) } else { Err(CallError::Refused) }
    }

    /// Whether one organisation sequences a ledger alone, and a witness responds.
    pub fn expects_countersignature(&self, ledger: LedgerId) -> bool {
        let context = &self.context;
        let system = self.context.network.system();
        let Some((topic, replica)) = registered(&system, ledger).zip(context.replicas.get(ledger)) else {
            return false;
        };
        let orderers = replica.membership();
        let mut responding = context.responding();
        responding.insert(context.network.me());
        orderers.is_only_of(&topic.owner)
            && context.reaches_quorum(&orderers)
            && !offering::witnesses(topic, &context.network.roster(), &topic.owner, &responding, false).is_empty()
    }

    /// See [`Node::fork`](crate::node::Node::fork).
    pub fn fork(&self, ledger: LedgerId) -> Option<Fork> {
        self.forks.proof(ledger)
    }

    /// See [`Node::diverged`](crate::node::Node::diverged).
    pub fn diverged(&self) -> Vec<Diverged> {
        self.context.diverged.lock().values().cloned().collect()
    }

    /// See [`Node::left_behind`](crate::node::Node::left_behind).
    pub fn left_behind(&self) -> Vec<Diverged> {
        self.context.left_behind.lock().values().cloned().collect()
    }
}

/// The topic of a ledger, if other organisations know of it. Nothing about any other ledger may be sent to them.
fn registered(system: &SystemState, ledger: LedgerId) -> Option<&Arc<Topic>> {
    system.topic(ledger.topic).filter(|topic| !topic.is_at_home())
}

impl Context {
    /// The other nodes whose link is up, and that respond.
    fn responding(&self) -> BTreeSet<NodeId> {
        self.peers.connected().into_iter().filter(|node| self.liveness.contact(*node).is_some()).collect()
    }

    /// Whether a quorum of these replicas responds, this node included.
    fn reaches_quorum(&self, replicas: &Membership) -> bool {
        let me = self.network.me();
        let responding = self.responding();
        replicas.members.iter().filter(|it| it.node == me || responding.contains(&it.node)).count() >= replicas.quorum()
    }

    /// Calls another node and decodes its answer. An answer that does not decode counts as a refusal.
    async fn call<T: Codec>(&self, to: NodeId, service: Service, request: &impl Codec) -> Result<T, CallError> {
        let answer = self.peers.call(to, service, request.to_bytes(), CALL_TIMEOUT).await?;
        T::from_bytes(&answer).map_err(|_| CallError::Refused)
    }

    /// A ledger's epochs, from whichever of our copies is further.
    fn terms(&self, ledger: LedgerId) -> Option<Terms> {
        let own = self.replicas.get(ledger).map(|replica| replica.reader.terms());
        own.into_iter().chain(self.network.global().terms_of(ledger)).max_by_key(|terms| terms.later().len())
    }

    /// The replicas of the epoch that signed a certificate. `None` unless the certificate is valid and belongs to a
    /// topic's partition.
    fn signers_of(&self, certificate: &Certificate) -> Option<Arc<Membership>> {
        self.certifiers_of(certificate).filter(|_| certificate.checkpoint.ledger != LedgerId::SYSTEM)
    }

    /// Like `signers_of`, but also accepts certificates of the system ledger.
    fn certifiers_of(&self, certificate: &Certificate) -> Option<Arc<Membership>> {
        let checkpoint = &certificate.checkpoint;
        let network = self.network.id();
        let cluster = match self.replicas.get(checkpoint.ledger) {
            Some(replica) => replica.cluster,
            None => self.network.system().cluster(network, checkpoint.ledger)?,
        };
        let replicas = self.terms(checkpoint.ledger)?.of(checkpoint.epoch)?.membership.clone();
        let is_ours = (checkpoint.network, checkpoint.cluster) == (network, cluster);
        (is_ours && certificate.verify_by(&replicas, waybill_ledger::signatures::verify).is_ok()).then_some(replicas)
    }

    /// The first answer that one of our copies of a ledger gives: the replica's, then the global ledger's. They can
    /// differ only after a fork.
    fn in_history<T>(&self, ledger: LedgerId, look: impl Fn(&dyn History) -> Option<T>) -> Option<T> {
        let own = self.replicas.get(ledger).and_then(|replica| look(&replica.reader));
        own.or_else(|| look(&self.network.global().view(ledger)))
    }

    /// Whether we have a different block at a certificate's height. If we do, the certificate is queued for
    /// investigation as a possible fork.
    fn contradicts(&self, certificate: &Certificate) -> bool {
        let checkpoint = &certificate.checkpoint;
        let differs = |history: &dyn History| {
            history.header_at(checkpoint.height).filter(|header| header.hash() != checkpoint.head)
        };
        self.in_history(checkpoint.ledger, differs).inspect(|_| self.suspect(certificate)).is_some()
    }

    fn suspect(&self, certificate: &Certificate) {
        self.network.global().scrutiny().suspect(certificate, []);
    }
}
