//! Keeps a peer's link for the instance that has it, when a clone of that peer dials us.
//!
//! A new link normally replaces the previous one, whose end we may not have noticed. So while the previous link looks
//! alive, we first call the peer. The answer arrives on the previous link, and a node dials only after it has dropped
//! its link, so an answer shows that there are two instances:
//!
//! ```text
//! a second link -> Restate, over the first -> an answer: the newcomer gets that answer in place of the welcome
//!                                          -> a refusal, silence, or the first link ends: the newcomer is welcome
//! ```
//! Links do not interpret the answer. The newcomer's [`Handler`](super::Handler) judges it.

use super::{Peers, Service, TAKEN};
use bytes::Bytes;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use waybill_types::NodeId;

/// A link that has been silent for this long is replaced at once. Running nodes ping at least every four seconds.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(5);
/// How long the first instance may take to answer. This is the longest that a dead link delays a restarted node, and it
/// must leave the newcomer time to finish its handshake.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// What becomes of a new link.
pub(super) enum Newcomer {
    Welcome,
    /// Another instance has the link, and has given this answer.
    TurnedAway(Bytes),
    /// Another new link of this peer is being decided. This one is closed, so that a peer cannot pile up connections.
    OneTooMany,
}

/// Asks the instance whose link we read whether it still runs. `link_ends` resolves when that link has ended.
pub(super) async fn ask(peers: &Peers, node: NodeId, link_ends: impl Future) -> Newcomer {
    tokio::select! {
        biased;
        answer = peers.call(node, Service::Restate, Bytes::new(), ANSWER_TIMEOUT) => {
            answer.map_or(Newcomer::Welcome, Newcomer::TurnedAway)
        }
        _ = link_ends => Newcomer::Welcome,
    }
}

/// Sends [`TAKEN`] and the first instance's answer. An answer whose length does not fit into a byte is left out.
pub(super) async fn turn_away(stream: &mut (impl AsyncWrite + Unpin), answer: &[u8]) -> io::Result<()> {
    let length = u8::try_from(answer.len()).unwrap_or(0);
    stream.write_all(&[&[TAKEN, length], &answer[..length.into()]].concat()).await?;
    stream.shutdown().await
}

/// Reads the answer that follows [`TAKEN`].
pub(super) async fn read_answer(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let mut answer = vec![0; stream.read_u8().await?.into()];
    stream.read_exact(&mut answer).await?;
    Ok(answer.into())
}
