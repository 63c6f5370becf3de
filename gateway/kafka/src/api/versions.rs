//! This module serves ApiVersions, versions 0 to 5 (KIP-511).
//!
//! The response lists the table in [`waybill_protocol::wire::versions`] and the supported features (KIP-584).
//!
//! A request of a version above 5 is answered in version 0 with error 35 and the table, so that the client can choose
//! again. The response header is always version 0.
//!
//! In version 5, a client can name the cluster and the broker that it means to reach (KIP-1242).

use crate::api::brokers;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use waybill_broker::session::Context;
use waybill_node::ledgers::Ledgers;
use waybill_protocol::error::Refusal;
use waybill_protocol::wire::response::{EncodeError, Response};
use waybill_protocol::wire::versions::{self, Api};

/// The feature from which tools infer the Kafka release. Level 33 is `4.4-IV2`.
const METADATA_VERSION: (&str, i16) = ("metadata.version", 33);
/// The advertised features and their levels. They announce the consumer protocol (KIP-848), share groups with dead
/// letters (KIP-932, KIP-1191), and version 2 of the transaction protocol (KIP-890).
pub(super) const FEATURES: [(&str, i16); 4] =
    [("group.version", 1), METADATA_VERSION, ("share.version", 2), ("transaction.version", 2)];

/// Answers with the table, unless the client meant to reach another broker.
pub fn handle(ledgers: &Ledgers, context: &Context, request: &ApiVersionsRequest) -> ApiVersionsResponse {
    answer(ledgers, context, request, |node| brokers::is_here(ledgers, context, node))
}

/// Like `handle`, but for a client that has not logged in yet. The response does not reveal which partners' nodes
/// exist.
pub(crate) fn handle_before_login(
    ledgers: &Ledgers,
    context: &Context,
    request: &ApiVersionsRequest,
) -> ApiVersionsResponse {
    answer(ledgers, context, request, |node| brokers::may_be_here(ledgers, context, node))
}

fn answer(
    ledgers: &Ledgers,
    context: &Context,
    request: &ApiVersionsRequest,
    is_here: impl Fn(i32) -> bool,
) -> ApiVersionsResponse {
    context.software.note(request);
    let refusal = match (&request.cluster_id, request.node_id) {
        (None, -1) => return table(),
        (None, _) | (Some(_), -1) => Refusal::InvalidRequest,
        (Some(cluster), node) if **cluster == *ledgers.cluster_id() && is_here(node) => {
            return table();
        }
        (Some(_), _) => Refusal::OtherBroker,
    };
    ApiVersionsResponse::default().with_error_code(refusal.code())
}

/// Builds the successful response, which lists the supported API versions and features.
pub(crate) fn table() -> ApiVersionsResponse {
    let rows = versions::TABLE.iter().map(|row| {
        ApiVersion::default().with_api_key(row.api.key()).with_min_version(row.min).with_max_version(row.max)
    });
    let supported = |(name, level): (&'static str, i16)| {
        // Kafka's tools have no name for the lowest levels of `metadata.version`.
        let lowest = if name == METADATA_VERSION.0 { level } else { 1 };
        SupportedFeatureKey::default().with_name(name.into()).with_min_version(lowest).with_max_version(level)
    };
    let finalized = |(name, level): (&'static str, i16)| {
        FinalizedFeatureKey::default()
            .with_name(name.into())
            .with_min_version_level(level)
            .with_max_version_level(level)
    };
    ApiVersionsResponse::default()
        .with_api_keys(rows.collect())
        .with_supported_features(FEATURES.map(supported).into())
        .with_finalized_features_epoch(1)
        .with_finalized_features(FEATURES.map(finalized).into())
}

/// The response to an unsupported version.
pub fn unsupported(context: &Context) -> Result<Response, EncodeError> {
    let body = table().with_error_code(ResponseError::UnsupportedVersion.code());
    Response::encode(Api::ApiVersions, 0, context.correlation_id, &body)
}
