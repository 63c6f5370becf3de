//! The gate lets a payload through to the socket only while its receiver is still authorised.
//!
//! An authorised chunk can sit for a long time in HTTP or TLS buffers, or behind a slow reader. The gate therefore sits
//! between TLS and the socket, and checks permission again at the last possible moment, before each write.

use crate::model::Permissions;
use parking_lot::Mutex;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Notify, watch};
use waybill_types::{Height, LedgerId, Offset, OrgId};

/// The permission check to repeat with our own node.
#[derive(Clone)]
pub(super) struct AccessCheck {
    pub permissions: Arc<dyn Permissions>,
    pub org: OrgId,
    pub ledger: LedgerId,
    pub offset: Offset,
    /// [`Permissions::newest_erasure`] when the request came.
    pub newest_erasure: Height,
}

impl AccessCheck {
    fn is_allowed(&self) -> bool {
        self.permissions.still_allows(&self.org, self.ledger, self.offset)
            && self.permissions.newest_erasure(self.ledger) <= self.newest_erasure
    }
}

/// Tracks the responses that are being written to one connection's socket.
#[derive(Default)]
pub(super) struct Gate {
    buffered: Mutex<Vec<Buffered>>,
    /// Closes the connection. HTTP alone would wait forever for a receiver that stops reading.
    pub cut: Notify,
}

/// A response with chunks that HTTP has buffered but not yet written.
struct Buffered {
    /// The check for the last buffered batch. `None` if the bytes are not a payload.
    question: Option<AccessCheck>,
    taken_chunks: usize,
    written_chunks: watch::Sender<usize>,
}

impl Gate {
    /// Records that HTTP has taken `taken_chunks` chunks of a response. `written_chunks` is updated when they are
    /// written, and dropped if they never will be.
    pub fn take(&self, question: Option<AccessCheck>, taken_chunks: usize, written_chunks: &watch::Sender<usize>) {
        let mut buffered = self.buffered.lock();
        // A peer may pipeline requests, so several responses can be pending.
        buffered.retain(|other| !other.written_chunks.same_channel(written_chunks));
        buffered.push(Buffered { question, taken_chunks, written_chunks: written_chunks.clone() });
    }

    /// Records that all buffered chunks are written.
    pub fn flushed(&self) {
        for answer in self.buffered.lock().drain(..) {
            answer.written_chunks.send_replace(answer.taken_chunks);
        }
    }

    fn check(&self) -> io::Result<()> {
        let mut buffered = self.buffered.lock();
        let mut questions = buffered.iter().filter_map(|answer| answer.question.as_ref());
        let Some(revoked) = questions.find(|question| !question.is_allowed()) else { return Ok(()) };
        tracing::info!(org = %revoked.org, ledger = %revoked.ledger, "aborted a pull: permission was revoked, or records were erased");
        // Chunks that are not written by now never will be.
        buffered.clear();
        Err(io::ErrorKind::PermissionDenied.into())
    }
}

/// A socket with its gate. A refused write ends the connection, so the receiver can tell that the response is
/// truncated.
pub(super) struct Gated<S> {
    socket: S,
    gate: Arc<Gate>,
}

impl<S> Gated<S> {
    pub fn new(socket: S, gate: Arc<Gate>) -> Self {
        Gated { socket, gate }
    }
}

/// If the receiver closes the connection, we cannot know how much it read, so everything in flight counts as written.
/// It asked for the data, and must not avoid the evidence by disconnecting early.
impl<S> Drop for Gated<S> {
    fn drop(&mut self) {
        self.gate.flushed();
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Gated<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(context, into)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Gated<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.gate.check()?;
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.gate.check()?;
        Pin::new(&mut self.socket).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    /// HTTP and TLS call this once they have written out their buffers.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.socket).poll_flush(context))?;
        self.gate.flushed();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
