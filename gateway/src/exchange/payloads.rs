//! The organisation's connector as requests use it, whether embedded or a separate process.

use bytes::Bytes;
use std::sync::Arc;
use tokio::time::Instant;
use waybill_connector::{Connector, DeliverError, KeepError, SeparateConnector, Stored, Verified};
use waybill_ledger::contract::Grant;
use waybill_types::conditions::Sealing;

/// The connector that stores and fetches payloads.
#[derive(Clone, Debug)]
pub enum Payloads {
    /// In this process.
    Embedded(Arc<Connector>),
    /// In a `waybill connector` process beside the storage.
    Separate(Arc<SeparateConnector>),
}

impl Payloads {
    /// Resolves when the canonical batch made up of `parts` is durable or, with `sealing`, its ciphertext and key are.
    pub async fn keep(&self, parts: Vec<Bytes>, sealing: Option<Sealing>) -> Result<Stored, KeepError> {
        match self {
            Payloads::Embedded(connector) if sealing.is_some() => connector.keep_sealed(parts).await,
            Payloads::Separate(connector) if sealing.is_some() => connector.keep_sealed(parts).await,
            Payloads::Embedded(connector) => connector.outbox().keep(parts).await,
            Payloads::Separate(connector) => connector.keep(parts).await,
        }
    }

    /// Gets granted batches in the order asked for, each verified against the ledger.
    pub async fn read(&self, grants: &[Grant], deadline: Instant) -> Vec<Result<Verified, DeliverError>> {
        match self {
            Payloads::Embedded(connector) => connector.payloads(grants, deadline).await,
            Payloads::Separate(connector) => connector.payloads(grants, deadline).await,
        }
    }

    /// Stops the connector when the node stops.
    pub async fn shutdown(&self) {
        match self {
            Payloads::Embedded(connector) => connector.shutdown().await,
            Payloads::Separate(connector) => connector.shutdown().await,
        }
    }
}
