//! Reads the chunks of files that are sent in place, on the connector's behalf. It looks for each original in its
//! source, and wherever the source may have moved it.

use crate::medium::aside::Aside;
use crate::medium::{Medium, Stamp, is_disconnected};
use crate::settings::{AfterDelivery, SourceSettings};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::FutureExt;
use futures_util::stream::{self, BoxStream};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::future::ready;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;
use waybill_connector::{Extent, Originals};
use waybill_types::{Codec, TopicId, codec_struct};

/// The maximum number of suspect originals that a source remembers. Further ones are noted later, when their readers
/// ask again.
const SUSPECTS_MAX: usize = 1024;

/// The reference to an original that the connector stores with each chunk. It does not contain the source's path, so a
/// source's folder can move.
pub(crate) struct Original {
    pub topic: TopicId,
    pub name: String,
    pub stamp: Stamp,
}
codec_struct!(Original { topic, name, stamp });

/// The state that one source shares with the connector's reads.
pub(crate) struct Origin {
    pub settings: SourceSettings,
    /// The id of the source's topic, or `None` until the source has opened it.
    pub topic: Mutex<Option<TopicId>>,
    /// The originals whose bytes did not match. A stamp misses some writes, such as those through a memory map.
    pub suspects: Mutex<HashMap<String, Stamp>>,
    /// Wakes the source for a scan.
    pub changed: Notify,
    /// Whether the last scan succeeded. If it did not, a missing original may just be on a disk that is not mounted.
    pub is_readable: AtomicBool,
}

/// A node's sources.
#[derive(Default)]
pub(crate) struct Sources(Mutex<Vec<Arc<Origin>>>);

impl Sources {
    /// Replaces the list of sources, and returns the sources that are new or whose settings have changed.
    pub fn replace(&self, settings: &[SourceSettings]) -> Vec<Arc<Origin>> {
        let mut origins = self.0.lock();
        origins.retain(|origin| settings.contains(&origin.settings));
        let origin = |settings| {
            Arc::new(Origin {
                settings,
                topic: Mutex::default(),
                suspects: Mutex::default(),
                changed: Notify::default(),
                is_readable: AtomicBool::default(),
            })
        };
        let is_new = |settings: &&SourceSettings| origins.iter().all(|origin| origin.settings != **settings);
        let new: Vec<_> = settings.iter().filter(is_new).cloned().map(origin).collect();
        origins.extend(new.clone());
        new
    }

    fn find(&self, extent: &Extent) -> Option<(Arc<Origin>, Original)> {
        let original = Original::from_bytes(&extent.original).ok()?;
        Some((self.0.lock().iter().find(|origin| *origin.topic.lock() == Some(original.topic))?.clone(), original))
    }
}

impl Originals for Sources {
    fn read(&self, extent: Extent) -> BoxStream<'static, Result<Bytes, String>> {
        let is_starting = self.0.lock().iter().any(|origin| origin.topic.lock().is_none());
        let Some((origin, Original { name, stamp, .. })) = self.find(&extent) else {
            return stream::iter(is_starting.then(|| Err("its source has not started".into()))).boxed();
        };
        let range = extent.position..extent.position + u64::from(extent.size_bytes);
        let read = |medium: &Medium, name: &str| medium.clone().read(name.into(), range.clone()).boxed();

        // Try the places in the order in which an original moves through them, so that it is found even if it moves
        // during the search.
        let mut places = vec![read(&origin.settings.medium, &name)];
        if let Medium::Folder(folder) = origin.settings.medium.clone() {
            let name = name.clone();
            let range = range.clone();
            places.push(
                async move { folder.with_root(move |root| Aside::read(root, &name, stamp, range)).await }.boxed(),
            );
        }
        if let AfterDelivery::Move(to) = &origin.settings.after {
            places.extend([read(to, &stamp.second_name(&name)), read(to, &name)]);
        }
        let reads = stream::iter(places).enumerate().then(|(place, reading)| async move {
            match reading.await {
                Ok((bytes, _)) => Some(Ok(bytes)),
                // A reader waits for an unavailable file before it takes later files, so we only report an error that
                // affects the whole source.
                Err(error) => (place == 0 && concerns_whole_source(&error)).then(|| Err(error.to_string())),
            }
        });
        let paused = (!origin.is_readable.load(Ordering::Relaxed)).then(|| Err("its source is paused".into()));
        reads.filter_map(ready).chain(stream::iter(paused)).boxed()
    }

    fn differs(&self, extent: &Extent) {
        let Some((origin, original)) = self.find(extent) else { return };
        let mut suspects = origin.suspects.lock();
        if suspects.len() < SUSPECTS_MAX {
            suspects.insert(original.name, original.stamp);
        }
    }
}

/// Whether an error affects the whole source. A bucket that does not answer gives errors of the kind `Other`.
fn concerns_whole_source(error: &io::Error) -> bool {
    is_disconnected(error) || error.kind() == ErrorKind::Other
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::io::Errno;

    #[tokio::test]
    async fn a_share_that_is_away_has_not_lost_its_originals() {
        let dir = tempfile::tempdir().unwrap();
        for (root, is_away) in [("", false), ("unmounted", true)] {
            let error = Medium::folder(&dir.path().join(root)).read("a.csv".into(), 0..1).await.unwrap_err();
            assert_eq!(concerns_whole_source(&error), is_away, "{error}");
        }
        let errors = [Errno::NOTCONN, Errno::CONNABORTED, Errno::ACCESS];
        assert_eq!(errors.map(|number| concerns_whole_source(&number.into())), [true, true, false]);
    }
}
