//! This module reads a client's frames from its socket.
//!
//! A large frame is read only once the node's memory budget has room for it.

use bytes::{BufMut, Bytes};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, BufReader};
use waybill_broker::session::ConnectionError;
use waybill_protocol::wire::frame::{Cutter, FRAME_BYTES_LIMIT, Place, Share};
use waybill_protocol::wire::request::without_records;
use waybill_protocol::wire::versions::Api;

/// How long to wait for an API key after an oversized length, to tell a real request from noise.
const API_KEY_TIMEOUT: Duration = Duration::from_secs(1);

/// The read half of a connection.
pub(crate) struct Incoming<R> {
    reader: R,
    /// Cuts frames out of what has arrived.
    pub(crate) cutter: Cutter,
    share: Share,
    /// The budget reserved for the large frame that is arriving.
    place: Option<Place>,
}

impl<R: AsyncRead + Unpin> Incoming<R> {
    /// A new connection, whose large frames draw on this share of the budget.
    pub(crate) fn new(reader: R, share: Share) -> Self {
        Incoming { reader, cutter: Cutter::new(FRAME_BYTES_LIMIT), share, place: None }
    }

    /// Reads the next frame, with its memory reservation if the frame is large. Returns `None` when the client has
    /// closed the connection.
    ///
    /// It is cancel-safe, though a frame that was waiting for memory goes to the back of the queue. That happens at
    /// most once per in-flight request.
    pub(crate) async fn next(&mut self) -> Result<Option<(Bytes, Option<Place>)>, ConnectionError> {
        let Incoming { reader, cutter, share, place } = self;
        if let Some(place) = place {
            place.restart_timer();
        }
        loop {
            if let Some(frame) = cutter.cut()? {
                return Ok(Some((frame, place.take())));
            }
            let read = match cutter.large() {
                None => reader.read_buf(cutter.room()).await?,
                Some(large) => {
                    let place = match place {
                        Some(place) => place,
                        None => place.insert(share.room_for(large.bytes).await),
                    };
                    place.on_arrived(large.arrived);
                    // Do not read into the next frame, which has no reservation yet.
                    let mut room = cutter.room().limit(large.missing);
                    tokio::select! {
                        biased;
                        read = reader.read_buf(&mut room) => read?,
                        () = share.displaced(place) => return Err(ConnectionError::Stalled),
                    }
                }
            };
            if read == 0 {
                return Ok(None);
            }
        }
    }

    /// Gives up the socket's read half and the memory share, for use with another protocol. Any bytes that the client
    /// has sent without waiting for the handover's response are lost.
    pub(crate) fn into_parts(self) -> (R, Share) {
        (self.reader, self.share)
    }

    /// Reads a frame that was too large [without its records](without_records), so that it can be refused. Returns
    /// `None` unless it is a Produce request.
    pub(crate) async fn oversized_produce(&mut self, frame_bytes: usize) -> Option<Bytes> {
        let arrived = self.cutter.take_oversized();
        let mut frame = BufReader::new(AsyncReadExt::chain(&arrived[..], &mut self.reader).take(frame_bytes as u64));
        let key = tokio::time::timeout(API_KEY_TIMEOUT, frame.read_i16()).await.ok()?.ok()?;
        if key == Api::Produce.key() { without_records(frame).await.ok() } else { None }
    }
}

#[cfg(test)]
mod tests {
    //! Clients that leave large requests unfinished, and the others.

    use super::*;
    use futures_util::FutureExt;
    use std::net::IpAddr;
    use std::sync::Arc;
    use std::time::Duration;
    use tokio::io::{AsyncWriteExt, DuplexStream, duplex};
    use waybill_protocol::wire::frame::Budget;

    const LARGE: usize = 1 << 20;
    const BUDGET: usize = 8 * LARGE;
    const BAD: [u8; 4] = [10, 0, 0, 1];
    const GOOD: [u8; 4] = [10, 0, 0, 2];

    /// The client's end, and the gateway's. More fits between them than a test sends.
    fn connect(budget: &Arc<Budget>, host: [u8; 4]) -> (DuplexStream, Incoming<DuplexStream>) {
        let (client, gateway) = duplex(2 * LARGE);
        (client, Incoming::new(gateway, budget.share_of(IpAddr::from(host))))
    }

