//! Writes a group of files into a bucket. An object appears whole, so after a crash an object with the right bytes
//! counts as written.

use super::Sink;
use super::group::{GROUP_BYTES, Outcomes};
use super::names::Admitted;
use super::order::Setback;
use crate::medium::bucket::Bucket;
use crate::medium::{changed, unless_absent};
use crate::session::Failure;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, TryStreamExt};
use object_store::{MultipartUpload, ObjectStoreExt, PutOptions, PutPayload};
use std::io::{self, ErrorKind};
use waybill_broker::files::{File, PARTS_MAX};

const PARTS_AT_ONCE: usize = 3;
/// The largest part of a multipart upload. Parts are held in memory, and they grow with the file's size, which the
/// sender chooses.
const PART_BYTES_MAX: u64 = 128 << 20;

impl Sink {
    /// Writes a group to the bucket. If the sink keeps the order, objects are written one at a time, since only then do
    /// they appear in order.
    pub(super) async fn write_to_bucket(&self, bucket: &Bucket, group: &[Admitted]) -> Result<Outcomes, Failure> {
        let state = &self.session.state;
        state.write(group.iter().flat_map(|it| it.row.clone()));
        state.sync().await?;
        let at_once = if self.settings.order_timeout.is_zero() { group.len() } else { 1 };
        let mut outcomes = Outcomes::new();
        for some in group.chunks(at_once) {
            self.alert_before_writing(some).await;
            outcomes.extend(join_all(some.iter().map(|it| self.write_object(bucket, it))).await);
            if outcomes.last().is_some_and(Result::is_err) {
                break;
            }
        }
        state.sync().await?;
        Ok(outcomes)
    }

    async fn write_object(&self, bucket: &Bucket, it: &Admitted) -> Result<(), Setback> {
        put(bucket, it).await.map_err(|failure| match failure {
            // `NotFound` on a write means that the bucket itself is missing.
            Failure::Storage(error) if error.kind() == ErrorKind::NotFound => Setback::Paused(error),
            Failure::Storage(error) => error.into(),
            Failure::Topic(error) => error.into(),
        })?;
        self.session.state.write(self.rows_of_written(it));
        Ok(())
    }
}

async fn put(bucket: &Bucket, Admitted { file, name, replaces, .. }: &Admitted) -> Result<(), Failure> {
    let key = bucket.key(name)?;
    let size = file.manifest.size;
    if size <= GROUP_BYTES {
        let content: Vec<_> = file.read(0..size).try_collect().await?;
        return Ok(bucket.put(&key, PutPayload::from_iter(content), PutOptions::default()).await?);
    }
    let part_bytes = GROUP_BYTES.max(size.div_ceil(PARTS_MAX.into()));
    if part_bytes > PART_BYTES_MAX {
        return Err(io::Error::new(ErrorKind::InvalidInput, "it is too large for a bucket").into());
    }
    let mut upload = bucket.ask(bucket.store.put_multipart(&key)).await?;
    let writing = async {
        put_parts(bucket, file, &mut *upload, part_bytes as usize).await?;
        if unless_absent(bucket.stamp(name).await)? != *replaces {
            return Err(changed().into());
        }
        Ok(bucket.ask(upload.complete()).await.map(drop)?)
    };
    let written: Result<(), Failure> = writing.await;
    if written.is_err() {
        // If the abort fails, the bucket's lifecycle rules remove the parts.
        let _ = bucket.ask(upload.abort()).await;
    }
    written
}

/// Uploads a file in parts of exactly `part_bytes`, except for the last, since some servers require equal sizes.
async fn put_parts(
    bucket: &Bucket,
    file: &File,
    upload: &mut dyn MultipartUpload,
    part_bytes: usize,
) -> Result<(), Failure> {
    let mut content = file.read(0..u64::MAX);
    let mut sending = FuturesUnordered::new();
    let mut part = Vec::new();
    let mut room = part_bytes;
    loop {
        let mut bytes = tokio::select! {
            Some(sent) = sending.next() => {
                io::Result::<()>::map_err(sent, Failure::Storage)?;
                continue;
            }
            read = content.try_next(), if sending.len() < PARTS_AT_ONCE => match read? {
                Some(bytes) => bytes,
                None => break,
            },
        };
        if bytes.len() > room {
            part.push(bytes.split_to(room));
            sending.push(bucket.ask(upload.put_part(part.drain(..).collect())));
            room = part_bytes;
        }
        room -= bytes.len();
        part.push(bytes);
    }
    sending.push(bucket.ask(upload.put_part(part.into_iter().collect())));
    Ok(sending.try_collect().await?)
}
