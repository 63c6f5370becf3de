//! Writes to the archive's folder or bucket. A file appears whole, and is durable when its write returns.
//!
//! The archive is recognised by its `genesis.json`. If that file is missing, the archive counts as unavailable, so
//! nothing is written below an empty mount point.
//!
//! Stores for records refuse to overwrite a file, and move old objects to a tier where they cannot be read. So a name
//! that exists counts as written, and whatever we need to know of an object later is in its metadata.

use crate::medium::bucket::{Bucket, is_offline};
use crate::medium::folder::Folder;
use crate::medium::{self, Medium, unless_absent};
use crate::mounts;
use crate::root::{Place, Root, is_temporary};
use crate::settings::ReceiptArchiveSettings;
use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::path::Path as Key;
use object_store::{Attribute, Attributes, MultipartUpload};
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use waybill_broker::broker::Broker;
use waybill_broker::files::PARTS_MAX;
use waybill_ledger::genesis::Agreement;
use waybill_storage::files::DiskSpace;
use waybill_storage::mount_table;
use waybill_tasks::blocking;
use waybill_types::digest::Hasher;
use waybill_types::{Digest, NetworkId, NodeId, hex};

pub(super) const GENESIS_FILE: &str = "genesis.json";
const README: &str = include_str!("README.txt");
const README_FILE: &str = "README.txt";
/// The name of these instructions in an archive that began with earlier ones. Raise its number when they change.
const NEWER_README_FILE: &str = "README-2.txt";
/// The fields of an object's metadata. Release 0.4 wrote none.
const SHA_256: &str = "sha256";
const NETWORK: &str = "network";
const PART_BYTES_MIN: u64 = 8 << 20;
/// If the archive shares the disk of `data.dir`, it leaves a tenth of that disk free for the node, up to this many
/// bytes.
const LEFT_FREE_BYTES_MAX: u64 = 2 << 30;

pub(super) struct Destination {
    medium: Medium,
    mount: Option<PathBuf>,
    /// The node's own genesis file.
    genesis: PathBuf,
    network: NetworkId,
    node: NodeId,
    data_dir: PathBuf,
}

/// A file that is being written.
pub(super) enum NewFile {
    InFolder {
        file: Arc<File>,
        temporary: Place,
        root: Root,
        name: String,
    },
    InBucket {
        bucket: Arc<Bucket>,
        key: Key,
        name: String,
        metadata: Attributes,
        upload: Option<Box<dyn MultipartUpload>>,
        part: Vec<u8>,
        part_bytes: usize,
    },
}

impl Destination {
    pub fn new(settings: &ReceiptArchiveSettings, broker: &Broker) -> Self {
        Destination {
            medium: settings.medium.clone(),
            mount: settings.mount.clone(),
            genesis: settings.genesis.clone(),
            network: broker.ledgers.consensus.global().genesis().network_id(),
            node: broker.ledgers.node,
            data_dir: broker.dir.clone(),
        }
    }

    /// Whether the destination already holds an archive. Creates the folder, unless its disk is not mounted.
    /// `is_known` says that our nodes have used this path before, which must do if its genesis file cannot be read.
    pub async fn is_begun(&self, is_known: bool) -> io::Result<bool> {
        if let Medium::Folder(folder) = &self.medium {
            let folder = folder.clone();
            let mount = self.mount.clone();
            blocking(move || create(&folder, mount)).await?;
        }
        let network = match unless_absent(self.network_of_archive().await) {
            Err(error) if is_offline(&error) && is_known => return Ok(true),
            Err(error) if is_offline(&error) => return Err(io::Error::other(format!("{GENESIS_FILE}: {error}"))),
            network => network?,
        };
        match network {
            None => Ok(false),
            Some(network) if network == self.network.0.to_string() => Ok(true),
            Some(_) => Err(io::Error::other(format!("its {GENESIS_FILE} is of another network: choose another path"))),
        }
    }

    async fn network_of_archive(&self) -> io::Result<String> {
        if let Some(network) = self.metadata(GENESIS_FILE, NETWORK).await? {
            return Ok(network);
        }
        let text = self.read(GENESIS_FILE).await?;
        let parsed = blocking(move || Agreement::parse(&String::from_utf8_lossy(&text))).await;
        let found = parsed.map_err(|error| io::Error::other(format!("its {GENESIS_FILE} cannot be read: {error}")))?;
        Ok(found.genesis.network_id().0.to_string())
    }

    /// Starts a new archive, by writing its README and the genesis file. That file is handed on with the archive's
    /// receipts, so it must not list the members.
    pub async fn begin(&self) -> io::Result<()> {
        let path = self.genesis.clone();
        let load = move || Agreement::load(&path).and_then(|whole| whole.for_receipts(whole.changes()));
        let genesis = blocking(load).await.map_err(io::Error::other)?.to_json();
        self.put(README_FILE, README.into()).await?;
        self.put(GENESIS_FILE, genesis.into()).await
    }

