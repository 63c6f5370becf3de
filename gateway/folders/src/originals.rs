//! Reads chunks for the connector, from where their originals are or have been moved to.

use crate::medium::Stamp;
use crate::settings::{AfterDelivery, SourceSettings};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::future::ready;
use std::io::ErrorKind;
use std::sync::Arc;
use tokio::sync::Notify;
use waybill_connector::{Extent, Originals};
use waybill_types::{Codec, TopicId, codec_struct};

/// Further ones are noted when their readers ask again.
const SUSPECTS_MAX: usize = 1024;

/// What the connector stores with each chunk. It has no path, so a source's folder can move.
pub(crate) struct Original {
    pub topic: TopicId,
    pub name: String,
    pub stamp: Stamp,
}
codec_struct!(Original { topic, name, stamp });

/// One source, as far as the connector's reads concern it.
pub(crate) struct Origin {
    pub settings: SourceSettings,
    /// `None` until it has opened its topic.
    pub topic: Mutex<Option<TopicId>>,
    /// The originals whose bytes did not match. A stamp misses some writes, such as those through a memory map.
    pub suspects: Mutex<HashMap<String, Stamp>>,
    /// Asks for a scan.
    pub changed: Notify,
}

/// A node's sources.
pub(crate) struct Sources(Vec<Arc<Origin>>);

impl Sources {
    pub fn new(settings: &[SourceSettings]) -> Self {
        let origin = |settings| {
            Arc::new(Origin { settings, topic: Mutex::default(), suspects: Mutex::default(), changed: Notify::new() })
        };
        Sources(settings.iter().cloned().map(origin).collect())
    }

    pub fn origins(&self) -> &[Arc<Origin>] {
        &self.0
    }

    fn find(&self, extent: &Extent) -> Option<(&Origin, Original)> {
        let original = Original::from_bytes(&extent.original).ok()?;
        Some((self.0.iter().find(|origin| *origin.topic.lock() == Some(original.topic))?, original))
    }
}

impl Originals for Sources {
    fn read(&self, extent: Extent) -> BoxStream<'static, Result<Bytes, String>> {
        let is_starting = self.0.iter().any(|origin| origin.topic.lock().is_none());
        let Some((origin, Original { name, stamp, .. })) = self.find(&extent) else {
            return stream::iter(is_starting.then(|| Err("its source has not started".into()))).boxed();
        };
        let mut places = vec![(origin.settings.medium.clone(), name.clone(), true)];
        if let AfterDelivery::Move(to) = &origin.settings.after {
            places.extend([stamp.second_name(&name), name].map(|name| (to.clone(), name, false)));
        }
        let reads = stream::iter(places).then(move |(medium, name, is_source)| async move {
            match medium.read(name.into(), extent.position..extent.position + u64::from(extent.size_bytes)).await {
                Ok((bytes, _)) => Some(Ok(bytes)),
                // A reader waits for what is unavailable before it takes later files, so that is only said of a whole source.
                Err(error) => (is_source && error.kind() == ErrorKind::Other).then(|| Err(error.to_string())),
            }
        });
        reads.filter_map(ready).boxed()
    }

    fn differs(&self, extent: &Extent) {
        let Some((origin, original)) = self.find(extent) else { return };
        let mut suspects = origin.suspects.lock();
        if suspects.len() < SUSPECTS_MAX {
            suspects.insert(original.name, original.stamp);
        }
    }
}
