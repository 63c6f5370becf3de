//! SaslAuthenticate, versions 0 to 2 (KIP-152, KIP-368): one token of the mechanism, and the reply. Sessions do not
//! expire, so the reported lifetime is 0.

use crate::security::sasl::{AuthenticationError, Step};
use bytes::Bytes;
use kafka_protocol::messages::SaslAuthenticateResponse;
use kafka_protocol::protocol::StrBytes;
use waybill_protocol::error::Refusal;

/// The mechanism's reply, or why there is none.
pub fn answer(outcome: &Result<Step, AuthenticationError>) -> SaslAuthenticateResponse {
    match outcome {
        Ok(step) => SaslAuthenticateResponse::default()
            .with_error_message(None)
            .with_auth_bytes(Bytes::copy_from_slice(&step.reply)),
        Err(error) => refused((*error).into(), error.message()),
    }
}

/// The response when no login is in progress.
pub fn out_of_place() -> SaslAuthenticateResponse {
    let reason = "SaslAuthenticate request received after successful authentication";
    refused(Refusal::IllegalSaslState, reason.into())
}

fn refused(refusal: Refusal, reason: String) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse::default()
        .with_error_code(refusal.code())
        .with_error_message(Some(StrBytes::from_string(reason)))
}
