//! This module is the registry of handlers for other nodes' calls, whichever layer of the node they belong to.

use bytes::Bytes;
use parking_lot::RwLock;
use std::collections::HashMap;
use std::sync::Arc;
use waybill_identity::Peer;
use waybill_links::Service;
use waybill_tasks::{BoxFuture, spawn_blocking};
use waybill_types::OrgId;

type Handler = Arc<dyn Fn(Peer, Bytes) -> BoxFuture<'static, Option<Bytes>> + Send + Sync>;

/// One handler for each [`Service`]. It gets the authenticated caller and the request, and refuses the call with `None`
/// or an empty answer.
///
/// A call is also refused if there is no handler, or if the service is for our organisation alone and the caller is of
/// another. Handlers are dropped when the node shuts down, so they may hold the node.
pub struct Services {
    org: OrgId,
    handlers: RwLock<HashMap<Service, Handler>>,
}

impl Services {
    pub(crate) fn new(org: OrgId) -> Self {
        Services { org, handlers: RwLock::default() }
    }

    /// Sets a handler, in place of any earlier one. Its future is dropped if the caller's link closes.
    pub fn register<F>(&self, service: Service, handler: impl Fn(Peer, Bytes) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Option<Bytes>> + Send + 'static,
    {
        self.handlers.write().insert(service, Arc::new(move |from, request| Box::pin(handler(from, request))));
    }

    /// Like [`register`](Self::register), for a handler that may block.
    pub fn register_blocking(
        &self,
        service: Service,
        handler: impl Fn(Peer, Bytes) -> Option<Bytes> + Send + Sync + 'static,
    ) {
        let handler = Arc::new(handler);
        self.register(service, move |from, request| {
            let handler = handler.clone();
            async move { spawn_blocking("peer-call", move || handler(from, request)).await.ok()? }
        });
    }

    pub(crate) async fn answer(&self, from: Peer, service: Service, request: Bytes) -> Option<Bytes> {
        if service.is_internal() && from.org != self.org {
            return None;
        }
        let handler = self.handlers.read().get(&service)?.clone();
        handler(from, request).await
    }

    pub(crate) fn clear(&self) {
        self.handlers.write().clear();
    }
}

/// Drops all handlers when it is dropped. They may hold the node, which would otherwise outlive a runtime that ends
/// without a shutdown.
pub(crate) struct Clearing(pub Arc<Services>);

impl Drop for Clearing {
    fn drop(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::NodeId;

    #[tokio::test]
    async fn a_call_reaches_the_newest_handler_unless_it_is_internal_and_from_outside() {
        let org = |name| OrgId::new(name).unwrap();
        let services = Services::new(org("acme"));
        let call = |name, service| services.answer(Peer { node: NodeId(2), org: org(name) }, service, "asked".into());
        assert_eq!(call("acme", Service::Erased).await, None);
        for service in [Service::OrganisationRaft, Service::Presence, Service::Erased, Service::Detector] {
            services.register_blocking(service, |_, _| panic!("the test has asked for this panic"));
            assert_eq!(call("acme", service).await, None);
            services.register(service, |_, request| async { Some(request) });
            assert_eq!(call("acme", service).await.unwrap(), "asked");
            assert_eq!(call("globex", service).await, None);
        }
        services.register_blocking(Service::Height, |_, request| Some(request));
        assert_eq!(call("globex", Service::Height).await.unwrap(), "asked");
    }
}
