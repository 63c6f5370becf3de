//! The disk store uses this interface for full segments that have moved to another medium. They are addressed by
//! segment number.

use crate::store::{Labelled, StoreError};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use waybill_storage::journal::Listed;

/// What the disk store needs from the other medium. All methods block.
pub(in crate::store) trait Elsewhere: Debug + Send + Sync {
    /// The records of a segment, in order. `object_bytes` is the length of its object.
    fn records(&self, segment: u64, object_bytes: u64) -> Result<Vec<Listed>, StoreError>;

    /// The payload of a record, verified by its checksum.
    fn read(&self, record: &Listed, object_bytes: u64) -> Result<Bytes, StoreError>;

    /// Returns the payloads of a segment's label records, concatenated, or `None` if they would have to be read one by
    /// one.
    fn labels(&self, segment: u64, object_bytes: u64, records: &[Listed]) -> Result<Option<Bytes>, StoreError>;

    /// Deletes a segment; one that is not there counts as deleted. Fails while an upload of it may still arrive.
    fn delete(&self, segment: u64) -> Result<(), StoreError>;

    /// Called when records were copied to local segments up to `newest` and their old location is about to be deleted.
    /// If they must survive the loss of the disk, they have to be copied elsewhere before this returns.
    fn on_relocated(&self, records: Vec<(Option<Labelled>, Bytes)>, newest: u64) -> Result<(), StoreError>;
}

/// The state of the other medium when the disk store opens.
#[derive(Clone, Debug)]
pub(in crate::store) struct RemoteSegments {
    pub elsewhere: Arc<dyn Elsewhere>,
    /// The medium's segments, by number, with the lengths of their objects, or the reason why they cannot be listed
    /// now.
    pub objects: Result<BTreeMap<u64, u64>, StoreError>,
}
