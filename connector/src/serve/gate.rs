//! Between TLS and the socket: a payload passes only while its receiver may have it.
//!
//! A chunk that was allowed may still wait for long: for HTTP, for TLS, for a receiver that reads slowly. So permission is asked where
//! nothing is left to wait for, before each write.

use crate::permissions::Permissions;
use parking_lot::Mutex;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Notify, watch};
use waybill_types::{Height, LedgerId, Offset, OrgId};

/// What our own node is asked.
#[derive(Clone)]
pub(super) struct Question {
    pub permissions: Arc<dyn Permissions>,
    pub org: OrgId,
    pub ledger: LedgerId,
    pub offset: Offset,
    /// [`Permissions::newest_erasure`] when the request came.
    pub newest_erasure: Height,
}

impl Question {
    fn is_allowed(&self) -> bool {
        self.permissions.still_allows(&self.org, self.ledger, self.offset)
            && self.permissions.newest_erasure(self.ledger) <= self.newest_erasure
    }
}

/// What is on its way to one connection's socket.
#[derive(Default)]
pub(super) struct Gate {
    passing: Mutex<Vec<Passing>>,
    /// Cuts the connection: HTTP itself would wait for ever for a receiver that reads nothing.
    pub cut: Notify,
}

/// An answer of which HTTP has taken more than is written.
struct Passing {
    /// About the last batch that was taken. None if it is no payload.
    question: Option<Question>,
    taken_chunks: usize,
    written_chunks: watch::Sender<usize>,
}

impl Gate {
    /// HTTP has taken so many chunks of an answer. It is told when they are written, or the other end of `written_chunks` is gone.
    pub fn take(&self, question: Option<Question>, taken_chunks: usize, written_chunks: &watch::Sender<usize>) {
        let mut passing = self.passing.lock();
        // A peer may ask for more before it has read an answer.
        passing.retain(|other| !other.written_chunks.same_channel(written_chunks));
        passing.push(Passing { question, taken_chunks, written_chunks: written_chunks.clone() });
    }

    /// All that was taken is written.
    pub fn flushed(&self) {
        for answer in self.passing.lock().drain(..) {
            answer.written_chunks.send_replace(answer.taken_chunks);
        }
    }

    fn check(&self) -> io::Result<()> {
        let mut passing = self.passing.lock();
        let mut questions = passing.iter().filter_map(|answer| answer.question.as_ref());
        let Some(revoked) = questions.find(|question| !question.is_allowed()) else { return Ok(()) };
        tracing::info!(org = %revoked.org, ledger = %revoked.ledger, "a pull is cut: permission was revoked, or records were erased");
        // What is not written by now never will be.
        passing.clear();
        Err(io::ErrorKind::PermissionDenied.into())
    }
}

/// A socket with its gate. A write that is refused ends the connection, so that the receiver sees that the answer is cut.
pub(super) struct Gated<S> {
    socket: S,
    gate: Arc<Gate>,
}

impl<S> Gated<S> {
    pub fn new(socket: S, gate: Arc<Gate>) -> Self {
        Gated { socket, gate }
    }
}

/// Where a receiver ends the connection, nobody knows how much it has read: all that was on its way counts as written. It has asked for
/// it, and must not get around the evidence by leaving early.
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

    /// HTTP and TLS come here when they have written all they had.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.socket).poll_flush(context))?;
        self.gate.flushed();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