    /// Adds the present instructions to an archive that began with others. They are told apart by their size, since
    /// an old file may be in an offline tier.
    pub async fn update_instructions(&self) -> io::Result<()> {
        match unless_absent(self.medium.stamp(&README_FILE.into()).await)? {
            Some(found) if found.size == README.len() as u64 => Ok(()),
            _ => self.put(NEWER_README_FILE, README.into()).await,
        }
    }

    /// Fails unless the archive is there.
    pub async fn check(&self) -> io::Result<()> {
        if let Some(mount) = self.mount.clone() {
            blocking(move || mounts::require(&mount)).await?;
        }
        unless_absent(self.medium.stamp(&GENESIS_FILE.into()).await)?.map(drop).ok_or_else(away)
    }

    /// Returns the sorted names of the files and folders in a folder. An empty `folder` means the root.
    pub async fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let mut names = match &self.medium {
            Medium::Folder(root) => {
                let folder = folder.to_owned();
                root.with_root(move |root| root.descend(&folder)?.entries()).await?
            }
            Medium::Bucket(bucket) => bucket.children(folder).await?,
        };
        names.retain(|name| !is_temporary(name));
        names.sort();
        Ok(names)
    }

    /// Returns a file's hash. For an object it is the one that was noted when the object was written.
    pub async fn sha256(&self, name: &str) -> io::Result<Digest> {
        if let Some(noted) = self.metadata(name, SHA_256).await?.as_deref().and_then(hex::decode_array) {
            return Ok(Digest(noted));
        }
        let name: Arc<str> = name.into();
        let stamp = self.medium.stamp(&name).await?;
        medium::sha256(self.medium.content(&name, stamp, 0), stamp.size).await
    }

    async fn metadata(&self, name: &str, field: &'static str) -> io::Result<Option<String>> {
        match &self.medium {
            Medium::Folder(_) => Ok(None),
            Medium::Bucket(bucket) => bucket.metadata(name, field).await,
        }
    }

    /// Writes a file, unless it exists.
    pub async fn put(&self, name: &str, bytes: Bytes) -> io::Result<()> {
        if self.has(name).await? {
            return Ok(());
        }
        let hashed = bytes.clone();
        let hashing = blocking(move || {
            let mut hasher = Hasher::untagged();
            hasher.update(&hashed);
            hasher.finish()
        });
        let mut file = self.create(name, bytes.len() as u64, hashing.await).await?;
        match file.write(vec![bytes]).await {
            Ok(()) => file.finish().await,
            Err(error) => {
                file.abandon().await;
                Err(error)
            }
        }
    }

    /// Whether a file exists. If so, it is durable when this returns.
    pub async fn has(&self, name: &str) -> io::Result<bool> {
        let Medium::Folder(folder) = &self.medium else {
            return Ok(unless_absent(self.medium.stamp(&name.into()).await)?.is_some());
        };
        let name = name.to_owned();
        let looking = folder.with_root(move |root| {
            let found = unless_absent(root.find(&name).and_then(|place| place.metadata().map(|_| place)))?;
            // An earlier attempt may have ended between renaming the file and syncing its folder.
            found.map(|place| place.folder.sync().and_then(|()| root.sync())).transpose()
        });
        Ok(looking.await?.is_some())
    }

    /// Begins a file that the archive [lacks](Self::has). Its content must have this size and hash.
    pub async fn create(&self, name: &str, size: u64, sha256: Digest) -> io::Result<NewFile> {
        let folder = match &self.medium {
            Medium::Folder(folder) => folder,
            Medium::Bucket(bucket) => {
                let fields = [(SHA_256, sha256.to_string()), (NETWORK, self.network.0.to_string())];
                return Ok(NewFile::InBucket {
                    bucket: bucket.clone(),
                    key: bucket.key(name)?,
                    name: name.to_owned(),
                    metadata: fields.into_iter().map(|(field, it)| (Attribute::Metadata(field.into()), it)).collect(),
                    upload: None,
                    part: Vec::new(),
                    part_bytes: PART_BYTES_MIN.max(size.div_ceil(PARTS_MAX.into())) as usize,
                });
            }
        };
        let needs_genesis = ![README_FILE, GENESIS_FILE].contains(&name);
        // At most one file of each kind is unfinished at a time, so the next file can reuse the temporary name and
        // replace whatever a crash has left.
        let tag = format!("node{}.{}", self.node, name.rsplit('.').next().unwrap_or_default());
        let name = name.to_owned();
        let data_dir = self.data_dir.clone();
        let creating = folder.with_root(move |root| {
            if needs_genesis {
                unless_absent(root.find(GENESIS_FILE)?.metadata())?.ok_or_else(away)?;
            }
            check_room(root, &data_dir, size)?;
            let temporary = root.temporary(&tag);
            Ok(NewFile::InFolder { file: temporary.create()?.into(), temporary, root: root.clone(), name })
        });
        creating.await
    }

    async fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let name: Arc<str> = name.into();
        let stamp = self.medium.stamp(&name).await?;
        Ok(self.medium.content(&name, stamp, 0).try_collect::<Vec<_>>().await?.concat())
    }
}

