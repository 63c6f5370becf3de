//! This module authenticates a client with SASL, before it may send any other request on a SASL listener.
//!
//! Only ApiVersions, SaslHandshake and SaslAuthenticate are served here, and only in small frames. Anything else ends
//! the connection, as in Kafka. The caller sets the time limit for the login.

use crate::api::{self, sasl_authenticate, sasl_handshake};
use crate::server::connection::Incoming;
use crate::server::handover;
use bytes::{BufMut, Bytes};
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use waybill_auth::sasl::{AuthenticationError, Dialogue};
use waybill_auth::{Authenticated, FAILURE_DELAY, Logins};
use waybill_broker::session::{Caller, ConnectionError, Context};
use waybill_protocol::wire::frame::{FRAME_BYTES_LIMIT, RequestHeader, UNAUTHENTICATED_FRAME_BYTES_LIMIT};
use waybill_protocol::wire::request::{DecodeError, Request};
use waybill_protocol::wire::response::Response;
use waybill_protocol::wire::versions::Api;

/// The APIs that a client may use before it has logged in.
pub(super) const SERVED: [Api; 3] = [Api::ApiVersions, Api::SaslHandshake, Api::SaslAuthenticate];

/// A user, and the dialogue in which they may re-authenticate.
pub(crate) type LoggedIn = (Authenticated, Dialogue);

/// Answers ApiVersions.
pub(crate) type Versions<'a> = &'a (dyn Fn(&Context, &ApiVersionsRequest) -> ApiVersionsResponse + Sync);

/// Serves a client until it has logged in. `None` if it disconnects first.
pub(crate) async fn authenticate<R, W>(
    caller: &Caller,
    logins: Arc<Logins>,
    versions: Versions<'_>,
    incoming: &mut Incoming<R>,
    writer: &mut W,
) -> Result<Option<LoggedIn>, ConnectionError>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    let mut dialogue = Dialogue::new(logins, caller.address, caller.listener.clone());
    incoming.cutter.limit(UNAUTHENTICATED_FRAME_BYTES_LIMIT);
    loop {
        incoming.cutter.expect_tokens(dialogue.expects_raw_token());
        let Some((frame, _)) = incoming.next().await? else { return Ok(None) };
        let outcome = if dialogue.expects_raw_token() {
            raw_token(&mut dialogue, &frame, writer).await?
        } else {
            request(&mut dialogue, caller, versions, &frame, writer).await?
        };
        if let Some(authenticated) = outcome {
            incoming.cutter.limit(FRAME_BYTES_LIMIT);
            incoming.cutter.expect_tokens(false);
            return Ok(Some((authenticated, dialogue)));
        }
    }
}

/// The result of one SASL step: a response, and either a user, no user yet, or a reason to close the connection.
pub(crate) struct SaslStep {
    pub(crate) response: Response,
    pub(crate) outcome: Result<Option<Authenticated>, AuthenticationError>,
}

/// Handles a SASL step that came as a Kafka request. `None` for any other request.
pub(crate) async fn step(
    dialogue: &mut Dialogue,
    context: &Context,
    request: &Request,
) -> Result<Option<SaslStep>, ConnectionError> {
    let api = request.api();
    let (response, outcome) = match request {
        Request::SaslHandshake(request) => {
            let outcome = dialogue.handle_handshake(context.version, &request.mechanism);
            (context.answer(api, &sasl_handshake::answer(outcome, dialogue.mechanisms()))?, outcome.map(|()| None))
        }
        Request::SaslAuthenticate(request) => {
            let outcome = dialogue.handle_token(&request.auth_bytes).await;
            if outcome.is_err() {
                tokio::time::sleep(FAILURE_DELAY).await;
            }
            let response = context.answer(api, &sasl_authenticate::answer(&outcome))?;
            (response, outcome.map(|step| step.authenticated))
        }
        _ => return Ok(None),
    };
    Ok(Some(SaslStep { response, outcome }))
}

async fn request<W: AsyncWrite + Unpin>(
    dialogue: &mut Dialogue,
    caller: &Caller,
    versions: Versions<'_>,
    frame: &Bytes,
    writer: &mut W,
) -> Result<Option<Authenticated>, ConnectionError> {
    let (header, body) = RequestHeader::read(frame)?;
    // Check before decoding, so that an unauthenticated client can reach only three decoders.
    if SERVED.iter().all(|api| api.key() != header.api_key) {
        if header.api_key == handover::API_KEY {
            handover::answer(writer, &header, handover::NOT_LOGGED_IN).await?;
        }
        return Err(ConnectionError::NotLoggedIn(header.api_key));
    }
    let context = Context::new(&header, caller);
    let request = match Request::decode(&header, body) {
        Err(DecodeError::UnsupportedVersion { api: Api::ApiVersions, .. }) => {
            Response::write_all(vec![api::versions::unsupported(&context)?], writer).await?;
            return Ok(None);
        }
        decoded => decoded?,
    };
    if let Request::ApiVersions(request) = &request {
        let response = context.answer(Api::ApiVersions, &versions(&context, request))?;
        Response::write_all(vec![response], writer).await?;
        return Ok(None);
    }
    let Some(stepped) = step(dialogue, &context, &request).await? else { return Ok(None) };
    Response::write_all(vec![stepped.response], writer).await?;
    Ok(stepped.outcome?)
}

