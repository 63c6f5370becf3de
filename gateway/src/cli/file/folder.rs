//! Fetches all files below a prefix into a folder. A partner may have chosen their names, so they are written only
//! through a [`Root`].

use super::download::Download;
use super::inputs::is_dash;
use super::names::each_page;
use super::partial::Partial;
use super::progress::Progress;
use super::{files, hash};
use crate::cli::output::{path, word};
use crate::cli::remote::RemoteError::{self, Refused};
use crate::cli::remote::{Remote, malformed};
use crate::cli::{CliError, Output};
use bytes::Bytes;
use indicatif::DecimalBytes;
use serde_json::json;
use std::collections::HashSet;
use std::fs;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use waybill_admin::operations::files::{BYTES_AT_ONCE, FILES_AT_ONCE, Find, ReadSmall, Row, Version, unpack};
use waybill_broker::spelling;
use waybill_folders::{Root, is_folder_marker};
use waybill_types::digest::Hasher;

struct Folder<'a> {
    topic: &'a str,
    prefix: &'a str,
    root: Root,
    progress: &'a Progress,
    /// The device and inode of each finished file. They detect colliding names, because only the file system knows
    /// which spellings refer to the same file.
    taken: HashSet<(u64, u64)>,
}

pub(super) async fn fetch(
    remote: &mut Remote,
    topic: &str,
    name: &str,
    output: &Path,
    out: &Output,
) -> Result<(), CliError> {
    let prefix = if name.is_empty() || name.ends_with('/') { name.to_owned() } else { format!("{name}/") };
    let mut rows = Vec::new();
    let collect = |page| {
        rows.extend(page);
        Ok(())
    };
    let unknown = each_page(remote, topic, &prefix, collect).await?;
    let unread = format!("{} of the topic cannot be read now, since a sender is offline", files(unknown));
    if rows.is_empty() && unknown > 0 {
        return Err(CliError::Incomplete(format!("nothing is fetched, but {unread}: try again later")));
    }
    if rows.is_empty() && !name.is_empty() {
        return Err(CliError::Usage(format!(
            "{topic} has no file or folder {name}: see `waybill file ls {}`",
            word(topic)
        )));
    }
    if is_dash(output) || output.is_file() {
        return Err(CliError::Usage(format!("{} is a folder: give -o a folder to write into", word(name))));
    }
    rows.retain(|row| !is_folder_marker(&row.name, row.size));
    rows.sort_by_key(|row| (!is_small(row), row.offset));
    let root =
        fs::create_dir_all(output).and_then(|()| Root::open(output)).map_err(|error| CliError::file(output, error))?;
    let progress = Progress::new(rows.iter().try_fold(0, |total, row| row.size.checked_add(total)));
    let mut folder = Folder { topic, prefix: &prefix, root, progress: &progress, taken: HashSet::new() };
    let mut left = &rows[..];
    let mut fetched = 0;
    let mut bytes = 0;
    let mut skipped = 0;
    while !left.is_empty() {
        for (content, row) in read_ahead(remote, topic, left).await?.into_iter().zip(left) {
            match progress.outcome(&row.name, folder.write(remote, &row.name, content).await)? {
                Some(true) => (fetched, bytes) = (fetched + 1, bytes + row.size),
                Some(false) => skipped += 1,
                None => {}
            }
            left = &left[1..];
        }
    }
    progress.clear();
    out.fields(json!({ "dir": path(output), "fetched": fetched, "skipped": skipped, "bytes": bytes }));
    say!(out, "Fetched {} ({}) into {}.", files(fetched), DecimalBytes(bytes), output.display());
    if skipped > 0 {
        say!(out, "Skipped {}, which it has already.", files(skipped));
    }
    progress.finish()?;
    if unknown > 0 {
        return Err(CliError::Incomplete(format!("{unread}, and may belong to this folder: run this again later")));
    }
    Ok(())
}

