//! Asks a node that our connector cannot dial to open the connection from its side.
//!
//! The request travels over the link between the two nodes.

use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use waybill_connector::{AskToDialBack, Connector};
use waybill_consensus::node::Node;
use waybill_links::{CallError, Service};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the callback with which this node's pulls ask another node to dial back.
pub fn asking(node: &Node) -> AskToDialBack {
    let links = node.links().clone();
    Box::new(move |peer| {
        let links = links.clone();
        Box::pin(async move {
            match links.call(peer, Service::DialBack, Bytes::new(), TIMEOUT).await {
                Ok(_) => Ok(()),
                Err(CallError::Refused) => Err("it has no address, and does not dial back now".into()),
                Err(error) => Err(links.why_down(peer).unwrap_or_else(|| format!("it has no address, and {error}"))),
            }
        })
    })
}

/// Answers other nodes' requests. The answer does not wait for the connection, since calls in progress can hold up
/// votes.
pub fn answer(node: &Node, connector: &Arc<Connector>) {
    let connector = Arc::downgrade(connector);
    node.services().register(Service::DialBack, move |peer, _| {
        let agrees = connector.upgrade().is_some_and(|connector| connector.dial_back(peer));
        std::future::ready(agrees.then(|| Bytes::from_static(&[1])))
    });
}
