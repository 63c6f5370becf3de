//! The task that reads payloads feeds them, in chunks, into the response body that this module defines.

use super::gate::{AccessCheck, Gate};
use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

/// Chunks between the task and the socket.
const QUEUED_CHUNKS: usize = 2;

/// Bytes, and the permission check to run before writing them. `None` if they are not payload bytes.
type Chunk = (Bytes, Option<AccessCheck>);

/// The body that HTTP sends.
pub(super) enum AnswerBody {
    /// A complete body. Empty once it has been taken.
    Whole(Bytes),
    /// A body produced while it is sent.
    Stream {
        chunks: mpsc::Receiver<Chunk>,
        /// Remaining bytes, if known.
        left_bytes: Option<u64>,
        taken_chunks: usize,
        /// How many chunks have been written to the socket. The `ChunkSender` waits on this.
        written_chunks: watch::Sender<usize>,
        gate: Arc<Gate>,
    },
}

/// The task's end of a streamed body. If it is dropped, the body ends.
pub(super) struct ChunkSender {
    chunks: mpsc::Sender<Chunk>,
    written_chunks: watch::Receiver<usize>,
    timeout: Duration,
    gate: Arc<Gate>,
}

/// The receiver disconnected or stopped reading.
#[derive(Debug)]
pub(super) struct ReceiverGone;

impl AnswerBody {
    /// Creates a body and its sender. If a chunk is not accepted within `timeout`, the connection is closed.
    pub fn stream(length: Option<u64>, timeout: Duration, gate: Arc<Gate>) -> (ChunkSender, Self) {
        let (sender, chunks) = mpsc::channel(QUEUED_CHUNKS);
        let (written_chunks, told) = watch::channel(0);
        let body =
            AnswerBody::Stream { chunks, left_bytes: length, taken_chunks: 0, written_chunks, gate: gate.clone() };
        (ChunkSender { chunks: sender, written_chunks: told, timeout, gate }, body)
    }
}

impl ChunkSender {
    pub async fn send(&self, chunk: Bytes, question: Option<AccessCheck>) -> Result<(), ReceiverGone> {
        match timeout(self.timeout, self.chunks.send((chunk, question))).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(ReceiverGone),
            Err(_) => {
                self.gate.cut.notify_one();
                Err(ReceiverGone)
            }
        }
    }

    /// Waits until `sent` chunks are written to the socket, or no more can be. Returns the number written.
    pub async fn written(&mut self, sent: usize) -> usize {
        while *self.written_chunks.borrow() < sent {
            match timeout(self.timeout, self.written_chunks.changed()).await {
                Ok(Ok(())) => {}
                // The connection has ended.
                Ok(Err(_)) => break,
                Err(_) => {
                    self.gate.cut.notify_one();
                    break;
                }
            }
        }
        *self.written_chunks.borrow()
    }
}

impl Body for AnswerBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        match &mut *self {
            AnswerBody::Whole(bytes) if bytes.is_empty() => Poll::Ready(None),
            AnswerBody::Whole(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            AnswerBody::Stream { chunks, left_bytes, taken_chunks, written_chunks, gate } => {
                chunks.poll_recv(context).map(|chunk| {
                    let (bytes, question) = chunk?;
                    *taken_chunks += 1;
                    gate.take(question, *taken_chunks, written_chunks);
                    *left_bytes = left_bytes.map(|left| left.saturating_sub(bytes.len() as u64));
                    Some(Ok(Frame::data(bytes)))
                })
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, AnswerBody::Whole(bytes) if bytes.is_empty())
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            AnswerBody::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            AnswerBody::Stream { left_bytes: Some(left), .. } => SizeHint::with_exact(*left),
            AnswerBody::Stream { left_bytes: None, .. } => SizeHint::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_chunk_that_went_to_the_socket_is_counted_whoever_is_quicker() {
        for _ in 0..20_000 {
            let gate = Arc::<Gate>::default();
            let (mut sender, mut body) = AnswerBody::stream(None, Duration::from_secs(60), gate.clone());
            sender.send(Bytes::from_static(b"salts"), None).await.unwrap();
            let reading = tokio::spawn(async move {
                let frame = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await;
                drop(body);
                gate.flushed();
                frame.is_some()
            });
            assert_eq!(sender.written(1).await, 1);
            assert!(reading.await.unwrap());
        }
    }
}
