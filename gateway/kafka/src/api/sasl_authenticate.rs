//! This module builds the responses to SaslAuthenticate, versions 0 to 2 (KIP-152, KIP-368).
//!
//! Each request carries one token of the SASL mechanism, and each response carries the reply. The last response also
//! gives the session's lifetime, or 0 if the session does not expire.

use bytes::Bytes;
use kafka_protocol::messages::SaslAuthenticateResponse;
use kafka_protocol::protocol::StrBytes;
use tokio::time::Instant;
use waybill_auth::sasl::{AuthenticationError, Step};
use waybill_protocol::error::Refusal;

/// The mechanism's reply, or why there is none.
pub fn answer(outcome: &Result<Step, AuthenticationError>) -> SaslAuthenticateResponse {
    match outcome {
        Ok(step) => SaslAuthenticateResponse::default()
            .with_error_message(None)
            .with_session_lifetime_ms(lifetime_ms(step))
            .with_auth_bytes(Bytes::copy_from_slice(&step.reply)),
        Err(error) => refused((*error).into(), error.message()),
    }
}

/// The response when no login is in progress.
pub fn out_of_place() -> SaslAuthenticateResponse {
    let reason = "SaslAuthenticate request received after successful authentication";
    refused(Refusal::IllegalSaslState, reason.into())
}

fn lifetime_ms(step: &Step) -> i64 {
    let until = step.authenticated.as_ref().and_then(|user| user.until());
    until.map_or(0, |until| (until - Instant::now()).as_millis().max(1) as i64)
}

fn refused(refusal: Refusal, reason: String) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse::default()
        .with_error_code(refusal.code())
        .with_error_message(Some(StrBytes::from_string(reason)))
}
