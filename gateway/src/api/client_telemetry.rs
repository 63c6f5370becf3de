//! GetTelemetrySubscriptions and PushTelemetry, version 0 (KIP-714). Clients get an instance id, and are asked for no metrics.

use crate::api::random_id;
use crate::error::Refusal;
use kafka_protocol::messages::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse, PushTelemetryRequest, PushTelemetryResponse,
};

/// The one subscription, which is empty.
const SUBSCRIPTION: i32 = 1;
/// When a client asks again, as by default in Kafka.
const INTERVAL_MS: i32 = 300_000;
/// Kafka's `telemetry.max.bytes`.
const BYTES_MAX: i32 = 1 << 20;

/// Answers with the empty subscription.
pub fn subscribe(request: &GetTelemetrySubscriptionsRequest) -> GetTelemetrySubscriptionsResponse {
    let response = GetTelemetrySubscriptionsResponse::default().with_push_interval_ms(INTERVAL_MS);
    match Some(request.client_instance_id).filter(|id| !id.is_nil()).map_or_else(random_id, Ok) {
        Ok(id) => {
            response.with_client_instance_id(id).with_subscription_id(SUBSCRIPTION).with_telemetry_max_bytes(BYTES_MAX)
        }
        Err(refusal) => response.with_error_code(refusal.code()),
    }
}

/// Drops what a client pushes all the same, as when it closes.
pub fn push(request: &PushTelemetryRequest) -> PushTelemetryResponse {
    let code = if request.subscription_id == SUBSCRIPTION { 0 } else { Refusal::UnknownSubscription.code() };
    PushTelemetryResponse::default().with_error_code(code)
}
