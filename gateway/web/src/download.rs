//! Serves a receipt as a download, either unchanged or as a certificate if the query asks for one.

use super::request::Fields;
use super::response;
use crate::certificate::{self, Mark, WantedSchemas};
use axum::response::Response;
use bytes::Bytes;
use waybill_admin::operations::receipts::export_schemas;
use waybill_broker::access::Session;
use waybill_broker::broker::Broker;
use waybill_ledger::genesis::Agreement;
use waybill_protocol::batch::read_for_page;
use waybill_tasks::blocking;

/// The query parameter that turns a receipt's link into the link to its certificate.
pub(crate) const AS_CERTIFICATE: (&str, &str) = ("html", "yes");

/// How much of a document's name goes into that of its certificate, which file systems limit to 255 bytes.
const TITLE_BYTES_MAX: usize = 200;

/// A receipt that was just exported.
pub(crate) struct Download {
    pub receipt: Vec<u8>,
    /// The file's name without its extension.
    pub stem: String,
    /// The record that was asked for, if the receipt has others too.
    pub mark: Option<Mark>,
    /// The receipts of the schemas that a certificate is to carry.
    pub schemas: Vec<Bytes>,
}

impl Download {
    /// Adds the schemas that the marked record names, if the query asks for a certificate.
    pub async fn with_schemas(self, broker: &Broker, session: &Session, query: &Fields) -> Result<Self, String> {
        if query.text(AS_CERTIFICATE.0) != AS_CERTIFICATE.1 {
            return Ok(self);
        }
        let signed = broker.signed_genesis.clone();
        let (wanted, mut download) = blocking(move || {
            (WantedSchemas::of(&self.receipt, &signed.genesis, self.mark.as_slice(), read_for_page), self)
        })
        .await;
        let WantedSchemas { topic, named } = wanted.map_err(|error| format!("There is no certificate: {error}."))?;
        if !named.is_empty() {
            let exported = Box::pin(export_schemas(broker, session, &topic.id.to_string(), &named)).await;
            download.schemas.extend(exported.map_err(|error| format!("The record's schema cannot be read: {error}."))?);
        }
        Ok(download)
    }

    /// Builds the response on a blocking thread, for callers in an async task.
    pub async fn answer(self, broker: &Broker, query: &Fields) -> Result<Response, String> {
        let genesis = broker.signed_genesis.clone();
        let query = query.clone();
        blocking(move || self.respond(&genesis, &query)).await
    }

    /// Builds the response. Call this on a blocking thread, since making a certificate verifies the receipt.
    pub fn respond(self, genesis: &Agreement, query: &Fields) -> Result<Response, String> {
        let Download { receipt, stem, mark, schemas } = self;
        let (bytes, extension) = if query.text(AS_CERTIFICATE.0) == AS_CERTIFICATE.1 {
            let page = certificate::write(&receipt, &schemas, genesis, mark.as_slice(), read_for_page);
            (page.map_err(|error| format!("There is no certificate: {error}."))?.into_bytes(), "html")
        } else {
            (receipt, "receipt")
        };
        Ok(response::attachment(&format!("{stem}.{extension}"), bytes.into()))
    }
}

/// Returns the stem of a receipt or certificate that is named after its document, such as `Invoice 17.pdf -
/// certificate`.
pub(crate) fn stem_after(document: &str, query: &Fields) -> String {
    let leaf = document.rsplit(['/', '\\']).find(|part| !part.is_empty()).unwrap_or("document");
    let title = &leaf[..leaf.floor_char_boundary(TITLE_BYTES_MAX)];
    if query.text(AS_CERTIFICATE.0) == AS_CERTIFICATE.1 { format!("{title} - certificate") } else { title.to_owned() }
}
