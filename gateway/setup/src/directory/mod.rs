//! Creates and manages a node's directory, in which `waybill init`, `join` and `restore` put all of the node's files.
//!
//! ```text
//! node.toml      written last: without it the directory is unfinished, and the command may be repeated
//! genesis.json   follows the network's changes
//! keys/          the node's keys and certificate
//! root/          the organisation's root, until it is taken offline. Further nodes have none
//! data/          ledgers and payloads
//! files/         copies of the files that inherited or restored settings name
//! tls/           from `waybill secure`: the CA of the listeners, and ca.pem for clients
//! ```
//!
//! | Module | Purpose |
//! |---|---|
//! | `ports` | Chooses where a new node listens |
//! | `further` | Writes the configuration of a node that inherits another node's settings |
//! | [`securing`], [`administrator`] | Set up TLS, logins, and the first user |
//! | [`moving`], [`service`] | Install a node as a systemd service |
//! | [`fallback`] | Keeps a service running while it is changed |
//! | [`node_units`], `backup_units`, `systemd` | Write a service's units |
//! | [`account`] | Gives files to the service's user, and checks its access |
//! | `owner` | Lets a command that runs as root work on a service's files |
//! | `known` | Remembers nodes' directories, so that commands find them without `--dir` |

pub mod account;
pub mod administrator;
mod backup_units;
pub mod fallback;
mod further;
mod known;
pub mod moving;
pub mod node_units;
mod owner;
mod ports;
pub mod securing;
pub mod service;
mod sockets;
mod systemd;

pub use further::Further;
pub use known::user_state;
pub use owner::become_owner;
pub use ports::{Listening, Ports, client_host, node_address};

use crate::config::{KEY_COMMAND, Mistakes, NodeConfig, names_key_file, readers_of};
use crate::credentials::{CredentialsError, NodeKeys, Request, Root};
use ring::rand::{SystemRandom, generate};
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::{fs, io};
use waybill_identity::key_file;
use waybill_ledger::genesis::{Agreement, Genesis, GenesisError};
use waybill_ledger::roster::Roster;
use waybill_storage::files::{self, Readers};
use waybill_storage::text_file;
use waybill_types::{NodeId, OrgId, OrganisationNodes};

/// The range of new nodes' numbers. They are drawn at random, so that nodes which join through different inviters need
/// no coordination. Lower numbers are left for operators who choose them by hand.
const NUMBERS: Range<u32> = 100_000..1_000_000;
/// The numbers of members' successors, which may have to run before they can ask whether a number is free. No other
/// node is given one of these, and they are too many for two successors to pick the same.
pub const UNCONTESTED_NUMBERS: Range<u32> = 100_000_000..1_000_000_000;

/// The subdirectory for copies of the files that inherited or restored settings name.
const NAMED_FILES: &str = "files";

/// The settings of an organisation's first node.
const FIRST: &str = r#"
# A topic is private until it is shared.
default.ordering = "auto"
# Who may do everything, and share topics with Kafka's tools. User:ANONYMOUS is every client without a login.
super.users = "User:ANONYMOUS"
"#;

/// The settings of the founder of a network that hides its members.
const HIDING: &str = "
# Members do not see each other.
hide.members = true
# Partners' topics have only their full names, so that a pattern finds each of them once.
plain.names.of.partners = []
";

/// How a node has come into its network.
#[derive(Clone, Copy, Debug)]
pub enum Beginning<'a> {
    /// The node has founded the network.
    Founder {
        /// Whether members are not to see each other.
        hides_members: bool,
    },
    /// It was invited.
    Guest {
        /// The inviter, whose grants the node should accept. It is `None` if they are accepted anyway, as the core's
        /// are.
        inviter: Option<&'a OrgId>,
    },
}

