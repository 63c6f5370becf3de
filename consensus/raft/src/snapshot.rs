//! Stores a group's snapshots in files.
//!
//! Each group has a directory, in which only the newest file is used.
//!
//! ```text
//! | magic "WBRSNAP1" | body: what the machine wrote | meta | length of meta: 4 | SHA-256 of all before: 32 |
//! ```
//!
//! The meta follows the body, because a machine only knows it after writing. A file is written under a temporary name,
//! synced and renamed, so a file with a snapshot's name was complete. The digest detects later damage. It is checked
//! before the file is used rather than at each start, since the file can be as large as the ledger.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use ring::digest::{Context, SHA256};
use waybill_storage::fault::{Cause, Diagnose, Fault};
use waybill_storage::hint::Hint;
use waybill_types::codec::{DecodeError, Reader};

use super::types::{LogId, SnapshotMeta, StoredMembership};
use super::wire::Wire;

const MAGIC: [u8; 8] = *b"WBRSNAP1";
const DIGEST_BYTES: usize = 32;
const TAIL_BYTES: usize = 4 + DIGEST_BYTES;
/// A meta is a log id and a membership, which never come close to this size.
const META_BYTES_MAX: usize = 1 << 20;
const BUFFER_BYTES: usize = 1 << 18;

/// How far a machine has applied. The machine stores this as its `meta`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Applied {
    /// The last entry that was applied completely.
    pub log_id: Option<LogId>,
    /// How many commands of the entry after it were applied too.
    pub partial: u32,
    pub membership: StoredMembership,
}

impl Wire for Applied {
    fn put(&self, out: &mut Vec<u8>) {
        self.log_id.put(out);
        self.partial.put(out);
        self.membership.put(out);
    }

    fn read(input: &mut Reader) -> Result<Self, DecodeError> {
        let log_id = Option::read(input)?;
        let partial = u32::read(input)?;
        Ok(Applied { log_id, partial, membership: StoredMembership::read(input)? })
    }
}

/// A snapshot on the disk. Its file stays for as long as this value or a clone of it exists, even if a newer snapshot
/// replaces it, because a member stops if it cannot open a snapshot that it has just looked up.
#[derive(Clone, Debug)]
pub(super) struct Stored {
    path: Arc<Path>,
    /// Whether its digest has been checked since this process started.
    is_verified: Arc<AtomicBool>,
    /// The machine's meta, as bytes.
    pub applied_bytes: Bytes,
    pub applied: Applied,
    /// The meta for openraft. Its id is derived from the content, so equal ids mean equal bytes.
    pub meta: SnapshotMeta,
    body_bytes: u64,
}

impl Stored {
    pub fn open(&self) -> io::Result<File> {
        File::open(&self.path)
    }

    pub fn file_bytes(&self) -> u64 {
        self.body_bytes + (MAGIC.len() + self.applied_bytes.len() + TAIL_BYTES) as u64
    }

    /// What the machine wrote.
    pub fn body(&self) -> io::Result<impl Read + use<>> {
        let mut file = self.open()?;
        file.seek(SeekFrom::Start(MAGIC.len() as u64))?;
        Ok(BufReader::with_capacity(BUFFER_BYTES, file).take(self.body_bytes))
    }
}

/// A group's snapshot directory.
#[derive(Debug)]
pub(super) struct Snapshots {
    dir: PathBuf,
    newest: Mutex<Option<Stored>>,
    /// The paths of the snapshots that were handed out. Files are renamed and removed only under this lock.
    in_use: Mutex<Vec<Weak<Path>>>,
    made: AtomicU64,
}

