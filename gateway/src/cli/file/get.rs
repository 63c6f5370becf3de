//! `waybill file get` fetches a file or a folder from a topic.

use super::download::Download;
use super::folder;
use super::inputs::is_dash;
use super::partial::Partial;
use super::progress::Progress;
use crate::cli::output::{self, complain, is_stdout, path};
use crate::cli::receipt::content;
use crate::cli::remote::{Remote, RemoteError};
use crate::cli::{CliError, Output};
use indicatif::DecimalBytes;
use serde_json::json;
use std::fs::{self, File};
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use waybill_admin::content::may_be_outdated;
use waybill_admin::operations::files::{Find, FindVersion};
use waybill_admin::operations::receipts::OwnCopy;
use waybill_folders::Root;
use waybill_protocol::text::plain;
use waybill_types::Offset;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The topic.
    topic: String,
    /// A file, a folder, or '' for all files.
    name: String,
    /// This version, as `ls --versions` shows it, instead of the current one.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(Offset).range(0..))]
    version: Option<Offset>,
    /// Take one file from your own nodes, if your organisation has sent it or signed for it. That needs no grant.
    #[arg(long)]
    own_copy: bool,
    /// The file to write, the folder to write into, or - for standard output.
    #[arg(short, long, value_name = "PATH")]
    output: PathBuf,
}

pub(super) async fn run(
    remote: &mut Remote,
    Arguments { topic, name, version, own_copy, output }: &Arguments,
    out: &Output,
) -> Result<(), CliError> {
    if *own_copy {
        let target = if is_dash(output) { "/dev/stdout".into() } else { target(output, name)? };
        let file = OwnCopy { topic: topic.clone(), name: name.clone(), offset: *version };
        return content::own_copy(remote, &file, &target, out).await;
    }
    let found = match *version {
        Some(offset) => Some(remote.insist(&FindVersion { topic: topic.clone(), name: name.clone(), offset }).await?),
        None => {
            let find = Find { topic: topic.clone(), name: name.clone(), only_own: false, or_readable: false };
            remote.insist(&find).await?.filter(|_| !name.ends_with('/'))
        }
    };
    let Some(version) = found else {
        return folder::fetch(remote, topic, name, output, out).await;
    };
    if version.unread_later > 0 {
        complain(&format!("warning: {}", may_be_outdated(version.unread_later)));
        out.fields(json!({ "may_be_outdated": true }));
    }
    let progress = Progress::new(Some(version.size));
    let download = Download { topic, name, version: &version, progress: &progress };
    let failed = |error| CliError::Transfer(name.clone(), error);
    if let Some(stream) = stream(output).map_err(|error| CliError::file(output, error))? {
        if is_dash(output) || is_stdout(output) {
            out.claim();
        }
        if stream.is_terminal() {
            progress.clear();
        }
        return download.to_stream(remote, &stream).await.map_err(failed);
    }
    let target = target(output, name)?;
    replace(remote, &download, &target).await.map_err(failed)?;
    progress.clear();
    let bytes = version.size;
    let sha256 = version.sha256.0.to_string();
    out.fields(json!({ "file": path(&target), "version": version.offset, "bytes": bytes, "sha256": sha256 }));
    say!(out, "Fetched {} ({}).", plain(&target.to_string_lossy()), DecimalBytes(version.size));
    Ok(())
}

/// Returns the path to write the file to, given the `-o` argument and the file's name.
fn target(output: &Path, name: &str) -> Result<PathBuf, CliError> {
    Ok(if output.is_dir() || output.to_string_lossy().ends_with('/') {
        fs::create_dir_all(output).map_err(|error| CliError::file(output, error))?;
        output.join(
            Path::new(name)
                .file_name()
                .ok_or_else(|| CliError::usage("a file on a disk cannot have this name: give -o a file's path"))?,
        )
    } else if output.is_symlink() {
        // Follow the link, because the user has named it explicitly.
        fs::canonicalize(output).map_err(|error| CliError::file(output, error))?
    } else {
        output.to_owned()
    })
}

/// Opens `output` if it is standard output, a pipe or a device. These must be written directly, and not replaced by a
/// rename.
fn stream(output: &Path) -> io::Result<Option<File>> {
    if is_dash(output) || is_stdout(output) {
        return output::stdout_as_file().map(Some);
    }
    let is_special = fs::metadata(output).is_ok_and(|it| !it.is_file() && !it.is_dir());
    is_special.then(|| File::options().write(true).open(output)).transpose()
}

async fn replace(remote: &mut Remote, download: &Download<'_>, target: &Path) -> Result<(), RemoteError> {
    let folder = target.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let leaf = target.file_name().unwrap_or_default();
    let replaced = fs::metadata(target).ok();
    let partial = Root::open(folder).and_then(|root| Partial::open(&root, leaf, download.version.sha256.0, replaced));
    let partial = partial.map_err(|error| RemoteError::Refused(format!("{}: {error}", folder.display())))?;
    Ok(download.complete(remote, partial).await?.rename_to_path(target)?)
}