/// Why a directory cannot be set up or used.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// The directory already has a node, or parts of a different one.
    #[error("{} {what}: nothing was changed, use an empty directory", dir.display())]
    Occupied {
        /// The path of the node's directory.
        dir: PathBuf,
        /// What was found there, as the rest of a sentence, such as "has a node already".
        what: String,
    },
    /// The directory has no node.
    #[error("{} has no node.toml: name the directory that `waybill init` or `waybill join` has made", .0.display())]
    NoNode(PathBuf),
    /// The directory has keys but no configuration, because the command that sets it up has not finished.
    #[error("{} has no node.toml yet: `waybill join` waits for approval, or was interrupted. If it is not running, repeat that command", .0.display())]
    Unfinished(PathBuf),
    /// The ports clash, or cannot be used.
    #[error("{0}")]
    Ports(String),
    /// What the operator has asked for cannot be done. The text says what to change.
    #[error("{0}")]
    Refused(String),
    /// A file or a directory cannot be read, written or moved.
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, io::Error),
    /// Keys or files cannot be made.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The genesis cannot be made or written.
    #[error(transparent)]
    Genesis(#[from] GenesisError),
    /// The node's configuration has mistakes.
    #[error(transparent)]
    Config(#[from] Mistakes),
}

/// A node's directory. It need not exist yet.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{}", _0.display())]
pub struct NodeDir(PathBuf);

impl NodeDir {
    /// Wraps a path, without accessing it.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        NodeDir(path.into())
    }

    /// Returns the directories that this user has set up on this machine, and that still have a node.
    pub fn known() -> Vec<NodeDir> {
        known::all().into_iter().map(NodeDir).filter(NodeDir::is_finished).collect()
    }

    /// Takes the lock on the known directories. Hold it from choosing ports until the directory is finished, so that
    /// two concurrent commands do not choose the same ports.
    pub fn lock_known() -> Option<std::fs::File> {
        known::lock()
    }

    /// The directory itself.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// The node's configuration.
    pub fn config(&self) -> PathBuf {
        self.0.join("node.toml")
    }

    /// The configuration of a separate connector, if that is what the directory has.
    pub fn connector_config(&self) -> Option<PathBuf> {
        Some(self.0.join("connector.toml")).filter(|path| path.exists() && !self.is_finished())
    }

    /// The network's genesis, unless the configuration says otherwise.
    pub fn genesis(&self) -> PathBuf {
        self.0.join("genesis.json")
    }

    /// The directory of the node's keys, unless the configuration says otherwise.
    pub fn keys(&self) -> PathBuf {
        self.0.join("keys")
    }

    /// The directory of the organisation's root, unless the configuration says otherwise.
    pub fn root(&self) -> PathBuf {
        self.0.join("root")
    }

    /// Returns whether the directory has a `node.toml`, which set-up writes last.
    pub fn is_finished(&self) -> bool {
        self.config().exists()
    }

    /// Reads its configuration.
    pub fn load(&self) -> Result<NodeConfig, SetupError> {
        self.check_finished()?;
        Ok(NodeConfig::load(&self.config())?)
    }

    /// Fails if it has no node.
    pub fn check_finished(&self) -> Result<(), SetupError> {
        match self.config().try_exists() {
            Ok(false) if NodeKeys::owner(&self.keys()).is_ok() => Err(SetupError::Unfinished(self.0.clone())),
            Ok(false) => Err(SetupError::NoNode(self.0.clone())),
            _ => Ok(()),
        }
    }

    /// Reads another node's configuration, without installing its key command in this process.
    fn peek(&self) -> Option<NodeConfig> {
        NodeConfig::of_text(&self.config(), &text_file::read(&self.config()).ok()?).ok()
    }

    /// Fails if the directory has a finished node, or the keys of a node that has run.
    pub fn check_unfinished(&self) -> Result<(), SetupError> {
        if self.is_finished() {
            return Err(self.occupied("has a node already"));
        }
        if NodeKeys::have_run(&self.keys()) {
            Err(self.occupied("has the keys of a node that has run"))
        } else {
            Ok(())
        }
    }

    /// Makes an organisation's root, or loads the one that is here.
    pub fn make_root(&self, org: &OrgId) -> Result<Root, SetupError> {
        match Root::load(&self.root()) {
            Err(CredentialsError::NoRoot(_)) => Ok(Root::make(&self.root(), org.clone())?),
            Ok(root) if root.part().org.id != *org => {
                Err(self.occupied(&format!("has the root of {}, not of {org}", root.part().org.id)))
            }
            loaded => Ok(loaded?),
        }
    }

    /// Makes a node's keys with a number that the network has never had, or 1 for a new network. Keys of an earlier
    /// attempt are kept.
    pub fn make_node(
        &self,
        org: &OrgId,
        roster: Option<&Roster>,
        listening: &Listening,
    ) -> Result<(NodeKeys, Request), SetupError> {
        let id = match NodeKeys::owner(&self.keys()) {
            Ok((owner, id)) if owner == *org => id,
            Ok((owner, _)) => return Err(self.occupied(&format!("has the keys of a node of {owner}, not of {org}"))),
            Err(CredentialsError::NoKeys(_)) => roster.map_or(Ok(NodeId(1)), free_number)?,
            Err(error) => return Err(error.into()),
        };
        let keys = NodeKeys::make(&self.keys(), org.clone(), id)?;
        let address = listening.address.clone().unwrap_or_default();
        let request = Request::new(&keys, org.clone(), id, address.clone(), Some(address));
        Ok((keys, request))
    }

    /// Makes an organisation with one node, and a network of which it is the core. Returns that network's genesis.
    pub fn found(
        &self,
        org: &OrgId,
        name: String,
        listening: &Listening,
        now_ms: u64,
    ) -> Result<Agreement, SetupError> {
        let mut root = self.make_root(org)?;
        let (keys, request) = self.make_node(org, None, listening)?;
        let part = OrganisationNodes { org: root.part().org.clone(), nodes: vec![request.node().clone()] };
        let mut genesis = Genesis::of_parts(name, now_ms, vec![part.clone()], true, 50)?;
        // If an earlier attempt ended between writing the genesis and the configuration, reproduce the same genesis.
        if let Ok(earlier) = Genesis::load(&self.genesis()) {
            genesis.created_ms = earlier.created_ms;
        }
        let mut agreement = Agreement::new(genesis);
        agreement.sign(&part, false, |bytes| root.sign(bytes))?;
        self.check_genesis(&agreement)?;
        keys.certify(&root.certify(&request)?)?;
        root.adopt(part)?;
        Ok(agreement)
    }

    /// Writes the genesis and the configuration, and remembers the directory for commands that are not given one.
    pub fn finish(&self, agreement: &Agreement, ports: &Ports, beginning: Beginning<'_>) -> Result<(), SetupError> {
        self.check_genesis(agreement)?;
        let partners = match beginning {
            Beginning::Guest { inviter: Some(org) } => {
                format!("\n# What it shares is accepted.\ninvited.by = \"{org}\"\n")
            }
            Beginning::Founder { hides_members: true } => HIDING.to_owned(),
            Beginning::Guest { inviter: None } | Beginning::Founder { hides_members: false } => String::new(),
        };
        self.finish_with(agreement, &(configuration(ports) + FIRST + &partners))
    }

    fn finish_with(&self, agreement: &Agreement, configuration: &str) -> Result<(), SetupError> {
        agreement.save(&self.genesis())?;
        files::replace(&self.config(), configuration.as_bytes(), readers_of(configuration))
            .map_err(failed(&self.config()))?;
        self.remember();
        Ok(())
    }

    /// Keeps a copy of the file that a setting names. Returns its path, relative to the configuration.
    pub fn keep_file(&self, setting: &str, content: &[u8]) -> Result<String, SetupError> {
        let place = format!("{NAMED_FILES}/{}", setting.replace('/', "-"));
        self.write(&place, content, if names_key_file(setting) { Secrecy::Key } else { Secrecy::Private })?;
        Ok(place)
    }

    /// Replaces a file in the directory, or one level below it. If we run as root, the file is given to the directory's
    /// owner, who runs the node.
    fn write(&self, name: &str, content: &[u8], secrecy: Secrecy) -> Result<(), SetupError> {
        let path = self.0.join(name);
        let folder = path.parent().unwrap_or(&self.0);
        let write = || {
            if !folder.exists() {
                fs::create_dir_all(folder)?;
                self.give_to_owner(folder)?;
            }
            match secrecy {
                Secrecy::Public => files::replace(&path, content, Readers::All)?,
                Secrecy::Private => files::replace(&path, content, Readers::Owner)?,
                Secrecy::Key => key_file::write(&path, content)?,
            }
            self.give_to_owner(&path)
        };
        write().map_err(failed(&path))
    }

    fn give_to_owner(&self, path: &Path) -> io::Result<()> {
        let owner = self.0.metadata()?;
        if rustix::process::geteuid().is_root() { lchown(path, Some(owner.uid()), Some(owner.gid())) } else { Ok(()) }
    }

    /// Notes the directory for commands that are not given one. If that fails they need `--dir`, and say so.
    pub fn remember(&self) {
        let _ = known::remember(&self.0);
    }

    fn check_genesis(&self, ours: &Agreement) -> Result<(), SetupError> {
        let is_ours = || Genesis::load(&self.genesis()).is_ok_and(|found| found == ours.genesis);
        if !self.genesis().exists() || is_ours() {
            Ok(())
        } else {
            Err(self.occupied("has another network's genesis.json"))
        }
    }

    fn occupied(&self, what: &str) -> SetupError {
        SetupError::Occupied { dir: self.0.clone(), what: what.into() }
    }
}