impl Snapshots {
    /// Opens the directory, creating it where it is missing. Leftovers of a crash and all but the newest intact
    /// snapshot are removed. It fails if a snapshot cannot be read for any reason but damage.
    pub fn open(dir: &Path) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        let this =
            Self { dir: dir.to_owned(), newest: Mutex::new(None), in_use: Mutex::default(), made: AtomicU64::new(0) };
        let mut newest: Option<Stored> = None;
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            match path.extension().and_then(|extension| extension.to_str()) {
                Some("tmp") => fs::remove_file(&path)?,
                // Only the digest tells damage from another format.
                Some("snapshot") => match look_at(&path).or_else(|_| verify(&path)) {
                    Ok(stored) if newest.as_ref().is_none_or(|newest| newest.is_older_than(&stored)) => {
                        newest = Some(stored);
                    }
                    Ok(_) => {}
                    Err(error) if !is_damage(&error) => return Err(Fault::of(error).at(path.display()).into()),
                    Err(error) => tracing::warn!(path = %path.display(), %error, "ignoring a damaged Raft snapshot"),
                },
                _ => {}
            }
        }
        if let Some(newest) = newest {
            this.keep(&newest, &mut this.in_use.lock())?;
        }
        Ok(this)
    }

    pub fn newest(&self) -> Option<Stored> {
        self.newest.lock().clone()
    }

    /// The newest snapshot, verified, or `None` if it is damaged. The first call reads the whole file.
    pub fn newest_intact(&self) -> io::Result<Option<Stored>> {
        let Some(stored) = self.newest() else { return Ok(None) };
        if stored.is_verified.load(Ordering::Relaxed) {
            return Ok(Some(stored));
        }
        let Err(error) = verify(&stored.path) else {
            stored.is_verified.store(true, Ordering::Relaxed);
            return Ok(Some(stored));
        };
        // Keep the file for inspection. A new snapshot will be made from the machine, or come from the leader.
        self.newest.lock().take_if(|newest| newest.path == stored.path);
        if !is_damage(&error) {
            return Err(Fault::of(error).at(stored.path.display()).into());
        }
        tracing::warn!(path = %stored.path.display(), %error, "ignoring a damaged Raft snapshot");
        Ok(None)
    }

    /// Like [`newest_intact`](Self::newest_intact), for a running member, whose machine has all that the file has.
    pub fn newest_verified(&self) -> Option<Stored> {
        self.newest_intact().or_log("a new Raft snapshot is made")?
    }

    /// Makes a snapshot from the output of `write`, which returns the meta.
    pub fn make(&self, write: impl FnOnce(&mut dyn Write) -> io::Result<Bytes>) -> io::Result<Stored> {
        let (path, file) = self.create()?;
        let mut out = Digesting { out: BufWriter::with_capacity(BUFFER_BYTES, file), context: Context::new(&SHA256) };
        let written = (|| {
            out.write_all(&MAGIC)?;
            let meta = write(&mut out)?;
            let length = u32::try_from(meta.len()).map_err(io::Error::other)?;
            out.write_all(&meta)?;
            out.write_all(&length.to_be_bytes())?;
            let Digesting { mut out, context } = out;
            out.write_all(context.finish().as_ref())?;
            out.into_inner().map_err(io::IntoInnerError::into_error)?.sync_all()
        })();
        self.finish(&path, written, |_| Ok(()))
    }

    /// An empty file to receive a snapshot into, and its name.
    pub fn create(&self) -> io::Result<(PathBuf, File)> {
        let path = self.dir.join(format!("{}.tmp", self.made.fetch_add(1, Ordering::Relaxed)));
        let mut options = OpenOptions::new();
        // Owner only: an organisation's ledger holds login credentials.
        let file = options.create(true).truncate(true).read(true).write(true).mode(0o600).open(&path)?;
        Ok((path, file))
    }

    /// Makes a completed file from [`create`](Self::create) the newest snapshot, if `accept` approves it. The file is
    /// deleted on failure.
    pub fn adopt(&self, path: &Path, accept: impl FnOnce(&Stored) -> io::Result<()>) -> io::Result<Stored> {
        self.finish(path, File::open(path).and_then(|file| file.sync_all()), accept)
    }

    /// Copies a snapshot from an open file and makes it the newest.
    pub fn copy(&self, source: &mut File) -> io::Result<Stored> {
        let (path, mut file) = self.create()?;
        source.seek(SeekFrom::Start(0))?;
        let copied = io::copy(source, &mut file).and_then(|_| file.sync_all());
        self.finish(&path, copied, |_| Ok(()))
    }

    fn finish(
        &self,
        path: &Path,
        written: io::Result<()>,
        accept: impl FnOnce(&Stored) -> io::Result<()>,
    ) -> io::Result<Stored> {
        let adopted = written.and_then(|()| verify(path)).and_then(|mut stored| {
            accept(&stored)?;
            let index = stored.meta.last_log_id.map_or(0, |log_id| log_id.index);
            stored.path = self.dir.join(format!("{index:016x}-{}.snapshot", stored.digest_prefix())).into();
            let mut in_use = self.in_use.lock();
            fs::rename(path, &stored.path)?;
            File::open(&self.dir)?.sync_all()?;
            self.keep(&stored, &mut in_use)?;
            Ok(stored)
        });
        if adopted.is_err() {
            let _may_have_been_renamed = fs::remove_file(path);
        }
        adopted
    }

    /// Makes `stored` the newest snapshot unless there is a newer one, and removes the files that nobody uses. A later
    /// call removes those that are still in use.
    fn keep(&self, stored: &Stored, in_use: &mut Vec<Weak<Path>>) -> io::Result<()> {
        let mut newest = self.newest.lock();
        if newest.as_ref().is_none_or(|newest| !stored.is_older_than(newest)) {
            *newest = Some(stored.clone());
        }
        drop(newest);
        in_use.retain(|path| path.strong_count() > 0);
        in_use.push(Arc::downgrade(&stored.path));
        let kept = Vec::from_iter(in_use.iter().filter_map(Weak::upgrade));
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "snapshot")
                && kept.iter().all(|kept| **kept != path)
            {
                fs::remove_file(&path)?;
            }
        }
        Ok(())
    }
}

