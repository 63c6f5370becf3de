//! Network changes: lists those on the ledger, and accepts new ones from an operator. The submitter needs no
//! authentication, since the organisations' roots have signed the changes.

use super::call::Call;
use crate::reply::{JSON, Refused, Reply, text, typed};
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_identity::proposal::describe;
use waybill_ledger::genesis::{is_same_change, parse_changes, render_changes};
use waybill_node::joining;
use waybill_node::ledgers::Ledgers;
use waybill_node::reconcile::only_copies::{self, Dismissal};
use waybill_tasks::spawn_blocking;
use waybill_types::{NetworkChange, NodeId};

const BODY_BYTES_MAX: usize = 16 << 20;

/// Every change so far, with its signatures.
pub(super) async fn tell(call: Call) -> Reply {
    typed(JSON, render_changes(&ledgered(call.ledgers()).await?))
}

async fn ledgered(ledgers: &Ledgers) -> Result<Vec<NetworkChange>, Refused> {
    let global = ledgers.consensus.global().clone();
    spawn_blocking("http-request", move || global.network_changes()).await?.map_err(Refused::internal)
}

/// Takes a list of changes, orders those that the ledger lacks, and responds once they are in force on this node. With
/// `?force`, nodes are dismissed whatever is lost with them.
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
        let (broker, is_forced) = (&call.port.broker, call.query() == "force");
        let begun = call.session.begin(noted(broker, "submit", &change).with("force", is_forced));
        begun
            .end(apply(broker, change, is_forced).await)
            .map_err(|reason| Refused::conflict(format!("the change of {org}: {reason}")))?;
    }
    text(format!("{} changes of the network are in force", ledgers.system().roster().revision()))
}

/// What the audit log says of a change of the network.
pub(super) fn noted(broker: &Broker, action: &'static str, change: &NetworkChange) -> Change {
    let what = describe(&broker.ledgers.consensus.roster(), change);
    Change::new("network", action, change.part.org.id.as_str()).with("change", what)
}

async fn apply(broker: &Broker, change: NetworkChange, is_forced: bool) -> Result<(), String> {
    let ledgers = &broker.ledgers;
    ledgers.system().roster().check_under(ledgers.system().rules(), &change).map_err(|error| error.to_string())?;
    if !is_forced {
        check_nothing_is_lost(broker, &change).await?;
    }
    joining::order(ledgers, change).await.map_err(|error| error.to_string())
}

pub(super) async fn check_nothing_is_lost(broker: &Broker, change: &NetworkChange) -> Result<(), String> {
    let Dismissal { leaving, silent, count } =
        only_copies::count(&broker.ledgers.consensus, broker.reconciler.as_deref(), &change.part).await;
    if count.batches == 0 {
        return Ok(());
    }
    let named = |nodes: &[NodeId]| nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ");
    let at_least = if count.is_exact { "" } else { "at least " };
    let silent = if silent.is_empty() {
        String::new()
    } else {
        format!(" (node {} did not answer, and may have some)", named(&silent))
    };
    Err(format!(
        "it dismisses node {}, and no node that stays is known to have {at_least}{} batch(es) of the organisation{silent}: let another node \
         copy these first (a new node must join by an earlier change), or add --force if they are in a backup or may be lost",
        named(&leaving),
        count.batches
    ))
}
