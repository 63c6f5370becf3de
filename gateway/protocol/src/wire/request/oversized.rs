//! Reads a Produce request that is too large to keep, so that its client can be sent an error. Kafka just closes the
//! connection, and clients then resend the request until they time out.

use crate::wire::versions::{self, Api};
use bytes::Bytes;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt};

/// The most that is kept of a request.
const KEPT_BYTES_MAX: usize = 1 << 20;
/// The first version that names topics by id (KIP-516).
const BY_ID_SINCE: i16 = 13;

/// Reads what follows the API key of such a request. Returns its whole frame, with null in place of each partition's
/// records.
pub async fn without_records(from: impl AsyncRead + Unpin) -> io::Result<Bytes> {
    let mut copy = Copy { from, kept: Api::Produce.key().to_be_bytes().into(), is_flexible: false };
    let version = copy.number(2).await? as i16;
    let served = versions::served(Api::Produce.key()).is_some_and(|row| row.supports(version));
    if !served || version < super::PRODUCE_FIRST_SERVED {
        return Err(io::Error::other("not a Produce request"));
    }
    let _correlation_id = copy.number(4).await?;
    copy.text().await?;
    copy.is_flexible = versions::is_flexible(Api::Produce, version);
    copy.tags().await?;
    copy.text().await?;
    // Acks and time-out.
    copy.bytes(2 + 4).await?;
    for _ in 0..copy.length(4).await? {
        if version < BY_ID_SINCE {
            copy.text().await?
        } else {
            copy.bytes(16).await?
        }
        for _ in 0..copy.length(4).await? {
            let _partition = copy.number(4).await?;
            copy.skip_records().await?;
            copy.tags().await?;
        }
        copy.tags().await?;
    }
    copy.tags().await?;
    tokio::io::copy(&mut copy.from, &mut tokio::io::sink()).await?;
    Ok(copy.kept.into())
}

/// A reader that keeps a copy of the bytes that it reads.
struct Copy<R> {
    from: R,
    kept: Vec<u8>,
    is_flexible: bool,
}

impl<R: AsyncRead + Unpin> Copy<R> {
    async fn bytes(&mut self, count: usize) -> io::Result<()> {
        let start = self.kept.len();
        if count > KEPT_BYTES_MAX.saturating_sub(start) {
            return Err(io::Error::other("too many partitions"));
        }
        self.kept.resize(start + count, 0);
        self.from.read_exact(&mut self.kept[start..]).await.map(drop)
    }

    /// A signed integer of this many bytes.
    async fn number(&mut self, count: usize) -> io::Result<i32> {
        self.bytes(count).await?;
        let bytes = &self.kept[self.kept.len() - count..];
        Ok(bytes[1..].iter().fold(bytes[0].cast_signed().into(), |number, byte| number << 8 | i32::from(*byte)))
    }

    async fn varint(&mut self) -> io::Result<usize> {
        let mut value = 0;
        for shift in (0..u32::BITS).step_by(7) {
            let byte = self.number(1).await?;
            value |= ((byte & 0x7f) as usize) << shift;
            if byte >= 0 {
                return Ok(value);
            }
        }
        Err(io::Error::other("unterminated variable-length integer"))
    }

    /// A length, which takes `count` bytes unless it is compact. Null counts as 0.
    async fn length(&mut self, count: usize) -> io::Result<usize> {
        Ok(if self.is_flexible {
            self.varint().await?.saturating_sub(1)
        } else {
            self.number(count).await?.max(0) as usize
        })
    }

    async fn text(&mut self) -> io::Result<()> {
        let count = self.length(2).await?;
        self.bytes(count).await
    }

    async fn tags(&mut self) -> io::Result<()> {
        for _ in 0..if self.is_flexible { self.varint().await? } else { 0 } {
            let _tag = self.varint().await?;
            let count = self.varint().await?;
            self.bytes(count).await?;
        }
        Ok(())
    }

    async fn skip_records(&mut self) -> io::Result<()> {
        let start = self.kept.len();
        let count = self.length(4).await? as u64;
        self.kept.truncate(start);
        self.kept.extend_from_slice(if self.is_flexible { &[0] } else { &[0xff; 4] });
        let skipped = tokio::io::copy(&mut (&mut self.from).take(count), &mut tokio::io::sink()).await?;
        if skipped == count { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Request;
    use super::*;
    use crate::wire::frame::RequestHeader;
    use futures_util::FutureExt;
    use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
    use kafka_protocol::messages::{self, ProduceRequest, TopicName};
    use kafka_protocol::protocol::{Encodable, HeaderVersion};
    use proptest::prelude::*;

    fn frame(version: i16, sizes: &[Vec<usize>], has_records: bool) -> Vec<u8> {
        let topics = sizes.iter().map(|sizes| {
            let partitions = (0..).zip(sizes).map(|(index, size)| {
                PartitionProduceData::default()
                    .with_index(index)
                    .with_records(has_records.then(|| vec![7; *size].into()))
            });
            TopicProduceData::default().with_name(TopicName("orders".into())).with_partition_data(partitions.collect())
        });
        let header = messages::RequestHeader::default().with_request_api_version(version).with_correlation_id(-9);
        let mut out = Vec::new();
        header.with_client_id(Some("client".into())).encode(&mut out, ProduceRequest::header_version(version)).unwrap();
        ProduceRequest::default().with_acks(-1).with_topic_data(topics.collect()).encode(&mut out, version).unwrap();
        out
    }

    fn read(frame: &[u8]) -> io::Result<Bytes> {
        tokio::task::unconstrained(without_records(&frame[2..])).now_or_never().expect("a slice never waits")
    }

    proptest! {
        #[test]
        fn all_but_the_records_is_kept_and_damage_is_no_panic(
            version in 3..=13_i16,
            sizes in prop::collection::vec(prop::collection::vec(0..300_usize, 0..4), 0..4),
            (at, byte) in (any::<prop::sample::Index>(), any::<u8>()),
        ) {
            let mut sent = frame(version, &sizes, true);
            prop_assert_eq!(read(&sent).unwrap(), frame(version, &sizes, false));
            prop_assert!(read(&sent[..sent.len() - 1]).is_err());
            *at.get_mut(&mut sent) = byte;
            if let Some((header, body)) = read(&sent).ok().and_then(|kept| RequestHeader::read(&kept).ok()) {
                let _ = Request::decode(&header, body);
            }
        }
    }
}
