//! Reads chunks for the connector, from where their originals are or have been moved to.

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
    /// Whether the last scan has succeeded. Otherwise a missing original may be on a disk that is not mounted.
    pub is_readable: AtomicBool,
}

/// A node's sources.
#[derive(Default)]
pub(crate) struct Sources(Mutex<Vec<Arc<Origin>>>);

impl Sources {
    /// Makes these the sources, and returns those that are new.
    pub fn replace(&self, settings: &[SourceSettings]) -> Vec<Arc<Origin>> {
        let mut origins = self.0.lock();
        origins.retain(|origin| settings.contains(&origin.settings));
        let origin = |settings| {
            let (topic, suspects, changed, is_readable) = Default::default();
            Arc::new(Origin { settings, topic, suspects, changed, is_readable })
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

        // In the order in which an original passes them, so that one which moves meanwhile is found.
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
                // A reader waits for what is unavailable before it takes later files, so that is only said of a whole source.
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

/// A bucket that does not answer gives errors of no particular kind.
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