impl Stored {
    fn is_older_than(&self, other: &Stored) -> bool {
        self.meta.last_log_id < other.meta.last_log_id
    }

    fn digest_prefix(&self) -> &str {
        self.meta.snapshot_id.rsplit('-').next().unwrap_or_default()
    }
}

/// Reads and verifies a whole snapshot file.
fn verify(path: &Path) -> io::Result<Stored> {
    open_with(path, true, read_whole)
}

/// Describes a snapshot file from its header and trailer only.
fn look_at(path: &Path) -> io::Result<Stored> {
    open_with(path, false, read_ends)
}

fn open_with(
    path: &Path,
    verifies: bool,
    read: impl FnOnce(&mut File, u64) -> io::Result<Description>,
) -> io::Result<Stored> {
    let mut file = File::open(path)?;
    let file_bytes = file.metadata()?.len();
    let Description { applied_bytes, applied, body_bytes, digest } = read(&mut file, file_bytes)?;
    let path = Arc::from(path);
    let is_verified = Arc::new(AtomicBool::new(verifies));
    Ok(Stored { path, is_verified, meta: openraft_meta(&applied, &digest), applied_bytes, applied, body_bytes })
}

/// The metadata in a snapshot file.
pub(super) struct Description {
    pub applied_bytes: Bytes,
    pub applied: Applied,
    pub body_bytes: u64,
    digest: [u8; DIGEST_BYTES],
}

/// Reads all of a snapshot, and checks its digest.
pub(super) fn read_whole(file: &mut (impl Read + Seek), file_bytes: u64) -> io::Result<Description> {
    let digested_bytes = file_bytes.checked_sub(DIGEST_BYTES as u64).ok_or_else(|| invalid("it is too short"))?;
    let digest = digest_of(BufReader::with_capacity(BUFFER_BYTES, file.by_ref()).take(digested_bytes))?;
    let mut noted = [0; DIGEST_BYTES];
    file.seek(SeekFrom::Start(digested_bytes))?;
    file.read_exact(&mut noted)?;
    if noted != digest {
        return Err(invalid("its content does not match its digest"));
    }
    read_ends(file, file_bytes).map_err(|error| match error.diagnose() {
        Cause::System => error,
        _ => Fault::new(Cause::OtherFormat, error).into(),
    })
}

