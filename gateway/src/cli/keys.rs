//! `waybill keys` lists, encrypts and decrypts the keys of a node, a connector or a root.

use super::{CliError, DirArgument, Output, output};
use serde_json::json;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{env, io};
use waybill_identity::key_file::{self, Conversion, KeyCommand, ROOT_VARIABLE, TIMEOUT_MS_DEFAULT, VARIABLE};
use waybill_setup::config;
use waybill_setup::config::{KEY_COMMAND, KeyFiles, with_settings};
use waybill_storage::text_file;

#[derive(Debug, clap::Subcommand)]
pub(super) enum KeysCommand {
    /// Show each key's file, and whether it is plain or encrypted. Fails if one cannot be opened.
    List(Place),
    /// Encrypt keys, or change their secret. No file is replaced before its new form has been read back and opened.
    Encrypt {
        #[command(flatten)]
        place: Place,
        /// The command that prints the secret. It becomes the configuration's key.command. By default, the one that is
        /// set.
        #[arg(long, value_name = "COMMAND")]
        command: Option<String>,
    },
    /// Store keys in the clear again.
    Decrypt(Place),
}

#[derive(Debug, clap::Args)]
pub(super) struct Place {
    /// A node.toml or connector.toml, or its directory, for all keys that it names. Or a directory of keys, a root's
    /// directory, or one file. By default, this machine's node.
    #[arg(value_name = "PATH", conflicts_with = "dir")]
    path: Option<PathBuf>,
    #[command(flatten)]
    dir: DirArgument,
}

/// The keys in a [`Place`].
struct Found {
    config: Option<PathBuf>,
    keys: KeyFiles,
}

pub(super) fn run(command: KeysCommand, out: &Output) -> Result<(), CliError> {
    match command {
        KeysCommand::List(place) => list(&place.find()?, out),
        KeysCommand::Encrypt { place, command } => encrypt(&place.find()?, command.as_deref(), out),
        KeysCommand::Decrypt(place) => {
            let found = place.find()?;
            convert(&found, "decrypted", out, |_| Ok(None))?;
            found.config.map_or(Ok(()), |config| set_command(&config, "", out))
        }
    }
}

/// Checks that the key command works, so that set-up fails before it creates keys that could not be encrypted.
pub(super) fn check_command() -> Result<(), CliError> {
    key_file::command().map_or(Ok(()), |command| command.check()).map_err(CliError::Tool)
}

fn list(found: &Found, out: &Output) -> Result<(), CliError> {
    let mut outcome = Ok(());
    for path in &found.keys.files {
        let is_encrypted = key_file::is_encrypted(path).map_err(failed(path))?;
        say!(out, "{:9}  {}", if is_encrypted { "encrypted" } else { "plain" }, path.display());
        out.push("keys", json!({ "file": output::path(path), "encrypted": is_encrypted }));
        outcome = outcome.and_then(|()| check_opens(path));
    }
    outcome
}

fn check_opens(path: &Path) -> Result<(), CliError> {
    let key = key_file::read(path).map_err(failed(path))?;
    if key.is_empty() { Err(CliError::file(path, "it is empty: put the key back from its backup")) } else { Ok(()) }
}

fn encrypt(found: &Found, line: Option<&str>, out: &Output) -> Result<(), CliError> {
    let given = line.map(|line| KeyCommand::parse(line, found.keys.timeout_ms)).transpose();
    let given = given.map_err(|reason| CliError::Usage(format!("--command: {reason}")))?.map(Arc::new);
    convert(found, "encrypted", out, |path| {
        // A root that has a secret of its own keeps it, unless its directory is named.
        let keeps_own = found.config.is_some() && key_file::is_of_root(path) && is_set(ROOT_VARIABLE);
        let command = given.clone().filter(|_| !keeps_own).or_else(|| key_file::command_for(path));
        command.map(Some).ok_or_else(|| CliError::usage("name the command that prints the secret with --command"))
    })?;
    match (&found.config, line) {
        (Some(config), Some(line)) => set_command(config, line, out)?,
        (None, Some(_)) if found.keys.files.iter().all(|path| key_file::is_of_root(path)) => {
            say!(out, "Commands that use this root need that command in {ROOT_VARIABLE}.");
        }
        (None, Some(_)) => say!(out, "Whatever uses these keys needs that command, as {KEY_COMMAND} or in {VARIABLE}."),
        (_, None) => {}
    }
    say!(out, "Without the secret these keys are lost: make sure that it has a backup.");
    Ok(())
}