/// Who may read a file.
#[derive(Clone, Copy)]
enum Secrecy {
    Public,
    /// Only the file's owner may read it.
    Private,
    /// Only the file's owner may read it, and it is encrypted if the node's keys are.
    Key,
}

/// Whether a folder is empty, or the top of a new file system.
fn is_unused(folder: &Path) -> io::Result<bool> {
    Ok(fs::read_dir(folder)?.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found")))
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> SetupError + use<> {
    let path = path.to_owned();
    move |error| SetupError::File(path, error)
}

/// A number that no node of the network has or had.
pub fn free_number(roster: &Roster) -> Result<NodeId, CredentialsError> {
    free_number_in(NUMBERS, roster)
}

/// Like [`free_number`], within a range.
pub fn free_number_in(numbers: Range<u32>, roster: &Roster) -> Result<NodeId, CredentialsError> {
    loop {
        let random = generate(&SystemRandom::new());
        let random =
            random.map_err(|_| CredentialsError::Make("the system's random number generator failed".into()))?;
        let id = NodeId(numbers.start + u32::from_be_bytes(random.expose()) % (numbers.end - numbers.start));
        if roster.owner(id).is_none() {
            return Ok(id);
        }
    }
}

/// Returns the key command for a new node's keys, if the operator has set its variable. An empty value asks for
/// unencrypted keys.
pub fn key_command() -> Option<String> {
    std::env::var(key_file::VARIABLE).ok().map(|line| line.trim().to_owned())
}

/// Returns the text of the settings that are specific to a new node, such as its ports.
fn configuration(Ports { peer, kafka, http, uses_proxy }: &Ports) -> String {
    let peer = match peer {
        Some(peer) => {
            format!("# Where other nodes connect. The node's address must lead here.\npeer.listener = \"{peer}\"")
        }
        None => {
            "# This node has no address. It only dials out, through the proxy in HTTPS_PROXY if that is set.".into()
        }
    };
    let proxy = if *uses_proxy {
        "\n# It dials others through the proxy in HTTPS_PROXY.\npeer.proxy.enable = true"
    } else {
        ""
    };
    // JSON's escapes are TOML's too.
    let key_command = key_command().filter(|line| !line.is_empty()).map_or_else(String::new, |line| {
        format!("\n# Prints the secret that opens the keys.\n{KEY_COMMAND} = {}\n", serde_json::Value::from(line))
    });
    format!(
        r#"# `waybill config example` explains every setting, and `waybill config check` reports mistakes.

{peer}{proxy}
# Where Kafka clients connect. `waybill secure` sets up TLS and logins, and lets other machines in.
listeners = "PLAINTEXT://127.0.0.1:{kafka}"
# Health checks, metrics, and the commands of `waybill`.
http.listener = "127.0.0.1:{http}"

# While the organisation's root is here, the node signs for those whom you invite.
root.dir = "root"
follow.genesis = true
{key_command}"#
    )
}