fn read_ends(file: &mut (impl Read + Seek), file_bytes: u64) -> io::Result<Description> {
    let tail_at = file_bytes.checked_sub(TAIL_BYTES as u64).ok_or_else(|| invalid("it is too short"))?;
    let mut tail = [0; TAIL_BYTES];
    file.seek(SeekFrom::Start(tail_at))?;
    file.read_exact(&mut tail)?;
    let (length, digest) = tail.split_at(4);
    let digest = digest.try_into().map_err(io::Error::other)?;
    let mut magic = [0; MAGIC.len()];
    file.seek(SeekFrom::Start(0))?;
    file.read_exact(&mut magic)?;
    if magic != MAGIC {
        return Err(invalid("it is not a snapshot, or has an unsupported version"));
    }
    let meta_bytes = u32::from_be_bytes([length[0], length[1], length[2], length[3]]) as usize;
    // The magic and the trailer may overlap. Anyone can compute a digest, so it does not prove that the file is
    // well-formed.
    let body_and_meta_bytes = tail_at.checked_sub(MAGIC.len() as u64).ok_or_else(|| invalid("it is too short"))?;
    if meta_bytes > META_BYTES_MAX || meta_bytes as u64 > body_and_meta_bytes {
        return Err(invalid("the length of its meta is wrong"));
    }
    let mut meta = vec![0; meta_bytes];
    file.seek(SeekFrom::Start(tail_at - meta_bytes as u64))?;
    file.read_exact(&mut meta)?;
    let applied_bytes = Bytes::from(meta);
    let applied = Applied::from_wire(&applied_bytes).map_err(io::Error::other)?;
    let body_bytes = body_and_meta_bytes - meta_bytes as u64;
    Ok(Description { applied_bytes, applied, body_bytes, digest })
}

fn openraft_meta(applied: &Applied, digest: &[u8]) -> SnapshotMeta {
    let digest = waybill_types::hex::encode(digest.get(..8).unwrap_or(digest));
    let last = applied.log_id.map_or_else(|| "none".to_owned(), |log_id| log_id.to_string());
    SnapshotMeta {
        last_log_id: applied.log_id,
        last_membership: applied.membership.clone(),
        snapshot_id: format!("{last}-{digest}"),
    }
}

