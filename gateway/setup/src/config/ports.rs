//! Which ports a node opens for other nodes, and how it dials them. Both follow from its addresses in the network.

use super::values::{Values, flag};
use waybill_transport::Route;
use waybill_transport::http::client::{Proxies, Url};
use waybill_types::NodeEntry;

/// How a node meets other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    /// Whether it binds `peer.listener`: unless it has no address.
    pub peer: bool,
    /// Whether it binds `connector.listener`: if it has two addresses.
    pub connector: bool,
    /// How it dials other organisations.
    pub route: Route,
}

impl Ports {
    /// Unless told otherwise, a node that partners can dial ignores `HTTPS_PROXY`, which may be set for its bucket.
    pub fn of(node: &NodeEntry, uses_proxy: Option<bool>) -> Self {
        Ports {
            peer: !node.peer_address.is_empty(),
            connector: node.connector_address.as_ref().is_some_and(|address| *address != node.peer_address),
            route: if uses_proxy.unwrap_or(!node.is_reachable()) { Route::Environment } else { Route::Direct },
        }
    }
}

/// The proxies for a service that is often inside the company, and so takes those of the environment only if `setting` says so.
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
