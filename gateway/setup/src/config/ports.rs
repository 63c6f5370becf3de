//! Decides which ports a node opens for other nodes, and how it dials them. Both follow from the addresses that the
//! network lists for the node.

use super::values::{Values, flag};
use waybill_transport::Route;
use waybill_transport::http::client::{Proxies, Url};
use waybill_types::NodeEntry;

/// The ports that a node opens for other nodes, and its route to them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    /// Whether the node binds `peer.listener`, which it does if it has an address.
    pub peer: bool,
    /// Whether the node binds `connector.listener`, which it does if its connector has a separate address.
    pub connector: bool,
    /// Whether the node dials other organisations directly, or through the environment's proxy.
    pub route: Route,
}

impl Ports {
    /// Derives the ports from a node's addresses. By default, a node that partners can dial ignores `HTTPS_PROXY`,
    /// which may be set only for its bucket.
    pub fn of(node: &NodeEntry, uses_proxy: Option<bool>) -> Self {
        Ports {
            peer: !node.peer_address.is_empty(),
            connector: node.connector_address.as_ref().is_some_and(|address| *address != node.peer_address),
            route: if uses_proxy.unwrap_or(!node.is_reachable()) { Route::Environment } else { Route::Direct },
        }
    }
}

/// Returns the proxies for reaching `urls`. Such a service is often inside the company, so the environment's proxies
/// are used only if `setting` is true.
pub(super) fn proxies(values: &mut Values, setting: &str, urls: &[Url]) -> Option<Proxies> {
    let environment = values.environment();
    values.read(setting, "false", |text| {
        let proxies = if flag(text)? { Proxies::read(&*environment) } else { Proxies::default() };
        urls.iter().try_for_each(|url| proxies.address_for(url).map(drop))?;
        Ok(proxies)
    })
}

/// `peer.proxy.enable`, where `auto` is `None`.
pub(super) fn uses_proxy(values: &mut Values) -> Option<Option<bool>> {
    values.read("peer.proxy.enable", "auto", |text| match text {
        "auto" => Ok(None),
        text => flag(text).map(Some).map_err(|_| "must be auto, true or false".to_owned()),
    })
}
