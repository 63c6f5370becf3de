//! Reloads the files of a running node's configuration: everything reloadable on SIGHUP, and certificates whenever
//! their files change.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use waybill_broker::broker::Broker;
use waybill_folders::Folders;
use waybill_setup::config::{reload_folders, reload_trust, reload_trust_files};
use waybill_setup::credentials::NodeKeys;
use waybill_setup::credentials::certificates::Certificates;
use waybill_tasks::blocking;

/// The interval at which files are polled for changes. Polling works on every file system, and through the symbolic
/// links that Kubernetes and certbot replace.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The parts of a node that come from its configuration.
#[derive(Clone)]
pub(crate) struct Configured {
    pub file: PathBuf,
    /// Whether this is a separate connector process, which has no clients.
    pub is_connector: bool,
    /// The directory of the node's keys.
    pub keys: PathBuf,
    /// The files of the listeners' certificate.
    pub listener_files: Vec<PathBuf>,
    pub certificates: Arc<Certificates>,
    pub folders: Folders,
}

/// Reloads the keys and certificates that an operator has renewed, and the sources and sinks.
#[derive(Clone)]
pub struct Renewal {
    /// `None` without a configuration file, as in `waybill dev`.
    pub(crate) configured: Option<Configured>,
    pub(crate) broker: Arc<Broker>,
}

impl Renewal {
    /// Reloads the certificates and the provider's keys, and generates a new key for group names if the old key's file
    /// was deleted.
    pub fn start(&self) {
        if let Some(Configured { file, is_connector, certificates, folders, .. }) = &self.configured {
            certificates.reload();
            if !is_connector {
                reload_trust(file, &self.broker.logins);
            }
            reload_folders(file, *is_connector, &self.broker, folders);
        }
        self.broker.logins.refresh_keys();
        let broker = self.broker.clone();
        // In the background, since the organisation's other nodes may be down.
        self.broker.tasks().job("group-key", async move { broker.renew_group_key().await });
    }

    /// Reloads certificates, the trust store and revocation lists whenever their files have changed.
    pub(crate) async fn run_reloads(self) {
        let mut followed = <[Followed; 3]>::default();
        loop {
            let this = self.clone();
            followed = blocking(move || this.reload_changed(followed)).await;
            waybill_tasks::tick(LOOK_EVERY).await;
        }
    }

    fn reload_changed(&self, [mut links, mut listeners, mut trust]: [Followed; 3]) -> [Followed; 3] {
        if let Some(Configured { keys, listener_files, certificates, .. }) = &self.configured {
            if links.has_changed(&[keys.join(NodeKeys::CERTIFICATE)]) {
                certificates.reload_links();
            }
            if listeners.has_changed(listener_files) {
                certificates.reload_listeners();
            }
            let settings = &self.broker.logins.trust().settings;
            if trust.has_changed(&Vec::from_iter(settings.authorities.iter().chain(&settings.revocations).cloned())) {
                reload_trust_files(&self.broker.logins);
            }
        }
        [links, listeners, trust]
    }
}

/// A group of files that are watched for changes, and reloaded together.
#[derive(Default)]
struct Followed {
    /// The files' versions at the last reload, or at the first poll.
    loaded: Option<Vec<Version>>,
    /// The files' versions at the last poll.
    seen: Vec<Version>,
}

/// A file's inode, length and `ctime`, which also changes with its permissions. It is `None` for a missing file.
type Version = Option<(u64, u64, i64, i64)>;

impl Followed {
    /// Returns true once for each change, after the files have stayed the same for two polls. A half-written file could
    /// lack a CA, whose clients would then be disconnected.
    fn has_changed(&mut self, files: &[PathBuf]) -> bool {
        let version = |file: &PathBuf| file.metadata().ok().map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec()));
        let now: Vec<_> = files.iter().map(version).collect();
        let is_settled = std::mem::replace(&mut self.seen, now.clone()) == now;
        let loaded = self.loaded.get_or_insert_with(|| now.clone());
        is_settled && std::mem::replace(loaded, now.clone()) != now
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_change_counts_once_and_only_when_the_file_has_come_to_rest() {
        let dir = tempfile::tempdir().unwrap();
        let files = [dir.path().join("ca.pem")];
        let mut followed = Followed::default();
        let mut looks = |count: usize| (0..count).map(|_| followed.has_changed(&files)).collect::<Vec<_>>();
        fs::write(&files[0], "old").unwrap();
        assert_eq!(looks(2), [false, false]);
        fs::write(&files[0], "").unwrap();
        assert_eq!(looks(1), [false]);
        fs::write(&files[0], "renewed").unwrap();
        assert_eq!(looks(3), [false, true, false]);

        // As Kubernetes replaces the files of a secret.
        fs::write(dir.path().join("next"), "renewed").unwrap();
        fs::remove_file(&files[0]).unwrap();
        std::os::unix::fs::symlink("next", &files[0]).unwrap();
        assert_eq!(looks(3), [false, true, false]);
    }
}
