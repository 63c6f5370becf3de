//! This module builds the responses to SaslHandshake, versions 0 and 1 (KIP-43, KIP-152).
//!
//! With this request the client chooses a mechanism. After a handshake of version 0 the client sends its tokens raw,
//! and after version 1 it sends them in SaslAuthenticate requests.

use kafka_protocol::messages::SaslHandshakeResponse;
use kafka_protocol::protocol::StrBytes;
use waybill_auth::Mechanism;
use waybill_auth::sasl::AuthenticationError;
use waybill_protocol::error::Refusal;

/// Reports whether the mechanism is accepted. The offered mechanisms are listed either way.
pub fn answer(outcome: Result<(), AuthenticationError>, offered: &[Mechanism]) -> SaslHandshakeResponse {
    let mechanisms = offered.iter().map(|mechanism| StrBytes::from_static_str(mechanism.name()));
    let code = outcome.map_or_else(|error| Refusal::from(error).code(), |()| 0);
    SaslHandshakeResponse::default().with_error_code(code).with_mechanisms(mechanisms.collect())
}

/// The response on a connection that does not use SASL. After a SASL login, a handshake does not get here: it begins a
/// re-authentication (KIP-368).
pub fn out_of_place() -> SaslHandshakeResponse {
    SaslHandshakeResponse::default().with_error_code(Refusal::IllegalSaslState.code())
}