/// Rewrites each key with the command that `target` returns for it, or in the clear for `None`. No file is changed
/// unless all of them can be opened.
fn convert(
    found: &Found,
    done: &str,
    out: &Output,
    target: impl Fn(&Path) -> Result<Option<Arc<KeyCommand>>, CliError>,
) -> Result<(), CliError> {
    let mut conversions = Vec::new();
    for path in &found.keys.files {
        let prepared = Conversion::prepare(path, key_file::command_for(path).as_deref(), target(path)?.as_deref());
        conversions.extend(prepared.map_err(|error| CliError::file(path, format!("{error}\nNothing was changed")))?);
    }
    out.fields(json!({ "changed": [] }));
    if conversions.is_empty() {
        say!(out, "All keys are {done} already.");
    }
    for conversion in conversions {
        let path = conversion.path().display().to_string();
        conversion.apply().map_err(|error| {
            CliError::Incomplete(format!("{path}: {error}\nNo key is lost: correct that, and run this again"))
        })?;
        say!(out, "{done}  {path}");
        out.push("changed", path.into());
    }
    Ok(())
}

/// Sets `key.command` in a configuration file, which keeps its owner, its permissions and its comments.
fn set_command(config: &Path, line: &str, out: &Output) -> Result<(), CliError> {
    let rewrite = || {
        let text = text_file::read(config)?;
        let wanted = BTreeMap::from([(KEY_COMMAND.to_owned(), line.to_owned())]);
        let changed = with_settings(&text, &wanted, |_| !line.is_empty());
        if changed == text {
            return Ok(false);
        }
        config::rewrite(config, &changed, 0o777)?;
        Ok::<_, io::Error>(true)
    };
    let remedy = format!("The keys are converted: set {KEY_COMMAND} there yourself");
    if rewrite().map_err(|error| CliError::Incomplete(format!("{}: {error}. {remedy}", config.display())))? {
        say!(out, "{KEY_COMMAND} in {} is changed. If the process runs, restart it.", config.display());
    }
    Ok(())
}

impl Place {
    fn find(&self) -> Result<Found, CliError> {
        let path = match &self.path {
            Some(path) => path.clone(),
            None => {
                let dir = self.dir.find("a configuration, a directory of keys")?;
                dir.connector_config().unwrap_or_else(|| dir.config())
            }
        };
        let is_dir = path.metadata().map_err(failed(&path))?.is_dir();
        let configs = match is_dir {
            true => ["node.toml", "connector.toml"]
                .map(|name| path.join(name))
                .into_iter()
                .filter(|it| it.exists())
                .collect(),
            false => Vec::from_iter(path.extension().is_some_and(|it| it == "toml").then(|| path.clone())),
        };
        let keys = match &configs[..] {
            [] => {
                let files =
                    if is_dir { key_file::all_keys_in(&path).map_err(failed(&path))? } else { vec![path.clone()] };
                let timeout_ms = env::var("WAYBILL_KEY_TIMEOUT_MS").ok().and_then(|text| text.trim().parse().ok());
                KeyFiles { files, timeout_ms: timeout_ms.unwrap_or(TIMEOUT_MS_DEFAULT), absent_root: None }
            }
            [config] => KeyFiles::named_in(config)?,
            _ => {
                return Err(CliError::Usage(format!(
                    "{} has a node.toml and a connector.toml: name one of them",
                    path.display()
                )));
            }
        };
        if let Some(root) = &keys.absent_root {
            output::remark(&format!("The root is left out, since it is not at {}.", root.display()));
        }
        if keys.files.is_empty() {
            return Err(CliError::Usage(format!("{} has no keys", path.display())));
        }
        Ok(Found { config: configs.into_iter().next(), keys })
    }
}

fn is_set(variable: &str) -> bool {
    env::var_os(variable).is_some_and(|value| !value.is_empty())
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> CliError + use<'_> {
    move |error| CliError::file(path, error)
}