/// After a version 0 handshake, tokens are sent with just a length prefix. That form cannot carry an error.
async fn raw_token<W: AsyncWrite + Unpin>(
    dialogue: &mut Dialogue,
    token: &[u8],
    writer: &mut W,
) -> Result<Option<Authenticated>, ConnectionError> {
    let step = match dialogue.handle_token(token).await {
        Ok(step) => step,
        Err(error) => {
            tokio::time::sleep(FAILURE_DELAY).await;
            return Err(error.into());
        }
    };
    let mut reply = Vec::with_capacity(4 + step.reply.len());
    reply.put_u32(step.reply.len() as u32);
    reply.put_slice(&step.reply);
    writer.write_all(&reply).await?;
    writer.flush().await?;
    Ok(step.authenticated)
}

#[cfg(test)]
mod tests {
    //! Whatever an unauthenticated client sends, however it is split, it is not admitted, nothing panics, and the
    //! connection ends with its stream.

    use super::*;
    use proptest::prelude::*;
    use std::time::Duration;
    use tokio::io::AsyncReadExt;
    use waybill_auth::{Principal, Users};
    use waybill_ledger::organisation::Organisation;
    use waybill_node::listener::{Address, Listener, SecurityProtocol};
    use waybill_protocol::wire::frame::Budget;
    use waybill_protocol::wire::versions::TABLE;

    fn caller() -> Caller {
        Caller {
            address: "127.0.0.1:1".parse().unwrap(),
            listener: Listener::new(SecurityProtocol::SaslPlaintext, Address { host: String::new(), port: 0 }).into(),
            principal: Principal::Anonymous,
            fetch_session: Default::default(),
            placeholders: Default::default(),
            idle: Default::default(),
            lifetime: Default::default(),
            software: Default::default(),
        }
    }

    /// Sends the bytes in pieces of this size, and reads all responses.
    fn outcome(bytes: &[u8], piece: usize) -> Result<Option<LoggedIn>, ConnectionError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let users = Arc::new(Users::new(Arc::new(Organisation::new(1).unwrap()), b"secret"));
            let logins = Logins::new(users, Default::default(), "".as_ref(), Box::new(|_| ()));
            let (stranger, gateway) = tokio::io::duplex(64 * 1024);
            let (mut hears, mut says) = tokio::io::split(stranger);
            let (reader, mut writer) = tokio::io::split(gateway);
            let caller = caller();
            let mut incoming = Incoming::new(reader, Budget::new(1).share_of(caller.host()));
            let talk = async {
                for piece in bytes.chunks(piece) {
                    if says.write_all(piece).await.is_err() {
                        break;
                    }
                }
                // The gateway may be gone already.
                let _ = says.shutdown().await;
            };
            let listen = async {
                let mut heard = Vec::new();
                let _ = hears.read_to_end(&mut heard).await;
            };
            let login = async {
                let outcome =
                    authenticate(&caller, logins, &|_, _| api::versions::table(), &mut incoming, &mut writer).await;
                let _ = writer.shutdown().await;
                drop((incoming, writer));
                outcome
            };
            let ended = async { tokio::join!(login, talk, listen).0 };
            tokio::time::timeout(Duration::from_secs(30), ended).await.expect("an end")
        })
    }

    /// A request of the three that are served, or of another, with a body of noise or of a token.
    fn request() -> impl Strategy<Value = Vec<u8>> {
        let keys: Vec<i16> = TABLE.iter().map(|row| row.api.key()).chain([17, 18, 36, 17, 18, 36, 36]).collect();
        let body = prop_oneof![
            proptest::collection::vec(any::<u8>(), 0..24),
            Just(b"\x00\x05PLAIN".to_vec()),
            Just(b"\x00\x0dSCRAM-SHA-256".to_vec()),
            Just(b"\x00\x00\x00\x0en,,n=eve,r=abcd".to_vec()),
            Just(b"\x00\x00\x00\x08\0eve\0pwd".to_vec()),
        ];
        (proptest::sample::select(keys), 0_i16..4, body).prop_map(|(key, version, body)| {
            let mut frame = Vec::new();
            frame.put_u32(10 + body.len() as u32);
            frame.put_i16(key);
            frame.put_i16(version);
            frame.put_i32(7);
            frame.put_i16(-1);
            frame.put_slice(&body);
            frame
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(60))]

        #[test]
        fn no_stranger_gets_in(
            requests in proptest::collection::vec(request(), 1..5),
            noise in proptest::collection::vec(any::<u8>(), 0..12),
            piece in 1_usize..40,
        ) {
            let bytes = [requests.concat(), noise].concat();
            prop_assert!(!matches!(outcome(&bytes, piece), Ok(Some(_))));
        }
    }

    #[test]
    fn a_stream_that_ends_between_two_steps_is_no_error() {
        let mut handshake = vec![0, 0, 0, 17, 0, 17, 0, 1, 0, 0, 0, 7, 0xff, 0xff];
        handshake.put_slice(b"\0\x05PLAIN");
        assert!(matches!(outcome(&handshake, 5), Ok(None)));
        assert!(matches!(outcome(b"", 1), Ok(None)));
        let metadata = [0, 0, 0, 10, 0, 3, 0, 1, 0, 0, 0, 7, 0xff, 0xff];
        assert!(matches!(outcome(&metadata, 3), Err(ConnectionError::NotLoggedIn(3))));
    }
}