impl Folder<'_> {
    /// Writes one file, and returns false if the folder already has it with the same content.
    async fn write(
        &mut self,
        remote: &mut Remote,
        name: &str,
        content: Option<(Version, Bytes)>,
    ) -> Result<bool, RemoteError> {
        let blocked = || Refused("a link, or another kind of file, is in its way".into());
        // The folder's accents may be composed differently than they were typed, so skip it by its slashes.
        let relative = name.splitn(self.prefix.matches('/').count() + 1, '/').last();
        let relative = relative.filter(|_| spelling::begins_with(name, self.prefix)).ok_or_else(malformed)?;
        let target = self.root.make_way(relative);
        let target =
            target.map_err(|error| if error.kind() == ErrorKind::NotADirectory { blocked() } else { error.into() })?;
        let (version, bytes) = match content {
            Some((version, bytes)) => (version, Some(bytes)),
            None => {
                let found = remote
                    .insist(&Find { topic: self.topic.into(), name: name.into(), only_own: false, or_readable: false })
                    .await?;
                (found.ok_or_else(|| Refused("it has been removed".into()))?, None)
            }
        };
        let replaced = match target.metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(error.into()),
            Ok(old) if !old.is_file() => return Err(blocked()),
            Ok(old)
                if old.len() == version.size
                    && hash(&target.open()?, old.len()).await?.finish() == version.sha256.0 =>
            {
                self.taken.insert((old.dev(), old.ino()));
                self.progress.advance(version.size);
                return Ok(false);
            }
            Ok(old) if self.taken.contains(&(old.dev(), old.ino())) => {
                return Err(Refused(
                    "on this disk its name collides with another file of the topic: fetch it separately".into(),
                ));
            }
            Ok(old) => Some(old),
        };
        let leaf = Path::new(relative).file_name().unwrap_or_default();
        let mut partial = Partial::open(&target.folder, leaf, version.sha256.0, replaced)?;
        match bytes {
            Some(bytes) if partial.file.metadata()?.len() == 0 => {
                partial.file.write_all(&bytes)?;
                self.progress.advance(version.size);
            }
            _ => {
                let download = Download { topic: self.topic, name, version: &version, progress: self.progress };
                partial = download.complete(remote, partial).await?;
            }
        }
        partial.rename_to(&target)?;
        self.taken.insert(target.metadata().map(|new| (new.dev(), new.ino()))?);
        Ok(true)
    }
}

/// Fetches the small files at the start of `rows` in one request, and checks their hashes. Returns at least one
/// element. `None` stands for a file that must be fetched separately.
async fn read_ahead(
    remote: &mut Remote,
    topic: &str,
    rows: &[Row],
) -> Result<Vec<Option<(Version, Bytes)>>, RemoteError> {
    let small = rows.iter().take(FILES_AT_ONCE).take_while(|row| is_small(row)).scan(0, |total, row| {
        *total += row.size;
        (*total <= BYTES_AT_ONCE as u64).then_some(row.offset)
    });
    let read = ReadSmall { topic: topic.into(), offsets: small.collect() };
    if read.offsets.is_empty() {
        return Ok(vec![None]);
    }
    let answer = remote.retrying(async |remote| remote.send(&read).await).await?;
    let unpacked = unpack::<Vec<Option<Version>>>(&answer).filter(|(versions, _)| versions.len() == read.offsets.len());
    let (versions, mut contents) = unpacked.ok_or_else(malformed)?;
    let checked = versions.into_iter().map(|version| {
        let version = version?;
        let mut hasher = Hasher::untagged();
        let bytes = contents.split_to(contents.len().min(version.size as usize));
        hasher.update(&bytes);
        (hasher.finish() == version.sha256.0).then_some((version, bytes))
    });
    Ok(checked.collect())
}

fn is_small(row: &Row) -> bool {
    row.size <= ReadSmall::BYTES_MAX
}