fn digest_of(mut input: impl Read) -> io::Result<[u8; DIGEST_BYTES]> {
    let mut context = Context::new(&SHA256);
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match input.read(&mut buffer) {
            Ok(0) => break,
            Ok(read) => context.update(&buffer[..read]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    context.finish().as_ref().try_into().map_err(io::Error::other)
}

fn invalid(what: &'static str) -> io::Error {
    Fault::new(Cause::JournalDamaged { from: None }, what).into()
}

fn is_damage(error: &io::Error) -> bool {
    matches!(error.diagnose(), Cause::JournalDamaged { .. })
}

/// Digests what is written through it.
struct Digesting<W> {
    out: W,
    context: Context,
}

impl<W: Write> Write for Digesting<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        self.context.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use openraft::CommittedLeaderId;

    use super::*;

    fn applied(index: u64) -> Bytes {
        let log_id = Some(LogId::new(CommittedLeaderId::new(1, 1), index));
        Applied { log_id, ..Applied::default() }.to_wire()
    }

    fn make(snapshots: &Snapshots, index: u64, body: &[u8]) -> Stored {
        let made = snapshots.make(|out| out.write_all(body).map(|()| applied(index)));
        made.unwrap()
    }

    fn body(stored: &Stored) -> Vec<u8> {
        let mut body = Vec::new();
        stored.body().unwrap().read_to_end(&mut body).unwrap();
        body
    }

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<_> =
            fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn snapshots_are_their_owners_alone() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::open(dir.path()).unwrap();
        make(&snapshots, 1, b"keys");
        for entry in fs::read_dir(dir.path()).unwrap() {
            assert_eq!(entry.unwrap().metadata().unwrap().permissions().mode() & 0o777, 0o600);
        }
    }

    #[test]
    fn the_newest_is_kept_alone_and_found_again() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::open(dir.path()).unwrap();
        assert!(snapshots.newest().is_none());
        make(&snapshots, 5, b"five");
        let seven = make(&snapshots, 7, b"seven");
        fs::write(dir.path().join("9.tmp"), b"left over").unwrap();
        let again = Snapshots::open(dir.path()).unwrap();
        let newest = again.newest().unwrap();
        assert_eq!((newest.meta.clone(), body(&newest)), (seven.meta, b"seven".to_vec()));
        assert_eq!(names(dir.path()).len(), 1);
        // An older one does not displace it.
        make(&again, 6, b"six");
        assert_eq!(body(&again.newest().unwrap()), b"seven");
    }

    #[test]
    fn a_replaced_snapshot_can_be_opened_by_whoever_looked_it_up_and_is_removed_later() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::open(dir.path()).unwrap();
        make(&snapshots, 5, b"five");
        let looked_up = snapshots.newest_verified().unwrap();
        let outdated = make(&snapshots, 4, b"four");
        make(&snapshots, 7, b"seven");
        make(&snapshots, 8, b"eight");
        assert_eq!((body(&looked_up), body(&outdated)), (b"five".to_vec(), b"four".to_vec()));
        drop((looked_up, outdated));
        make(&snapshots, 9, b"nine");
        assert_eq!(names(dir.path()).len(), 1);
    }

    #[test]
    fn any_flipped_bit_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::open(dir.path()).unwrap();
        let stored = make(&snapshots, 5, b"some content");
        let good = fs::read(&stored.path).unwrap();
        let other = dir.path().join("other.tmp");
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            fs::write(&other, &bad).unwrap();
            assert!(verify(&other).is_err(), "bit {bit}");
        }
        for length in 0..good.len() {
            fs::write(&other, &good[..length]).unwrap();
            assert!(verify(&other).is_err(), "{length} bytes");
        }
        let mut bad = good.clone();
        bad[MAGIC.len()] ^= 1;
        fs::write(&stored.path, bad).unwrap();
        let again = Snapshots::open(dir.path()).unwrap();
        assert!(again.newest().is_some(), "a start does not read it");
        assert!(again.newest_verified().is_none() && again.newest().is_none(), "whoever wants to use it does");
    }

    #[test]
    fn a_snapshot_that_cannot_be_read_or_has_another_format_is_not_taken_for_a_damaged_one() {
        let dir = tempfile::tempdir().unwrap();
        let stored = make(&Snapshots::open(dir.path()).unwrap(), 5, b"some content");
        let cause = || Snapshots::open(dir.path()).map(|opened| opened.newest().is_some()).map_err(|it| it.diagnose());
        let mut bytes = fs::read(&stored.path).unwrap();
        bytes[MAGIC.len() - 1] += 1;
        fs::write(&stored.path, &bytes).unwrap();
        assert_eq!(cause(), Ok(false), "its digest does not match");

        bytes.truncate(bytes.len() - DIGEST_BYTES);
        bytes.extend(digest_of(&bytes[..]).unwrap());
        fs::write(&stored.path, &bytes).unwrap();
        assert_eq!(cause(), Err(Cause::OtherFormat));

        fs::remove_file(&stored.path).unwrap();
        std::os::unix::fs::symlink(&stored.path, &stored.path).unwrap();
        assert_eq!(cause(), Err(Cause::System));
    }

    #[test]
    fn a_file_that_is_shorter_than_its_parts_is_refused_even_with_the_right_digest() {
        for length in 0..MAGIC.len() + 4 {
            let mut file = MAGIC.to_vec();
            file.resize(length, 0);
            let digest = ring::digest::digest(&SHA256, &file);
            file.extend_from_slice(digest.as_ref());
            let file_bytes = file.len() as u64;
            assert!(read_whole(&mut io::Cursor::new(file), file_bytes).is_err(), "{length} bytes");
        }
    }

    #[test]
    fn a_failing_writer_and_a_refused_snapshot_leave_nothing_behind() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::open(dir.path()).unwrap();
        let failed = snapshots.make(|out| {
            out.write_all(b"half")?;
            Err(io::Error::other("no more"))
        });
        assert!(failed.is_err());
        let from = tempfile::tempdir().unwrap();
        let sent = make(&Snapshots::open(from.path()).unwrap(), 3, b"three");
        let (path, mut file) = snapshots.create().unwrap();
        io::copy(&mut sent.open().unwrap(), &mut file).unwrap();
        assert!(snapshots.adopt(&path, |_| Err(io::Error::other("forged"))).is_err());
        assert_eq!(names(dir.path()), Vec::<String>::new());

        let (path, mut file) = snapshots.create().unwrap();
        io::copy(&mut sent.open().unwrap(), &mut file).unwrap();
        let adopted = snapshots.adopt(&path, |_| Ok(())).unwrap();
        assert_eq!(adopted.file_bytes(), adopted.open().unwrap().metadata().unwrap().len());
        assert_eq!((adopted.meta, body(&snapshots.newest().unwrap())), (sent.meta, b"three".to_vec()));
    }
}