    /// Sends the first bytes of a frame.
    async fn send(client: &mut DuplexStream, frame_bytes: usize, sent: usize) {
        client.write_all(&(frame_bytes as u32).to_be_bytes()).await.unwrap();
        client.write_all(&vec![0; sent]).await.unwrap();
    }

    /// Clients that send half of a large frame each, and what has come of it at the gateway.
    async fn halves(budget: &Arc<Budget>, host: [u8; 4], count: usize) -> Vec<(DuplexStream, Incoming<DuplexStream>)> {
        let mut connections = Vec::new();
        for _ in 0..count {
            let (mut client, mut incoming) = connect(budget, host);
            send(&mut client, LARGE, LARGE / 2).await;
            assert!(incoming.next().now_or_never().is_none());
            connections.push((client, incoming));
        }
        connections
    }

    async fn next_bytes(incoming: &mut Incoming<DuplexStream>) -> usize {
        incoming.next().await.unwrap().expect("a frame").0.len()
    }

    #[tokio::test]
    async fn unfinished_requests_of_one_host_leave_room_to_the_others() {
        let budget = Budget::new(BUDGET);
        let bad = halves(&budget, BAD, 40).await;
        let held = |(_, incoming): &&(DuplexStream, Incoming<DuplexStream>)| incoming.place.is_some();
        assert_eq!(bad.iter().filter(held).count(), BUDGET / 2 / LARGE, "half of the budget");
        let unread = bad.iter().filter(|(_, incoming)| incoming.place.is_none());
        assert!(unread.clone().all(|(_, incoming)| incoming.cutter.large().unwrap().arrived < LARGE / 8));
        let (mut client, mut incoming) = connect(&budget, GOOD);
        send(&mut client, LARGE, LARGE).await;
        assert_eq!(incoming.next().now_or_never().unwrap().unwrap().unwrap().0.len(), LARGE);
    }

    #[tokio::test]
    async fn a_small_request_needs_no_room() {
        let budget = Budget::new(BUDGET);
        let _bad = halves(&budget, BAD, 40).await;
        let (mut client, mut incoming) = connect(&budget, BAD);
        send(&mut client, 200, 200).await;
        assert_eq!(incoming.next().now_or_never().unwrap().unwrap().unwrap().0.len(), 200);
    }

    #[tokio::test]
    async fn a_request_gives_its_room_back_when_it_is_done_with_or_its_client_is_gone() {
        let budget = Budget::new(2 * LARGE);
        let (mut client, mut incoming) = connect(&budget, GOOD);
        for _ in 0..3 {
            send(&mut client, LARGE, LARGE).await;
            assert_eq!(next_bytes(&mut incoming).await, LARGE);
        }
        send(&mut client, LARGE, LARGE).await;
        let (_, place) = incoming.next().await.unwrap().expect("a frame");
        let mut second = halves(&budget, GOOD, 1).await.remove(0);
        assert!(second.1.place.is_none(), "the first one is still worked on");
        drop(place);
        assert!(second.1.next().now_or_never().is_none());
        assert!(second.1.place.is_some());
        drop(second);
        send(&mut client, LARGE, LARGE).await;
        assert_eq!(next_bytes(&mut incoming).await, LARGE);
    }

    #[tokio::test]
    async fn a_request_that_stalls_loses_its_place_once_another_waits() {
        let budget = Budget::with_timeout(2 * LARGE, Duration::ZERO);
        let (mut stalled, mut incoming) = connect(&budget, GOOD);
        send(&mut stalled, LARGE, LARGE / 2).await;
        let (mut client, mut other) = connect(&budget, GOOD);
        send(&mut client, LARGE, LARGE).await;
        let mut ends = Box::pin(async move { incoming.next().await.map(|frame| frame.is_some()) });
        assert!(ends.as_mut().now_or_never().is_none());
        let a_while = Duration::from_millis(20);
        assert!(tokio::time::timeout(a_while, &mut ends).await.is_err(), "it may take its time while nobody waits");
        let (ended, received) = tokio::join!(ends, next_bytes(&mut other));
        assert!(matches!(ended, Err(ConnectionError::Stalled)), "{ended:?}");
        assert_eq!(received, LARGE);
    }
}
