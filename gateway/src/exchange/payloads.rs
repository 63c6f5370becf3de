//! The connector of this node's organisation as requests use it: in this process, or in one of its own.

use bytes::Bytes;
use std::sync::Arc;
use tokio::time::Instant;
use waybill_connector::{Connector, DeliverError, KeepError, SeparateConnector, Stored, Verified};
use waybill_ledger::contract::Grant;
use waybill_types::conditions::Sealing;

/// Where payloads are kept and come from.
#[derive(Clone, Debug)]
pub enum Payloads {
    /// On this node's disk.
    Embedded(Arc<Connector>),
    /// With `waybill connector`, beside the storage.
    Separate(Arc<SeparateConnector>),
}

impl Payloads {
    /// Resolves when the canonical batch that `parts` make up together is durable; with `sealing`, its ciphertext and its key.
    pub async fn keep(&self, parts: Vec<Bytes>, sealing: Option<Sealing>) -> Result<Stored, KeepError> {
        match self {
            Payloads::Embedded(connector) if sealing.is_some() => connector.keep_sealed(parts).await,
            Payloads::Separate(connector) if sealing.is_some() => connector.keep_sealed(parts).await,
            Payloads::Embedded(connector) => connector.outbox().keep(parts).await,
            Payloads::Separate(connector) => connector.keep(parts).await,
        }
    }

    /// The batches that the contract allows us, in the order asked for, each verified against the ledger.
    pub async fn read(&self, grants: &[Grant], deadline: Instant) -> Vec<Result<Verified, DeliverError>> {
        match self {
            Payloads::Embedded(connector) => connector.payloads(grants, deadline).await,
            Payloads::Separate(connector) => connector.payloads(grants, deadline).await,
        }
    }

    /// Ends with the node.
    pub async fn shutdown(&self) {
        match self {
            Payloads::Embedded(connector) => connector.shutdown().await,
            Payloads::Separate(connector) => connector.shutdown().await,
        }
    }
}
