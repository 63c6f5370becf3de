//! The route `/v1/network` lists the network's changes and accepts new ones.
//!
//! The submitter needs no authentication, since the organisations' roots have signed the changes.

pub mod hiding;
pub mod member_limits;
pub mod proposals;
pub mod rivals;
pub mod rules;
pub mod takeovers;
pub mod unpulled;

use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Encoded, Request};
use crate::reply::{JSON, Refused, Reply, text, typed};
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_identity::proposal::describe;
use waybill_ledger::genesis::{is_same_change, parse_changes, render_changes};
use waybill_ledger::roster::ChangeError;
use waybill_node::joining::{self, OrderError, ProposalError};
use waybill_node::ledgers::Ledgers;
use waybill_node::reconcile::only_copies::{self, Dismissal};
use waybill_tasks::spawn_blocking;
use waybill_types::{NetworkChange, NodeId, plural};

const BODY_BYTES_MAX: usize = 16 << 20;

/// Lists every change of the network so far, with its signatures, in the form of a genesis file.
#[derive(Clone, Debug)]
pub struct ListChanges;

impl Request for ListChanges {}

/// Submits signed changes of the network. The node sequences those that its ledger lacks.
#[derive(Clone, Debug)]
pub struct SubmitChanges<'a> {
    /// All changes since the genesis.
    pub changes: &'a [NetworkChange],
    /// Whether nodes are dismissed even if batches are lost with them.
    pub force: bool,
}

impl Request for SubmitChanges<'_> {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().flag("force", self.force).body(render_changes(self.changes))
    }
}

/// One of the changes in [`SubmitChanges`]. Each change that the ledger lacks gets its own line in the audit log.
pub(super) struct SubmitChange {
    change: NetworkChange,
    is_forced: bool,
}

impl AdminCommand for SubmitChange {
    type Done = ();
    type Error = NetworkError;

    fn change(&self, broker: &Broker) -> Option<Change> {
        Some(noted(broker, "submit", &self.change).with("force", self.is_forced))
    }

    fn apply(self, Authorised { broker, .. }: Authorised) -> Applying<NetworkError, ()> {
        Box::pin(async move { apply(&broker, self.change, self.is_forced).await })
    }
}

/// Why a change of the network was not proposed, or is not in force.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// The change does not fit the network.
    #[error(transparent)]
    InvalidChange(#[from] ChangeError),
    /// The change would dismiss the only nodes that hold some batches, and the operator has not forced it.
    #[error("{}", describe_loss(.0))]
    WouldLoseBatches(Dismissal),
    /// A storage failure prevents this node from counting the batches that would be lost, and the operator has not
    /// forced the change.
    #[error("this node cannot tell which batches only the leaving nodes have: {0}. Ask another node, or add --force")]
    Uncounted(String),
    /// This node's list of proposals has not taken the command.
    #[error(transparent)]
    Proposal(#[from] ProposalError),
    /// The change has all its signatures, but the system ledger has not taken it.
    #[error(transparent)]
    NotOrdered(#[from] OrderError),
    /// The proposal was declined, or overtaken by another change.
    #[error("it was declined, or another change came first: see `waybill status`")]
    NotPassed,
}

/// Lists every change so far, with its signatures.
pub(super) async fn tell(call: Call) -> Reply {
    typed(JSON, render_changes(&ledgered(call.ledgers()).await?))
}

async fn ledgered(ledgers: &Ledgers) -> Result<Vec<NetworkChange>, Refused> {
    let global = ledgers.consensus.global().clone();
    spawn_blocking("http-request", move || global.network_changes()).await?.map_err(Refused::internal)
}

/// Takes a list of changes, submits those that the ledger lacks, and responds once they are in force on this node. With
/// `?force`, nodes are dismissed even if batches are lost with them.
pub(super) async fn take(mut call: Call) -> Reply {
    let body = call.read(BODY_BYTES_MAX, "too many changes in one request").await?;
    let changes = parse_changes(&String::from_utf8_lossy(&body))
        .map_err(|reason| Refused::bad_request(format!("not a valid list of network changes: {reason}")))?;
    let ledgers = call.ledgers();
    let known = ledgered(ledgers).await?;
    if !known.iter().zip(&changes).all(|(known, change)| is_same_change(known, change)) {
        return Err(Refused::conflict("the network has changed in another way: sync again"));
    }
    for change in changes.into_iter().skip(known.len()) {
        let org = change.part.org.id.clone();
        // A hidden member skips other organisations' changes. Its file may contain some from before the members were
        // hidden.
        if ledgers.consensus.is_hidden() && org != ledgers.org {
            continue;
        }
        let submitted = call.run(SubmitChange { change, is_forced: call.query() == "force" }).await;
        submitted.map_err(|reason| Refused::conflict(format!("the change of {org}: {reason}")))?;
    }
    text(format!("{} changes of the network are in force", ledgers.system().roster().revision()))
}

/// What the audit log says of a change of the network.
fn noted(broker: &Broker, action: &'static str, change: &NetworkChange) -> Change {
    let what = describe(&broker.ledgers.consensus.roster(), change);
    Change::new("network", action, change.part.org.id.as_str()).with("change", what)
}

async fn apply(broker: &Broker, change: NetworkChange, is_forced: bool) -> Result<(), NetworkError> {
    let ledgers = &broker.ledgers;
    ledgers.system().roster().check_under(ledgers.system().rules(), &change)?;
    if !is_forced {
        check_nothing_is_lost(broker, &change).await?;
    }
    Ok(joining::order(ledgers, change).await?)
}

async fn check_nothing_is_lost(broker: &Broker, change: &NetworkChange) -> Result<(), NetworkError> {
    let dismissal = only_copies::count(&broker.ledgers.consensus, broker.reconciler.as_deref(), &change.part).await;
    let dismissal = dismissal.map_err(NetworkError::Uncounted)?;
    if dismissal.count.batches == 0 { Ok(()) } else { Err(NetworkError::WouldLoseBatches(dismissal)) }
}

fn describe_loss(Dismissal { leaving, silent, count }: &Dismissal) -> String {
    let named = |nodes: &[NodeId]| nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ");
    let at_least = if count.is_exact { "" } else { "at least " };
    let silent = if silent.is_empty() {
        String::new()
    } else {
        format!(" (node {} did not answer, and may have some)", named(silent))
    };
    format!(
        "it dismisses node {}, and no node that stays is known to have {at_least}{} of the organisation{silent}: let another node \
         copy these first (a new node must join by an earlier change), or add --force if they are in a backup or may be lost",
        named(leaving),
        plural::count(count.batches, "batch")
    )
}
