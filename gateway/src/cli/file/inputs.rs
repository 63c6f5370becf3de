//! Lists the files that `waybill file send` was given, and chooses their names in the topic. A mistake found here stops
//! the command before anything is sent.

use crate::cli::CliError;
use crate::cli::Output;
use crate::cli::output::remark;
use serde_json::json;
use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use waybill_folders::{TEMPORARY_PREFIX, check_name};
use waybill_ledger::manifest::{self, Metadata};
use waybill_protocol::text::plain;
use waybill_types::Offset;

pub(super) struct Input {
    pub name: String,
    pub path: PathBuf,
    /// The size in bytes. It is `None` for standard input and pipes, which can be read only once.
    pub size: Option<u64>,
    /// The file is sent even if it is unchanged, unless its current version is at this offset or later.
    pub resend_before: Offset,
}

pub(super) fn is_dash(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Lists the files to send in the order of `paths`, with each folder's files sorted by name.
pub(super) fn find(paths: &[PathBuf], name: Option<&str>, prefix: &str, out: &Output) -> Result<Vec<Input>, CliError> {
    if name.is_some() && paths.len() > 1 {
        return Err(CliError::usage("--name is for one file or folder: use --prefix for several"));
    }
    let mut inputs = Vec::new();
    for path in paths {
        let found =
            (!is_dash(path)).then(|| fs::metadata(path).map_err(|error| CliError::file(path, error))).transpose()?;
        let found = found.filter(|it| it.is_file() || it.is_dir());
        let name = match (name, &found) {
            (Some(name), _) => name,
            (None, None) => return Err(CliError::usage("standard input and pipes need --name")),
            (None, Some(_)) if path.to_string_lossy().ends_with("/.") => "",
            (None, Some(_)) => text(path, path.file_name().unwrap_or_default())?,
        };
        match found {
            Some(found) if found.is_dir() => {
                let slash = if name.is_empty() || name.ends_with('/') { "" } else { "/" };
                let first = inputs.len();
                walk(path, &format!("{prefix}{name}{slash}"), &mut inputs, out)?;
                inputs[first..].sort_by(|one, other| one.name.cmp(&other.name));
            }
            _ => inputs.push(Input {
                name: format!("{prefix}{name}"),
                path: path.clone(),
                size: found.map(|it| it.len()),
                resend_before: 0,
            }),
        }
    }
    for input in &inputs {
        manifest::check(&input.name, &Metadata::new()).map_err(|error| CliError::file(&input.path, error))?;
        if let Err(error) = check_name(&input.name) {
            remark(&plain(&format!("{}: no sink will take this file, since {error}", input.name)));
        }
    }
    without_repeats(inputs)
}

fn without_repeats(inputs: Vec<Input>) -> Result<Vec<Input>, CliError> {
    let mut paths = HashMap::new();
    let mut distinct = Vec::new();
    for input in inputs {
        match paths.insert(input.name.clone(), input.path.clone()) {
            None => distinct.push(input),
            Some(earlier) if earlier == input.path => {}
            Some(earlier) => {
                let name = &input.name;
                let one = earlier.display();
                let other = input.path.display();
                return Err(CliError::Usage(format!(
                    "{one} and {other} would both be called {name}: send one of them with --name"
                )));
            }
        }
    }
    Ok(distinct)
}

fn walk(folder: &Path, prefix: &str, inputs: &mut Vec<Input>, out: &Output) -> Result<(), CliError> {
    for entry in fs::read_dir(folder).map_err(|error| CliError::file(folder, error))? {
        let entry = entry.map_err(|error| CliError::file(folder, error))?;
        let path = entry.path();
        let name = format!("{prefix}{}", text(&path, &entry.file_name())?);
        match entry.metadata().map_err(|error| CliError::file(&path, error))? {
            _ if name[prefix.len()..].starts_with(TEMPORARY_PREFIX) => skip(&path, "it is a temporary file", out),
            found if found.is_dir() => walk(&path, &format!("{name}/"), inputs, out)?,
            found if found.is_file() => inputs.push(Input { name, path, size: Some(found.len()), resend_before: 0 }),
            // Following a link could send a partner a file from outside the folder.
            _ => skip(&path, "it is a link or a special file", out),
        }
    }
    Ok(())
}

fn skip(path: &Path, reason: &str, out: &Output) {
    remark(&plain(&format!("{}: skipped, since {reason}", path.display())));
    out.push("skipped", json!({ "path": crate::cli::output::path(path), "reason": reason }));
}

fn text<'a>(path: &Path, name: &'a OsStr) -> Result<&'a str, CliError> {
    name.to_str().ok_or_else(|| CliError::file(path, "its name is not UTF-8: rename it"))
}