impl NewFile {
    pub async fn write(&mut self, page: Vec<Bytes>) -> io::Result<()> {
        match self {
            NewFile::InFolder { file, .. } => {
                let file = file.clone();
                blocking(move || page.iter().try_for_each(|bytes| (&*file).write_all(bytes))).await
            }
            NewFile::InBucket { bucket, key, metadata, upload, part, part_bytes, .. } => {
                page.iter().for_each(|bytes| part.extend_from_slice(bytes));
                // Some servers want all parts but the last to be of one size.
                while part.len() > *part_bytes {
                    let upload = match upload {
                        Some(upload) => upload,
                        None => {
                            let beginning = bucket.store.put_multipart_opts(key, metadata.clone().into());
                            upload.insert(bucket.ask(beginning).await?)
                        }
                    };
                    let rest = part.split_off(*part_bytes);
                    bucket.ask(upload.put_part(std::mem::replace(part, rest).into())).await?;
                }
                Ok(())
            }
        }
    }

    pub async fn finish(self) -> io::Result<()> {
        match self {
            NewFile::InFolder { file, temporary, root, name } => {
                let finishing = move || {
                    file.sync_all()?;
                    let place = root.make_way(&name)?;
                    temporary.rename_over(&place)?;
                    place.folder.sync()?;
                    root.sync()
                };
                blocking(finishing).await
            }
            NewFile::InBucket { bucket, key, name, metadata, upload, part, .. } => {
                let written = match upload {
                    None => bucket.put(&key, part.into(), metadata.into()).await,
                    Some(mut upload) => {
                        bucket.ask(upload.put_part(part.into())).await?;
                        bucket.ask(upload.complete()).await.map(drop)
                    }
                };
                match written {
                    // The client repeats a request whose answer is lost, and an immutable store refuses the repetition.
                    Err(error) => bucket.stamp(&name).await.map(drop).map_err(|_| error),
                    Ok(_) => Ok(()),
                }
            }
        }
    }

    /// Discards an unfinished file. If that fails, the next file replaces the remains, or the bucket's lifecycle rules
    /// remove them.
    pub async fn abandon(self) {
        let abandoned = match self {
            NewFile::InFolder { temporary, .. } => blocking(move || temporary.remove()).await,
            NewFile::InBucket { bucket, upload: Some(mut upload), .. } => bucket.ask(upload.abort()).await,
            NewFile::InBucket { upload: None, .. } => Ok(()),
        };
        if let Err(error) = abandoned {
            tracing::debug!(%error, "an unfinished file stays in the receipt archive");
        }
    }
}

fn create(folder: &Folder, mount: Option<PathBuf>) -> io::Result<()> {
    let path = folder.resolved();
    mounts::require_writable(&path)?;
    mount.or_else(|| mount_table::missing_mount_above(&path)).iter().try_for_each(|point| mounts::require(point))?;
    // The archive may hold records' content, which other users of the machine must not read.
    let created = std::fs::DirBuilder::new().recursive(true).mode(0o770).create(&folder.path);
    created.map_err(|error| io::Error::other(format!("{folder} cannot be created: {error}")))
}

/// Fails if the file would leave too little space on the disk of `data.dir`. Partners decide how fast the archive
/// grows, and must not be able to fill the node's disk that way.
fn check_room(root: &Root, data_dir: &Path, size: u64) -> io::Result<()> {
    if root.0.metadata()?.dev() != data_dir.metadata()?.dev() {
        return Ok(());
    }
    let space = DiskSpace::of(data_dir)?;
    if space.usable_bytes.saturating_sub(size) < (space.total_bytes / 10).min(LEFT_FREE_BYTES_MAX) {
        return Err(io::Error::new(
            ErrorKind::StorageFull,
            "it is on the disk of data.dir, which is nearly full: add space",
        ));
    }
    Ok(())
}

fn away() -> io::Error {
    io::Error::other(format!(
        "the archive's {GENESIS_FILE} is not there: mount its disk or put that file back. If the archive is lost, choose a new path"
    ))
}
