//! Reads the records of a batch for the APIs that need them.
//!
//! Slow reads run on blocking threads, so that they do not delay other clients.

use std::sync::LazyLock;
use tokio::sync::Semaphore;
use waybill_protocol::batch::{Canonical, Codec};
use waybill_protocol::error::Refusal;
use waybill_tasks::spawn_blocking;

/// An uncompressed batch up to this size is read inline. That usually takes less than waking two threads.
const AT_ONCE_BYTES_MAX: u32 = 1 << 20;
/// Limits concurrent decompression to one batch per processor, with a minimum. Each may need 128 MiB for the
/// codec's window.
static LOOKING: LazyLock<Semaphore> = LazyLock::new(|| {
    const AT_LEAST: usize = 4;
    Semaphore::new(std::thread::available_parallelism().map_or(AT_LEAST, |count| count.get().max(AT_LEAST)))
});

/// Reads the records of a batch.
pub async fn with_records<T: Send + 'static>(
    batch: &Canonical,
    look: impl FnOnce(&Canonical) -> T + Send + 'static,
) -> Result<T, Refusal> {
    let facts = batch.facts();
    if facts.codec == Codec::None && facts.size_bytes <= AT_ONCE_BYTES_MAX {
        return Ok(look(batch));
    }
    with_records_at_length(batch, look).await
}

/// Like `with_records`, but always on a blocking thread. It is for work that is slow even on a small batch.
pub async fn with_records_at_length<T: Send + 'static>(
    batch: &Canonical,
    look: impl FnOnce(&Canonical) -> T + Send + 'static,
) -> Result<T, Refusal> {
    let turn = LOOKING.acquire().await.map_err(|_| Refusal::Internal)?;
    let batch = batch.clone();
    let looking = move || {
        // Hold the permit until the work is done, even if the client has gone.
        let _turn = turn;
        look(&batch)
    };
    spawn_blocking("records", looking).await.map_err(|error| {
        tracing::error!(%error, "failed to read a batch's records");
        Refusal::Internal
    })
}
